"""DescribeActivity: a node reports the offsets of the partitions that it leads and the groups that it coordinates.

The overview polls every second, and there may be thousands of partitions. So their numbers are sent in columns: lists
of the same length, which are decoded at once.
"""

from walrusmq.protocol.coverage import ListedShards
from walrusmq.protocol.messages.describe_cluster import PortSecurity, ReportedWarning
from walrusmq.protocol.primitives import Array, Bool, ErrorText, Int16, Int32, Int64, String, Uuid
from walrusmq.protocol.schema import Request, field, message, struct

NEVER = -1


@message(api_key=10019, kind="request", versions="0", flexible="0+")
class DescribeActivityRequest(Request["DescribeActivityResponse"]):
    """Ask for the current numbers."""

    include_health: bool = field(Bool, "0+", tag=0)


@struct
class LedPartitions:
    """The partitions that the node leads and that have been used, in columns."""

    topic_ids: list[bytes] = field(Array(Uuid), "0+")
    indexes: list[int] = field(Array(Int32), "0+")
    segment_ids: list[int] = field(Array(Int32), "0+")
    """The open segments."""
    high_watermarks: list[int] = field(Array(Int64), "0+")
    open_bytes: list[int] = field(Array(Int64), "0+")
    """The sizes of the open segments."""


@struct
class GroupMember:
    """A client in a group."""

    client_id: str = field(String, "0+")
    client_host: str = field(String, "0+")


@struct
class GroupOffsets:
    """What a group has committed in a topic, in columns."""

    topic: str = field(String, "0+")
    indexes: list[int] = field(Array(Int32), "0+")
    offsets: list[int] = field(Array(Int64), "0+")
    active_ms: int = field(Int64, "0+", tag=0)
    """When the group last committed in this topic, or lost its last member. 0 if the node doesn't say."""
    is_standalone: bool = field(Bool, "0+", tag=1)
    """Whether that was a commit from outside the group, and no reset."""
    settled_ahead: list[int] = field(Array(Int64), "0+", tag=2)
    """Only for the cursor of ``redrive``: how many dead letters beyond each offset are settled."""


@struct
class ShareOffsets:
    """A share group's progress in a topic's partitions, as parallel lists."""

    topic: str = field(String, "0+")
    indexes: list[int] = field(Array(Int32), "0+")
    start_offsets: list[int] = field(Array(Int64), "0+")
    done_counts: list[int] = field(Array(Int64), "0+")
    """How many offsets beyond the start offset the group has already finished."""
    is_dropped: bool = field(Bool, "0+", tag=0)
    """Whether the group has members, and none of them subscribes to the topic."""


@struct
class InFlight:
    """The records that a share group's members hold in a partition that the node leads."""

    group_id: str = field(String, "0+")
    topic: str = field(String, "0+")
    index: int = field(Int32, "0+")
    records: int = field(Int32, "0+")
    first_free_offset: int = field(Int64, "0+", tag=0, default=-1)
    """The first unfinished offset that no member holds."""


@struct
class QueueOutcomes:
    """How a share group's deliveries have ended lately, in the partitions of a topic that the node has led."""

    group_id: str = field(String, "0+")
    topic: str = field(String, "0+")
    watched_ms: int = field(Int64, "0+")
    """For how long the group has been fetching from the node."""
    accepted_age_ms: int = field(Int64, "0+")
    """How long ago it last accepted a job, or `NEVER`."""
    failures: int = field(Int64, "0+")
    """The failed deliveries since then."""


@struct
class GroupActivity:
    """A group, with Kafka's name for its state."""

    group_id: str = field(String, "0+")
    state: str = field(String, "0+")
    generation: int = field(Int32, "0+")
    members: list[GroupMember] = field(Array(GroupMember), "0+")
    committed: list[GroupOffsets] = field(Array(GroupOffsets), "0+")
    group_type: str = field(String, "0+", tag=0, default="classic")
    shares: list[ShareOffsets] = field(Array(ShareOffsets), "0+", tag=1)
    active_ms: int = field(Int64, "0+", tag=20)
    """When it last committed an offset or lost its last member, or 0."""
    subscribed: list[str] = field(Array(String), "0+", tag=21)
    """The topics that the members of a consumer group subscribe to. Empty if they are unknown."""


@struct
class Repair:
    """A sealed segment that the node is copying. ``source`` is the node that it copies from, or -1."""

    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")
    segment_id: int = field(Int32, "0+")
    source: int = field(Int32, "0+")
    done_bytes: int = field(Int64, "0+")
    size_bytes: int = field(Int64, "0+")


@struct
class TransactionalPartition:
    """A partition with recent transactions. Its lists describe the offset ranges of markers and aborted records."""

    topic_id: bytes = field(Uuid, "0+")
    index: int = field(Int32, "0+")
    held_back: int = field(Int64, "0+")
    """The offsets from the last stable offset to the high watermark."""
    hidden_firsts: list[int] = field(Array(Int64), "0+")
    hidden_ends: list[int] = field(Array(Int64), "0+")


@struct
class TransactionTopic:
    """A transaction's partitions of one topic."""

    topic: str = field(String, "0+")
    indexes: list[int] = field(Array(Int32), "0+")


@struct
class LongTransaction:
    """A transaction that the node coordinates, and that has been open for a while."""

    transactional_id: str = field(String, "0+")
    state: str = field(String, "0+")
    open_ms: int = field(Int64, "0+")
    timeout_ms: int = field(Int32, "0+")
    topics: list[TransactionTopic] = field(Array(TransactionTopic), "0+")


@struct
class DiskFailure:
    """A node whose disk hangs or fails, with a description of the failure."""

    node_id: int = field(Int32, "0+")
    problem: str = field(ErrorText, "0+")


@struct
class NodeHealth:
    """A node's own findings, and the evidence that DescribeCluster gives to ``walrusmq doctor``.

    ``is_known`` is false unless it was asked for, and the node has version 0.7 or later.
    """

    is_known: bool = field(Bool, "0+")
    warnings: list[ReportedWarning] = field(Array(ReportedWarning), "0+")
    problems: list[str] = field(Array(ErrorText), "0+")
    store_problems: list[str] = field(Array(ErrorText), "0+")
    set_aside_count: int = field(Int32, "0+")
    port_security: list[PortSecurity] = field(Array(PortSecurity), "0+")
    folder: str = field(ErrorText, "0+")
    clock_ms: int = field(Int64, "0+")
    enforces_acls: bool = field(Bool, "0+")


@message(api_key=10019, kind="response", versions="0", flexible="0+")
class DescribeActivityResponse:
    """A node's report. ``problems`` say why it can't serve clients, and ``warnings`` need an operator's attention.

    Byte counts are those of client connections since the node started.
    """

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    version: str = field(String, "0+")
    problems: list[str] = field(Array(ErrorText), "0+")
    warnings: list[str] = field(Array(ErrorText), "0+")
    free_disk_bytes: int = field(Int64, "0+")
    total_disk_bytes: int = field(Int64, "0+")
    bytes_received: int = field(Int64, "0+")
    bytes_sent: int = field(Int64, "0+")
    connections: int = field(Int32, "0+")
    partitions: LedPartitions = field(LedPartitions, "0+")
    groups: list[GroupActivity] = field(Array(GroupActivity), "0+")
    groups_left_out: int = field(Int32, "0+")
    """How many groups didn't fit in the response."""
    is_catching_up: bool = field(Bool, "0+", tag=0)
    """Whether the node is still restoring its replicas after startup."""
    repairs: list[Repair] = field(Array(Repair), "0+", tag=1)
    repaired_bytes: int = field(Int64, "0+", tag=2)
    repair_problems: list[str] = field(Array(ErrorText), "0+", tag=3)
    """Why repairs of the partitions that the node leads keep failing."""
    transactional: list[TransactionalPartition] = field(Array(TransactionalPartition), "0+", tag=4)
    transactions: list[LongTransaction] = field(Array(LongTransaction), "0+", tag=5)
    in_flight: list[InFlight] = field(Array(InFlight), "0+", tag=6)
    disk_failures: list[DiskFailure] = field(Array(DiskFailure), "0+", tag=7)
    """Set only by the controller. A node with a failing disk isn't live, so the overview doesn't ask it directly."""
    unstored_age_ms: int = field(Int64, "0+", tag=9, default=-1)
    running_groups_left_out: int = field(Int32, "0+", tag=20)
    """How many of `groups_left_out` have members."""
    health: NodeHealth = field(NodeHealth, "0+", tag=21)
    queue_outcomes: list[QueueOutcomes] = field(Array(QueueOutcomes), "0+", tag=22)
    group_shards: ListedShards = field(ListedShards, "0+", tag=40)
    transaction_shards: ListedShards = field(ListedShards, "0+", tag=41)
