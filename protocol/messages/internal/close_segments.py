"""CloseSegments: the requests with which a node seals replicated segments, and prepares their successors.

One request batches many *questions*. Each question is one `Step` for one partition.
"""

from enum import IntEnum

from walrusmq.protocol.primitives import Array, Bool, Bytes, ErrorText, Int8, Int16, Int32, Int64, Uuid
from walrusmq.protocol.schema import Request, field, message, struct


class Step(IntEnum):
    """The steps of closing a segment, in their order."""

    DESCRIBE = 0
    """The receiver reports where its replica ends. The segment is fenced, so it accepts no more appends."""
    HOLD = 1
    """The receiver makes sure that it has the first ``size_bytes`` on disk. The sender has all of these bytes."""
    OFFER = 2
    """The receiver agrees to replicate the next segment, which begins at ``next_first_offset`` with ``producers``."""


@struct
class Question:
    """One step for the open segment of one partition."""

    step: int = field(Int8, "0+")
    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")
    segment_id: int = field(Int32, "0+")
    size_bytes: int = field(Int64, "0+")
    next_first_offset: int = field(Int64, "0+")
    producers: bytes = field(Bytes, "0+", default=b"")


@struct
class Answer:
    """The answer to one question.

    For DESCRIBE, ``size_bytes`` is where the replica ends. For OFFER, the node says whether it may lead the next
    segment, and whether it would sync each batch to disk.
    """

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    size_bytes: int = field(Int64, "0+")
    may_lead: bool = field(Bool, "0+")
    is_synced: bool = field(Bool, "0+")
    is_restored: bool = field(Bool, "0+", tag=0)
    """For DESCRIBE, whether the node has started from a whole copy of its data folder."""


@message(api_key=10023, kind="request", versions="0", flexible="0+")
class CloseSegmentsRequest(Request["CloseSegmentsResponse"]):
    """The receiver first applies the metadata log up to ``applied_index``. It always answers within ``timeout_ms``."""

    applied_index: int = field(Int64, "0+")
    timeout_ms: int = field(Int32, "0+")
    questions: list[Question] = field(Array(Question), "0+")


@message(api_key=10023, kind="response", versions="0", flexible="0+")
class CloseSegmentsResponse:
    """An answer for each question. ``has_advanced`` says whether the node's disk has finished any work meanwhile."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    answers: list[Answer] = field(Array(Answer), "0+")
    has_advanced: bool = field(Bool, "0+", tag=0)
