"""The random moments of a crash test. A seed repeats them."""

from random import Random

MIN_SPAN_S = 0.3
MAX_EXTRA_SPAN_S = 1.0
"""A service's cycle is longer than its pause between results, by the time that it takes to store them."""


class Schedule:
    """Chooses each moment as a *share*: a number from 0 to 1, which stands for a point in the service's cycle."""

    def __init__(self, seed: int) -> None:
        self._random = Random(seed)

    def draw_shares(self, count: int) -> list[float]:
        """One share from each of ``count`` equal parts, in random order, so that they can't all miss a long gap."""
        shares = [(part + self._random.random()) / count for part in range(count)]
        self._random.shuffle(shares)
        return shares


def find_delay_s(share: float, result_pause_s: float) -> float:
    """How long after a result a kill comes, for a service that pauses this long between results."""
    span_s = result_pause_s + min(result_pause_s, MAX_EXTRA_SPAN_S)
    return share * max(span_s, MIN_SPAN_S)
