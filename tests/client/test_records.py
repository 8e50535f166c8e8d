import contextlib
import random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.seeds import seeds

from walrusmq.client import decoding, encoding
from walrusmq.client.decoding import decode_records
from walrusmq.client.encoding import pack_headers
from walrusmq.client.records import Record, encode_headers
from walrusmq.protocol.errors import InvalidRecord
from walrusmq.protocol.records.batch import Producer, decode_batch
from walrusmq.protocol.records.batch import Record as PlainRecord
from walrusmq.protocol.records.batch import encode_batch as encode_plainly
from walrusmq.protocol.records.compression import Codec
from walrusmq.protocol.records.header import LOG_APPEND_TIME, PLACED, BatchHeader
from walrusmq.protocol.records.record_bytes import unpack

START = 1_700_000_000_000

times = st.integers(START - 100, START + 20_000)
blobs = st.none() | st.binary(max_size=3) | st.integers(0, 10_000).map(bytes)
headers = st.just(()) | st.lists(st.tuples(st.text(max_size=3), blobs), max_size=2).map(tuple)
runs = st.tuples(times, blobs, blobs, headers, st.integers(1, 80), st.sampled_from([0, 1, 300]))
"""A record, its number of repeats, and the time between them."""


def encode_batch(records: list[tuple], *how: object) -> bytearray:
    flat = [field for *fields, headers in records for field in (*fields, encoding.pack_headers(headers))]
    return encoding.encode_batch(flat, *how)


def decode(topic: str, partition: int, header: BatchHeader, body: bytes) -> list[Record]:
    return [record for records in decode_records(topic, partition, header, body) for record in records]


def spread(chosen: list[tuple[int, bytes | None, bytes | None, tuple[()], int, int]]) -> list[tuple]:
    return [
        (time + number * step, key, value, extra)
        for time, key, value, extra, count, step in chosen
        for number in range(count)
    ]


@settings(max_examples=40)
@given(chosen=st.lists(runs, min_size=1, max_size=6), codec=st.sampled_from([Codec.NONE, Codec.LZ4]))
def test_batches_match_the_plain_codec(chosen: list[tuple], codec: Codec) -> None:
    records = spread(chosen)
    batch = encode_batch(records, codec, 5, 0, 7)
    plain = decode_batch(batch)
    assert [each[1:] for each in plain.records] == records
    assert [each.offset for each in plain.records] == list(range(len(records)))
    header, body = unpack(batch)
    decoded = decode("t", 3, header, body)
    assert [each[2:] for each in decoded] == plain.records
    assert all(each[:2] == ("t", 3) for each in decoded)


@settings(max_examples=40)
@given(chosen=st.lists(runs, min_size=1, max_size=3), gaps=st.lists(st.integers(1, 300), min_size=1, max_size=5))
def test_compacted_batches_keep_their_offsets(chosen: list[tuple], gaps: list[int]) -> None:
    offset, records = 1000, []
    for index, record in enumerate(spread(chosen)):
        records.append(PlainRecord(offset, *record))
        offset += gaps[index % len(gaps)] if index % 40 == 0 else 1
    header, body = unpack(encode_plainly(records))
    assert [each[2:] for each in decode("t", 0, header, body)] == records


@pytest.mark.parametrize("usual", [(None, b"ab", ()), (b"k", b"", ()), (b"", b"x" * 200, (("h", b"1"),))])
@pytest.mark.parametrize("odd", [(None, None, ()), (None, b"cd", ()), (b"j", b"", ()), (None, b"ab", (("h", None),))])
def test_one_odd_record_in_a_run_of_equal_ones_survives(usual: tuple, odd: tuple) -> None:
    for at in (0, 64, 150, 299):
        records = [(START - number // 100, *(odd if number == at else usual)) for number in range(300)]
        batch = encode_batch(records, Codec.NONE, -1, -1, -1)
        expected = [(number, *record) for number, record in enumerate(records)]
        assert decode_batch(batch).records == expected
        assert [each[2:] for each in decode("t", 0, *unpack(batch))] == expected


@pytest.mark.parametrize("lengths", [[0], [57], [100], [1, 57, 58, 200]])
@pytest.mark.parametrize("counts", [[1, 1], [63, 1, 64], [200, 8100, 3]])
def test_runs_are_encoded_like_single_records(lengths: list[int], counts: list[int]) -> None:
    records = []
    for number, count in enumerate(counts):
        values = [bytes([at % 256]) * lengths[at % len(lengths)] for at in range(count)]
        records += (START + 100 * number, None, values, encoding.NO_HEADERS, START, b"k", None, encoding.NO_HEADERS)
    single = [field for record in encoding.one_by_one(records) for field in record]
    assert encoding.encode_batch(records, Codec.NONE, 1, 0, 0) == encoding.encode_batch(single, Codec.NONE, 1, 0, 0)
    assert encoding.timestamps_of(records) == single[:: encoding.FIELDS]


def test_offset_deltas_can_exceed_two_bytes() -> None:
    records = [(START, None, b"x", ())] * 20_000
    header, body = unpack(encode_batch(records, Codec.NONE, -1, -1, -1))
    assert [each.offset for each in decode("t", 0, header, body)] == list(range(20_000))


@settings(max_examples=40)
@given(chosen=st.lists(runs, min_size=1, max_size=3), data=st.data())
def test_damaged_records_decode_or_raise_invalid_record(chosen: list[tuple], data: st.DataObject) -> None:
    """A checksum doesn't catch a producer that encodes its records incorrectly."""
    header, body = unpack(encode_batch(spread(chosen), Codec.NONE, -1, -1, -1))
    at = data.draw(st.integers(0, len(body) - 1))
    damaged = body[:at] + data.draw(st.binary(max_size=3)) + body[at + 1 :]
    with contextlib.suppress(InvalidRecord):
        assert len(decode("t", 0, header, damaged)) == header.record_count


def test_truncated_records_are_rejected() -> None:
    header, body = unpack(encode_batch([(START, b"k", b"v", ())] * 30, Codec.NONE, -1, -1, -1))
    for cut in (1, 9, len(body) - 1):
        with pytest.raises(InvalidRecord):
            decode("t", 0, header, body[:-cut])


def varied_records(chance: random.Random) -> list[PlainRecord]:
    """Records as one application sends them, and now and then one that differs in a single part."""
    key_sizes = chance.choice([[None], [36], range(12), range(60, 65)])
    value_sizes = chance.choice([range(8), range(50, 150), range(64, 400)])
    names = [(f"näme-{number}", chance.choice([None, 0, 8, 70])) for number in range(chance.randrange(4))]
    records, offset, time, step_ms = [], 1000, START, chance.choice([0, 1, -1, 300])

    def blob(size: int | None) -> bytes | None:
        return None if size is None else chance.randbytes(size)

    def rarely(usual: object, *others: object):
        return chance.choice(others) if chance.random() < 0.003 else usual

    for _ in range(chance.randint(20, 200)):
        key = blob(rarely(chance.choice(key_sizes), None, 0, 64))
        value = blob(rarely(chance.choice(value_sizes), None, 0, 8191, 8192))
        extra = tuple((rarely(name, name.upper(), ""), blob(rarely(size, None, 0, 9))) for name, size in names)
        records.append(PlainRecord(offset, rarely(time, 0, START), key, value, rarely(extra, (), extra[::-1])))
        offset, time = offset + rarely(1, 2, 65), time + step_ms
    return records


@pytest.mark.parametrize("seed", seeds(2, 100))
def test_varied_records_read_the_same_in_runs_as_one_by_one_even_if_damaged(seed: int, monkeypatch) -> None:
    def outcome(data: bytes) -> list[Record] | None:
        with contextlib.suppress(InvalidRecord):
            return decode("t", 0, header, data)
        return None

    chance = random.Random(seed)
    for _ in range(60):
        records = varied_records(chance)
        header, body = unpack(encode_plainly(records))
        assert [each[2:] for each in decode("t", 0, header, body)] == records
        for at in chance.sample(range(len(body)), 4):
            damaged = body[:at] + chance.randbytes(1) + body[at + 1 : chance.choice([None, None, None, -1])]
            with monkeypatch.context() as patch:
                patch.setattr(decoding, "MIN_RUN", len(records) + 1)
                expected = outcome(damaged)
            assert outcome(damaged) == expected


def test_records_with_unique_keys_varied_values_and_a_header_are_decoded_in_runs(monkeypatch) -> None:
    records = [(START + at // 9, b"order-%d" % at, bytes(50 + at % 99), (("id", b"%08d" % at),)) for at in range(900)]
    monkeypatch.delattr(decoding, "_decode_each")
    assert [each[3:] for each in decode("t", 0, *unpack(encode_batch(records, Codec.NONE, -1, -1, -1)))] == records


def numbered(records: list[tuple], step: int = 1) -> list[PlainRecord]:
    return [PlainRecord(number * step, *record) for number, record in enumerate(records)]


def portions_of(records: list[PlainRecord], monkeypatch) -> list[int]:
    """The sizes of the decoded lists, which are negative if their records were decoded one by one."""
    single = []
    decode_each = decoding._decode_each

    def note_single(*arguments):
        decoded, end = decode_each(*arguments)
        single.append(decoded[0].offset)
        return decoded, end

    monkeypatch.setattr(decoding, "_decode_each", note_single)
    portions = list(decode_records("t", 0, *unpack(encode_plainly(records))))

    assert [each[2:] for portion in portions for each in portion] == records
    return [-len(portion) if portion[0].offset in single else len(portion) for portion in portions]


SHAPES = {
    "equal": lambda _: (START, None, b"v", ()),
    "equal, with long keys": lambda _: (START, bytes(64), b"", ()),
    "equal, with long values": lambda _: (START, b"", bytes(8192), ()),
    "times on both sides of the first": lambda at: (START + (at % 3) * (at % 2 * 2 - 1), bytes(64), b"", ()),
    "varied values": lambda at: (START, None, bytes(at % 9), ()),
    "varied keys": lambda at: (START, bytes(at % 9), bytes(100), ()),
    "empty keys": lambda at: (START, b"", bytes(70 + at % 9), ()),
    "headers": lambda at: (START, None, b"", (("a", None), ("", b"%03d" % at))),
    "the longest headers": lambda _: (START, None, b"", (("", bytes(decoding.MAX_RUN_HEADERS_BYTES - 4)),)),
}


@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.parametrize(("count", "portions"), [(15, [-15]), (16, [16]), (79, [64, -15]), (600, [64, 512, 24])])
def test_similar_records_form_runs_that_end_where_the_offsets_get_wider(shape, count, portions, monkeypatch) -> None:
    records = [SHAPES[shape](at) for at in range(count)]
    assert portions_of(numbered(records), monkeypatch) == portions


@pytest.mark.parametrize("shape", ["equal", "varied values", "headers"])
@pytest.mark.parametrize("odd", [(START, b"k", None, ()), (START, None, bytes(9000), (("b", None), ("", b"abc")))])
def test_a_run_ends_at_an_odd_record_and_the_next_begins_soon_after(shape, odd, monkeypatch) -> None:
    records = [odd if at == 16 else SHAPES[shape](at) for at in range(64)]
    assert portions_of(numbered(records), monkeypatch) == [16, -16, 32]


def test_runs_are_looked_for_less_often_after_failures_and_begin_short(monkeypatch) -> None:
    records = [(START, None, None if at < 100 else b"v", ()) for at in range(700)]
    assert portions_of(numbered(records), monkeypatch) == [-16, -128, 32, 512, -12]


def test_times_of_two_bytes_form_a_run_too(monkeypatch) -> None:
    records = [(START + (at >= 64) * (100 + at), bytes(64), b"", ()) for at in range(100)]
    assert portions_of(numbered(records), monkeypatch) == [64, 36]


@pytest.mark.parametrize("size", [0, 1, 56, 57, 58, 63, 64, 65, 127, 128, 8184, 8185, 8191, 8192])
def test_single_records_are_read_on_both_sides_of_each_width(size: int, monkeypatch) -> None:
    blob = bytes(size)
    records = [
        (START, blob, None, ()),
        (START + size, None, blob, ()),
        (START - size, None, None, (("n" * size, None), ("", blob))),
        (START - size - 1, None, None, (("", None),) * min(size, 65)),
    ]
    assert portions_of(numbered(records, max(size, 1)), monkeypatch) == [-4]


def test_the_brokers_time_replaces_those_of_the_records_and_is_marked() -> None:
    records = numbered([(START + at, None, b"", ()) for at in range(20)])
    header, body = unpack(encode_plainly(records, flags=LOG_APPEND_TIME, max_timestamp=5))

    times = {(type(each.timestamp), each.timestamp) for each in decode("t", 0, header, body)}
    assert times == {(decoding.LogAppendTime, 5)}
    assert [[each.offset for each in some] for some in decoding.decode_first("t", 0, header, body)] == [[0]]


@pytest.mark.parametrize(
    ("body", "reason"),
    [
        (b"\x0c\0\0\0\1\1\0\0", "1 bytes after the last"),
        (b"\x0e\0\0\0\1\1\0\0", "by 1 bytes"),
        (b"\x10\0\0\0\1\1\2\1\1", "has no name"),
    ],
)
def test_a_record_that_does_not_add_up_is_refused_with_the_reason(body: bytes, reason: str) -> None:
    header, _ = unpack(encode_plainly(numbered([(START, None, None, ())])))
    with pytest.raises(InvalidRecord, match=reason):
        decode("t", 0, header, body)


@pytest.mark.parametrize("codec", [Codec.NONE, Codec.LZ4])
@pytest.mark.parametrize("offsets", [[], [5], [6], [5, 6], [5, 7], [6, 7], [5, 9000]])
def test_a_batch_is_that_of_the_plain_codec_unless_compression_saves_nothing(offsets: list[int], codec: Codec) -> None:
    records = [PlainRecord(offset, START - offset, None, bytes(offset)) for offset in offsets]
    flat = [field for each in records for field in (each.timestamp, None, each.value, encoding.NO_HEADERS)]
    used = codec if 9000 in offsets else Codec.NONE

    placed = encode_plainly(records, codec=used, producer=Producer(-1, -1, PLACED), base_offset=5, last_offset=9001)
    assert (
        encoding.encode_placed_batch(flat, codec, offsets, range(5, 9002)) == (~5).to_bytes(8, signed=True) + placed[8:]
    )

    if records:
        plain = encode_plainly(
            numbered([each[1:] for each in records]), codec=used, producer=Producer(1, 2, 3), flags=16
        )
        assert encoding.encode_batch(flat, codec, 1, 2, 3, 16) == plain


def test_a_records_size_counts_its_key_value_and_headers() -> None:
    sizes = [encoding.size_of((START, *fields)) for fields in ((None, None, b"\0"), (b"k", b"va", b"four"))]
    assert sizes == [encoding.RECORD_OVERHEAD_BYTES, encoding.RECORD_OVERHEAD_BYTES + 6]


@pytest.mark.parametrize("seed", seeds(1, 20))
def test_headers_survive_whatever_names_are_remembered(seed: int, monkeypatch) -> None:
    monkeypatch.setattr(encoding, "MAX_REMEMBERED_NAMES", 4)
    monkeypatch.setattr(encoding, "_NAMES", type(encoding._NAMES)())
    rng = random.Random(seed)
    names = [letter * size for letter in "aß" for size in (0, 1, 32, 63, 64, 257)]
    values = [None, *map(rng.randbytes, (0, 1, 63, 64, 8192))]

    for _ in range(100):
        pairs = tuple((rng.choice(names), rng.choice(values)) for _ in range(rng.randrange(5)))
        record = START, rng.choice(values), rng.choice(values), pairs
        batch = encode_batch([record], Codec.NONE, -1, -1, -1)
        assert decode_batch(batch).records[0][1:] == decode("t", 0, *unpack(batch))[0][3:] == record
        assert len(encoding._NAMES) <= 4
        assert all(len(name) <= encoding.MAX_REMEMBERED_NAME_BYTES for name in encoding._NAMES)


def test_a_header_keeps_its_name_even_if_that_equals_an_earlier_one():
    class AnyCase(str):
        __slots__ = ()

        def __eq__(self, other):
            return self.lower() == other.lower()

        def __hash__(self):
            return hash(self.lower())

    packed = [pack_headers(encode_headers([(name, b"")])) for name in ("q", AnyCase("Q"))]
    assert packed == [b"\x02\x02q\x00", b"\x02\x02Q\x00"]
