"""AlterPartitionReassignments: what each request leads to. Real moves are in ``test_reassignments_and_elections``."""

from types import SimpleNamespace

import pytest
from support.metadata.handler_fakes import FakeConnection, FakeNode, answer
from support.metadata.image_commands import create

from walrusmq.broker.handlers.alter_partition_reassignments import alter_partition_reassignments
from walrusmq.broker.metadata.commands import (
    AssignPartition,
    CreateTopic,
    EndSession,
    MarkAutomatic,
    NewPartition,
)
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


def cluster_with(*assigned):
    """Three nodes, and a pinned partition on some of them. Rollovers are only noted."""

    async def roll_over(topic_id, index, leader=None):
        node.proposed.append(f"roll over to {leader}")

    node = FakeNode()
    node.requested_rollovers = SimpleNamespace(roll_over=roll_over)
    for node_id in (2, 3):
        node.join(node_id)

    command = create(assigned=assigned, walrus_rotation="off")
    command.copies = len(assigned)
    node.apply(command)
    return node


async def reassign(node, replicas=None, *, version=1, client_id="test", is_gateway=False, **fields):
    """The error, and the steps that were taken."""
    context = SimpleNamespace(
        node=node,
        slicer=node.slicer,
        connection=FakeConnection(),
        api_version=version,
        client_id=client_id,
        is_gateway=is_gateway,
    )
    topic = ReassignableTopic(name="topic-1", partitions=[ReassignablePartition(replicas=replicas)])
    node.proposed.clear()

    response = await alter_partition_reassignments(
        AlterPartitionReassignmentsRequest(topics=[topic], **fields), context
    )

    steps = [
        (step.copies, step.assigned) if isinstance(step, AssignPartition) else step
        for step in node.proposed
        if not isinstance(step, MarkAutomatic)
    ]
    return response.responses[0].partitions[0].error_code, steps


@pytest.mark.parametrize(
    ("assigned", "asked", "expected"),
    [
        ((1, 2), {"replicas": [2, 3], "allow_replication_factor_change": False}, [(2, [2, 3])]),
        ((1, 2), {"replicas": [1, 2, 3]}, [(3, [1, 2, 3])]),
        ((1, 2), {"replicas": [1, 2, 3], "allow_replication_factor_change": False}, "INVALID_REPLICATION_FACTOR"),
        ((1, 2), {"replicas": [1]}, [(1, [1])]),
        ((1, 2), {"replicas": [3]}, ["roll over to 3", (1, [3])]),
        ((1, 2), {"replicas": [3], "is_gateway": True}, "INVALID_REPLICA_ASSIGNMENT"),
        ((1, 2), {"replicas": [2, 3], "is_gateway": True}, [(2, [2, 3])]),
        ((1,), {"replicas": [3], "is_gateway": True}, ["roll over to 3", (1, [3])]),
        ((1, 2), {"replicas": [2], "client_id": "walrusmq", "version": 0}, ["roll over to 2"]),
        ((1, 2), {"replicas": [2], "client_id": "walrusmq"}, ["roll over to 2", (1, [2])]),
        ((1, 2), {"replicas": [2, 3], "client_id": "walrusmq", "version": 0}, [(2, [2, 3])]),
        ((1, 2), {"to_next_node": True}, ["roll over to None"]),
        ((1, 2), {"to_automatic": True}, "POLICY_VIOLATION"),
        ((1, 2), {"copies": 2}, []),
        ((1, 2), {"copies": 1}, [(1, [1])]),
        ((1, 2), {"copies": 0}, [(0, [])]),
        ((1, 2), {"copies": -2}, "INVALID_REPLICATION_FACTOR"),
        ((1, 2), {"copies": 4}, "INVALID_REPLICATION_FACTOR"),
    ],
)
async def test_each_kind_of_request_takes_its_steps_and_only_a_change_is_logged(caplog, assigned, asked, expected):
    node = cluster_with(*assigned)
    caplog.set_level("INFO", "walrusmq.audit")
    is_refused = isinstance(expected, str)

    assert await reassign(node, **asked) == ((ErrorCode[expected], []) if is_refused else (0, expected))

    line = "User:ANONYMOUS at 10.0.0.9 changed topic topic-1 (the replicas of 1 of its partitions)"
    assert caplog.messages == [line] * (not is_refused and "to_next_node" not in asked)


async def test_a_cancelled_move_restores_the_former_nodes_and_their_number():
    node = cluster_with(1, 2)
    await reassign(node, [1, 2, 3])

    assert await reassign(node) == (0, [(2, [1, 2])])
    assert await reassign(node) == (ErrorCode.NO_REASSIGNMENT_IN_PROGRESS, [])
