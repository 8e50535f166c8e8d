"""The signals that stop a process, on each system."""

import os
import signal
import socket
from collections.abc import Callable

from walrusmq.runtime.system import system
from walrusmq.runtime.timing import clocks

ECHO_S = 1.0
"""A SIGTERM or SIGHUP this soon after a stop signal is the same request: ``timeout`` sends its signal twice."""


def is_echo(number: int, first_s: float) -> bool:
    """Whether this signal only repeats the one that came at ``first_s`` of the steady clock."""
    return number != signal.SIGINT and clocks.steady_s() - first_s <= ECHO_S


def capture_stop_signals() -> Callable[[], int]:
    """Intercept the stop signals. Returns a function that waits for the next such signal, and returns its number.

    Call this on the main thread. The function works on any thread, even while the main thread is blocked.
    """
    signals = system.stop_signals()
    if not system.has_signals:
        receiver, sender = socket.socketpair()
        sender.setblocking(False)
        signal.set_wakeup_fd(sender.detach())  # Python sends each signal's number there
        for number in signals:
            signal.signal(number, lambda *_: None)
        return lambda: receiver.recv(1)[0]

    signal.pthread_sigmask(signal.SIG_BLOCK, signals)  # new threads inherit this
    for number in signals:  # macOS drops an ignored signal, such as a background job's SIGINT (bsd/kern/kern_sig.c)
        if signal.getsignal(number) is signal.SIG_IGN:
            signal.signal(number, signal.SIG_DFL)
    return lambda: signal.sigwait(signals)


def stop_this_process() -> None:
    """Send SIGTERM to this process."""
    if not system.has_signals:  # `os.kill` would end it at once
        signal.raise_signal(signal.SIGTERM)
    else:
        os.kill(os.getpid(), signal.SIGTERM)
