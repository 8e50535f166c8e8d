"""Fetches a consumer's records: finds offsets and leaders, and keeps a request pending at each leader.

A `Position` holds one partition's offsets and buffered records. The fetcher works in *passes*: each pass is one event
loop callback, which adds the changed positions to their leaders' fetch sessions and sends the next requests.
"""

import asyncio
import logging
from collections import OrderedDict
from collections.abc import Callable, Iterable
from functools import partial

from walrusmq.client.consumer.fetch_session import LAST_VERSION_WITH_NAMES, MAX_WAIT_MS, FetchSession
from walrusmq.client.consumer.outages import Outages
from walrusmq.client.consumer.positions import NO_OFFSET, PARTITION_BYTES, Position, Sieve
from walrusmq.client.consumer.preferred_replicas import PreferredReplicas
from walrusmq.client.errors import BrokerError, ClientError, ConnectError
from walrusmq.client.metadata import NO_TOPIC_ID, TopicPartition
from walrusmq.client.network.client_clock import client_clock
from walrusmq.client.network.cluster import Cluster
from walrusmq.client.network.connection import Connection
from walrusmq.client.network.errands import Errands, guarded
from walrusmq.client.network.frozen_clock import cannot_wait, is_frozen
from walrusmq.client.offsets.lookups import EARLIEST, find_some_offsets
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.fetch import FetchResponse, PartitionData
from walrusmq.runtime.text.plurals import counted

LEADERS = -1
OFFSETS = -2
"""Keys for `Errands`. Looking up offsets at node N has the key ``OFFSETS - N``, and connecting to it has N."""
FETCH = 1
FETCHING = ("fetch", "fetch after a seek")
"""Fetches wait at the broker, so they use a separate connection to each leader. A seek may open a second one."""
MAX_SPARE_S = 60.0
"""If the other connection was unused for longer, it is replaced, because a NAT may have forgotten it."""
READ_AHEAD_BYTES = 64 << 20
"""While this much is unread, only partitions without records are fetched, so that backlogs can't starve them."""
MIN_FETCH_BYTES = 16 << 10
MAX_BUFFERED_BYTES = 256 << 20
"""Fetching pauses while this much is unread."""
BEFORE_ASKING_S = 0.02
"""The delay before a metadata refresh. A former leader may not know its successor yet."""
QUICK_RETRIES_S = 0.5
BACKOFF_S = 0.2
"""The retry interval once a partition has failed for `QUICK_RETRIES_S`. A change of leader takes less than that."""

log = logging.getLogger("walrusmq.client")


class Fetcher:
    """Fetches for all positions. The reader waits for `change`, and calls `recheck` after each read or seek."""

    def __init__(
        self,
        cluster: Cluster,
        reset_to: int | None,
        isolation: int,
        unreachable_timeout_s: float | None,
        rack: str | None = None,
    ) -> None:
        self.isolation = isolation
        self.sieve: Sieve | None = None
        """For the positions that are added from now on."""
        self.positions: dict[TopicPartition, Position] = {}
        self.readable: OrderedDict[Position, int] = OrderedDict()
        """Positions with buffered records, and their sizes. They are read in turn."""
        self.failure: BaseException | None = None
        """The error that stopped the fetcher."""
        self.outages = Outages(unreachable_timeout_s, self.end)
        self.topics_changed = asyncio.Event()
        """Set when a partition turns out to be deleted, or its topic to be re-created."""
        self._cluster = cluster
        self._reset_to = reset_to
        self._rack = rack
        self._preferred = PreferredReplicas(self.recheck)
        self._loop = asyncio.get_running_loop()
        self._clock = client_clock()
        self._buffered_bytes = 0
        """The sum over all readable positions, kept up to date so that a pass needn't visit them."""
        self._sessions: dict[int, FetchSession] = {}
        self._session_of: dict[Position, FetchSession] = {}
        self._changed: dict[Position, None] = {}
        """The positions that the next pass must process.

        A position stays here while its leader or offset is unknown.
        """
        self._backing_off: set[Position] = set()
        self._hurried: set[Position] = set()
        """The positions that the user has added or moved. They don't wait for a pending fetch to time out."""
        self._pending: dict[FetchSession, Connection] = {}
        """The connection of each request in flight."""
        self._errands = Errands[int]("consumer", self._schedule_pass, self.end)
        self._next_pass: asyncio.Handle | None = None
        self._safe_pass = guarded(self._run_pass, "consumer", self.end)
        self.wakeup = asyncio.Event()
        self.watchers: set[Callable[[Position], None]] = set()
        """They are called with each position that has changed."""

    @property
    def is_full(self) -> bool:
        """Whether the buffers are at their limit. Partitions then don't take turns, since each would unpack a batch."""
        return self._buffered_bytes >= MAX_BUFFERED_BYTES

    @property
    def fetched_topics(self) -> set[str]:
        """The topics that are being fetched. A pause or a full buffer stops that."""
        if self.is_full:
            return set()
        return {where.topic for where, position in self.positions.items() if self._wants_more(position)}

    def add(self, position: Position) -> None:
        """Start fetching a partition."""
        position.sieve = self.sieve
        self.positions[position.where] = position
        self._hurried.add(position)
        self.recheck(position)

    def has(self, position: Position) -> bool:
        """Whether a position is still being fetched. One that was removed never comes back."""
        return self.positions.get(position.where) is position

    def hold(self, position: Position, who: str) -> None:
        """Pause a partition."""
        position.holds.add(who)
        self.recheck(position)

    def release(self, position: Position, who: str) -> None:
        """Resume a partition."""
        position.holds.discard(who)
        self.recheck(position)

    def remove(self, where: TopicPartition) -> None:
        """Stop fetching a partition."""
        position = self.positions.pop(where)
        self._preferred.forget(position)
        self.seek(position, None)

    def seek(self, position: Position, offset: int | None) -> None:
        """Move to an offset."""
        position.seek(offset)
        self.moved(position)

    def seek_for_caller(self, position: Position, offset: int, topic_id: bytes, *, is_in_transaction: bool) -> None:
        """Carry out the user's seek. If ``topic_id`` shows that the topic was re-created, switch to the new topic."""
        if topic_id not in (NO_TOPIC_ID, position.topic_id):
            self._switch_topic(position, topic_id)
        position.seek_for_caller(offset, is_in_transaction=is_in_transaction)
        self._hurried.add(position)
        self.moved(position)

    def moved(self, position: Position) -> None:
        """Fetch from where a position is now."""
        self.outages.end(position)
        self.recheck(position)

    def recheck(self, position: Position) -> None:
        """Schedule a pass for a position that has changed, and move it to the back of `readable`."""
        self._buffered_bytes -= self.readable.pop(position, 0)
        if position.is_readable:
            self.readable[position] = held_bytes = position.held_bytes
            self._buffered_bytes += held_bytes

        self._changed[position] = None
        self._schedule_pass()
        for watcher in self.watchers:
            watcher(position)

    async def change(self) -> None:
        """Wait until there may be something to read. Raises the error that stopped the fetcher."""
        if self.failure is None:
            await self.wakeup.wait()
        if self.failure is not None:
            raise self.failure

    def end(self, why: BaseException) -> None:
        """Stop fetching. Waiters get the error."""
        self.outages.clear()
        if self.failure is not None:
            return
        self.failure = why
        if self._next_pass is not None:
            self._next_pass.cancel()
        self._errands.cancel()
        self._preferred.close()
        self.notify()

    async def stop(self, why: BaseException) -> None:
        """Stop fetching, and wait for all errands to end."""
        self.end(why)
        await self._errands.stopped()

    def notify(self) -> None:
        """Wake the tasks that are waiting for a change."""
        self.wakeup.set()
        self.wakeup.clear()  # current waiters still wake up; later ones wait for the next change

    def _schedule_pass(self) -> None:
        if self._next_pass is None and self.failure is None:
            self._next_pass = self._loop.call_soon(self._safe_pass)

    def _run_pass(self) -> None:
        """Process the changed positions, and keep a request pending at each leader."""
        self._next_pass = None
        changed = self._changed
        self._changed = {}
        for position in changed:
            self._place(position)
        if not self.is_full:
            for node_id, session in self._sessions.items():
                if session.members and not session.is_asking:
                    self._send_fetch(node_id, session)
        else:
            self.outages.clear()  # no fetches are sent now, so an outage could never end
        self.notify()

    def _place(self, position: Position) -> None:
        """Add a position to its leader's session, or leave it out."""
        session = self._session_for(position)
        if self._session_of.get(position) is not session:
            self._leave_session(position)
        if session is None:
            if not self.has(position):
                self._hurried.discard(position)
            return
        self._session_of[position] = session
        if self._wants_more(position):
            position.fetch_bytes = self._fetch_bytes(position)
            session.add(position)
            self._hurry(position, session)
        else:
            self.outages.end(position)
            if position.holds:
                session.remove(position)
            else:
                session.leave_out(position)

    def _wants_more(self, position: Position) -> bool:
        return position.wants_more and (self._buffered_bytes < READ_AHEAD_BYTES or not position.has_unread)

    def _fetch_bytes(self, position: Position) -> int:
        """At first, and while memory is short, a partition gets only its share: the others may have backlogs too."""
        if position.last_handed != NO_OFFSET and self._buffered_bytes < READ_AHEAD_BYTES:
            return PARTITION_BYTES

        share_bytes = READ_AHEAD_BYTES // len(self.positions)
        return min(max(share_bytes, MIN_FETCH_BYTES), PARTITION_BYTES)

    def _hurry(self, position: Position, session: FetchSession) -> None:
        """A node answers in order, so a fetch that waits there is left behind on its connection."""
        if position in self._hurried:
            self._hurried.remove(position)
            if session.hurry(position):
                del self._pending[session]
                self._close_stale_spare(session)

    def _close_stale_spare(self, session: FetchSession) -> None:
        for node_id, its in self._sessions.items():
            spare = self._cluster.open_connection(node_id, _purpose_of(session)) if its is session else None
            if spare is not None and spare.is_unused_since(self._clock.monotonic() - MAX_SPARE_S):
                spare.close()

    def _leave_session(self, position: Position) -> None:
        if (session := self._session_of.pop(position, None)) is not None:
            session.remove(position)

    def _session_for(self, position: Position) -> FetchSession | None:
        """The session of a position's leader or preferred replica, or None if the position can't be fetched now.

        If its leader or its offset is unknown, this starts the lookup.
        """
        if not self.has(position) or position.error is not None or not self._follow_topic(position):
            self.outages.end(position)
            return None
        if position in self._backing_off:
            return None

        leader = self._leader(position)
        if leader is not None and position.fetched is not None:
            position.is_gone = False
            node_id = self._preferred.get(position, leader)
            if node_id not in self._sessions:
                self._sessions[node_id] = FetchSession(self.isolation, self._rack)
            return self._sessions[node_id]

        self._changed[position] = None
        if leader is None:
            self._errands.run(LEADERS, self._find_leaders)
        else:
            self._errands.run(OFFSETS - leader, partial(self._find_offsets, leader))
        return None

    def _leader(self, position: Position) -> int | None:
        """A position's leader, if known.

        After a topic is re-created, a lagging node may still describe the deleted topic. Such metadata is ignored.
        """
        topic = self._cluster.metadata.topics.get(position.where.topic)
        if topic is None:
            return None
        if topic.topic_id == position.old_topic_id and topic.topic_id != NO_TOPIC_ID:
            return None
        return self._cluster.metadata.leader(*position.where)

    def is_outdated(self, position: Position) -> bool:
        """Whether the metadata shows that a position's topic was deleted and created again."""
        topic = self._cluster.metadata.topics.get(position.where.topic)
        ids = position.topic_id, position.old_topic_id, NO_TOPIC_ID
        return topic is not None and position.topic_id != NO_TOPIC_ID and topic.topic_id not in ids

    def _follow_topic(self, position: Position) -> bool:
        """Go to the start of a topic that was created again. False while records of the old one are being handled."""
        topic = self._cluster.metadata.topics.get(position.where.topic)
        if topic is None or topic.topic_id == position.topic_id:
            return True
        if position.topic_id == NO_TOPIC_ID:  # the topic has only now been found, or been given an id
            self._leave_session(position)
            position.topic_id = topic.topic_id
        elif self.is_outdated(position):
            if position.is_orphan or not position.is_drained:
                return False
            log.warning("topic %s was deleted and created again: reading %s from the start", topic.name, position)
            self._switch_topic(position, topic.topic_id)
        return True

    def _switch_topic(self, position: Position, topic_id: bytes) -> None:
        self._leave_session(position)
        position.begin_topic(topic_id, EARLIEST)
        self.topics_changed.set()

    async def _find_offsets(self, leader: int) -> None:
        requested = {
            position: (position.topic_id, position.start_at)
            for position in self._changed
            if position.fetched is None and self.has(position) and self._leader(position) == leader
        }

        try:
            timestamps = {position.where: position.start_at for position in requested}
            found, problem = await find_some_offsets(self._cluster, timestamps, self.isolation)
        except BrokerError as error:
            found = {}
            problem = error

        for position, asked in requested.items():
            if position.fetched is None and (position.topic_id, position.start_at) == asked and self.has(position):
                if position.where in found:
                    self.seek(position, found[position.where])
                elif problem is not None:
                    self._fail([position], problem)

    async def _find_leaders(self) -> None:
        await asyncio.sleep(0 if is_frozen(self._loop) else BEFORE_ASKING_S)
        requested = [position for position in self._changed if self.has(position) and self._leader(position) is None]
        try:
            codes = await self._cluster.refresh({position.where.topic for position in requested})
        except ClientError as error:
            self._fail([position for position in requested if self.has(position)], error)
            raise

        gone = []
        for position in requested:
            if self._leader(position) is not None or not self.has(position):
                continue
            name, partition = position.where
            topic = self._cluster.metadata.topics.get(name)
            code = codes.get(name, ErrorCode.LEADER_NOT_AVAILABLE)
            if code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION or (topic is not None and partition >= len(topic.leaders)):
                gone.append(position)
            else:
                position.is_gone = False
                self._fail([position], BrokerError(code, f"reading {position}"))

        if gone:
            self._wait_for_return(gone)

    def _wait_for_return(self, gone: list[Position]) -> None:
        """Keep looking for deleted partitions. That is an outage only if nothing else is left to read."""
        if new := [position for position in gone if not position.is_gone]:
            topics = ", ".join(sorted({position.where.topic for position in new}))
            what = f"{counted(len(new), 'partition')} of {topics} {'was' if len(new) == 1 else 'were'}"
            log.warning("%s deleted: reading goes on if the topic is created again", what)
            self.topics_changed.set()

        for position in gone:
            position.is_gone = True
            self._back_off(position)

        is_all = all(position.is_gone for position in self.positions.values())
        for position in gone:
            if is_all and position.is_awaited:
                problem = BrokerError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"reading {position}", "it was deleted")
                self.outages.record(position, problem)
            else:
                self.outages.end(position)

    def _fail(self, positions: Iterable[Position], problem: ClientError) -> None:
        """Retry these positions, or store the error for the reader to raise. The choice follows Kafka's Java client."""
        for position in positions:
            self._preferred.forget(position)
            if not _is_retriable(problem):
                position.error = problem
            elif is_frozen(self._loop) and position in self.outages:
                position.error = cannot_wait(problem)
            elif not position.is_awaited:
                self.outages.end(position)
                self._back_off(position)
            elif self.outages.record(position, problem) > QUICK_RETRIES_S:
                self._back_off(position)
            self.recheck(position)

    def _back_off(self, position: Position) -> None:
        if is_frozen(self._loop):
            position.error = cannot_wait(f"{position} can't be read at the moment")
            self.recheck(position)
            return
        if not self._backing_off:
            self._loop.call_later(BACKOFF_S, self._retry)
        self._backing_off.add(position)

    def _retry(self) -> None:
        self._changed.update(dict.fromkeys(self._backing_off))
        self._backing_off.clear()
        self._schedule_pass()

    def _send_fetch(self, node_id: int, session: FetchSession) -> None:
        connection = self._cluster.open_connection(node_id, _purpose_of(session))
        if connection is None:
            self._errands.run(node_id, lambda: self._connect(node_id, _purpose_of(session)))
            return
        session.is_asking = True
        self._pending[session] = connection
        request = session.request()
        version = min(connection.version(FETCH), LAST_VERSION_WITH_NAMES) if session.needs_names else None
        response = connection.send(request, MAX_WAIT_MS / 1000 + self._cluster.request_timeout_s, version=version)
        settle = guarded(lambda: self._handle_response(node_id, connection, session, response), "consumer", self.end)
        response.add_done_callback(lambda _: settle())

    async def _connect(self, node_id: int, purpose: str) -> None:
        try:
            await self._cluster.connection(node_id, purpose)
        except ClientError as error:
            self._give_up(node_id, error)
            raise

    def _give_up(self, node_id: int, why: ClientError) -> None:
        """Look for new leaders for the partitions of an unreachable node."""
        self._cluster.metadata.forget_node(node_id)
        session = self._sessions.pop(node_id, None)
        self._fail([position for position, its in self._session_of.items() if its is session], why)

    def _handle_response(
        self, node_id: int, connection: Connection, session: FetchSession, answer: asyncio.Future[FetchResponse]
    ) -> None:
        if self.failure is not None:
            return
        if self._pending.get(session) is not connection:  # it was abandoned
            session.is_other_busy = False
            return

        del self._pending[session]
        session.is_asking = False
        error = answer.exception()
        if isinstance(error, ConnectError):
            log.warning("the consumer has to wait: %s", error)
            self._give_up(node_id, error)
            return

        response = answer.result()
        for position, data in session.handle_response(response):
            if data is not None and data.error_code:
                self._handle_partition_error(position, data, response)
                continue
            if data is not None and data.preferred_read_replica >= 0:
                self._prefer(position, data.preferred_read_replica)
                continue
            self.outages.end(position)
            if data is None:
                continue

            position.high_watermark = data.high_watermark
            position.last_stable_offset = data.last_stable_offset
            if data.records:
                position.buffer_batches(data.records, data.aborted_transactions or ())
                self.recheck(position)
        self._schedule_pass()

    def _prefer(self, position: Position, node_id: int) -> None:
        """Read from the replica that a node has named. If its address is unknown, refresh the metadata first."""
        self._preferred.set(position, node_id)
        if node_id not in self._cluster.metadata.nodes:
            self._cluster.metadata.lose_leader(*position.where)
        self.recheck(position)

    def _handle_partition_error(self, position: Position, data: PartitionData, response: FetchResponse) -> None:
        metadata = self._cluster.metadata
        where = position.where
        if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE and self._preferred.forget(position):
            metadata.lose_leader(*where)  # a follower of Apache Kafka may just be behind, so ask the leader
            self.recheck(position)
            return

        if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE and self._reset_to is not None:
            self.outages.end(position)
            if position.is_drained:
                start = "its oldest record" if self._reset_to == EARLIEST else "auto_offset_reset"
                log.warning("%s has no offset %s: reading goes on from %s", where, position.fetched, start)
                position.reset(self._reset_to)
            else:  # moving on now would commit records that are still in progress
                self._back_off(position)
            self.recheck(position)
            return

        if not metadata.follow(*where, data.current_leader, response.node_endpoints):
            metadata.lose_leader(*where)

        problem = BrokerError(data.error_code, f"reading {where} at offset {position.fetched}")
        problem.is_retriable |= bool(response.error_code)  # a new session clears any error of the whole request
        self._leave_session(position)
        self._fail([position], problem)


def _purpose_of(session: FetchSession) -> str:
    return FETCHING[session.abandoned % len(FETCHING)]


def _is_retriable(problem: ClientError) -> bool:
    """Whether to retry a fetch.

    Two rules differ from a producer's. A corrupt batch isn't retried, because the log stays corrupt. An unknown error
    is retried, because reading twice does no harm.
    """
    code = problem.code if isinstance(problem, BrokerError) else None
    return code != ErrorCode.CORRUPT_MESSAGE and (problem.is_retriable or code == ErrorCode.UNKNOWN_SERVER_ERROR)
