"""Requests about partitions: what each leader is asked, which parts are sent again, and how the results are merged."""

from itertools import accumulate
from typing import Any, NamedTuple

import pytest
from support.nodes.scripted_gateway import HANG_UP, ScriptedGateway, now_ms, response_to, with_scripted_nodes

from walrusmq.broker.forwarding.batch_forwarder import RETRY_PAUSES_S
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages import delete_records, describe_producers, list_offsets
from walrusmq.protocol.messages import offset_for_leader_epoch as epochs
from walrusmq.protocol.messages import write_txn_markers as markers

NOT_LEADER = ErrorCode.NOT_LEADER_OR_FOLLOWER
UNKNOWN = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


class Api(NamedTuple):
    """How to write an API's messages. All are about partitions of the topic t."""

    request: Any
    """Takes the indexes."""
    response: Any
    """Takes pairs of an index and an error code."""


def list_request(indexes, **fields):
    partitions = [list_offsets.ListOffsetsPartition(partition_index=index, **fields) for index in indexes]
    topics = [list_offsets.ListOffsetsTopic(name="t", partitions=partitions)]
    return list_offsets.ListOffsetsRequest(isolation_level=1, topics=topics)


def list_response(codes):
    partitions = [list_offsets.ListOffsetsPartitionResponse(partition_index=at, error_code=code) for at, code in codes]
    return list_offsets.ListOffsetsResponse(
        topics=[list_offsets.ListOffsetsTopicResponse(name="t", partitions=partitions)]
    )


def delete_request(indexes):
    partitions = [delete_records.DeleteRecordsPartition(partition_index=index, offset=5) for index in indexes]
    topics = [delete_records.DeleteRecordsTopic(name="t", partitions=partitions)]
    return delete_records.DeleteRecordsRequest(timeout_ms=700, topics=topics)


def delete_response(codes):
    new_result = delete_records.DeleteRecordsPartitionResult
    partitions = [
        new_result(partition_index=at, error_code=code, low_watermark=-1 if code else 5) for at, code in codes
    ]
    return delete_records.DeleteRecordsResponse(
        topics=[delete_records.DeleteRecordsTopicResult(name="t", partitions=partitions)]
    )


def producers_request(indexes):
    topics = [describe_producers.TopicRequest(name="t", partition_indexes=list(indexes))]
    return describe_producers.DescribeProducersRequest(topics=topics)


def producers_response(codes):
    partitions = [describe_producers.PartitionResponse(partition_index=at, error_code=code) for at, code in codes]
    return describe_producers.DescribeProducersResponse(
        topics=[describe_producers.TopicResponse(name="t", partitions=partitions)]
    )


def epoch_request(indexes, **fields):
    partitions = [epochs.OffsetForLeaderPartition(partition=index, **fields) for index in indexes]
    return epochs.OffsetForLeaderEpochRequest(topics=[epochs.OffsetForLeaderTopic(topic="t", partitions=partitions)])


def epoch_response(codes):
    partitions = [epochs.EpochEndOffset(partition=at, error_code=code) for at, code in codes]
    return epochs.OffsetForLeaderEpochResponse(
        topics=[epochs.OffsetForLeaderTopicResult(topic="t", partitions=partitions)]
    )


def marker_request(indexes):
    topics = [markers.WritableTxnMarkerTopic(name="t", partition_indexes=list(indexes))]
    return markers.WriteTxnMarkersRequest(
        markers=[markers.WritableTxnMarker(producer_id=7, producer_epoch=3, topics=topics)]
    )


def marker_response(codes):
    partitions = [markers.WritableTxnMarkerPartitionResult(partition_index=at, error_code=code) for at, code in codes]
    topics = [markers.WritableTxnMarkerTopicResult(name="t", partitions=partitions)]
    return markers.WriteTxnMarkersResponse(markers=[markers.WritableTxnMarkerResult(producer_id=7, topics=topics)])


APIS = {
    "ListOffsets": Api(list_request, list_response),
    "DeleteRecords": Api(delete_request, delete_response),
    "DescribeProducers": Api(producers_request, producers_response),
    "OffsetForLeaderEpoch": Api(epoch_request, epoch_response),
    "WriteTxnMarkers": Api(marker_request, marker_response),
}


@pytest.fixture
def gateway():
    """Unless a test says otherwise, ListOffsets succeeds."""

    def succeed(asked):
        return list_response((each.partition_index, 0) for each in asked.request.topics[0].partitions)

    gateway = ScriptedGateway(succeed)
    gateway.create("t", 1, 2, 3, 2)
    return gateway


def requests(gateway):
    return [(asked.node_id, asked.request) for asked in gateway.asked]


@pytest.mark.parametrize("api", APIS.values(), ids=APIS)
@with_scripted_nodes
async def test_only_a_moved_partition_is_asked_for_again_and_the_results_keep_their_order(gateway, api):
    def hand_over(_):
        gateway.lead("t", 3, 1)
        return api.response([(3, NOT_LEADER), (1, ErrorCode.POLICY_VIOLATION)])

    gateway.script(1, api.response([(0, 0)]), api.response([(3, 0)]))
    gateway.script(2, hand_over)
    gateway.refusing.add(3)

    response = await gateway.ask(api.request([3, 2, 4, 0, 1]))

    assert response == api.response([(3, 0), (2, NOT_LEADER), (4, UNKNOWN), (0, 0), (1, ErrorCode.POLICY_VIOLATION)])
    assert requests(gateway) == [(2, api.request([3, 1])), (1, api.request([0])), (1, api.request([3]))]


@pytest.mark.parametrize("code", [NOT_LEADER, UNKNOWN, ErrorCode.UNKNOWN_TOPIC_ID])
@with_scripted_nodes
async def test_a_node_that_does_not_know_yet_that_it_leads_is_asked_again(gateway, code):
    gateway.script(2, list_response([(1, code), (3, code)]), list_response([(1, 0), (3, code)]))

    assert await gateway.ask(list_request([1, 3])) == list_response([(1, 0), (3, 0)])
    assert gateway.forwarder.upstreams.retries == 3


@with_scripted_nodes
async def test_retries_pause_ever_longer_and_the_last_refusal_reaches_the_client(gateway):
    gateway.serve = lambda _: list_response([(1, UNKNOWN)])

    assert await gateway.ask(list_request([1])) == list_response([(1, UNKNOWN)])

    times_ms = [1000 * at_s for at_s in accumulate(RETRY_PAUSES_S, initial=0)]
    assert [asked.at_ms for asked in gateway.asked] == pytest.approx(times_ms, abs=1)
    assert now_ms() == gateway.asked[-1].at_ms


@with_scripted_nodes
async def test_a_retry_waits_for_the_end_of_a_failover(gateway):
    def die(_):
        gateway.node.disconnected.add(2)
        gateway.after(500, gateway.lead, "t", 1, 3)
        return HANG_UP

    gateway.script(2, die)

    assert await gateway.ask(list_request([1])) == list_response([(1, 0)])
    assert gateway.asked_nodes == [2, 3]
    assert now_ms() <= 610


@with_scripted_nodes
async def test_a_failover_that_does_not_end_is_given_up(gateway):
    gateway.crash(2)

    assert await gateway.ask(list_request([0, 1])) == list_response([(0, 0), (1, NOT_LEADER)])
    assert 800 <= now_ms() < 900


@with_scripted_nodes
async def test_of_a_lost_request_only_the_partitions_with_a_new_leader_are_repeated(gateway):
    gateway.script(2, lambda _: gateway.lead("t", 3, 1) or HANG_UP)

    assert await gateway.ask(list_request([1, 3])) == list_response([(1, NOT_LEADER), (3, 0)])
    assert requests(gateway) == [(2, list_request([1, 3])), (1, list_request([3]))]


@pytest.mark.parametrize(
    ("answer", "code"), [(HANG_UP, NOT_LEADER), (list_response([(1, NOT_LEADER)]), UNKNOWN)], ids=["lost", "refused"]
)
@with_scripted_nodes
async def test_a_topic_that_is_deleted_meanwhile_is_not_asked_for_again(gateway, answer, code):
    gateway.script(2, lambda _: gateway.delete("t") or answer)

    assert await gateway.ask(list_request([1])) == list_response([(1, code)])
    assert gateway.asked_nodes == [2]


@with_scripted_nodes
async def test_the_same_index_of_another_topic_is_not_repeated_with_a_moved_partition(gateway):
    def of_both(message):
        other = type(message.topics[0])(name="u", partitions=message.topics[0].partitions)
        message.topics = [*message.topics, other]
        return message

    gateway.create("u", 1, 2)
    first = of_both(list_response([(1, 0)]))
    first.topics[0] = list_response([(1, NOT_LEADER)]).topics[0]
    gateway.script(2, first)

    assert await gateway.ask(of_both(list_request([1]))) == of_both(list_response([(1, 0)]))
    assert requests(gateway) == [(2, of_both(list_request([1]))), (2, list_request([1]))]


@pytest.mark.parametrize("new_request", [list_request, epoch_request])
@pytest.mark.parametrize(("sent", "forwarded"), [(0, -1), (5, -1), (-1, -1), (-2, -2)])
@with_scripted_nodes
async def test_a_clients_leader_epoch_is_dropped_unless_it_is_invalid(gateway, new_request, sent, forwarded):
    gateway.serve = lambda asked: (list_response if new_request is list_request else epoch_response)([(1, 0)])
    await gateway.ask(new_request([1], current_leader_epoch=sent))

    assert requests(gateway) == [(2, new_request([1], current_leader_epoch=forwarded))]


@pytest.mark.parametrize(("sent", "forwarded"), [(-1, 2), (0, 0), (1, 1)])
@with_scripted_nodes
async def test_the_epoch_that_the_gateway_has_shown_stands_for_the_current_one(gateway, sent, forwarded):
    gateway.serve = lambda _: epoch_response([(1, 0)])
    gateway.lead("t", 1, 3)

    assert await gateway.ask(epoch_request([1, 9], leader_epoch=sent)) == epoch_response([(1, 0), (9, UNKNOWN)])
    assert requests(gateway) == [(3, epoch_request([1], leader_epoch=forwarded))]


@with_scripted_nodes
async def test_each_marker_has_its_own_results(gateway):
    request = marker_request([1])
    request.markers += marker_request([2]).markers
    gateway.script(2, marker_response([(1, 0)]))
    gateway.refusing.add(3)

    expected = marker_response([(1, 0)]).markers + marker_response([(2, NOT_LEADER)]).markers
    assert await gateway.ask(request) == response_to(request, markers=expected)


@with_scripted_nodes
async def test_a_long_request_and_its_long_response_arrive_whole(gateway):
    indexes = range(1100)
    gateway.create("t", *[2] * len(indexes))

    assert await gateway.ask(list_request(indexes)) == list_response((index, 0) for index in indexes)
