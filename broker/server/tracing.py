"""Request timing: samples for ``/metrics``, and the slow-request log.

Tracing is too expensive for every request. So a `Tracer` takes the dispatcher's place on the connections that it
traces, and restores the dispatcher when it is done.
"""

import asyncio
import logging
import random
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

from walrusmq.broker.server.connection import Connection
from walrusmq.broker.server.dispatcher import Dispatcher
from walrusmq.broker.server.listener import Listener
from walrusmq.broker.server.response_writer import Slot
from walrusmq.protocol.messages import API_BY_KEY
from walrusmq.runtime.limits.log_budget import LogBudget

logger = logging.getLogger("walrusmq.slow_requests")

#: Each round traces a few requests on a few connections, so sampling costs the same at any load.
SAMPLE_EVERY_S = 1.0
SAMPLED_CONNECTIONS = 16
SAMPLED_REQUESTS = 4
#: The rate limit of the slow-request log. A stalled disk makes all requests slow at once, which would flood the log.
MAX_LINES_PER_S = 10
#: The APIs whose responses wait for a disk sync.
WAIT_FOR_DISK = frozenset({"Produce", "OffsetCommit"})
#: The APIs that wait for other clients by design. Their waiting time doesn't count as slowness.
WAIT_FOR_CLIENTS = frozenset({"Fetch", "JoinGroup", "SyncGroup"})


@dataclass(slots=True)
class Trace:
    """One request. Times are monotonic seconds."""

    api: str
    request_bytes: int
    slot: Slot | None
    """The response's place in the connection's queue. None if the response didn't have to wait."""
    began_at: float
    handled_at: float
    synced_before_s: float
    """The time that the node had spent in syncs when the handler returned."""
    waited_s: float = 0.0
    disk_s: float = 0.0

    def phases(self, sent_at: float) -> dict[str, float]:
        """The duration of each phase, in seconds. They add up to the total."""
        return {
            "handling": self.handled_at - self.began_at,
            "waiting": self.waited_s - self.disk_s,
            "disk": self.disk_s,
            "sending": max(0.0, sent_at - self.handled_at - self.waited_s),
        }


class Tracer:
    """Traces the requests of one listener. Used on the event loop."""

    def __init__(self, listener: Listener, dispatcher: Dispatcher, synced_s: Callable[[], float]) -> None:
        """``synced_s`` gives the time that the node has spent in syncs so far."""
        self.now = listener.clock.monotonic
        self.synced_s = synced_s
        self._listener = listener
        self._dispatcher = dispatcher
        self._slow_ms = -1
        self._samples_left: dict[Connection, int] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._lines = LogBudget(MAX_LINES_PER_S)

    def log_slower_than(self, slow_ms: int) -> None:
        """Trace all requests, and log those that take this long. -1 turns that off."""
        self._slow_ms = slow_ms
        self._listener.dispatch_to(self if slow_ms >= 0 else self._dispatcher)

    def start_sampling(self) -> None:
        """Trace a few requests each second from now on."""
        recent = self.now() - SAMPLE_EVERY_S
        busy = [client for client in self._listener.connections if client.last_request_at >= recent]
        chosen = random.sample(busy, min(len(busy), SAMPLED_CONNECTIONS))
        self._samples_left = dict.fromkeys(chosen, SAMPLED_REQUESTS)
        for connection in chosen:
            connection.dispatch_to(self)
        self._timer = asyncio.get_running_loop().call_later(SAMPLE_EVERY_S, self.start_sampling)

    def stop_sampling(self) -> None:
        """Stop sampling new connections."""
        if self._timer is not None:
            self._timer.cancel()

    def handle(self, connection: Connection, view: memoryview, start: int, end: int) -> None:
        """Have the dispatcher serve a request, and follow its answer."""
        samples_left = self._samples_left.pop(connection, 1) - 1
        if samples_left:
            self._samples_left[connection] = samples_left
        elif self._slow_ms < 0:
            connection.dispatch_to(self._dispatcher)

        api = API_BY_KEY.get(int.from_bytes(view[start : start + 2]))
        outgoing = connection.outgoing
        last_slot = outgoing.slots[-1] if outgoing.slots else None
        # Logins aren't traced, because a request's size would reveal the length of the password.
        is_login = connection.login is not None and connection.login.is_under_way

        self._dispatcher.handle(connection, view, start, end)
        if api is None or is_login or connection.is_closing:
            return

        slot = outgoing.slots[-1] if outgoing.slots and outgoing.slots[-1] is not last_slot else None
        trace = Trace(
            api=api.name,
            request_bytes=end - start,
            slot=slot,
            began_at=connection.last_request_at,
            handled_at=self.now(),
            synced_before_s=self.synced_s(),
        )
        if not isinstance(outgoing.traces, Traces):
            outgoing.traces = Traces(self, connection)
        outgoing.traces.add(trace)

    def record(self, trace: Trace, connection: Connection) -> None:
        """Count a request once its response is sent or its connection closes. Log it if it was slow."""
        now_s = self.now()
        phases = trace.phases(now_s)
        self._listener.metrics.count_phases(trace.api, phases)

        total_s = now_s - trace.began_at
        own_s = total_s - phases["waiting"] if trace.api in WAIT_FOR_CLIENTS else total_s
        if not 0 <= self._slow_ms <= own_s * 1000 or (more := self._lines.admit(now_s)) is None:
            return

        fields = {
            "api": trace.api,
            "client": connection.peer,
            "client_id": connection.client_id_bytes.decode(),
            "request_bytes": trace.request_bytes,
            **{f"{name}_ms": round(seconds * 1000, 1) for name, seconds in {"total": total_s, **phases}.items()},
        }
        logger.warning("slow %s request%s", trace.api, more, extra=fields)


class Traces:
    """The unfinished traces of one connection. The limit on unanswered requests also limits their number."""

    def __init__(self, tracer: Tracer, connection: Connection) -> None:
        self._tracer = tracer
        self._connection = connection
        self._waiting: deque[Trace] = deque()
        self._sending: list[Trace] = []

    def add(self, trace: Trace) -> None:
        """Follow a request whose handler has just returned."""
        if trace.slot is not None:
            self._waiting.append(trace)
        elif self._connection.outgoing.is_sending:
            self._sending.append(trace)
        else:  # acks=0
            self._tracer.record(trace, self._connection)
            self.mark_sent()

    def mark_ready(self) -> None:
        """End the waiting phase of each request whose response is ready, and isn't blocked by an earlier response."""
        for slot in self._connection.outgoing.slots:
            if not (slot.is_ready and self._waiting):
                return
            if slot is self._waiting[0].slot:
                self._end_wait()

    def mark_sent(self) -> None:
        """Finish the traces whose responses have been written to the socket."""
        if not self._connection.outgoing.is_sending:
            self._finish()

    def mark_closed(self) -> None:
        """Finish all traces. Requests whose client gave up count too, because they are the slowest."""
        while self._waiting:
            self._end_wait()
        self._finish()

    def _end_wait(self) -> None:
        trace = self._waiting.popleft()
        trace.waited_s = self._tracer.now() - trace.handled_at
        if trace.api in WAIT_FOR_DISK:
            trace.disk_s = min(trace.waited_s, max(0.0, self._tracer.synced_s() - trace.synced_before_s))
        self._sending.append(trace)

    def _finish(self) -> None:
        for trace in self._sending:
            self._tracer.record(trace, self._connection)
        self._sending.clear()
        if not self._waiting:
            self._connection.outgoing.traces = None
