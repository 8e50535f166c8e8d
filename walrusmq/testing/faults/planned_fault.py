"""What a test gets back from a fault: a `Fault`, which ``injection`` injects, or an `Undo`."""

import itertools
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any, Literal

__tracebackhide__ = True

Request = Literal[
    "Produce",
    "Fetch",
    "ListOffsets",
    "Metadata",
    "OffsetCommit",
    "OffsetFetch",
    "FindCoordinator",
    "JoinGroup",
    "Heartbeat",
    "LeaveGroup",
    "SyncGroup",
    "CreateTopics",
    "DeleteTopics",
    "InitProducerId",
    "AddPartitionsToTxn",
    "AddOffsetsToTxn",
    "TxnOffsetCommit",
    "EndTxn",
    "ConsumerGroupHeartbeat",
    "ShareGroupHeartbeat",
    "ShareFetch",
    "ShareAcknowledge",
]
"""The request types that a fault can affect, under Kafka's names."""


class Fault:
    """A planned failure for one request type. As a context manager, it cancels itself on exit.

    Args:
        text: The call that planned the fault, such as `Broker.fail`, for error messages.
        api_key: Kafka's number for the request type.
        times: How many requests the fault affects. None means all, until it is cancelled.
        effect: Runs in place of the request's handler.
        applies: Says whether the fault affects a given request of that type.
    """

    def __init__(
        self,
        text: str,
        api_key: int,
        times: int | None,
        effect: Callable[..., Any],
        applies: Callable[[Any], bool] = lambda _: True,
    ) -> None:
        if times is not None and times < 1:
            raise ValueError(f"times must be at least 1, not {times}")
        self._text = text
        self.api_key = api_key
        self.times = times
        """How often it should happen. None: each time, until it is cancelled."""
        self.used = 0
        """How often it has happened."""
        self.effect = effect
        self._applies = applies
        self._is_aimed_at: Callable[[Any, Any], bool] = lambda _request, _context: True
        self._is_cancelled = False
        self._claims = itertools.count()

    def __enter__(self) -> Fault:
        return self

    def __exit__(self, *_: object) -> None:
        self.cancel()

    def __repr__(self) -> str:
        return f"{self._text}, used {self.used} of {self.times or 'any number of'} times"

    @property
    def is_due(self) -> bool:
        """Whether it will happen to the next request."""
        return not self._is_cancelled and (self.times is None or self.used < self.times)

    @property
    def is_unused(self) -> bool:
        """Whether it has happened less often than planned."""
        return self.used < (self.times or 1)

    def cancel(self) -> None:
        """Cancel the fault."""
        self._is_cancelled = True

    def _use_if_due(self) -> bool:
        """Count one use, unless the fault is used up. Several nodes' threads may race here, but ``next`` is atomic."""
        if not self.is_due or (self.times is not None and next(self._claims) >= self.times):
            return False
        self.used += 1
        return True


class Undo(AbstractContextManager[None]):
    """Ends a pause, or heals links, at the end of a ``with`` block."""

    def __init__(self, *steps: Callable[[], None]) -> None:
        self._steps = steps

    def __enter__(self) -> None:
        return None

    def __exit__(self, *_: object) -> None:
        for step in self._steps:
            step()
