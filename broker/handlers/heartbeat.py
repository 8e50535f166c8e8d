"""Heartbeat: keep a group member's session alive."""

from __future__ import annotations

import struct
from typing import Any

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.server.handling import Route, handles, remembers
from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import CoordinatorLoadInProgress, ErrorCode, KafkaError
from walrusmq.protocol.messages.heartbeat import HeartbeatRequest, HeartbeatResponse

#: The key and version precede the correlation id, the only field that changes within a generation.
CORRELATION_ID_AT = 4
CORRELATION_ID_END = 8
#: A longer heartbeat isn't remembered, or a connection could hold up to 200 KB for it.
MAX_REMEMBERED_BYTES = 4000
_CORRELATION_ID = struct.Struct(">i")


@handles(HeartbeatRequest)
def heartbeat(request: HeartbeatRequest, context: Context) -> HeartbeatResponse:
    """Extend the session, or say what the member must do instead."""
    return HeartbeatResponse(error_code=_beat(request, context))


def _beat(request: HeartbeatRequest, context: Context) -> ErrorCode:
    coordinator = context.node.groups()
    try:
        group = coordinator.group_of_members(request.group_id)
        if group is None:
            return ErrorCode.UNKNOWN_MEMBER_ID
        group.heartbeat(request.member_id, request.group_instance_id, request.generation_id, coordinator.now_ms())
    except CoordinatorLoadInProgress:
        # as in Kafka: membership is checked after loading, when the session restarts
        return ErrorCode.NONE
    except KafkaError as error:
        return error.code
    coordinator.act(group)
    return ErrorCode.NONE


class RepeatedHeartbeat:
    """A connection's recurring heartbeat. It is decoded once, and answered with precomputed bytes.

    On a node with thousands of members, most requests are heartbeats.
    """

    __slots__ = ("_accepted", "_context", "_end", "_request", "_size", "_start", "correlation_id", "route")

    def __init__(self, request: HeartbeatRequest, frame: memoryview, context: Context, route: Route) -> None:
        self.route = route
        #: From the last request served.
        self.correlation_id = 0
        self._request = request
        self._context = context
        self._start, self._end = bytes(frame[:CORRELATION_ID_AT]), bytes(frame[CORRELATION_ID_END:])
        self._accepted = codec(HeartbeatResponse, route.version).encode(HeartbeatResponse())
        self._size = route.prefix_bytes + len(self._accepted)

    def outcome(self, view: memoryview, start: int, end: int) -> Any:
        """Serve the request if it is the remembered one; None if it isn't."""
        frame = view[start:end]
        if frame[CORRELATION_ID_END:] != self._end or frame[:CORRELATION_ID_AT] != self._start:
            return None
        (self.correlation_id,) = _CORRELATION_ID.unpack_from(frame, CORRELATION_ID_AT)
        code = _beat(self._request, self._context)
        if code is not ErrorCode.NONE:
            return HeartbeatResponse(error_code=code)
        return self.route.pack_header(self._size, self.correlation_id) + self._accepted


@remembers(HeartbeatRequest)
def repeated_heartbeat(
    request: HeartbeatRequest, frame: memoryview, context: Context, route: Route
) -> RepeatedHeartbeat | None:
    """Create the fast path for repeats of this heartbeat."""
    return RepeatedHeartbeat(request, frame, context, route) if len(frame) <= MAX_REMEMBERED_BYTES else None
