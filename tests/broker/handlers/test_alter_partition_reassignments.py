"""AlterPartitionReassignments: requests that move nothing. Real moves are in ``test_reassignments_and_elections``."""

from __future__ import annotations

import pytest
from support.metadata.handler_fakes import FakeNode, answer

from walrusmq.broker.handlers.alter_partition_reassignments import alter_partition_reassignments
from walrusmq.broker.metadata.commands import CreateTopic, EndSession, NewPartition
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.alter_partition_reassignments import (
    AlterPartitionReassignmentsRequest,
    ReassignablePartition,
    ReassignableTopic,
)


@pytest.mark.parametrize(
    ("partition", "replicas", "code"),
    [
        (0, [1], ErrorCode.NONE),  # it is there already
        (1, [1], ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        (0, None, ErrorCode.NO_REASSIGNMENT_IN_PROGRESS),
        (0, [], ErrorCode.INVALID_REPLICA_ASSIGNMENT),
        (0, [1, 2], ErrorCode.INVALID_REPLICA_ASSIGNMENT),
        (0, [9], ErrorCode.INVALID_REPLICA_ASSIGNMENT),
        (0, [2], ErrorCode.INVALID_REPLICA_ASSIGNMENT),  # it is dead
    ],
)
def test_a_redundant_or_impossible_move_gets_the_right_code(
    partition: int, replicas: list[int] | None, code: ErrorCode
) -> None:
    node = FakeNode()
    node.apply(EndSession(node_id=2, incarnation=node.join(2)))
    node.apply(CreateTopic(topic_id=b"t" * 16, name="t", partitions=[NewPartition(assigned=[1])]))
    wanted = ReassignablePartition(partition_index=partition, replicas=replicas)
    request = AlterPartitionReassignmentsRequest(topics=[ReassignableTopic(name="t", partitions=[wanted])])
    (topic,) = answer(alter_partition_reassignments, request, node, 1).responses
    assert [(each.partition_index, each.error_code) for each in topic.partitions] == [(partition, code)]
