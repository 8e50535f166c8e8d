"""The thread in which a blocking client runs its calls."""

import asyncio
import contextvars
import inspect
import random
import threading
import time
import weakref
from functools import partial
from unittest.mock import Mock

import pytest
from support.seeds import seeds
from support.waiting import eventually, until

from walrusmq.client import ClientError, Closed
from walrusmq.client.threads import client_thread
from walrusmq.client.threads.client_thread import Call, ClientThread


def test_a_finished_calls_task_is_not_freed_in_the_callers_thread() -> None:
    """Freeing a task runs a weak reference's callback, in which Python would swallow Ctrl-C."""
    freed_in = []

    async def work() -> str:
        weakref.finalize(asyncio.current_task(), lambda: freed_in.append(threading.get_ident()))
        return "done"

    thread = ClientThread.open("test")
    call = Call(work())
    try:
        assert thread.wait_for(call, contextvars.copy_context()) == "done"
    finally:
        thread.release()

    del call
    assert freed_in == [thread.ident]


@pytest.fixture
def thread():
    thread = ClientThread.open("test")
    yield thread
    thread.release()


def run(thread, work, undo=None):
    return thread.wait_for(Call(work), contextvars.copy_context(), undo)


async def fail(error):
    raise error


@pytest.mark.parametrize("error", [KeyError(), SystemExit(), KeyboardInterrupt()])
def test_a_call_gets_its_error_and_the_loop_goes_on(thread, caplog, error) -> None:
    undo = Mock()
    with pytest.raises(type(error)):
        run(thread, fail(error), undo)

    assert run(thread, asyncio.sleep(0, "next")) == "next"
    assert (undo.called, len(caplog.messages)) == (False, 0 if isinstance(error, Exception) else 1)


def test_a_call_runs_in_its_callers_context(thread) -> None:
    async def read():
        return name.get()

    name = contextvars.ContextVar("name")
    name.set("caller")
    assert run(thread, read()) == "caller"


def test_a_call_that_could_never_be_answered_raises(thread, monkeypatch) -> None:
    async def from_inside():
        run(thread, asyncio.sleep(0))

    with pytest.raises(ClientError, match="can't wait for its own client"):
        run(thread, from_inside())
    with pytest.raises(Closed, match="is closed"):
        run(thread, fail(asyncio.CancelledError()))

    work = asyncio.sleep(0)
    with monkeypatch.context() as patch, pytest.raises(Closed, match="forked"):  # noqa: PT012
        patch.setattr("os.getpid", lambda: 0)
        run(thread, work)
    assert inspect.getcoroutinestate(work) == inspect.CORO_CLOSED


class Interrupted:
    """A call's lock, whose wait ends with Ctrl-C once the condition holds."""

    def __init__(self, condition):
        self._condition = condition

    def acquire(self):
        eventually(self._condition)
        raise KeyboardInterrupt

    def release(self):
        """Nobody waits any more."""


@pytest.mark.parametrize("has_undo", [False, True])
@pytest.mark.parametrize("has_succeeded", [False, True])
def test_ctrl_c_cancels_a_call_or_undoes_it(thread, has_undo, has_succeeded) -> None:
    undo = Mock()
    call = Call(asyncio.sleep(0 if has_succeeded else 99))
    call.ended = Interrupted(lambda: call.has_result if has_succeeded else call.task)
    with pytest.raises(KeyboardInterrupt):
        thread.wait_for(call, contextvars.copy_context(), undo if has_undo else None)

    run(thread, asyncio.sleep(0))
    assert (call.task.cancelled(), undo.call_count) == (not has_succeeded, has_undo and has_succeeded)


def test_a_release_lets_tasks_and_generators_end_and_then_refuses_calls() -> None:
    async def generate():
        try:
            yield
        finally:
            ended.append("generator")

    async def linger():
        await until(lambda: len(asyncio.all_tasks()) > 1 and has_left.is_set())
        ended.append("task")

    async def leave_behind():
        await anext(generator)
        return asyncio.create_task(linger())

    ended = []
    has_left = threading.Event()
    generator = generate()
    thread = ClientThread.open("test")
    run(thread, leave_behind())
    has_left.set()

    thread.release()
    assert (ended, thread.loop.is_closed()) == (["task", "generator"], True)

    work = asyncio.sleep(0)
    with pytest.raises(Closed):
        run(thread, work)
    assert inspect.getcoroutinestate(work) == inspect.CORO_CLOSED


def test_a_loop_that_stops_wakes_its_callers() -> None:
    async def stop():
        asyncio.get_running_loop().stop()
        await asyncio.Future()

    thread = ClientThread.open("test")
    call = Call(stop())
    with pytest.raises(Closed):
        thread.wait_for(call, contextvars.copy_context())

    call.task._log_destroy_pending = False
    thread.release()


def test_clients_share_the_loop_that_runs_in_their_real_thread(thread, monkeypatch) -> None:
    """Under gevent, a new thread sees the running loop of the others."""
    with monkeypatch.context() as patch:
        patch.setattr(asyncio, "_get_running_loop", lambda: thread.loop)
        assert ClientThread.open("second") is thread

        patch.setattr(asyncio, "_get_running_loop", object)
        with pytest.raises(ClientError, match="under gevent"):
            ClientThread.open("beside another loop")

    thread.release()
    assert run(thread, asyncio.sleep(0, "still there")) == "still there"


@pytest.mark.parametrize("seed", seeds(1, 20))
def test_posts_that_share_a_timer_all_run_in_order_without_a_call(thread, seed) -> None:
    rng = random.Random(seed)
    ran = []
    for number in range(200):
        rng.choice((thread.post, *[thread.post_one_of_many] * 5))(partial(ran.append, number))
        if rng.random() < 0.1:  # so that posts meet the timer in each of its states
            time.sleep(rng.uniform(0, 3 * client_thread.POLL_S))

    eventually(lambda: len(ran) == 200)
    assert ran == list(range(200))


def test_a_call_and_the_loops_end_do_not_wait_for_the_timer_of_the_posts(monkeypatch) -> None:
    async def look():
        return list(ran)

    monkeypatch.setattr(client_thread, "POLL_S", 3600)
    thread = ClientThread.open("test")
    ran = []
    try:
        for number in range(2):
            thread.post_one_of_many(partial(ran.append, number))
            assert run(thread, look()) == list(range(number + 1))
        thread.post_one_of_many(partial(ran.append, 2))
    finally:
        thread.release()

    thread.post_one_of_many(partial(ran.append, 3))
    assert ran == [0, 1, 2, 3]
