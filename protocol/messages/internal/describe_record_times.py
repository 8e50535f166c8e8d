"""DescribeRecordTimes: ask a node for records' timestamps, and for partitions' recent ends, in parallel lists."""

from walrusmq.protocol.primitives import Array, ErrorText, Int16, Int32, Int64, Uuid
from walrusmq.protocol.schema import Request, field, message

UNKNOWN_TIME = -1


@message(api_key=10020, kind="request", versions="0", flexible="0+")
class DescribeRecordTimesRequest(Request["DescribeRecordTimesResponse"]):
    """Ask about the records at these offsets."""

    topic_ids: list[bytes] = field(Array(Uuid), "0+")
    indexes: list[int] = field(Array(Int32), "0+")
    offsets: list[int] = field(Array(Int64), "0+")
    watched_topic_ids: list[bytes] = field(Array(Uuid), "0+", tag=0)
    watched_indexes: list[int] = field(Array(Int32), "0+", tag=1)
    """Also ask where the node has lately seen these partitions end. Versions before 0.11 ignore that."""


@message(api_key=10020, kind="response", versions="0", flexible="0+")
class DescribeRecordTimesResponse:
    """The timestamps in ms since 1970, in the order of the request; -1 if the node can't tell."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    timestamps: list[int] = field(Array(Int64), "0+")
    sample_counts: list[int] = field(Array(Int32), "0+", tag=0)
    """For each watched partition, how many of the following ages and ends are its own."""
    sample_ages_ms: list[int] = field(Array(Int64), "0+", tag=1)
    sample_ends: list[int] = field(Array(Int64), "0+", tag=2)
    record_offsets: list[int] = field(Array(Int64), "0+", tag=3)
    """The offsets in the request, each moved past the transaction markers that lie there, if this node leads."""
