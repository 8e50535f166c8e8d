"""Tracks the commands that this node has proposed, until `MetadataLog` knows their outcome.

A proposal is *waiting* until it is appended to the log. It is then *undecided* until the entry at its index is applied.
"""

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from walrusmq.consensus.errors import ProposalRefused, ProposalUncertain, TooManyProposals
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.limits.bounded_dict import BoundedDict

MAX_WAITING_PROPOSALS = 10_000
"""The limit on queued proposals. This is enough for 1,000 connections that create ten topics each."""
MAX_WAITING_BYTES = 64 << 20
"""The same limit in bytes, so that large commands can't fill the memory."""
MAX_ROUND_BYTES = 4 << 20
"""The limit on bytes in one sync, so that no proposal waits long for those before it."""
MAX_UNDECIDED_PROPOSALS = 10_000
"""The limit on uncommitted proposals. Others wait until some are committed or time out."""
MAX_REMEMBERED_OUTCOMES = 20_000
"""How many recent outcomes are kept while a forwarded proposal waits to learn its position."""

type Place = tuple[int, int]
"""An entry's index and term. The entry at that index is either this proposal or one that replaced it."""


class Proposal(NamedTuple):
    """A proposed command, and the future that its caller awaits."""

    payload: bytes
    answer: asyncio.Future[Any]
    """Gets the command's result. If ``wants_place`` is set, it gets the command's Place instead, once that is known."""
    wants_place: bool = False


class _Undecided(NamedTuple):
    term: int
    answer: asyncio.Future[Any]
    until_s: float
    other: _Undecided | None
    """Another proposal for the same index, from a different term. At most one of them will be committed."""


class _Outcome(NamedTuple):
    term: int
    result: Any
    refusal: KafkaError | None


class Proposals:
    """Tracks proposals until their outcome is known. Used on one event loop."""

    def __init__(self) -> None:
        self._waiting: deque[Proposal] = deque()
        self._waiting_bytes = 0
        self._undecided: dict[int, _Undecided] = {}
        self._outcomes: BoundedDict[int, _Outcome] = BoundedDict(MAX_REMEMBERED_OUTCOMES)
        self._decided_index = 0
        self._decided_term = 0
        self._remembering = 0

    def __bool__(self) -> bool:
        """Whether a proposal is waiting or uncommitted."""
        return bool(self._waiting or self._undecided)

    @property
    def has_waiting(self) -> bool:
        """Whether a proposal is waiting."""
        return bool(self._waiting)

    def add(self, proposal: Proposal) -> None:
        """Queue a proposal. Raises TooManyProposals."""
        waiting_bytes = self._waiting_bytes + len(proposal.payload)
        if len(self._waiting) >= MAX_WAITING_PROPOSALS or waiting_bytes > MAX_WAITING_BYTES:
            raise TooManyProposals(f"{len(self._waiting)} metadata commands are already waiting: try again later")
        self._waiting.append(proposal)
        self._waiting_bytes = waiting_bytes

    def pop_batch(self) -> Iterator[Proposal]:
        """Remove and yield the oldest waiting proposals, as many as one sync may cover."""
        size_bytes = 0
        is_first = True
        while self._waiting and (is_first or size_bytes + len(self._waiting[0].payload) <= MAX_ROUND_BYTES):
            if len(self._undecided) >= MAX_UNDECIDED_PROPOSALS:
                return
            proposal = self._waiting.popleft()
            is_first = False
            size_bytes += len(proposal.payload)
            self._waiting_bytes -= len(proposal.payload)
            yield proposal

    def refuse_waiting(self, error: KafkaError) -> None:
        """Fail all waiting proposals."""
        for proposal in self._waiting:
            fail(proposal.answer, error)
        self._waiting.clear()
        self._waiting_bytes = 0

    def await_outcome(self, place: Place, answer: asyncio.Future[Any], until_s: float) -> None:
        """Report the outcome of the entry at this place to ``answer``, at once if it is known."""
        index, term = place
        undecided = _Undecided(term, answer, until_s, self._undecided.get(index))
        if index > self._decided_index and term < self._decided_term:
            fail(answer, _superseded_error())
        elif index > self._decided_index:
            self._undecided[index] = undecided
        elif index in self._outcomes:
            known = self._outcomes[index]
            _resolve(undecided, known.term, known.result, known.refusal)
        else:
            fail(answer, ProposalUncertain("the log has moved past the command's index: its outcome is unknown"))

    @contextlib.contextmanager
    def remembering(self) -> Iterator[None]:
        """Keep the outcomes of applied entries, since a forwarded command may be applied before its index is known."""
        self._remembering += 1
        try:
            yield
        finally:
            self._remembering -= 1
            if not self._remembering:
                self._outcomes.clear()

    def report_outcome(self, index: int, term: int, result: Any, refusal: KafkaError | None) -> None:
        """Report that the entry with this index and term was applied."""
        self._decided_index = index
        undecided = self._undecided.pop(index, None)
        while undecided is not None:
            _resolve(undecided, term, result, refusal)
            undecided = undecided.other

        # Terms never decrease along the log, so undecided entries of older terms can't be committed any more.
        if term > self._decided_term:
            self._decided_term = term
            self._fail(lambda at, later: later.term < term, _superseded_error)

        if self._remembering:
            self._outcomes[index] = _Outcome(term, result, refusal)

    def fail_from(self, index: int, error: Callable[[], KafkaError]) -> None:
        """Give up on the entries at or after this index: their outcome won't be known."""
        self._fail(lambda at, undecided: at >= index, error)

    def fail_up_to(self, index: int, error: Callable[[], KafkaError]) -> None:
        """Fail the proposals up to this index. A snapshot has replaced their entries, so their outcome is unknown."""
        self._decided_index = index
        self._fail(lambda at, undecided: at <= index, error)

    def expire(self, now_s: float) -> None:
        """Time out old proposals. They may take effect later, or never."""
        message = "the metadata log timed out: the outcome is unknown"
        self._fail(lambda at, undecided: now_s >= undecided.until_s, lambda: ProposalUncertain(message))

    def _fail(self, is_meant: Callable[[int, _Undecided], bool], error: Callable[[], KafkaError]) -> None:
        for index, first in list(self._undecided.items()):
            kept: _Undecided | None = None
            undecided: _Undecided | None = first
            while undecided is not None:
                if is_meant(index, undecided):
                    fail(undecided.answer, error())
                else:
                    kept = undecided._replace(other=kept)
                undecided = undecided.other

            if kept is None:
                del self._undecided[index]
            else:
                self._undecided[index] = kept


def _superseded_error() -> ProposalRefused:
    return ProposalRefused("the controller was replaced before the command was committed: it had no effect")


def _resolve(undecided: _Undecided, term: int, result: Any, refusal: KafkaError | None) -> None:
    response = undecided.answer
    if response.done():
        return
    if term != undecided.term:
        response.set_exception(ProposalRefused("another command was committed in its place: it had no effect"))
    elif refusal is not None:
        response.set_exception(refusal)
    else:
        response.set_result(result)


def fail(answer: asyncio.Future[Any], error: BaseException) -> None:
    """Report an error to the caller, if it is still waiting."""
    if not answer.done():
        answer.set_exception(error)
