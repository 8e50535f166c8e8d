"""Verifies a log of small batches by the running checksums in its offset index, instead of batch by batch.

Each entry's *sum* continues the sum of the entry before it over the bytes between the two, and is only ever computed
from verified batches. So if the bytes on disk lead from one sum to a later one, they are those batches. If they don't,
that proves nothing, and the batches are checked one by one. A missing or wrong sum therefore costs only time.

Appends and compaction compute the sums. In any other log of tiny batches, the first reader fills them in for the next.
"""

from bisect import bisect_right
from collections.abc import Iterator

from walrusmq.protocol.records.crc import crc32c
from walrusmq.protocol.records.scan import Read
from walrusmq.segments.log.indexes import NO_SUM, OffsetIndex
from walrusmq.segments.log.scanner import SMALL_BATCH_BYTES, LogPlace, read_from, scan_log, skim_block, small_batch_at

SUM_BLOCK_BYTES = 512 << 10
"""How much is read at once. That spans two entries even in the thinned index of a segment of 1 GB."""
TINY_BATCH_BYTES = 2 << 10
"""If the batches are larger on average, filling in sums costs the first reader more than it saves the next."""


def follow_sums(
    read: Read, index: OffsetIndex, position: int, end: int, place: LogPlace
) -> Iterator[tuple[int, int, int]]:
    """Like `skim_log`, from one index entry to the next. It begins at the entry at or before `position`.

    Raises CorruptLog and OSError. Only the thread that owns the index may call this.
    """
    positions = index.positions
    offset, position = index.lookup_position(position)
    first = bisect_right(positions, position)
    excess_bytes = 0  # by which the batches that were checked one by one exceed the tiny size

    while (stop := bisect_right(positions, min(end, position + SUM_BLOCK_BYTES))) > first:
        end_offset, block_end = index.entry(stop - 1)
        if end_offset > place.end_offset or (index.sums[first] == NO_SUM and not place.is_plain):
            return
        if (header := small_batch_at(read, position, end)) is None:
            return
        if index.sums[first] == NO_SUM and header.size_bytes > TINY_BATCH_BYTES:
            return

        block = read(block_end - position, position)
        if len(block) != block_end - position:
            return
        # Sums would also match in another segment's files. One batch shows that these are in the right place.
        next(scan_log(read_from(block, position, read), position, position + header.size_bytes, offset, place))

        if _leads_to(block, _sum_before(index, first), index.sums[stop - 1]):
            yield block_end, end_offset, 0
        else:
            at = position
            for entry in range(first, stop):
                data = block[at - position : positions[entry] - position]
                batches = _verify_interval(data, offset, index, entry, place)
                if batches is None:
                    return
                offset, at = index.entry(entry)
                yield at, offset, batches

                excess_bytes += len(data) - batches * TINY_BATCH_BYTES if batches else 0
                if excess_bytes > SMALL_BATCH_BYTES:
                    return

        offset = end_offset
        position = block_end
        first = stop


def _verify_interval(data: bytes, offset: int, index: OffsetIndex, entry: int, place: LogPlace) -> int | None:
    """Verify the bytes that end at an entry, and begin with `offset` at the one before.

    Returns how many batches had to be checked one by one, or None if `scan_log` has to decide.
    """
    sums = index.sums
    before = _sum_before(index, entry)
    if _leads_to(data, before, sums[entry]):
        return 0
    if not place.is_plain:
        return None

    size, end_offset, batches = skim_block(data, offset, place.leader_epoch)
    if size != len(data) or end_offset != index.entry(entry)[0]:
        return None

    if not any(sums[entry : entry + 2]):  # a next sum continues this one as it is, even if it is `NO_SUM`
        sums[entry] = crc32c(data, before)
    return batches


def _sum_before(index: OffsetIndex, entry: int) -> int:
    return index.sums[entry - 1] if entry else NO_SUM


def _leads_to(data: bytes, before: int, after: int) -> bool:
    """Equal sums prove nothing: zeroed sectors leave a sum of all ones unchanged, which a damaged file may have."""
    return after not in (NO_SUM, before) and crc32c(data, before) == after
