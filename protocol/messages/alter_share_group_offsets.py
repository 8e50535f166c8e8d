"""AlterShareGroupOffsets: set the start offsets of a share group that has no members."""

from walrusmq.protocol.primitives import Array, ErrorText, Int16, Int32, Int64, String, Uuid
from walrusmq.protocol.schema import Request, field, message, struct


@struct
class AlterShareGroupOffsetsRequestPartition:
    """A partition's new start offset."""

    partition_index: int = field(Int32, "0+")
    start_offset: int = field(Int64, "0+")


@struct
class AlterShareGroupOffsetsRequestTopic:
    """A topic's new start offsets."""

    topic_name: str = field(String, "0+")
    partitions: list[AlterShareGroupOffsetsRequestPartition] = field(
        Array(AlterShareGroupOffsetsRequestPartition), "0+"
    )


@message(api_key=91, kind="request", versions="0", flexible="0+")
class AlterShareGroupOffsetsRequest(Request["AlterShareGroupOffsetsResponse"]):
    """A group's new start offsets."""

    group_id: str = field(String, "0+")
    topics: list[AlterShareGroupOffsetsRequestTopic] = field(Array(AlterShareGroupOffsetsRequestTopic), "0+")


@struct
class AlterShareGroupOffsetsResponsePartition:
    """The answer for a partition."""

    partition_index: int = field(Int32, "0+")
    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)


@struct
class AlterShareGroupOffsetsResponseTopic:
    """The answer for a topic."""

    topic_name: str = field(String, "0+")
    topic_id: bytes = field(Uuid, "0+")
    partitions: list[AlterShareGroupOffsetsResponsePartition] = field(
        Array(AlterShareGroupOffsetsResponsePartition), "0+"
    )


@message(api_key=91, kind="response", versions="0", flexible="0+")
class AlterShareGroupOffsetsResponse:
    """The outcome for each partition."""

    throttle_time_ms: int = field(Int32, "0+")
    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    responses: list[AlterShareGroupOffsetsResponseTopic] = field(Array(AlterShareGroupOffsetsResponseTopic), "0+")
