"""Writes transactions straight into a partition, without a coordinator, and reads them as Kafka's consumer does."""

from collections.abc import Iterable, Iterator
from typing import Any

from support.nodes.embedded import Wire, fetch
from support.waiting import PATIENCE_S
from support.wire.reading import only_partition

from walrusmq.protocol.frames import FileRegion
from walrusmq.protocol.records.batch import Producer, Record, decode_batches, encode_batch
from walrusmq.protocol.records.header import TRANSACTIONAL
from walrusmq.protocol.records.markers import Marker, encode_marker, next_number
from walrusmq.runtime.system import native
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.leader.partition_reads import read_committed
from walrusmq.segments.leader.transaction_admission import MARKER, TICKET_MS, Origin, Ticket
from walrusmq.segments.leader.validation import Appended

READ_COMMITTED = 1
MAX_EMPTY_FETCHES = 200


def write(partition: Partition, producer_id: int, *values: bytes, key: bytes | None = None) -> Appended:
    """Append a producer's next transactional batch."""
    partition.load()
    now_ms, producers = partition.resources.clock.now_ms(), partition.producers
    batches = next((each.batches for each in producers.snapshot(now_ms) if each.producer_id == producer_id), ())
    producer = Producer(
        producer_id, max(producers.epoch_of(producer_id), 0), batches[-1].last_sequence + 1 if batches else 0
    )
    records = [Record(offset, now_ms, key, value) for offset, value in enumerate(values)]
    batch = memoryview(bytearray(encode_batch(records, producer=producer, flags=TRANSACTIONAL)))
    ticket = Ticket(producer_id, producer.epoch, next_number(producers.closed_number(producer_id)), now_ms + TICKET_MS)
    return partition.append(batch, now_ms, origin=Origin("id", adds_partition=False, ticket=ticket))


def end(partition: Partition, producer_id: int, *, is_commit: bool, bumps_epoch: bool = False) -> Appended:
    """Append a producer's next marker."""
    partition.load()
    producers = partition.producers
    epoch = max(producers.epoch_of(producer_id), 0) + bumps_epoch
    marker = Marker(producer_id, epoch, next_number(producers.closed_number(producer_id)), is_commit)
    now_ms = partition.resources.clock.now_ms()
    return partition.append(memoryview(bytearray(encode_marker(marker, now_ms))), now_ms, origin=MARKER)


def commit(partition: Partition, producer_id: int) -> Appended:
    return end(partition, producer_id, is_commit=True)


def abort(partition: Partition, producer_id: int) -> Appended:
    return end(partition, producer_id, is_commit=False)


def filtered(records: bytes, aborted: Iterable[Any]) -> Iterator[Record]:
    """The committed records of one response."""
    waiting = sorted((each.first_offset, each.producer_id) for each in aborted)
    aborting: set[int] = set()
    for batch in decode_batches(records):
        header = batch.header
        while waiting and waiting[0][0] <= header.last_offset:
            aborting.add(waiting.pop(0)[1])
        if header.is_control:
            if batch.records[0].key == bytes(4):
                aborting.discard(header.producer_id)
        elif not (header.is_transactional and header.producer_id in aborting):
            yield from batch.records


def _after(records: bytes) -> int:
    *_, last = decode_batches(records)
    return last.header.last_offset + 1


def committed(partition: Partition, offset: int = 0, max_bytes: int = 1 << 20) -> list[bytes | None]:
    """The values that a read_committed consumer gets."""
    values: list[bytes | None] = []
    while (read := read_committed(partition, offset, max_bytes, minimum_one=True)).records is not None:
        records = read.records
        if isinstance(region := records, FileRegion):
            records = native.pread(region.handle.fd, region.size, region.position)
            region.handle.unpin()
        values += [record.value for record in filtered(records, read.aborts) if record.offset >= offset]
        assert _after(records) > offset
        offset = _after(records)
    return values


async def fetch_committed(wire: Wire, offset: int = 0, max_bytes: int = 1 << 20) -> list[Record]:
    """The committed records of the topic ``t``, up to the last stable offset. Storage errors are retried."""
    found: list[Record] = []
    empty_fetches = 0
    while True:
        request = fetch("t", offset, isolation_level=READ_COMMITTED, partition_max_bytes=max_bytes)
        request.max_wait_ms = int(PATIENCE_S * 1000 / MAX_EMPTY_FETCHES) if empty_fetches else 0
        data = only_partition(await wire.ask(request, 12))
        if data.records:
            found += [each for each in filtered(data.records, data.aborted_transactions) if each.offset >= offset]
            assert offset < _after(data.records) <= data.last_stable_offset
            offset, empty_fetches = _after(data.records), 0
        elif not data.error_code and offset >= data.last_stable_offset:
            return found
        else:
            empty_fetches += 1
            assert empty_fetches < MAX_EMPTY_FETCHES, f"nothing at offset {offset}: {data}"
