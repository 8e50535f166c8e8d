"""Scenarios in which syncs take up to just under ``disk.timeout.ms``."""

from __future__ import annotations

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
