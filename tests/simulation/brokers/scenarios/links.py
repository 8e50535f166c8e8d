"""Scenarios in which the links between nodes are full, flap, or let only some packets through."""

import asyncio
from collections import Counter
from itertools import permutations

from simulation.brokers.clients import Producer
from simulation.brokers.machine import Machine
from simulation.brokers.plan import COMPACTED, ROTATING
from simulation.brokers.records import Where
from simulation.brokers.scene import SCRIPT, Scene, scenario
from simulation.brokers.tcp import Connection, Way
from simulation.brokers.wire import Wire
from simulation.events import US_PER_S
from simulation.violations import Violation

from walrusmq.protocol.errors import ReplicaNotAvailable
from walrusmq.segments.rollover_reason import RolloverReason

THREE = {"nodes": 3, "assigned": (3, 1, 2), "patience_us": 60 * US_PER_S}
"""Node 3 leads, and node 1 is the controller."""
PATIENCE_S = 100


class PatientProducer(Producer):
    """Sends records of one size, and waits for as long as the node takes."""

    def __init__(self, scene: Scene, where: Where, size_bytes: int) -> None:
        super().__init__(scene, f"patient {next(scene.network.numbers)}", where)
        self.padding_bytes = [size_bytes]

    async def wire(self, host: str) -> Wire:
        wire = await super().wire(host)
        wire.extra_s = PATIENCE_S
        return wire

    async def store_one(self) -> None:
        """Send records until one is acknowledged."""
        while not await self.produce(1):
            pass


def expect(is_true: object, what: str) -> None:
    if not is_true:
        raise Violation(SCRIPT, what)


def expect_within(scene: Scene, limit_s: float, task: asyncio.Task[object]) -> None:
    began_us = scene.events.now_us
    scene.until(task.done)

    took_s = (scene.events.now_us - began_us) / US_PER_S
    expect(took_s <= limit_s, f"the producer has waited for {took_s:.1f} s, and may wait for {limit_s} s")


def ways_between(these: list[Machine], those: list[Machine]) -> list[Way]:
    return [way for this in these for that in those if this is not that for way in permutations((this.host, that.host))]


def rollovers(scene: Scene) -> Counter[str]:
    """By reason. A drop counts like the rollover that it saves."""
    drops = Counter(replica_lost=sum(machine.node.metrics.follower_drops for machine in scene.machines))
    return sum((Counter(machine.node.metrics.rollovers) for machine in scene.machines), drops)


@scenario(**THREE, topics=(ROTATING, COMPACTED))
def a_quiet_topic_passes_a_burst_on_full_links(scene: Scene) -> None:
    scene.network.rates = dict.fromkeys(ways_between(scene.machines, scene.machines), 1_000_000)
    burst = scene.spawn(PatientProducer(scene, scene.where, 250_000).produce(20))
    scene.wait(200)

    quiet = PatientProducer(scene, scene.partitions[1], 100)
    expect_within(scene, 2.6, scene.spawn(quiet.store_one()))

    expect_within(scene, 5, burst)
    expect(burst.result() and not rollovers(scene), f"the burst has caused errors, or {rollovers(scene)}")


@scenario(**THREE, topics=(ROTATING, COMPACTED))
def a_segment_is_sealed_while_one_batch_takes_longer_than_any_timeout(scene: Scene) -> None:
    expect_within(scene, 1, scene.spawn(PatientProducer(scene, scene.partitions[1], 100).store_one()))
    scene.network.rates = dict.fromkeys(ways_between(scene.machines, scene.machines), 60_000)
    large = scene.spawn(PatientProducer(scene, scene.where, 750_000).produce(1))
    scene.wait(200)

    scene.operator.reassign(scene.partitions[1], [1, 2, 3])
    expect_within(scene, 14, large)
    scene.wait(1_000)

    expect(large.result(), "the batch has failed")
    expect(rollovers(scene) == {"reassigned": 1}, f"there were {rollovers(scene)}")
    expect(not scene.leader.node.partitions.replication().rejoins._failures, "a follower was blamed")


@scenario(**THREE, rejoin_ms=5_000)
def a_follower_with_a_much_slower_link_is_dropped(scene: Scene) -> None:
    scene.network.rates[scene.leader.host, scene.machines[1].host] = 50_000
    burst = scene.spawn(PatientProducer(scene, scene.where, 50_000).produce(12))

    expect_within(scene, 3, burst)
    expect(set(scene.checks.partition(scene.where).open.members) == {1, 3}, "the slow follower is still a member")


@scenario(**THREE, rejoin_ms=5_000)
def no_segment_is_sealed_to_add_a_follower_whose_link_flaps_or_is_down(scene: Scene) -> None:
    scene.wait(5_000)
    for down_s in (4, 4, 4, 12):
        scene.network.cut += ways_between([scene.leader], [scene.machines[1]])
        scene.produce()
        scene.wait(down_s * 1_000)
        scene.network.cut.clear()
        scene.wait(1_500)

    expect(rollovers(scene) == {"replica_lost": 1}, f"there were {rollovers(scene)}")


@scenario(**THREE)
def no_segment_is_sealed_to_give_a_share_to_a_node_whose_link_is_down(scene: Scene) -> None:
    scene.network.cut += ways_between([scene.leader], [scene.machines[1]])
    scene.wait(8_000)

    controller = scene.machines[0]
    topic = scene.checks.image.topics_by_name[ROTATING]
    requested = controller.node.partitions.requested_rollovers
    move = controller.process.create_task(requested.roll_over(topic.id, 0, 2, RolloverReason.REBALANCE))
    scene.until(move.done)

    expect(isinstance(move.exception(), ReplicaNotAvailable), f"the move has ended with {move.exception()!r}")
    expect("rebalance" not in rollovers(scene), f"there were {rollovers(scene)}")


@scenario(patience_us=40 * US_PER_S)
def a_leader_that_is_cut_off_with_one_follower_answers_when_its_lease_ends(scene: Scene) -> None:
    written, queued = (PatientProducer(scene, scene.where, 100) for _ in range(2))
    for producer in (written, queued):
        expect_within(scene, 1, scene.spawn(producer.store_one()))

    minority = [scene.leader, scene.followers[0]]
    scene.network.cut += ways_between(minority, [machine for machine in scene.machines if machine not in minority])
    first = scene.spawn(written.produce(1))
    scene.wait(2_300)
    second = scene.spawn(queued.produce(1))

    expect_within(scene, 2.5, first)
    expect_within(scene, 0.5, second)


@scenario(patience_us=60 * US_PER_S, assigned=(3, 4), copies=2)
def a_batch_that_is_still_being_copied_outlasts_the_lease(scene: Scene) -> None:
    """After an error, a producer without idempotence would store the batch a second time."""
    members = [scene.leader, scene.followers[0]]
    scene.network.rates = dict.fromkeys(ways_between(members, members), 120_000)
    large = scene.spawn(PatientProducer(scene, scene.where, 750_000).produce(1))
    scene.wait(200)

    for machine in scene.machines:
        if machine not in members:
            scene.faults.freeze(machine, 5 * US_PER_S)
    scene.wait(4_000)
    expect(not scene.leader.node.partitions.leases.is_valid, "the leader still has its lease")

    scene.until(large.done)
    expect(large.result(), "the batch has failed")


def lose_large_packets(scene: Scene) -> None:
    leader = scene.machine_of(scene.checks.partition(scene.where).open.leader)
    scene.network.small_mtu += ways_between([leader], scene.machines)
    expect_within(scene, 12, scene.spawn(PatientProducer(scene, scene.where, 5_000).store_one()))

    for _ in range(8):
        scene.wait(1_000)
        expect(not scene.checks.image.is_live(leader.node_id), f"{leader} has returned too early")


@scenario(**THREE)
def a_leader_with_a_wrong_mtu_gives_way(scene: Scene) -> None:
    lose_large_packets(scene)


@scenario(**THREE | {"assigned": (1, 2, 3)})
def a_controller_with_a_wrong_mtu_gives_way(scene: Scene) -> None:
    lose_large_packets(scene)


@scenario(**THREE)
def a_nat_forgets_the_connections_of_an_idle_leader(scene: Scene) -> None:
    for end in scene.leader.process.sockets.values():
        if isinstance(end, Connection):
            end.is_forgotten = end.peer.is_forgotten = True

    scene.network.retransmit_us = 200_000
    scene.wait(6_000)
    expect_within(scene, 0.5, scene.spawn(PatientProducer(scene, scene.where, 100).store_one()))
