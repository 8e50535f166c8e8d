"""Decides how long a fetch delays its errors, because some consumers retry without a pause.

A client can do nothing about a storage error, so the fetch goes on waiting for records. Any other error is sent at
once. If the client then repeats the same failing request, each response is delayed twice as long as the previous one.
"""

from walrusmq.broker.handlers.cluster_view.addresses import leader_hint
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import CLUSTER, CLUSTER_ACTION, READ, topic_refusal
from walrusmq.broker.handlers.records.fetches import FailedFetch
from walrusmq.broker.handlers.records.subscription import TopicKey, WantedPartition
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.fetch import PartitionData

#: The longest that an error is delayed.
MAX_HOLD_MS = 5_000
#: The first delay. It is short, because this node may be about to learn that it leads the partition.
FIRST_HOLD_MS = 4
#: A client that asks again within this time has no backoff of its own.
IMMEDIATE_RETRY_S = 0.25
#: The limit on connections whose last error is remembered. Over this limit, tracking starts over.
MAX_CONNECTIONS = 10_000


class FetchErrors:
    """The errors of one fetch, which reads its partitions once or several times."""

    __slots__ = ("_context", "_digest", "_reported", "_unreadable")

    def __init__(self, context: Context) -> None:
        self._context = context
        reported = context.node.fetches.failed.get(context.connection.sender)
        self._reported = (
            reported
            if reported is not None and context.node.clock.monotonic() - reported.at_s <= IMMEDIATE_RETRY_S
            else None
        )
        self._digest = 0
        """A hash of each failed partition's offset, epoch, error and leader, or 0. Storage errors are left out."""
        self._unreadable: set[int] = set()

    def read_again(self) -> None:
        """Start over: each partition that had an error is about to be read again."""
        self._digest = 0

    def add(self, requested: WantedPartition, data: PartitionData) -> None:
        """Add the result of a read. A partition keeps its storage error until a later read returns records."""
        if data.error_code == ErrorCode.KAFKA_STORAGE_ERROR:
            self._unreadable.add(id(requested))
        elif data.error_code:
            leader = leader_hint(self._context, requested.topic, requested.index)
            asked = requested.topic, requested.index, requested.fetch_offset, requested.current_leader_epoch
            self._digest += hash((asked, data.error_code, leader))  # a sum, because clients shuffle their partitions
        elif id(requested) in self._unreadable and not data.records and requested.fetch_offset < data.high_watermark:
            data.error_code = int(ErrorCode.KAFKA_STORAGE_ERROR)
            data.high_watermark = data.last_stable_offset = data.log_start_offset = -1

    @property
    def hold_ms(self) -> int:
        """How long the fetch may wait for records of its other partitions."""
        if not self._digest:
            return MAX_HOLD_MS
        return (
            self._reported.next_hold_ms if self._reported is not None and self._reported.digest == self._digest else 0
        )

    def remember_sent(self) -> None:
        """Remember that these errors were sent, so that the client's next fetch can be recognised as a repeat."""
        if self._digest:
            next_hold_ms = min(max(2 * self.hold_ms, FIRST_HOLD_MS), MAX_HOLD_MS)
            node = self._context.node
            if len(node.fetches.failed) >= MAX_CONNECTIONS:
                node.fetches.failed.clear()
            node.fetches.failed[self._context.connection.sender] = FailedFetch(
                self._digest, node.clock.monotonic(), next_hold_ms
            )


def read_refusal(topic: TopicKey, context: Context, is_replica: bool = False) -> ErrorCode | None:
    """The error for a topic that the client may not read."""
    if context.access.identity is None:
        image = context.node.image
        is_gone = image.hidden_topics and isinstance(topic, bytes) and image.topic(topic) is None
        return ErrorCode.UNKNOWN_TOPIC_ID if is_gone else None
    if is_replica:
        return ErrorCode.TOPIC_AUTHORIZATION_FAILED if context.access.refusal(CLUSTER_ACTION, CLUSTER) else None
    error = topic_refusal(READ, topic, context)
    return None if error is None else error.code
