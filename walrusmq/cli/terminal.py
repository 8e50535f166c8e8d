"""Terminal handling: escape control characters, and cope with a terminal that closes."""

from __future__ import annotations

import os
import signal
import sys


def stop_signals() -> tuple[signal.Signals, ...]:
    """The signals that stop a command gracefully. A closing terminal sends SIGHUP, unless ``nohup`` is used."""
    if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
        return signal.SIGTERM, signal.SIGINT
    return signal.SIGTERM, signal.SIGINT, signal.SIGHUP


def say(line: str) -> None:
    """Print a line, and ignore a closed output."""
    try:
        print(line, flush=True)
    except OSError:
        drop_output()


def printable(text: str) -> str:
    """Escape the control characters in a text."""
    return "".join(char if char.isprintable() else char.encode("unicode_escape").decode() for char in text)


def drop_output() -> None:
    """Discard the rest of standard output, or Python would report an error when it exits."""
    nowhere = os.open(os.devnull, os.O_WRONLY)
    os.dup2(nowhere, sys.stdout.fileno())
    os.close(nowhere)
