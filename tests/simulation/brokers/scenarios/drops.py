"""Scenarios in which an open segment drops a follower, or a node stops."""

from simulation.brokers.clients import IdempotentProducer
from simulation.brokers.machine import Machine
from simulation.brokers.scenarios.links import expect
from simulation.brokers.scene import LONG_US, Scene, scenario
from simulation.events import US_PER_S

from walrusmq.broker.metadata.commands import AllocateProducerIds, Drop, DropFollowers

THREE = {"nodes": 3, "assigned": (3, 1, 2)}


def drop_of(scene: Scene, follower: Machine) -> DropFollowers:
    topic_id = scene.checks.image.topics_by_name[scene.where[0]].id
    segment_id = scene.checks.partition(scene.where).open.id
    drop = Drop(topic_id=topic_id, partition=0, segment_id=segment_id, followers=[follower.node_id], min_members=2)
    return DropFollowers(drops=[drop])


def disconnect_from_leader(scene: Scene, follower: Machine) -> None:
    scene.network.rejected.append((scene.leader.host, follower.host))
    scene.network.reset((scene.leader.host, follower.host))


def kill_all_but_the_first_follower(scene: Scene) -> None:
    scene.leader.kill()
    scene.followers[1].kill()
    scene.faults.holding.clear()
    scene.until(lambda: len(scene.checks.image.live_nodes) == 3)
    scene.wait(2_000)


def expect_acknowledged_without_a_seal(scene: Scene, count: int) -> None:
    partition = scene.leader.node.led.get(*scene.where)
    scene.until(lambda: partition.high_watermark >= count)
    expect(not scene.checks.partition(scene.where).sealed, "the segment was sealed")


@scenario(**THREE)
def a_follower_is_killed_while_a_record_waits_for_it(scene: Scene) -> None:
    follower = scene.machines[1]
    scene.produce()
    follower.process.freeze(US_PER_S)
    scene.produce()
    follower.kill()
    expect_acknowledged_without_a_seal(scene, 2)


@scenario()
def a_spare_node_replaces_a_dropped_follower(scene: Scene) -> None:
    scene.produce()
    scene.followers[0].kill()
    scene.wait(400)
    members = scene.checks.image.current_members(scene.checks.partition(scene.where))
    expect(len(members) == 3 and scene.statistics.drops_proposed, f"the members are {members}")


@scenario()
def only_a_follower_whose_drop_is_late_is_up(scene: Scene) -> None:
    scene.produce()
    scene.hold_proposals()
    disconnect_from_leader(scene, scene.followers[0])
    scene.produce()
    scene.wait(300)
    kill_all_but_the_first_follower(scene)


@scenario()
def only_a_dropped_follower_is_up(scene: Scene) -> None:
    """It has never restarted, but lacks a record."""
    scene.produce()
    for machine in (scene.followers[0], *scene.machines[:2]):
        scene.leader.node.partitions.replication().rejoins._backoff_until_s[machine.node_id] = float("inf")
    scene.deliver(drop_of(scene, scene.followers[0]))
    scene.produce()
    expect_acknowledged_without_a_seal(scene, 2)
    kill_all_but_the_first_follower(scene)


@scenario()
def two_drops_of_different_followers_arrive(scene: Scene) -> None:
    scene.produce()
    scene.hold_proposals()
    for follower in scene.followers:
        scene.deliver(drop_of(scene, follower))
    members = scene.checks.partition(scene.where).open.members
    expect(members == (3, 5), f"the members are {members}")


@scenario(copies=4, assigned=(3, 4, 5, 2))
def a_drop_arrives_after_the_fence(scene: Scene) -> None:
    """The follower may have told a closer its end already, so the deposed leader must keep counting it."""
    scene.produce()
    scene.hold_proposals()
    scene.depose_leader()
    scene.deliver(drop_of(scene, scene.followers[0]))
    expect(not scene.checks.partition(scene.where).open.dropped_members, "a fenced segment has changed")


@scenario(**THREE, snapshot_entries=15, lease_ms=20_000)
def the_leader_learns_of_a_drop_from_a_snapshot(scene: Scene) -> None:
    controller, follower = scene.machines[:2]
    scene.produce()
    scene.leader.node.partitions.replication().rejoins._backoff_until_s[follower.node_id] = float("inf")
    scene.leader.deaf_until_us = LONG_US
    scene.deliver(drop_of(scene, follower))
    for _ in range(50):
        scene.deliver(AllocateProducerIds(node_id=1, incarnation=controller.node.me.incarnation, count=1))

    scene.leader.deaf_until_us = 0
    scene.until(lambda: scene.leader.node.image.applied_index == controller.node.image.applied_index)
    follower.kill()
    scene.produce()
    expect_acknowledged_without_a_seal(scene, 2)


@scenario(**THREE)
def all_nodes_are_told_to_stop_together(scene: Scene) -> None:
    for machine in reversed(scene.machines):
        machine.terminate(LONG_US)
        scene.wait(30)
    scene.wait(100)
    expect(all(machine.node is None or machine.node.is_stopping for machine in scene.machines), "a node still waits")
    scene.until(lambda: all(machine.node is None for machine in scene.machines))
    expect(not (scene.statistics.drops_proposed or scene.statistics.rollovers), "the segment has changed")


@scenario(**THREE, patience_us=30 * US_PER_S)
def a_second_fault_strikes_during_or_after_a_drop(scene: Scene) -> None:
    """The seed chooses both faults, their nodes, and the time between the drop's proposal and the second one."""
    chance = scene.random("second fault")
    faults = scene.faults
    scene.keep_writing(IdempotentProducer(scene, "steady", scene.where))
    scene.wait(chance.randrange(50, 150))

    first = chance.choice([faults.kill, faults.terminate])  # a silent follower counts as lagging, and rolls over
    first(chance.choice(scene.machines[:2]), 3 * US_PER_S)
    scene.until(lambda: scene.statistics.drops_proposed)
    scene.run_for(int(chance.choice([0, 3_000, 15_000, 500_000]) * chance.random()))

    stops = [faults.kill, faults.terminate, faults.cut_power, faults.cut_all_power, faults.die_at_work]
    delays = [faults.freeze, faults.isolate, faults.deafen, faults.reset, faults.stall_disk]
    second = chance.choice(stops + delays)
    duration_us = chance.randrange(3 * US_PER_S // 2)
    second(chance.choice([machine for machine in scene.machines if machine.node]), duration_us)
    scene.run_for(duration_us)
