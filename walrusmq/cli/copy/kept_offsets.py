"""Copies one partition into WalrusMQ so that each record gets the offset that it has on the source.

Each batch is *placed* (see `PLACED`): the target stores it only at the offset that it names. So a repeated or late
batch is refused, and no record can get another offset. Empty batches cover the source's unused offsets. Those before
the source's first offset are deleted again.

The target's end therefore says how far the copy has got. A waypoint only vouches that this copy has written all that
lies before its target offset. It also fences other runs, and remembers whether keys have to be compared.
"""

from collections.abc import Collection, Iterator
from dataclasses import replace
from itertools import pairwise
from typing import Any

from walrusmq.cli.copy import modes, partitions, settings
from walrusmq.cli.copy.job import MAX_SKIPPING, Job
from walrusmq.cli.copy.keys import KEY_OVERHEAD_BYTES, MAX_KEYS_BYTES, deleted_keys
from walrusmq.cli.copy.partitions import Broken, PartitionCopy
from walrusmq.cli.copy.settings import RetentionPolicy
from walrusmq.cli.copy.sides import for_each
from walrusmq.cli.output.explanations import refusal
from walrusmq.cli.parsing.commands import Failed
from walrusmq.cli.topics.setting_effects import is_protected
from walrusmq.client.encoding import FIELDS, NO_HEADERS, Fields, Unsent, encode_placed_batch, one_by_one, size_of
from walrusmq.client.errors import ClientError
from walrusmq.protocol.records.compression import Codec
from walrusmq.protocol.records.header import PLACED
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.timing import clocks

MAX_EMPTY_OFFSETS = 2**31 - 1
"""The most offsets that a batch's header can cover."""
JUMP_OFFSETS = 2**31 - 1
"""A gap of this size is a jump, as after a restore. A node seals a segment by itself once it has so many offsets."""
MAX_LEADING_GAP = 1_000
"""A longer gap before a batch's first record gets an empty batch, which readers skip without unpacking anything."""
MAX_INNER_GAP = 2**18
"""A longer gap ends a batch. So `MAX_BATCH_RECORDS` records stay within the offsets that a header can cover."""
MAX_KEY_CHECKS = 5
"""How often one pass compares the keys, if the source goes on removing tombstones meanwhile."""


class PlacingCopy(PartitionCopy):
    """Copies one partition with its offsets."""

    _deleted_keys: list[bytes] | None = None
    """The keys whose missed tombstones wait for unused offsets. None until they are looked for in this pass."""

    @property
    def position(self) -> int:
        """All records before this offset have been copied. It is beyond `target_end` only if the source has none."""
        return max(self.target_end, self._waypoint.source_offset)

    @property
    def is_before_start(self) -> bool:
        """Whether `reach_start` has work left."""
        return self._waypoint.target_offset < self._waypoint.source_offset

    async def _add_waypoint(self, offsets: list[int], **changes: Any) -> None:
        """Store a waypoint at the target's end. With any ``offsets``, it says that a run is writing."""
        waypoint = replace(
            self._waypoint,
            number=self._waypoint.number + 1,
            source_offset=self.position,
            target_offset=self.target_end,
            room=len(offsets),
            has_unchecked_keys=self.has_unchecked_keys,
        )
        await self._journal.add(replace(waypoint, **changes))

    async def reach_start(self) -> None:
        """Make the target begin where the source does."""
        start = self._waypoint.source_offset
        await self._skip(start)

        if not self.hole:  # otherwise the target has records before the start, and `follow_starts` decides about those
            await self._target.delete_before(self.where, start)
        while self.is_before_start:
            await self._add_waypoint([])

    async def copy_to(self, end: int) -> None:
        """Copy the committed records before an offset, and make the target end there."""
        is_new = self.position < end and await self._has_no_records()
        self._deleted_keys = [] if is_new else None
        await super().copy_to(end)
        await self._skip(self.position)

    async def _has_no_records(self) -> bool:
        if self._reached > self._waypoint.target_offset:
            return False
        return await self.ours.start() == self.target_end

    async def _copy(self, start: int, end: int) -> None:
        await super()._copy(start, end)

        if self.position < end:
            await self._write_with_tombstones([], [], Codec.NONE, end)
            await self._skip(end)

    async def _write(self, offsets: list[int], records: Unsent, codec: Codec) -> None:
        if not offsets:
            return

        has_gaps = offsets[-1] - self.position >= len(offsets)
        if has_gaps:
            await self._write_with_tombstones(offsets, records, codec, offsets[-1])
        else:
            await self._write_rest(offsets, records, codec)

    async def _write_with_tombstones(self, offsets: list[int], records: Unsent, codec: Codec, end: int) -> None:
        """Write records, and put missed tombstones into the unused offsets before ``end``.

        A missed tombstone has left a gap on the source. So the keys are compared before the first gap is passed.
        """
        if self._deleted_keys is None and self.has_unchecked_keys:
            is_compacted = await settings.is_compacted(self._job, self.where.topic)
            self._deleted_keys = await self._find_deleted_keys() if is_compacted else []

        keys = self._deleted_keys
        if not keys:
            await self._write_runs(offsets, records, codec)
            return

        by_offset = dict(zip(offsets, one_by_one(records), strict=True))
        for offset in range(self.position, end):
            if not keys:
                break
            if offset not in by_offset:
                by_offset[offset] = clocks.wall_ms(), keys.pop(), None, NO_HEADERS

        for some in _batches_of(by_offset, self._batch_bytes):
            await self._write_runs(some, [field for offset in some for field in by_offset[offset]], codec)

        deleted = len(by_offset) - len(offsets)
        self._progress.records[self.where.topic] -= deleted
        self._report_deleted(deleted)

    async def _write_runs(self, offsets: list[int], records: Unsent, codec: Codec) -> None:
        """Write a batch for each run of records without a long gap."""
        cuts = []
        if offsets and offsets[-1] - offsets[0] > MAX_INNER_GAP:
            cuts = [at for at in range(1, len(offsets)) if offsets[at] - offsets[at - 1] > MAX_INNER_GAP]

        for first, end in pairwise([0, *cuts, len(offsets)]):
            await self._write_rest(offsets[first:end], records[first * FIELDS : end * FIELDS], codec)

    async def _send(self, offsets: list[int], records: Unsent, codec: Codec) -> bool:
        """Send a batch once. Returns False, and sends nothing, if an earlier run's late batch has some records."""
        if offsets[0] - self.target_end > MAX_LEADING_GAP:
            await self._skip(offsets[0])
        if offsets[0] < self.target_end:
            return False

        await self._place(offsets[-1] + 1, offsets, records, codec)
        self._progress.add(self.where, len(offsets), self.target_end)
        return True

    async def _skip(self, end: int) -> None:
        """Cover the offsets before ``end`` with empty batches."""
        if end - self.target_end > modes.MAX_GAP:
            jump = modes.jump_in_words(self.where, self.target_end, end)
            raise Failed(f"{jump}. Stop its producers, and run --failover, and then --append-late")

        # The target leaves a batch out of lag if it has a segment to itself. So the odd part goes first, between seals.
        if end - self.target_end >= JUMP_OFFSETS:
            await self._seal()
            if odd := (end - self.target_end) % JUMP_OFFSETS:
                await self._cover(self.target_end + odd)
                await self._seal()
        await self._cover(end)

    async def _seal(self) -> None:
        """Seal the target's open segment. The copy is right without that, so a refusal is only reported."""
        try:
            refusals = await self._target.roll_over(self.where.topic, partitions=[self.where.partition])
            reasons = [refusal(error.code, "sealing its segment", error.message) for error in refusals.values()]
        except ClientError as error:
            reasons = [str(error)]

        for reason in reasons:
            self._progress.notify(f"{self.where}: the target may count a jump in the offsets as lag: {reason}")

    async def _cover(self, end: int) -> None:
        backoff = self._target.backoff()
        while self.target_end < end:
            try:
                await self._place(min(end, self.target_end + MAX_EMPTY_OFFSETS), [], [], Codec.NONE)
            except ClientError as error:
                await self._recover(error, backoff, self.target_end)
            else:
                backoff = self._target.backoff()
                self._progress.add(self.where, 0, self.target_end)

    async def _place(self, end: int, offsets: list[int], records: Unsent, codec: Codec) -> None:
        """Send a batch from the target's end up to ``end``, once. Raises a ClientError."""
        while self._needs_waypoint():
            await self._add_waypoint([end])
            self._bytes_since_waypoint = 0

        span = range(self.target_end, end)
        batch = encode_placed_batch(records, codec, offsets, span)
        if (offset := await self._produce(batch)) != span.start:
            raise Broken(f"the target has put offset {span.start} of {self.where} at {offset}")
        self._reached = end

    def _needs_waypoint(self) -> bool:
        waypoint = self._waypoint
        is_outdated = self.has_unchecked_keys != waypoint.has_unchecked_keys
        return not waypoint.room or is_outdated or self._bytes_since_waypoint > partitions.MAX_BYTES_PER_WAYPOINT

    async def _find_deleted_keys(self) -> list[bytes]:
        """As many of the keys that need a tombstone as fit in memory."""
        found: list[bytes] = []
        size_bytes = 0

        async with self._job.comparing:
            async for keys in deleted_keys(self.theirs, self.ours, await self.theirs.start()):
                found += keys
                size_bytes += sum(len(key) + KEY_OVERHEAD_BYTES for key in keys)
                if size_bytes > MAX_KEYS_BYTES:
                    break

        return found

    async def check_keys(self, *, is_compacted: bool) -> None:
        """Raise Failed if a key that the source has deleted has a value on the target, and no offset is left for it."""
        if is_compacted:
            await self._place_late_tombstones()

        self._has_missed_offsets = False
        while self._waypoint.has_unchecked_keys:
            await self._add_waypoint([], has_unchecked_keys=False)

    async def _place_late_tombstones(self) -> None:
        """Handle the tombstones that the source has removed during this pass, if it has unused offsets further on."""
        for _ in range(MAX_KEY_CHECKS):
            # The end comes first, so that a tombstone can't follow a value that its key gets after the comparison.
            end = await self.theirs.stable_end()
            self._deleted_keys = keys = await self._find_deleted_keys()
            if not (count := len(keys)):
                return

            await super().copy_to(end)
            if keys:
                break

        raise Broken(
            f"{self.where} on the target has {counted(count, 'key')} whose tombstones the source has removed, and no "
            "offset is free for new ones, since the source's delete.retention.ms is too short"
        )

    async def finish(self) -> None:
        """Store a final waypoint, so that the next run has nothing to check."""
        if self._waypoint.room or self.target_end > self._waypoint.target_offset:
            await self._add_waypoint([])

    def trust(self, end: int) -> bool:
        """See `PartitionCopy.trust`."""
        if end < self.target_end:
            return False
        self._reached = end
        return True

    async def _find_arrivals(self, start: int, end: int) -> None:
        own_end = self.target_end
        async for header, _ in self.ours.uncommitted.batches(start, end):
            if header.base_sequence == PLACED:
                own_end = header.last_offset + 1
            elif header.has_records:
                self._reached = own_end
                raise self._foreign(header.base_offset)

        # A run checks the target before it goes on after other batches. So only those after its last are in doubt.
        if own_end < end and self._job.options.failover:
            self._progress.notify(f"{self.where} on the target has no records at offsets {own_end} to {end - 1}")
            end = own_end
        elif own_end < end and await self._needs_offsets(own_end, end):
            raise Broken(
                f"{self.where} on the target has used up offsets {own_end} to {end - 1}, and lacks their records"
            )
        self._reached = end

    async def _needs_offsets(self, first: int, end: int) -> bool:
        """Whether the source has records in this range that haven't expired, or may yet get some."""
        if end > await self.theirs.stable_end():
            return True

        policy = RetentionPolicy.of(await self._job.source.configs(self.where.topic))
        unexpired = await policy.first_unexpired(self._job.source, [self.where])
        return await self.theirs.has_records(max(first, unexpired[self.where]), end)


def _batches_of(by_offset: dict[int, Fields], max_bytes: int) -> Iterator[list[int]]:
    """Split the records' offsets into batches, in ascending order."""
    offsets: list[int] = []
    size_bytes = 0
    for offset in sorted(by_offset):
        size_bytes += size_of(by_offset[offset])
        if offsets and (size_bytes > max_bytes or len(offsets) == partitions.MAX_BATCH_RECORDS):
            yield offsets
            offsets = []
            size_bytes = size_of(by_offset[offset])
        offsets.append(offset)

    yield offsets


async def reach_starts(copies: Collection[PlacingCopy], job: Job) -> None:
    """Move new partitions of the target to the offsets at which they begin on the source."""

    async def reach(copy: PlacingCopy) -> None:
        async with job.skipping:
            await copy.reach_start()

    behind = [copy for copy in copies if copy.is_before_start]
    ranges = {copy.where: (copy.target_end, copy.position, ()) for copy in behind}
    with job.progress.working_on(ranges, "skipping to the first offsets"):
        await for_each(behind, reach, MAX_SKIPPING)


async def follow_starts(copies: Collection[PlacingCopy], job: Job) -> None:
    """Delete a topic's copied records that the source has deleted since, unless the target is set to keep them."""
    theirs = await job.source.starts(copy.where for copy in copies)
    ours = await job.target.starts(theirs)
    starts = {copy.where: min(theirs[copy.where], copy.target_end) for copy in copies}
    if not (moved := [where for where, start in starts.items() if ours[where] < start]):
        return

    topic, notify = moved[0].topic, job.progress.notify
    configs = await job.target.configs(topic)
    kept = f"{topic} keeps records on the target that the source has deleted, since"
    if RetentionPolicy.of(await job.source.configs(topic)).expires_before(RetentionPolicy.of(configs)):
        notify(f"{kept} its retention is longer there")
    elif is_protected({name: each.value or "" for name, each in configs.items()}):
        notify(f"{kept} it is protected")
    else:
        notify(f"{topic}: the source has deleted its oldest records, so they are deleted on the target too")
        await for_each(moved, lambda where: job.target.delete_before(where, starts[where]))
