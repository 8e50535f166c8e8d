"""Runs the client ports: accepts connections within limits, closes idle ones, and closes all when the node stops."""

import asyncio
import contextlib
import logging
from collections import Counter, deque
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from walrusmq.broker.server.client_activity import OneRecordConnection
from walrusmq.broker.server.connection import Connection, RequestReceiver
from walrusmq.broker.server.ports import Port
from walrusmq.broker.server.refused_clients import RefusedClients
from walrusmq.broker.server.request_memory import ConnectionLimits, RequestMemory
from walrusmq.metrics.counters import Metrics
from walrusmq.runtime.limits.log_budget import LogBudget, LogInterval
from walrusmq.runtime.network.sockets import IPV6_LOOPBACK, has_closed
from walrusmq.runtime.timing.awake_clock import AwakeClock
from walrusmq.runtime.timing.clocks import Clock
from walrusmq.runtime.timing.time_slicer import FIRST_S, TimeSlicer
from walrusmq.runtime.work.tasks import aligned_delay_s, end_task, start_task

if TYPE_CHECKING:
    from walrusmq.broker.server.logins import Logins

logger = logging.getLogger("walrusmq.listener")

#: While memory is short, a client that has been sending one request for this long is disconnected.
SHORT_MEMORY_TIMEOUT_S = 5.0
#: How many iterations of the event loop an aborted connection may take to close: it takes one or two.
ABORT_ITERATIONS = 10
#: The buffer size for each client's socket, if the kernel allows it. Large batches then cause fewer wake-ups.
SOCKET_BUFFER_BYTES = 1 << 22
#: How many closed connections that wrote a single record are remembered.
MAX_ONE_RECORD_CONNECTIONS = 1000
#: How often idle connections are closed.
IDLE_CHECK_S = 1.0
#: Between the idle checks, unread responses may exceed max.buffered.bytes by this much. That limit is checked
#: `UNREAD_CHECK_S` after a client's socket has filled up.
UNREAD_BURST_BYTES = 1 << 27
UNREAD_CHECK_S = 0.1
#: After this time, a waiting request is dropped if its client has disconnected.
HANG_UP_AFTER_S = 2.0
#: While only one connection is busy, a response is sent at once if its request came more than this long after the last
#: request that was answered at once. Other responses are sent together in the next iteration of the event loop.
ALONE_FOR_S = 50e-6
#: Once reading from clients has held an iteration of the event loop for this long, further requests queue up. Otherwise
#: thousands of busy connections would delay each step of a heartbeat by seconds.
TURN_S = 0.01
#: The clock is read once for this many reads. A queue of this many connections also gets `TURN_S` at a time.
READS_PER_CHECK = 32
#: How often connections are searched for idle ones that could make room for new ones.
IDLE_SEARCH_S = 0.1
#: An outdated client retries ten times a second. Its line is repeated only this often.
OUTDATED_LINE_S = 10.0
#: The rate limit for log lines about connections that exceed a limit or are closed for another reason.
REFUSAL_LINES_PER_S = 1
CLOSING_LINES_PER_S = 20


class Listener:
    """A set of ports with common limits. Call ``bind`` for each port, then ``accept``, and finally ``stop``."""

    def __init__(
        self,
        dispatcher: RequestReceiver,
        limits: ConnectionLimits,
        max_frame_bytes: int,
        clock: Clock,
        metrics: Metrics,
        slicer: TimeSlicer,
        awake: AwakeClock,
        logins: Logins | None,
        refused: RefusedClients,
        on_closed: Callable[[Connection], None] = lambda _: None,
    ) -> None:
        """Create a listener without ports.

        ``dispatcher`` serves the requests, of at most ``max_frame_bytes`` each. ``slicer`` gives busy connections their
        turns. ``awake`` tells how long this process was frozen, which doesn't count as a client's idle time.
        ``logins`` is needed if a port uses SASL. ``on_closed`` is called for each connection that has closed.
        """
        self._awake = awake
        self._slicer = slicer
        self.ports: list[Port] = []
        self.logins = logins
        self._on_closed = on_closed
        self.limits = limits
        self.max_frame_bytes = max_frame_bytes
        self._spared: tuple[Connection | None, int, float] = None, 0, 0.0
        """See `_reader_of_large_batch`: the connection, its unsent bytes, and when that number last changed."""
        self.clock = clock
        self.metrics = metrics
        self.memory = RequestMemory(limits.buffered_bytes)

        self.connections: set[Connection] = set()
        self.one_record_connections: deque[OneRecordConnection] = deque(maxlen=MAX_ONE_RECORD_CONNECTIONS)
        self.loop: asyncio.AbstractEventLoop
        self.dispatcher = dispatcher
        self._by_address: Counter[str] = Counter()
        self._is_empty = asyncio.Event()
        self._rejects_all = False
        self._idle_task: asyncio.Task[None] | None = None
        self._unread_timer: asyncio.TimerHandle | None = None

        self._sending: list[Connection] = []
        #: What resumes each connection that waits for its turn. They share one place in the slicer's queue, so the
        #: node's own work doesn't wait for them all.
        self._busy: deque[Callable[[], None]] = deque()
        self._is_resume_due = False

        #: Each read counts this down, and asks `is_crowded` below zero.
        self.unchecked_reads = READS_PER_CHECK
        self._turn_ends_s: float | None = None
        #: How long a connection may handle requests before others get a turn. It is 0 while any are waiting.
        self.slice_s = FIRST_S
        self._is_alone = True
        self._last_alone_at = float("-inf")

        #: Connections that may not have sent a request yet, oldest first.
        self._silent: dict[Connection, None] = {}
        #: Connections that were idle at the last search, longest first, with the time of their last request.
        self._idle: deque[tuple[Connection, float]] = deque()
        self._searched_idle_at = float("-inf")

        self._refusal_lines = LogBudget(REFUSAL_LINES_PER_S)
        self.closing_lines = LogBudget(CLOSING_LINES_PER_S)
        self.refused = refused
        self.outdated_lines = LogInterval(OUTDATED_LINE_S)

    def change_limits(self, limits: ConnectionLimits) -> None:
        """Apply new limits."""
        self.limits = limits
        self.memory.max_bytes = limits.buffered_bytes

    def bind(self, port: Port, address: tuple[str, int], *, twin: str | None = IPV6_LOOPBACK) -> tuple[str, int]:
        """Add a port, and return the address that it was bound to. Raises OSError."""
        port.bind(address, SOCKET_BUFFER_BYTES, twin=twin)
        self.ports.append(port)
        return port.address

    async def accept(self) -> None:
        """Start to accept connections."""
        self.loop = asyncio.get_running_loop()
        for port in self.ports:
            await port.accept(
                partial(self._new_connection, port),
                self._handshake_failed,
                self._slicer.schedule,
                self.limits.connections_for_files,
            )
        self._idle_task = start_task(self._close_idle_connections(), name="idle connections")

    def dispatch_to(self, dispatcher: RequestReceiver) -> None:
        """Use this dispatcher for all current and future connections. Tracing can be turned on and off at run time."""
        self.dispatcher = dispatcher
        for connection in self.connections:
            connection.dispatch_to(dispatcher)

    def _new_connection(self, port: Port) -> Connection:
        """Create a connection with its `Login`, so that no later failure can leave it open without authentication."""
        connection = Connection(self, self.dispatcher, port)
        if port.needs_login:
            from walrusmq.broker.server.login import Login

            assert self.logins is not None
            connection.require_login(Login(connection, self.logins))
        return connection

    def _handshake_failed(self, peer: str, why: str) -> None:
        self.metrics.count_refusal("tls")
        host = peer.rpartition(":")[0].strip("[]")
        self.refused.add(host, why)

        more = self._refusal_lines.admit(self.clock.monotonic())
        if more is not None:
            logger.warning("refused the connection from %s: %s%s", peer, why, more)

    def stop_accepting(self) -> None:
        """Stop accepting connections. Open ones aren't affected."""
        for port in self.ports:
            port.stop_accepting()

    def reject_all(self, is_on: bool) -> None:
        """Close all connections, and refuse new ones for as long as ``is_on``. The clients then try other nodes."""
        self._rejects_all = is_on
        if is_on:
            for connection in list(self.connections):
                connection.abort()

    def disconnect_all(self) -> None:
        """Disconnect all current clients. Another thread calls this while the event loop is blocked."""
        for connection in self.connections.copy():
            connection.hang_up()
        for port in self.ports:
            port.drop_waiting()

    async def stop(self, grace_s: float) -> None:
        """Close every connection, after waiting up to ``grace_s`` for answers to be sent."""
        self.stop_accepting()
        await has_closed()
        await end_task(self._idle_task)

        for connection in list(self.connections):
            connection.linger_s = 0  # a shutdown doesn't wait for that
            connection.close_in_order(None)
        self._is_empty.clear()
        if self.connections:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._is_empty.wait(), grace_s)

        for connection in list(self.connections):
            connection.abort()
        if self._unread_timer is not None:
            self._unread_timer.cancel()

        for _ in range(ABORT_ITERATIONS):
            if not self.connections:
                return
            await asyncio.sleep(0)

    def opened(self, connection: Connection) -> None:
        """Admit a new connection, or refuse it if its address has too many.

        At any limit, a connection that is late with its login makes room. At the limit on all connections, an idle one
        does too. If there is none, the new one is refused.
        """
        self.connections.add(connection)
        self._silent[connection] = None
        self._by_address[connection.peer_host] += 1
        self.metrics.connections_opened += 1
        if connection.login is not None:
            connection.login.begin()

        limits = self.limits
        count = len(self.connections)
        most = limits.connections_by_address.get(connection.peer_host, limits.connections_per_address)
        if self._rejects_all:
            connection.abort()
        elif self._by_address[connection.peer_host] > most:
            if not self._close_late_login(connection.peer_host):
                self._reject(connection, "max.connections.per.ip", f"max.connections.per.ip is {most}")
        elif count > limits.connections:
            self._make_room(connection, "max.connections", f"max.connections is {limits.connections}")
        elif limits.connections_for_files is not None and count > limits.connections_for_files:
            reported = f"the open file limit (ulimit -n) allows only {limits.connections_for_files}"
            self._make_room(connection, "open files", reported)

    def closed(self, connection: Connection) -> None:
        """Forget a connection that either side has closed."""
        self.connections.discard(connection)
        if (brief := connection.as_one_record_connection()) is not None:
            self.one_record_connections.append(brief)

        self._silent.pop(connection, None)
        if connection.login is not None:
            connection.login.end()

        self._by_address[connection.peer_host] -= 1
        if not self._by_address[connection.peer_host]:
            del self._by_address[connection.peer_host]
        if not self.connections:
            self._is_empty.set()

        self._on_closed(connection)
        self.memory.resume()

    def schedule(self, resume: Callable[[], None]) -> None:
        """Resume a busy connection in a later slice. If several are busy, they share it."""
        self._busy.append(resume)
        self.slice_s = 0.0
        self._resume_soon()

    def _resume_soon(self) -> None:
        if self._busy and not self._is_resume_due:
            self._is_resume_due = True
            self._slicer.schedule(self._resume_some)

    def _resume_some(self) -> None:
        busy = self._busy
        clock = self._slicer.clock
        ends_s = self._slicer.deadline() if len(busy) < READS_PER_CHECK else clock() + TURN_S

        try:
            for _ in range(len(busy)):
                resume = busy.popleft()
                self.slice_s = (self._slicer.deadline() - clock()) / (1 + len(busy))
                resume()
                if clock() >= ends_s:
                    break
        finally:
            self.slice_s = 0.0 if busy else FIRST_S
            self._is_resume_due = False
            self._resume_soon()

    def is_crowded(self) -> bool:
        """Whether the clients have used up their time in this iteration of the event loop."""
        now_s = self._slicer.clock()
        if self._turn_ends_s is None:
            self._turn_ends_s = now_s + TURN_S
            self.loop.call_soon(self._end_turn)
        elif now_s >= self._turn_ends_s:
            return True

        self.unchecked_reads = READS_PER_CHECK
        return False

    def _end_turn(self) -> None:
        self._turn_ends_s = None

    def send_soon(self, connection: Connection) -> None:
        """Send the answers of a connection: now if it is the only busy one, else together with those of the others.

        Waking a client for each response costs the broker more than all the other work on that response.
        """
        requested_at = connection.last_request_at
        if self._is_alone and requested_at - self._last_alone_at > ALONE_FOR_S:
            self._last_alone_at = requested_at
            connection.outgoing.flush()
            return
        sending = self._sending
        if not sending:
            self.loop.call_soon(self._send_all)
        sending.append(connection)

    def _send_all(self) -> None:
        sending = self._sending
        self._sending = []
        self._is_alone = len(sending) == 1
        for connection in sending:
            try:
                connection.outgoing.flush()
            except Exception:
                logger.exception("sending to %s failed", connection.peer)
                connection.abort()

    def _make_room(self, connection: Connection, reason: str, reported: str) -> None:
        """Close a late login or an idle connection to make room for a new one, or else the new one."""
        if self._close_late_login():
            return

        idle = self._next_idle(connection)
        if idle is None:
            self._reject(connection, reason, reported)
            return
        self.metrics.count_refusal(reason)
        more = self._refusal_lines.admit(self.clock.monotonic())
        if more is not None:
            logger.warning(
                "closed the idle connection from %s to make room for a new one: %s%s", idle.peer, reported, more
            )
        self.connections.discard(idle)  # stop counting it now: more clients may connect before it closes
        idle.abort()

    def _close_late_login(self, host: str | None = None) -> bool:
        return self.logins is not None and self.logins.close_late(self.connections, host)

    def _next_idle(self, newcomer: Connection) -> Connection | None:
        """The oldest connection that has never sent a request, or else the one that has been idle the longest."""
        while self._silent:
            connection = next(iter(self._silent))
            if connection is newcomer:
                break
            del self._silent[connection]
            if connection.context is None:
                return connection

        now_s = self.clock.monotonic()
        if not self._idle and now_s - self._searched_idle_at >= IDLE_SEARCH_S:
            self._searched_idle_at = now_s
            idle = [
                (other, other.last_request_at) for other in self.connections if other.is_idle and other is not newcomer
            ]
            self._idle.extend(sorted(idle, key=lambda pair: pair[1]))

        while self._idle:
            connection, last_request_at = self._idle.popleft()
            if connection in self.connections and connection.is_idle and connection.last_request_at == last_request_at:
                return connection
        return None

    def _reject(self, connection: Connection, reason: str, reported: str) -> None:
        self.metrics.count_refusal(reason)
        self.refused.add(connection.peer_host, reported)
        more = self._refusal_lines.admit(self.clock.monotonic())
        if more is not None:
            logger.warning("refused the connection from %s: %s%s", connection.peer, reported, more)
        connection.abort()

    async def _close_idle_connections(self) -> None:
        idle_s = self.limits.idle_ms / 1000
        paused_s = self._awake.paused_s()
        while True:
            await asyncio.sleep(aligned_delay_s(min(IDLE_CHECK_S, idle_s / 4)))
            now_s = self.clock.monotonic()
            paused_before_s = paused_s
            paused_s = self._awake.paused_s()
            for connection in list(self.connections):
                if paused_s > paused_before_s:  # time in which this process was frozen doesn't count as idle
                    active_s = max(connection.last_request_at, connection.last_waited_at)
                    connection.last_waited_at = min(now_s, active_s + paused_s - paused_before_s)

                quiet_s = now_s - connection.last_request_at
                if quiet_s > HANG_UP_AFTER_S and not connection.is_producing and connection.is_abandoned:
                    connection.abort()
                elif (
                    connection.outgoing.has_unanswered or connection.muted_for_s
                ) and not connection.outgoing.is_sending:
                    connection.last_waited_at = now_s
                elif min(quiet_s, now_s - connection.last_waited_at) > idle_s:
                    self._close_idle(connection)

            if self.memory.is_short:
                self._drop_slowest(now_s)
            self.memory.resume()
            self.memory.pool.shrink()
            self._drop_unread(self.limits.buffered_bytes)
            self._idle.clear()

    def _drop_slowest(self, now_s: float) -> None:
        """While memory is short, disconnect each client whose request has stalled for `SHORT_MEMORY_TIMEOUT_S`."""
        if self.memory.pool.lent_bytes < self.memory.max_bytes // 2:
            return  # whole requests that wait for this node fill the memory, so it has stalled the others itself

        for connection in sorted(self.connections, key=lambda client: client.last_request_at):
            if not self.memory.is_short or now_s - connection.last_request_at < SHORT_MEMORY_TIMEOUT_S:
                return
            if connection.is_mid_frame:
                reported = f"max.buffered.bytes ({self.limits.buffered_bytes}) is used up and its request has stalled"
                connection.cut_off(reported)

    def check_unread_soon(self) -> None:
        """Called when a client's socket is full. Responses could pile up by a gigabyte before the regular check."""
        if self._unread_timer is None:
            self._unread_timer = self.loop.call_later(UNREAD_CHECK_S, self._check_unread)

    def _check_unread(self) -> None:
        self._unread_timer = None
        self._drop_unread(self.limits.buffered_bytes + UNREAD_BURST_BYTES)

    def _drop_unread(self, max_bytes: int) -> None:
        """Disconnect clients that don't read their responses, until unread responses fit into ``max_bytes``."""
        unread = [connection for connection in self.connections if connection.outgoing.is_sending]
        if (spared := self._reader_of_large_batch(unread)) is not None:
            unread.remove(spared)

        excess = sum(connection.outgoing.unsent_bytes for connection in unread) - max_bytes
        for connection in sorted(unread, key=lambda client: client.last_request_at):
            if excess <= 0:
                return
            excess -= connection.outgoing.unsent_bytes
            connection.cut_off(f"unread responses take more than max.buffered.bytes ({self.limits.buffered_bytes})")

    def _reader_of_large_batch(self, unread: list[Connection]) -> Connection | None:
        """One response at a time may be larger than the whole limit, for as long as its client keeps reading it."""
        now_s = self._awake.monotonic()
        spared, before_bytes, read_s = self._spared
        if spared not in unread:
            too_large = (client for client in unread if client.outgoing.unsent_bytes > self.limits.buffered_bytes)
            spared = next(too_large, None)
            before_bytes = -1

        unsent_bytes = 0 if spared is None else spared.outgoing.unsent_bytes
        if unsent_bytes != before_bytes:
            read_s = now_s
        self._spared = spared, unsent_bytes, read_s
        return spared if now_s - read_s < SHORT_MEMORY_TIMEOUT_S else None

    def _close_idle(self, connection: Connection) -> None:
        if connection.outgoing.is_sending:
            connection.cut_off("it doesn't read its responses")
        elif connection.is_mid_frame:
            connection.cut_off(f"a request was still incomplete after {self.limits.idle_ms} ms")
        else:
            connection.abort()
