"""DescribeNode: a node reports its own status. The controller adds the time of each node's last heartbeat."""

from walrusmq.protocol.primitives import Array, Bool, ErrorText, Int8, Int16, Int32, Int64, String, Uuid
from walrusmq.protocol.schema import Request, field, message, struct


@message(api_key=10007, kind="request", versions="0", flexible="0+")
class DescribeNodeRequest(Request["DescribeNodeResponse"]):
    """Ask for the node's current state."""

    lists_open_segments: bool = field(Bool, "0+", tag=0)


@struct
class LedSegment:
    """An open segment that the node leads, and that has records or share groups."""

    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")
    segment_id: int = field(Int32, "0+")
    size_bytes: int = field(Int64, "0+")
    has_share_groups: bool = field(Bool, "0+")


@struct
class HeardNode:
    """A node that has sent the controller heartbeats, and the age of the last one."""

    node_id: int = field(Int32, "0+")
    heard_ms_ago: int = field(Int64, "0+")


@message(api_key=10007, kind="response", versions="0", flexible="0+")
class DescribeNodeResponse:
    """``segments_led`` counts open segments. The entries and bytes cover all segment replicas on the node.

    ``heard`` is empty from a node that isn't the controller.
    """

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    version: str = field(String, "0+")
    segments_led: int = field(Int32, "0+")
    entries: int = field(Int64, "0+")
    size_bytes: int = field(Int64, "0+")
    heard: list[HeardNode] = field(Array(HeardNode), "0+")
    disk_problem: str = field(ErrorText, "0+", tag=0)
    faulty_part: int = field(Int8, "0+", tag=3)
    """See `NodeDetails` for these two."""
    slow_sync_ms: int = field(Int32, "0+", tag=1)
    """How long a sync usually takes, if the disk is slow. Otherwise 0."""
    is_abstaining: bool = field(Bool, "0+", tag=2)
    """Whether the node doesn't vote, because its metadata is a copy and hasn't caught up."""
    disk_free_bytes: int = field(Int64, "0+", tag=10)
    disk_total_bytes: int = field(Int64, "0+", tag=11)
    """0 if the size of the disk isn't known."""
    unreachable_nodes: list[int] = field(Array(Int32), "0+", tag=20)
    """The nodes to which it lacks a connection."""
    partitions_to_move: int = field(Int32, "0+", tag=12)
    bytes_to_move: int = field(Int64, "0+", tag=13)
    """The moves that the node has planned as the controller."""
    calm_checks: int = field(Int32, "0+", tag=14)
    idle_checks: int = field(Int32, "0+", tag=15)
    """See `BalanceProgress` for these two."""
    open_segments: list[LedSegment] = field(Array(LedSegment), "0+", tag=16)
    """Empty unless the request asks for them."""
