"""Exponential backoff, with jitter so that nodes don't all retry at once."""

from __future__ import annotations

from collections.abc import Callable


class Backoff:
    """``random`` returns numbers from 0 to 1. A wait is between half of the current time and all of it."""

    __slots__ = ("_max_ms", "_min_ms", "_next_ms", "_random")

    def __init__(self, min_ms: int, max_ms: int, random: Callable[[], float]) -> None:
        assert 0 < min_ms <= max_ms
        self._min_ms = min_ms
        self._max_ms = max_ms
        self._random = random
        self._next_ms = min_ms

    def next_ms(self) -> float:
        """The time to wait before the next retry."""
        wait_ms = self._next_ms * (0.5 + self._random() / 2)
        self._next_ms = min(2 * self._next_ms, self._max_ms)
        return wait_ms

    def reset(self) -> None:
        """Start again with the shortest time, after a success."""
        self._next_ms = self._min_ms
