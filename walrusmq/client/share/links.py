"""A share consumer's *links*: its session with each leader, over which its acknowledgements go."""

import asyncio
import contextlib
import logging
import math
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from walrusmq.client.errors import BrokerError, ClientError, Closed
from walrusmq.client.network.client_clock import client_clock
from walrusmq.client.network.cluster import SHARING, Cluster
from walrusmq.client.network.errands import watched
from walrusmq.client.share.member import ShareMember
from walrusmq.client.share.records import AcknowledgeType, AcquisitionLock
from walrusmq.client.share.session import OPEN, Report, Sent, ShareSession
from walrusmq.runtime.timing import clocks

LINGER_S = 0.005
"""How long an acknowledgement waits for a fetch that can carry it."""
AHEAD_LINGER_S = 0.02
"""The same while jobs are read ahead. The next fetch comes only after all of them."""

log = logging.getLogger("walrusmq.client")


@dataclass(slots=True, eq=False)
class Link:
    """The session with one leader. ``requesting`` lets only one request be in flight."""

    node_id: int
    session: ShareSession
    requesting: asyncio.Lock = field(default_factory=asyncio.Lock)
    fetched_at: float = -math.inf
    """When its last fetch began."""
    had_records: bool = False
    can_put_back: bool = False
    """See `Limit`. It is known once the leader has sent a record."""
    linger: asyncio.TimerHandle | None = None
    has_read_ahead: bool = False
    """Whether its last fetch has brought more jobs than the program waited for."""


class Links:
    """Sends the sessions' requests. Each runs in its own task, so cancelling a caller breaks no session."""

    def __init__(
        self, cluster: Cluster, member: ShareMember, report: Report, fail: Callable[[BaseException], None]
    ) -> None:
        self.by_node: dict[int, Link] = {}
        self.is_closed = False

        self._cluster = cluster
        self._member = member
        self._report = report
        self._fail = fail
        self._loop = asyncio.get_running_loop()
        self._tasks: set[asyncio.Task[None]] = set()

    async def connect(self, node_id: int) -> None:
        """Raises ConnectError."""
        connection = await self._cluster.connection(node_id, SHARING)
        if node_id not in self.by_node:
            session = ShareSession(self._member.group, self._member.member_id, connection, self._report)
            self.by_node[node_id] = Link(node_id, session)

    def is_current(self, link: Link) -> bool:
        """Whether the link hasn't been dropped."""
        return self.by_node.get(link.node_id) is link

    def spawn(self, work: Any) -> asyncio.Task[None]:
        task = watched(work, "consumer", self._fail)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def exchange(self, link: Link, request: Any, sent: Sent, wait_s: float = 0) -> tuple[Any, dict[Any, Any]]:
        """Send a session's next request. An error of the whole request ends the session, and is raised."""
        session = link.session
        if link.linger is not None and not session.has_unsent:  # later answers get their own full wait
            link.linger.cancel()
            link.linger = None

        sent_at = clocks.steady_s()
        try:
            response = await session.connection.send(request, self._cluster.request_timeout_s + wait_s)
            if response.error_code:
                what = f"the session of share group {self._member.group} with node {link.node_id}"
                raise BrokerError(response.error_code, what, response.error_message)
        except ClientError as error:
            session.handle_failure(sent, error)
            self.drop(link, error)
            raise
        return response, session.handle_response(response, sent, sent_at, clocks.steady_s())

    def drop(self, link: Link, why: ClientError) -> None:
        """End a session, and close its connection."""
        if self.is_current(link):
            del self.by_node[link.node_id]
            link.session.connection.close()
            link.session.end(why)

    def acknowledge(self, lock: AcquisitionLock, ack_type: AcknowledgeType) -> None:
        """Send an answer or a renewal within a moment."""
        lock.session.acknowledge(lock, ack_type)
        self._send_soon_for(lock)

    def _send_soon_for(self, lock: AcquisitionLock) -> None:
        for link in self.by_node.values():
            if link.linger is None and link.session is lock.session:
                self.send_soon(link)

    def auto_acknowledge(self, lock: AcquisitionLock, ack_type: AcknowledgeType) -> None:
        """Acknowledge a record on the user's behalf, unless it is already answered or the consumer is closed."""
        if self.queue_automatic(lock, ack_type):
            self._send_soon_for(lock)

    def queue_automatic(self, lock: AcquisitionLock, ack_type: AcknowledgeType) -> bool:
        """Like `auto_acknowledge`, but without the event loop. The next request or `maintain` sends the answer."""
        if lock.ack_type is not None or lock.answer is not None or self.is_closed:
            return False

        lock.is_automatic = True
        lock.session.acknowledge(lock, ack_type)
        return True

    def put_back_all(self) -> None:
        """Put back all unanswered records, because the program is exiting for an unrelated reason, such as Ctrl-C."""
        for link in self.by_node.values():
            for lock in list(link.session.locks.values()):
                self.auto_acknowledge(lock, AcknowledgeType.PUT_BACK)

    def send_soon(self, link: Link) -> None:
        """Send a link's acknowledgements, unless a fetch carries them first."""

        def send() -> None:
            link.linger = None
            if link.session.has_unsent:
                self.spawn(self._send(link))

        if link.linger is None and link.session.has_unsent:
            linger_s = AHEAD_LINGER_S if link.has_read_ahead else LINGER_S
            link.linger = self._loop.call_later(0 if client_clock().is_behind else linger_s, send)

    async def _send(self, link: Link) -> None:
        """Wait for the request in flight, and send what is left. The session reports what fails."""
        async with link.requesting:
            while link.session.has_unsent:
                request, sent = link.session.acknowledge_request()
                if sent:
                    with contextlib.suppress(ClientError):
                        await self.exchange(link, request, sent)

    async def flush(self) -> None:
        """Wait until each acknowledgement so far is confirmed, or reported as failed."""
        if links := [link for link in self.by_node.values() if link.session.locks or link.session.has_unsent]:
            await asyncio.wait([self.spawn(self._send(link)) for link in links])

    def maintain(self, now: float) -> None:
        """Renew the locks that are due, and drop the links whose connection is lost."""
        for link in list(self.by_node.values()):
            if (lost := link.session.connection.lost) is not None:
                self.drop(link, lost)
            else:
                link.session.maintain_locks(now)
                self.send_soon(link)

    def report_unconfirmed(self) -> None:
        """Log if the program ends while an acknowledgement is under way."""
        locks = (lock for link in self.by_node.values() for lock in link.session.locks.values())
        if not self.is_closed and (acknowledged := [lock for lock in locks if lock.ack_type is not None]):
            log.error("the consumer ends without close(), so its answer for %s may be lost", acknowledged[0])

    def drop_all(self, why: Closed) -> None:
        for link in list(self.by_node.values()):
            self.drop(link, why)

    async def close(self, why: Closed) -> None:
        """Send the last acknowledgements, and end the sessions. Ending a session releases its unanswered records."""
        await asyncio.gather(*(self._close(link, why) for link in list(self.by_node.values())))

    async def _close(self, link: Link, why: Closed) -> None:
        async with link.requesting:
            for lock in link.session.locks.values():
                if lock.ack_type is None and not lock.is_with_caller:
                    lock.is_automatic = True
                    link.session.acknowledge(lock, AcknowledgeType.PUT_BACK)
        await self._send(link)
        async with link.requesting:
            link.session.abandon(why)
            if link.session.epoch != OPEN:
                with contextlib.suppress(ClientError):  # closing the connection ends the session too
                    await self.exchange(link, link.session.close_request(), {})
