"""The main program of the child process that runs the test brokers.

It serves the calls of its parent, the test's process, and cleans up when the parent is gone.
"""

import gc
import glob
import io
import itertools
import logging
import os
import pickle
import signal
import sys
import tempfile
import threading
import traceback
from collections.abc import Callable
from concurrent.futures import Future, wait
from contextlib import suppress
from functools import partial
from queue import SimpleQueue
from typing import Any, NoReturn

from walrusmq.runtime.system import system
from walrusmq.runtime.system.piped_process import claim_pipes
from walrusmq.testing.nodes.disk import FOLDER_PREFIX
from walrusmq.testing.process.child import remove_folders
from walrusmq.testing.process.hosted import Hosted
from walrusmq.testing.process.messages import GREETING, InheritedState, Kind, encode, read_messages, write_all
from walrusmq.testing.strict.notes import NOTES

MAX_UNSENT = 10_000
"""While this many messages wait for a suspended parent, log entries are dropped."""
HEARTBEAT_S = 1.0
TIME_TIMEOUT_S = 10.0
"""How long a node waits for the test's (possibly mocked) time. After that, it validates timestamps by the real time."""
STOP_S = 5.0
"""How long the brokers get to close their files when the parent is gone."""
YOUNG_OBJECTS = 10_000
"""The garbage collector's first threshold. With the default of 700, it would scan each starting node many times."""
BUGS = (AttributeError, KeyError, NameError)
"""These errors indicate a bug in the kit, so the child's traceback is attached to them."""
LOG_FORMAT = "%(asctime)s %(levelname)s %(name)s: %(message)s"


def main() -> NoReturn:
    """Serve the parent until it is gone."""
    gc.freeze()
    gc.set_threshold(YOUNG_OBJECTS)
    gc.enable()
    system.raise_file_limit()

    incoming, outgoing = claim_pipes()
    parent = Parent(outgoing)
    sys.stdout = sys.stderr = parent
    logging.basicConfig(format=LOG_FORMAT, handlers=[LogForwarder(parent)], force=True)

    # Jupyter and some editors interrupt all children of a process. A crash test's service would inherit SIG_IGN.
    signal.signal(signal.SIGINT, lambda *_: None)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())

    server = Server(parent)
    status = 128 + signal.SIGTERM
    try:
        server.serve(incoming)
        status = 0
    finally:
        try:
            server.clean_up()
        finally:
            os._exit(status)  # without waiting for a thread that is stuck


class Parent(io.TextIOBase):
    """Sends messages to the parent, from any thread. It also replaces stdout and stderr, whose text goes to the log."""

    def __init__(self, pipe: io.FileIO) -> None:
        self._pipe = pipe
        self._outgoing: SimpleQueue[bytes] = SimpleQueue()
        self._numbers = itertools.count()
        self._questions: dict[int, Future[int | None]] = {}
        self._outgoing.put(GREETING)
        threading.Thread(target=self._write_messages, daemon=True).start()

    def send(self, kind: Kind, number: int = 0, body: bytes = b"") -> None:
        """Queue a message. This never blocks, so a node keeps serving while its test is suspended."""
        if kind not in (Kind.LOG, Kind.LOG_RECORD, Kind.NOTE, Kind.HEARTBEAT) or self._outgoing.qsize() < MAX_UNSENT:
            self._outgoing.put(encode(kind, number, body))

    def write(self, text: str) -> int:
        self.send(Kind.LOG, body=text.encode(errors="backslashreplace"))
        return len(text)

    def now_ms(self) -> int | None:
        """Ask for the time by the test's clock."""
        number = next(self._numbers)
        answer = self._questions[number] = Future()
        self.send(Kind.TIME, number)
        wait([answer], TIME_TIMEOUT_S)
        del self._questions[number]
        return answer.result() if answer.done() else None

    def deliver_time(self, number: int, now_ms: int | None) -> None:
        """Hand the parent's answer to the node that asked, if that still waits."""
        if (answer := self._questions.get(number)) is not None:
            answer.set_result(now_ms)

    def _write_messages(self) -> None:
        with suppress(OSError):  # the parent is gone, which `serve` notices when the input closes
            while True:
                write_all(self._pipe, self._outgoing.get())


class LogForwarder(logging.Handler):
    """Sends log records to the parent, which passes them to the test's own handlers, such as pytest's ``caplog``."""

    def __init__(self, parent: Parent) -> None:
        super().__init__()
        self._parent = parent

    def emit(self, record: logging.LogRecord) -> None:
        try:
            text = (self.format(record) + "\n").encode(errors="backslashreplace").decode()
            # Arguments and tracebacks can't always be pickled. Formatting has left their text in the record.
            plain = {name: value for name, value in vars(record).items() if type(value) in (str, int, float)}
            portable = logging.makeLogRecord({**plain, "msg": record.message})
            self._parent.send(Kind.LOG_RECORD, body=pickle.dumps((portable, text)))
        except Exception:
            self.handleError(record)


class Server:
    """Runs each call that may wait in its own thread, so that a slow call delays no other.

    The threads need no limit, because each of the test's threads waits for one call at a time.
    """

    def __init__(self, parent: Parent) -> None:
        self._parent = parent
        self._hosted = Hosted(parent.now_ms, self._adopt)
        NOTES.add = lambda note: parent.send(Kind.NOTE, body=pickle.dumps(note))
        self._starts: dict[int, Future[None]] = {}
        """The latest start of each object, by its number."""
        self._folder_patterns: set[str] = set()
        self._surroundings_lock = threading.Lock()
        self._working_folder: str | None = None

    def serve(self, incoming: io.FileIO) -> None:
        """Serve until the input closes or the parent exits. A C library's fork may keep a dead parent's pipe open."""
        parent_pid = os.getppid()
        reading = _in_thread(self._read, incoming)
        while not wait([reading], HEARTBEAT_S).done and os.getppid() == parent_pid:
            self._parent.send(Kind.HEARTBEAT)

    def clean_up(self) -> None:
        """Stop all brokers, and remove their folders, even those of a broker that is stuck."""
        wait(self._starts.copy().values(), STOP_S)
        wait([_in_thread(broker.stop) for broker in self._hosted.running()], STOP_S)
        remove_folders(self._folder_patterns)

    def _read(self, incoming: io.FileIO) -> None:
        for kind, number, body in read_messages(incoming):
            if kind is Kind.CALL:
                self._begin(number, body)
            elif kind is Kind.TIME:
                self._parent.deliver_time(number, pickle.loads(body))
            elif kind is Kind.RELEASE:
                self._starts.pop(number, None)
                self._hosted.release(number)

    def _begin(self, number: int, body: bytes) -> None:
        try:
            method, arguments = pickle.loads(body)
        except Exception as error:
            self._parent.send(Kind.RESULT, number, _pickled_error(error))
            return

        work = partial(getattr(self._hosted, method), *arguments)
        match method, *arguments:
            case "call", target, "start", *_:
                self._starts[target.number] = _in_thread(self._answer, number, partial(self._start, work))
            case "call", target, "stop", *_:
                _in_thread(self._answer, number, partial(self._stop, work, self._starts.get(target.number)))
            case "call", _, "fail" | "delay" | "drop_connection", *_:
                # These never wait. While a thread starts, a request that the test has just queued could miss its fault.
                self._answer(number, work)
            case _:
                _in_thread(self._answer, number, work)

    def _answer(self, number: int, work: Callable[[], Any]) -> None:
        try:
            answer = pickle.dumps((work(), None))
        except BaseException as error:
            answer = _pickled_error(error)
        self._parent.send(Kind.RESULT, number, answer)

    def _start(self, start: Callable[[], None]) -> None:
        with self._surroundings_lock, suppress(OSError):  # if the folder is gone, a relative path fails later
            os.chdir(self._working_folder or os.sep)

        try:
            start()
        except OSError as error:
            holder = f" by process {os.getpid()} "
            taken, is_own, _ = (error.strerror or "").partition(holder)
            if not is_own:
                raise
            advice = "(another test broker of this program): call its stop(), or drop each variable that refers to it"
            raise OSError(error.errno, f"{taken}{holder}{advice}") from None

    def _stop(self, stop: Callable[[], None], start: Future[None] | None) -> None:
        if start is not None:  # startup may be unfinished if Ctrl-C interrupted the test
            wait([start])
        stop()
        with self._surroundings_lock:
            if all(other.done() for other in self._starts.copy().values()) and not self._hosted.running():
                os.chdir(os.sep)  # Windows can't remove a test's folder while a process is in it

    def _adopt(self, surroundings: InheritedState) -> None:
        environment, self._working_folder, temporary, log_level = surroundings
        with self._surroundings_lock:
            for name in os.environ.keys() - environment.keys() - {"SYSTEMROOT"}:  # Windows' sockets need that one
                del os.environ[name]
            os.environ.update({name: str(text) for name, text in environment.items() if os.environ.get(name) != text})

            # The test may turn INFO on after startup, so the parent always gets those records, and filters them.
            logging.getLogger("walrusmq").setLevel(min(log_level or logging.DEBUG, logging.INFO))

            tempfile.tempdir = temporary if isinstance(temporary, str) and os.path.isdir(temporary) else None
            pattern = glob.escape(os.path.join(tempfile.gettempdir(), FOLDER_PREFIX)) + "*"
            if pattern not in self._folder_patterns:
                self._folder_patterns.add(pattern)
                self._parent.send(Kind.FOLDERS, body=pickle.dumps(pattern))


def _in_thread(function: Callable[..., None], *arguments: object) -> Future[None]:
    """Call a function in a new thread. The future is done when that ends. An error goes to the log."""
    has_ended: Future[None] = Future()

    def run() -> None:
        try:
            function(*arguments)
        finally:
            has_ended.set_result(None)

    threading.Thread(target=run, daemon=True).start()
    return has_ended


def _pickled_error(error: BaseException) -> bytes:
    """The answer to a call that has failed. An error that can't be unpickled arrives as its traceback."""
    if isinstance(error, BUGS):
        error.add_note(_traceback_of(error))
    try:
        answer = pickle.dumps((None, error))
        pickle.loads(answer)
    except Exception:
        return pickle.dumps((None, RuntimeError(_traceback_of(error))))
    return answer


def _traceback_of(error: BaseException) -> str:
    return "in the broker's process:\n" + "".join(traceback.format_exception(error))
