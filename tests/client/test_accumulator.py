"""A producer's batches keep the order of their records."""

from __future__ import annotations

import pytest

from walrusmq.client.accumulator import Accumulator
from walrusmq.client.encoding import FIELDS, NO_HEADERS


@pytest.mark.parametrize(("key", "partition"), [(b"key", None), (None, 0)])
def test_a_small_record_does_not_overtake_one_that_began_a_new_batch(key: bytes | None, partition: int | None) -> None:
    accumulator = Accumulator(100, 1.0, lambda: 0.0, is_idempotent=True)
    accumulator.add("t", None, (0, None, b"first", NO_HEADERS), 30)
    accumulator.place("t", b"id", 1)
    accumulator.add("t", partition, (0, key, b"second", NO_HEADERS), 80)
    accumulator.add("t", None, (0, None, b"third", NO_HEADERS), 30)
    (queue,) = accumulator.ready
    assert [value for batch in queue.batches for value in batch.records[2::FIELDS]] == [b"first", b"second", b"third"]
