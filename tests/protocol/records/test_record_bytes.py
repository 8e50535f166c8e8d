"""Walking over encoded records: the results, the errors and the resource limits."""

import tracemalloc
from collections.abc import Callable
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from walrusmq.protocol.errors import CorruptMessage, InvalidRecord, MessageTooLarge
from walrusmq.protocol.records.batch import Producer, Record, decode_batch, encode_batch
from walrusmq.protocol.records.compression import MAX_UNPACKED_BYTES, Codec, compress
from walrusmq.protocol.records.header import HEADER_BYTES, MAX_RECORDS, check_batch, parse_header
from walrusmq.protocol.records.record_bytes import (
    MAX_HEADERS,
    first_since,
    pack,
    rebase_timestamps,
    unpack,
    walk,
)
from walrusmq.protocol.records.varints import varint

type Forge = Callable[..., bytes]

T0 = 1_700_000_000_000
TIMES = st.integers(0, 50) | st.integers(-(2**63) + 1, 2**63 - 1)
some_bytes = st.none() | st.binary(max_size=200)
some_records = st.lists(
    st.builds(
        lambda timestamp, key, value, headers: Record(0, T0 + timestamp, key, value, tuple(headers)),
        st.integers(-(10**6), 10**6),
        some_bytes,
        some_bytes,
        st.lists(st.tuples(st.text(max_size=9), some_bytes), max_size=3),
    ),
    min_size=1,
    max_size=30,
).map(lambda records: [record._replace(offset=offset) for offset, record in enumerate(records)])
some_codec = st.sampled_from(list(Codec))


def record(offset_delta: int, key: bytes | None, *, headers: int = 0) -> bytes:
    """One encoded record without a value; its headers are empty."""
    body = b"\0\0" + varint(offset_delta)
    body += varint(-1) if key is None else varint(len(key)) + key
    body += varint(-1) + varint(headers) + bytes(2 * headers)
    return varint(len(body)) + body


@given(records=some_records, source=some_codec, target=some_codec)
def test_recompression_keeps_the_records_and_the_producer(records: list[Record], source: Codec, target: Codec) -> None:
    header, unpacked = unpack(encode_batch(records, codec=source, producer=Producer(77, 3, 12)))
    packed = pack(header, unpacked, target)
    checked = check_batch(memoryview(packed))
    assert checked.codec == target
    assert (checked.producer_id, checked.producer_epoch, checked.base_sequence) == (77, 3, 12)
    assert decode_batch(packed).records == records


@given(records=some_records, base_timestamp=TIMES)
def test_changing_the_base_timestamp_keeps_the_record_timestamps(records: list[Record], base_timestamp: int) -> None:
    header, unpacked = unpack(encode_batch(records))
    moved = rebase_timestamps(unpacked, header, base_timestamp)
    batch = pack(header._replace(base_timestamp=base_timestamp), moved, Codec.NONE)
    assert decode_batch(batch).records == records


@given(st.lists(TIMES, max_size=20), TIMES, st.integers(0, 60))
def test_first_since_finds_the_first_record_from_a_time_and_an_offset(
    each: list[int], wanted: int, start_offset: int
) -> None:
    records = [Record(7 + 2 * place, timestamp, None, b"v" * place) for place, timestamp in enumerate(each)]
    header, unpacked = unpack(encode_batch(records, base_offset=5))
    late = [
        (record.timestamp, record.offset)
        for record in records
        if record.timestamp >= wanted and record.offset >= start_offset
    ]
    assert first_since(unpacked, header, wanted, start_offset) == (late[0] if late else None)


def test_a_batch_that_does_not_match_its_checksum_is_not_unpacked(forge: Forge) -> None:
    with pytest.raises(CorruptMessage):
        unpack(forge(crc=1))


@pytest.mark.parametrize(
    ("body", "count"),
    [
        (record(0, b"k"), 2),
        (record(0, b"k") + record(1, b"k"), 1),
        (record(0, b"k") + b"zzz", 1),
        (record(0, b"k")[:-1], 1),
        (record(5, b"k"), 1),
        (record(-3, b"k"), 1),
        (record(0, b"k") + record(0, b"k"), 2),
        (record(1, b"k") + record(0, b"k"), 2),
        (b"\x7e\x00\x00\x00\x01\x01\x00", 1),
        (b"\xff\xff\xff\xff\x0f" * 3, 1),
        (b"\x01" * 8, 1),
        (b"", 1),
    ],
)
def test_records_that_contradict_the_header_are_refused(body: bytes, count: int, forge: Forge) -> None:
    header, records = unpack(forge(body, record_count=count, last_offset_delta=count - 1))
    with pytest.raises(InvalidRecord):
        list(walk(records, header))


@given(body=st.binary(max_size=60), count=st.integers(1, 5))
def test_any_bytes_give_the_claimed_record_count_or_an_error(body: bytes, count: int) -> None:
    header = parse_header(encode_batch([])[:HEADER_BYTES])._replace(record_count=count, last_offset_delta=count - 1)
    with suppress(InvalidRecord, MessageTooLarge):
        assert len(list(walk(body, header))) == count


@pytest.mark.parametrize("codec", [Codec.GZIP, Codec.ZSTD])
def test_a_header_bomb_is_refused_with_bounded_memory(codec: Codec, forge: Forge) -> None:
    endless = forge(compress(codec, record(0, b"k", headers=MAX_HEADERS + 1)), attributes=codec)
    assert len(endless) < 5000
    tracemalloc.start()
    try:
        header, records = unpack(endless)
        with pytest.raises(MessageTooLarge, match="headers"):
            list(walk(records, header))
        assert tracemalloc.get_traced_memory()[1] < 8 * MAX_HEADERS
    finally:
        tracemalloc.stop()


def test_a_batch_that_unpacks_beyond_the_limit_is_refused(forge: Forge) -> None:
    batch = forge(compress(Codec.ZSTD, bytes(MAX_UNPACKED_BYTES + 1)), attributes=Codec.ZSTD)
    with pytest.raises(MessageTooLarge, match=str(MAX_UNPACKED_BYTES)):
        unpack(batch)


def test_the_record_count_of_a_batch_is_limited(forge: Forge) -> None:
    count = MAX_RECORDS + 1
    header, _ = unpack(forge(record_count=count, last_offset_delta=count - 1))
    with pytest.raises(MessageTooLarge):
        list(walk(bytes(7 * count), header))


def test_a_walk_pauses_within_records_and_within_headers(forge: Forge) -> None:
    pauses: list[None] = []
    for body, count in ((b"".join(record(at, None) for at in range(5000)), 5000), (record(0, None, headers=5000), 1)):
        header, records = unpack(forge(body, record_count=count, last_offset_delta=count - 1))
        pauses.clear()
        assert len(list(walk(records, header, lambda: pauses.append(None)))) == count
        assert len(pauses) > 10


def test_changing_the_base_timestamp_of_a_long_batch_has_pauses() -> None:
    header, records = unpack(encode_batch([Record(offset, T0, None, None) for offset in range(100)]))
    pauses: list[None] = []

    rebase_timestamps(records, header, 0, lambda: pauses.append(None))
    assert len(pauses) == 4
