"""CloseSegments: what a node that closes open segments asks of another node. One request has many questions."""

from __future__ import annotations

from enum import IntEnum

from walrusmq.protocol.primitives import Array, Bool, Bytes, ErrorText, Int8, Int16, Int32, Int64, Uuid
from walrusmq.protocol.schema import field, message, struct


class Step(IntEnum):
    """The steps of closing a segment, in their order."""

    DESCRIBE = 0
    """Say where your copy of this fenced segment ends."""
    HOLD = 1
    """Have the first ``size_bytes`` of it on your disk. The sender has them all."""
    OFFER = 2
    """Be a member of the next segment, which begins at ``next_first_offset`` with the state in ``producers``."""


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
    """``size_bytes`` answers DESCRIBE. For an OFFER, the node says whether it may lead, and whether it would sync."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    size_bytes: int = field(Int64, "0+")
    may_lead: bool = field(Bool, "0+")
    is_synced: bool = field(Bool, "0+")


@message(api_key=10023, kind="request", versions="0", flexible="0+")
class CloseSegmentsRequest:
    """The receiver first catches up with ``applied_index``. It answers within ``timeout_ms``, done or not."""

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
