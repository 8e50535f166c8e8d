"""A consumer's fetch session with one node (KIP-227). No I/O.

The node remembers the partitions, so a request lists only changes. It costs the same for one partition as for
thousands.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from walrusmq.client.errors import BrokerError
from walrusmq.client.metadata import Metadata, TopicPartition
from walrusmq.client.positions import PARTITION_BYTES, Position
from walrusmq.protocol.error_codes import ErrorCode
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
"""The wait while some partitions are left out because they still have unread records."""
MAX_ANSWER_BYTES = 16 << 20
NO_SESSION = 0
FULL = 0
"""The epoch of a request that names everything, and asks for a new session."""
MAX_EPOCH = 2**31 - 1
"""The epoch wraps to 1 after this."""
NOT_SENT = -1

Answer = tuple[Position, PartitionData]

SESSION_LOST = frozenset(
    {
        ErrorCode.FETCH_SESSION_ID_NOT_FOUND,
        ErrorCode.INVALID_FETCH_SESSION_EPOCH,
        ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR,
    }
)


class FetchSession:
    """The partitions that are read from one node."""

    def __init__(self, metadata: Metadata) -> None:
        self.is_asking = False
        """Whether a request is in flight."""
        self.has_answered = False
        self._left_out: set[Position] = set()
        """Partitions that aren't fetched for now, because enough of their records are buffered."""
        self._metadata = metadata
        self._members: dict[Position, tuple[int, bytes]] = {}
        """The partitions to fetch, with the offset and topic id last sent to the node."""
        self._changed: dict[Position, None] = {}
        self._forgotten: dict[tuple[str, bytes, int], None] = {}
        self._id = NO_SESSION
        self._epoch = FULL

    def __bool__(self) -> bool:
        return bool(self._members)

    def add(self, position: Position) -> None:
        """Add a partition to the session, or update its offset."""
        name, partition = position.where
        topic_id = self._metadata.topics[name].topic_id
        offset, told_id = self._members.setdefault(position, (NOT_SENT, topic_id))
        if told_id != topic_id:
            self.remove(position)  # another topic has this name now
            self._members[position] = NOT_SENT, topic_id
        if offset != position.fetched:
            self._changed[position] = None
        self._forgotten.pop((name, topic_id, partition), None)
        self._left_out.discard(position)

    def leave_out(self, position: Position) -> None:
        """Don't read a partition until more of its records have been handled."""
        self.remove(position)
        self._left_out.add(position)

    def remove(self, position: Position) -> None:
        """Stop fetching a partition."""
        self._left_out.discard(position)
        told = self._members.pop(position, None)
        if told is not None:
            self._changed.pop(position, None)
            name, partition = position.where
            self._forgotten[name, told[1], partition] = None

    def reset(self) -> None:
        """Begin a new session, as the node has none or has forgotten it."""
        self._id, self._epoch = NO_SESSION, FULL

    def request(self) -> FetchRequest:
        """The next request: everything for a new session, else what has changed."""
        topics: dict[str, FetchTopic] = {}
        for position in self._members if self._epoch == FULL else self._changed:
            assert position.fetched is not None
            name, partition = position.where
            topic_id = self._members[position][1]
            self._members[position] = position.fetched, topic_id
            wanted = FetchPartition(
                partition=partition, fetch_offset=position.fetched, partition_max_bytes=PARTITION_BYTES
            )
            topics.setdefault(name, FetchTopic(topic=name, topic_id=topic_id)).partitions.append(wanted)
        forgotten = [
            ForgottenTopic(topic=name, topic_id=topic_id, partitions=[partition])
            for name, topic_id, partition in (self._forgotten if self._epoch != FULL else ())
        ]
        self._changed.clear()
        self._forgotten.clear()
        return FetchRequest(
            max_wait_ms=BUSY_WAIT_MS if self._left_out else MAX_WAIT_MS,
            min_bytes=1,
            max_bytes=MAX_ANSWER_BYTES,
            session_id=self._id,
            session_epoch=self._epoch,
            topics=[*topics.values()],
            forgotten_topics_data=forgotten,
        )

    def take(self, response: FetchResponse, positions: Mapping[TopicPartition, Position]) -> Iterator[Answer]:
        """The results for partitions that are still fetched from this node, at the same offset."""
        if response.error_code:
            self.reset()
            if response.error_code not in SESSION_LOST:
                raise BrokerError(response.error_code, "fetching")
            return
        self._id = response.session_id
        self._epoch = FULL if self._id == NO_SESSION else self._epoch % MAX_EPOCH + 1
        for topic in response.responses:
            name = topic.topic or self._metadata.name(topic.topic_id)
            for answer in topic.partitions:
                position = positions.get(TopicPartition(name or "", answer.partition_index))
                if position is not None and self._members.get(position, (NOT_SENT, b""))[0] == position.fetched:
                    yield position, answer
