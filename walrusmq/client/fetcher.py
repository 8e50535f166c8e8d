"""Fetches a consumer's records: finds offsets and leaders, and keeps a request pending at each leader."""

from __future__ import annotations

import asyncio
import logging
from collections import OrderedDict
from functools import partial

from walrusmq.client.background_jobs import BackgroundJobs, guarded
from walrusmq.client.cluster import Cluster
from walrusmq.client.errors import BrokerError, ClientError, ConnectError
from walrusmq.client.fetch_session import MAX_WAIT_MS, FetchSession
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.offsets import find_some_offsets
from walrusmq.client.positions import Position
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.fetch import FetchResponse, PartitionData

LEADERS = -1
OFFSETS = -2
"""Job keys. A job that connects to a node uses the node's id."""
FETCHING = "fetch"
"""Fetches wait at the broker, so they use a separate connection to each leader."""
MAX_BUFFERED_BYTES = 64 << 20
"""Fetching pauses while this much is unread."""
BEFORE_ASKING_S = 0.02
"""The delay before looking up leaders. The node that refused may not know the new one yet."""

log = logging.getLogger("walrusmq.client")


class Fetcher:
    """Fetches for all positions. The reader waits for `change`, and calls `look_at` after each read or seek."""

    def __init__(self, cluster: Cluster, reset_to: int | None, unreachable_timeout_s: float | None = None) -> None:
        self.positions: dict[TopicPartition, Position] = {}
        self.readable: OrderedDict[Position, int] = OrderedDict()
        """Positions with buffered records, and their sizes. They are read in turn."""
        self.failure: BaseException | None = None
        """The error that stopped the fetcher."""
        self._cluster = cluster
        self._reset_to = reset_to
        self._unreachable_timeout_s = unreachable_timeout_s
        self._loop = asyncio.get_running_loop()
        self._outages: dict[str, tuple[asyncio.TimerHandle, ClientError]] = {}
        self._buffered_bytes = 0
        """The sum over all readable positions, kept up to date so that a turn needn't visit them."""
        self._sessions: dict[int, FetchSession] = {}
        self._session_of: dict[Position, FetchSession] = {}
        self._changed: dict[Position, None] = {}
        self._jobs = BackgroundJobs("consumer", self._soon, self.end, partial(self.note_outage, FETCHING))
        self._next_turn: asyncio.Handle | None = None
        self._safe_turn = guarded(self._turn, "consumer", self.end)
        self._change = asyncio.Event()

    def add(self, where: TopicPartition, offset: int) -> Position:
        """Start fetching a partition at this offset."""
        position = self.positions[where] = Position(where)
        self.move(position, offset)
        return position

    def hold(self, position: Position, who: str) -> None:
        """Pause a partition."""
        position.holds.add(who)
        self.look_at(position)

    def release(self, position: Position, who: str) -> None:
        """Resume a partition."""
        position.holds.discard(who)
        self.look_at(position)

    def remove(self, where: TopicPartition) -> None:
        """Stop fetching a partition."""
        position = self.positions.pop(where)
        position.move(None)
        self.look_at(position)

    def move(self, position: Position, offset: int | None) -> None:
        """Seek to an offset. With None, ``auto_offset_reset`` decides."""
        position.move(offset)
        self.look_at(position)

    def look_at(self, position: Position) -> None:
        """Recheck what a changed position needs, and move it to the back of the queue."""
        self._buffered_bytes -= self.readable.pop(position, 0)
        if position.is_readable:
            self.readable[position] = position.buffered_bytes
            self._buffered_bytes += position.buffered_bytes
        self._changed[position] = None
        self._soon()

    async def change(self) -> None:
        """Wait until there may be something to read. Raises the error that stopped the fetcher."""
        if self.failure is None:
            await self._change.wait()
        if self.failure is not None:
            raise self.failure

    def end(self, why: BaseException) -> None:
        """Stop fetching. Waiters get the error."""
        if self.failure is not None:
            return
        self.failure = why
        if self._next_turn is not None:
            self._next_turn.cancel()
        for timer, _ in self._outages.values():
            timer.cancel()
        self._jobs.cancel()
        self.notify()

    async def stop(self, why: BaseException) -> None:
        """Stop fetching, and wait for all jobs to end."""
        self.end(why)
        await self._jobs.stopped()

    def notify(self) -> None:
        """Wake the tasks that are waiting for a change."""
        self._change.set()
        self._change.clear()  # current waiters still wake up; later ones wait for the next change

    def _soon(self) -> None:
        if self._next_turn is None and self.failure is None:
            self._next_turn = self._loop.call_soon(self._safe_turn)

    def _turn(self) -> None:
        """Process the changed positions, and keep a request pending at each leader."""
        self._next_turn = None
        changed, self._changed = self._changed, {}
        for position in changed:
            if not self._place(position):
                self._changed[position] = None
        if self._buffered_bytes < MAX_BUFFERED_BYTES:
            for node_id, session in self._sessions.items():
                if session and not session.is_asking:
                    self._ask(node_id, session)
        if not self._changed and all(session.has_answered for session in self._sessions.values() if session):
            self.note_outage(FETCHING, None)
        self.notify()

    def note_outage(self, what: str, problem: ClientError | None) -> None:
        """Record a failure, or a recovery (None). A long outage is fatal."""
        if problem is None:
            if what in self._outages:
                self._outages.pop(what)[0].cancel()
        elif what in self._outages:
            self._outages[what] = self._outages[what][0], problem
        elif self._unreachable_timeout_s is not None and self.failure is None:
            timer = self._loop.call_later(self._unreachable_timeout_s, lambda: self.end(self._outages[what][1]))
            self._outages[what] = timer, problem

    def _place(self, position: Position) -> bool:
        """Add a position to its leader's session, or leave it out. Returns False if a lookup is needed first."""
        session = None
        is_known = True
        if self.positions.get(position.where) is position and position.error is None:
            if position.fetched is None:
                self._jobs.run(OFFSETS, self._find_offsets)
                is_known = False
            elif (leader := self._cluster.metadata.leader(*position.where)) is None:
                self._jobs.run(LEADERS, self._find_leaders)
                is_known = False
            else:
                self._check_topic(position)
                session = self._sessions.get(leader)
                if session is None:
                    session = self._sessions[leader] = FetchSession(self._cluster.metadata)
        old = self._session_of.pop(position, None)
        if old is not None and old is not session:
            old.remove(position)
        if session is not None:
            self._session_of[position] = session
            if position.wants_more:
                session.add(position)
            elif position.holds:
                session.remove(position)
            else:
                session.leave_out(position)
        return is_known

    def _check_topic(self, position: Position) -> None:
        """Read a recreated topic from the start. The old topic's offsets would skip its first records."""
        topic_id = self._cluster.metadata.topics[position.where.topic].topic_id
        if position.topic_id is not None and position.topic_id != topic_id:
            log.warning("%s was deleted and recreated: reading it from the start", position.where.topic)
            self.move(position, 0)
        position.topic_id = topic_id

    async def _find_offsets(self) -> None:
        wanted = {where: self._reset_to for where, position in self.positions.items() if position.fetched is None}
        found, problem = await find_some_offsets(self._cluster, {k: v for k, v in wanted.items() if v is not None})
        for where, offset in found.items():
            position = self.positions.get(where)
            if position is not None and position.fetched is None:
                self.move(position, offset)
        if problem is not None:
            raise problem

    async def _find_leaders(self) -> None:
        await asyncio.sleep(BEFORE_ASKING_S)
        metadata = self._cluster.metadata
        wanted = {where.topic for where in self.positions if metadata.leader(*where) is None}
        codes = await self._cluster.refresh(wanted)
        for topic, code in codes.items():
            if topic in wanted:
                raise BrokerError(code, f"topic {topic}")
        for where in self.positions:
            if metadata.leader(*where) is None:
                raise BrokerError(ErrorCode.LEADER_NOT_AVAILABLE, str(where))

    def _ask(self, node_id: int, session: FetchSession) -> None:
        connection = self._cluster.open_connection(node_id, FETCHING)
        if connection is None:
            self._jobs.run(node_id, lambda: self._connect(node_id))
            return
        session.is_asking = True
        answer = connection.send(session.request(), MAX_WAIT_MS / 1000 + self._cluster.request_timeout_s)
        settle = guarded(lambda: self._answered(node_id, session, answer), "consumer", self.end)
        answer.add_done_callback(lambda _: settle())

    async def _connect(self, node_id: int) -> None:
        try:
            await self._cluster.connection(node_id, FETCHING)
        except ClientError:
            self._give_up(node_id)
            raise

    def _give_up(self, node_id: int) -> None:
        """Look for new leaders for the partitions of an unreachable node."""
        self._cluster.metadata.forget_node(node_id)
        session = self._sessions.pop(node_id, None)
        for position, its_session in self._session_of.items():
            if its_session is session:
                self._changed[position] = None
        self._soon()

    def _answered(self, node_id: int, session: FetchSession, answer: asyncio.Future[FetchResponse]) -> None:
        if self.failure is not None:
            return
        session.is_asking = False
        error = answer.exception()
        if isinstance(error, ConnectError):
            log.warning("the consumer has to wait: %s", error)
            self.note_outage(FETCHING, error)
            self._give_up(node_id)
            return
        session.has_answered = True
        response = answer.result()
        for position, data in session.take(response, self.positions):
            self._take(position, data, response)
        self._soon()

    def _take(self, position: Position, data: PartitionData, response: FetchResponse) -> None:
        """Buffer a partition's records, or handle its error."""
        metadata, where = self._cluster.metadata, position.where
        if not data.error_code:
            position.end = data.high_watermark
            if data.records:
                position.take(data.records)
        elif data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE and self._reset_to is not None:
            log.warning("%s has no offset %s: falling back to auto_offset_reset", where, position.fetched)
            position.move(None)
        else:
            error = BrokerError(data.error_code, f"reading {where} at offset {position.fetched}")
            if not error.is_retriable:
                position.error = error
            elif not metadata.follow(*where, data.current_leader, response.node_endpoints):
                metadata.lose_leader(*where)
        self.look_at(position)
