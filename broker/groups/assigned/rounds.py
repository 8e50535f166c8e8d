"""Runs a group's request rounds, and holds their replies until their changes are stored.

A round runs the waiting requests one after another, in steps, and then stores all their changes in one batch. The next
round begins when that write has succeeded or failed. So no later change builds on a failed write, which makes it easy
to undo.
"""

from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Protocol

from walrusmq.broker.coordination.effects import Reply, Work, Write
from walrusmq.broker.coordination.records import StateRecord
from walrusmq.broker.groups.classic.generations import TOO_LARGE
from walrusmq.broker.groups.offsets import GROUP_RECORDS
from walrusmq.protocol.errors import CoordinatorNotAvailable, GroupMaxSizeReached, KafkaError
from walrusmq.runtime.timing.time_slicer import Steps

#: The limit on the requests that wait for a round in one group.
MAX_WAITING = 10_000


@dataclass(slots=True)
class Request:
    """A request to a group.

    ``steps`` is a generator that returns the response, or raises a KafkaError before it changes anything. ``refused``
    turns such an error into a response.
    """

    steps: Steps[Any]
    to: object = None
    """Where the reply goes. None for the group's internal work, and once the request has been answered."""
    refused: Callable[[KafkaError], Any] = lambda error: error
    response: Any = None


class MutableGroup(Protocol):
    """The state that the requests change."""

    @property
    def has_room(self) -> bool:
        """Whether this round's batch can take the changes of another request."""

    def changes(self) -> Steps[list[StateRecord]]:
        """The records that store this round's changes."""

    def commit_changes(self, now_ms: int | None) -> None:
        """Confirm this round's changes, now that they are stored. ``now_ms`` is None if nothing had to be written."""

    def roll_back(self, error: KafkaError, now_ms: int) -> None:
        """Roll back this round's changes, because their write has failed."""


class Rounds:
    """Runs one group's requests in order. No reply leaves before the changes of its round are stored."""

    def __init__(self) -> None:
        self.effects: list[Reply | Write | Work] = []
        self.is_busy = False
        self._waiting: deque[Request] = deque()
        self._in_round: list[Request] = []
        self._delay: KafkaError | None = None
        """The error of a write that has timed out, but is still pending. New requests fail with it at once."""

    def add(self, request: Request, state: MutableGroup) -> None:
        """Queue a request. Its answer comes as a Reply."""
        if request.to is not None and (self._delay is not None or len(self._waiting) >= MAX_WAITING):
            self._refuse([request], self._delay or CoordinatorNotAvailable("too many requests wait for the group"))
            return
        self._waiting.append(request)
        self._begin(state)

    def refuse_all(self, error: KafkaError) -> None:
        """Answer all requests with an error. Requests that haven't begun are dropped."""
        own_work = deque(request for request in self._waiting if request.to is None)
        self._refuse((*self._in_round, *self._waiting), error)
        self._waiting = own_work

    def end(self, error: KafkaError) -> None:
        """Like `refuse_all`, for a group that is gone."""
        self.refuse_all(error)
        self._waiting.clear()

    def _begin(self, state: MutableGroup) -> None:
        if self._waiting and not self.is_busy:
            self.is_busy = True
            self.effects.append(Work(self._run_round(state)))

    def _run_round(self, state: MutableGroup) -> Steps[None]:
        yield  # the group may be gone by now, and then these steps are abandoned
        for _ in range(len(self._waiting)):
            request = self._waiting.popleft()
            self._in_round.append(request)
            try:
                request.response = yield from request.steps
            except KafkaError as error:
                request.response = request.refused(error)
            yield
            if not state.has_room:
                break

        records = []
        for record in (yield from state.changes()):
            records.append((yield from GROUP_RECORDS.prepare(record)))

        if records:
            self.effects.append(Write(records, lambda *outcome: self._written(state, *outcome), self._timed_out))
        else:
            self._answer()
            state.commit_changes(None)
            self._begin(state)

    def _written(self, state: MutableGroup, outcome: int | KafkaError, now_ms: int) -> None:
        self._delay = None
        if isinstance(outcome, KafkaError):
            self._refuse(self._in_round, self._refusal(outcome))
            self._answer()
            state.roll_back(outcome, now_ms)
        else:
            self._answer()
            state.commit_changes(now_ms)
        self._begin(state)

    def _refusal(self, error: KafkaError) -> KafkaError:
        if error.code not in TOO_LARGE:
            return error
        # If the round had several requests, they all retry, until the oversized one has a round to itself.
        kind = GroupMaxSizeReached if len(self._in_round) == 1 else CoordinatorNotAvailable
        return kind(f"the change to the group is too large to be stored: {error}")

    def _timed_out(self, error: KafkaError, _: int) -> None:
        self._delay = error
        self.refuse_all(error)

    def _answer(self) -> None:
        self.effects += [Reply(request.to, request.response) for request in self._in_round if request.to is not None]
        self._in_round = []
        self.is_busy = False

    def _refuse(self, requests: Iterable[Request], error: KafkaError) -> None:
        for request in requests:
            if request.to is not None:
                self.effects.append(Reply(request.to, request.refused(error)))
                request.to = None
