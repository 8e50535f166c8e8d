"""The pauses between retries."""

from random import Random

from walrusmq.runtime.timing.backoff import Backoff, doubling_pauses_s


def test_pauses_double_up_to_the_longest_and_can_be_reset() -> None:
    backoff = Backoff(1, 10)
    seen = [(backoff.is_at_longest, backoff.advance_s()) for _ in range(6)]
    assert seen == [(False, 1), (False, 2), (False, 4), (False, 8), (True, 10), (True, 10)]
    backoff.reset()
    assert (backoff.is_at_longest, backoff.advance_s()) == (False, 1)


async def test_sleeping_uses_up_a_pause() -> None:
    backoff = Backoff(0.001, 1)
    await backoff.sleep()
    assert backoff.next_s == 0.002


def test_jitter_spreads_pauses_over_the_upper_half_of_the_range() -> None:
    backoff = Backoff(100, 100, Random(1).random)
    pauses = [backoff.advance_s() for _ in range(1000)]
    assert 50 <= min(pauses) < 55
    assert 95 < max(pauses) <= 100


def test_a_caller_that_gives_up_gets_a_fixed_number_of_pauses() -> None:
    assert doubling_pauses_s(1, 5, count=5) == (1, 2, 4, 5, 5)
