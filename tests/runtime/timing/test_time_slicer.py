"""Long-running work yields, and only one slice of it runs per event loop iteration."""

import asyncio
from collections.abc import Generator
from itertools import count

from support.waiting import PATIENCE_S

from walrusmq.runtime.timing.time_slicer import SLICE_S, TimeSlicer, preferred


async def test_only_one_slice_of_work_runs_per_loop_iteration() -> None:
    done: list[str] = []

    async def work(name: str, shared: TimeSlicer) -> None:
        async for number in shared.each(range(3)):
            done.append(f"{name}{number}")

    async def scenario() -> None:
        shared = TimeSlicer(count().__next__)
        everything = asyncio.gather(*(work(name, shared) for name in "abc"))
        while not everything.done():
            before = len(done)
            await asyncio.sleep(0)
            assert len(done) - before <= (3 if before < 3 else 1), "the first step is taken at once"

    await scenario()
    assert done == ["a0", "b0", "c0", "a1", "b1", "c1", "a2", "b2", "c2"]


async def test_cancelled_work_does_not_block_other_work() -> None:
    shared = TimeSlicer(count().__next__)
    given_up, other = (asyncio.create_task(shared.next()) for _ in range(2))
    await asyncio.sleep(0)
    given_up.cancel()
    async with asyncio.timeout(PATIENCE_S):
        await other


async def test_a_generator_runs_to_completion_and_returns_its_result() -> None:
    def steps() -> Generator[None, None, str]:
        yield
        yield
        return "result"

    assert await TimeSlicer(count().__next__).run(steps()) == "result"


async def test_all_queued_work_shares_one_budget_and_callbacks_dont_wait_for_every_coroutine() -> None:
    done: list[str] = []
    slicer = TimeSlicer(lambda: len(done) / 1024)

    async def request() -> None:
        await slicer.next()
        async for _ in slicer.each(range(10)):
            done.append("request")

    def step() -> bool:
        done.append("step")
        return done.count("step") < 20

    requests = [asyncio.create_task(request()) for _ in range(50)]
    await asyncio.sleep(0)
    slicer.work_off(step)
    for _ in range(20):
        slicer.schedule(lambda: done.append("callback"))
    while len(done) < 540:
        before = len(done)
        await asyncio.sleep(0)
        assert len(done) - before <= SLICE_S * 1024 + 1
    await asyncio.gather(*requests)
    assert set(done[100:]) == {"request"}


async def test_a_task_that_outlives_preferred_work_waits_for_its_turn_again() -> None:
    slicer = TimeSlicer(count().__next__)
    order = []

    async def work(name: str) -> None:
        await slicer.next()
        order.append(name)

    earlier = [asyncio.create_task(work("earlier")) for _ in range(3)]
    with preferred():
        background = asyncio.create_task(work("background"))
    await asyncio.gather(*earlier, background)

    assert order[-1] == "background"
