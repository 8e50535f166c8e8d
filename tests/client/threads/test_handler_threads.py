"""The threads of a blocking ``process``, before and after the end of the main thread."""

import threading
from contextlib import closing

import pytest
from support.waiting import PATIENCE_S, eventually

from walrusmq.client.handlers import NoThread
from walrusmq.client.threads.user_threads import HandlerThreads


def made_by(caller, count, monkeypatch, *, is_late=True):
    monkeypatch.setattr("concurrent.futures.thread._shutdown", is_late)
    with monkeypatch.context() as patch:
        patch.setattr(threading, "current_thread", lambda: caller)
        return closing(HandlerThreads(count))


@pytest.mark.parametrize("is_late", [False, True])
def test_threads_start_as_needed_up_to_their_limit_and_end_after_the_close(is_late, monkeypatch):
    before = set(threading.enumerate())
    may_end = threading.Event()
    calls = []

    with made_by(threading.main_thread(), 3, monkeypatch, is_late=is_late) as threads:
        for count in 1, 2, 3, 3:
            calls.append(threads.submit(lambda: may_end.wait(PATIENCE_S)))
            started = set(threading.enumerate()) - before
            assert len(started) == count

    assert threads.calls == set(calls)
    assert {thread.daemon for thread in started} == {is_late}

    may_end.set()
    for thread in started:
        thread.join(PATIENCE_S)
        assert not thread.is_alive()
    assert ([call.result(0) for call in calls], threads.calls) == ([True] * 4, set())


def test_the_close_waits_for_idle_threads():
    with closing(HandlerThreads(1)) as threads:
        thread = threads.submit(threading.current_thread).result(PATIENCE_S)
        eventually(lambda: not threads.calls)

    assert not thread.is_alive()


def test_a_late_thread_outlives_any_error_and_is_used_again(monkeypatch):
    def leave():
        raise SystemExit

    before = set(threading.enumerate())
    with made_by(threading.main_thread(), 3, monkeypatch) as threads:
        for _ in range(2):
            call = threads.submit(leave)
            assert not call.cancel()
            assert isinstance(call.exception(PATIENCE_S), SystemExit)
            eventually(lambda: not threads.calls)

        assert len(set(threading.enumerate()) - before) == 1


def test_a_daemon_gets_late_threads_only_while_another_thread_keeps_the_program_alive(monkeypatch):
    caller = threading.Thread(daemon=True)
    alive = [threading.main_thread(), caller, threading.Thread(daemon=False)]

    with made_by(caller, 1, monkeypatch) as threads, monkeypatch.context() as patch:
        patch.setattr(threading, "enumerate", lambda: alive)
        assert threads.submit(int).result(PATIENCE_S) == 0

        alive.pop()
        with pytest.raises(NoThread, match="the program is exiting"):
            threads.submit(int)


@pytest.mark.parametrize("is_late", [False, True])
def test_a_process_that_is_out_of_threads_says_so_after_one_try(is_late, monkeypatch):
    tries = []

    def refuse(thread):
        tries.append(thread)
        raise RuntimeError("can't start new thread")

    with made_by(threading.main_thread(), 1, monkeypatch, is_late=is_late) as threads, monkeypatch.context() as patch:
        patch.setattr(threading.Thread, "start", refuse)
        with pytest.raises(NoThread, match="will come again: can't start new thread"):
            threads.submit(int)

    assert (len(tries), threads.calls) == (1, set())
