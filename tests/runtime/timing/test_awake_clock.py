"""The awake clock leaves out the time in which its process didn't run."""

import asyncio

import pytest
from support.timing.clocks import StoppedClock

from walrusmq.runtime.timing.awake_clock import MAX_STEP_S, PULSE_S, AwakeClock


async def test_only_one_step_of_a_pause_counts_while_the_clock_is_started():
    real = StoppedClock()
    awake = AwakeClock(real.monotonic)
    began_s = awake.monotonic()
    real.seconds += 10
    awake.start()
    real.seconds += 3_600
    assert awake.monotonic() - began_s == pytest.approx(10 + MAX_STEP_S)
    real.seconds += 0.1
    assert awake.monotonic() - began_s == pytest.approx(10.1 + MAX_STEP_S)
    awake.stop()
    real.seconds += 10
    assert awake.paused_s() == pytest.approx(3_600 - MAX_STEP_S)


async def test_a_timeout_outlasts_a_pause_and_expires_later(virtual_time):
    awake, iterations = AwakeClock(asyncio.get_running_loop().time, max_step_s=0.005), 0

    async def wait() -> None:
        nonlocal iterations
        async with awake.timeout(0.1):
            virtual_time.block(0.15)
            while True:
                await asyncio.sleep(0.005)
                awake.monotonic()
                iterations += 1

    with pytest.raises(TimeoutError):
        await wait()
    assert iterations >= 3


@pytest.mark.parametrize(
    ("pause_s", "progress_until_s", "end_s"),
    [(0, 0, 10), (4, 0, 14), (0, 3, 13), (4, 8, 22), (0, 99, 70)],
)
async def test_pauses_and_progress_extend_a_timeout_by_their_length(virtual_time, pause_s, progress_until_s, end_s):
    awake = AwakeClock(asyncio.get_running_loop().time)
    awake.start()
    virtual_time.block(100)
    began_s = awake.monotonic()

    with pytest.raises(TimeoutError):  # noqa: PT012
        async with awake.timeout(10, lambda: min(awake.monotonic(), began_s + progress_until_s)):
            virtual_time.block(pause_s + MAX_STEP_S)
            await asyncio.sleep(999)

    assert virtual_time.elapsed_s - 100 == pytest.approx(end_s)
    awake.stop()


async def test_a_lag_is_usual_once_three_of_the_last_eight_pulses_have_had_it(virtual_time):
    awake = AwakeClock(asyncio.get_running_loop().time)
    awake.start()
    lags_s = []
    for _ in range(3):
        virtual_time.block(1.25)
        await asyncio.sleep(0.25)
        lags_s.append(awake.usual_lag_s)

    await asyncio.sleep(2)
    assert [*lags_s, awake.usual_lag_s] == [0, 0, 1.25 - PULSE_S, 0]

    awake.stop()
    await asyncio.sleep(1)
    paused_s = awake.paused_s()
    virtual_time.block(9)
    assert awake.paused_s() == paused_s
