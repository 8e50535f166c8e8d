"""The quick check accepts the usual batches, and never one that the full walk refuses or reads differently."""

import random

import pytest

from walrusmq.protocol.records.batch import Record, encode_batch
from walrusmq.protocol.records.header import MAX_RECORDS
from walrusmq.protocol.records.record_bytes import MAX_HEADERS, no_pause, unpack, walk
from walrusmq.protocol.records.skim import MAX_SKIMMED_HEADERS, MAX_SKIMMED_RECORDS, skim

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
    if (skimmed := skim(records, header, no_pause, keys)) is None:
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
