"""The background threads for file work."""

import asyncio
import errno
import logging
import threading
import time
from functools import partial
from types import SimpleNamespace

import pytest
from support.waiting import PROCESS_PATIENCE_S, until

from walrusmq.runtime.timing import clocks
from walrusmq.runtime.work import background
from walrusmq.runtime.work import background as background_module
from walrusmq.runtime.work.background import Background, BackgroundPool, FairThreads
from walrusmq.segments.removals import Removals

GREEDY, ANOTHER = (1, 1), (1, 2)


def broken() -> None:
    raise OSError("no such luck")


async def test_work_is_done_in_order_on_one_thread() -> None:
    background = Background("test")
    done: list[tuple[int, str]] = []
    futures = [
        background.run(lambda number=number: done.append((number, threading.current_thread().name)))
        for number in range(10)
    ]
    for future in futures:
        await future
    assert [number for number, _ in done] == list(range(10))
    assert len({name for _, name in done}) == 1
    await background.stop()


async def test_results_and_errors_reach_the_caller() -> None:
    background = Background("test")
    assert await background.run(lambda: 42) == 42
    with pytest.raises(OSError, match="no such luck"):
        await background.run(broken)
    await background.stop()


async def test_jobs_that_have_gathered_share_one_wake_up_and_a_cancelled_one_is_dropped(monkeypatch) -> None:
    background, gate, done = Background("test"), threading.Event(), []
    loop = asyncio.get_running_loop()
    wake_ups, wake = [], loop.call_soon_threadsafe
    monkeypatch.setattr(loop, "call_soon_threadsafe", lambda *call: wake_ups.append(wake(*call)))
    background.run(partial(gate.wait, PROCESS_PATIENCE_S))
    futures = [background.run(partial(done.append, number)) for number in range(10)]
    futures[3].cancel()
    has_ended = threading.Event()
    background.run(has_ended.set)
    gate.set()
    assert has_ended.wait(PROCESS_PATIENCE_S)
    assert len(wake_ups) == 1
    await futures[-1]
    assert done == [0, 1, 2, 4, 5, 6, 7, 8, 9]
    await background.stop()


async def test_a_failure_in_unawaited_work_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    background = Background("test")
    with caplog.at_level(logging.WARNING, logger="walrusmq.segments"):
        background.start("removing something", broken)
        await background.stop()
    assert caplog.messages == ["removing something failed: no such luck"]


async def test_a_stop_waits_for_all_work_and_leaves_no_thread() -> None:
    threads = set(threading.enumerate())
    background = Background("test")
    await background.stop()
    done: list[int] = []
    for number in range(50):
        background.start("counting", lambda number=number: done.append(number))  # type: ignore[misc]
    await background.stop()
    assert done == list(range(50))
    assert set(threading.enumerate()) <= threads


async def test_a_full_disk_does_not_flood_the_log(caplog) -> None:
    def write(path):
        raise OSError(errno.ENOSPC, "No space left on device", path)

    caplog.set_level(logging.INFO)
    background = Background("test-files")
    for number in range(50):
        background.start(f"writing {number}", partial(write, str(number)))
    await background.stop()
    assert [each.split(":")[0] for each in caplog.messages[:-1]] == ["writing 0 failed", "writing 1 failed"]
    assert caplog.messages[-1] == "48 more failed jobs in the last 10 s: No space left on device (48)"


async def test_removals_wait_for_their_delay_or_for_the_stop() -> None:
    background = BackgroundPool("test-files", 1)
    removals = Removals(background)
    done: list[str] = []
    removals.add("later", partial(done.append, "later"), 3_600_000)
    removals.add("soon", partial(done.append, "soon"), 1)
    removals.add("at once", partial(done.append, "at once"), 0)
    await until(lambda: len(done) == 2)
    assert done == ["at once", "soon"]
    await background.stop()
    await removals.stop()
    assert done == ["at once", "soon", "later"]


async def test_a_busy_client_does_not_block_others() -> None:
    threads, gate, outcomes = FairThreads("test", 2), threading.Event(), asyncio.Queue[object]()
    for _ in range(5):
        threads.run(GREEDY, partial(gate.wait, PROCESS_PATIENCE_S), outcomes.put_nowait)
    threads.run(ANOTHER, lambda: "quick", outcomes.put_nowait)
    assert await asyncio.wait_for(outcomes.get(), PROCESS_PATIENCE_S) == "quick"
    gate.set()
    assert [await asyncio.wait_for(outcomes.get(), PROCESS_PATIENCE_S) for _ in range(5)] == [True] * 5
    threads.stop()


async def test_the_client_with_the_least_thread_time_goes_next(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(background_module, "SHARE_S", 0.001)
    monkeypatch.setattr(background_module, "PERIOD_S", 3600)
    threads, gate, outcomes = FairThreads("test", 1), threading.Event(), asyncio.Queue[object]()
    threads.run(GREEDY, partial(time.sleep, 0.01), outcomes.put_nowait)
    for _ in range(2):
        threads.run(GREEDY, partial(gate.wait, PROCESS_PATIENCE_S), outcomes.put_nowait)
    assert await asyncio.wait_for(outcomes.get(), PROCESS_PATIENCE_S) is None
    threads.run(ANOTHER, lambda: "quick", outcomes.put_nowait)
    gate.set()
    assert [await asyncio.wait_for(outcomes.get(), PROCESS_PATIENCE_S) for _ in range(3)] == [True, "quick", True]
    threads.stop()


async def test_an_exception_on_a_shared_thread_is_delivered_and_later_work_still_runs() -> None:
    threads, outcomes = FairThreads("test", 1), asyncio.Queue[object]()
    for work in (broken, lambda: "done"):
        threads.run(GREEDY, work, outcomes.put_nowait)
    assert isinstance(await asyncio.wait_for(outcomes.get(), PROCESS_PATIENCE_S), OSError)
    assert await asyncio.wait_for(outcomes.get(), PROCESS_PATIENCE_S) == "done"
    threads.stop()


async def test_a_pool_keeps_each_keys_order_while_another_key_is_stuck() -> None:
    pool, order, may_go_on = BackgroundPool("test", 2), [], threading.Event()
    pool.of(0).run(lambda: (may_go_on.wait(60), order.append("first")))
    pool.of(2).run(lambda: order.append("second"))
    last = asyncio.create_task(pool.run(lambda: order.append("without a key")))
    await pool.of(1).run(lambda: order.append("other key"))
    may_go_on.set()
    await last
    await pool.stop()
    assert order == ["other key", "first", "second", "without a key"]


@pytest.mark.parametrize(("others_share", "busy_s"), [(0, background.BUSY_S), (1, background.SHARED_BUSY_S)])
def test_paced_work_keeps_the_gil_only_briefly_while_other_threads_have_work(monkeypatch, others_share, busy_s):
    step_s, worked_s, pauses = 0.00001, 0, []

    def slept_s():
        return len(pauses) * background.PAUSE_S

    monkeypatch.setattr(background, "time", SimpleNamespace(sleep=lambda _: pauses.append(worked_s)))
    monkeypatch.setattr(clocks, "thread_cpu_s", lambda: worked_s)
    monkeypatch.setattr(clocks, "process_cpu_s", lambda: worked_s + others_share * slept_s())
    monkeypatch.setattr(clocks, "steady_s", lambda: worked_s + slept_s())

    pace = background.Pace()
    for _ in range(1000):
        worked_s += step_s
        pace.step()
    assert pauses[-1] - pauses[-2] == pytest.approx(busy_s, abs=2 * step_s)
