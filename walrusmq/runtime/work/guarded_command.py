"""Runs a command as if the shell had started it, and makes sure that it doesn't outlive this process.

The command stays in our process group, so the terminal, Ctrl-Z and pipelines work as usual. A second child, the guard,
is in that group too. It does two things that this process can't:

- It tells a signal for the whole group, such as Ctrl-C, from one for this process alone: only the first kind reaches
  the guard as well. The command has already received such a signal, and a second one would interrupt its cleanup.
- If this process is killed, the guard's input closes, and it kills the command with all its descendants.
"""

import logging
import os
import signal
import subprocess
import sys
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress

from walrusmq.runtime.system import system

#: The longest delay before a signal is forwarded.
POLL_S = 0.05
#: The limit on signals that wait to be forwarded. Dropping some is harmless: the kernel also merges signals.
MAX_WAITING_SIGNALS = 64


def run_guarded(words: Sequence[str], environment: Mapping[str, str]) -> int:
    """Run the command, and return its status as `subprocess` reports it. Raises OSError if it can't be started.

    Call this on the main thread.
    """
    received: deque[int] = deque(maxlen=MAX_WAITING_SIGNALS)
    with ExitStack() as cleanup:
        guard = cleanup.enter_context(_start_guard())
        _ask(guard, "watch", 0)  # its answer shows that it is ready

        for forwarded in system.forwarded_signals():
            # An ignored signal, as under nohup, stays ignored so that the command inherits that.
            if signal.getsignal(forwarded) is not signal.SIG_IGN:
                old_handler = signal.signal(forwarded, lambda number, _: received.append(number))
                cleanup.callback(signal.signal, forwarded, old_handler)

        # Inherited descriptors stay open, because make passes its job server that way.
        command = subprocess.Popen(words, env=environment, close_fds=False)
        _ask(guard, "watch", command.pid)

        while command.returncode is None:
            while received:
                number = received.popleft()
                if not _ask(guard, "received", number) or _has_left_group(command.pid):
                    command.send_signal(number)
            with suppress(subprocess.TimeoutExpired):
                command.wait(POLL_S)

        _ask(guard, "watch", 0)  # stop watching, because another process may reuse the pid
        return command.returncode


@contextmanager
def guarding() -> Iterator[Callable[[int], None]]:
    """Start only a guard. The function takes the id of a process that must not outlive this one, or 0 for none."""

    def watch(pid: int) -> None:
        if not _ask(guard, "watch", pid) and pid:
            logging.getLogger("walrusmq").warning("process %d has no guard, and stays if this one is killed", pid)

    with _start_guard() as guard:
        watch(0)  # its answer shows that it is ready
        yield watch


def _start_guard() -> subprocess.Popen[bytes]:
    """Start the guard with signals blocked. They stay pending for `_has_received`, and can't interrupt its start."""
    with ExitStack() as undo:
        if system.has_signals:
            previous = signal.pthread_sigmask(signal.SIG_BLOCK, system.forwarded_signals())
            undo.callback(signal.pthread_sigmask, signal.SIG_SETMASK, previous)
        pipe = subprocess.PIPE
        return subprocess.Popen([sys.executable, "-P", "-m", __name__], stdin=pipe, stdout=pipe, bufsize=0)


def _has_left_group(pid: int) -> bool:
    """Whether the command has moved to a process group of its own, as ``timeout`` does. Ctrl-C misses it there."""
    try:
        return system.has_signals and os.getpgid(pid) != os.getpgrp()
    except ProcessLookupError:  # it has just ended
        return False


def _ask(guard: subprocess.Popen[bytes], verb: str, number: int) -> bool:
    """Send the guard a request, and return its reply. Returns False if the guard was killed."""
    assert guard.stdin is not None
    assert guard.stdout is not None
    try:
        guard.stdin.write(f"{verb} {number}\n".encode())
    except OSError:
        return False
    return guard.stdout.readline().strip() == b"True"


def _guard() -> None:
    if not system.has_signals:
        for forwarded in system.forwarded_signals():
            signal.signal(forwarded, signal.SIG_IGN)

    watched = 0
    try:
        for line in sys.stdin:
            verb, number = line.split()
            if verb == "watch":
                watched = int(number)
            answer = verb == "watch" or _has_received(int(number))
            with suppress(BrokenPipeError):  # the parent is gone, so the input ends too
                os.write(sys.stdout.fileno(), f"{answer}\n".encode())
    finally:
        if watched:
            system.kill_tree(watched)


def _has_received(number: int) -> bool:
    """Whether this signal has arrived since the last call."""
    if not system.has_signals:
        return True  # a console's events always go to a whole group (Microsoft, "GenerateConsoleCtrlEvent")
    return number in signal.sigpending() and signal.sigwait([number]) == number


if __name__ == "__main__":
    _guard()
