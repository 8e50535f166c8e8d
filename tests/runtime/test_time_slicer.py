"""Long-running work yields, and only one slice of it runs per event loop iteration."""

from __future__ import annotations

import asyncio
from collections.abc import Generator
from itertools import count

import pytest

from walrusmq.runtime import time_slicer
from walrusmq.runtime.time_slicer import TimeSlicer


@pytest.fixture(autouse=True)
def _each_step_takes_a_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    seconds = count()
    monkeypatch.setattr(time_slicer, "perf_counter", lambda: next(seconds))


def test_only_one_slice_of_work_runs_per_loop_iteration() -> None:
    done: list[str] = []

    async def work(name: str, shared: TimeSlicer) -> None:
        async for number in shared.each(range(3)):
            done.append(f"{name}{number}")

    async def scenario() -> None:
        shared = TimeSlicer()
        everything = asyncio.gather(*(work(name, shared) for name in "abc"))
        while not everything.done():
            before = len(done)
            await asyncio.sleep(0)
            assert len(done) - before <= (3 if before < 3 else 1), "the first step is taken at once"

    asyncio.run(scenario())
    assert done == ["a0", "b0", "c0", "a1", "b1", "c1", "a2", "b2", "c2"]


def test_cancelled_work_does_not_block_other_work() -> None:
    async def scenario() -> None:
        shared = TimeSlicer()
        given_up, other = (asyncio.create_task(shared.next()) for _ in range(2))
        await asyncio.sleep(0)
        given_up.cancel()
        async with asyncio.timeout(5):
            await other

    asyncio.run(scenario())


def test_a_generator_runs_to_completion_and_returns_its_result() -> None:
    def steps() -> Generator[None, None, str]:
        yield
        yield
        return "result"

    assert asyncio.run(TimeSlicer().run(steps())) == "result"
