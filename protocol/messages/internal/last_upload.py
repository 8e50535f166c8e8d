"""LastUpload: a node whose stop ends the majority has another take no more records, and upload what it leads."""

from enum import IntEnum

from walrusmq.protocol.primitives import Array, Bool, ErrorText, Int8, Int16, Int64, String
from walrusmq.protocol.schema import Request, field, message


class Step(IntEnum):
    """The steps of a last upload, in their order."""

    CATCH_UP = 3
    """The receiver retries its uploads of sealed segments, and keeps serving. Nodes before 0.13.0 refuse this step."""
    UPLOAD = 0
    """The receiver pauses its appends, and starts its uploads. This is repeated until no node is busy."""
    RECORD = 1
    """The receiver records in the metadata that it has uploaded everything."""
    END = 2
    """The sender has stored a snapshot, which lacks only what is ``missing``."""


@message(api_key=10110, kind="request", versions="0", flexible="0+")
class LastUploadRequest(Request["LastUploadResponse"]):
    """The sender exits within ``exit_ms``."""

    step: int = field(Int8, "0+")
    applied_index: int = field(Int64, "0+")
    exit_ms: int = field(Int64, "0+")
    missing: list[str] = field(Array(String), "0+")


@message(api_key=10110, kind="response", versions="0", flexible="0+")
class LastUploadResponse:
    """A snapshot from ``applied_index`` on has the open segments that the node leads, except the ``missing`` ones."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    applied_index: int = field(Int64, "0+")
    missing: list[str] = field(Array(String), "0+")
    is_busy: bool = field(Bool, "0+")
    is_failing: bool = field(Bool, "0+", tag=0)
    """Whether the store keeps rejecting some of the node's uploads."""
    is_uploading: bool = field(Bool, "0+", tag=1)
    """Whether the node waits for the store, which is slow or has an error that may pass."""
