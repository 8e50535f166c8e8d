"""The format of a coordinator's records, and the partition that stores a group id."""

import pytest

from walrusmq.broker.coordination import records
from walrusmq.broker.coordination.records import (
    MAX_KEPT_LENGTH,
    RecordTable,
    RecordType,
    StateRecord,
    UnknownRecord,
    partition_for,
)
from walrusmq.protocol.messages.delete_groups import DeleteGroupsRequest
from walrusmq.protocol.messages.heartbeat import HeartbeatResponse
from walrusmq.protocol.records.batch import Record
from walrusmq.runtime.timing.time_slicer import run_to_end

#: Any messages will do. This value has its ``throttle_time_ms`` from version 1 on.
TABLE = RecordTable(
    RecordType(6, DeleteGroupsRequest, HeartbeatResponse),
    RecordType(7, DeleteGroupsRequest, HeartbeatResponse, lambda value: int(value.throttle_time_ms > 0)),
)
KEY = DeleteGroupsRequest(groups_names=["g"])
PACKED_KEY = bytes.fromhex("0007 00000001 0001 67")


def java_hash(text: str) -> int:
    """Java's String.hashCode of ASCII, as a signed number."""
    value = 0
    for character in text:
        value = (31 * value + ord(character)) % (1 << 32)
    return value - (1 << 32) if value >= 1 << 31 else value


@pytest.mark.parametrize("length", [0, 1, 10, MAX_KEPT_LENGTH, MAX_KEPT_LENGTH + 1, 30_000])
def test_a_group_maps_to_the_same_partition_as_in_kafka(length: int) -> None:
    group_id = ("group" * length)[:length]
    for _ in range(2):
        assert partition_for(group_id, 50) == abs(java_hash(group_id)) % 50


def test_long_ids_are_not_cached() -> None:
    records._partition_kept.cache_clear()
    for number in range(100):
        partition_for(f"{number}" + "n" * MAX_KEPT_LENGTH, 50)
    assert records._partition_kept.cache_info().currsize == 0


@pytest.mark.parametrize(
    ("group_id", "index"),
    [("polygenelubricants", 0), ("\U0001f600", 1_772_899 % 50), ("\ud83d", 0xD83D % 50), ("\xe9", 0xE9 % 50)],
)
def test_the_lowest_hash_and_characters_beyond_ascii_map_as_in_java(group_id: str, index: int) -> None:
    assert partition_for(group_id, 50) == index


@pytest.mark.parametrize(
    ("value", "packed"),
    [
        (None, None),
        (HeartbeatResponse(error_code=3), bytes.fromhex("0000 0003")),
        (HeartbeatResponse(error_code=3, throttle_time_ms=9), bytes.fromhex("0001 00000009 0003")),
    ],
)
def test_a_record_has_the_same_bytes_whether_it_is_encoded_at_once_or_in_steps(value, packed) -> None:
    record = StateRecord(KEY, value)
    prepared = run_to_end(TABLE.prepare(record))

    assert TABLE.encode(record, 1000, 5) == TABLE.encode(prepared, 1000, 5) == Record(5, 1000, PACKED_KEY, packed)
    assert TABLE.decode(Record(5, 1000, PACKED_KEY, packed)) == record
    assert TABLE.decode(Record(5, 1000, b"\0\6" + PACKED_KEY[2:], packed)) == record, "an older type is still read"


@pytest.mark.parametrize(
    ("key", "value", "why"),
    [
        (None, b"", "a record without a key"),
        (b"\0\x08", None, "a key of type 8"),
        (PACKED_KEY, b"\0\x63", "a value of version 99"),
        (b"\0", None, "an incomplete record: ."),
        (PACKED_KEY[:-1], None, "an incomplete record: ."),
        (PACKED_KEY, b"", "an incomplete record: ."),
        (PACKED_KEY, bytes(3), "an incomplete record: ."),
    ],
)
def test_a_record_that_cannot_be_decoded_says_why(key, value, why) -> None:
    with pytest.raises(UnknownRecord, match=f"^{why}"):
        TABLE.decode(Record(0, 0, key, value))
