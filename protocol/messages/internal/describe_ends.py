"""DescribeEnds: a leader says where partitions begin and end. A share group's coordinator needs that for the lag."""

from walrusmq.protocol.primitives import Array, ErrorText, Int16, Int32, Int64, String, Uuid
from walrusmq.protocol.schema import Request, field, message


@message(api_key=10082, kind="request", versions="0", flexible="0+")
class DescribeEndsRequest(Request["DescribeEndsResponse"]):
    """The partitions, as parallel lists."""

    topic_ids: list[bytes] = field(Array(Uuid), "0+")
    indexes: list[int] = field(Array(Int32), "0+")
    group_id: str = field(String, "0+", tag=0)
    """The share group whose locked records are counted. Empty for none."""


@message(api_key=10082, kind="response", versions="0", flexible="0+")
class DescribeEndsResponse:
    """One value per requested partition, in order. It is -1 if the node doesn't lead the partition."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    log_start_offsets: list[int] = field(Array(Int64), "0+")
    high_watermarks: list[int] = field(Array(Int64), "0+")
    in_flight: list[int] = field(Array(Int32), "0+", tag=0)
    """Empty unless the request names a group."""
