"""Fetch sessions (KIP-227): a client names its partitions once and then only what changed."""

from __future__ import annotations

import random
from collections import Counter, OrderedDict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.topics import MAX_NAME_LENGTH
from walrusmq.protocol.errors import FetchSessionIdNotFound, FetchSessionTopicIdError, InvalidFetchSessionEpoch

if TYPE_CHECKING:
    from walrusmq.protocol.messages.fetch import PartitionData
    from walrusmq.segments.leader.partition import Partition

FINAL_EPOCH = -1
INITIAL_EPOCH = 0
MAX_EPOCH = 2**31 - 1
NO_SESSION = 0
#: A session that has been idle this long can be evicted for a new one.
EVICT_AFTER_S = 120.0
#: The limit on partitions in all sessions. A larger fetch still works, but gets no session.
MAX_CACHED_PARTITIONS = 500_000

TopicKey = str | bytes
"""A topic's name (Fetch up to 12) or id (from 13)."""
PartitionKey = tuple[TopicKey, int]


@dataclass(slots=True)
class WantedPartition:
    """A client's fetch parameters for one partition, and the state that it was last sent."""

    topic: TopicKey
    index: int
    fetch_offset: int
    max_bytes: int
    current_leader_epoch: int
    last_fetched_epoch: int
    sent_high_watermark: int = -1
    sent_log_start_offset: int = -1


@dataclass(slots=True)
class FetchSession:
    """One client's partitions, in the order in which they are served."""

    id: int
    next_epoch: int
    uses_topic_ids: bool
    partitions: OrderedDict[PartitionKey, WantedPartition]
    last_used_s: float
    owner: str = ""
    """The address of its client."""
    principal: str = ""
    """Nobody else may use it or close it."""

    def must_report(self, requested: WantedPartition, data: PartitionData, is_full: bool) -> bool:
        """Whether the response must include this partition. If so, record the state that is sent."""
        is_news = (
            is_full
            or data.error_code != 0
            or bool(data.records)
            or data.diverging_epoch.epoch >= 0
            or data.high_watermark != requested.sent_high_watermark
            or data.log_start_offset != requested.sent_log_start_offset
        )
        if is_news:
            requested.sent_high_watermark = -1 if data.error_code else data.high_watermark
            requested.sent_log_start_offset = data.log_start_offset
            if data.records and not is_full:
                key = (requested.topic, requested.index)
                if key in self.partitions:
                    self.partitions.move_to_end(key)
        return is_news


FetchPlan = tuple[list[WantedPartition], FetchSession | None, bool]
"""The partitions to read, the session, and whether the answer must name all of them."""


def has_nothing_new(partition: Partition, requested: WantedPartition, is_committed_only: bool) -> bool:
    """Whether a session's client is at its end of the partition, and has the latest state.

    The last stable offset only moves with the high watermark or the log start.
    """
    return (
        partition.high_watermark == requested.sent_high_watermark
        and (
            requested.fetch_offset == partition.high_watermark
            or (is_committed_only and requested.fetch_offset == partition.last_stable_offset)
        )
        and partition.log_start_offset == requested.sent_log_start_offset
        and requested.current_leader_epoch in (-1, partition.leader_epoch)
        and requested.last_fetched_epoch in (-1, partition.leader_epoch)
    )


def has_illegal_name(requested: Iterable[PartitionKey]) -> bool:
    """Whether a topic name is too long to be valid. A session would otherwise keep up to 32 KB for it."""
    return any(len(topic) > MAX_NAME_LENGTH for topic in {topic for topic, _ in requested})


class FetchSessions:
    """All sessions of a node, bounded in number and partitions.

    When the cache is full, the largest owner makes room for smaller ones. An evicted client starts a new session.
    """

    __slots__ = ("_held", "_max_sessions", "_partitions", "_random", "_sessions")

    def __init__(self, max_sessions: int) -> None:
        self._max_sessions = max_sessions
        self._sessions: OrderedDict[int, FetchSession] = OrderedDict()
        self._partitions = 0
        self._held: Counter[str] = Counter()
        """The number of partitions in each owner's sessions, plus one per session."""
        self._random = random.Random()

    def __len__(self) -> int:
        return len(self._sessions)

    def create(
        self,
        requested: Mapping[PartitionKey, WantedPartition],
        uses_topic_ids: bool,
        now_s: float,
        owner: str = "",
        principal: str = "",
    ) -> FetchSession | None:
        """A session for these partitions; None when there is no room for one."""
        if has_illegal_name(requested) or not self._make_room(len(requested), now_s, owner):
            return None
        session_id = self._random.randint(1, MAX_EPOCH)
        while session_id in self._sessions:
            session_id = self._random.randint(1, MAX_EPOCH)
        partitions = OrderedDict(requested)
        session = FetchSession(session_id, 1, uses_topic_ids, partitions, now_s, owner, principal)
        self._sessions[session_id] = session
        self._held[owner] += 1 + len(partitions)
        self._partitions += len(partitions)
        return session

    def advance(
        self,
        session_id: int,
        epoch: int,
        changed: Mapping[PartitionKey, WantedPartition],
        forgotten: list[PartitionKey],
        uses_topic_ids: bool,
        now_s: float,
        principal: str = "",
    ) -> FetchSession | None:
        """Apply an incremental request; returns None if it left the session without partitions, which ends it.

        Raises FetchSessionIdNotFound, InvalidFetchSessionEpoch, FetchSessionTopicIdError.
        """
        session = self._sessions.get(session_id)
        if session is None or session.principal != principal:
            raise FetchSessionIdNotFound(f"there is no fetch session {session_id}")
        if epoch != session.next_epoch:
            raise InvalidFetchSessionEpoch(
                f"fetch session {session_id} expects epoch {session.next_epoch}, not {epoch}"
            )
        if uses_topic_ids != session.uses_topic_ids:
            raise FetchSessionTopicIdError(f"fetch session {session_id} can't mix topic names and topic ids")
        self._change(session, changed, forgotten)
        if self._partitions > MAX_CACHED_PARTITIONS or has_illegal_name(changed):
            self.close(session_id)  # the client must start over with a full fetch
            raise FetchSessionIdNotFound(f"fetch session {session_id} has grown too large")
        if not session.partitions:
            self.close(session_id)
            return None
        session.next_epoch = 1 if epoch == MAX_EPOCH else epoch + 1
        session.last_used_s = now_s
        self._sessions.move_to_end(session_id)
        return session

    def belongs_to(self, session_id: int, principal: str) -> bool:
        """Whether this principal has such a session."""
        return session_id in self._sessions and self._sessions[session_id].principal == principal

    def close(self, session_id: int) -> None:
        """Close a session, if it exists."""
        session = self._sessions.pop(session_id, None)
        if session is not None:
            self._partitions -= len(session.partitions)
            self._held[session.owner] -= 1 + len(session.partitions)
            if not self._held[session.owner]:
                del self._held[session.owner]

    def _change(
        self, session: FetchSession, changed: Mapping[PartitionKey, WantedPartition], forgotten: list[PartitionKey]
    ) -> None:
        partitions = session.partitions
        before = len(partitions)
        for key, requested in changed.items():
            known = partitions.get(key)
            if known is None:
                partitions[key] = requested
            else:
                known.fetch_offset = requested.fetch_offset
                known.max_bytes = requested.max_bytes
                known.current_leader_epoch = requested.current_leader_epoch
                known.last_fetched_epoch = requested.last_fetched_epoch
        for key in forgotten:
            partitions.pop(key, None)
        self._partitions += len(partitions) - before
        self._held[session.owner] += len(partitions) - before

    def _make_room(self, partitions: int, now_s: float, owner: str) -> bool:
        while self._sessions and (
            len(self._sessions) >= self._max_sessions or self._partitions + partitions > MAX_CACHED_PARTITIONS
        ):
            oldest = next(iter(self._sessions.values()))
            if now_s - oldest.last_used_s < EVICT_AFTER_S:
                greediest, held = self._held.most_common(1)[0]
                if self._held[owner] + 1 + partitions >= held:
                    return False
                oldest = next(session for session in self._sessions.values() if session.owner == greediest)
            self.close(oldest.id)
        return self._max_sessions > 0 and partitions <= MAX_CACHED_PARTITIONS
