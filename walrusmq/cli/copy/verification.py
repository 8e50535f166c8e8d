"""Compares the copied records of both sides, for ``walrusmq copy --verify``."""

import hashlib
import math
from collections.abc import AsyncIterator, Collection
from contextlib import aclosing
from typing import NamedTuple

from walrusmq.cli.copy.job import Job
from walrusmq.cli.copy.keys import KEY_OVERHEAD_BYTES, MAX_KEYS_BYTES
from walrusmq.cli.copy.partitions import PartitionCopy
from walrusmq.cli.copy.sides import Side
from walrusmq.cli.copy.topic_copy import TopicCopy
from walrusmq.cli.copy.topics import RetentionPolicy
from walrusmq.client.consumer.isolation import READ_COMMITTED
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.offsets.lookups import EARLIEST, LATEST
from walrusmq.client.records import Record

DIGEST_BYTES = 16


class Span(NamedTuple):
    """The offsets of one side that hold copied records."""

    side: Side
    where: TopicPartition
    topic_id: bytes
    start: int
    end: int
    skipped: Collection[int] = ()
    """The producers whose records aren't copied."""

    async def records(self, end: int | None = None) -> AsyncIterator[Record]:
        """Its committed records, or those up to another end."""
        end = self.end if end is None else end
        async for header, batch in self.side.batches(self.where, self.topic_id, self.start, end, READ_COMMITTED):
            if batch is not None and header.producer_id not in self.skipped:
                for record in self.side.records_in(self.where, batch):
                    if self.start <= record.offset < end:
                        yield record


async def verify(job: Job, topic: TopicCopy) -> list[str]:
    """Name the first difference in each partition."""
    policies = [await RetentionPolicy.of(side, topic.name) for side in (job.source, job.target)]
    found = []

    async def verify_partition(copy: PartitionCopy) -> None:
        theirs, ours = await _spans(job, topic, copy)
        if any(policy.is_compacted for policy in policies):
            async with job.comparing:
                found.append(await _compare_keys(theirs, ours))
        else:
            found.append(await _compare_records(theirs, ours, keeps_offsets=topic.keeps_offsets))

    await job.read_each(topic.copies, verify_partition)
    return sorted(filter(None, found))


async def _spans(job: Job, topic: TopicCopy, copy: PartitionCopy) -> tuple[Span, Span]:
    """The copied records that neither side has deleted from its start."""
    where, key = copy.where, copy.key
    first = job.journal.chains[key].first
    their_start = max(first.source_offset, (await job.source.offsets([where], EARLIEST, READ_COMMITTED))[where])
    our_start = max(first.target_offset, (await job.target.offsets([where], EARLIEST, READ_COMMITTED))[where])

    forth = (await job.journal.translate([(key, their_start)]))[key, their_start]
    back = (await job.journal.translate([(key, our_start)], is_back=True))[key, our_start]
    skipped = topic.earlier.late_producers if topic.earlier else ()
    return (
        Span(job.source, where, topic.pair.source_id, max(their_start, back), copy.position, skipped),
        Span(job.target, where, topic.pair.target_id, max(our_start, forth), copy.target_end),
    )


async def _compare_records(theirs: Span, ours: Span, *, keeps_offsets: bool) -> str:
    copies = ours.records()
    async with aclosing(copies):  # type: ignore[type-var]
        async for record in theirs.records():
            if (copied := await anext(copies, None)) is None:
                return f"{ours.where} on the target lacks the source's record at offset {record.offset}"
            if record != (copied if keeps_offsets else copied._replace(offset=record.offset)):
                return f"{ours.where} on the target has another record than the source's at offset {record.offset}"

        extra = await anext(copies, None)
    return "" if extra is None else f"{ours.where} on the target has an extra record at offset {extra.offset}"


async def _compare_keys(theirs: Span, ours: Span) -> str:
    """Compaction removes other records on each side. So compare each key's last record, in parts that fit in memory."""
    most_keys = ours.end - ours.start
    differing = 0
    pending = [(1, 0)]

    while pending and most_keys:
        parts, part = pending.pop()
        sides = [await _last_records(span, parts, part) for span in (theirs, ours)]
        if sides[0] is None or sides[1] is None:
            pending += [(2 * parts, part), (2 * parts, part + parts)]
            continue

        changed = {key for side in (sides[0], sides[1]) for key, digest in side.items() if digest is None}
        differing += sum(
            (sides[0].get(key) or b"") != (sides[1].get(key) or b"")
            for key in (sides[0].keys() | sides[1].keys()) - changed
        )

    return (
        f"{ours.where} on the target has other values than the source for {differing:,} of its keys"
        if differing
        else ""
    )


async def _last_records(span: Span, parts: int, part: int) -> dict[bytes, bytes | None] | None:
    """A digest of each key's last record: empty for a tombstone, and None if that is newer than the copy.

    Returns None if the keys don't fit in memory.
    """
    end = (await span.side.offsets([span.where], LATEST, READ_COMMITTED))[span.where]
    most_keys = math.ceil(MAX_KEYS_BYTES / 2 / (KEY_OVERHEAD_BYTES + 2 * DIGEST_BYTES))
    last: dict[bytes, bytes | None] = {}

    async for record in span.records(end):
        key = _digest(record.key)
        if int.from_bytes(key) % parts == part:
            content = b"" if record.value is None else _digest((record.timestamp, record.value, record.headers))
            last[key] = content if record.offset < span.end else None
        if len(last) > most_keys:
            return None
    return last


def _digest(content: object) -> bytes:
    return hashlib.blake2b(repr(content).encode(), digest_size=DIGEST_BYTES).digest()
