"""WalrusMQ only: a node's clients, and the evidence of those that misbehave. DescribeCluster carries these."""

from walrusmq.protocol.primitives import Array, Bool, Float64, Int16, Int32, Int64, String
from walrusmq.protocol.schema import field, struct

NO_NODE = -1
#: An offset counts as unmoved after this long. Clients commit every 5 seconds by default, or after each poll.
UNMOVED_MS = 60_000


@struct
class ClientQuery:
    """Ask for the connections of a node that come ``after`` a number, or for its ``troubles``.

    An empty filter matches all.
    """

    node_id: int = field(Int32, "0+", default=NO_NODE)
    after: int = field(Int64, "0+")
    topic: str = field(String, "0+")
    group: str = field(String, "0+")
    principal: str = field(String, "0+")
    troubles: bool = field(Bool, "0+")


@struct
class WrittenTopic:
    """A topic, and how a connection first wrote to it."""

    name: str = field(String, "0+")
    acks: int = field(Int16, "0+")
    is_idempotent: bool = field(Bool, "0+")
    is_transactional: bool = field(Bool, "0+")


@struct
class ClientConnection:
    """A connection. ``has_more`` says that it has used more topics or groups than the node keeps."""

    address: str = field(String, "0+")
    principal: str = field(String, "0+")
    client_id: str = field(String, "0+")
    software: str = field(String, "0+")
    software_version: str = field(String, "0+")
    age_ms: int = field(Int64, "0+")
    idle_ms: int = field(Int64, "0+")
    writes: list[WrittenTopic] = field(Array(WrittenTopic), "0+")
    reads: list[str] = field(Array(String), "0+")
    groups: list[str] = field(Array(String), "0+")
    has_more: bool = field(Bool, "0+")
    requests_per_s: float = field(Float64, "0+", tag=0, default=-1.0)
    """The rates cover the last seconds. They are -1 before version 0.7."""
    received_bytes_per_s: int = field(Int64, "0+", tag=1, default=-1)
    sent_bytes_per_s: int = field(Int64, "0+", tag=2, default=-1)


@struct
class BusyClient:
    """The connections with one client id and host. The bytes are those of both directions."""

    client_id: str = field(String, "0+")
    host: str = field(String, "0+")
    requests_per_s: float = field(Float64, "0+")
    bytes_per_s: float = field(Float64, "0+")
    writes: bool = field(Bool, "0+")
    lacks_idempotence: bool = field(Bool, "0+")


@struct
class NodeLoad:
    """How long a node's requests wait before it begins them, and its busiest clients and topics."""

    wait_ms: int = field(Int64, "0+")
    cpu_share: float = field(Float64, "0+")
    requests_per_s: float = field(Float64, "0+")
    clients: list[BusyClient] = field(Array(BusyClient), "0+")
    topics: list[str] = field(Array(String), "0+")


@struct
class OneRecordProducer:
    """A program that has opened this many connections lately, and written a single record on each."""

    client_id: str = field(String, "0+")
    principal: str = field(String, "0+")
    host: str = field(String, "0+")
    topic: str = field(String, "0+")
    connections: int = field(Int32, "0+")


@struct
class FlappingGroup:
    """A group in which a member has come and gone ``rounds`` times in a row, and the last cause."""

    group_id: str = field(String, "0+")
    rounds: int = field(Int32, "0+")
    during_ms: int = field(Int64, "0+")
    cause: str = field(String, "0+")


@struct
class PartitionOwner:
    """A member of a group, and its partitions of one topic."""

    client_id: str = field(String, "0+")
    host: str = field(String, "0+")
    indexes: list[int] = field(Array(Int32), "0+")


@struct
class UncommittedTopic:
    """A topic that a group subscribes to, and has no offsets in, although it has had members for a while."""

    group_id: str = field(String, "0+")
    topic: str = field(String, "0+")


@struct
class UnmovedOffsets:
    """The offsets in a topic that a group's members haven't moved for a while. That is normal if it gets no records."""

    group_id: str = field(String, "0+")
    topic: str = field(String, "0+")
    indexes: list[int] = field(Array(Int32), "0+")
    offsets: list[int] = field(Array(Int64), "0+")
    owners: list[PartitionOwner] = field(Array(PartitionOwner), "0+", tag=0)
    waiting: list[int] = field(Array(Int32), "0+", tag=1)
    """Those of the partitions whose member has moved the offset of another meanwhile."""


@struct
class ReadRate:
    """How fast a running group's offsets in a topic have advanced lately."""

    group_id: str = field(String, "0+")
    topic: str = field(String, "0+")
    offsets_per_s: float = field(Float64, "0+")


@struct
class FullySpreadTopic:
    """A topic in which each partition has a member of its own, so that more members wouldn't read it faster."""

    group_id: str = field(String, "0+")
    topic: str = field(String, "0+")
    partitions: int = field(Int32, "0+")
    idle_count: int = field(Int32, "0+")
    """How many of the group's members have no partition at all."""
    idle: list[PartitionOwner] = field(Array(PartitionOwner), "0+")
    """The first of those."""


@struct
class RestingPartition:
    """A partition in which a record has waited at an unmoved offset."""

    topic: str = field(String, "0+")
    index: int = field(Int32, "0+")
    is_stuck: bool = field(Bool, "0+")


@struct
class TopicTrend:
    """A group's lag in a topic, and the rates at its two ends."""

    topic: str = field(String, "0+")
    records: int = field(Int64, "0+")
    read_per_s: float = field(Float64, "0+")
    written_per_s: float = field(Float64, "0+")


@struct
class GroupOutlook:
    """Where a group's lag is heading: see ``findings/trends.py``."""

    resting: list[RestingPartition] = field(Array(RestingPartition), "0+")
    trends: list[TopicTrend] = field(Array(TopicTrend), "0+")
    is_partial: bool = field(Bool, "0+")


@struct
class ClientReport:
    """The answer to a `ClientQuery`. Another page follows unless ``next_after`` is 0."""

    node_id: int = field(Int32, "0+", default=NO_NODE)
    connections: list[ClientConnection] = field(Array(ClientConnection), "0+")
    next_after: int = field(Int64, "0+")
    one_record_producers: list[OneRecordProducer] = field(Array(OneRecordProducer), "0+")
    flapping_groups: list[FlappingGroup] = field(Array(FlappingGroup), "0+")
    unmoved: list[UnmovedOffsets] = field(Array(UnmovedOffsets), "0+")
    unmoved_since_ms: int = field(Int64, "0+")
    """The offsets haven't moved since this time, at least."""
    groups_left_out: int = field(Int32, "0+")
    """How many groups with members there was no room for."""
    uncommitted: list[UncommittedTopic] = field(Array(UncommittedTopic), "0+", tag=0)
    load: NodeLoad = field(NodeLoad, "0+", tag=1)
    read_rates: list[ReadRate] = field(Array(ReadRate), "0+", tag=2)
    unmoved_ms: int = field(Int64, "0+", tag=3, default=UNMOVED_MS)
    """How long ago ``unmoved_since_ms`` was, for a reader whose clock differs."""
    fully_spread: list[FullySpreadTopic] = field(Array(FullySpreadTopic), "0+", tag=4)
