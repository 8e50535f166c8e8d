"""The signals that stop a process, on each system."""

from __future__ import annotations

import os
import signal
import socket
import sys
from collections.abc import Callable


def stop_signals() -> tuple[signal.Signals, ...]:
    """The signals that stop a command gracefully. A closing terminal sends SIGHUP, unless ``nohup`` is used."""
    if sys.platform == "win32":
        return signal.SIGTERM, signal.SIGINT, signal.SIGBREAK
    if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
        return signal.SIGTERM, signal.SIGINT
    return signal.SIGTERM, signal.SIGINT, signal.SIGHUP


def take_stop_signals() -> Callable[[], int]:
    """Keep the stop signals for the returned function, which waits for the next one and returns its number.

    Call this on the main thread. The function works on any thread, even while the main thread is blocked.
    """
    signals = stop_signals()
    if sys.platform == "win32":
        receiver, sender = socket.socketpair()
        sender.setblocking(False)
        signal.set_wakeup_fd(sender.detach())  # Python sends each signal's number there
        for each in signals:
            signal.signal(each, lambda *_: None)
        return lambda: receiver.recv(1)[0]
    signal.pthread_sigmask(signal.SIG_BLOCK, signals)  # new threads inherit this
    return lambda: signal.sigwait(signals)


def stop_this_process() -> None:
    """Send SIGTERM to this process."""
    if sys.platform == "win32":  # there, `os.kill` would end it at once
        signal.raise_signal(signal.SIGTERM)
    else:
        os.kill(os.getpid(), signal.SIGTERM)
