"""The clients' backoff between retries of a request, up to the request's deadline."""

import asyncio
import logging

from walrusmq.client.errors import ClientError, ConnectError, Timeout
from walrusmq.client.network.client_clock import client_clock
from walrusmq.client.network.connection import SILENCE_S
from walrusmq.client.network.frozen_clock import cannot_wait, is_frozen
from walrusmq.runtime.timing.backoff import Backoff

FIRST_BACKOFF_S = 0.02
LAST_BACKOFF_S = 1.0

log = logging.getLogger("walrusmq.client")


class RequestBackoff:
    """The pauses between the attempts at one request. None of them ends after the request's deadline."""

    def __init__(self, timeout_s: float) -> None:
        self._loop = asyncio.get_running_loop()
        self._clock = client_clock()
        self._timeout_s = timeout_s
        self._deadline = self._clock.monotonic() + timeout_s
        self._pauses = Backoff(FIRST_BACKOFF_S, LAST_BACKOFF_S)
        self._has_warned = False

    @property
    def left_s(self) -> float:
        """The time until the deadline."""
        return self._deadline - self._clock.monotonic()

    async def wait(self, what: str, problem: ClientError | None) -> None:
        """Wait before the next attempt. If no time is left, raise ``problem``, or Timeout if that is None."""
        if self.left_s <= self._pauses.next_s or (isinstance(problem, ConnectError) and not problem.is_retriable):
            raise problem or Timeout(f"{what} took longer than {self._timeout_s:g} s")
        if is_frozen(self._loop):
            raise cannot_wait(problem or what)
        is_lasting = self._timeout_s - self.left_s >= SILENCE_S
        is_down = isinstance(problem, ConnectError) and self._pauses.is_at_longest
        if problem is not None and (is_lasting or is_down) and not self._has_warned:
            self._has_warned = True
            log.warning("still %s: %s", what, problem)
        await self._pauses.sleep()
