"""Waits for other nodes to apply the metadata log, so that a client sees its change on every node.

A command is committed once a majority has it; the other nodes find out a few milliseconds later. The node that responds
to the client waits for them, so that a topic can be used through any node as soon as its creation is confirmed.
"""

import asyncio
import heapq
from itertools import count

from walrusmq.broker.cluster.peer_handlers import SendRequest
from walrusmq.broker.cluster.relays import CALL_TIMEOUT_MS
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.messages.internal.await_applied import AwaitAppliedRequest, AwaitAppliedResponse
from walrusmq.runtime.timing.waits import wake
from walrusmq.runtime.work.tasks import Tasks

TIMEOUT_MS = 500
"""How long a client waits for a lagging node, which may be slow, or down but not yet declared dead."""
MAX_WAITING = 1024
"""The limit on waiting requests from other nodes. Each node has one in flight."""


class AppliedHere:
    """Answers other nodes once this one has applied the entry that they ask for."""

    def __init__(self) -> None:
        self._applied_index = 0
        self._waiting: list[tuple[int, int, asyncio.Future[None]]] = []
        self._numbers = count()

    def on_change(self, applied_index: int) -> None:
        """Called when the metadata log advances."""
        self._applied_index = applied_index
        while self._waiting and self._waiting[0][0] <= applied_index:
            _, _, reached = heapq.heappop(self._waiting)
            wake(reached)

    async def answer(self, request: AwaitAppliedRequest) -> AwaitAppliedResponse:
        """Wait for the entry or the request's timeout, then report this node's applied index."""
        await self.wait_for_entry(request.index, min(max(request.timeout_ms, 0), TIMEOUT_MS))
        return AwaitAppliedResponse(applied_index=self._applied_index)

    async def wait_for_entry(self, index: int, timeout_ms: int = TIMEOUT_MS) -> None:
        """Return once this node has applied that entry, or after the timeout."""
        if index > self._applied_index and len(self._waiting) < MAX_WAITING:
            reached: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            heapq.heappush(self._waiting, (index, next(self._numbers), reached))
            await asyncio.wait([reached], timeout=timeout_ms / 1000)


class AppliedElsewhere:
    """Tracks the applied index of other nodes. All waiters share one request per node."""

    def __init__(self, send_request: SendRequest, tasks: Tasks) -> None:
        self._send_request = send_request
        self._tasks = tasks
        self._known: dict[int, int] = {}
        self._requested: dict[int, list[tuple[int, asyncio.Future[None]]]] = {}

    def forget(self, node_id: int) -> None:
        """Forget a node's progress: it may have restarted and fallen behind."""
        self._known.pop(node_id, None)

    async def wait_for_entry(self, index: int, nodes: list[int]) -> None:
        """Return once each node has applied the entry at ``index``, can't be reached, or has timed out."""
        waits = [self._wait(node_id, index) for node_id in nodes if self._known.get(node_id, -1) < index]
        if waits:
            await asyncio.wait(waits, timeout=TIMEOUT_MS / 1000)

    def _wait(self, node_id: int, index: int) -> asyncio.Future[None]:
        wait: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        requested = self._requested.get(node_id)
        if requested is not None:
            requested.append((index, wait))
        else:
            self._requested[node_id] = [(index, wait)]
            self._tasks.run(self._ask_on(node_id), f"waiting for node {node_id} to catch up")
        return wait

    async def _ask_on(self, node_id: int) -> None:
        """Poll until nobody is waiting, or the node stops making progress."""
        requested = self._requested[node_id]
        try:
            while requested:
                index = max(index for index, _ in requested)
                request = AwaitAppliedRequest(index=index, timeout_ms=TIMEOUT_MS)
                response: AwaitAppliedResponse = await self._send_request(node_id, request, CALL_TIMEOUT_MS)
                self._known[node_id] = response.applied_index

                for awaited_index, wait in list(requested):
                    if awaited_index <= response.applied_index:
                        requested.remove((awaited_index, wait))
                        wake(wait)

                if response.applied_index < index:
                    return
        except TransportError:
            self.forget(node_id)
        finally:
            del self._requested[node_id]
            for _, wait in requested:
                wake(wait)
