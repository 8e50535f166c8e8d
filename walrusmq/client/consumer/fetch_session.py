"""A consumer's fetch session with one node (KIP-227). No I/O.

The node remembers the session's partitions, so a request lists only those that have changed. Idle partitions therefore
cost nothing. The `Fetcher` has one session for each node that it reads from.
"""

from collections.abc import Iterator

from walrusmq.client.consumer.positions import Position
from walrusmq.client.metadata import NO_TOPIC_ID
from walrusmq.protocol.messages.fetch import (
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    ForgottenTopic,
    PartitionData,
)

MAX_WAIT_MS = 500
"""How long a node may wait for new records before it answers."""
BUSY_WAIT_MS = 20
"""The wait while some partitions are left out because they still have unread records, or a request is abandoned."""
FIRST_WAIT_MS = 1
"""The wait just after a seek."""
MAX_RESPONSE_BYTES = 16 << 20
NO_SESSION = 0
FULL = 0
"""The epoch of a request that lists all partitions, and asks for a new session."""
MAX_EPOCH = 2**31 - 1
"""The epoch wraps to 1 after this."""
NOT_SENT = -1
LAST_VERSION_WITH_NAMES = 12
"""Later versions of Fetch identify topics by id."""

type Key = tuple[str, bytes, int]
"""A topic's name and id, and a partition."""


class FetchSession:
    """The partitions that are read from one node."""

    def __init__(self, isolation: int, rack: str | None = None) -> None:
        self._isolation = isolation
        self._rack = rack or ""
        self.is_asking = False
        """Whether a request is in flight."""
        self.abandoned = 0
        """How many requests were abandoned. Each time, the session changes to the other of two connections."""
        self.is_other_busy = False
        """Whether the other connection still waits for the answer to an abandoned request."""

        self.members: dict[Position, int] = {}
        """The partitions to fetch, with the offset last sent to the node."""
        self._by_key: dict[Key, Position] = {}
        self._ids: dict[str, bytes] = {}
        self._names: dict[bytes, str] = {}
        """The name of each topic id in the session. The client's metadata may already have dropped a deleted topic."""
        self._left_out: set[Position] = set()
        """Partitions that aren't fetched for now, because enough of their records are buffered."""

        self._pending_wait_ms = 0
        self._next_wait_ms = MAX_WAIT_MS

        self._changed: dict[Position, None] = {}
        self._sent: list[Position] = []
        self._forgotten: dict[Key, None] = {}

        self._id = NO_SESSION
        self._epoch = FULL
        self._is_stale = False
        """Whether the next request must begin a new session, because a topic's id has changed or is missing."""

    @property
    def needs_names(self) -> bool:
        """Whether the session has a topic without an id."""
        return NO_TOPIC_ID in self._names

    def add(self, position: Position) -> None:
        """Add a partition to the session, or update its offset. Its topic id must not change until it is removed."""
        if position not in self.members:
            name, topic_id, _ = key = _key(position)
            self.members[position] = NOT_SENT
            self._by_key[key] = position
            self._forgotten.pop(key, None)
            self._left_out.discard(position)
            self._is_stale |= self._ids.setdefault(name, topic_id) != topic_id
            self._is_stale |= topic_id == NO_TOPIC_ID and not self.needs_names
            self._names[topic_id] = name
        if self.members[position] != position.fetched:
            self._changed[position] = None

    def leave_out(self, position: Position) -> None:
        """Don't read a partition until more of its records have been handled."""
        self.remove(position)
        self._left_out.add(position)

    def remove(self, position: Position) -> None:
        """Stop fetching a partition."""
        self._left_out.discard(position)
        if self.members.pop(position, None) is not None:
            self._changed.pop(position, None)
            if self._by_key.get(key := _key(position)) is position:
                del self._by_key[key]
                self._forgotten[key] = None

    def hurry(self, position: Position) -> bool:
        """Prepare for a member that the user has just added or moved. Returns whether to abandon the pending request.

        One seek is often followed by another. So the next requests wait only briefly, each twice as long as the last.
        """
        if not self.is_asking or position not in self._changed:
            return False

        self._next_wait_ms = FIRST_WAIT_MS
        if self._pending_wait_ms <= BUSY_WAIT_MS:
            return False

        self.is_asking = False
        self.abandoned += 1
        self.is_other_busy = True
        self._epoch = FULL  # the node may or may not have counted the request
        return True

    def request(self) -> FetchRequest:
        """The next request. It lists all partitions for a new session, and otherwise only those that have changed."""
        if self._is_stale or self._epoch == FULL:
            self._epoch = FULL  # a full request also closes the old session
            self._is_stale = False
            self._ids = {position.where.topic: position.topic_id for position in self.members}
            self._names = {position.topic_id: position.where.topic for position in self.members}
            self._changed = dict.fromkeys(self.members)
            self._forgotten = {}

        topics: dict[tuple[str, bytes], FetchTopic] = {}
        for position in self._changed:
            assert position.fetched is not None
            name, topic_id, partition = _key(position)
            self.members[position] = position.fetched
            requested = FetchPartition(
                partition=partition, fetch_offset=position.fetched, partition_max_bytes=position.fetch_bytes
            )
            topics.setdefault((name, topic_id), FetchTopic(topic=name, topic_id=topic_id)).partitions.append(requested)

        forgotten = [
            ForgottenTopic(topic=name, topic_id=topic_id, partitions=[partition])
            for name, topic_id, partition in self._forgotten
        ]

        self._sent = list(self._changed)
        self._changed = {}
        self._forgotten = {}

        is_brief = self._left_out or self.is_other_busy
        self._pending_wait_ms = min(self._next_wait_ms, BUSY_WAIT_MS if is_brief else MAX_WAIT_MS)
        self._next_wait_ms = min(2 * self._next_wait_ms, MAX_WAIT_MS)

        return FetchRequest(
            max_wait_ms=self._pending_wait_ms,
            min_bytes=1,
            max_bytes=MAX_RESPONSE_BYTES,
            isolation_level=self._isolation,
            session_id=self._id,
            session_epoch=self._epoch,
            topics=[*topics.values()],
            forgotten_topics_data=forgotten,
            rack_id=self._rack,
        )

    def handle_response(self, response: FetchResponse) -> Iterator[tuple[Position, PartitionData | None]]:
        """Yield each partition's result, unless a seek has outdated it. None means no new records and no error."""
        results: dict[Position | None, PartitionData | None] = dict.fromkeys(self._sent)
        if response.error_code:
            self._id = NO_SESSION
            self._epoch = FULL
            results = dict.fromkeys(self.members, PartitionData(error_code=response.error_code))
        else:
            self._id = response.session_id
            self._epoch = FULL if self._id == NO_SESSION else self._epoch % MAX_EPOCH + 1

        for topic in response.responses:
            name = topic.topic or self._names.get(topic.topic_id, "")
            topic_id = self._ids.get(name, NO_TOPIC_ID) if topic.topic else topic.topic_id
            for data in topic.partitions:
                results[self._by_key.get((name, topic_id, data.partition_index))] = data

        for position, result in results.items():
            if position is not None and self.members.get(position, NOT_SENT) == position.fetched:
                yield position, result


def _key(position: Position) -> Key:
    return position.where.topic, position.topic_id, position.where.partition
