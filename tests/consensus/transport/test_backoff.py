"""The delays between retries."""

from __future__ import annotations

from random import Random

from walrusmq.consensus.transport.backoff import Backoff


def test_delays_double_up_to_the_maximum_and_can_be_reset() -> None:
    backoff = Backoff(50, 500, lambda: 1.0)
    assert [backoff.next_ms() for _ in range(6)] == [50, 100, 200, 400, 500, 500]
    backoff.reset()
    assert backoff.next_ms() == 50


def test_jitter_spreads_delays_over_the_upper_half_of_the_range() -> None:
    random = Random(1)
    waits = [Backoff(100, 100, random.random).next_ms() for _ in range(1000)]
    assert all(50 <= wait <= 100 for wait in waits)
    assert min(waits) < 55
    assert max(waits) > 95
