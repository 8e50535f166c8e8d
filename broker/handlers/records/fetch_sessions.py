"""Where a node keeps its consumers' subscriptions between fetches, within limits.

In a fetch session (KIP-227), a client names its partitions once, and then only what has changed. A client without a
session names all of them each time, and its subscription is kept for its connection.
"""

import random
from collections import Counter, OrderedDict
from collections.abc import Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.broker.handlers.records.subscription import PartitionKey, Subscription, TopicKey, WantedPartition
from walrusmq.protocol.errors import FetchSessionIdNotFound, FetchSessionTopicIdError, InvalidFetchSessionEpoch
from walrusmq.runtime.limits.bounded_dict import BoundedDict
from walrusmq.runtime.timing.time_slicer import Steps

if TYPE_CHECKING:
    from walrusmq.protocol.messages.fetch import FetchPartition, PartitionData

FINAL_EPOCH = -1
INITIAL_EPOCH = 0
MAX_EPOCH = 2**31 - 1
NO_SESSION = 0
#: A session that has been idle this long is evicted for a new one.
EVICT_AFTER_S = 120.0
#: How many such sessions a new one evicts even if there is room. With more than one, their number shrinks.
EVICTED_EACH_TIME = 2
#: The limit on partitions in all sessions. A larger fetch still works, but gets no session.
MAX_CACHED_PARTITIONS = 500_000
#: The limit on partitions that are kept for consumers without a session. Each takes under 1 KB.
MAX_KEPT_PARTITIONS = 50_000


@dataclass(slots=True)
class FetchSession:
    """A subscription that its client refers to by an id."""

    id: int
    next_epoch: int
    uses_topic_ids: bool
    subscription: Subscription
    last_used_s: float
    owner: str = ""
    """The address of its client."""
    principal: str = ""
    """The user who created the session. No other user may use or close it."""
    size: int = 0
    """The session's number of partitions, as last counted towards `MAX_CACHED_PARTITIONS`."""
    is_changing: bool = False
    """Whether an incremental request is being applied, which may take several iterations of the event loop."""

    def must_report(self, requested: WantedPartition, data: PartitionData, is_full: bool) -> bool:
        """Whether the response must include this partition. If so, record the state that is sent."""
        is_news = (
            is_full
            or data.error_code != 0
            or bool(data.records)
            or data.diverging_epoch.epoch >= 0
            or data.preferred_read_replica >= 0
            or data.high_watermark != requested.sent_high_watermark
            or data.log_start_offset != requested.sent_log_start_offset
        )

        if is_news:
            requested.sent_high_watermark = -1 if data.error_code else data.high_watermark
            requested.sent_log_start_offset = data.log_start_offset
            if data.records and not is_full:
                self.subscription.move_to_end(requested)
        return is_news


class FetchPlan(NamedTuple):
    """The partitions to read for a Fetch request, after the request has updated the subscription."""

    subscription: Subscription
    session: FetchSession | None
    is_full: bool
    """Whether the response must name every partition."""


class KeptSubscriptions:
    """The subscriptions of consumers without a session, by the ``id()`` of their connection.

    At the limit, the least recently used are evicted. That only costs time: the next fetch reads all its partitions.
    """

    __slots__ = ("_kept",)

    def __init__(self) -> None:
        self._kept: BoundedDict[int, Subscription] = BoundedDict(
            MAX_KEPT_PARTITIONS, size_of=len, on_evicted=Subscription.close
        )

    def __len__(self) -> int:
        return len(self._kept)

    def pop(self, connection_id: int) -> Subscription | None:
        """Hand a connection's subscription to its next fetch, which must `keep` or close it."""
        return self._kept.pop(connection_id, None)

    def keep(self, connection_id: int, subscription: Subscription) -> None:
        """Store a subscription for the connection's next fetch, or close it if it is too large."""
        self.discard(connection_id)
        if subscription.has_illegal_name or not 0 < len(subscription) <= MAX_KEPT_PARTITIONS:
            subscription.close()
            return
        self._kept[connection_id] = subscription

    def discard(self, connection_id: int) -> None:
        """Close a connection's subscription, if it has one."""
        if (subscription := self.pop(connection_id)) is not None:
            subscription.close()


class FetchSessions:
    """All sessions of a node, bounded in number and partitions.

    Many clients never close their session, so a new one evicts some that have long been idle. If the cache is full
    even so, the client address with the most partitions loses a session. An evicted client starts a new session.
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
        subscription: Subscription,
        uses_topic_ids: bool,
        now_s: float,
        owner: str = "",
        principal: str = "",
    ) -> FetchSession | None:
        """A session for these partitions; None when there is no room for one."""
        if subscription.has_illegal_name or not self._make_room(len(subscription), now_s, owner):
            return None

        session_id = self._random.randint(1, MAX_EPOCH)
        while session_id in self._sessions:
            session_id = self._random.randint(1, MAX_EPOCH)

        subscription.invalidate()  # the first response reports every partition
        subscription.by_topic = {}
        session = FetchSession(
            id=session_id,
            next_epoch=1,
            uses_topic_ids=uses_topic_ids,
            subscription=subscription,
            last_used_s=now_s,
            owner=owner,
            principal=principal,
        )
        self._sessions[session_id] = session
        self._held[owner] += 1
        self._resize(session, len(subscription))
        return session

    def advance(
        self,
        session_id: int,
        epoch: int,
        changed: Iterable[tuple[TopicKey, FetchPartition]],
        forgotten: Iterable[PartitionKey],
        uses_topic_ids: bool,
        now_s: float,
        principal: str = "",
    ) -> Steps[FetchSession | None]:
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
        if session.is_changing or session.subscription.is_in_use:
            self.close(session_id)
            raise FetchSessionIdNotFound(f"fetch session {session_id} was still in use on another connection")

        yield from self._change(session, changed, forgotten)
        if self._sessions.get(session_id) is not session:
            raise FetchSessionIdNotFound(f"fetch session {session_id} was closed meanwhile")

        self._resize(session, len(session.subscription))
        if self._partitions > MAX_CACHED_PARTITIONS or session.subscription.has_illegal_name:
            self.close(session_id)  # the client must start over with a full fetch
            raise FetchSessionIdNotFound(f"fetch session {session_id} has grown too large")
        if not session.size:
            self.close(session_id)
            return None

        session.next_epoch = 1 if epoch == MAX_EPOCH else epoch + 1
        session.last_used_s = now_s
        self._sessions.move_to_end(session_id)
        return session

    def find(self, session_id: int) -> FetchSession | None:
        """The session with this id, if it exists."""
        return self._sessions.get(session_id)

    def belongs_to(self, session_id: int, principal: str) -> bool:
        """Whether the session exists, and this principal owns it."""
        return session_id in self._sessions and self._sessions[session_id].principal == principal

    def close(self, session_id: int) -> None:
        """Close a session, if it exists."""
        session = self._sessions.pop(session_id, None)
        if session is not None:
            session.subscription.close()
            self._resize(session, 0)
            self._held[session.owner] -= 1
            if not self._held[session.owner]:
                del self._held[session.owner]

    @staticmethod
    def _change(
        session: FetchSession, changed: Iterable[tuple[TopicKey, FetchPartition]], forgotten: Iterable[PartitionKey]
    ) -> Steps[None]:
        session.is_changing = True
        for topic, entry in changed:
            session.subscription.update(topic, entry)
            yield
        for key in forgotten:
            session.subscription.remove(key)
            yield
        session.is_changing = False

    def _resize(self, session: FetchSession, size: int) -> None:
        self._partitions += size - session.size
        self._held[session.owner] += size - session.size
        session.size = size

    def _make_room(self, partitions: int, now_s: float, owner: str) -> bool:
        """Evict long-idle sessions, and those of the largest owner if that is needed. Returns whether one more fits."""
        evicted = 0
        while self._sessions:
            is_full = len(self._sessions) >= self._max_sessions or self._partitions + partitions > MAX_CACHED_PARTITIONS
            oldest = next(iter(self._sessions.values()))
            is_idle = now_s - oldest.last_used_s >= EVICT_AFTER_S

            if is_idle and (is_full or evicted < EVICTED_EACH_TIME):
                self.close(oldest.id)
            elif is_full:
                largest_owner, held = self._held.most_common(1)[0]
                if self._held[owner] + 1 + partitions >= held:
                    return False
                self.close(next(session.id for session in self._sessions.values() if session.owner == largest_owner))
            else:
                break
            evicted += 1

        return self._max_sessions > 0 and partitions <= MAX_CACHED_PARTITIONS
