"""Terminal handling: escape control characters, stop at signals, and cope with a terminal that closes."""

from __future__ import annotations

import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from walrusmq.findings.wording import printable as printable
from walrusmq.runtime.system import system

SIGNALLED = 128
"""A command that a signal has stopped exits with this plus the signal's number."""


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
