"""Transaction markers: the control batches that end a transaction in a partition (KIP-98).

Kafka stores the coordinator's epoch in a marker, and clients ignore it. We use that field for the transaction's
*number*, a counter per producer id. It lets a partition recognise a delayed marker of an earlier transaction.
"""

from struct import Struct
from typing import NamedTuple

from walrusmq.protocol.errors import InvalidRecord
from walrusmq.protocol.records.batch import NO_TIMESTAMP, Record, RecordBatch, decode_batch, encode_batch
from walrusmq.protocol.records.header import (
    CONTROL,
    HEADER_BYTES,
    MAX_SEQUENCE,
    TRANSACTIONAL,
    pack_header,
    pack_place,
    parse_header,
    seal_checksum,
)
from walrusmq.protocol.records.legacy import CURRENT_MAGIC, LOG_OVERHEAD_BYTES

ABORT = 0
COMMIT = 1
NO_NUMBER = -1
MAX_GAP_MARKER_OFFSETS = 2**31 - 1
"""The most offsets that a batch can cover, if a client counts them in 32 bits."""

_KEY = Struct(">hh")
"""The version, and ABORT or COMMIT."""
_VALUE = Struct(">hi")
"""The version, and the number."""
_RECORD = Struct(">BxxxBhhBhix")
"""A marker's whole record: its length, three zeros, the key and the value with their lengths, and no headers."""
_RECORD_LENGTH = 2 * (_RECORD.size - 1)
_KEY_LENGTH = 2 * _KEY.size
_VALUE_LENGTH = 2 * _VALUE.size
"""The lengths of the record, key and value as zigzag varints, in which a small number is doubled."""
_BATCH_BYTES = HEADER_BYTES + _RECORD.size


class Marker(NamedTuple):
    """The end of one transaction."""

    producer_id: int
    epoch: int
    number: int
    is_commit: bool


def encode_marker(marker: Marker, now_ms: int) -> bytes:
    """The marker's batch, at offset 0."""
    producer_id, epoch, number, is_commit = marker
    length = _BATCH_BYTES - LOG_OVERHEAD_BYTES
    flags = TRANSACTIONAL | CONTROL
    batch = bytearray(pack_header(0, length, -1, CURRENT_MAGIC, 0, flags, 0, now_ms, now_ms, producer_id, epoch, -1, 1))
    batch += _RECORD.pack(_RECORD_LENGTH, _KEY_LENGTH, 0, COMMIT if is_commit else ABORT, _VALUE_LENGTH, 0, number)
    seal_checksum(memoryview(batch))
    return bytes(batch)


def gap_marker(offset: int, end_offset: int, leader_epoch: int) -> bytes:
    """A marker at `offset` that belongs to no producer, in a batch that reaches `end_offset`.

    It moves a consumer past offsets that have no records. It is only sent, and never stored.
    """
    record = Record(offset, NO_TIMESTAMP, _KEY.pack(0, COMMIT), _VALUE.pack(0, NO_NUMBER))
    return encode_batch([record], leader_epoch=leader_epoch, flags=CONTROL, last_offset=end_offset - 1)


def read_marker(batch: bytes | bytearray | memoryview) -> Marker:
    """The marker in a whole control batch. Raises InvalidRecord if it has none, and what `decode_batch` raises."""
    if len(batch) == _BATCH_BYTES and (marker := _as_encoded(batch)) is not None:
        return marker
    return marker_in(decode_batch(batch))


def marker_in(decoded: RecordBatch) -> Marker:
    """The marker in a decoded control batch. Raises InvalidRecord if it has none."""
    key, value = (decoded.records[0].key, decoded.records[0].value) if decoded.records else (None, None)
    if key is None or value is None or len(key) < _KEY.size or len(value) < _VALUE.size:
        raise InvalidRecord(f"the control batch at offset {decoded.header.base_offset} has no marker")
    header = decoded.header
    return Marker(
        header.producer_id, header.producer_epoch, _VALUE.unpack_from(value)[1], _KEY.unpack_from(key)[1] == COMMIT
    )


def _as_encoded(batch: bytes | bytearray | memoryview) -> Marker | None:
    """The fast path for reading a marker that `encode_marker` wrote. Returns None if the bytes differ in any way."""
    header = parse_header(batch)
    _, _, _, kind, _, _, number = _RECORD.unpack_from(batch, HEADER_BYTES)
    marker = Marker(header.producer_id, header.producer_epoch, number, kind == COMMIT)
    encoded = bytearray(encode_marker(marker, header.base_timestamp))
    pack_place(encoded, 0, header.base_offset, _BATCH_BYTES - LOG_OVERHEAD_BYTES, header.partition_leader_epoch)
    return marker if encoded == batch else None


def next_number(number: int) -> int:
    """The number of the transaction after this one. Numbers wrap like sequence numbers."""
    return (number + 1) & MAX_SEQUENCE


def is_later(number: int, other: int) -> bool:
    """Whether transaction ``number`` comes after ``other``, allowing for wrap-around. NO_NUMBER precedes all."""
    return other == NO_NUMBER or 0 < (number - other) & MAX_SEQUENCE <= MAX_SEQUENCE // 2
