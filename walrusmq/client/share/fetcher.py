"""Acquires a share consumer's records from the leaders. ``routes`` finds the leaders, and ``links`` talks to them.

A fetched record is locked, so no other consumer can work on it, and Kafka counts it as delivered even if it is never
used. So we fetch only while a caller waits, from one leader at a time, and only as many records as that caller wants.
``read_ahead`` has the one exception.
"""

import asyncio
import contextlib
import logging
import math
from collections import deque
from collections.abc import Awaitable, Callable, Container, Set
from typing import Any

from walrusmq.client.consumer.group.consumer_protocol import Assigned
from walrusmq.client.consumer.outages import Outages
from walrusmq.client.errors import BrokerError, ClientError, Closed, Unreadable
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.network.cluster import Cluster
from walrusmq.client.network.connection import SILENCE_S
from walrusmq.client.network.errands import Errands, watched
from walrusmq.client.network.frozen_clock import cannot_wait, is_frozen
from walrusmq.client.share.links import Link, Links
from walrusmq.client.share.member import HEARTBEATS, ShareMember
from walrusmq.client.share.read_ahead import MAX_AHEAD_S, ReadAhead
from walrusmq.client.share.records import AcknowledgeType, Job, Limit, acquired_in
from walrusmq.client.share.routes import TICK_S, Fetchable, Routes
from walrusmq.client.share.session import Report
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.text.plurals import first_few
from walrusmq.runtime.timing import clocks

MAX_WAIT_S = 0.25
"""How long the fetches from all leaders wait in all. It is short, since they hold up acknowledgements and closing."""
MIN_WAIT_S = 0.02
UNCLAIMED_S = 1.0
"""If a caller is cancelled during a fetch, its records wait this long for another caller, and are then put back."""
MAX_RECORDS = 10_000
"""The most records that one fetch asks for. No broker lets a group lock more in one partition."""
MAX_ACQUIRED = 1_000_000
"""The most offsets that one response may lock in a partition, so that a wrong range can't fill the memory."""
MAX_NAMED = 5
"""The most partitions that a warning names."""

log = logging.getLogger("walrusmq.client")


class ShareFetcher:
    """Fetches for the callers that wait, and keeps the records that have arrived until a caller claims them."""

    def __init__(
        self,
        cluster: Cluster,
        member: ShareMember,
        report: Report,
        limit: Callable[[], Awaitable[Limit]],
        timeout_s: float | None,
    ) -> None:
        self.failure: BaseException | None = None
        """The error that stopped the fetching."""
        self.outages = Outages(timeout_s, self.end)
        self.idle_s = 0.0
        """For how long fetches have waited in vain since the last record or problem."""
        self.read_ahead = ReadAhead()

        self._cluster = cluster
        self._member = member
        self._limit = limit

        self._unassigned_s = 0.0
        """For how long callers have waited while the group gave this member no partition."""
        self._loop = asyncio.get_running_loop()
        self._arrived: deque[Job] = deque()
        self._unclaimed_at = 0.0
        """When the records that have arrived are put back."""
        self._error: ClientError | None = None
        """The error that the next caller gets, once all fetched records have been handed out."""

        self._errands = Errands[int]("consumer", self.notify, self.end)
        self.links = Links(cluster, member, report, self.end)
        self._routes = Routes(
            cluster,
            member,
            self.links,
            self._errands,
            on_hindrance=self._end_idleness,
            on_problem=self._note_problem,
            on_recovery=self.outages.end,
        )

        self._fetching: asyncio.Task[None] | None = None
        self.wakeup = asyncio.Event()
        self._maintenance = watched(self._maintain_locks(), "consumer", self.end)

    def notify(self) -> None:
        """Wake the callers that wait for partitions or leaders."""
        self.wakeup.set()
        self.wakeup.clear()

    async def change(self) -> None:
        """Wait for `notify`. Raises the error that stopped the fetching."""
        if self.failure is None:
            await self.wakeup.wait()
        if self.failure is not None:
            raise self.failure

    def end(self, why: BaseException) -> None:
        """Stop fetching. Callers get the error. Acknowledgements are still sent."""
        self.outages.clear()
        self.failure = self.failure or why
        self.notify()

    def raise_later(self, error: ClientError) -> None:
        """Keep an error for the next caller. If one is waiting already, this one is logged."""
        if self._error is None:
            self._error = error
        else:
            log.error("%s", error)

    async def open(self) -> None:
        """Open a session with each leader by fetching zero records. WalrusMQ then sets a new group's start offsets."""
        for node_id, partitions in self._routes.leaders().items():
            await self._routes.connect(node_id)
            if (link := self.links.by_node.get(node_id)) is not None:
                await asyncio.wait([self.links.spawn(self._fetch(link, partitions, 0, 0))])
        self._check()

    async def begin(
        self, begun: Container[TopicPartition], timeout_s: float, find_look_back_s: Callable[[float], Awaitable[float]]
    ) -> None:
        """Fetch from each partition that has no start offset yet, because Kafka sets it only in a real fetch.

        If a leader has moved or is down, this retries. After the timeout it only warns, so that the other partitions
        are read. A group that looks further back than the timeout would gain nothing by waiting.
        """
        deadline = clocks.steady_s() + timeout_s
        done = {assigned for assigned, where in self._member.partitions().items() if where in begun}
        look_back_s: float | None = None
        while True:
            done |= await self._fetch_once(self._member.assigned - done)
            self._check()

            missing = self._member.assigned - done
            if not missing:
                return

            if look_back_s is None:
                look_back_s = await find_look_back_s(timeout_s)
            if look_back_s == math.inf:
                return
            if look_back_s > timeout_s or clocks.steady_s() >= deadline or is_frozen(self._loop):
                self._warn_of_late_start(missing)
                return

            await self._wait_for_change(TICK_S)

    async def _fetch_once(self, wanted: Container[Assigned]) -> set[Assigned]:
        """Ask the connected leaders of these partitions for one record. Returns the partitions without an error."""
        served: set[Assigned] = set()
        for node_id, own in self._routes.leaders().items():
            partitions = Fetchable({assigned: where for assigned, where in own.items() if assigned in wanted})
            if partitions and (link := self.links.by_node.get(node_id)) is not None:
                await asyncio.wait([self.links.spawn(self._fetch(link, partitions, 1, MAX_WAIT_S))])
                if self.links.is_current(link):
                    served |= partitions.assigned - self._routes.failing

        return served

    def _warn_of_late_start(self, missing: Set[Assigned]) -> None:
        names = sorted(str(where) for assigned, where in self._member.partitions().items() if assigned in missing)
        log.getChild("advice").warning(
            "share group %s may miss what is sent to %s until a leader answers. "
            'To get all records, pass auto_offset_reset="earliest"',
            self._member.group,
            first_few(names, MAX_NAMED) or "its topics",
        )

    async def next_records(
        self,
        max_records: int,
        timeout_s: float = math.inf,
        idle_s: float = math.inf,
        *,
        only: Assigned | None = None,
        is_wanted: Callable[[], bool] = lambda: True,
        may_read_ahead: bool = False,
    ) -> list[Job]:
        """Wait for up to ``max_records`` records.

        Every leader is asked at least once, even after the timeout, unless ``is_wanted`` returns False. ``only`` limits
        the fetch to one partition. Raises a ClientError.
        """
        self._cluster.check_caller()
        began = clocks.steady_s()
        while True:
            if self._fetching is not None and not self._fetching.done():
                await asyncio.wait([self._fetching])
            if self.failure is None and (records := self._claim(max_records)):
                return records

            self._check()
            if self._fetching is not None and not self._fetching.done():  # another caller was quicker
                continue
            if not is_wanted():
                return []

            leaders = self._routes.leaders()
            left_s = began + timeout_s - clocks.steady_s()
            if only is not None:
                leaders = {node_id: Fetchable({only: own[only]}) for node_id, own in leaders.items() if only in own}
            links = [self.links.by_node[node_id] for node_id in leaders if node_id in self.links.by_node]
            link = min(links, key=lambda link: link.fetched_at, default=None)

            is_asking = link is not None and link.fetched_at < began
            if not is_asking and (left_s <= 0 or self.idle_s >= idle_s):
                return []
            if link is None:
                await self._wait_for_change(left_s)
                continue

            is_busy = any(other.had_records for other in links if other is not link)
            wait_s = 0 if is_busy else max(min(max(MAX_WAIT_S / len(links), MIN_WAIT_S), left_s), 0)
            ahead = self.read_ahead.plan() if may_read_ahead and link.can_put_back else 0
            self._fetching = self.links.spawn(
                self._fetch_ahead(link, leaders[link.node_id], max_records, ahead, wait_s)
            )

    async def _fetch_ahead(self, link: Link, partitions: Fetchable, wanted: int, ahead: int, wait_s: float) -> None:
        await self._fetch(link, partitions, min(wanted + ahead, MAX_RECORDS), wait_s)
        is_suspect = any(lock.delivery_count > 1 or lock.is_last for _, lock in self._arrived)
        if is_suspect:
            self.read_ahead.stop()
        if not ahead or len(self._arrived) <= wanted:
            return

        link.has_read_ahead = not is_suspect
        self._unclaimed_at = clocks.steady_s() + MAX_AHEAD_S
        if is_suspect:
            while len(self._arrived) > wanted:
                self.links.auto_acknowledge(self._arrived.pop()[1], AcknowledgeType.PUT_BACK)
            self._unclaimed_at = math.inf
            await self.links.flush()  # the first job may kill the worker
            self._unclaimed_at = clocks.steady_s() + UNCLAIMED_S

    def peek(self) -> list[Job]:
        """The jobs that have arrived. This and the next two methods need no event loop."""
        return list(self._arrived) if self.failure is None else []

    def drop(self, count: int) -> None:
        """Note that a caller has taken the first of those jobs."""
        for _ in range(count):
            self._arrived.popleft()[1].is_with_caller = True

    def take_if(self, is_wanted: Callable[[Job], bool]) -> Job | None:
        """Take the next job that has arrived, if it is wanted."""
        if self._arrived and self.failure is None and is_wanted(self._arrived[0]):
            return self._arrived.popleft()
        return None

    def keep_for_next_read(self, taken: list[Job]) -> None:
        """Take back records that the caller had no time to deserialize, and renew their locks while they wait."""
        for _, lock in taken:
            lock.is_kept = True

        self._arrived.extendleft(reversed(taken))
        self._unclaimed_at = clocks.steady_s() + taken[0][1].lock_s

    def _claim(self, max_records: int) -> list[Job]:
        claimed: list[Job] = []
        now = clocks.steady_s()
        while self._arrived and len(claimed) < max_records:
            _, lock = job = self._arrived.popleft()
            if lock.lost is None and now < lock.expires_at:
                claimed.append(job)
        return claimed

    def _check(self) -> None:
        if self.failure is not None:
            raise self.failure
        error = self._error
        self._error = None
        if error is not None:
            raise error

    async def _wait_for_change(self, timeout_s: float) -> None:
        if is_frozen(self._loop):
            raise cannot_wait("no partition can be read at the moment")
        began = clocks.steady_s()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(min(timeout_s, TICK_S)):
                await self.wakeup.wait()
        if self._member.assigned or HEARTBEATS in self.outages:
            return
        waited_s = clocks.steady_s() - began
        if self._unassigned_s < SILENCE_S <= self._unassigned_s + waited_s:
            topics = ", ".join(sorted(self._member.topics))
            log.warning("share group %s has no partition for this consumer: is %s deleted?", self._member.group, topics)
        self._unassigned_s += waited_s
        self.idle_s += waited_s

    def _end_idleness(self) -> None:
        self.idle_s = 0

    def _note_problem(self, assigned: Assigned, problem: ClientError) -> None:
        """If the error isn't retriable, the next caller gets it."""
        if _is_retriable(problem):
            if self.failure is None:
                self.outages.record(assigned, problem)
        elif self._error is None:
            self._error = problem

    async def _fetch(self, link: Link, partitions: Fetchable, most: int, wait_s: float) -> None:
        async with link.requesting:
            if self.failure is not None or not self.links.is_current(link):
                return

            link.fetched_at = clocks.steady_s()
            link.had_records = link.has_read_ahead = False
            request, sent = link.session.fetch_request(partitions.assigned, most, math.ceil(wait_s * 1000))
            try:
                response, parts = await self.links.exchange(link, request, sent, wait_s)
            except ClientError as error:
                for assigned in partitions:
                    self._routes.back_off(assigned, error)
                return

            self.idle_s = self.idle_s + wait_s
            self._unassigned_s = 0
            told = [acquired.delivery_limit for part in parts.values() for acquired in part.acquired_records[:1]]
            limit = Limit(told[0], is_known=True, can_put_back=True) if told and told[0] > 0 else None

            for assigned in partitions.assigned.intersection([*parts, *self._routes.failing]):
                where = partitions[assigned]
                part = parts.get(assigned)
                if part is not None and part.error_code:
                    if not self._cluster.metadata.follow(*where, part.current_leader, response.node_endpoints):
                        self._cluster.metadata.lose_leader(*where)
                    self._routes.back_off(
                        assigned, BrokerError(part.error_code, f"reading {where}", part.error_message)
                    )
                    continue
                self._routes.recover(assigned)
                if part is not None and part.acquired_records:
                    limit = limit or await self._limit()
                    self._acquire(link, assigned, where, part, limit)
        self.links.send_soon(link)

    def _acquire(self, link: Link, assigned: Assigned, where: TopicPartition, part: Any, limit: Limit) -> None:
        session = link.session
        ranges = part.acquired_records
        acquired_count = sum(max(acquired.last_offset + 1 - acquired.first_offset, 0) for acquired in ranges)
        if not 0 < acquired_count <= MAX_ACQUIRED:
            raise BrokerError(ErrorCode.UNKNOWN_SERVER_ERROR, f"reading {where}", "the acquired offsets make no sense")

        counts = {
            at: acquired.delivery_count
            for acquired in ranges
            for at in range(acquired.first_offset, acquired.last_offset + 1)
        }
        self.idle_s = 0
        now = clocks.steady_s()
        self._unclaimed_at = now + UNCLAIMED_S
        link.had_records = True
        link.can_put_back = limit.can_put_back
        locks = session.acquire(assigned, where, counts, limit, link.fetched_at, now)

        rest = AcknowledgeType.GAP
        try:
            for record in acquired_in(memoryview(part.records or b""), where, locks):
                self._arrived.append((record, locks.pop(record.offset)))
        except KafkaError as error:  # another worker may be able to read these records, if it has their codec
            rest = AcknowledgeType.RELEASE
            self.raise_later(Unreadable(*where, min(locks, default=max(counts)), str(error)))
        for lock in locks.values():
            session.acknowledge(lock, rest)

        if not self.links.is_current(link):  # its connection was lost while we asked for the limit
            session.end(session.connection.lost or Closed("the consumer is closed"))

    async def _maintain_locks(self) -> None:
        while True:
            try:
                await asyncio.sleep(TICK_S)
            except asyncio.CancelledError:
                self.links.report_unconfirmed()
                raise

            now = clocks.steady_s()
            while self._arrived and now >= self._unclaimed_at:
                _, lock = self._arrived.popleft()
                if lock.lost is None:
                    self.links.auto_acknowledge(lock, AcknowledgeType.PUT_BACK)

            self.links.maintain(now)

    async def close(self, why: Closed) -> None:
        """Send the last acknowledgements, and end the sessions. Ending a session releases its unanswered records."""
        self.end(why)
        self.links.is_closed = True
        self._maintenance.cancel()
        self._errands.cancel()
        self._arrived.clear()
        try:
            await self._errands.stopped()
            await self.links.close(why)
        finally:
            self.links.drop_all(why)
            if self._error is not None:
                log.error("%s", self._error)


def _is_retriable(problem: ClientError) -> bool:
    code = problem.code if isinstance(problem, BrokerError) else None
    is_temporary = problem.is_retriable or code in (ErrorCode.UNKNOWN_SERVER_ERROR, ErrorCode.FENCED_STATE_EPOCH)
    return is_temporary and code != ErrorCode.CORRUPT_MESSAGE
