"""What the blocking clients send when their program ends."""

import sys
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from walrusmq.client import Timeout
from walrusmq.client.threads.exit_hook import Exit


def client(*, is_forked=False, error=None):
    return Mock(_thread=SimpleNamespace(is_forked=is_forked), _loss="records are lost", _flush=Mock(side_effect=error))


@pytest.fixture
def hooks(monkeypatch):
    """The functions that Python would call at its exit."""
    hooks = []
    monkeypatch.setattr("atexit.register", hooks.append)
    return hooks


def test_each_open_client_of_this_process_is_flushed_although_others_fail(hooks, caplog):
    flushed = [client(), client(error=Timeout("late")), client(error=Timeout("late"))]
    others = [client(is_forked=True), Mock(_thread=None)]
    at_exit = Exit()
    for each in flushed + others:
        at_exit.add(each)
    assert not at_exit.has_begun

    hooks[0]()
    assert (at_exit.has_begun, [each._flush.call_count for each in flushed + others]) == (True, [1, 1, 1, 0, 0])
    assert caplog.messages == ["the program has ended, and records are lost: late"] * 2


@pytest.mark.parametrize("is_child", [False, True])
def test_a_child_that_skips_the_exit_hooks_gets_its_own_once(hooks, monkeypatch, is_child):
    finalize, signals = Mock(), Mock()
    monkeypatch.setattr("multiprocessing.util.Finalize", finalize)
    monkeypatch.setattr("multiprocessing.parent_process", lambda: object() if is_child else None)
    monkeypatch.setitem(sys.modules, "celery.signals", signals)

    at_exit = Exit()
    for _ in range(2):
        at_exit.add(own := client())

    assert [call.kwargs for call in finalize.call_args_list] == [{"exitpriority": 0}] * is_child
    (connected,) = signals.worker_process_shutdown.connect.call_args_list
    assert connected.kwargs["weak"] is False

    connected.args[0](sender="celery")
    own._flush.assert_called_once()
