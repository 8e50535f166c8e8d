"""Deadlines for waiting requests, and the one timer that all groups share."""

import asyncio
from collections.abc import Callable
from unittest.mock import Mock

import pytest
from support.clients.offline import elapsed_s, in_client_time
from support.waiting import until

from walrusmq.runtime.timing.time_slicer import SLICE_S, TimeSlicer
from walrusmq.runtime.timing.waits import (
    ALARM_GRAIN_MS,
    DEADLINE_GRAIN_S,
    MIN_TO_CLEAR,
    Alarms,
    Deadlines,
    DeadlineTimer,
    Deferred,
    wake,
)


def test_a_wait_expires_once_its_deadline_has_passed_and_not_before() -> None:
    deadlines, expired = Deadlines(), []
    deadlines.add("a", 1.0, lambda: expired.append("a"))
    deadlines.expire(0.99)
    assert expired == []
    deadlines.expire(1.0 + DEADLINE_GRAIN_S)
    deadlines.expire(2.0)
    assert expired == ["a"]


def test_a_removed_wait_never_expires_and_leaves_nothing_behind() -> None:
    deadlines, expired = Deadlines(), []
    bucket = deadlines.add("a", 1.0, lambda: expired.append("a"))
    deadlines.remove("a", bucket)
    deadlines.expire(5.0)
    assert expired == []
    assert deadlines._buckets == {}


def test_earlier_deadlines_expire_first() -> None:
    deadlines, expired = Deadlines(), []
    deadlines.add("late", 3.0, lambda: expired.append("late"))
    deadlines.add("early", 1.0, lambda: expired.append("early"))
    deadlines.expire(10.0)
    assert expired == ["early", "late"]


def test_expire_all_includes_waits_that_its_callbacks_add() -> None:
    deadlines, expired = Deadlines(), []
    deadlines.add("a", 9.0, lambda: deadlines.add("b", 99.0, lambda: expired.append("b")) and None)
    deadlines.expire_all()
    assert expired == ["b"]


class Bench:
    """Alarms on a manual clock. The event loop's timers still use real time."""

    def __init__(self) -> None:
        self.now_ms = 1_000_000
        self.rung: list[str] = []
        self.on_ring: Callable[[str], None] = lambda group_id: None
        self.slicer = TimeSlicer(lambda: 0.0)
        self.alarms = Alarms(lambda: self.now_ms, self._ring, self.slicer)

    def _ring(self, group_id: str, now_ms: int) -> None:
        assert now_ms == self.now_ms
        self.rung.append(group_id)
        self.on_ring(group_id)


async def test_alarms_ring_in_deadline_order() -> None:
    bench = Bench()
    for group_id, after_ms in (("late", 3), ("soon", 1), ("later", 10_000), ("now", 0)):
        bench.alarms.arm(group_id, bench.now_ms + after_ms)
    bench.now_ms += 5
    await until(lambda: len(bench.rung) == 3)
    assert bench.rung == ["now", "soon", "late"]
    bench.alarms.stop()


async def test_deadlines_near_each_other_ring_together(monkeypatch: pytest.MonkeyPatch) -> None:
    loop = asyncio.get_running_loop()
    bench = Bench()
    for number in range(1, ALARM_GRAIN_MS + 1):
        bench.alarms.arm(f"g{number}", bench.now_ms + number)
    timers: list[float] = []
    monkeypatch.setattr(loop, "call_later", lambda delay_s, *_: timers.append(delay_s))
    bench.alarms._time_is_up()
    assert bench.rung == [], "never early"
    assert timers == [ALARM_GRAIN_MS / 1000]
    bench.now_ms += ALARM_GRAIN_MS
    bench.alarms._time_is_up()
    assert len(bench.rung) == ALARM_GRAIN_MS


async def test_many_simultaneous_alarms_are_spread_over_several_iterations() -> None:
    bench = Bench()
    bench.slicer.clock = lambda: len(bench.rung) * SLICE_S
    for number in range(3):
        bench.alarms.arm(f"g{number}", bench.now_ms)
    bench.alarms._time_is_up()
    assert len(bench.rung) < 3
    await until(lambda: len(bench.rung) == 3)


async def test_only_the_earliest_deadline_of_a_group_rings() -> None:
    bench = Bench()
    for after_ms in (3, 1, 2):
        bench.alarms.arm("g", bench.now_ms + after_ms)
    bench.alarms.arm("last", bench.now_ms + 4)
    bench.now_ms += 5
    await until(lambda: "last" in bench.rung)
    assert bench.rung == ["g", "last"]
    bench.alarms.stop()


async def test_a_callback_can_arm_the_next_alarm() -> None:
    bench = Bench()

    def again(group_id: str) -> None:
        if len(bench.rung) < 3:
            bench.now_ms += 1
            bench.alarms.arm(group_id, bench.now_ms)

    bench.on_ring = again
    bench.alarms.arm("g", bench.now_ms)
    await until(lambda: len(bench.rung) == 3)
    bench.alarms.stop()


async def test_a_group_that_fails_does_not_keep_the_others_from_ringing() -> None:
    bench = Bench()
    faults: list[object] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: faults.append(context["exception"]))

    def fail(group_id: str) -> None:
        if group_id == "bad":
            raise ValueError(group_id)

    bench.on_ring = fail
    bench.alarms.arm("bad", bench.now_ms)
    bench.alarms.arm("good", bench.now_ms)
    await until(lambda: bench.rung == ["bad", "good"])
    assert len(faults) == 1
    bench.alarms.stop()


@pytest.mark.parametrize("ending", ["forget", "stop"])
async def test_a_forgotten_or_stopped_alarm_does_not_ring(virtual_time, ending: str) -> None:
    bench = Bench()
    bench.alarms.arm("g", bench.now_ms)
    if ending == "forget":
        bench.alarms.forget("g")
        bench.alarms.arm("last", bench.now_ms)
        await until(lambda: bench.rung)
        assert bench.rung == ["last"]
    else:
        bench.alarms.stop()
        bench.alarms.arm("g", bench.now_ms)
        await asyncio.sleep(0.02)
        assert bench.rung == []
    bench.alarms.stop()


async def test_groups_that_come_and_go_leave_nothing_behind(monkeypatch: pytest.MonkeyPatch) -> None:
    bench = Bench()
    for number in range(10 * MIN_TO_CLEAR):
        bench.alarms.arm(f"g{number}", bench.now_ms + 1_000_000 - number)
        bench.alarms.forget(f"g{number}")
    for number in range(10 * MIN_TO_CLEAR):
        bench.alarms.arm("stays", bench.now_ms + 1_000_000 - number)
    assert len(bench.alarms._heap) <= MIN_TO_CLEAR + 2
    bench.now_ms += 1_000_000
    bench.alarms._time_is_up()
    assert bench.rung == ["stays"]
    bench.alarms.stop()


def test_deadlines_ask_to_be_watched_only_while_they_have_waits():
    asked = []
    deadlines = Deadlines(when_needed=lambda: asked.append(deadlines.has_waits))
    assert not asked
    deadlines.add("first", 1.0, lambda: None)
    deadlines.expire(2.0)
    assert not deadlines.has_waits
    deadlines.remove("second", deadlines.add("second", 3.0, lambda: None))
    deadlines.expire(2.5)
    assert not deadlines.has_waits
    assert asked == [True, True]


@in_client_time
async def test_the_timer_ends_each_wait_within_two_grains_and_runs_only_while_there_are_any() -> None:
    def add(name: str, at_s: float) -> int:
        return timer.deadlines.add(name, at_s, lambda: ended.append((name, elapsed_s())))

    ended, clock = [], Mock(side_effect=lambda: elapsed_s() + 0.01)
    timer = DeadlineTimer(clock)
    buckets = [add("a", 0.15), add("removed", 0.15), add("b", 0.35)]
    timer.deadlines.remove("removed", buckets[1])
    await asyncio.sleep(1)
    timer.deadlines.remove("a", buckets[0])

    add("stopped", 5)
    timer.stop()
    await asyncio.sleep(1)
    assert (ended, clock.call_count) == ([("a", 0.2), ("b", 0.4), ("stopped", 1)], 4)


@in_client_time
async def test_a_deferred_response_is_the_first_one_whenever_it_is_asked_for() -> None:
    awaited, called, heard = Deferred(), Deferred(), []
    waiting = asyncio.create_task(awaited.wait())
    called.when_done(heard.append)
    await asyncio.sleep(1)

    for answer in ("first", "second"):
        awaited.resolve(answer)
        called.resolve(answer)
    called.when_done(heard.append)
    assert [await waiting, await called.wait(), *heard] == ["first"] * 4

    waiter = asyncio.get_running_loop().create_future()
    for each in (None, waiter, waiter):
        wake(each)
    assert waiter.done()
