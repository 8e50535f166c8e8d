"""What ``process`` does in the same way in a `Consumer` and a `ShareConsumer`: checking handlers, and stopping."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Generic, Protocol, TypeVar

from walrusmq.client.errors import SchemaUnavailable, WrongHandler

LAST_RETRY_S = 10.0
DEFAULT_STOP_TIMEOUT_MS = 300_000
CANCEL_S = 1.0
"""How long handlers get to react to their cancellation, once the time for stopping is over."""
FIRST_WARNING_S = 60.0
NEXT_WARNING_S = 300.0
"""When a record that the program doesn't finish is first named in the log, and how often after that."""
MAX_ERROR_CHARACTERS = 1000
"""The limit on an error's text. An error may quote its whole record, which could make the dead letter too large."""


class Stoppable(Protocol):
    """One call of ``process``."""

    def stop(self) -> None: ...


Call = TypeVar("Call", bound=Stoppable)

IN_HANDLER: ContextVar[Stoppable | None] = ContextVar("in a handler", default=None)


class ProcessCalls(Generic[Call]):
    """A consumer's running calls of ``process``."""

    def __init__(self) -> None:
        self.running: dict[Call, asyncio.Event] = {}
        """Each has an event that is set when it has ended."""
        self.is_stop_due = False
        """Whether `stop` came before ``process``."""
        self.is_abandoned = False
        """Whether a second Ctrl-C has said not to wait for the handlers."""

    @property
    def is_calling(self) -> bool:
        """Whether the caller is one of their handlers, or a task or thread that it has started."""
        return IN_HANDLER.get() in self.running

    @contextmanager
    def track(self, call: Call) -> Iterator[None]:
        """Count a call as running during the block."""
        self.running[call] = asyncio.Event()
        self.is_abandoned = False
        if self.is_stop_due:
            self.is_stop_due = False
            call.stop()

        try:
            yield
        finally:
            self.running.pop(call).set()

    def stop(self) -> None:
        """Stop the running calls, or else the next one."""
        self.is_stop_due = not self.running
        for call in self.running:
            call.stop()

    async def finish(self) -> None:
        """Stop the calls, and wait for them. Does nothing inside a handler, which would wait for itself."""
        if not self.is_calling and not self.is_abandoned:
            self.stop()
            for has_ended in list(self.running.values()):
                await has_ended.wait()


def check_handler(handle: Callable[[Any], object]) -> None:
    """Raise WrongHandler if ``handle`` can't be called with a record."""
    try:
        inspect.signature(handle, follow_wrapped=False).bind("record")
    except ValueError:  # many built-in functions have no signature
        return
    except TypeError as error:
        raise WrongHandler(f"process() needs a function that takes one record: {error}") from None


def require_awaitable(result: object) -> Awaitable[object]:
    """Return what an asynchronous handler has returned. Raises WrongHandler."""
    if not inspect.isawaitable(result):
        raise WrongHandler("process() needs an async def without yield: for a plain function, use walrusmq.blocking")
    return result


def is_own_cancellation(error: BaseException) -> bool:
    """Whether the present task is being cancelled, as opposed to a task that its handler has awaited."""
    if not isinstance(error, asyncio.CancelledError):
        return False

    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0


def is_records_fault(error: BaseException) -> bool:
    """Whether a handler's error counts against its record. Any other error would hit all records."""
    is_general = isinstance(error, (WrongHandler, SchemaUnavailable))
    return isinstance(error, (Exception, asyncio.CancelledError)) and not is_general


def described(error: BaseException) -> str:
    """A handler's error as a short text."""
    text = f"{type(error).__name__}: {error}"
    if len(text) > MAX_ERROR_CHARACTERS:
        text = f"{text[:MAX_ERROR_CHARACTERS]}... ({len(text)} characters)"
    return text.encode(errors="backslashreplace").decode()


async def wait_at_most(timeout_s: float | None, wait: Callable[[], Awaitable[object]]) -> None:
    """Wait for something, and return quietly if the time runs out first."""
    limit = asyncio.timeout(timeout_s)
    try:
        async with limit:
            await wait()
    except TimeoutError:
        if not limit.expired():
            raise
