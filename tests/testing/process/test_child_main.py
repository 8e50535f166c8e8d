"""How the child process answers its parent, with the pipes and the operating system replaced."""

import io
import logging
import os
import pickle
import threading
from queue import SimpleQueue
from types import SimpleNamespace as Part
from unittest import mock

import pytest
from support.waiting import PATIENCE_S

from walrusmq.testing.process import child_main
from walrusmq.testing.process.messages import GREETING, InheritedState, Kind, Reference, encode, read_messages

TARGET = Reference(1)


@pytest.fixture
def parent(monkeypatch):
    """Nothing writes its messages, as if the parent were suspended."""
    with monkeypatch.context() as patch:
        patch.setattr(child_main, "threading", mock.Mock())
        return child_main.Parent(None)


def sent(parent):
    data = b"".join(parent._outgoing.get() for _ in range(parent._outgoing.qsize()))
    return list(read_messages(io.BytesIO(data.removeprefix(GREETING))))


def test_a_suspended_parent_loses_only_messages_that_nobody_waits_for(parent, monkeypatch):
    monkeypatch.setattr(child_main, "MAX_UNSENT", 2)
    assert parent.write("a\udc80") == 2
    for kind in Kind:
        parent.send(kind)

    kept = [Kind.CALL, Kind.RESULT, Kind.RELEASE, Kind.TIME, Kind.FOLDERS]
    assert sent(parent) == [(Kind.LOG, 0, b"a\\udc80")] + [(kind, 0, b"") for kind in kept]


def test_a_node_gets_the_tests_time_unless_the_answer_is_late(parent, monkeypatch):
    monkeypatch.setattr(child_main, "wait", lambda _, timeout_s: parent.deliver_time(0, timeout_s))
    assert [parent.now_ms(), parent.now_ms()] == [10, None]
    assert sent(parent) == [(Kind.TIME, 0, b""), (Kind.TIME, 1, b"")]


def test_a_log_record_travels_without_its_arguments(parent):
    record = logging.LogRecord("name", logging.INFO, "path", 3, "%.1s\udc80", (threading.Lock(),), None)
    child_main.LogForwarder(parent).emit(record)

    ((kind, _, body),) = sent(parent)
    copy, text = pickle.loads(body)
    assert (kind, text, copy.getMessage()) == (Kind.LOG_RECORD, "<\\udc80\n", "<\udc80")
    assert (copy.name, copy.levelno, copy.created) == ("name", logging.INFO, record.created)


@pytest.fixture
def child(monkeypatch):
    system = Part(environ={}, sep="/", path=os.path, getpid=lambda: 7, chdir=mock.Mock())
    hosted, outgoing = mock.Mock(**{"running.return_value": []}), SimpleQueue()
    for name, value in {"os": system, "Hosted": lambda *_: hosted, "NOTES": Part()}.items():
        monkeypatch.setattr(child_main, name, value)

    def send(kind, number=0, body=b""):
        outgoing.put((kind, number, pickle.loads(body)))

    def ask(number, method):
        call = encode(Kind.CALL, number, pickle.dumps(("call", (TARGET, method))))
        server._read(io.BytesIO(call))

    server = child_main.Server(Part(send=send, now_ms=None))
    return Part(server=server, hosted=hosted, os=system, ask=ask, answer=lambda: outgoing.get(timeout=PATIENCE_S))


def test_a_stop_waits_for_its_start_but_no_other_call_does_and_a_fault_is_planned_at_once(child):
    def call(_, method):
        assert method != "start" or may_start.wait(PATIENCE_S)
        return threading.current_thread() is threading.main_thread()

    may_start, child.hosted.call = threading.Event(), call
    for number, method in enumerate(["start", "stop", "fail", "delay", "drop_connection", "lag"]):
        child.ask(number, method)
    assert [child.answer()[1:] for _ in range(4)] == [(number, (number < 5, None)) for number in range(2, 6)]

    may_start.set()
    assert [child.answer()[:2] for _ in range(2)] == [(Kind.RESULT, 0), (Kind.RESULT, 1)]
    assert child.os.chdir.call_args_list == [mock.call("/")] * 2

    child.server._read(io.BytesIO(encode(Kind.RELEASE, 1) + encode(Kind.CALL, 9, b"junk")))
    assert (child.hosted.release.call_args, type(child.answer()[2][1])) == (mock.call(1), pickle.UnpicklingError)


class NeedsArguments(Exception):
    def __init__(self, first, second):
        super().__init__(first)


@pytest.mark.parametrize(
    ("error", "kind", "text", "has_traceback"),
    [
        (ValueError("x"), ValueError, "x", False),
        (KeyError("x"), KeyError, "x", True),
        (NeedsArguments("x", 2), RuntimeError, "in the broker's process:\nTraceback", False),
        (OSError(98, "taken by process 8 (a)"), OSError, "taken by process 8 (a)", False),
        (OSError(98, "taken by process 7 (a)"), OSError, "98] taken by process 7 (another test broker of", False),
    ],
)
def test_an_error_arrives_with_what_helps_the_test(child, error, kind, text, has_traceback):
    child.hosted.call.side_effect = error
    child.ask(1, "start")

    result, arrived = child.answer()[2]
    assert (result, type(arrived), text in str(arrived)) == (None, kind, True)
    assert hasattr(arrived, "__notes__") == has_traceback


@pytest.mark.parametrize(("level", "adopted"), [(0, logging.DEBUG), (5, 5), (logging.ERROR, logging.INFO)])
def test_a_broker_starts_in_the_tests_surroundings(child, monkeypatch, tmp_path, level, adopted):
    logger, temporary = mock.Mock(), Part(gettempdir=lambda: temporary.tempdir or "[usual]")
    monkeypatch.setattr(child_main, "logging", Part(getLogger={"walrusmq": logger}.get, DEBUG=10, INFO=20))
    monkeypatch.setattr(child_main, "tempfile", temporary)
    child.os.environ |= {"SYSTEMROOT": "r", "GONE": "", "A": "old"}

    for folder in (tmp_path, tmp_path, tmp_path / "missing"):
        child.server._adopt(InheritedState({"A": 1, "B": "2"}, "work", str(folder), level))
    patterns = [child.answer()[2] for _ in range(2)]
    child.ask(1, "start")

    assert (child.answer()[0], child.os.chdir.call_args) == (Kind.RESULT, mock.call("work"))
    assert (child.os.environ, logger.setLevel.call_args) == (
        {"SYSTEMROOT": "r", "A": "1", "B": "2"},
        mock.call(adopted),
    )
    assert patterns == [os.path.join(each, child_main.FOLDER_PREFIX + "*") for each in (tmp_path, "[[]usual]")]
