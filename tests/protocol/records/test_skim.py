"""The quick check accepts the usual batches, and never one that the full walk refuses or reads differently."""

import random

import pytest

from walrusmq.protocol.records import forms
from walrusmq.protocol.records import skim as skimming
from walrusmq.protocol.records.batch import Record, encode_batch
from walrusmq.protocol.records.header import MAX_RECORDS
from walrusmq.protocol.records.record_bytes import MAX_HEADERS, no_pause, unpack, walk
from walrusmq.protocol.records.skim import MAX_SKIMMED_HEADERS, MAX_SKIMMED_RECORDS, pick_records, skim
from walrusmq.protocol.records.varints import read_varint, varint

SIZES = (None, 0, 0, 1, 1, 5, 5, 63, 64, 200, 8191, 8192)
DELTAS = (0, 0, 0, 1, -1, 63, 64, 128, -65, 10**9)


def random_records(chance):
    def field():
        size = chance.choice(SIZES)
        return None if size is None else b"x" * size

    def headers():
        return tuple(("x" * chance.choice((0, 3, 64)), field()) for _ in range(chance.choice((0, 0, 1, 2))))

    count = chance.randint(1, 4)
    return [Record(offset, 1000 + chance.choice(DELTAS), field(), field(), headers()) for offset in range(count)]


def is_skimmed_as_walked(header, records):
    """Whether the skim accepts the records. If it does, the walk must find the same."""
    keys = []
    skimmed = skim(records, header, no_pause, keys)
    assert skim(records, header, no_pause) == skimmed
    if skimmed is None:
        return False

    parts = list(walk(records, header))
    times = [header.base_timestamp + part[2] for part in parts]
    assert [part[3] for part in parts] == list(range(header.record_count))
    assert keys == [records[at : at + size] for *_, at, size, _, _ in parts if size >= 0]
    assert skimmed == (min(times), max(times), len(keys) == len(parts))
    return True


@pytest.mark.parametrize("seed", range(4))
def test_the_skim_agrees_with_the_walk_on_valid_and_damaged_records(seed):
    chance = random.Random(seed)
    for _ in range(40):
        header, records = unpack(encode_batch(random_records(chance)))
        assert is_skimmed_as_walked(header, records)
        assert not is_skimmed_as_walked(header, records + b"\0")
        assert not is_skimmed_as_walked(header._replace(last_offset_delta=header.last_offset_delta - 1), records)

        for at in [at for at, byte in enumerate(records) if byte != ord("x")]:
            assert not is_skimmed_as_walked(header, records[:at])
            for byte in (0, 1, 3, chance.randrange(256), *(records[at] ^ 1 << bit for bit in (0, 1, 7))):
                is_skimmed_as_walked(header, records[:at] + bytes([byte]) + records[at + 1 :])


def test_offsets_of_one_two_and_three_bytes_are_skimmed():
    records = [Record(offset, offset // 50, b"%d" % offset, b"v") for offset in range(8300)]
    assert is_skimmed_as_walked(*unpack(encode_batch(records)))


def test_no_skimmed_batch_exceeds_the_limits_of_the_walk():
    assert MAX_SKIMMED_RECORDS <= MAX_RECORDS
    assert MAX_SKIMMED_RECORDS * MAX_SKIMMED_HEADERS <= MAX_HEADERS
    record = Record(0, 0, b"k", b"v", (("h", None),) * (MAX_SKIMMED_HEADERS + 1))
    assert not is_skimmed_as_walked(*unpack(encode_batch([record])))


def a_long_batch(count=100, *, key=b"x", value=b"xx", headers=(), delta=0, odd=()):
    """Equal records, except for the first one's timestamp, and for those in ``odd``."""
    records = [Record(offset, 1000 + delta * bool(offset), key, value, headers) for offset in range(count)]
    for record in odd:
        records[record.offset] = record
    return unpack(encode_batch(records))


@pytest.fixture
def by_forms(monkeypatch):
    """How many records each attempt with forms has read."""
    counts, attempt = [], skimming._skim_by_forms

    def counted(records, at, indexes, *rest, **options):
        reached = attempt(records, at, indexes, *rest, **options)
        counts.append(reached[1] - indexes.start)
        return reached

    monkeypatch.setattr(skimming, "_skim_by_forms", counted)
    forms.header_forms.clear()
    return counts


@pytest.mark.parametrize(("count", "index"), [(70, 0), (70, 63), (70, 69), (400, 0), (400, 64), (400, 70), (400, 399)])
def test_one_null_key_is_noticed_wherever_it_is(count, index):
    header, records = a_long_batch(count, odd=[Record(index, 1000, None, b"xx")])
    assert not skim(records, header, no_pause).has_all_keys
    assert is_skimmed_as_walked(header, records)


@pytest.mark.parametrize(
    "shape",
    [
        {},
        {"key": None},
        {"key": b"", "value": None, "delta": -1},
        {"key": b"x" * 63, "value": b"x" * 200, "delta": 64},
        {"headers": (("x", None), ("", b"x" * 64)), "delta": 10**6},
    ],
)
def test_forms_read_the_usual_records_and_pass_no_damaged_one(shape, by_forms):
    header, records = a_long_batch(**shape)
    assert is_skimmed_as_walked(header, records)
    assert by_forms[-1] >= 35

    parts = list(walk(records, header))
    for at in [at for index in (0, 63, 64, 99) for at in range(*parts[index][:2]) if records[at] != ord("x")]:
        assert not is_skimmed_as_walked(header, records[:at])
        for byte in (0, 1, 3, *(records[at] ^ 1 << bit for bit in (0, 1, 7))):
            is_skimmed_as_walked(header, records[:at] + bytes([byte]) + records[at + 1 :])


@pytest.mark.parametrize("seed", range(4))
def test_long_batches_with_odd_records_are_skimmed_and_picked_as_walked(seed):
    chance = random.Random(seed)
    for _ in range(15):
        count = chance.choice((24, 96, 130, 400))
        odd = [
            Record(chance.randrange(count), each.timestamp, each.key, each.value, each.headers)
            for each in random_records(chance)
        ]
        header, records = a_long_batch(count, delta=chance.choice(DELTAS), odd=odd)
        assert is_skimmed_as_walked(header, records)

        each = [records[start:end] for start, end, *_ in walk(records, header)]
        indexes = sorted(chance.sample(range(count), chance.randrange(count)))
        assert pick_records(records, indexes, no_pause) == b"".join(each[index] for index in indexes)


def test_a_form_that_fits_by_chance_is_refused():
    header, records = a_long_batch(delta=64)
    time_at = list(walk(records, header))[70][0] + 2
    assert not is_skimmed_as_walked(header, records[:time_at] + b"\2" + records[time_at + 1 :])


def test_forms_that_never_fit_are_tried_less_and_less(by_forms):
    header, records = a_long_batch(1000, key=b"x" * 64)
    assert skim(records, header, no_pause)
    assert by_forms == [0, 0, 0, 0, 0]


@pytest.mark.parametrize(("count", "runs"), [(23, []), (24, [24]), (87, [64]), (400, [64, 256, 80])])
def test_forms_are_used_wherever_enough_records_are_left(count, runs, by_forms):
    header, records = a_long_batch(count)
    assert skim(records, header, no_pause)
    assert by_forms == runs


@pytest.mark.parametrize("headers", [(), (("x", None),) * MAX_SKIMMED_HEADERS])
def test_forms_and_picks_fit_lengths_on_both_sides_of_a_byte(headers, by_forms):
    header, records = a_long_batch(64, odd=[Record(size, 1000, b"x", b"x" * size, headers) for size in range(64)])
    assert skimming._skim_run(records, 0, range(64), set(), None) == (len(records), 0)
    assert is_skimmed_as_walked(header, records)
    assert by_forms[-1] == 64
    assert pick_records(records, range(64), no_pause) == records


@pytest.mark.parametrize("damage", [b"\4\2h\2v", b"\2\4h\2v", b"\2\2h\4v"])
def test_each_size_in_the_headers_must_match_their_form(damage):
    header, records = a_long_batch(24, headers=(("h", b"v"),))
    assert skim(records, header, no_pause)
    assert skim(records[: -len(damage)] + damage, header, no_pause) is None


def test_only_a_batch_with_a_record_for_each_offset_is_skimmed():
    header, records = a_long_batch(1)
    assert skim(records, header, no_pause)
    assert skim(records, header._replace(last_offset_delta=1), no_pause) is None
    assert skim(b"", header._replace(record_count=0, last_offset_delta=-1), no_pause) is None


def test_a_long_batch_has_pauses():
    header, records = a_long_batch(64 + 3 * 256)
    pauses = []
    skim(records, header, lambda: pauses.append("skim"))
    pick_records(records, range(header.record_count), lambda: pauses.append("pick"))
    assert pauses == ["skim"] * 4 + ["pick"] * 3


def test_the_tables_agree_with_the_varints():
    for code, span in enumerate(forms.field_spans()):
        size, width = read_varint(code.to_bytes(2, "little") + b"\0", 0)
        is_usual = (size >= 0 and width <= 2) or (size, width) == (-1, 1)
        assert span == (width + max(size, 0) if is_usual else forms.NO_SPAN)
    for delta in range(forms.TWO_BYTE_OFFSETS):
        assert forms.offset_codes()[delta] == int.from_bytes(varint(delta), "little")


@pytest.mark.parametrize(
    ("count", "sizes", "surplus", "is_learned"),
    [
        (1, [0, -1], 0, True),
        (1, [-1, 0], 0, False),
        (1, [0, -2], 0, False),
        (1, [1, 1], 1, False),
        (1, [1, 1], -1, False),
        (-1, [], 0, False),
        (20, [1] * 40, 0, True),
        (21, [1] * 42, 0, False),
        (1, [0, 1020], 0, True),
        (1, [0, 1021], 0, False),
    ],
)
def test_only_valid_headers_within_the_limits_get_a_form(count, sizes, surplus, is_learned):
    headers = varint(count) + b"".join(varint(size) + b"x" * size for size in sizes)
    forms.header_forms.clear()
    forms.learn_headers(b"x" + headers + b"x", 1, len(headers) + surplus)
    assert list(forms.header_forms) == [len(headers)] * is_learned
