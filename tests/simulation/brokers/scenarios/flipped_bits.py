"""Scenarios in which a log is damaged on one disk, just before a consumer or a restarting node reads it."""

import errno
import re

from simulation.brokers.bit_rot import EPOCH, OFFSET
from simulation.brokers.checks import HOLDERS, log_path
from simulation.brokers.clients import Consumer
from simulation.brokers.machine import Machine
from simulation.brokers.plan import COMPACTED
from simulation.brokers.scene import LONG_US, Scene, scenario
from simulation.brokers.sick_files import READS, Sickness
from simulation.events import US_PER_S
from simulation.violations import Violation

from walrusmq.protocol.records.header import HEADER_BYTES
from walrusmq.segments.segment import OpenSegment, SealedSegment


def _log_on(scene: Scene, victim: Machine, segment: OpenSegment | SealedSegment) -> tuple[str, list[int]]:
    """The path of the victim's log, and where its batches begin."""
    scene.bit_rot.choose(victim)
    path = log_path(scene.checks.image.topics_by_name[scene.where[0]], 0, segment)
    return path, scene.damage.batch_starts(victim, path)


def _open_log(scene: Scene) -> tuple[str, list[int]]:
    for _ in range(3):
        scene.produce()
    return _log_on(scene, scene.leader, scene.checks.partition(scene.where).open)


def _consume(scene: Scene) -> None:
    scene.until(scene.spawn(Consumer(scene, "consumer", scene.where).read_all()).done)


@scenario()
def a_sector_of_the_leaders_log_is_zeroed(scene: Scene) -> None:
    path, starts = _open_log(scene)
    scene.bit_rot.zero_sector(path, starts[1])
    _consume(scene)


@scenario()
def an_epoch_flips_in_the_leaders_log(scene: Scene) -> None:
    path, starts = _open_log(scene)
    scene.bit_rot.flip(path, starts[0] + EPOCH[-1], 0)
    _consume(scene)


@scenario()
def the_last_offset_flips_while_all_members_are_down(scene: Scene) -> None:
    path, starts = _open_log(scene)
    for machine in (scene.leader, *scene.followers):
        machine.kill()
    scene.bit_rot.flip(path, starts[-1] + OFFSET[-2], 0)


@scenario(topics=(COMPACTED,), segment_entries=8)
def an_offset_flips_into_a_gap_of_a_compacted_log(scene: Scene) -> None:
    def find_gap() -> tuple[str, int, int] | None:
        """A log, a byte of its first batch's offset, and a bit that moves that batch down into the gap before it."""
        for segment in scene.checks.partition(scene.where).sealed:
            path, starts = _log_on(scene, scene.leader, segment)
            offset = int.from_bytes(scene.leader.disk.content(path)[: len(OFFSET)]) if starts else 0
            if offset & offset - 1 >= segment.first_offset < offset:
                return path, OFFSET[-1], (offset & -offset).bit_length() - 1
        return None

    while (found := find_gap()) is None:
        scene.produce()
    scene.bit_rot.flip(*found)
    _consume(scene)


@scenario(nodes=3, assigned=(1, 2, 3), patience_us=20 * US_PER_S)
def the_longest_replica_is_damaged_after_a_clean_stop(scene: Scene) -> None:
    """The shutdown vouches for the log's end. But only this replica has the last record, and no node can copy that."""
    leader, *followers = scene.machines
    scene.produce()
    for follower in followers:
        scene.cut(leader, follower)
    scene.produce()
    for follower in followers:
        follower.kill()
    leader.stop(LONG_US)
    scene.until(lambda: leader.node is None)
    path, starts = _log_on(scene, leader, scene.checks.partition(scene.where).open)
    scene.bit_rot.flip(path, starts[1] + HEADER_BYTES, 0)


@scenario(checkpoint_bytes=1)
def a_member_finds_damage_before_its_checkpoint(scene: Scene) -> None:
    """It has to rebuild its indexes, and so reads batches that a recovery usually skips."""
    path, starts = _open_log(scene)
    for machine in (scene.leader, *scene.followers):
        machine.kill()
    scene.leader.disk.wipe(path.replace(".log", ".index"))
    scene.bit_rot.zero_sector(path, starts[1])
    for machine in (scene.leader, *scene.followers):
        machine.start()
    scene.until(lambda: scene.checks.partition(scene.where).sealed)
    (segment,) = scene.checks.partition(scene.where).sealed
    if scene.leader.node_id in segment.holders and not scene.checks.has_copy(scene.leader, path, segment):
        raise Violation(HOLDERS, f"{scene.leader} holds {segment}, although it has found its replica damaged")


@scenario(patience_us=20 * US_PER_S)
def the_longest_replica_has_a_bad_sector(scene: Scene) -> None:
    """A follower knows its size from memory, but can't read the last record, which no other member has."""
    short, long = scene.closers()
    scene.produce()
    path, _ = _log_on(scene, long, scene.checks.partition(scene.where).open)
    scene.cut(scene.leader, short)
    scene.faults.stall_disk(scene.leader, US_PER_S)
    scene.produce()
    scene.cut_power(scene.leader)
    scene.sick_disks.infect(long, Sickness("a bad sector", READS, errno.EIO, f"{re.escape(path)}$", True))
    scene.wait(1_000)  # until the network has given up the record
