"""Periodic work survives its failures, and concurrent callers share one run of the same work."""

import asyncio
import logging
from unittest.mock import patch

import pytest
from support.timing.virtual_time import with_skipped_waits
from support.waiting import PATIENCE_S, until

from walrusmq.runtime.work.tasks import SharedWork, Tasks, aligned_delay_s, first_of


class Work:
    """Counts its runs, and finishes when the test allows it."""

    def __init__(self, error: Exception | None = None) -> None:
        self.begun = 0
        self.may_end = asyncio.Event()
        self._error = error

    async def __call__(self) -> int:
        self.begun += 1
        await self.may_end.wait()
        if self._error is not None:
            raise self._error
        return self.begun


async def test_concurrent_callers_share_a_result_and_a_later_one_gets_a_new_one() -> None:
    shared, work = SharedWork(), Work()
    asking = [asyncio.create_task(shared.outcome("a", work)) for _ in range(5)]
    await asyncio.sleep(0)
    other = asyncio.create_task(shared.outcome("b", work))
    await until(lambda: work.begun == 2)
    work.may_end.set()
    assert len(set(await asyncio.gather(*asking))) == 1
    await other
    assert await shared.outcome("a", work) == 3


async def test_cancelling_one_caller_does_not_affect_the_others(virtual_time) -> None:
    shared, work = SharedWork(), Work()
    impatient = asyncio.create_task(shared.outcome("a", work))
    patient = asyncio.create_task(shared.outcome("a", work))
    await asyncio.sleep(0.001)
    impatient.cancel()
    with pytest.raises(asyncio.CancelledError):
        await impatient
    work.may_end.set()
    assert await patient == 1


async def test_a_failure_after_its_caller_was_cancelled_logs_no_traceback(caplog: pytest.LogCaptureFixture) -> None:
    shared, failing = SharedWork(), Work(ValueError("no"))
    impatient = asyncio.create_task(shared.outcome("a", failing))
    await until(lambda: failing.begun)
    impatient.cancel()
    await asyncio.wait([impatient])
    failing.may_end.set()
    with pytest.raises(ValueError, match="no"):
        await shared.outcome("a", failing)
    assert not [each for each in caplog.records if each.exc_info]


async def test_all_callers_get_the_error_and_the_next_call_starts_again() -> None:
    shared, failing = SharedWork(), Work(ValueError("no"))
    asking = [asyncio.create_task(shared.outcome("a", failing)) for _ in range(2)]
    failing.may_end.set()
    for each in asking:
        with pytest.raises(ValueError, match="no"):
            await each
    well = Work()
    well.may_end.set()
    assert await shared.outcome("a", well) == 1


@pytest.mark.parametrize("iterations", range(1, 6))
async def test_a_run_that_has_just_ended_is_not_joined(iterations: int) -> None:
    """A caller that repeats until it is content would get the old result at once, and never let the loop go on."""
    shared, work = SharedWork(), Work()
    work.may_end.set()
    first = asyncio.create_task(shared.outcome("a", work))
    for _ in range(iterations):
        await asyncio.sleep(0)
    results = [await shared.outcome("a", work) for _ in range(2)]
    assert results[0] < results[1]
    await first


async def test_periodic_work_is_repeated_after_a_failure_until_it_is_ended(caplog: pytest.LogCaptureFixture) -> None:
    tasks, runs = Tasks(logging.getLogger("test")), asyncio.Queue()

    async def work() -> None:
        runs.put_nowait(None)
        raise OSError("no room")

    tasks.every(lambda: 0, work, "the check")
    for _ in range(3):
        await asyncio.wait_for(runs.get(), PATIENCE_S)
    await tasks.end()
    assert len(tasks) == 0
    assert caplog.messages[:3] == ["the check failed; retrying at the next interval"] * 3


@pytest.mark.parametrize("interval_s", [0.01, 0.25, 1.0])
@pytest.mark.parametrize("share", [0.001, 0.3, 0.5, 0.999])
def test_a_repeating_timer_drifts_to_multiples_of_its_interval_in_small_steps(interval_s, share):
    async def pause_at(now_s):
        with patch.object(asyncio.get_running_loop(), "time", lambda: now_s):
            return aligned_delay_s(interval_s)

    async def drift():
        now_s = (1000 + share) * interval_s
        for _ in range(30):
            pause_s = await pause_at(now_s)
            assert pause_s == pytest.approx(interval_s, rel=0.11)
            now_s += pause_s
        return now_s / interval_s

    intervals = asyncio.run(drift())
    assert intervals == pytest.approx(round(intervals), abs=1e-6)


@pytest.mark.parametrize("ending", [type(None), ValueError, TimeoutError])
@with_skipped_waits
async def test_a_race_ends_like_its_first_coroutine_once_the_others_have_cleaned_up(ending):
    cleaned_at_s = []

    async def slow():
        try:
            await asyncio.sleep(60)
        finally:
            await asyncio.sleep(1)
            cleaned_at_s.append(asyncio.get_running_loop().time())

    async def quick():
        await asyncio.sleep(30 if ending is TimeoutError else 5)
        if ending is ValueError:
            raise ValueError

    race = asyncio.wait_for(first_of(slow(), quick(), slow()), 5 if ending is TimeoutError else None)
    (outcome,) = await asyncio.gather(race, return_exceptions=True)
    assert (type(outcome), cleaned_at_s) == (ending, [6, 6])
