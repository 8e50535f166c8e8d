"""Tracks the records that a consumer's readers have enqueued, so that no input is committed before its results.

A task or thread that reads puts its consumer's `Enqueued` into `READERS`, and the tasks that it starts inherit that.
A producer compares `READERS` with the last value for the same batch, which is all that a record costs. If they differ,
it begins a `Span`. A blocking producer ends its spans in its own thread. Its records first wait in an inbox, and
`Queued` stands for them until they have their spans.

A failed record holds up the commits until the program has checked its delivery, and has then *gone on*. The check alone
isn't enough: awaiting a failed delivery raises its error, which may end the program. A reader may also *make it good*:
see `Readers`.
"""

import asyncio
import contextlib
import itertools
from collections import deque
from collections.abc import Callable, Collection, Iterable
from concurrent.futures import Future
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import update_wrapper
from types import MethodType
from typing import TYPE_CHECKING, Any, Protocol, cast

if TYPE_CHECKING:
    from walrusmq.client.producer.batch import Batch, Delivery, Losses


MAX_FAILURES = 10_000
"""How many failures can wait for their checks. After more, the commits never resume."""
MAX_RESENT = 1000
"""How many failed batches a reader can make good at once."""

READERS: ContextVar[tuple[Enqueued, ...]] = ContextVar("readers", default=())
"""One entry for each consumer that the present task or thread has read from. Unless it is empty, it is a `Readers`."""

next_tick = itertools.count().__next__
"""Puts failures and reads in order. A clock may stand still between them."""


@dataclass(slots=True)
class Failure:
    """The records of a failed batch whose deliveries may not have been checked yet."""

    batch: Batch
    unchecked: range
    tick: int = field(default_factory=next_tick)
    raised_to: object = None
    """The task or thread to which ``flush`` has raised it."""

    def is_checked(self) -> bool:
        """Whether the program has retrieved the error of each record."""
        while self.unchecked and self.unchecked[0] in self.batch.seen:
            self.unchecked = self.unchecked[1:]
        return not self.unchecked


class Readers(tuple["Enqueued", ...]):
    """The value of `READERS` for one reader, and the tasks that it starts.

    The reader makes a failure good in three steps: its ``flush`` raises the error, it enqueues to that topic again,
    and its next ``flush`` succeeds. The error alone isn't enough, since the reader may catch it and leave.
    """

    _failures: tuple[Failure, ...] = ()
    _resent_topics: frozenset[str] = frozenset()

    def note_failure(self, failure: Failure) -> None:
        """Beyond `MAX_RESENT`, the oldest failure can only be checked."""
        self._failures = (*self._failures[1 - MAX_RESENT :], failure)

    def note_enqueue(self, topic: str) -> None:
        """Call this at least for the first record of each batch."""
        if self._failures:
            self._resent_topics |= {topic}

    def note_failed_flush(self, caller: object, losses: Losses) -> None:
        """Note that ``flush`` raises an error for these losses."""
        self._resent_topics = frozenset()
        for failure in self._failures:
            if failure.batch.losses is losses:
                failure.raised_to = caller

    def note_flush(self, caller: object) -> None:
        """Note that ``flush`` has succeeded. Another caller than the error's may now take its records for stored."""
        raised = [failure for failure in self._failures if failure.raised_to is not None]
        for failure in raised:
            if failure.raised_to is not caller:
                failure.raised_to = None
            elif failure.batch.queue.topic in self._resent_topics:
                _excuse([failure])

        self._failures = tuple(failure for failure in self._failures if not failure.is_checked())


def add_reader(reader: Enqueued, others: Iterable[Enqueued]) -> None:
    """Make the present task or thread a reader of this and of those others that are open."""
    READERS.set(Readers([*(other for other in others if not other.is_closed), reader]))


class Span:
    """Consecutive records of a batch that were enqueued with the same `READERS`."""

    def __init__(self, first: Delivery, readers: Readers, send_now: Callable[[], None]) -> None:
        self.end: int | None = None
        """The index after its last record. None while it reaches to the end of the batch."""
        self.ended: Future[None] = Future()
        """Done once each record is stored or has failed."""
        self.ended.set_running_or_notify_cancel()

        self._readers = readers
        self._loop = asyncio.get_running_loop()
        self._send_now = send_now
        self._open_batches = 1
        self._failures: list[Failure] = []

        batch = first.batch
        start = first.index
        batch.watchers.append(lambda: self._follow(batch, range(start, self.end or batch.count)))
        readers.note_enqueue(batch.queue.topic)
        for reader in readers:
            reader._pending[self] = None

    def hurry(self) -> None:
        """Keep the records from lingering. Any thread may call this."""
        with contextlib.suppress(RuntimeError):  # the producer's event loop has ended
            self._loop.call_soon_threadsafe(self._send_now)

    def _follow(self, batch: Batch, indexes: range) -> None:
        if not batch.is_done:
            batch.watchers.append(lambda: self._follow(batch, indexes))
            return

        if batch.moved is not None:
            successors = _find_successors(batch.moved[indexes.start : indexes.stop])
            self._open_batches += len(successors)
            for successor, own in successors.items():
                self._follow(successor, own)
        elif batch.error is not None:
            self._failures.append(Failure(batch, indexes))
            self._readers.note_failure(self._failures[-1])

        self._open_batches -= 1
        if self._open_batches:
            return
        if self._failures:  # the deliveries' callbacks run in the next turn of the loop, and may check them
            self._loop.call_soon(self._loop.call_soon, self._report)
        else:
            self._report()

    def _report(self) -> None:
        for reader in self._readers:
            reader._end(self, self._failures)
        self.ended.set_result(None)


def _excuse(failures: list[Failure]) -> None:
    for failure in failures:
        failure.unchecked = range(0)


def _find_successors(moved: list[Delivery]) -> dict[Batch, range]:
    """Records keep their order when they move, so neighbours stay neighbours in each new batch."""
    found: dict[Batch, range] = {}
    for delivery in moved:
        start = found[delivery.batch].start if delivery.batch in found else delivery.index
        found[delivery.batch] = range(start, delivery.index + 1)
    return found


class Waiting(Protocol):
    """A blocking producer's `Inbox`, as a reader sees it."""

    is_closed: bool

    @property
    def has_records(self) -> bool: ...

    def post(self, callback: Callable[[], object]) -> None: ...


class Queued:
    """The records that are in an inbox now. It ends with the spans that their reader has once they have left it."""

    def __init__(self, inbox: Waiting, find_spans: Callable[[], list[Span]]) -> None:
        self.ended: Future[None] = Future()
        self.ended.set_running_or_notify_cancel()
        self._inbox = inbox
        self._spans: list[Span] = []

        def begin() -> None:
            self._spans = find_spans()
            self._follow(list(self._spans))

        inbox.post(begin)

    def hurry(self) -> None:
        """See `Span.hurry`."""
        self._inbox.post(self._hurry_spans)

    def _hurry_spans(self) -> None:
        for span in self._spans:
            span.hurry()

    def _follow(self, left: list[Span]) -> None:
        while left and left[-1].ended.done():
            left.pop()

        if left:
            left[-1].ended.add_done_callback(lambda _: self._follow(left))
        else:
            self.ended.set_result(None)


type Pending = Span | Queued


class Enqueued:
    """What was enqueued after a consumer's reads, or by the handlers of one streak. Used in the consumer's thread."""

    def __init__(self) -> None:
        self._pending: dict[Span, None] = {}
        self._inboxes: dict[Waiting, None] = {}
        self._failures: deque[Failure] = deque()
        self._overflow: Failure | None = None
        """The latest failure beyond `MAX_FAILURES`."""
        self._must_go_on = False
        """Whether a failure has been checked, and the program hasn't gone on since."""
        self._is_closed = False
        self._excused: list[Pending] = []
        """What was pending at `excuse`. A task that a handler has started may enqueue more later."""

    @property
    def is_closed(self) -> bool:
        """Whether it tracks no more failures."""
        return self._is_closed

    def include_caller(self) -> None:
        """Track what the present task or thread enqueues from now on. Any thread may call this."""
        readers = READERS.get()
        if self not in readers:
            add_reader(self, readers)

    def include_inbox(self, inbox: Waiting) -> None:
        """Call this before a reader's record goes into an inbox. Any thread may call this."""
        for other in list(self._inboxes):
            if other.is_closed:
                self._inboxes.pop(other, None)
        self._inboxes[inbox] = None

    def close(self) -> None:
        """Track no more failures."""
        self._is_closed = True
        self._failures.clear()

    def excuse(self) -> None:
        """Let its present records fail without holding up any reader. Their input comes again, or is a dead letter."""
        self._excused = self.pending()
        _excuse(list(self._failures))

    def pending(self) -> list[Pending]:
        """The records whose outcome is unknown. The inboxes come first, since records move from there into spans."""
        queued = [Queued(inbox, self._find_spans) for inbox in list(self._inboxes) if inbox.has_records]
        return [*queued, *self._find_spans()]

    @property
    def is_settled(self) -> bool:
        """Whether all records are known to be stored. They are looked for in the order in which they move."""
        if self._inboxes and any(inbox.has_records for inbox in list(self._inboxes)):
            return False
        return not self._pending and not self._failures

    def _find_spans(self) -> list[Span]:
        return list(self._pending)

    def _end(self, span: Span, failures: list[Failure]) -> None:
        if failures and not self.is_closed:
            if len(self._failures) < MAX_FAILURES:
                self._failures += failures
            else:
                self._overflow = failures[-1]
        if failures and not all(each.ended.done() for each in self._excused):
            _excuse(failures)
        del self._pending[span]

    def find_unchecked_error(self) -> BaseException | None:
        """The error of the first failed record whose delivery nobody has checked."""
        while self._failures and self._failures[0].is_checked():
            self._failures.popleft()
            self._must_go_on = True

        failure = self._failures[0] if self._failures else self._overflow
        return None if failure is None else failure.batch.error

    def find_error_after(self, tick: int) -> BaseException | None:
        """Like `find_unchecked_error`, but only for the failures since that tick."""
        if self._overflow is not None and self._overflow.tick > tick:
            return self._overflow.batch.error

        unchecked = (each for each in list(self._failures) if each.tick > tick and not each.is_checked())
        return next((failure.batch.error for failure in unchecked), None)

    def go_on(self) -> None:
        """Note that the program goes on, so that it has dealt with the failures that it has checked."""
        if self._failures:
            self.find_unchecked_error()
        self._must_go_on = False

    @property
    def has_failure(self) -> bool:
        """Whether a failed record holds up the commits."""
        return self.find_unchecked_error() is not None or self._must_go_on


async def wait_for_spans(spans: Collection[Pending]) -> None:
    """Wait until each of these records is stored or has failed."""
    for span in spans:
        span.hurry()
    for span in spans:
        if not span.ended.done():
            await asyncio.wrap_future(span.ended)


class _Read:
    def __init__(self, method: Callable[..., Any]) -> None:
        self._method = method
        update_wrapper(cast("Any", self), method)

    def __get__(self, consumer: Any, owner: type | None = None) -> Callable[..., Any]:
        if consumer is None:
            return self._method

        consumer._note_reader()
        return MethodType(self._method, consumer)


def notes_reader[Method: Callable[..., Any]](method: Method) -> Method:
    """Make a consumer's method call ``_note_reader`` as soon as it is looked up.

    The method may run in another task or thread, as with ``to_thread``. From there it can't reach the context of the
    caller, who goes on to handle the records.
    """
    return cast("Method", _Read(method))
