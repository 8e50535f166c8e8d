"""Compares the copied records of both sides, for ``walrusmq copy --verify``."""

import hashlib
import math
from contextlib import aclosing

from walrusmq.cli.copy.job import Job
from walrusmq.cli.copy.keys import KEY_OVERHEAD_BYTES, MAX_KEYS_BYTES
from walrusmq.cli.copy.partitions import Diverged, PartitionCopy
from walrusmq.cli.copy.seams import Stretch
from walrusmq.cli.copy.sides import Side
from walrusmq.cli.copy.topic_copy import TopicCopy
from walrusmq.cli.copy.topics import RetentionPolicy
from walrusmq.client.consumer.isolation import READ_COMMITTED, READ_UNCOMMITTED
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.offsets.lookups import EARLIEST, LATEST

DIGEST_BYTES = 16


async def verify(job: Job, topic: TopicCopy) -> list[str]:
    """Raise Diverged at a record that differs. Returns the differences in keys, which the next pass may mend."""
    policies = [await RetentionPolicy.of(side, topic.name) for side in (job.source, job.target)]
    found = []

    async def verify_partition(copy: PartitionCopy) -> None:
        theirs, ours = await _copied(job, topic, copy)
        if any(policy.is_compacted for policy in policies):
            async with job.comparing:
                found.append(await _compare_keys(theirs, ours))
        elif difference := await _compare_records(theirs, ours, keeps_offsets=topic.keeps_offsets):
            raise Diverged(difference)

    await job.read_each(topic.copies, verify_partition)
    return sorted(filter(None, found))


async def source_has_all(job: Job, topic: TopicCopy) -> bool:
    """Whether each record of the target's topic is on the source too, in the same partition and order."""
    assert topic.ours is not None
    if len(topic.ours.partitions) > len(topic.partitions):
        return False

    for where in topic.partitions[: len(topic.ours.partitions)]:
        theirs = await _whole(job.source, where, topic.pair.source_id)
        ours = await _whole(job.target, where, topic.pair.target_id)
        if ours.end < (await job.target.offsets([where], LATEST, READ_UNCOMMITTED))[where]:
            return False

        async with aclosing(theirs.records()) as originals, aclosing(ours.records()) as copies:
            async for record in copies:
                async for original in originals:
                    if original._replace(offset=record.offset) == record:
                        break
                else:
                    return False
    return True


async def _whole(side: Side, where: TopicPartition, topic_id: bytes) -> Stretch:
    start, end = [(await side.offsets([where], at, READ_COMMITTED))[where] for at in (EARLIEST, LATEST)]
    return Stretch(side, where, topic_id, start, end)


async def _copied(job: Job, topic: TopicCopy, copy: PartitionCopy) -> tuple[Stretch, Stretch]:
    """The copied records that neither side has deleted from its start."""
    where, chain = copy.where, copy.chain
    theirs = await _whole(job.source, where, topic.pair.source_id)
    ours = await _whole(job.target, where, topic.pair.target_id)
    their_start = max(chain.first.source_offset, theirs.start)
    our_start = max(chain.first.target_offset, ours.start)
    return (
        theirs._replace(start=max(their_start, chain.back(our_start)), end=copy.position, skipped=copy.skipped),
        ours._replace(start=max(our_start, chain.forth(their_start)), end=copy.target_end),
    )


async def _compare_records(theirs: Stretch, ours: Stretch, *, keeps_offsets: bool) -> str:
    copies = ours.records()
    async with aclosing(copies):
        async for record in theirs.records():
            if (copied := await anext(copies, None)) is None:
                return f"{ours.where} on the target lacks the source's record at offset {record.offset}"
            if record != (copied if keeps_offsets else copied._replace(offset=record.offset)):
                return f"{ours.where} on the target has another record than the source's at offset {record.offset}"

        extra = await anext(copies, None)
    return "" if extra is None else f"{ours.where} on the target has an extra record at offset {extra.offset}"


async def _compare_keys(theirs: Stretch, ours: Stretch) -> str:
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


async def _last_records(span: Stretch, parts: int, part: int) -> dict[bytes, bytes | None] | None:
    """A digest of each key's last record: empty for a tombstone, and None if that is newer than the copy.

    Returns None if the keys don't fit in memory.
    """
    end = (await span.side.offsets([span.where], LATEST, READ_COMMITTED))[span.where]
    most_keys = math.ceil(MAX_KEYS_BYTES / 2 / (KEY_OVERHEAD_BYTES + 2 * DIGEST_BYTES))
    last: dict[bytes, bytes | None] = {}

    async for record in span._replace(end=end).records():
        key = _digest(record.key)
        if int.from_bytes(key) % parts == part:
            content = b"" if record.value is None else _digest((record.timestamp, record.value, record.headers))
            last[key] = content if record.offset < span.end else None
        if len(last) > most_keys:
            return None
    return last


def _digest(content: object) -> bytes:
    return hashlib.blake2b(repr(content).encode(), digest_size=DIGEST_BYTES).digest()
