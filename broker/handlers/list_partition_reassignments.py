"""ListPartitionReassignments: partitions that are moving to other nodes (KIP-455). A move takes only a moment."""

from __future__ import annotations

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.messages.list_partition_reassignments import (
    ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse,
)


@handles(ListPartitionReassignmentsRequest)
def list_partition_reassignments(
    request: ListPartitionReassignmentsRequest, context: Context
) -> ListPartitionReassignmentsResponse:
    """Like Kafka, omit partitions that aren't moving, whether or not they exist."""
    return ListPartitionReassignmentsResponse(error_message=None)
