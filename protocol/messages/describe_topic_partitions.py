"""DescribeTopicPartitions: topics and their partitions, page by page (KIP-966).

Segments and replicas, which Kafka has no fields for, come in tagged fields of our own, and only on request.
"""

from walrusmq.protocol.messages.describe_cluster import FIRST_OWN_TAG
from walrusmq.protocol.primitives import Array, Bool, Int16, Int32, Int64, String, Uuid
from walrusmq.protocol.schema import Request, field, message, struct


@struct
class TopicRequest:
    """A topic to describe."""

    name: str = field(String, "0+")


@struct
class Cursor:
    """The topic and partition where a page begins."""

    topic_name: str = field(String, "0+")
    partition_index: int = field(Int32, "0+")
    segment_id: int = field(Int32, "0+", tag=FIRST_OWN_TAG)
    """If it isn't 0, the page continues that partition's segments, from this one on."""


@message(api_key=75, kind="request", versions="0", flexible="0+")
class DescribeTopicPartitionsRequest(Request["DescribeTopicPartitionsResponse"]):
    """Ask for topics, starting at a cursor. An empty list means all topics."""

    topics: list[TopicRequest] = field(Array(TopicRequest), "0+")
    response_partition_limit: int = field(Int32, "0+", default=2000)
    cursor: Cursor | None = field(Cursor, "0+", nullable="0+", default=None)
    include_segments: bool = field(Bool, "0+", tag=FIRST_OWN_TAG)
    include_copies: bool = field(Bool, "0+", tag=FIRST_OWN_TAG + 1)
    """Sent by clients that know that a segment can have several replicas."""
    sealed_segment_limit: int = field(Int32, "0+", tag=FIRST_OWN_TAG + 2, default=-1)
    """A page ends after this many sealed segments, even within a partition. With 0, only open segments are listed.

    Without it, each partition comes whole.
    """
    include_gaps: bool = field(Bool, "0+", tag=FIRST_OWN_TAG + 3)


@struct
class SegmentDetails:
    """A segment, the node that leads or led it, and the nodes that hold it. ``end_offset`` is -1 for the open one."""

    segment_id: int = field(Int32, "0+")
    leader_id: int = field(Int32, "0+")
    first_offset: int = field(Int64, "0+")
    end_offset: int = field(Int64, "0+", default=-1)
    size_bytes: int = field(Int64, "0+", default=-1)
    members: list[int] = field(Array(Int32), "0+")
    is_stored: bool = field(Bool, "0+", tag=0)
    """Whether the object store holds it too."""


@struct
class DescribeTopicPartitionsResponsePartition:
    """One partition, with the replicas that may be elected though not in sync (KIP-966)."""

    error_code: int = field(Int16, "0+")
    partition_index: int = field(Int32, "0+")
    leader_id: int = field(Int32, "0+")
    leader_epoch: int = field(Int32, "0+", default=-1, ignorable=True)
    replica_nodes: list[int] = field(Array(Int32), "0+")
    isr_nodes: list[int] = field(Array(Int32), "0+")
    eligible_leader_replicas: list[int] | None = field(Array(Int32), "0+", nullable="0+", default=None)
    last_known_elr: list[int] | None = field(Array(Int32), "0+", nullable="0+", default=None)
    offline_replicas: list[int] = field(Array(Int32), "0+", ignorable=True)
    segments: list[SegmentDetails] = field(Array(SegmentDetails), "0+", tag=FIRST_OWN_TAG)
    copies: int = field(Int16, "0+", tag=FIRST_OWN_TAG + 1, default=-1)
    """The requested number of replicas. 0 means three, or fewer in a smaller cluster."""
    segments_lacking_copies: int = field(Int32, "0+", tag=FIRST_OWN_TAG + 2)
    """The number of sealed segments that have too few replicas on live nodes."""
    gap_firsts: list[int] = field(Array(Int64), "0+", tag=FIRST_OWN_TAG + 3)
    gap_ends: list[int] = field(Array(Int64), "0+", tag=FIRST_OWN_TAG + 4)
    """The ranges of offsets before the open segment that lie in no segment."""
    has_gap_lists: bool = field(Bool, "0+", tag=FIRST_OWN_TAG + 5)
    """Tells a partition without gaps from a node that doesn't know `include_gaps`."""


@struct
class DescribeTopicPartitionsResponseTopic:
    """One topic with the partitions on this page."""

    error_code: int = field(Int16, "0+")
    name: str | None = field(String, "0+", nullable="0+")
    topic_id: bytes = field(Uuid, "0+", ignorable=True)
    is_internal: bool = field(Bool, "0+", ignorable=True)
    partitions: list[DescribeTopicPartitionsResponsePartition] = field(
        Array(DescribeTopicPartitionsResponsePartition), "0+"
    )
    topic_authorized_operations: int = field(Int32, "0+", default=-0x8000_0000)


@message(api_key=75, kind="response", versions="0", flexible="0+")
class DescribeTopicPartitionsResponse:
    """A page, and the cursor of the next one or null."""

    throttle_time_ms: int = field(Int32, "0+", ignorable=True)
    topics: list[DescribeTopicPartitionsResponseTopic] = field(Array(DescribeTopicPartitionsResponseTopic), "0+")
    next_cursor: Cursor | None = field(Cursor, "0+", nullable="0+", default=None)
