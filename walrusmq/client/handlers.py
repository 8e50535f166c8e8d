"""Checks the handlers of ``process``, and judges their errors, for a `Consumer` and a `ShareConsumer`."""

import asyncio
import inspect
import logging
import threading
import traceback
from collections.abc import Awaitable, Callable, Iterator
from types import CoroutineType
from typing import Any

from walrusmq.client.errors import ClientError, SchemaUnavailable, WrongHandler

DEFAULT_STOP_TIMEOUT_MS = 300_000
FIRST_WARNING_S = 60.0
NEXT_WARNING_S = 300.0
"""When a record that the program doesn't finish is first named in the log, and how often after that."""
MAX_ERROR_CHARACTERS = 1000
"""The limit on an error's text. An error may quote its whole record, which could make the dead letter too large."""


class NoThread(ClientError):
    """A blocking consumer can't call its handler."""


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
    if type(result) is not CoroutineType and not inspect.isawaitable(result):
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
    is_general = isinstance(error, (WrongHandler, SchemaUnavailable, NoThread)) or _is_refusal_at_exit(error)
    return isinstance(error, (Exception, asyncio.CancelledError)) and not is_general


def _is_refusal_at_exit(error: BaseException) -> bool:
    """Whether Python has refused a thread, or work for a pool, because the main thread has ended."""
    if not isinstance(error, RuntimeError):
        return False

    is_exiting = not threading.main_thread().is_alive()
    ending = " shutdown" if is_exiting else " interpreter shutdown"  # a pool then says either
    return str(error).endswith(ending)


def described(error: BaseException) -> str:
    """A handler's error as a short text. An exception group stands for the errors in it."""
    return _shortened("; ".join(dict.fromkeys(map(_text_of, _members_of(error)))))


def described_with_cause(error: BaseException, cause: BaseException) -> str:
    """An error as a short text, together with one that it wraps."""
    text = _shortened(_text_of(error))
    return text if cause is error else f"{text}, from {described(cause)}"


def warn_with_traceback(log: logging.Logger, text: str, error: BaseException) -> None:
    """Log a handler's error. Its traceback may quote a huge record, or text that can't be encoded."""
    lines = "".join(traceback.format_exception(error)).splitlines()
    fit_lines = list(map(_shortened, lines))
    if fit_lines == lines:
        log.warning("%s", text, exc_info=error)
    else:
        log.warning("%s\n%s", text, "\n".join(fit_lines))


def find_cause(error: BaseException, types: tuple[type[Exception], ...]) -> BaseException | None:
    """The error itself if it has one of these types, or else such an error among its causes and group members.

    Only ``raise ... from`` names a cause. An error that merely happened in an ``except`` clause has none.
    """
    pending = [error]
    seen = set()  # causes may form a cycle
    while pending:
        error = pending.pop()
        if isinstance(error, types):
            return error
        if id(error) in seen:
            continue

        seen.add(id(error))
        if error.__cause__ is not None:
            pending.append(error.__cause__)
        if isinstance(error, BaseExceptionGroup):
            pending += error.exceptions
    return None


def is_only_caused_by(error: BaseException, types: tuple[type[Exception], ...]) -> bool:
    """Whether an error in which `find_cause` has found one of these types has it only through ``raise ... from``."""
    return not any(isinstance(each, types) for each in (error, *_members_of(error)))


def _members_of(error: BaseException) -> Iterator[BaseException]:
    if isinstance(error, BaseExceptionGroup):
        for member in error.exceptions:
            yield from _members_of(member)
    else:
        yield error


def _text_of(error: BaseException) -> str:
    return f"{type(error).__name__}: {error}"


def _shortened(text: str) -> str:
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
