"""A store's threads and timers, run step by step on the test's thread, so that a seed replays an interleaving."""

import asyncio
import random
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from queue import SimpleQueue
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from walrusmq.runtime.timing.time_slicer import TimeSlicer
from walrusmq.runtime.work import background
from walrusmq.segments.leader import append_queue
from walrusmq.segments.sync import commit, journal

MAX_STEPS = 20_000
"""A wait that takes more steps counts as a hang."""


class _WouldBlock(Exception):
    """The commit thread has nothing to do."""


class _Queue(SimpleQueue[Any]):
    def get(self, block: bool = True, timeout: float | None = None) -> Any:
        if block and self.empty():
            raise _WouldBlock
        return super().get(block=False)


class SteppedThreads:
    """Create it on the event loop, before the store. The loop's time only advances in `step`."""

    def __init__(self, patch: pytest.MonkeyPatch, chance: random.Random) -> None:
        self._chance = chance
        self._steps: list[Callable[[], None]] = []
        self._now_s = 0.0
        patch.setattr("concurrent.futures.ThreadPoolExecutor", self._executor)
        patch.setattr(commit, "threading", SimpleNamespace(Thread=self._commit_thread))
        patch.setattr(commit, "SimpleQueue", _Queue)
        patch.setattr(background, "SHARE_S", 3600)
        patch.setattr(append_queue, "MAX_THREADS", 1)
        patch.setattr(journal.system, "max_sync_threads", 1)  # or a sync that seems slow would start a pool
        patch.setattr("walrusmq.segments.store.TimeSlicer", lambda clock: TimeSlicer(self._pass_time))
        patch.setattr(asyncio.get_running_loop(), "time", lambda: self._now_s)

    async def step(self) -> None:
        """Let each thread work or stall, by chance. Then give the loop one iteration."""
        for step in self._chance.sample(self._steps, len(self._steps)):
            if self._chance.random() < 0.3:
                step()
        self._pass_time()
        await asyncio.sleep(0)

    async def until(self, condition: Callable[[], object], what: str) -> None:
        """Step until the condition holds."""
        for _ in range(MAX_STEPS):
            if condition():
                return
            await self.step()
        raise AssertionError(f"{what} hangs")

    def _pass_time(self) -> float:
        self._now_s += self._chance.choice([0, 0, 0.001, 0.001, 0.006])
        return self._now_s

    def _executor(self, *_: object, **__: object) -> SimpleNamespace:
        jobs: deque[tuple[Future[Any], Callable[..., Any], tuple[Any, ...]]] = deque()

        def submit(work: Callable[..., Any], *arguments: Any) -> Future[Any]:
            jobs.append((Future(), work, arguments))
            return jobs[-1][0]

        def step() -> None:
            if not jobs:
                return
            future, work, arguments = jobs.popleft()
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(work(*arguments))
                except Exception as error:
                    future.set_exception(error)

        self._steps.append(step)
        return SimpleNamespace(submit=submit, shutdown=lambda wait: self._steps.remove(step))

    def _commit_thread(self, target: Callable[[], None], **_: object) -> Mock:
        def step() -> None:
            with suppress(_WouldBlock):
                target()
                self._steps.remove(step)

        self._steps.append(step)
        return Mock()
