"""Lets a program's thread take a consumer's next records, without a call into the client's thread for each.

Before the client's event loop sleeps, it lays out the records that a read would return next. When it wakes, it first
takes back the rest, and counts the others as handed out. So a commit, a rebalance or a seek never meets a tray, and
finds the same state as if each record had been read by a call.
"""

from collections import deque
from collections.abc import Iterator, Sequence
from typing import Any, Protocol

from walrusmq.runtime.timing import clocks


class Turn(Protocol):
    """Says how long a reader may go on without a call. Under gevent, only a call lets the event loop run."""

    turn_ends_at: float


class Stock[T](Protocol):
    """Where a tray's records come from. Both methods are called in the client's thread."""

    def peek(self) -> Sequence[T]:
        """The records that may be handed out next, one by one."""
        ...

    def advance(self, count: int) -> None:
        """Count that many of them as handed out."""
        ...


class Tray[T]:
    """The records that follow one read."""

    def __init__(self, stock: Stock[T], turn: Turn) -> None:
        self._stock = stock
        self._turn = turn
        self._count = 0
        self._records: deque[T | None] = deque()
        """None ends them. Only a deque's operations are atomic in every build of Python."""
        self._taking: Iterator[Any] = iter(())

    def take(self) -> Iterator[T]:
        """Yield records in the program's thread, until it has to make a call.

        Python runs no signal handler between taking a record and yielding it, so Ctrl-C loses none.
        """
        turn = self._turn
        now = clocks.steady_s
        taking = None
        while taking is not self._taking and now() <= turn.turn_ends_at:
            taking = self._taking
            for record in taking:
                yield record
                if now() > turn.turn_ends_at:
                    return

    def fill(self) -> bool:
        """Lay out the next records. False if there are none, so that the next one needs a call."""
        records = self._stock.peek() if clocks.steady_s() <= self._turn.turn_ends_at else ()
        if not records:
            return False

        self._count = len(records)
        self._records = deque(records)
        self._records.append(None)
        self._taking = iter(self._records.popleft, None)
        return True

    def clear(self) -> None:
        """Take back what is left."""
        records = self._records
        records.appendleft(None)
        length = len(records)
        if _begins_with_none(records):
            length -= 1
        else:  # the program has met that None, and takes nothing more
            length = len(records)

        taken_count = self._count - max(length - 1, 0)
        self._count = 0
        if taken_count > 0:
            self._stock.advance(taken_count)


def _begins_with_none(records: deque[Any]) -> bool:
    try:
        return records[0] is None
    except IndexError:
        return False
