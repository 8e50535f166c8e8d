"""ElectLeaders: which election each request leads to. Real ones are in ``test_reassignments_and_elections``."""

from types import SimpleNamespace

import pytest
from support.metadata.handler_fakes import FakeNode, answer
from support.metadata.made_up_images import image_with

from walrusmq.broker.handlers.elect_leaders import elect_leaders
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.elect_leaders import PREFERRED, UNCLEAN, ElectLeadersRequest, TopicPartitions


def elect(election_type, indexes, **facts):
    """The error of each partition in the response, and the elections that were held. Node 1 is preferred."""
    node, held = FakeNode(), []
    node.image = image_with(**facts, partitions=2)

    def noting(kind):
        async def hold(topic_id, index, leader):
            held.append((kind, index, leader))

        return hold

    node.requested_rollovers = SimpleNamespace(roll_over=noting(PREFERRED), elect_uncleanly=noting(UNCLEAN))
    named = indexes and [TopicPartitions(topic="t", partitions=indexes)]
    response = answer(elect_leaders, ElectLeadersRequest(election_type=election_type, topic_partitions=named), node, 2)
    return [each.error_code for topic in response.replica_election_results for each in topic.partition_result], held


@pytest.mark.parametrize(
    ("election_type", "facts", "leaders"),
    [(PREFERRED, {"members": (2, 1, 3)}, [1, 1]), (UNCLEAN, {"dead": [1]}, [2, 3])],
)
def test_each_partition_gets_its_election_and_unclean_ones_spread_over_the_nodes(election_type, facts, leaders):
    held = [(election_type, index, leader) for index, leader in enumerate(leaders)]

    assert elect(election_type, None, **facts) == ([0, 0], held)


@pytest.mark.parametrize(
    ("election_type", "facts", "code"),
    [
        (PREFERRED, {}, ErrorCode.ELECTION_NOT_NEEDED),
        (UNCLEAN, {"members": (2, 1, 3)}, ErrorCode.ELECTION_NOT_NEEDED),
        (PREFERRED, {"dead": [1]}, ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE),
        (PREFERRED, {"members": (2, 3)}, ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE),
        (UNCLEAN, {"members": (2, 3), "dead": [2, 3]}, ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE),
        (2, {}, ErrorCode.INVALID_REQUEST),
    ],
)
def test_a_request_for_all_partitions_omits_only_the_elections_that_are_not_needed(election_type, facts, code):
    assert elect(election_type, [1], **facts) == ([code], [])
    assert elect(election_type, None, **facts) == ([code] * 2 * (code != ErrorCode.ELECTION_NOT_NEEDED), [])


def test_a_partition_that_does_not_exist_is_refused():
    assert elect(PREFERRED, [-1, 2]) == ([ErrorCode.UNKNOWN_TOPIC_OR_PARTITION] * 2, [])
