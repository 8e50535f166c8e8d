"""DescribeShareGroupOffsets: the start offsets and the lag of share groups."""

from walrusmq.protocol.messages.describe_cluster import FIRST_OWN_TAG
from walrusmq.protocol.primitives import Array, Bool, ErrorText, Int16, Int32, Int64, String, Uuid
from walrusmq.protocol.schema import Request, field, message, struct


@struct
class DescribeShareGroupOffsetsRequestTopic:
    """Partitions of a topic."""

    topic_name: str = field(String, "0+")
    partitions: list[int] = field(Array(Int32), "0+")


@struct
class DescribeShareGroupOffsetsRequestGroup:
    """A group, and its topics: null for all."""

    group_id: str = field(String, "0+")
    topics: list[DescribeShareGroupOffsetsRequestTopic] | None = field(
        Array(DescribeShareGroupOffsetsRequestTopic), "0+", nullable="0+"
    )
    include_in_flight: bool = field(Bool, "0+", tag=FIRST_OWN_TAG)
    """WalrusMQ only: ask for each partition's ``in_flight`` count."""


@message(api_key=90, kind="request", versions="0-1", flexible="0+")
class DescribeShareGroupOffsetsRequest(Request["DescribeShareGroupOffsetsResponse"]):
    """Ask about groups."""

    groups: list[DescribeShareGroupOffsetsRequestGroup] = field(Array(DescribeShareGroupOffsetsRequestGroup), "0+")


@struct
class DescribeShareGroupOffsetsResponsePartition:
    """A partition's start offset and lag (KIP-1226). Each is -1 if unknown."""

    partition_index: int = field(Int32, "0+")
    start_offset: int = field(Int64, "0+")
    leader_epoch: int = field(Int32, "0+")
    lag: int = field(Int64, "1+", default=-1, ignorable=True)
    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    in_flight: int = field(Int32, "0+", tag=FIRST_OWN_TAG, default=-1)
    """How many records the group's members hold, if the request has asked for that."""


@struct
class DescribeShareGroupOffsetsResponseTopic:
    """A topic's offsets."""

    topic_name: str = field(String, "0+")
    topic_id: bytes = field(Uuid, "0+")
    partitions: list[DescribeShareGroupOffsetsResponsePartition] = field(
        Array(DescribeShareGroupOffsetsResponsePartition), "0+"
    )


@struct
class DescribeShareGroupOffsetsResponseGroup:
    """A group's offsets."""

    group_id: str = field(String, "0+")
    topics: list[DescribeShareGroupOffsetsResponseTopic] = field(Array(DescribeShareGroupOffsetsResponseTopic), "0+")
    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)


@message(api_key=90, kind="response", versions="0-1", flexible="0+")
class DescribeShareGroupOffsetsResponse:
    """The groups."""

    throttle_time_ms: int = field(Int32, "0+")
    groups: list[DescribeShareGroupOffsetsResponseGroup] = field(Array(DescribeShareGroupOffsetsResponseGroup), "0+")
