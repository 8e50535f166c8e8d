"""An object in a child process, for long computations in Python.

On a thread they would hold the GIL, and the event loop would wait 5 ms for it after each of its system calls.
"""

import pickle
import signal
import subprocess
import sys
import threading
import traceback
from collections.abc import Callable
from contextlib import suppress
from typing import IO, Any, cast

MAX_CALL_S = 30.0
"""A process that needs longer for one call is killed, since all other calls wait behind it."""

_PROGRAM = f"import sys; sys.path[:] = sys.argv[1:]; from {__name__} import serve; serve()"
_GREETING = b"ready\n"


class WorkerLost(Exception):
    """The process gives no answer."""


class WorkerNotStarted(WorkerLost):
    """The process never became ready, so the call isn't to blame."""


class WorkerTooSlow(WorkerLost):
    """The process was killed after `MAX_CALL_S`."""


class WorkerProcess:
    """Calls an object in a child process.

    Calls block, and must come from one thread. The child exits when its input closes, so it never outlives its parent.
    """

    def __init__(self, make: Callable[[], object]) -> None:
        """``make`` creates the object in the child, which must be able to import it. Raises WorkerLost."""
        if not sys.executable or getattr(sys, "frozen", False):
            raise WorkerNotStarted("this program has no Python interpreter to start")
        words = [sys.executable, "-c", _PROGRAM, *map(str, sys.path)]
        try:
            self._process = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        except Exception as error:  # gevent, and tests that forbid subprocesses, raise more than OSError
            raise WorkerNotStarted(f"it can't be started: {error}") from None
        self._requests = cast("IO[bytes]", self._process.stdin)
        self._answers = cast("IO[bytes]", self._process.stdout)
        self._make = make
        self._has_greeted = self._is_late = False

    def call(self, method: Callable[..., Any], *arguments: Any) -> Any:
        """Call a method of the child's object, and return its result or raise its error. Also raises WorkerLost."""
        timer = threading.Timer(MAX_CALL_S, self._give_up)
        timer.start()

        try:
            if not self._has_greeted:
                # What Python's start-up files print comes before the greeting.
                self._has_greeted = any(line.endswith(_GREETING) for line in self._answers)
                _send(self._requests, self._make)

            _send(self._requests, (method, arguments))
            result, error = pickle.load(self._answers)
        except OSError, EOFError, pickle.UnpicklingError:
            self.close()
            kind = WorkerLost
            why = f"it has ended with the code {self._process.returncode}"
            if self._is_late:
                kind = WorkerTooSlow
                why = f"it didn't answer within {MAX_CALL_S:g} s"
            if not self._has_greeted:
                kind = WorkerNotStarted
            raise kind(why) from None
        finally:
            timer.cancel()
            timer.join()

        if error is not None:
            raise error
        return result

    def _give_up(self) -> None:
        self._is_late = True
        self.kill()

    def kill(self) -> None:
        """End the process, and so the call that is in progress. Any thread may do this."""
        self._process.kill()

    def close(self) -> None:
        """End the process, and wait for it."""
        self.kill()
        self._process.wait()
        self._answers.close()
        with suppress(OSError):  # The rest of a request can't be written any more.
            self._requests.close()


def serve() -> None:
    """The child's program."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C reaches the child too, but only its parent ends it.

    requests = sys.stdin.buffer
    answers = sys.stdout.buffer
    sys.stdout = sys.stderr

    with suppress(EOFError, OSError, pickle.UnpicklingError), answers:  # These mean that the parent has gone.
        answers.write(_GREETING)
        answers.flush()

        worker = pickle.load(requests)()
        while True:
            method, arguments = pickle.load(requests)
            try:
                result = method(worker, *arguments)
            except Exception as error:
                error.add_note(f"In the worker process: {traceback.format_exc()}")
                _send(answers, (None, error))
            else:
                _send(answers, (result, None))


def _send(pipe: IO[bytes], value: object) -> None:
    pipe.write(pickle.dumps(value))
    pipe.flush()
