"""Markers have a short cut for encoding and reading. It must agree with the general code."""

import struct

import pytest

from walrusmq.protocol.errors import InvalidRecord, KafkaError
from walrusmq.protocol.records.batch import Producer, Record, encode_batch
from walrusmq.protocol.records.header import CONTROL, LOG_APPEND_TIME, MAX_SEQUENCE, TRANSACTIONAL
from walrusmq.protocol.records.legacy import CRC_AT
from walrusmq.protocol.records.markers import NO_NUMBER, Marker, encode_marker, is_later, next_number, read_marker

NOW_MS = 1_700_000_000_000
MARKERS = [Marker(0, 0, 0, False), Marker(2**63 - 1, 32_767, MAX_SEQUENCE, True), Marker(7, 1, -1, True)]


def general(marker: Marker, offset: int = 0, flags: int = 0) -> bytes:
    record = Record(offset, NOW_MS, struct.pack(">hh", 0, marker.is_commit), struct.pack(">hi", 0, marker.number))
    producer = Producer(marker.producer_id, marker.epoch, -1)
    return encode_batch([record], producer=producer, flags=TRANSACTIONAL | CONTROL | flags)


@pytest.mark.parametrize("marker", MARKERS)
def test_a_marker_is_an_ordinary_batch_and_is_read_back(marker: Marker) -> None:
    assert encode_marker(marker, NOW_MS) == general(marker)
    for batch in (general(marker), general(marker, 99), general(marker, 99, LOG_APPEND_TIME)):
        assert read_marker(batch) == read_marker(memoryview(batch)) == marker


def test_a_marker_with_a_changed_byte_is_refused() -> None:
    whole = encode_marker(MARKERS[1], NOW_MS)
    for position in range(CRC_AT - 1, len(whole)):
        changed = bytearray(whole)
        changed[position] ^= 1
        with pytest.raises(KafkaError):
            read_marker(changed)


@pytest.mark.parametrize(
    ("key", "value"), [(None, bytes(6)), (bytes(4), None), (bytes(3), bytes(6)), (bytes(4), bytes(5))]
)
def test_a_control_record_with_a_short_key_or_value_is_no_marker(key: bytes | None, value: bytes | None) -> None:
    for records in ([], [Record(0, NOW_MS, key, value)]):
        with pytest.raises(InvalidRecord, match="has no marker"):
            read_marker(encode_batch(records, flags=TRANSACTIONAL | CONTROL))


@pytest.mark.parametrize("number", [0, 1, 2**30, MAX_SEQUENCE])
def test_half_of_all_numbers_are_later_than_any_one(number: int) -> None:
    steps = (0, 1, 2**30 - 1, 2**30, MAX_SEQUENCE)
    assert [is_later((number + step) % 2**31, number) for step in steps] == [False, True, True, False, False]

    assert is_later(number, NO_NUMBER)
    assert next_number(number) == (number + 1) % 2**31
