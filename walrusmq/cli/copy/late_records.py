"""Counts and appends *late* records: those that reach the source after the target has opened for other producers.

They can't keep their offsets. The journal names the producer ids under which they are appended. So after an
interruption, the target's batches show how many have arrived, and the way back leaves them out.
"""

from collections.abc import Collection
from functools import partial

from walrusmq.cli.copy.job import Job
from walrusmq.cli.copy.partitions import PartitionCopy
from walrusmq.cli.copy.sides import Side
from walrusmq.cli.copy.states import TopicState
from walrusmq.cli.copy.topics import TopicPair
from walrusmq.client.consumer.isolation import READ_COMMITTED, READ_UNCOMMITTED
from walrusmq.client.encoding import FIELDS, NO_HEADERS, Unsent, encode_batch, pack_headers
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.offsets.lookups import EARLIEST, LATEST
from walrusmq.protocol.records.compression import Codec
from walrusmq.protocol.records.header import MAX_SEQUENCE

MAX_COUNTED = 100_000
"""Counting reads the records. It stops at about this many in a partition."""


def first_missing(state: TopicState, partition: int, position: int) -> int:
    """The source's offset of the first late record that isn't known to be appended."""
    return state.late_ends.get(str(partition), [position])[0]


async def count(side: Side, where: TopicPartition, topic_id: bytes, start: int, end: int) -> int:
    """How many committed records a range of offsets has."""
    found = 0
    start = max(start, (await side.offsets([where], EARLIEST, READ_COMMITTED))[where])

    async for header, batch in side.batches(where, topic_id, start, end, READ_COMMITTED):
        found += 0 if batch is None else header.record_count
        if found >= MAX_COUNTED:
            break
    return found


async def append(job: Job, topic: TopicPair, copies: Collection[PartitionCopy]) -> None:
    """Append the late records of these partitions. This run must hold the topic."""
    key = topic.topic_key
    state = job.journal.state(key)
    target_ends = await job.target.offsets([copy.where for copy in copies], LATEST, READ_UNCOMMITTED)
    begun = {str(copy.where.partition): [copy.position, target_ends[copy.where]] for copy in copies} | state.late_ends

    producer_id = await job.target.new_producer_id()
    await job.journal.update(key, late_producers=[*state.late_producers, producer_id], late_ends=begun)

    reached = dict(begun)

    async def append_partition(where: TopicPartition) -> None:
        start, target_start = begun[str(where.partition)]
        arrived = await _count_arrived(job.target, where, topic, target_start, state.late_producers)
        end = await _append_rest(job, where, topic, start, arrived, producer_id)
        reached[str(where.partition)] = [end, (await job.target.offsets([where], LATEST, READ_UNCOMMITTED))[where]]

    await job.read_each(target_ends, append_partition)
    await job.journal.update(key, late_ends=reached)


async def _count_arrived(
    target: Side, where: TopicPartition, topic: TopicPair, start: int, producers: Collection[int]
) -> int:
    start = max(start, (await target.offsets([where], EARLIEST, READ_UNCOMMITTED))[where])
    end = (await target.offsets([where], LATEST, READ_UNCOMMITTED))[where] if producers else start

    batches = target.batches(where, topic.target_id, start, end, READ_UNCOMMITTED)
    return sum([header.last_offset_delta + 1 async for header, _ in batches if header.producer_id in producers])


async def _append_rest(
    job: Job, where: TopicPartition, topic: TopicPair, start: int, arrived: int, producer_id: int
) -> int:
    """Append the records from ``start`` on, but not the first ``arrived``. Returns the source's offset after them."""
    source, target = job.source, job.target
    end = (await source.offsets([where], LATEST, READ_COMMITTED))[where]
    if (first := (await source.offsets([where], EARLIEST, READ_COMMITTED))[where]) > start:
        job.progress.fail(f"the source has deleted offsets {start} to {first - 1} of {where} before they were appended")
        start, arrived = first, 0

    sequence = 0
    async for header, batch in source.batches(where, topic.source_id, start, end, READ_COMMITTED):
        records: Unsent = []
        for record in () if batch is None else source.records_in(where, batch):
            if record.offset >= start and (arrived := arrived - 1) < 0:
                headers = pack_headers(record.headers) if record.headers else NO_HEADERS
                records += (record.timestamp, record.key, record.value, headers)

        if records:
            encoded = encode_batch(records, Codec(header.codec), producer_id, 0, sequence & MAX_SEQUENCE)
            await job.journal.hold_lease(topic.topic_key)
            await target.retried(f"writing to {where}", partial(target.produce, where, encoded))
            sequence += len(records) // FIELDS

    job.progress.records[where.topic] += sequence
    return max(start, end)
