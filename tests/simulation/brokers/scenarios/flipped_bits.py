"""Scenarios in which a log is damaged on one disk, just before a consumer or a restarting node reads it."""

from __future__ import annotations

from simulation.brokers.bit_rot import EPOCH, OFFSET
from simulation.brokers.checks import log_path
from simulation.brokers.clients import Consumer
from simulation.brokers.machine import Machine
from simulation.brokers.plan import COMPACTED
from simulation.brokers.scene import Scene, scenario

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
