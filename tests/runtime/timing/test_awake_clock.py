"""The awake clock leaves out the time in which its process didn't run."""

import asyncio

import pytest
from support.timing.clocks import StoppedClock

from walrusmq.runtime.timing.awake_clock import MAX_STEP_S, AwakeClock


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
