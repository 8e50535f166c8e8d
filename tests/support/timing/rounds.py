"""Counts the rounds of a periodic task, so that a test can show that the task has looked, and has done nothing."""

from types import ModuleType

import pytest
from support.waiting import until


class Rounds:
    """The rounds of the tasks in a module that wait for ``aligned_delay_s`` before each."""

    def __init__(self, module: ModuleType, monkeypatch: pytest.MonkeyPatch) -> None:
        self.count = 0
        self._delay_s = module.aligned_delay_s
        monkeypatch.setattr(module, "aligned_delay_s", self._begin_round)

    async def wait_for(self, count: int) -> None:
        """Return once so many rounds have begun and ended from now on."""
        last = self.count + count + 1
        await until(lambda: self.count >= last)

    def _begin_round(self, interval_s: float) -> float:
        self.count += 1
        return self._delay_s(interval_s)
