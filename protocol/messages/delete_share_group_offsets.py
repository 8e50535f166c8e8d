"""DeleteShareGroupOffsets: delete what a share group without members has stored for topics."""

from walrusmq.protocol.primitives import Array, ErrorText, Int16, Int32, String, Uuid
from walrusmq.protocol.schema import Request, field, message, struct


@struct
class DeleteShareGroupOffsetsRequestTopic:
    """A topic."""

    topic_name: str = field(String, "0+")


@message(api_key=92, kind="request", versions="0", flexible="0+")
class DeleteShareGroupOffsetsRequest(Request["DeleteShareGroupOffsetsResponse"]):
    """A group, and the topics that it is to forget."""

    group_id: str = field(String, "0+")
    topics: list[DeleteShareGroupOffsetsRequestTopic] = field(Array(DeleteShareGroupOffsetsRequestTopic), "0+")


@struct
class DeleteShareGroupOffsetsResponseTopic:
    """The answer for a topic."""

    topic_name: str = field(String, "0+")
    topic_id: bytes = field(Uuid, "0+")
    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)


@message(api_key=92, kind="response", versions="0", flexible="0+")
class DeleteShareGroupOffsetsResponse:
    """The outcome for each topic."""

    throttle_time_ms: int = field(Int32, "0+")
    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    responses: list[DeleteShareGroupOffsetsResponseTopic] = field(Array(DeleteShareGroupOffsetsResponseTopic), "0+")
