"""Keeps the share sessions on this node, and the queues that they fetch from. The ShareFetch handler starts here.

A *queue* is one share group's view of one partition that this node leads (``led_queue.py``).
"""

import logging
from collections.abc import Hashable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from walrusmq.broker.groups.share.share_state import ShareKey
from walrusmq.broker.groups.share_store import ShareStore
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.partitions.led_partitions import LedPartitions
from walrusmq.broker.shares.dead_letters import DeadLetters
from walrusmq.broker.shares.group_rules import GroupRules
from walrusmq.broker.shares.led_queue import LedQueue, QueueParts
from walrusmq.broker.shares.outcomes import Outcomes
from walrusmq.broker.shares.reading import Reader
from walrusmq.broker.shares.sessions import MemberSession, PartitionKey, Sessions
from walrusmq.broker.shares.share_partition import Counts, OffsetRun
from walrusmq.protocol.errors import NotLeaderOrFollower
from walrusmq.runtime.limits.log_budget import LogBudget
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.runtime.work.tasks import Tasks

logger = logging.getLogger("walrusmq.shares")

#: The rate limit for warnings about queues, such as failed writes or records that run out of delivery attempts.
LINES_PER_S = 1
#: The limit on a node's queues. Each takes about 2 KB, and more for scattered acknowledgements.
MAX_QUEUES = 50_000


class PendingFetch(Protocol):
    """A fetch in progress."""

    def end(self) -> None: ...


@dataclass(slots=True)
class FetchingMember:
    """The queues that one member's share session uses on this node, and its waiting fetch."""

    queues: dict[PartitionKey, LedQueue] = field(default_factory=dict)
    may_have_spare: bool = False
    """Whether ``queues`` may include partitions that the session has dropped, but in which it still holds records."""
    fetch: PendingFetch | None = None


class QueueStatus(NamedTuple):
    """One group on one partition."""

    group_id: str
    topic: str
    partition: int
    start_offset: int
    backlog: int
    """The offsets that aren't done, including those in flight."""
    in_flight: int
    members: int
    first_free_offset: int
    """The first unfinished offset that no member holds."""


class Deliveries:
    """Connects a node's share sessions with its queues. It is made for the node's first ShareFetch.

    A group has at most one open queue for each partition. When a session ends, its records are released.
    """

    def __init__(self, node: NodeParts, led: LedPartitions, store: ShareStore) -> None:
        self.sessions = Sessions(lambda: node.settings.group_share_max_share_sessions, FetchingMember)
        self.rules = GroupRules(node.image, node.settings, node.clock)
        self.counts = Counts()
        self.outcomes = Outcomes()
        self._led = led
        self._slicer = node.slicer
        self._queues: dict[ShareKey, LedQueue] = {}
        dead_letters = DeadLetters(node, led, self.counts)
        self._parts = QueueParts(
            node=node,
            store=store,
            rules=self.rules,
            reader=Reader(),
            dead_letters=dead_letters,
            counts=self.counts,
            outcomes=self.outcomes,
            tasks=Tasks(logger),
            lines=LogBudget(LINES_PER_S),
            on_closed=self._closed,
        )

    async def stop(self) -> None:
        """Close all queues."""
        for queue in list(self._queues.values()):
            queue.close(NotLeaderOrFollower("the node is stopping"))
        await self._parts.tasks.end()

    def queue(self, session: MemberSession[FetchingMember], key: PartitionKey) -> LedQueue:
        """The queue that a session fetches from. It may still be loading. Raises KafkaError."""
        queue = session.own.queues.get(key)
        if queue is not None and queue.error is None:
            return queue

        session.own.queues.pop(key, None)
        partition = self._led.get(*key)
        if partition is None:
            raise self._led.why_not_led(*key)
        if session.is_closed or self._parts.node.lifecycle.is_shutting_down:
            raise NotLeaderOrFollower("the session has ended, or the node is stopping")

        queue = self._queues.get(ShareKey(session.group_id, *key))
        if queue is None:
            if len(self._queues) >= MAX_QUEUES:
                raise NotLeaderOrFollower(f"this node already serves {MAX_QUEUES} partitions of share groups")
            queue = LedQueue(session.group_id, partition, self._parts)
            self._queues[queue.key] = queue

        queue.join(session.member_id)
        session.own.queues[key] = queue
        return queue

    def leave_spare(self, session: MemberSession[FetchingMember]) -> Steps[None]:
        """Leave the queues that a session no longer fetches, and in which it holds no records."""
        member = session.own
        member.may_have_spare = False
        for key, queue in list(member.queues.items()):
            if key not in session.partitions and member.queues.get(key) is queue:
                if queue.error is None and queue.state is not None and queue.state.holds_any(session.member_id):
                    member.may_have_spare = True
                else:
                    member.queues.pop(key).leave(session.member_id)
            yield

    def close(self, session: MemberSession[FetchingMember]) -> None:
        """End a session, and release its records."""
        self.sessions.close(session)
        member = session.own
        if member.fetch is not None:
            member.fetch.end()

        def leave_next() -> bool:
            if member.queues:
                key, queue = member.queues.popitem()
                successor = self.sessions.find(session.group_id, session.member_id)
                if successor is None or successor.own.queues.get(key) is not queue:
                    queue.leave(session.member_id)
            return bool(member.queues)

        self._slicer.work_off(leave_next)

    def connection_closed(self, connection: Hashable) -> None:
        """End a connection's sessions."""
        for session in self.sessions.of_connection(connection):
            self.close(session)

    def queues(self) -> list[QueueStatus]:
        """The queues that this node leads, and that have sessions."""
        return list(self.each_queue())

    def each_queue(self) -> Iterator[QueueStatus]:
        """Like `queues`, as an iterator, for a caller that yields to the event loop in between."""
        for queue in list(self._queues.values()):
            state = queue.state
            log = queue.partition
            if state is not None:
                yield QueueStatus(
                    group_id=queue.key.group_id,
                    topic=log.topic,
                    partition=log.index,
                    start_offset=state.start_offset,
                    backlog=state.backlog(log.log_start_offset, log.high_watermark),
                    in_flight=state.in_flight,
                    members=len(queue.members),
                    first_free_offset=state.end_offset if state.next_offset is None else state.next_offset,
                )

    def expire_locks(
        self, group_id: str, topic: str | None = None, partition: int | None = None, offset: int | None = None
    ) -> int:
        """End a group's locks, as if their time had run out. Returns the number of records."""
        return sum(queue.expire_now(offset) for queue in self._find(group_id, topic, partition))

    def runs(self, group_id: str, topic: str, partition: int) -> list[OffsetRun] | None:
        """Return the offset ranges from the start offset on, with state and holder. None if the queue isn't loaded."""
        states = [queue.state for queue in self._find(group_id, topic, partition) if queue.state is not None]
        return states[0].runs() if states else None

    def delivery_counts(self, group_id: str, topic: str, partition: int) -> dict[int, int]:
        """Return the delivery count of each record that was delivered and isn't done, by offset."""
        runs = [run for run in self.runs(group_id, topic, partition) or () if run.deliveries]
        return {offset: run.deliveries for run in runs for offset in range(run.first, run.end)}

    def _find(self, group_id: str, topic: str | None, index: int | None) -> list[LedQueue]:
        return [
            queue
            for key, queue in self._queues.items()
            if key.group_id == group_id and topic in (None, queue.partition.topic) and index in (None, key.partition)
        ]

    def _closed(self, queue: LedQueue) -> None:
        del self._queues[queue.key]

    def count_locked(self, key: ShareKey) -> int:
        """How many of the partition's records the group's members hold."""
        queue = self._queues.get(key)
        return 0 if queue is None or queue.state is None else queue.state.in_flight

    def void(self, key: ShareKey, state_epoch: int) -> None:
        """Close a queue whose state was reset or deleted, unless it was claimed after ``state_epoch``."""
        queue = self._queues.get(key)
        if queue is not None and queue.state is not None and queue.state_epoch <= state_epoch:
            queue.close(NotLeaderOrFollower(f"the offsets of {queue} were changed or deleted"))
