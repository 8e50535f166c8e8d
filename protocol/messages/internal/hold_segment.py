"""HoldSegment: ask a node to get a whole copy of a sealed segment, and to keep it for a change of its holders."""

from __future__ import annotations

from walrusmq.protocol.primitives import Bool, ErrorText, Int16, Int32, Int64, Uuid
from walrusmq.protocol.schema import field, message


@message(api_key=10030, kind="request", versions="0", flexible="0+")
class HoldSegmentRequest:
    """The node first catches up with ``applied_index``, and refuses unless the segment then has this ``version``.

    A generation that the metadata doesn't know yet is pulled from the node that asks. A node that holds the log already
    checks its size, and with ``must_verify``, every batch.
    """

    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")
    segment_id: int = field(Int32, "0+")
    version: int = field(Int32, "0+")
    generation: int = field(Int32, "0+")
    size_bytes: int = field(Int64, "0+")
    max_timestamp: int = field(Int64, "0+", default=-1)
    applied_index: int = field(Int64, "0+")
    must_verify: bool = field(Bool, "0+")


@message(api_key=10030, kind="response", versions="0", flexible="0+")
class HoldSegmentResponse:
    """Without an error or ``is_held``, the work goes on: ask again.

    CORRUPT_MESSAGE says that no node has some part intact, and REPLICA_NOT_AVAILABLE that one that may is out of reach.
    """

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    is_held: bool = field(Bool, "0+")
