"""The ``wait_for`` methods of a test broker. They run in the test's process, because they call the test's functions."""

import inspect
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, overload

from walrusmq.client.records import Record
from walrusmq.runtime.timing import clocks
from walrusmq.testing.errors import Unreachable, cut, shown
from walrusmq.testing.polling import BROKER_CALLS, POLL_S, Polling
from walrusmq.testing.process.unpatched import InThread, running_library, sleep

__tracebackhide__ = True


HOLD_S = 6.0
"""How long ``assert_at_least_once`` holds output back. Clients commit every 5 seconds by default."""
SHOWN_RECORDS = 10
STRICT_EXTRA_S = 10
"""Two of Kafka's heartbeat intervals."""
MAX_PART_CHARS = 2500
"""The limit on each part of a timeout's message: what the wait has found, and the broker's summary."""


class Waits(ABC):
    """Polls a broker, and says what it found if the time runs out."""

    _is_strict = False

    def _allow_for_delays(self, timeout_s: float) -> float:
        """A strict broker's groups need longer. A short timeout is meant as it is."""
        return timeout_s + STRICT_EXTRA_S if self._is_strict and timeout_s >= STRICT_EXTRA_S else timeout_s

    @abstractmethod
    def records(self, topic: str) -> list[Record]:
        """A topic's readable records."""

    @abstractmethod
    def summary(self) -> str:
        """Summarise the topics and groups in one line."""

    @abstractmethod
    def _count_offsets(self, topic: str) -> int:
        """How many records a topic has at most. It reads none of them."""

    @abstractmethod
    def _why_behind(self, group: str | None) -> str:
        """Say why a group, or with None any group, hasn't caught up. Empty if it has."""

    def wait_until_caught_up(self, group: str | None = None, *, timeout: float = 10) -> None:
        """Wait until a group has committed all records of its topics. Without a name, wait for all groups.

        Raises AssertionError after ``timeout`` seconds, with each group's lag. A group that doesn't exist or read yet
        hasn't caught up.
        """
        timeout = self._allow_for_delays(timeout)
        polling = Polling(timeout)
        while True:
            with polling.looking():
                why = self._why_behind(group)
            if not why:
                return
            if polling.is_over:
                raise self._timed_out(f"not caught up after {timeout:g} s: {why}")
            sleep(polling.pause_s)

    async def wait_until_caught_up_async(self, group: str | None = None, *, timeout: float = 10) -> None:
        """Like ``wait_until_caught_up``, but the event loop keeps running."""
        await InThread(partial(self.wait_until_caught_up, group, timeout=timeout))

    def wait_for_records(self, topic: str, count: int = 1, *, timeout: float = 10) -> list[Record]:
        """Wait until a topic has at least ``count`` records, and return all of them.

        Raises AssertionError after ``timeout`` seconds, with the records that were there.
        """
        timeout = self._allow_for_delays(timeout)
        polling = Polling(timeout)
        while (records := self._look_for_records(topic, count, polling, timeout)) is None:
            sleep(polling.pause_s)
        return records

    async def wait_for_records_async(self, topic: str, count: int = 1, *, timeout: float = 10) -> list[Record]:
        """Like ``wait_for_records``, but the event loop keeps running."""
        timeout = self._allow_for_delays(timeout)
        polling = Polling(timeout)
        while (records := await InThread(self._look_for_records, topic, count, polling, timeout)) is None:
            await InThread(sleep, polling.pause_s)
        return records

    def _look_for_records(self, topic: str, count: int, polling: Polling, timeout: float) -> list[Record] | None:
        """The records if there are enough, and otherwise None. Raises AssertionError once the time is over."""
        is_last_look = polling.is_over
        with polling.looking():
            is_worth_reading = is_last_look or self._count_offsets(topic) >= count
            records = self.records(topic) if is_worth_reading else []

        if len(records) >= count:
            return records
        if is_last_look:
            values = ", ".join(shown(record.value) for record in records[:SHOWN_RECORDS])
            raise self._timed_out(f"{topic!r} had {len(records)} of {count} records after {timeout:g} s: [{values}]")
        return None

    def wait_for[T](self, condition: Callable[[], T], *, timeout: float = 10) -> T:
        """Call ``condition`` until it returns a true value, and return that. An exception counts as false.

        Raises AssertionError after ``timeout`` seconds, with the last result and a summary of the broker.

        >>> broker.wait_for(lambda: broker.lag("billing") == 0)
        """
        timeout = self._allow_for_delays(timeout)
        polling = Polling(timeout, BROKER_CALLS.read_s)  # a condition may also wait by itself, as a poll does
        while True:
            with polling.looking():
                value, error = _tried(condition)
            if inspect.iscoroutine(value):  # an unawaited coroutine would count as true
                value.close()
                raise TypeError("this condition must be awaited: use `await wait_for_async(condition)`")
            if value:
                return value
            if polling.is_over:
                raise self._not_met(value, error, timeout) from error
            sleep(polling.pause_s)

    @overload
    async def wait_for_async[T](self, condition: Callable[[], Awaitable[T]], *, timeout: float = 10) -> T: ...
    @overload
    async def wait_for_async[T](self, condition: Callable[[], T], *, timeout: float = 10) -> T: ...
    async def wait_for_async(self, condition: Callable[[], Any], *, timeout: float = 10) -> Any:
        """Like ``wait_for``, but the event loop keeps running. ``condition`` may be a coroutine function."""
        timeout = self._allow_for_delays(timeout)
        polling = Polling(timeout, BROKER_CALLS.read_s)
        while True:
            with polling.looking():
                value, error = _tried(condition)
                if inspect.isawaitable(value):
                    value, error = await _awaited(value, polling)
            if value:
                return value
            if polling.is_over:
                raise await InThread(self._not_met, value, error, timeout) from error
            await InThread(sleep, polling.pause_s)

    def _not_met(self, value: object, error: Exception | None, timeout: float) -> AssertionError:
        last = shown(value) if error is None else f"{type(error).__name__}: {error}"
        return self._timed_out(f"still waiting after {timeout:g} s: the condition gave {last}")

    def _timed_out(self, found: str) -> AssertionError:
        summary, error = _tried(self.summary)  # the broker may be paused or killed
        return AssertionError(f"{cut(found, MAX_PART_CHARS)}; {cut(str(summary or error), MAX_PART_CHARS)}{_advice()}")


def _tried[T](call: Callable[[], T]) -> tuple[T | None, Exception | None]:
    """Return a call's result or its error. Only Unreachable is raised, because waiting longer can't help then."""
    try:
        return call(), None
    except Unreachable:
        raise
    except Exception as error:
        return None, error


async def _awaited[T](awaitable: Awaitable[T], polling: Polling) -> tuple[T | None, Exception | None]:
    """The result of an awaitable, or its error. It is cancelled when the wait is over."""
    library = running_library()
    assert library is not None, "a coroutine runs in an event loop"

    if library.__name__ == "trio":
        with library.move_on_after(max(POLL_S, polling.ends_s - clocks.steady_s())):
            try:
                return await awaitable, None
            except Unreachable:
                raise
            except Exception as error:
                return None, error
        return None, TimeoutError("it hasn't returned")

    task = library.ensure_future(awaitable)
    try:
        while not task.done():
            await InThread(sleep, POLL_S)
            if not task.done() and polling.is_over:
                return None, TimeoutError("it hasn't returned")
        return _tried(task.result)
    finally:
        if task is not awaitable:
            task.cancel()


@contextmanager
def advising() -> Iterator[None]:
    """Add the advice about a blocked event loop to the failure of a wait that has run in the brokers' process."""
    try:
        yield
    except AssertionError as error:
        raise AssertionError(f"{error}{_advice()}") from None


def _advice() -> str:
    """A hint for the timeout's message if the wait has blocked an event loop, and with it the test's clients."""
    if running_library() is None:
        return ""
    return (
        "; this wait blocked the event loop: in a coroutine, await its form that ends in _async, such as wait_for_async"
    )
