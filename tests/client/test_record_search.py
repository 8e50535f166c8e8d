"""What a search finds, and that ruling out whole batches hides none of it."""

import json
from random import Random

import pytest

from walrusmq.cli.consume.record_filter import RecordFilter
from walrusmq.cli.consume.record_lines import visible
from walrusmq.client.consumer.positions import Position
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.record_search import PIECE_BYTES, RECORDS_PER_PAUSE, Search, binary_keys, may_name_schema
from walrusmq.client.records import Record
from walrusmq.protocol.records import batch
from walrusmq.protocol.records.record_bytes import unpack
from walrusmq.schemas.framing import frame, unframe

WORDS = ["Ada", "Müller", "STRASSE", "straße", "ΟΔΟΣ", "a/b", "\\", "n", '"', " ", "\n", ",", "😀", "1001", "\ufffd"]


@pytest.mark.parametrize(
    ("text", "value", "is_found"),
    [
        ('"a": "b"', b'{"a":"b"}', True), ('"a":"b"', b'{"a" :\n"b"}', True), ('  "a": [  1,  2', b'{"a":[1,2]}', True),
        ('"a": "b"', b'{"a":"c","b":1}', False), ("a b", b"a\n  b", True), ("a b", b"ab", False), (" a", b"a", False),
        ("10:30", b"10: 30", False), ("a/b<", rb"a\/b\u003C", True), ("äö", rb"\u00e4\u00d6", True),
        ("c:\\x", rb"c:\\x", True), ("straße", b"STRASSE", True), ("00 ff", b"a\0\xff", True), ("41 42", b"AB", False),
    ],
)  # fmt: skip
def test_layout_and_escapes_do_not_count(text, value, is_found):
    assert Search(text).matches(Record("t", 0, 0, 0, None, value)) is is_found
    assert Search(text, "value").may_be_in(value) or not is_found


@pytest.mark.parametrize("levels", [1, 2, 3])
@pytest.mark.parametrize("seed", range(3))
def test_text_is_found_in_json_that_is_nested_in_strings(seed, levels):
    chance = Random(seed)
    for _ in range(40):
        value = text = "".join(chance.choices([*WORDS, "東京", "\t"], k=chance.randint(1, 4)))
        for _ in range(levels):
            value = json.dumps({"p": value}, ensure_ascii=chance.random() < 0.8)
            value = value.replace("/", chance.choice(["/", "\\/"]))

        assert Search(text).matches(Record("t", 0, 0, 0, None, value.encode())), (text, value)
        assert Search(text).may_be_in(value.encode())


def some_text(chance):
    return "".join(chance.choices(WORDS, k=chance.randint(1, 2)))


def some_data(chance):
    text = some_text(chance)
    plain = [None, b"", text.encode(), json.dumps({text: 1}).encode(), text.encode()[:-1], (1001).to_bytes(4)]
    return chance.choice([*plain, b"x" * chance.choice([46, 200, 9000]), frame(chance.randrange(2**31), b"")])


def some_batch(chance, first):
    records = []
    for offset in range(first, first + chance.randint(1, 3)):
        headers = chance.choice([(), (), (("h", some_data(chance)),), (("__value_schema_id", frame(1, b"")),)])
        records.append(batch.Record(offset, chance.randrange(10**6), some_data(chance), some_data(chance), headers))
    return bytes(batch.encode_batch(records))


def read(data, wanted=None):
    position = Position(TopicPartition("t", 0), b"", 0, 0)
    position.sieve = wanted and (lambda _, __, body: wanted.may_be_in(body))
    position.buffer_batches(memoryview(data), ())

    records = position.hand_out()
    assert position.next_offset == position.fetched
    return records


@pytest.mark.parametrize("seed", range(10))
async def test_the_short_cut_finds_what_a_full_decoding_does(seed):
    chance = Random(seed)
    data = b"".join(some_batch(chance, first) for first in range(0, 120, 3))
    everything = read(data)

    filters = [RecordFilter((), (), None, find=text) for text in [*WORDS, "0x03e9", "03 e9", '":1']]
    filters.append(RecordFilter(["1001"], (), None))
    for record in everything[:15]:
        filters.append(RecordFilter([visible(record.key or b"")], (), None))
        filters.append(RecordFilter((), record.headers, None, find=some_text(chance).swapcase()))

    for wanted in filters:
        assert await wanted.pick(read(data, wanted)) == await wanted.pick(everything)
    assert any(wanted.matched for wanted in filters)
    assert 0 < len(read(data, RecordFilter((), (), None, find="absent"))) < 10


def test_a_batch_that_names_a_schema_is_never_ruled_out():
    chance = Random(1)
    answers = set()
    for _ in range(500):
        data = some_batch(chance, 0)
        for part in ("key", "value"):
            answer = may_name_schema(unpack(data)[1], [part])
            framed = [unframe(getattr(each, part) or b"", each.headers, is_key=part == "key") for each in read(data)]
            assert answer or not any(framed)
            answers.add(answer)

    assert answers == {False, True}


@pytest.mark.parametrize(
    ("text", "stored"),
    [
        ("4711", b"4711"),
        ("0xff00fe", b"\xff\x00\xfe"),
        ("00 01 02", b"\x00\x01\x02"),
        ("Müller", rb"M\u00dcLLER"),
        ("äöü", rb"\u00e4\u00f6\u00fc"),
        ("a b", b"a" + b" " * 500 + b"b"),
    ],
    ids=range(6),
)
def test_a_match_may_span_two_pieces(text, stored):
    search = Search(text)
    for before in (1, len(stored) - 1):
        value = b"x" * (PIECE_BYTES - before) + stored + b"x" * 9
        assert search.may_be_in(value)
        assert search.matches(Record("t", 0, 0, 0, None, value))


@pytest.mark.parametrize(
    ("text", "places"),
    [
        ("-7", {"key"}),
        ("////+Q==", {"key"}),
        ("fffffff9", {"key"}),
        ("tea", {"value"}),
        ("size", {"headers"}),
        ("large", {"headers"}),
        ("0x650078", set()),
    ],
)
def test_a_search_keeps_to_its_place_and_to_one_header(text, places):
    record = Record("t", 0, 0, 0, (-7).to_bytes(4, signed=True), b"tea", (("size", b"large"), ("x", None)))
    assert {place for place in ("key", "value", "headers") if Search(text, place).matches(record)} == places
    assert Search(text).matches(record) == bool(places)


def test_a_key_that_is_text_has_no_other_spellings():
    assert binary_keys("dGVh") == []
    assert (7).to_bytes(8) in binary_keys("7")


@pytest.mark.parametrize("size", [0, 50, 70, 9000])
@pytest.mark.parametrize("part", ["key", "value"])
def test_a_schema_is_found_after_any_number_of_plain_records(size, part):
    def body_of(records):
        return unpack(batch.encode_batch(records))[1]

    count = 2 if size > 100 else RECORDS_PER_PAUSE + 1
    plain = [batch.Record(offset, 999 * offset, b"k" * size or None, b"v" * (size + 1)) for offset in range(count)]
    framed = plain[-1]._replace(offset=count, **{part: frame(1, b"x" * size)})

    assert not may_name_schema(body_of(plain))
    assert may_name_schema(body_of(plain)[:-1]), "only decoding can say what is wrong"
    assert may_name_schema(body_of(plain) + b"\x80")
    assert [each for each in ("key", "value") if may_name_schema(body_of([*plain, framed]), [each])] == [part]
