"""Matches responses to requests, since responses come in any order."""

from walrusmq.consensus.transport.errors import TooMuchOutstanding
from walrusmq.consensus.transport.framing import MAX_CORRELATION_ID
from walrusmq.protocol.errors import MalformedMessage


class Exchange[T]:
    """Gives out correlation ids."""

    __slots__ = ("_last_id", "_most", "_waiting")

    def __init__(self, maximum: int, last_id: int = 0) -> None:
        """``maximum`` requests may be unanswered. Ids continue after ``last_id``."""
        self._most = maximum
        self._last_id = last_id
        self._waiting: dict[int, T] = {}

    def __len__(self) -> int:
        return len(self._waiting)

    def begin(self, waiter: T) -> int:
        """The correlation id for a new request. Raises TooMuchOutstanding."""
        if len(self._waiting) >= self._most:
            raise TooMuchOutstanding(f"{self._most} requests are unanswered")
        correlation_id = self._last_id
        while True:
            correlation_id = correlation_id % MAX_CORRELATION_ID + 1
            if correlation_id not in self._waiting:
                break
        self._last_id = correlation_id
        self._waiting[correlation_id] = waiter
        return correlation_id

    def pop_request(self, correlation_id: int) -> T:
        """Find the request for a response. Raises MalformedMessage if there is none."""
        if correlation_id not in self._waiting:
            raise MalformedMessage(f"an answer to request {correlation_id}, which isn't outstanding")
        return self._waiting.pop(correlation_id)

    def end(self) -> list[T]:
        """Take all unanswered requests, because no more responses will arrive."""
        waiting = list(self._waiting.values())
        self._waiting.clear()
        return waiting
