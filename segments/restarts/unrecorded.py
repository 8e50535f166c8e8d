"""Segments in a partition's folder that the metadata lacks, or describes differently.

They appear when an older copy of the metadata is restored, or when a running node's data folder is copied. Either way,
segments were sealed or compacted after the metadata was saved. The files have the records, so the metadata is updated.

Each compaction writes a segment's log under a new *generation* number. To *set aside* a log is to move it to a folder
for the operator.
"""

import logging
from collections import deque
from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import partial

from walrusmq.protocol.records.header import HEADER_BYTES, BatchHeader
from walrusmq.protocol.records.legacy import MIN_BATCH_LENGTH
from walrusmq.runtime.disk.whole_files import opened
from walrusmq.segments.leader.sealing import finish, max_timestamp_offset
from walrusmq.segments.log.offset_floors import raise_floor, read_floor
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.partition_folder import CHECKPOINT, LOG, PartitionFolder
from walrusmq.segments.log.producers import Producers
from walrusmq.segments.log.recovery import LogRecovery
from walrusmq.segments.log.scanner import header_at
from walrusmq.segments.resources import StoreResources
from walrusmq.segments.segment import NO_TIMESTAMP, Holds, OpenSegment, OpenTransaction, SealedSegment, place_of

logger = logging.getLogger("walrusmq.segments")

MAX_UNRECORDED = 10_000
"""The limit on segments that are added to a partition's metadata, because each takes one command.

Any further segments are set aside.
"""


def set_aside_later_logs(firsts: Iterable[tuple[PartitionFolder, tuple[int, int]]]) -> None:
    """In each folder, set aside the non-empty logs from the given (segment id, generation) on. Runs on a thread."""
    for folder, first in firsts:
        if not folder.is_made:
            continue

        try:
            for segment_id, generation in folder.logs(first):
                folder.set_aside_unknown(segment_id, generation)
        except OSError as error:  # one partition's bad folder must not stop the node
            logger.error("%s (%s) can't be checked for unknown segments: %s", folder.path, folder.topic, error)


class FoundSegments:
    """Compares the logs in one partition's folder with the metadata. Call the methods that do I/O on a thread."""

    def __init__(self, resources: StoreResources, folder: PartitionFolder, holds: Holds) -> None:
        self._files = resources.files
        self._resources = resources
        self._folder = folder
        self._now_ms = resources.clock.now_ms()
        self._holds = holds
        self._listed: list[tuple[int, int]] | None = None
        self._generations: dict[int, list[int]] = {}
        """The generations of each segment that has a log."""
        self._later: deque[tuple[int, BatchHeader]] = deque()
        """The id and the first batch of each segment after the open one."""

    def _logs(self) -> list[tuple[int, int]]:
        if self._listed is None:
            self._listed = sorted(self._folder.logs() if self._folder.is_made else ())
        return self._listed

    def gather_sealed(self, sealed: Sequence[SealedSegment], opened: OpenSegment) -> list[SealedSegment]:
        """Rebuild the sealed segments whose logs are missing because the files are from before or after a merge.

        Returns their new generations, in which a size of 0 means that compaction had emptied them. Raises OSError.
        """
        logs = set(self._logs())
        missing = [known for known in sealed if known.size_bytes and (known.id, known.generation) not in logs]
        logs -= {(opened.id, 0), *((known.id, known.generation) for known in sealed)}
        if not (missing and logs):
            return []

        from walrusmq.segments.sealed.gathering import gather, sources_of, stray_logs

        strays = stray_logs(self._files, self._folder, logs)
        wanted = []
        sources = {}
        included = set()
        for segment in missing:
            found = sources_of(segment, strays)
            if any(stray.includes(segment) for stray in found):
                included.add(segment.id)

            # Incomplete files must not replace a segment that has a replica elsewhere.
            if found and (self._holds(segment) or (segment.id in included and opened.leader in segment.holders)):
                generations = (generation for segment_id, generation in logs if segment_id == segment.id)
                wanted.append((segment, max([segment.generation, *generations]) + 1))
                sources.update(dict.fromkeys(found))

        if not wanted:
            return []
        self._listed = None
        gathered = gather(self._files, self._folder, wanted, list(sources))
        return [rebuilt for rebuilt in gathered if rebuilt.size_bytes or rebuilt.id in included]

    def split_later(self, opened: OpenSegment) -> None:
        """Make ordinary logs of merged ones that are newer than the metadata. Raises OSError."""
        logs = [log for log in self._logs() if log[0] >= opened.id]
        if any(generation for _, generation in logs):
            from walrusmq.segments.sealed.gathering import split_later_logs, stray_logs

            if strays := stray_logs(self._files, self._folder, logs):
                self._listed = None
                split_later_logs(self._files, self._folder, opened, strays)

    def list_logs(self, sealed: Sequence[SealedSegment], opened: OpenSegment) -> list[SealedSegment]:
        """Call this once. Returns the sealed segments that are here in another generation. Raises OSError."""
        recorded = {(opened.id, 0), *((segment.id, segment.generation) for segment in sealed)}
        for log in self._logs():
            header = None if log in recorded else self._first_batch(*log)
            if log in recorded or header is not None:
                generations = self._generations.setdefault(log[0], [])
                if header is not None and not generations and opened.id < log[0] <= opened.id + MAX_UNRECORDED:
                    self._later.append((log[0], header))
                generations.append(log[1])

        return [
            segment
            for segment in sealed
            if segment.size_bytes
            and self._holds(segment)
            and segment.generation not in self._generations.get(segment.id, [segment.generation])
        ]

    def has_log(self, segment_id: int) -> bool:
        """Whether the segment has records here."""
        return segment_id in self._generations

    def was_sealed(self, opened: OpenSegment) -> bool:
        """Whether the files show that the metadata's open segment was sealed."""
        return self.first_batch_after(opened.id) is not None or min(self._generations.get(opened.id, [0])) > 0

    def first_batch_after(self, segment_id: int) -> BatchHeader | None:
        """Return the header of the first batch after this segment, if any. Call it with ascending segment ids."""
        while self._later and self._later[0][0] <= segment_id:
            self._later.popleft()
        return self._later[0][1] if self._later else None

    def seal(
        self, sealed: Sequence[SealedSegment], opened: OpenSegment, min_end_offset: int
    ) -> tuple[SealedSegment, Sequence[OpenTransaction]]:
        """Seal the open segment where its log ends, but no earlier than `min_end_offset`. Raises OSError.

        Returns its metadata, and the transactions that are open at its end.
        """
        if not self._folder.is_made:
            empty = SealedSegment(
                id=opened.id,
                leader=opened.leader,
                leader_epoch=opened.leader_epoch,
                first_offset=opened.first_offset,
                end_offset=max(opened.first_offset, min_end_offset),
                size_bytes=0,
                max_timestamp=NO_TIMESTAMP,
                max_timestamp_offset=NO_TIMESTAMP,
                holders=opened.members,
            )
            return empty, opened.transactions

        # Use the oldest generation: it has every record of the later generations, and was completely written.
        if generation := min(self._generations.get(opened.id, [0])):
            self._resources.uploaded_ends.pop(self._folder.file(opened.id, LOG), None)  # it has other bytes
            self._folder.rename_log(opened.id, generation, 0)
            self._generations[opened.id] = [0]

        log, producers = self._scan(opened, 0, sealed)
        log.skip_to(min_end_offset)

        if (following := self.first_batch_after(opened.id)) is not None and following.base_offset > log.end_offset:
            self._folder.allow_gaps(opened.id + 1)
        if following is None and (floor := read_floor(self._files, self._folder, opened.id)) > log.end_offset:
            raise_floor(self._files, self._folder, opened.id + 1, floor)  # only the next seal records the gap
        return finish(self._files, log, None, producers.snapshot(self._now_ms)), log.transactions.still_open()

    def other_generation(self, sealed: Sequence[SealedSegment], segment: SealedSegment) -> SealedSegment:
        """The metadata of the generation that is here, for a segment that `list_logs` has returned. Raises OSError."""
        generation = found = min(self._generations[segment.id])
        if generation < segment.generation:  # the metadata accepts only a higher generation number
            generation = segment.generation + 1
            self._folder.rename_log(segment.id, found, generation)

        self._folder.remove_file(segment.id, CHECKPOINT)
        opened = OpenSegment(
            id=segment.id,
            leader=segment.leader,
            leader_epoch=segment.leader_epoch,
            first_offset=segment.first_offset,
            members=(segment.leader,),
        )
        log, _ = self._scan(opened, generation, sealed[: place_of(sealed, segment.id)])
        return replace(
            segment,
            generation=generation,
            size_bytes=log.position,
            max_timestamp=log.indexes.max_timestamp,
            max_timestamp_offset=max_timestamp_offset(self._files, log),
            abort_count=max(segment.abort_count, log.transactions.abort_count),
        )

    def set_aside_given_up(self, sealed: Sequence[SealedSegment], opened: OpenSegment, log_start_offset: int) -> None:
        """Set aside logs that have reappeared after an earlier start dropped their segments as lost.

        Don't call this for a compacted topic, where it is normal for segments to disappear. Raises OSError.
        """
        for segment_id, generations in self._generations.items():
            if segment_id >= opened.id or place_of(sealed, segment_id) is not None:
                continue
            header = self._first_batch(segment_id, generations[0])
            if header is not None and header.base_offset >= log_start_offset:
                self._folder.set_aside_unknown(segment_id, generations[0])

    def _first_batch(self, segment_id: int, generation: int) -> BatchHeader | None:
        with opened(self._files, self._folder.file(segment_id, LOG, generation)) as fd:
            header = header_at(partial(self._files.pread, fd), 0, HEADER_BYTES)
        return header if header is not None and header.batch_length >= MIN_BATCH_LENGTH else None

    def _scan(
        self, segment: OpenSegment, generation: int, sealed: Sequence[SealedSegment]
    ) -> tuple[OpenLog, Producers]:
        log = self._resources.make_log(self._folder, segment, generation)
        producers = Producers()
        uploaded_end = self._resources.uploaded_ends.get(log.file.path)
        LogRecovery(self._files, log, producers, sealed, self._now_ms, uploaded_end=uploaded_end).scan()
        return log, producers
