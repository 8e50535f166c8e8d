"""A snapshot of the producer state as bytes. Each release has appended a section, so older snapshots stay readable."""

import struct
from struct import Struct

from walrusmq.protocol.records.markers import NO_NUMBER
from walrusmq.segments.log.producers import NO_TRANSACTIONS, ProducerBatch, ProducerSnapshot, Snapshot, TransactionState

_COUNT = Struct("<I")
_PRODUCER = Struct("<qhqB")
_BATCH = Struct("<iiqqq")
_TRANSACTIONS = Struct("<I?iqq")  # the producer's place in the snapshot, and its `TransactionState`


def up_to(snapshot: Snapshot, end_offset: int) -> Snapshot:
    """Return the snapshot without the batches and markers after `end_offset`. Producers left with none are dropped."""
    kept = []
    for producer in snapshot:
        batches = tuple(batch for batch in producer.batches if batch.end_offset <= end_offset)
        known = producer.transactions
        # The last marker is lost, so its transaction is open again. The previous transaction had ended, since a
        # producer has only one transaction at a time.
        if known.marker_end_offset > end_offset:
            known = TransactionState(True, max(known.closed_number - 1, NO_NUMBER), end_offset, known.marker_ms)
        if batches or known.marker_end_offset >= 0:
            kept.append(producer._replace(batches=batches, transactions=known))
    return kept


def encode_snapshot(snapshot: Snapshot) -> bytes:
    """The snapshot's bytes, for a `.producers` file or a checkpoint."""
    out = bytearray(_COUNT.pack(len(snapshot)))
    for producer_id, epoch, last_seen_ms, batches, _, _ in snapshot:
        out += _PRODUCER.pack(producer_id, epoch, last_seen_ms, len(batches))
        for batch in batches:
            out += _BATCH.pack(*batch)

    out += _senders(len(snapshot)).pack(*(producer.sender for producer in snapshot))
    for place, producer in enumerate(snapshot):
        if producer.transactions != NO_TRANSACTIONS:
            out += _TRANSACTIONS.pack(place, *producer.transactions)
    return bytes(out)


def decode_snapshot(data: bytes) -> Snapshot:
    """Decode a snapshot. The checksum of its file has already been verified."""
    (count,) = _COUNT.unpack_from(data)
    position = _COUNT.size
    snapshot: Snapshot = []
    for _ in range(count):
        producer_id, epoch, last_seen_ms, batch_count = _PRODUCER.unpack_from(data, position)
        position += _PRODUCER.size
        end = position + batch_count * _BATCH.size
        batches = tuple(map(ProducerBatch._make, _BATCH.iter_unpack(data[position:end])))
        position = end
        snapshot.append(ProducerSnapshot(producer_id, epoch, last_seen_ms, batches))

    if position == len(data):
        return snapshot  # the older format, without senders
    senders = _senders(count).unpack_from(data, position)
    snapshot = [producer._replace(sender=sender) for producer, sender in zip(snapshot, senders, strict=True)]

    for place, *fields in _TRANSACTIONS.iter_unpack(data[position + _senders(count).size :]):
        if place >= count:
            raise struct.error(f"transactions of producer {place}, where there are {count}")
        snapshot[place] = snapshot[place]._replace(transactions=TransactionState(*fields))
    return snapshot


def _senders(count: int) -> Struct:
    return Struct(f"<{count}q")
