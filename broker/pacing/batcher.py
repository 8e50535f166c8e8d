"""Combines the items of many concurrent callers into a few batched requests."""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from walrusmq.runtime.work.tasks import start_task

MAX_IN_FLIGHT = 4
"""The default limit on batches in flight. Further calls wait, and so make the next batch larger."""


class Batcher[Item, Outcome]:
    """Sends the items from one event loop iteration as a batch. If all callers are cancelled, so are the batches."""

    def __init__(
        self,
        send: Callable[[list[Item]], Awaitable[Sequence[Outcome]]],
        max_items: int,
        max_in_flight: int | None = None,
    ) -> None:
        """``send`` returns an outcome for each item. If it raises an error, each caller gets that."""
        self._send = send
        self._max_items = max_items
        self._max_in_flight = max_in_flight or MAX_IN_FLIGHT
        self._waiting: deque[tuple[Item, asyncio.Future[Outcome]]] = deque()
        self._senders: set[asyncio.Task[None]] = set()
        self._callers = 0
        self._is_due = False

    async def call(self, item: Item) -> Outcome:
        """Send the item with the next batch, and return its outcome."""
        outcome: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        self._waiting.append((item, outcome))
        self._send_soon()
        self._callers += 1
        try:
            return await outcome
        finally:
            self._callers -= 1
            if not self._callers and outcome.cancelled():
                self._waiting.clear()
                for sender in self._senders:
                    sender.cancel()

    def _send_soon(self) -> None:
        if not self._is_due:
            self._is_due = True
            asyncio.get_running_loop().call_soon(self._send_waiting)

    def _send_waiting(self) -> None:
        self._is_due = False
        while self._waiting and len(self._senders) < self._max_in_flight:
            calls = [self._waiting.popleft() for _ in range(min(len(self._waiting), self._max_items))]
            sender = start_task(self._send_batch(calls), name="sending a batch")
            self._senders.add(sender)
            sender.add_done_callback(self._sent)

    def _sent(self, sender: asyncio.Task[None]) -> None:
        self._senders.discard(sender)
        if self._waiting:
            self._send_soon()

    async def _send_batch(self, calls: list[tuple[Item, asyncio.Future[Outcome]]]) -> None:
        try:
            answered = list(zip(calls, await self._send([item for item, _ in calls]), strict=True))
        except Exception as error:
            for _, waiting in calls:
                if not waiting.done():
                    waiting.set_exception(error)
            return
        for (_, waiting), outcome in answered:
            if not waiting.done():
                waiting.set_result(outcome)


class NodeBatcher[Item, Outcome]:
    """A `Batcher` for each node. The limits apply to each by itself, so a slow node holds up no other."""

    def __init__(
        self,
        send: Callable[[int, list[Item]], Awaitable[Sequence[Outcome]]],
        max_items: int,
        max_in_flight: int | None = None,
    ) -> None:
        """``send`` gets a node's id and its items."""
        self._send = send
        self._limits = max_items, max_in_flight
        self._batchers: dict[int, Batcher[Item, Outcome]] = {}

    async def call(self, node_id: int, item: Item) -> Outcome:
        """Send the item with the node's next batch, and return its outcome."""
        if node_id not in self._batchers:
            self._batchers[node_id] = Batcher(partial(self._send, node_id), *self._limits)
        return await self._batchers[node_id].call(item)
