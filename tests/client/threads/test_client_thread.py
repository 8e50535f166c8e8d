"""The thread in which a blocking client runs its calls."""

from __future__ import annotations

import asyncio
import contextvars
import threading
import weakref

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
