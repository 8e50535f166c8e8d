"""ListPartitionReassignments: filters. Real reassignments are in ``test_reassignments_and_elections``."""

import pytest
from support.metadata.handler_fakes import FakeNode, answer
from support.metadata.image_commands import create, topic_id

from walrusmq.broker.handlers.list_partition_reassignments import list_partition_reassignments
from walrusmq.broker.metadata.commands import AssignPartition
from walrusmq.protocol.messages.list_partition_reassignments import (
    ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsTopics,
)


@pytest.mark.parametrize("topics", [None, [], [ListPartitionReassignmentsTopics(name="none", partition_indexes=[9])]])
def test_no_reassignments_are_listed_for_any_filter(topics: list[ListPartitionReassignmentsTopics] | None) -> None:
    request = ListPartitionReassignmentsRequest(topics=topics, timeout_ms=0)
    response = answer(list_partition_reassignments, request, FakeNode(), 0)
    assert (response.error_code, response.error_message, response.topics) == (0, None, [])


@pytest.mark.parametrize(("indexes", "is_listed"), [(None, True), ([1, 1, 2], True), ([0], False), ([-1], False)])
def test_a_moving_partition_is_listed_once_with_the_nodes_that_it_gains_and_loses(indexes, is_listed):
    node = FakeNode()
    for node_id in (2, 3):
        node.join(node_id)
    node.apply(create(partitions=2, assigned=(1, 2)))
    node.apply(AssignPartition(topic_id=topic_id(1), partition=1, copies=2, assigned=[3, 2], is_reassignment=True))
    topics = indexes and [ListPartitionReassignmentsTopics(name="topic-1", partition_indexes=indexes)]

    response = answer(list_partition_reassignments, ListPartitionReassignmentsRequest(topics=topics), node, 0)

    found = [
        (topic.name, each.partition_index, each.replicas, each.adding_replicas, each.removing_replicas)
        for topic in response.topics
        for each in topic.partitions
    ]
    assert found == [("topic-1", 1, [3, 2, 1], [3], [1])] * is_listed
