"""What the errors in a Produce response lead to: counts, leader hints, older codes, or a closed connection."""

from types import SimpleNamespace

import pytest
from support.metadata.handler_fakes import FakeContext, FakeNode
from support.metadata.image_commands import create

from walrusmq.broker.handlers.records.produce_responses import finish_response, refusal
from walrusmq.broker.monitoring.node_metrics import new_metrics
from walrusmq.broker.server.handling import CLOSE_CONNECTION, NO_RESPONSE, PRODUCE_KEY
from walrusmq.protocol.errors import CorruptMessage, ErrorCode, InvalidTimestamp
from walrusmq.protocol.messages.produce import (
    PartitionProduceResponse,
    ProduceResponse,
    TopicProduceData,
    TopicProduceResponse,
)

MOVED = ErrorCode.NOT_LEADER_OR_FOLLOWER
CORRUPT = ErrorCode.CORRUPT_MESSAGE


@pytest.fixture
def node():
    """Node 1 leads topic-1, and node 2 leads topic-2."""
    node = FakeNode()
    node.metrics = new_metrics()
    node.join(2, "b", CLIENT=("two", 2000))
    for number in (1, 2):
        node.apply(create(number, assigned=(number,)))
    return node


def finished(node, *results, version=11, acks=1, is_gateway=False):
    """``results`` are the number of a topic, and its error."""
    topics = [
        TopicProduceResponse(name=f"topic-{number}", partition_responses=[PartitionProduceResponse(error_code=code)])
        for number, code in results
    ]
    return finish_response(ProduceResponse(responses=topics), acks, FakeContext(node, version, is_gateway=is_gateway))


@pytest.mark.parametrize(
    ("results", "how", "leaders"),
    [
        ([(2, MOVED), (1, 0), (3, 0)], {"version": 10}, [2, -1, -1]),
        ([(2, MOVED)], {"version": 9}, [-1]),
        ([(2, MOVED)], {"is_gateway": True}, [-1]),
        ([(1, 0), (2, 0), (2, CORRUPT)], {}, [-1, 2, -1]),
        ([(1, MOVED)], {}, [1]),
        ([(2, CORRUPT)], {}, [-1]),
    ],
)
def test_a_response_with_an_error_names_the_leaders_that_the_client_should_turn_to(node, results, how, leaders):
    response = finished(node, *results, **how)

    hints = [topic.partition_responses[0].current_leader for topic in response.responses]
    assert [(hint.leader_id, hint.leader_epoch) for hint in hints] == [(leader, min(leader, 0)) for leader in leaders]
    addresses = {1: ("10.0.0.1", 9092, None), 2: ("two", 2000, "b")}
    endpoints = {each.node_id: (each.host, each.port, each.rack) for each in response.node_endpoints}
    assert endpoints == {leader: addresses[leader] for leader in leaders if leader > 0}


@pytest.mark.parametrize(
    ("version", "code"), [(10, ErrorCode.INVALID_TXN_STATE), (11, ErrorCode.TRANSACTION_ABORTABLE)]
)
def test_errors_are_counted_as_the_version_knows_them(node, version, code):
    results = [(1, 0), (1, ErrorCode.TRANSACTION_ABORTABLE), (1, CORRUPT), (1, CORRUPT)]

    response = finished(node, *results, version=version)

    assert [topic.partition_responses[0].error_code for topic in response.responses] == [0, code, CORRUPT, CORRUPT]
    assert node.metrics.request_errors == {(PRODUCE_KEY, code): 1, (PRODUCE_KEY, CORRUPT): 2}


@pytest.mark.parametrize(
    ("code", "is_gateway", "outcome"),
    [
        (0, False, NO_RESPONSE),
        (MOVED, False, CLOSE_CONNECTION),
        (MOVED, True, NO_RESPONSE),
        (CORRUPT, True, CLOSE_CONNECTION),
    ],
)
def test_without_acks_an_error_closes_the_connection_unless_the_client_has_no_other_broker(
    node, code, is_gateway, outcome
):
    assert finished(node, (1, 0), (2, code), acks=0, is_gateway=is_gateway) is outcome


@pytest.mark.parametrize(("error", "log_start_offset"), [(CorruptMessage("why"), -1), (InvalidTimestamp("why"), 7)])
def test_a_refusal_has_no_offsets_but_the_log_start_if_the_log_has_checked_the_batch(node, error, log_start_offset):
    topic, partition = TopicProduceData(name="topic-1"), SimpleNamespace(index=3, log_start_offset=7)

    (answered,) = refusal(topic, partition, error, 1, FakeContext(node, 9)).responses

    (part,) = answered.partition_responses
    assert (answered.name, part.index, part.error_code, part.error_message) == ("topic-1", 3, error.code, "why")
    assert (part.base_offset, part.log_append_time_ms, part.log_start_offset) == (-1, -1, log_start_offset)
