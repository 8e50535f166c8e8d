"""Reads records and their offsets over the wire, as a consumer would."""

import time
from typing import Any

from support.nodes.embedded import Wire, fetch
from support.waiting import PATIENCE_S

from walrusmq.protocol.frames import FileRegion
from walrusmq.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from walrusmq.protocol.records.batch import Record, decode_batches
from walrusmq.runtime.system import native

type Found = list[tuple[int, bytes | None]]
"""Offset and value of each record, in the order in which they came."""


def only_partition(answer: Any) -> Any:
    """The only partition in a Produce, Fetch or ListOffsets response."""
    (topic,) = answer.responses if hasattr(answer, "responses") else answer.topics
    (part,) = getattr(topic, "partition_responses", None) or topic.partitions
    return part


def found_in(data: Any) -> Found:
    """The records of one partition's part of a Fetch answer."""
    records = data.records or b""
    if isinstance(records, FileRegion):
        records = native.pread(records.handle.fd, records.size, records.position)
    batches = [batch for batch in decode_batches(records) if not _closes_gap(batch)]
    return [(record.offset, record.value) for batch in batches for record in batch.records]


def _closes_gap(batch: Any) -> bool:
    """Whether the node has made up this marker, to lead a consumer over offsets without records."""
    return batch.header.is_control and batch.header.producer_id < 0


async def read_all(wire: Wire, topic: str, *, partition: int = 0, offset: int = 0, max_bytes: int = 1 << 20) -> Found:
    """Every record from ``offset`` to the high watermark. Offsets must strictly increase."""
    found: Found = []
    while True:
        request = fetch(topic, offset, partition=partition, partition_max_bytes=max_bytes)
        data = only_partition(await wire.ask(request, 12))
        assert data.error_code == 0, f"error {data.error_code} at offset {offset} of {topic}-{partition}"
        new = [each for each in found_in(data) if each[0] >= offset]
        if not new:
            assert offset == data.high_watermark, f"nothing at {offset} below {data.high_watermark}"
            return found
        assert [each[0] for each in new] == list(range(offset, offset + len(new)))
        found += new
        offset = new[-1][0] + 1


async def read_compacted(
    wire: Wire, topic: str, *, partition: int = 0, offset: int = 0, max_wait_ms: int = 0
) -> list[Record]:
    """Every record from ``offset`` to the high watermark of a log that has gaps. Offsets must increase.

    Segments that other nodes hold need a ``max_wait_ms``. If they take longer, this asks again, as a consumer does.
    """
    found: list[Record] = []
    give_up_s = time.monotonic() + PATIENCE_S
    while True:
        request = fetch(topic, offset, partition=partition, max_wait_ms=max_wait_ms)
        data = only_partition(await wire.ask(request, 12))
        assert data.error_code == 0, f"error {data.error_code} at offset {offset} of {topic}-{partition}"
        batches = list(decode_batches(data.records or b""))
        if not batches and max_wait_ms and offset < data.high_watermark and time.monotonic() < give_up_s:
            continue
        if not batches:
            assert offset == data.high_watermark, f"nothing at {offset} below {data.high_watermark}"
            return found
        found += [
            record
            for batch in batches
            if batch.header.has_records
            for record in batch.records
            if record.offset >= offset
        ]
        assert batches[-1].header.last_offset >= offset, "what comes lies before what was asked for"
        offset = batches[-1].header.last_offset + 1


async def ask_offset(wire: Wire, timestamp: int, topic: str = "t", partition: int = 0) -> Any:
    """What ListOffsets answers for one partition."""
    partitions = [ListOffsetsPartition(partition_index=partition, timestamp=timestamp)]
    request = ListOffsetsRequest(replica_id=-1, topics=[ListOffsetsTopic(name=topic, partitions=partitions)])
    return only_partition(await wire.ask(request, 7))


async def listed(wire: Wire, timestamp: int) -> tuple[int, int]:
    """The error code and the offset that ListOffsets gives for t-0."""
    part = await ask_offset(wire, timestamp)
    return part.error_code, part.offset
