"""Starts the child process that runs all of a test process's brokers, and makes calls to it.

This module runs in the test's process, the *parent*. The child runs ``child_main``.

One thread writes the messages, and another reads them. So Ctrl-C in a caller never cuts a message in half, and the
child can ask for the test's time even while the test is blocked.
"""

import atexit
import glob
import itertools
import os
import shutil
import sys
from _pickle import dumps, loads
from _queue import Empty, SimpleQueue
from _thread import RLock
from collections import deque
from collections.abc import Iterable
from contextlib import suppress
from logging import WARNING, LogRecord, getLogger
from typing import Any

import walrusmq
from walrusmq.runtime.system.piped_process import PipedProcess
from walrusmq.runtime.timing import clocks
from walrusmq.testing.errors import Forked, ProcessDied
from walrusmq.testing.process.messages import GREETING, Kind, encode, read_messages, write_all
from walrusmq.testing.process.unpatched import receive, start_thread
from walrusmq.testing.strict.notes import NOTES

__tracebackhide__ = True

SILENCE_S = 60.0
"""The child sends a heartbeat each second. If a call hears nothing for this long, the child is killed."""
START_S = 300.0
"""The timeout for the child's first message. Importing the broker can take a minute on an overloaded machine."""
EXIT_S = 15.0
"""How long the parent waits for the child to remove its data and exit."""
MAX_LOG_ENTRIES = 2000
"""How many log entries are kept. Older entries are dropped."""
MAX_START_OUTPUT_BYTES = 4000
"""How much of a child's startup output is kept."""

PROGRAM = """\
# the test brokers of walrusmq.testing
import gc, sys
gc.disable()
sys.path.insert(0, sys.argv[1])
import walrusmq
sys.path[:] = dict.fromkeys(sys.path[1:] + sys.argv[2:])
from walrusmq.testing.process.child_main import main
main()
"""
"""The child's program. It imports the same WalrusMQ as the parent. The parent's ``sys.path`` entries come last, so that
a test's files can't shadow a library. Its first line is for those who look up who has a port.
"""
# A test may have patched these by the time a child starts.
_PYTHON = sys.executable
_ENVIRONMENT = dict(os.environ)
_IS_FROZEN = getattr(sys, "frozen", False)
_PACKAGE_FOLDER = os.path.dirname(walrusmq.__path__[0])


class Log:
    """The most recent log entries of this process's brokers."""

    def __init__(self) -> None:
        self._entries: deque[tuple[int, str, bool]] = deque(maxlen=MAX_LOG_ENTRIES)
        """Each entry's position and text, and whether the test's log handlers have received it."""
        self._reported = 0
        self.position = 0
        """The number of entries so far."""

    def add_record(self, record: LogRecord, text: str, *, is_quiet: bool = False) -> None:
        """Keep a record's text. Unless its broker is quiet, also pass it to this process's log handlers."""
        is_wanted = record.levelno >= WARNING
        is_handled = False
        try:
            logger = getLogger(record.name)
            if logger.isEnabledFor(record.levelno):
                is_wanted = True
                if logger.hasHandlers() and not is_quiet:
                    logger.handle(record)
                    is_handled = True
        except Exception as error:  # the test's handler must not end the thread that reads the child's messages
            text += f"a log handler raised {error!r}\n"

        if is_wanted:
            self.add(text, is_handled=is_handled)

    def add(self, text: str, *, is_handled: bool = False) -> None:
        """Keep an entry. Also print it, unless a log handler has received it or pytest will report it."""
        self._entries.append((self.position, text, is_handled))
        self.position += 1
        if not is_handled and "walrusmq.pytest_plugin" not in sys.modules:
            with suppress(Exception):  # the test may have closed or replaced the stream; the entry is kept anyway
                sys.stderr.write(text)

    def since(self, start: int) -> str:
        """The text that follows an earlier `position`."""
        return "".join(text for position, text, _ in self._entries.copy() if start <= position)

    def unreported(self) -> str:
        """The text since the last call that no log handler has received. pytest reports the rest by itself."""
        start = self._reported
        end = self.position
        self._reported = end
        if start == end:
            return ""

        entries = self._entries.copy()
        return "".join(text for position, text, is_handled in entries if start <= position < end and not is_handled)


LOG = Log()


class Child:
    """Starts the process, and calls the methods of its `Hosted` from any thread."""

    def __init__(self, *, is_quiet: bool = False) -> None:
        self._is_quiet = is_quiet
        self.exit_reason: str | None = None
        """How the process has ended, once it has."""
        self.is_foreign = False
        """Whether this is a copy in a forked process."""
        self.is_dismissed = False
        """Whether the parent has told it to exit."""

        self._outgoing: SimpleQueue[bytes | None] = SimpleQueue()
        self._calls: dict[int, SimpleQueue[bytes | None]] = {}
        self._call_numbers = itertools.count()
        self._messages_heard = 0
        self._folder_patterns: set[str] = set()
        self._ended: SimpleQueue[None] = SimpleQueue()

        paths = [path for path in sys.path if isinstance(path, str) and path]
        self._process = PipedProcess([_PYTHON, "-P", "-c", PROGRAM, _PACKAGE_FOLDER, *paths], _ENVIRONMENT)
        start_thread(self._write)
        start_thread(self._read)

    def call(self, method: str, *arguments: object) -> Any:
        """Return a method's result, or raise its error. Also raises Forked, ProcessDied and TimeoutError."""
        if self.is_foreign:
            raise Forked

        number = next(self._call_numbers)
        answers = self._calls[number] = SimpleQueue()
        try:
            answer = None
            if self.exit_reason is None:
                self._outgoing.put(encode(Kind.CALL, number, dumps((method, arguments))))
                answer = self._wait(answers)
        finally:
            del self._calls[number]

        if answer is None:
            raise ProcessDied(f"the process that ran this broker {self.exit_reason}")
        result, error = loads(answer)
        if error is not None:
            try:
                raise error
            finally:
                del error  # a cycle through the traceback would keep the caller's broker from being released
        return result

    def release(self, number: int) -> None:
        """Let the child drop an object. The garbage collector may call this."""
        if self.exit_reason is None and not self.is_foreign:
            self._outgoing.put(encode(Kind.RELEASE, number))

    def dismiss(self) -> None:
        """Close the child's input, and wait until it has exited."""
        self.is_dismissed = True
        self._outgoing.put(None)
        if not self._wait_for_end():
            self._kill()

    def disown(self) -> None:
        """In a forked process, close the copies of the pipes. They would hide the parent's death from the child."""
        self.is_foreign = True
        self._process.close_pipes()

    def _wait(self, answers: SimpleQueue[bytes | None]) -> bytes | None:
        heard = None
        while heard != self._messages_heard:
            heard = self._messages_heard
            timeout_s = SILENCE_S if heard else START_S
            with suppress(Empty):
                return receive(answers, timeout_s)
        self._kill()
        raise TimeoutError(f"the broker's process didn't answer within {timeout_s:g} s, and was killed")

    def _kill(self) -> None:
        if self.exit_reason is None:
            self._process.kill()
            self._wait_for_end()

    def _wait_for_end(self) -> bool:
        with suppress(Empty):
            self._ended.put(receive(self._ended, EXIT_S))
        return self.exit_reason is not None

    def _write(self) -> None:
        with suppress(OSError), self._process.input as pipe:  # the reading thread reports the child's death
            while (message := self._outgoing.get()) is not None:
                write_all(pipe, message)

    def _read(self) -> None:
        output = b""
        try:
            with self._process.output as pipe:
                while not output.endswith(GREETING) and (byte := pipe.read(1)):
                    output = output[-MAX_START_OUTPUT_BYTES:] + byte
                for message in read_messages(pipe):
                    self._handle(*message)
        finally:
            self._outgoing.put(None)
            self._end("" if output.endswith(GREETING) else f" while it started:\n{output.decode(errors='replace')}")

    def _handle(self, kind: Kind, number: int, body: bytes) -> None:
        self._messages_heard += 1
        if kind is Kind.RESULT and (answers := self._calls.get(number)) is not None:
            answers.put(body)
        elif kind is Kind.TIME:
            self._outgoing.put(encode(Kind.TIME, number, dumps(clocks.mocked_wall_ms())))
        elif kind is Kind.LOG:
            LOG.add(body.decode())
        elif kind is Kind.LOG_RECORD:
            LOG.add_record(*loads(body), is_quiet=self._is_quiet)
        elif kind is Kind.NOTE:
            NOTES.add(loads(body))
        elif kind is Kind.FOLDERS:
            self._folder_patterns.add(loads(body))

    def _end(self, details: str) -> None:
        exit_reason = self._process.wait() + details
        try:
            if not self.is_dismissed:
                LOG.add(f"the process that ran the test brokers {exit_reason}\n")
            remove_folders(self._folder_patterns)
        finally:
            self.exit_reason = exit_reason
            for answers in self._calls.copy().values():
                answers.put(None)
            self._ended.put(None)


class NoChild:
    """Replaces `Child` in a frozen executable, which has no interpreter to start. The brokers run in this process."""

    exit_reason = None
    is_foreign = is_dismissed = False

    def __init__(self) -> None:
        from walrusmq.testing.process.hosted import Hosted

        self._hosted = Hosted(clocks.mocked_wall_ms, adopt=lambda _: None)
        self.release = self._hosted.release

    def call(self, method: str, *arguments: object) -> Any:
        """See `Child.call`."""
        if self.is_foreign:
            raise Forked
        return getattr(self._hosted, method)(*loads(dumps(arguments)))

    def dismiss(self) -> None:
        """Leave the brokers' threads to end with the process."""

    def disown(self) -> None:
        """See `Child.disown`."""
        self.is_foreign = True


def remove_folders(patterns: Iterable[str]) -> None:
    """Remove what is left of a child's temporary folders."""
    for pattern in patterns:
        for folder in glob.glob(pattern):
            shutil.rmtree(folder, ignore_errors=True)


_children: dict[bool, Child | NoChild] = {}
_lock = RLock()


def current_child(*, is_quiet: bool = False) -> Child | NoChild:
    """The child of this process. A new one starts if there is none, or if the last one has died.

    Quiet brokers, whose log the test's handlers don't get, have a second child: a log record doesn't name its broker.
    """
    with _lock:
        if is_quiet not in _children or _children[is_quiet].exit_reason is not None:
            _children[is_quiet] = NoChild() if _IS_FROZEN or not _PYTHON else Child(is_quiet=is_quiet)
        return _children[is_quiet]


@atexit.register
def _dismiss() -> None:
    for child in _children.copy().values():
        child.dismiss()


def _after_fork() -> None:
    global _lock
    while _children:
        _children.popitem()[1].disown()
    _lock = RLock()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
