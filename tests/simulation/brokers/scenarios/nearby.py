"""Scenarios for readers on a follower."""

from simulation.brokers.racks import NO_STARVING
from simulation.brokers.scene import Scene, scenario
from simulation.brokers.transactions import SECOND_PROTOCOL, TransactionalProducer

IN_RACKS = {"racks": "acabc", "think_s": 0.2}
"""The readers are in the rack ``b``, with node 4."""


def _read_on_follower(scene: Scene) -> None:
    scene.rack_readers.start("b")
    scene.produce()
    near = scene.followers[0].node_id
    scene.until(lambda: all(reader.served_by == near for reader in scene.rack_readers.readers))


def _read_new_record(scene: Scene) -> None:
    """Produce until a record is acknowledged, and wait until the readers have it."""
    known = scene.checks.known(scene.where).end
    scene.until(lambda: scene.produce() or scene.checks.known(scene.where).end > known)
    ends = {scene.where: scene.checks.known(scene.where).end}
    scene.run_until(lambda: scene.rack_readers.behind(ends), NO_STARVING)


@scenario(**IN_RACKS, has_transactions=True, fsync="interval")
def transactions_are_aborted_while_another_follower_lags(scene: Scene) -> None:
    _read_on_follower(scene)
    scene.keep_writing(producer := TransactionalProducer(scene, "transactions", SECOND_PROTOCOL))
    for _ in range(10):
        producer.must_abort = True
        scene.wait(100)

    scene.cut(scene.leader, scene.followers[1])
    scene.produce()
    for reader in scene.rack_readers.readers:
        reader.position = 0
    scene.wait(1_500)


@scenario(**IN_RACKS)
def the_readers_follower_is_cut_off_from_all_nodes(scene: Scene) -> None:
    _read_on_follower(scene)
    near = scene.followers[0]
    for machine in scene.machines:
        if machine is not near:
            scene.cut(machine, near)
            scene.cut(near, machine)
    _read_new_record(scene)


@scenario(**IN_RACKS)
def the_readers_follower_cannot_ask_the_leader(scene: Scene) -> None:
    scene.produce()
    scene.cut(scene.followers[0], scene.leader)
    scene.rack_readers.start("b")
    scene.run_until(lambda: scene.rack_readers.behind({scene.where: 1}), NO_STARVING)
