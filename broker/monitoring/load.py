"""Measures how long requests wait before the node begins them, and how busy each connection is.

No request carries its time of arrival. So a timer notes how many bytes have arrived on some connections, and sees how
long the node takes to get that far. Requests pay only for the counters.
"""

import logging
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.runtime.timing import clocks
from walrusmq.runtime.timing.time_slicer import Steps, TimeSlicer, batches
from walrusmq.runtime.work.tasks import Tasks

if TYPE_CHECKING:
    from walrusmq.broker.server.connection import Connection
    from walrusmq.broker.server.listener import Listener

logger = logging.getLogger("walrusmq.monitoring")

CONNECTIONS_PER_STEP = 200
SEARCH_S = 1.0
"""How often the connections are searched for waiting requests."""
FOLLOW_S = 0.25
"""How often those with waiting requests are looked at. Shorter waits count as 0."""
MAX_FOLLOWED = 32
"""Each costs a system call. The connections take turns, so a few stand for all."""
MAX_ARRIVALS = 1_000
"""The limit for one connection. Only waits of several minutes reach it, and are then less exact."""
RECENT_SEARCHES = 5
"""The wait is the median of this many, so that one burst or pause doesn't count."""
RATE_S = 5.0
"""Rates cover one to two times this long."""


class Traffic(NamedTuple):
    """A connection's counters, or their growth per second."""

    requests: float = 0
    received_bytes: float = 0
    sent_bytes: float = 0


class Arrival(NamedTuple):
    """How many bytes had arrived on a connection at a time."""

    at_s: float
    arrived_bytes: int


class Snapshot(NamedTuple):
    """The CPU time of the event loop's thread, and the counters by the numbers of their connections."""

    at_s: float
    cpu_s: float
    traffic: dict[int, Traffic]


class LoadWatch:
    """Watches a node's clients, on its event loop. ``gateway`` returns the gateway's listener, if there is one."""

    def __init__(self, listener: Listener, gateway: Callable[[], Listener | None], slicer: TimeSlicer) -> None:
        self._listener = listener
        self._gateway = gateway
        self._monotonic = listener.clock.monotonic
        self._slicer = slicer
        self._tasks = Tasks(logger)

        self._arrivals: dict[Connection, deque[Arrival]] = {}
        self._waits_s = deque([0.0] * RECENT_SEARCHES, maxlen=RECENT_SEARCHES)
        self._searched_s = 0.0
        self._searches = 0

        self._older = Snapshot(self._monotonic(), clocks.thread_cpu_s(), {})
        self._newer = self._older

    def start(self) -> None:
        """Start the timer."""
        self._older = Snapshot(self._monotonic(), clocks.thread_cpu_s(), {})
        self._newer = self._older
        self._tasks.every(self._pause_s, lambda: self._slicer.run(self._sample()), "measuring the load")

    async def stop(self) -> None:
        """Stop the timer."""
        await self._tasks.end()

    @property
    def wait_s(self) -> float:
        """How long the oldest waiting request has usually waited in the last seconds."""
        return sorted(self._waits_s)[RECENT_SEARCHES // 2]

    @property
    def cpu_share(self) -> float:
        """The share of one core that the event loop has used in the last seconds."""
        return (clocks.thread_cpu_s() - self._older.cpu_s) / max(self._monotonic() - self._older.at_s, RATE_S)

    def connections(self) -> list[Connection]:
        """The connections to the node and to its gateway."""
        gateway = self._gateway()
        return [*self._listener.connections, *(() if gateway is None else gateway.connections)]

    def rates(self, connection: Connection) -> Traffic:
        """A connection's traffic per second, in the last seconds."""
        before = self._older.traffic.get(connection.activity.number, Traffic())
        since_s = max(self._older.at_s, connection.opened_at)

        # The first requests of a new connection would look like a flood.
        during_s = max(self._monotonic() - since_s, 1.0)
        return Traffic(*((now - then) / during_s for now, then in zip(_counters(connection), before, strict=True)))

    def _pause_s(self) -> float:
        return FOLLOW_S if self._arrivals else SEARCH_S

    def _sample(self) -> Steps[None]:
        is_search_due = self._monotonic() - self._searched_s >= SEARCH_S - FOLLOW_S / 2
        if is_search_due:
            for connection in (yield from self._some_busy_connections()):
                self._arrivals.setdefault(connection, deque())

        now_s = self._monotonic()
        wait_s = max((self._follow(connection, now_s) for connection in list(self._arrivals)), default=0.0)
        if is_search_due:
            self._waits_s.append(wait_s)
            self._searched_s = now_s

        if now_s - self._newer.at_s >= RATE_S:
            yield from self._take_snapshot()

    def _take_snapshot(self) -> Steps[None]:
        snapshot = Snapshot(self._monotonic(), clocks.thread_cpu_s(), {})
        for batch in batches(self.connections(), CONNECTIONS_PER_STEP):
            snapshot.traffic.update((connection.activity.number, _counters(connection)) for connection in batch)
            yield

        self._older = self._newer
        self._newer = snapshot

    def _some_busy_connections(self) -> Steps[list[Connection]]:
        """Another sample each time. The gateway's clients are left out, since they wait for other nodes."""
        busy = []
        for batch in batches(list(self._listener.connections), CONNECTIONS_PER_STEP):
            busy += [
                connection
                for connection in batch
                if connection.last_request_at >= self._searched_s or connection.backlog_bytes
            ]
            yield

        self._searches += 1
        step = len(busy) // MAX_FOLLOWED + 1
        sample = busy[self._searches % step :: step]
        return sample[: MAX_FOLLOWED - len(self._arrivals)]

    def _follow(self, connection: Connection, now_s: float) -> float:
        """Return how long a connection's next request has waited at least, and forget it if none waits."""
        activity = connection.activity
        waiting_bytes = 0 if activity.was_throttled else connection.waiting_bytes()
        activity.was_throttled = False
        if not waiting_bytes:
            del self._arrivals[connection]
            return 0.0

        arrivals = self._arrivals[connection]
        begun_bytes = activity.received_bytes - connection.backlog_bytes
        while arrivals and arrivals[0].arrived_bytes <= begun_bytes:
            arrivals.popleft()

        if len(arrivals) < MAX_ARRIVALS:
            arrivals.append(Arrival(now_s, begun_bytes + waiting_bytes))
        return now_s - arrivals[0].at_s


def _counters(connection: Connection) -> Traffic:
    return Traffic(connection.activity.requests, connection.activity.received_bytes, connection.outgoing.sent_bytes)
