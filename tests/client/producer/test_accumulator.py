"""A producer's batches keep the order of their records."""

from __future__ import annotations

import pytest

from walrusmq.client.encoding import FIELDS, NO_HEADERS, pack_headers, size_of
from walrusmq.client.producer.accumulator import Accumulator


@pytest.mark.parametrize(("key", "partition"), [(b"key", None), (None, 0)])
def test_a_small_record_does_not_overtake_one_that_began_a_new_batch(key: bytes | None, partition: int | None) -> None:
    accumulator = Accumulator(100, 1.0, lambda: 0.0, is_idempotent=True)
    accumulator.add("t", None, (0, None, b"first", NO_HEADERS), 30)
    accumulator.place("t", b"id", 1)
    accumulator.add("t", partition, (0, key, b"second", NO_HEADERS), 80)
    accumulator.add("t", None, (0, None, b"third", NO_HEADERS), 30)
    (queue,) = accumulator.ready
    assert [value for batch in queue.batches for value in batch.records[2::FIELDS]] == [b"first", b"second", b"third"]


@pytest.mark.parametrize("partitions", [1, 3])
def test_the_shortcut_for_keyed_records_fills_the_same_batches(chance, partitions: int) -> None:
    usual, short = both = [Accumulator(400, 1.0, lambda: 0.0, is_idempotent=True) for _ in range(2)]
    places: dict[Accumulator, list] = {usual: [], short: []}
    for number in range(500):
        key, value = chance.randbytes(chance.randrange(3)), bytes(chance.randrange(100))
        record = number, key, value, chance.choice([NO_HEADERS, pack_headers((("id", key),))])
        places[usual].append(usual.add("t", None, record, size_of(record)))
        places[short].append(short.add_keyed("t", *record))
        for each in both:
            if number == 5:
                each.place("t", b"id", partitions)
            elif number % 20 == 0 and each.ready:
                each.put_back(each.pop_batch(next(iter(each.ready))))
    assert short.size_bytes == usual.size_bytes
    for one, other in zip(places[usual], places[short], strict=True):
        assert (one.done(), one.index, one.batch.records) == (other.done(), other.index, other.batch.records)
        assert (one.batch.queue.partition, one.batch.size_bytes) == (
            other.batch.queue.partition,
            other.batch.size_bytes,
        )
