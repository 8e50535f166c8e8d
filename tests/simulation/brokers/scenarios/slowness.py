"""Scenarios in which syncs take up to just under ``disk.timeout.ms``."""

from simulation.brokers.plan import COMPACTED
from simulation.brokers.scene import Scene, scenario
from simulation.brokers.slow_disks import NEVER_STUCK, SlowDisks
from simulation.violations import Violation

SLOW = {"nodes": 3, "assigned": (), "slow_sync_us": 2_800_000}


@scenario(**SLOW, segment_entries=3)
def segments_roll_over_on_slow_disks(scene: Scene) -> None:
    disks = SlowDisks(scene)
    with disks.slowing(scene.machines):
        disks.nobody_is_dropped()


@scenario(**SLOW)
def the_controller_is_killed_on_slow_disks(scene: Scene) -> None:
    disks = SlowDisks(scene)
    with disks.slowing(scene.machines):
        disks.the_controller_is_killed()


@scenario(**SLOW)
def only_one_disk_is_fast(scene: Scene) -> None:
    disks = SlowDisks(scene)
    controller = scene.machine_of(scene.leader.node.proposer.controller_id)
    fast = next(each for each in scene.machines if each is not controller)
    with disks.slowing([each for each in scene.machines if each is not fast]):
        disks.nothing_fails()
        disks.the_controller_is_killed()


@scenario(**SLOW, think_s=2.0, segment_entries=10_000, patience_us=120_000_000)
def groups_store_their_state_on_slow_disks(scene: Scene) -> None:
    """A write takes longer than ``offsets.commit.timeout.ms``, and so would each retry of it."""
    disks = SlowDisks(scene)

    def failures() -> int:
        return sum(shares.counts.failures for each in scene.machines if (shares := each.node.services.shares.started))

    scene.start_clients()
    scene.queue.start(fraction=1)
    with disks.slowing(scene.machines):
        disks.nothing_fails()
        before = failures()
        scene.sick_disks.check_progress()
        if failures() > before:
            raise Violation(NEVER_STUCK, f"{failures() - before} writes of a share state have timed out")


ALWAYS_FULL = SLOW | {"topics": (COMPACTED,), "segment_entries": 1, "slow_sync_us": 600_000, "patience_us": 40_000_000}
"""Each segment is full as soon as it opens, and the partition doesn't rotate."""


@scenario(**ALWAYS_FULL)
def a_leader_leaves_although_each_segment_is_full_at_once(scene: Scene) -> None:
    with SlowDisks(scene).slowing(scene.machines):
        scene.wait(2_000)
        scene.operator.replace(scene.machine_of(scene.checks.partition(scene.where).open.leader))
        scene.until(scene.operator.jobs[-1].done)


@scenario(**ALWAYS_FULL | {"nodes": 5})
def a_reassignment_ends_although_each_segment_is_full_at_once(scene: Scene) -> None:
    leader = scene.checks.partition(scene.where).open.leader
    others = [each.node_id for each in scene.machines if each.node_id != leader][:3]
    with SlowDisks(scene).slowing(scene.machines):
        scene.wait(2_000)
        scene.operator.reassign(scene.where, others)
        scene.until(lambda: set(scene.checks.partition(scene.where).open.members) == set(others))
