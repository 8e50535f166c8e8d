"""EmptyNode: a controller of an earlier release asks a node to move its data away. Current nodes refuse this."""

from __future__ import annotations

from walrusmq.protocol.primitives import ErrorText, Int16, Int32, Int64
from walrusmq.protocol.schema import Request, field, message


@message(api_key=10018, kind="request", versions="0", flexible="0+")
class EmptyNodeRequest(Request["EmptyNodeResponse"]):
    """Each request keeps the move going for a while. Repeat it until nothing is left."""


@message(api_key=10018, kind="response", versions="0", flexible="0+")
class EmptyNodeResponse:
    """The data that remains on the node. ``problem`` says why some of it can't move yet."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    partitions_led: int = field(Int32, "0+")
    segments: int = field(Int32, "0+")
    size_bytes: int = field(Int64, "0+")
    problem: str | None = field(ErrorText, "0+", nullable="0+", default=None)
