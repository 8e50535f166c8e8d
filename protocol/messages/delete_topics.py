"""DeleteTopics: delete topics by name (KIP-4). Version 6 also accepts ids (KIP-516)."""

from walrusmq.protocol.messages.describe_cluster import FIRST_OWN_TAG
from walrusmq.protocol.primitives import Array, Bool, ErrorText, Int8, Int16, Int32, Int64, String, Uuid
from walrusmq.protocol.schema import Request, field, message, struct


@struct
class DeleteTopicState:
    """A topic by name or by id, never both (KIP-516)."""

    name: str | None = field(String, "6+", nullable="6+", default=None)
    topic_id: bytes = field(Uuid, "6+")


LIST = 0
RESTORE = 1
ERASE = 2
"""The actions of an `UndoRequest`."""


@struct
class DeletedRecords:
    """Deleted offsets of a partition that can be restored."""

    partition: int = field(Int32, "0+")
    first_offset: int = field(Int64, "0+")
    end_offset: int = field(Int64, "0+")
    deleted_ms: int = field(Int64, "0+")
    """When the last of them was deleted."""
    until_ms: int = field(Int64, "0+")
    cause: int = field(Int64, "0+")
    """0 for DeleteRecords. Otherwise a number that stands for one lowering of the retention."""


@struct
class RestorableTopic:
    """A deleted topic, or one with deleted records."""

    name: str = field(String, "0+")
    topic_id: bytes = field(Uuid, "0+")
    partition_count: int = field(Int32, "0+")
    deleted_ms: int = field(Int64, "0+")
    """0 unless the topic itself is deleted."""
    until_ms: int = field(Int64, "0+")
    records: list[DeletedRecords] = field(Array(DeletedRecords), "0+")


@struct
class UndoRequest:
    """WalrusMQ only: list, restore or erase what was deleted."""

    action: int = field(Int8, "0+")
    name: str = field(String, "0+")
    """The topic to list or to erase, or the name that a restored topic gets. An empty one lists all."""
    restored: RestorableTopic = field(RestorableTopic, "0+")
    """A listed topic, with only those records that should return."""
    validate_only: bool = field(Bool, "0+")


@struct
class UndoResponse:
    """The answer to an `UndoRequest`."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    topics: list[RestorableTopic] = field(Array(RestorableTopic), "0+")
    """What is listed, or was erased."""
    why_none: str = field(String, "0+")
    """Why no deletion in this cluster leaves a restore point, if that is so."""


@message(api_key=20, kind="request", versions="1-6", flexible="4+")
class DeleteTopicsRequest(Request["DeleteTopicsResponse"]):
    """Delete topics: names up to version 5, names or ids in version 6 and later."""

    topics: list[DeleteTopicState] = field(Array(DeleteTopicState), "6+")
    topic_names: list[str] = field(Array(String), "0-5", ignorable=True)
    timeout_ms: int = field(Int32, "0+")
    undo: UndoRequest | None = field(UndoRequest, "6+", nullable="6+", tag=FIRST_OWN_TAG, default=None, ignorable=True)
    """With this, the request deletes nothing. Other brokers skip it, so the lists above should be empty."""


@struct
class DeletableTopicResult:
    """The result for one topic."""

    name: str | None = field(String, "0+", nullable="6+")
    topic_id: bytes = field(Uuid, "6+", ignorable=True)
    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "5+", nullable="5+", default=None, ignorable=True)


@message(api_key=20, kind="response", versions="1-6", flexible="4+")
class DeleteTopicsResponse:
    """The results for each topic."""

    throttle_time_ms: int = field(Int32, "1+", ignorable=True)
    responses: list[DeletableTopicResult] = field(Array(DeletableTopicResult), "0+")
    undo: UndoResponse | None = field(
        UndoResponse, "6+", nullable="6+", tag=FIRST_OWN_TAG, default=None, ignorable=True
    )
