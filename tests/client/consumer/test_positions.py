"""How much of its fetched batches a position unpacks."""

import random

import pytest
from support.seeds import seeds

from walrusmq.client import TopicPartition, Unreadable
from walrusmq.client.consumer import positions
from walrusmq.client.consumer.positions import Position
from walrusmq.protocol.records.batch import Record, encode_batch
from walrusmq.protocol.records.compression import Codec
from walrusmq.protocol.records.header import LOG_APPEND_TIME
from walrusmq.protocol.records.markers import Marker, encode_marker
from walrusmq.protocol.records.record_bytes import pack, unpack

BATCHES = [encode_batch([Record(first + at, 0, None, b"v") for at in range(3)]) for first in range(0, 21, 3)]


def holding(batches, offset=0):
    position = Position(TopicPartition("t", 0), b"", offset, 0)
    position.buffer_batches(memoryview(b"".join(batches)), ())
    return position


def offsets(records):
    return [record.offset for record in records]


@pytest.mark.parametrize(("count", "end"), [(1, 3), (2, 6), (4, 6), (5, 9), (99, 21)])
def test_only_as_many_batches_are_unpacked_as_one_more_record_takes(count, end):
    position = holding(BATCHES)
    position.hand_out(1)
    position.unpack_beyond(count)

    assert offsets(position.unpacked[position.at :]) == list(range(1, end))
    assert position.last_handed == 0


def test_the_rest_of_a_long_last_batch_is_unpacked_too():
    position = holding([encode_batch([Record(offset, 0, None, b"v") for offset in range(3000)])])
    position.unpack_beyond(2999)
    assert len(position.unpacked) == 3000


def test_records_that_were_handed_out_are_not_kept():
    position = holding(BATCHES)
    for _ in BATCHES:
        assert position.hand_out(3) == position.unpacked


@pytest.mark.parametrize(("min_offset", "start"), [(0, 3), (4, 4), (9, 5)])
def test_widening_goes_back_within_the_first_batch(min_offset, start):
    position = holding(BATCHES[1:], 5)
    assert position.widen(min_offset) == start
    assert offsets(position.hand_out()) == list(range(start, 21))


@pytest.mark.parametrize("batches", [[], [encode_marker(Marker(7, 0, 0, True), 5)], BATCHES[1:]])
def test_widening_changes_nothing_without_earlier_records(batches):
    assert holding(batches).widen(0) == 0


@pytest.mark.parametrize(("wanted", "expected"), [(None, [0, 12, 18]), (6, [0, 6, 7, 8, 12, 18])])
def test_batches_that_are_ruled_out_yield_a_sample_now_and_then_and_at_their_end(monkeypatch, wanted, expected):
    monkeypatch.setattr(positions, "SAMPLE_BYTES", 4 * len(unpack(BATCHES[0])[1]))
    position = holding(BATCHES)
    position.sieve = lambda where, header, body: header.base_offset == wanted

    first = position.hand_out(1)
    assert position.next_offset == 3
    assert offsets(first + position.hand_out()) == expected
    assert (position.next_offset, position.held_bytes) == (21, 0)


@pytest.mark.parametrize("count", [0, 1])
def test_a_compacted_batch_that_is_ruled_out_is_passed_as_a_whole(count):
    header, body = unpack(BATCHES[0])
    position = holding([pack(header._replace(record_count=count), body[: count * len(body) // 3], Codec.NONE)])
    position.sieve = lambda *_: False

    assert (len(position.hand_out()), position.next_offset, position.error) == (count, 3, None)
    assert position.held_bytes == 0


def test_one_read_unpacks_a_limited_number_of_bytes_and_the_rest_can_be_dropped(monkeypatch):
    size = len(unpack(BATCHES[0])[1])
    monkeypatch.setattr(positions, "MAX_JOINED_BYTES", size)
    position = holding(BATCHES)
    assert [len(position.hand_out()) for _ in range(2)] == [6, 6]

    for max_bytes, fetched in (4 * size, 21), (4 * size - 1, 12):
        position.drop_beyond(max_bytes)
        assert position.fetched == fetched


def some_tiny_batches(rng):
    """Batches of a few records, among which are larger, damaged and empty ones, markers and gaps."""
    batches = []
    first = 0
    for _ in range(rng.randint(1, 40)):
        count = rng.choice((1, 1, 1, 2, 15, 16))
        records = [Record(first + at, 500 * at, None, rng.randbytes(5), (("name", b"x"),)) for at in range(count)]
        header, body = unpack(encode_batch(records))
        header = header._replace(last_offset_delta=count - 1 + rng.choice((0, 0, 3)))
        match rng.randrange(60):
            case 0:
                body += b"\0"
            case 1:
                body = body[:-1]
            case 2:
                header = header._replace(attributes=LOG_APPEND_TIME)
            case 3:
                header, body = header._replace(record_count=0), b""
            case 4:
                header, body = unpack(encode_marker(Marker(7, 0, 0, True), 5))
                header = header._replace(base_offset=first)

        batches.append(pack(header, body, rng.choice((Codec.NONE, Codec.LZ4))))
        batches[-1][-1] ^= rng.random() < 0.01
        first = header.last_offset + 1
    return batches


def read_all(position, rng):
    """The records, the error, and the state at the end."""
    seen = []
    try:
        while True:
            position.unpack()
            if not (records := position.hand_out(rng.choice((1, 3, 50)))):
                break
            assert position.finished == records[0].offset
            assert position.next_offset > records[-1].offset
            seen += records
    except Unreadable as error:
        seen.append(str(error))
    return seen, position.next_offset, position.buffered_bytes, position.unpacked_bytes


@pytest.mark.parametrize("seed", seeds(1, 20))
def test_tiny_batches_read_the_same_together_as_one_by_one(seed, monkeypatch):
    rng = random.Random(seed)
    for _ in range(100):
        batches, offset = some_tiny_batches(rng), rng.choice((0, 0, 1))
        together = read_all(holding(batches, offset), rng)
        with monkeypatch.context() as patch:
            patch.setattr(positions, "MAX_TINY_BYTES", 0)
            assert read_all(holding(batches, offset), rng) == together
