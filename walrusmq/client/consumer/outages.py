"""Tracks how long a consumer's requests have been failing.

An outage is logged after a few seconds, and stops the consumer after ``unreachable_timeout_ms``.
"""

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass

from walrusmq.client.errors import ClientError
from walrusmq.client.network.client_clock import client_clock
from walrusmq.client.network.connection import SILENCE_S
from walrusmq.runtime.text.plurals import counted

CHECK_S = 0.25

log = logging.getLogger("walrusmq.client")


@dataclass(slots=True)
class Outage:
    """Consecutive failures: when the first happened, and the latest error."""

    began: float
    problem: ClientError
    is_logged: bool = False


class Outages:
    """Tracks outages separately for each partition, for joining and for heartbeats.

    So a partition that works can't hide another that keeps failing.
    """

    def __init__(self, timeout_s: float | None, give_up: Callable[[ClientError], None]) -> None:
        self._timeout_s = timeout_s
        self._give_up = give_up
        self._loop = asyncio.get_running_loop()
        self._clock = client_clock()
        self._outages: dict[object, Outage] = {}
        self._check: asyncio.TimerHandle | None = None

    def __contains__(self, what: object) -> bool:
        return what in self._outages

    def record(self, what: object, problem: ClientError) -> float:
        """Record a failure. Returns for how many seconds there has been no success."""
        now = self._clock.monotonic()
        outage = self._outages.setdefault(what, Outage(now, problem))
        outage.problem = problem
        if self._check is None:
            self._check = self._loop.call_later(CHECK_S, self._report)
        return now - outage.began

    def end(self, what: object) -> None:
        """End an outage, because a request has succeeded or is no longer needed."""
        self._outages.pop(what, None)

    def clear(self) -> None:
        """Forget all outages."""
        self._outages.clear()

    def _report(self) -> None:
        self._check = self._loop.call_later(CHECK_S, self._report) if self._outages else None

        now = self._clock.monotonic()
        lasting = [
            outage for outage in self._outages.values() if now - outage.began >= SILENCE_S and not outage.is_logged
        ]
        oldest = next(iter(self._outages.values()), None)
        is_fatal = oldest is not None and self._timeout_s is not None and now - oldest.began >= self._timeout_s

        if lasting:
            more = f" (and {counted(len(lasting) - 1, 'more failure')})" if len(lasting) > 1 else ""
            log.warning("the consumer has to wait: %s%s", lasting[0].problem, more)
            for outage in lasting:
                outage.is_logged = True

        if oldest is not None and is_fatal:
            if not oldest.is_logged:
                log.warning("the consumer gives up: %s", oldest.problem)
            self._give_up(oldest.problem)
