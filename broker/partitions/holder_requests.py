"""Sends a request to one holder of a sealed segment, and to the next only if that one fails or falls silent."""

import asyncio
import math
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import KafkaError, KafkaStorageError
from walrusmq.protocol.schema import Request
from walrusmq.runtime.work.tasks import start_task

if TYPE_CHECKING:
    from walrusmq.broker.cluster.peer_handlers import CallPeer

HEDGE_DELAY_S = 0.3
"""How long a holder may answer no request at all before the next holder is asked too."""
HEDGE_DELAY_FACTOR = 2
"""The wait is at least this many times what the last answer took. A slow link or a busy leader slows all holders."""
AVOIDED_S = 30.0
"""How long a holder is asked last after it has failed, or another has answered in its place."""


class HolderUnreachable(KafkaStorageError):
    """The node that holds a segment is down, or didn't answer in time."""


class HolderRequests:
    """Remembers which holders are delivering. A request that only waits behind others isn't repeated elsewhere."""

    def __init__(self, call_peer: CallPeer, is_live: Callable[[int], bool]) -> None:
        self._call_peer = call_peer
        self._is_live = is_live
        self._answered_s: dict[int, float] = {}
        self._avoided_until_s: dict[int, float] = {}
        self._last_wait_s = 0.0

    async def ask[R](self, holders: Sequence[int], request: Request[R], timeout_ms: int) -> R:
        """Return the first successful response. ``holders`` has the nearest first. Raises KafkaStorageError."""
        unasked = sorted(holders, key=self._rank)
        asked: dict[asyncio.Task[R], int] = {}
        error = KafkaStorageError("nobody holds it")
        try:
            while unasked or asked:
                if unasked:
                    holder = unasked.pop(0)
                    asked[start_task(self._ask(holder, request, timeout_ms), name="asking a holder")] = holder
                    await self._wait_while_delivering(asked, holder)
                else:
                    await asyncio.wait(asked, return_when=asyncio.FIRST_COMPLETED)

                for task in [task for task in asked if task.done()]:
                    outcome = task.result()
                    if not isinstance(outcome, KafkaStorageError):
                        return outcome
                    self._avoid(asked.pop(task))
                    error = outcome
        finally:
            for task in asked:
                task.cancel()
        raise error

    def _rank(self, holder: int) -> tuple[bool, bool]:
        is_avoided = asyncio.get_running_loop().time() < self._avoided_until_s.get(holder, -math.inf)
        return not self._is_live(holder), is_avoided

    def _avoid(self, holder: int) -> None:
        self._avoided_until_s[holder] = asyncio.get_running_loop().time() + AVOIDED_S

    async def _wait_while_delivering(self, asked: dict[asyncio.Task[Any], int], holder: int) -> None:
        """Wait until one of the requests ends, or the holder has been silent for too long."""
        while True:
            since_s = asyncio.get_running_loop().time()
            hedge_delay_s = max(HEDGE_DELAY_S, HEDGE_DELAY_FACTOR * self._last_wait_s)

            # Wait in two halves. If this process is paused during the first, it reads the answers during the second.
            for _ in range(2):
                done, _pending = await asyncio.wait(
                    asked, timeout=hedge_delay_s / 2, return_when=asyncio.FIRST_COMPLETED
                )
                if done:
                    return

            if self._answered_s.get(holder, -math.inf) < since_s:
                self._avoid(holder)
                return

    async def _ask(self, holder: int, request: Any, timeout_ms: int) -> Any:
        """A holder's response, or else a KafkaStorageError."""
        loop = asyncio.get_running_loop()
        sent_s = loop.time()
        try:
            response = await self._call_peer(holder, request, timeout_ms)
        except TransportError as error:
            return HolderUnreachable(f"node {holder}, which holds it, can't be reached: {error}")
        except KafkaError as error:
            return KafkaStorageError(f"node {holder}, which holds it, says: {error}")

        self._last_wait_s = loop.time() - sent_s
        self._answered_s[holder] = loop.time()
        self._avoided_until_s.pop(holder, None)
        return response
