"""Compares the copied records of both sides.

A log loses its tail, so each run compares each partition's *seam*: the last record that was copied. That notices a loss
even if new records have taken the lost ones' offsets. ``--verify`` compares all records.
"""

import hashlib
from collections.abc import Collection
from contextlib import aclosing

from walrusmq.cli.copy import settings
from walrusmq.cli.copy.job import Job
from walrusmq.cli.copy.kept_offsets import JUMP_OFFSETS
from walrusmq.cli.copy.keys import KEY_OVERHEAD_BYTES, MAX_KEYS_BYTES
from walrusmq.cli.copy.modes import Mode
from walrusmq.cli.copy.partitions import Diverged, PartitionCopy, Seam
from walrusmq.cli.copy.sides import Log, SideFailed

WIDENING = 16
"""The search for the target's last record goes back by this factor each time."""
DIGEST_BYTES = 16
MAX_DIGESTS = MAX_KEYS_BYTES // 2 // (KEY_OVERHEAD_BYTES + 2 * DIGEST_BYTES)
"""How many keys of one side are held in memory."""


async def check_seams(job: Job, copies: Collection[PartitionCopy]) -> None:
    """Raise Diverged unless both sides still have the last copied record of each partition, or have let it expire."""
    source, target = job.source, job.target

    # These come before the ends, since another run's waypoints may move them on.
    partitions = {copy.where: (copy.position, copy.target_end) for copy in copies}
    their_ends = await source.stable_ends(partitions)
    our_ends = await target.ends(partitions)
    their_starts = await source.starts(partitions)
    our_starts = await target.starts(partitions)

    async def check(copy: PartitionCopy) -> None:
        where = copy.where
        position, end = partitions[where]
        if their_ends[where] < job.journal.state(copy.ours.key[:2]).first_missing(where.partition, position):
            raise Diverged(f"{where} on the {source.name} has lost the records from offset {their_ends[where]} on")
        if our_ends[where] < end:
            raise copy.lost(our_ends[where])
        if job.options.is_plain and copy.seam is not None and copy.seam.position == position == their_ends[where]:
            return  # this run has read it, and neither adds to it nor promotes it

        try:
            if copy.seam is None or copy.seam.position != position:
                copy.seam = await _find_seam(copy, our_starts[where], end, position)
            await _compare_seam(job, copy, copy.seam, their_starts[where])
        except SideFailed as failure:  # the record may have just expired
            log, starts = (copy.ours, our_starts) if failure.side is target else (copy.theirs, their_starts)
            await log.start_after(failure, starts[where])

    await job.read_each(copies, check)


async def _find_seam(copy: PartitionCopy, start: int, end: int, position: int) -> Seam:
    chain = copy.chain
    start = max(start, chain.first.target_offset)
    width = 1
    last = None
    while last is None and end > start:
        first = max(start, end - width)
        async for record in copy.ours.records(first, end):
            last = record
        end, width = first, width * WIDENING

    if last is None:
        return Seam(position, chain.back(start), None)
    offset = chain.origin_of(last.offset)
    return Seam(position, position, None) if offset is None else Seam.at(position, offset, last)


async def _compare_seam(job: Job, copy: PartitionCopy, seam: Seam, start: int) -> None:
    source, target, where = job.source, job.target, copy.where
    is_due = seam.digest is not None and seam.offset >= start

    async with aclosing(copy.theirs.records(max(start, seam.offset), seam.position, copy.skipped)) as records:
        found = await anext(records, None)
        if is_due and found is not None and found.offset == seam.offset:
            if Seam.at(seam.position, found.offset, found) != seam:
                raise Diverged(f"{where} on the {source.name} has another record at offset {seam.offset} than its copy")
            is_due = False
            found = await anext(records, None)

    if not is_due and found is None:
        return

    is_compacted = await settings.is_compacted(job, where.topic)
    if is_due and not (is_compacted and await _is_compacted_away(copy, seam)):
        raise Diverged(f"{where} on the {source.name} has lost copied records, up to offset {seam.offset}")
    if found is not None and not is_compacted:
        raise Diverged(f"{where} on the {target.name} lacks the {source.name}'s record at offset {found.offset}")


async def _is_compacted_away(copy: PartitionCopy, seam: Seam) -> bool:
    """Whether compaction explains why the source lacks a seam's record.

    A jump, as after a restore, also covers the emptied segments before it. So each key that was copied from the jump's
    offsets needs a later record on the source, or none at all if it was deleted.
    """
    gaps = await copy.theirs.gaps()
    first, after = next(((first, after) for first, after in gaps if first <= seam.offset < after), (0, 0))
    if after - first < JUMP_OFFSETS:
        return True

    is_lost: dict[bytes, bool] = {}
    async for record in copy.ours.records(await copy.ours.start(copy.chain.forth(first)), copy.target_end):
        is_lost[_digest(record.key)] = record.value is not None
        if len(is_lost) > MAX_DIGESTS:
            return False

    async for record in copy.theirs.records(await copy.theirs.start(), await copy.theirs.stable_end()):
        if (key := _digest(record.key)) in is_lost:
            is_lost[key] = record.offset < first
    return not any(is_lost.values())


async def verify(job: Job, name: str, copies: Collection[PartitionCopy]) -> list[str]:
    """Raise Diverged at a record that differs. Returns the differences in keys, which the next pass may mend."""
    is_compacted = await settings.is_compacted(job, name)
    found = []

    async def verify_partition(copy: PartitionCopy) -> None:
        theirs, ours = await _kept_on_both_sides(copy)
        if not is_compacted:
            await _compare_records(copy, theirs, ours)
            return

        async with job.comparing:
            if ours and (keys := await _count_other_keys(copy, theirs, ours)):
                found.append(f"{copy.where} on the target has other values than the source for {keys:,} of its keys")

    await job.read_each(copies, verify_partition)
    return sorted(found)


async def _kept_on_both_sides(copy: PartitionCopy) -> tuple[range, range]:
    """The source's and the target's offsets of the copied records that neither side has deleted from its start."""
    chain = copy.chain
    their_start = await copy.theirs.start(chain.first.source_offset)
    our_start = await copy.ours.start(chain.first.target_offset)
    return (
        range(max(their_start, chain.back(our_start)), copy.position),
        range(max(our_start, chain.forth(their_start)), copy.target_end),
    )


async def _compare_records(copy: PartitionCopy, theirs: range, ours: range) -> None:
    keeps_offsets = Mode.of(copy.chain.last) is not Mode.RENUMBERED
    async with aclosing(copy.ours.records(ours.start, ours.stop)) as copies:
        async for record in copy.theirs.records(theirs.start, theirs.stop, copy.skipped):
            at = f"at offset {record.offset}"
            if (copied := await anext(copies, None)) is None:
                raise Diverged(f"{copy.where} on the target lacks the source's record {at}")
            if record != (copied if keeps_offsets else copied._replace(offset=record.offset)):
                raise Diverged(f"{copy.where} on the target has another record than the source's {at}")

        if extra := await anext(copies, None):
            raise Diverged(f"{copy.where} on the target has an extra record at offset {extra.offset}")


async def _count_other_keys(copy: PartitionCopy, theirs: range, ours: range) -> int:
    """Compaction removes other records on each side. So compare each key's last record, in parts that fit in memory."""
    differing = 0
    pending = [(1, 0)]

    while pending:
        parts, part = pending.pop()
        originals = await _last_records(copy.theirs, theirs, copy.skipped, parts, part)
        copies = await _last_records(copy.ours, ours, (), parts, part)
        if originals is None or copies is None:
            pending += [(2 * parts, part), (2 * parts, part + parts)]
            continue

        pairs = ((originals.get(key, b""), copies.get(key, b"")) for key in originals.keys() | copies.keys())
        differing += sum(None not in pair and pair[0] != pair[1] for pair in pairs)
    return differing


async def _last_records(
    log: Log, copied: range, skipped: Collection[int], parts: int, part: int
) -> dict[bytes, bytes | None] | None:
    """A digest of each key's last record: empty for a tombstone, and None if that is newer than the copy.

    Returns None if the keys don't fit in memory.
    """
    last: dict[bytes, bytes | None] = {}

    async for record in log.records(copied.start, await log.stable_end(), skipped):
        key = _digest(record.key)
        if int.from_bytes(key) % parts == part:
            content = b"" if record.value is None else _digest((record.timestamp, record.value, record.headers))
            last[key] = content if record.offset < copied.stop else None
        if len(last) > MAX_DIGESTS:
            return None
    return last


def _digest(content: object) -> bytes:
    return hashlib.blake2b(repr(content).encode(), digest_size=DIGEST_BYTES).digest()


async def has_all(theirs: Log, ours: Log) -> bool:
    """Whether each record of the target's partition is on the source too, in the same order."""
    end = await ours.end()
    if await ours.stable_end() < end:
        return False

    async with aclosing(theirs.records(await theirs.start(), await theirs.stable_end())) as originals:
        async for record in ours.records(await ours.start(), end):
            async for original in originals:
                if original._replace(offset=record.offset) == record:
                    break
            else:
                return False
    return True
