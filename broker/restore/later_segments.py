"""Lets a restore recover the segments that were uploaded after the metadata snapshot. `Survey` uses this.

Only sealed segments count here, not tails. An object's key identifies its partition and its segment, and the rest of
the segment's metadata can be derived from its batches. So the snapshot only has to know the topic.
"""

from bisect import bisect_right
from collections.abc import AsyncIterator, Container, Iterable
from contextlib import suppress
from dataclasses import replace
from operator import attrgetter
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.broker.metadata.store_claim import SEGMENTS, begun_at, segment_in
from walrusmq.broker.object_store.downloads import COPIED_BYTES, Downloads
from walrusmq.broker.object_store.objects import CorruptObject, is_table, table_head
from walrusmq.broker.restore.new_image import reopen
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.records.header import HEADER_BYTES, BatchHeader, parse_header
from walrusmq.protocol.records.markers import Marker, read_marker
from walrusmq.segments.log.transactions import Transactions
from walrusmq.segments.segment import (
    NO_TIMESTAMP,
    Abort,
    EpochSpan,
    OpenSegment,
    OpenTransaction,
    SealedSegment,
    extend_spans,
    merge_pieces,
    place_of,
)

if TYPE_CHECKING:
    from walrusmq.broker.bucket_interface import Bucket
    from walrusmq.broker.metadata.image import PartitionImage
    from walrusmq.segments.segment import PartitionKey

PLACEHOLDER_BYTES = 1
"""The size of a segment that stands for missing ones. It isn't empty, and no batch is that small."""


class UnreferencedObject(NamedTuple):
    """An object that the snapshot doesn't refer to. Among a segment's objects, the least compacted sorts first."""

    segment_id: int
    generation: int
    key: str
    size_bytes: int
    modified_ms: int


async def unnamed_objects(bucket: Bucket, folder: str, named: set[str]) -> dict[PartitionKey, list[UnreferencedObject]]:
    """List the folder's segment objects whose keys aren't in ``named``, by partition. Raises StoreError."""
    found: dict[PartitionKey, list[UnreferencedObject]] = {}
    async for some in bucket.list(f"{folder}/{SEGMENTS}"):
        for key, size_bytes, modified_ms in some:
            if key not in named and begun_at(key) >= 0:
                with suppress(ValueError):  # somebody else's file
                    topic_id, index, segment_id = segment_in(key)
                    unnamed = UnreferencedObject(segment_id, int(key.rsplit("-", 3)[1]), key, size_bytes, modified_ms)
                    found.setdefault((topic_id, index), []).append(unnamed)
    return {partition: sorted(objects) for partition, objects in found.items()}


async def describe(
    bucket: Bucket, unnamed: UnreferencedObject, opened: OpenSegment
) -> tuple[SealedSegment, tuple[OpenTransaction, ...]]:
    """Derive a segment's metadata from its object, with the transactions still open at its end. Raises StoreError.

    The caller must still verify the object. If segments are missing before it, no open transactions are carried over.
    """
    # Only the table at the object's end tells where the segment begins: compaction may have removed its first batches.
    continued = Transactions(opened.first_offset, opened.transactions)
    after_gap = Transactions(opened.first_offset)
    size_bytes = 0
    end_offset = 0
    epoch = opened.leader_epoch
    max_timestamp = max_timestamp_offset = NO_TIMESTAMP
    spans: list[EpochSpan] = []

    async for header, marker in _batches(bucket, unnamed):
        continued.observe(header, marker)
        after_gap.observe(header, marker)

        if header.max_timestamp > max_timestamp:
            max_timestamp = header.max_timestamp
            max_timestamp_offset = header.base_offset
        size_bytes += header.size_bytes
        end_offset = header.last_offset + 1
        epoch = max(epoch, header.partition_leader_epoch)
        extend_spans(spans, EpochSpan(header.partition_leader_epoch, header.base_offset, end_offset))

    head = table_head(await bucket.get(unnamed.key, size_bytes)) if 0 < size_bytes < unnamed.size_bytes else None
    if head is None or not opened.first_offset <= head[0] < end_offset:
        raise CorruptObject(f"the object {unnamed.key} is damaged, or doesn't fit its partition")

    follows = unnamed.segment_id == opened.id or head[0] == opened.first_offset
    transactions = continued if follows else after_gap

    segment = SealedSegment(
        id=unnamed.segment_id,
        leader=opened.leader,
        leader_epoch=epoch,
        first_offset=head[0],
        end_offset=end_offset,
        size_bytes=size_bytes,
        max_timestamp=max_timestamp,
        max_timestamp_offset=max_timestamp_offset,
        holders=(),
        generation=unnamed.generation,
        abort_count=transactions.abort_count,
        crossing_aborts=tuple(transactions.crossing),
        stored_key=unnamed.key,
        epochs=tuple(spans) if unnamed.generation and len(spans) > 1 else (),
        written_ms=head[2],
    )
    return segment, transactions.still_open()


async def stored_as(downloads: Downloads, old: SealedSegment, unnamed: UnreferencedObject) -> SealedSegment:
    """Point a segment of the snapshot at a newer object, which may be further compacted. Raises StoreError."""
    new = replace(old, stored_key=unnamed.key)
    if unnamed.generation != old.generation:
        opened = OpenSegment(old.id, old.leader, old.leader_epoch, old.first_offset, ())
        found, _ = await describe(downloads.bucket_at(""), unnamed, opened)
        new = replace(
            found,
            leader_epoch=old.leader_epoch,
            end_offset=old.end_offset,
            crossing_aborts=old.crossing_aborts,
            abort_count=len((await downloads.table(found)).aborts),
            epochs=old.epochs,
            written_ms=found.written_ms if old.written_ms < 0 else old.written_ms,
        )

    await downloads.verify(new)
    return new


async def use_merged(
    downloads: Downloads,
    partition: PartitionImage,
    unnamed: UnreferencedObject,
    faults: Container[str],
    has_all_markers: bool = False,
) -> bool:
    """If the object is a merged segment's, and has offsets that the partition lacks, put it in the place of its pieces.

    That is the last resort, since it is more compacted than they are. ``faults`` are the keys of unreadable objects.
    ``has_all_markers`` says that no marker can have expired since the snapshot. Returns whether the object is used.
    Raises StoreError.
    """

    def lacks_any(segments: Iterable[SealedSegment]) -> bool:
        return any(
            segment.size_bytes and (not segment.stored_key or segment.stored_key in faults) for segment in segments
        )

    sealed = partition.sealed
    opened = partition.open
    own = place_of(partition.sealed, unnamed.segment_id)
    if own is None:
        is_wanted = unnamed.segment_id >= opened.id and unnamed.generation > 0
        end = len(sealed)
    else:
        is_wanted = unnamed.generation > sealed[own].generation and lacks_any(sealed[: own + 1])
        end = own + 1
    if not is_wanted:
        return False

    log_start = OpenSegment(id=0, leader=opened.leader, leader_epoch=0, first_offset=0, members=())
    found, _ = await describe(downloads.bucket_at(""), unnamed, log_start)
    start = bisect_right(sealed, found.first_offset, hi=end, key=attrgetter("end_offset"))
    pieces = sealed[start:end]
    before = []
    if pieces and pieces[0].first_offset < found.first_offset:
        if pieces[0].stored_key or pieces[0].id == found.id:
            return False
        before = [replace(pieces[0], end_offset=found.first_offset)]  # a placeholder from `append`

    fills_gap = lacks_any(pieces) if own is not None else opened.first_offset < found.end_offset
    if not fills_gap:
        return False

    # A placeholder only assumes that its transactions were aborted. A merged log with all markers knows better.
    placeholders = [piece for piece in pieces if has_all_markers and piece.size_bytes == PLACEHOLDER_BYTES]
    assumed = [abort for piece in placeholders for abort in piece.crossing_aborts] if not before else []
    crossing = merge_pieces(pieces).crossing_aborts if pieces and not before else ()
    aborts = tuple(abort for abort in crossing if abort not in assumed)

    still_open = opened.transactions
    if own is None or placeholders:  # it ends the chain, so follow the transactions that were open in it
        undecided = *map(reopen, assumed), *opened.transactions
        earlier = tuple(transaction for transaction in undecided if transaction.first_offset < found.first_offset)
        rewound = OpenSegment(found.id, opened.leader, 0, found.first_offset, (), transactions=earlier)
        found, still_open = await describe(downloads.bucket_at(""), unnamed, rewound)
        aborts += found.crossing_aborts

    whole = replace(
        found,
        end_offset=found.end_offset if own is None else sealed[own].end_offset,
        abort_count=len((await downloads.table(found)).aborts),
        crossing_aborts=tuple(abort for abort in aborts if abort.first_offset < found.first_offset),
    )
    await downloads.verify(whole)

    sealed[start:end] = [*before, whole]
    if own is None:
        opened = replace(opened, id=whole.id + 1, leader_epoch=whole.leader_epoch, first_offset=whole.end_offset)
    partition.open = replace(opened, transactions=still_open)
    return True


def append(partition: PartitionImage, segment: SealedSegment, still_open: Iterable[OpenTransaction]) -> None:
    """Append a segment to a partition.

    If segments are missing before it, a placeholder segment covers their offsets, and aborts the open transactions.
    """
    opened = partition.open
    if segment.id > opened.id and segment.first_offset > opened.first_offset:
        aborts = tuple(
            Abort(transaction.producer_id, transaction.first_offset, opened.first_offset)
            for transaction in opened.transactions
        )
        gap = SealedSegment(
            id=opened.id,
            leader=opened.leader,
            leader_epoch=opened.leader_epoch,
            first_offset=opened.first_offset,
            end_offset=segment.first_offset,
            size_bytes=PLACEHOLDER_BYTES,
            max_timestamp=NO_TIMESTAMP,
            max_timestamp_offset=NO_TIMESTAMP,
            holders=(),
            crossing_aborts=aborts,
        )
        partition.sealed.append(gap)

    partition.sealed.append(segment)
    partition.open = replace(
        opened,
        id=segment.id + 1,
        leader_epoch=segment.leader_epoch,
        first_offset=segment.end_offset,
        transactions=tuple(still_open),
    )


async def _batches(bucket: Bucket, unnamed: UnreferencedObject) -> AsyncIterator[tuple[BatchHeader, Marker | None]]:
    """Yield each batch's header and transaction marker. Stop at the object's trailing table, or at corruption."""
    data = memoryview(b"")
    begin = 0
    position = 0

    async def read(size: int) -> memoryview:
        nonlocal data, begin
        if position + size > begin + len(data):
            end = min(unnamed.size_bytes, position + max(size, COPIED_BYTES))
            data = memoryview(await bucket.get(unnamed.key, position, end))
            begin = position
        return data[position - begin : position - begin + size]

    while position + HEADER_BYTES <= unnamed.size_bytes and len(head := await read(HEADER_BYTES)) == HEADER_BYTES:
        header = parse_header(head)
        if (
            header.magic != 2
            or not HEADER_BYTES <= header.size_bytes <= unnamed.size_bytes - position
            or is_table(head)
        ):
            return

        marker = None
        if header.is_control:
            batch = bytes(await read(header.size_bytes))
            try:
                marker = read_marker(batch)
            except KafkaError:
                return

        yield header, marker
        position += header.size_bytes
