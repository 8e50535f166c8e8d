"""ConsumerGroupHeartbeat: refuse members of the new group protocol (KIP-848), which isn't supported yet.

The answer is that of a Kafka whose ``group.version`` is 0. Without a response, librdkafka silently waits forever.
"""

from __future__ import annotations

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.consumer_group_heartbeat import (
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
)


@handles(ConsumerGroupHeartbeatRequest)
def consumer_group_heartbeat(
    request: ConsumerGroupHeartbeatRequest, context: Context
) -> ConsumerGroupHeartbeatResponse:
    """Clients give up on this error at once, and show its text."""
    text = "WalrusMQ doesn't support group.protocol=consumer yet: use group.protocol=classic"
    context.connection.report(text)
    return ConsumerGroupHeartbeatResponse(error_code=ErrorCode.UNSUPPORTED_VERSION, error_message=text)
