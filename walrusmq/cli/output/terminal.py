"""Terminal handling: escape control characters, stop at signals, and cope with a terminal that closes."""

import os
import re
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import click

from walrusmq.findings.wording import printable as printable
from walrusmq.runtime.system import system

SIGNALLED = 128
"""A command that a signal has stopped exits with this plus the signal's number."""

_CONTROLS = re.compile("[\\x00-\\x1f\\x7f-\\x9f\\u2028-\\u202e\\u2066-\\u2069\\ud800-\\udfff]")
"""What can break a line, reverse it or steer a terminal, and what isn't text."""


class Interrupted(KeyboardInterrupt):
    """A stop signal arrived. Code that cleans up after Ctrl-C does so after SIGTERM and SIGHUP too."""

    def __init__(self, number: int) -> None:
        super().__init__()
        self.exit_code = SIGNALLED + number


def interrupt(number: int) -> None:
    """The usual reaction to a stop signal."""
    raise Interrupted(number)


@contextmanager
def at_stop_signals(react: Callable[[int], None]) -> Iterator[None]:
    """Call ``react`` with the number of each stop signal. Signals that were ignored stay ignored."""
    previous = {}
    if threading.current_thread() is threading.main_thread():  # no other thread can handle signals
        for stop_signal in system.stop_signals():
            if signal.getsignal(stop_signal) not in (signal.SIG_IGN, None):
                previous[stop_signal] = signal.signal(stop_signal, lambda number, _: react(number))
    try:
        yield
    finally:
        for stop_signal, handler in previous.items():
            signal.signal(stop_signal, handler)


def is_terminal(*, err: bool = False) -> bool:
    """Whether standard output, or standard error, is a terminal."""
    stream = sys.stderr if err else sys.stdout
    return stream is not None and stream.isatty()


def one_line(text: str, *, err: bool = False) -> str:
    """Text for a line of a list, a table or a message.

    A terminal gets escapes for all that it wouldn't show. A file or a pipe gets them only for control characters, with
    which a name could forge a line.
    """
    if is_terminal(err=err):
        return printable(text)
    return _CONTROLS.sub(lambda found: printable(found[0]), text)


def show_line(text: str, *, err: bool = False) -> None:
    """Print text as `one_line`."""
    click.echo(one_line(text, err=err), err=err)


def show_document(text: str) -> None:
    """Print a document, such as a schema. A file or a pipe gets it exactly, in UTF-8, and with a final line break."""
    if not is_terminal():
        click.echo(text.encode(errors="backslashreplace"), nl=not text.endswith("\n"))
        return

    for line in text.expandtabs(4).splitlines():
        show_line(line)


def say(line: str) -> None:
    """Print a line, and ignore a closed output."""
    try:
        print(line, flush=True)
    except OSError:
        drop_output()


def drop_output() -> None:
    """Discard the rest of standard output, or Python would report an error when it exits."""
    nowhere = os.open(os.devnull, os.O_WRONLY)
    os.dup2(nowhere, sys.stdout.fileno())
    os.close(nowhere)
