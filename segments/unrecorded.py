"""Segments in a partition's folder that the metadata lacks, or describes differently.

They appear when an older copy of the metadata is restored, or when a running node's data folder is copied. Either way,
segments were sealed or compacted after the metadata was saved. The files have the records, so the metadata is updated.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from walrusmq.protocol.records.header import HEADER_BYTES, parse_header
from walrusmq.protocol.records.legacy import CURRENT_MAGIC, MIN_BATCH_LENGTH
from walrusmq.segments.facts import OpenSegment, SealedSegment
from walrusmq.segments.files import Files
from walrusmq.segments.log.handles import HandlePool, LogFile
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.partition_folder import CHECKPOINT, LOG, PartitionFolder
from walrusmq.segments.log.producers import Producers
from walrusmq.segments.log.recovery import LogRecovery
from walrusmq.segments.sealing import finish, max_timestamp_offset

MAX_UNRECORDED = 10_000
"""The limit on segments after the recorded open one, since each costs a command. Later ones are set aside."""


class Unrecorded(NamedTuple):
    """The next correction to a partition's metadata."""

    segment: SealedSegment | OpenSegment
    """The segment in the metadata: either sealed with a missing generation, or open although later ones exist."""
    generation: int
    """The generation on disk."""


def next_unrecorded(
    files: Files, folder: PartitionFolder, sealed: Sequence[SealedSegment], open_segment: OpenSegment
) -> Unrecorded | None:
    """Compare a folder with the metadata's chain. Returns None if they match. Raises OSError."""
    generations: dict[int, list[int]] = {}
    for segment_id, generation in folder.logs():
        if _begins_with_batch(files, folder.file(segment_id, LOG, generation)):
            generations.setdefault(segment_id, []).append(generation)
    for facts in sealed:
        found = generations.get(facts.id)
        if found and facts.size_bytes and facts.generation not in found:
            # the oldest generation has every record of later ones, and was completely written
            return Unrecorded(facts, min(found))
    own = min(generations.get(open_segment.id, ()), default=0)
    if own or any(open_segment.id < each <= open_segment.id + MAX_UNRECORDED for each in generations):
        return Unrecorded(open_segment, own)
    return None


def _begins_with_batch(files: Files, path: str) -> bool:
    fd = files.open(path)
    try:
        data = files.pread(fd, HEADER_BYTES, 0)
    finally:
        files.close(fd)
    if len(data) < HEADER_BYTES:
        return False
    header = parse_header(data)
    return header.magic == CURRENT_MAGIC and header.batch_length >= MIN_BATCH_LENGTH


class FoundSegments:
    """Finds the facts of segments from their files. Its calls take long: they are made on the file thread."""

    def __init__(self, files: Files, handles: HandlePool, now_ms: int) -> None:
        self._files = files
        self._handles = handles
        self._now_ms = now_ms

    def facts(self, folder: PartitionFolder, sealed: Sequence[SealedSegment], found: Unrecorded) -> SealedSegment:
        """The facts to record for a segment. `sealed` is the chain before it. Raises OSError."""
        segment = found.segment
        if isinstance(segment, OpenSegment):
            if found.generation:
                folder.rename_log(segment.id, found.generation, 0)
            log, producers = self._scan(folder, segment, 0, sealed)
            return finish(self._files, log, None, producers.snapshot(self._now_ms))[0]
        generation = found.generation
        if generation < segment.generation:  # the next one to be recorded must have a greater number
            generation = segment.generation + 1
            folder.rename_log(segment.id, found.generation, generation)
        folder.remove_file(segment.id, CHECKPOINT)
        opened = OpenSegment(segment.id, segment.leader, segment.leader_epoch, segment.first_offset, segment.members)
        before = [facts for facts in sealed if facts.id < segment.id]
        log, _ = self._scan(folder, opened, generation, before)
        return replace(
            segment,
            generation=generation,
            size_bytes=log.position,
            max_timestamp=log.indexes.max_timestamp,
            max_timestamp_offset=max_timestamp_offset(self._files, log),
        )

    def _scan(
        self, folder: PartitionFolder, segment: OpenSegment, generation: int, sealed: Sequence[SealedSegment]
    ) -> tuple[OpenLog, Producers]:
        file = LogFile(self._handles, folder.file(segment.id, LOG, generation))
        log, producers = OpenLog(segment, folder, file, self._files), Producers()
        LogRecovery(self._files, log, producers, sealed, self._now_ms).scan()
        return log, producers
