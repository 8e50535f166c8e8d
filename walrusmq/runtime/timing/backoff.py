"""Exponential backoff: the pauses between the attempts at something that keeps failing."""

import asyncio
from collections.abc import Callable


class Backoff:
    """Hands out pauses that begin at ``first_s``, and double up to ``longest_s``.

    With ``random``, which returns numbers from 0 to 1, each pause is cut by up to a half. Then nodes that have failed
    together don't retry together.
    """

    __slots__ = ("_first_s", "_longest_s", "_random", "next_s")

    def __init__(self, first_s: float, longest_s: float, random: Callable[[], float] | None = None) -> None:
        self._first_s = first_s
        self._longest_s = longest_s
        self._random = random
        self.next_s = first_s
        """The next pause, before any random cut."""

    @property
    def is_at_longest(self) -> bool:
        """Whether the pauses have stopped growing."""
        return self.next_s >= self._longest_s

    def advance_s(self) -> float:
        """Return the next pause, for a caller that sets its own timer. The one after it is twice as long."""
        pause_s = self.next_s
        self.next_s = min(2 * self.next_s, self._longest_s)
        return pause_s if self._random is None else pause_s * (0.5 + self._random() / 2)

    async def sleep(self) -> None:
        """Sleep for the next pause."""
        await asyncio.sleep(self.advance_s())

    def reset(self) -> None:
        """Begin again with the first pause, as after a success."""
        self.next_s = self._first_s


def doubling_pauses_s(first_s: float, longest_s: float, count: int) -> tuple[float, ...]:
    """The first pauses of a `Backoff`, for a caller that gives up after the last."""
    backoff = Backoff(first_s, longest_s)
    return tuple(backoff.advance_s() for _ in range(count))
