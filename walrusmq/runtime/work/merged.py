"""Lets many tasks share one request."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable

from walrusmq.runtime.work.tasks import shielded


class Merged[Q, A]:
    """Calls ``ask`` once for all questions that come up while the event loop has other work ready."""

    def __init__(self, ask: Callable[[list[Q]], Awaitable[A]]) -> None:
        self._ask = ask
        self._questions: list[Q] = []
        self._round: asyncio.Task[A] | None = None

    async def get(self, questions: Iterable[Q]) -> A:
        """The answer to these questions, and to those of other tasks."""
        self._questions += questions
        if self._round is None:
            self._round = asyncio.create_task(self._gather_and_ask())
        return await shielded(self._round)

    async def _gather_and_ask(self) -> A:
        count = -1
        while count < len(self._questions):
            count = len(self._questions)
            await asyncio.sleep(0)

        questions = self._questions
        self._questions = []
        self._round = None
        return await self._ask(questions)
