"""A lease lapses and returns between two batches of a producer. It retries in order, so it must never meet a gap."""

from simulation.brokers.clients import StarvedProducer
from simulation.brokers.scene import Scene, scenario
from simulation.events import US_PER_S

from walrusmq.segments.log.producers import HAND_OVER_MS

SHORT_LEASES = {"lease_ms": 1_000, "patience_us": 20 * US_PER_S}


def _new_producer(scene: Scene) -> StarvedProducer:
    """Its first record has gone to node 3."""
    producer = StarvedProducer(scene, "starved", scene.where)
    scene.until(scene.spawn(producer.produce(1)).done)
    return producer


def _cut_off(scene: Scene) -> None:
    for other in scene.machines:
        scene.cut(other, scene.leader)
    scene.until(lambda: not scene.leader.node.store.resources.lease.is_valid)


def _send_across_the_return(scene: Scene, producer: StarvedProducer) -> None:
    """Node 3 refuses one batch, and gets the next when it has long had its lease again."""
    producer.is_starved = True
    sending = scene.spawn(producer.produce(2))
    scene.wait(100)

    scene.network.cut.clear()
    scene.until(lambda: scene.leader.node.store.resources.lease.is_valid)
    scene.wait(HAND_OVER_MS + 500)
    producer.is_starved = False
    scene.until(sending.done)
    sending.result()


@scenario(**SHORT_LEASES, segment_entries=5)
def the_lease_of_a_former_leader_lapses_between_two_batches(scene: Scene) -> None:
    producer = _new_producer(scene)
    scene.produce(5)
    scene.until(lambda: scene.checks.partition(scene.where).open.leader != scene.leader.node_id)
    _cut_off(scene)
    _send_across_the_return(scene, producer)


@scenario(**SHORT_LEASES, nodes=3, copies=1, assigned=(3,))
def the_only_replica_is_declared_dead_between_two_batches(scene: Scene) -> None:
    producer = _new_producer(scene)
    _cut_off(scene)
    scene.until(lambda: not scene.checks.image.is_live(3))
    _send_across_the_return(scene, producer)


@scenario(**SHORT_LEASES)
def a_leader_is_replaced_between_two_batches(scene: Scene) -> None:
    producer = _new_producer(scene)
    _cut_off(scene)
    scene.until(lambda: scene.checks.partition(scene.where).open.leader != scene.leader.node_id)
    _send_across_the_return(scene, producer)
