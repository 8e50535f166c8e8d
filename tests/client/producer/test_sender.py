"""When a producer sends, retries and gives up, and what it makes of each response. All waits are in virtual time."""

import asyncio

import pytest
from support.clients.offline import block, elapsed_s, in_client_time
from support.external.broker_script import HOST, hang_up
from support.external.scripted_cluster import ADDRESS, ScriptedCluster

from walrusmq.client import BrokerError, Closed, ConnectError, Producer, Timeout, TopicPartition, TransactionAborted
from walrusmq.client.producer import routes, sender
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.add_partitions_to_txn import (
    AddPartitionsToTxnPartitionResult,
    AddPartitionsToTxnResponse,
    AddPartitionsToTxnTopicResult,
)
from walrusmq.protocol.messages.describe_configs import (
    DescribeConfigsResourceResult,
    DescribeConfigsResponse,
    DescribeConfigsResult,
)
from walrusmq.protocol.messages.end_txn import EndTxnResponse
from walrusmq.protocol.messages.produce import (
    BatchIndexAndErrorMessage,
    LeaderIdAndEpoch,
    NodeEndpoint,
    PartitionProduceResponse,
    ProduceResponse,
    TopicProduceResponse,
)
from walrusmq.protocol.records.header import parse_header

NEVER_S = 1000
TO_NODE_2 = {
    "current_leader": LeaderIdAndEpoch(leader_id=2, leader_epoch=1),
    "endpoints": [NodeEndpoint(node_id=2, host=HOST, port=2)],
}


def reply(code=0, *, endpoints=(), throttle_ms=0, **fields):
    def answer(request):
        parts = [PartitionProduceResponse(index=each.index, error_code=code, **fields) for each in parts_of(request)]
        topic = TopicProduceResponse(name="t", partition_responses=parts)
        return ProduceResponse(responses=[topic], node_endpoints=list(endpoints), throttle_time_ms=throttle_ms)

    return answer


STORED = reply(base_offset=-1)


def parts_of(request):
    return [each for topic in request.topic_data for each in topic.partition_data]


def sent_partitions(cluster):
    return [[each.index for each in parts_of(asked.request)] for asked in cluster.requests("Produce")]


def sent_headers(cluster):
    return [parse_header(each.records) for asked in cluster.requests("Produce") for each in parts_of(asked.request)]


def sent_sequences(cluster):
    """Each batch's producer id and first sequence number."""
    return [(header.producer_id, header.base_sequence) for header in sent_headers(cluster)]


async def warm_up(producer, cluster):
    """Let the producer learn its id and the leaders, and forget the requests that this took."""
    producer.send_nowait("t", partition=0)
    await producer.flush()
    cluster.asked.clear()


@pytest.fixture
def cluster(monkeypatch):
    cluster = ScriptedCluster(monkeypatch)
    cluster.script("Produce", STORED)
    cluster.script("AddPartitionsToTxn", lambda _: AddPartitionsToTxnResponse())
    cluster.script("EndTxn", lambda _: EndTxnResponse())
    return cluster


@in_client_time
async def test_records_linger_from_the_first_one_and_share_a_request(cluster):
    cluster.leaders = [1, 1]
    async with Producer(ADDRESS, linger_ms=300) as producer:
        await warm_up(producer, cluster)

        for partition in (0, 1, 0):
            delivery = producer.send_nowait("t", partition=partition)
            await asyncio.sleep(0.2)
        await delivery

    assert cluster.times_s("Produce") == [0.3, 0.7]
    assert sent_partitions(cluster) == [[0, 1], [0]]


@in_client_time
async def test_a_flush_ends_the_lingering_only_of_earlier_records(cluster):
    async with Producer(ADDRESS, linger_ms=300) as producer:
        await warm_up(producer, cluster)
        producer.send_nowait("t")
        await producer.flush()

        await asyncio.sleep(0.2)
        await producer.send_nowait("t")

    assert cluster.times_s("Produce") == [0, 0.5]


@in_client_time
async def test_a_response_releases_a_waiting_batch_although_its_other_partition_has_none(cluster):
    cluster.leaders = [1, 1]
    async with Producer(ADDRESS, linger_ms=0, acks=1) as producer:  # this has one batch in flight
        await warm_up(producer, cluster)
        cluster.delays_s["Produce"] = 0.2

        producer.send_nowait("t", partition=0)
        producer.send_nowait("t", partition=1)
        await asyncio.sleep(0.1)
        await producer.send_nowait("t", partition=0)

    assert sent_partitions(cluster) == [[0, 1], [0]]
    assert cluster.times_s("Produce") == [0, 0.2]


@in_client_time
async def test_a_retry_does_not_linger_again(cluster):
    cluster.script("Produce", STORED, hang_up, STORED)
    async with Producer(ADDRESS, linger_ms=300) as producer:
        await warm_up(producer, cluster)

        await producer.send_nowait("t")

    assert cluster.times_s("Produce") == [0.3, 0.3]


@in_client_time
async def test_tasks_that_fill_a_batch_in_every_turn_of_the_loop_do_not_put_off_sending(cluster):
    async def fill_batches():
        for _ in range(4):
            producer.send_nowait("t", bytes(100))
            await asyncio.sleep(0)
        assert cluster.requests("Produce")

    async with Producer(ADDRESS, batch_bytes=100) as producer:
        await warm_up(producer, cluster)

        await asyncio.gather(fill_batches(), fill_batches())


@in_client_time
async def test_neither_a_full_batch_nor_the_one_behind_it_lingers(cluster):
    async with Producer(ADDRESS, linger_ms=300, batch_bytes=100) as producer:
        await warm_up(producer, cluster)

        producer.send_nowait("t", bytes(100))
        await producer.send_nowait("t", bytes(100))

    assert cluster.times_s("Produce") == [0, 0]


@pytest.mark.parametrize(("count", "size_bytes", "expected"), [(101, 1, [100, 1]), (3, 300_000, [2, 1])])
@in_client_time
async def test_a_large_backlog_is_encoded_in_several_turns_of_the_loop(cluster, count, size_bytes, expected):
    cluster.leaders = [1] * count
    async with Producer(ADDRESS) as producer:
        await warm_up(producer, cluster)

        await asyncio.gather(*(producer.send_nowait("t", bytes(size_bytes), partition=at) for at in range(count)))

    assert list(map(len, sent_partitions(cluster))) == expected
    assert elapsed_s() == 0


@in_client_time
async def test_a_sixth_request_waits_for_a_response_and_takes_the_partitions_in_their_order(cluster):
    cluster.leaders = [1] * 106
    async with Producer(ADDRESS) as producer:
        await warm_up(producer, cluster)
        cluster.delays_s["Produce"] = 0.25

        for partition in range(7):
            producer.send_nowait("t", partition=partition)
            await asyncio.sleep(0.01)
        await asyncio.gather(*(producer.send_nowait("t", partition=at) for at in range(7, 106)))

    assert cluster.times_s("Produce") == [0, 0.01, 0.02, 0.03, 0.04, 0.25, 0.26]
    assert sent_partitions(cluster)[5:] == [list(range(5, 105)), [105]]


@pytest.mark.parametrize(("blocked_s", "expected_s"), [(0, [0.25, 0.55]), (0.2, [0.65])], ids=["in flight", "expired"])
@in_client_time
async def test_a_partition_that_has_moved_on_during_a_throttle_gets_no_extra_request(cluster, blocked_s, expected_s):
    cluster.script("Produce", reply(throttle_ms=200), STORED)
    async with Producer(ADDRESS, delivery_timeout_ms=150, batch_bytes=100) as producer:
        await warm_up(producer, cluster)
        cluster.delays_s["Produce"] = 0.3
        deliveries = [producer.send_nowait("t", bytes(100))]
        await asyncio.sleep(0.25)

        deliveries.append(producer.send_nowait("t", bytes(100)))
        block(blocked_s)
        await asyncio.sleep(0.2)

        await producer.send("t")
        await asyncio.gather(*deliveries, return_exceptions=True)

    assert cluster.times_s("Produce") == expected_s


@in_client_time
async def test_a_record_expires_while_it_waits_for_a_throttled_connection(cluster):
    cluster.script("Produce", reply(throttle_ms=60_000))
    async with Producer(ADDRESS, delivery_timeout_ms=1000) as producer:
        await warm_up(producer, cluster)

        with pytest.raises(Timeout, match="the leader of t-0 didn't take the records within 1 s"):
            await producer.send("t")

    assert elapsed_s() == 1
    assert not cluster.requests("Produce")


@pytest.mark.parametrize(("slow", "why"), [("Metadata", "no broker described topic t"), ("InitProducerId", "t-0")])
@in_client_time
async def test_a_record_expires_on_time_while_the_producer_waits_for_an_answer(cluster, slow, why):
    async with Producer(ADDRESS, delivery_timeout_ms=1250) as producer:
        cluster.delays_s[slow] = NEVER_S
        producer.send_nowait("t")

        with pytest.raises(Timeout, match=why):
            await producer.flush()

    assert elapsed_s() == 1.25


@pytest.mark.parametrize("leaders", [[], [-1]], ids=["no partitions", "no leader"])
@in_client_time
async def test_a_record_that_expires_without_a_leader_says_so(cluster, leaders):
    cluster.leaders = leaders
    async with Producer(ADDRESS, delivery_timeout_ms=250) as producer:
        with pytest.raises(BrokerError, match="LEADER_NOT_AVAILABLE"):
            await producer.send("t")

    assert elapsed_s() == 0.25


@pytest.mark.parametrize("missing", ["InitProducerId", "Produce"])
@in_client_time
async def test_all_batches_fail_if_the_broker_lacks_a_request(cluster, missing):
    del cluster.answers[missing]
    async with Producer(ADDRESS, delivery_timeout_ms=100, batch_bytes=100) as producer:
        first = producer.send_nowait("t", bytes(100))
        second = producer.send_nowait("t", bytes(100))

        with pytest.raises(ConnectError, match=f"doesn't offer {missing}"):
            await first
        with pytest.raises((ConnectError, Timeout)):
            await second

    assert (elapsed_s() == 0) == (missing == "InitProducerId")


@in_client_time
async def test_a_flush_raises_at_once_if_the_topic_is_refused(cluster):
    cluster.topic_error = ErrorCode.TOPIC_AUTHORIZATION_FAILED
    async with Producer(ADDRESS) as producer:
        producer.send_nowait("t")

        with pytest.raises(BrokerError, match="TOPIC_AUTHORIZATION_FAILED"):
            await producer.flush()

    assert elapsed_s() == 0


@in_client_time
async def test_retries_repeat_the_batch_after_growing_pauses_until_it_expires(cluster):
    cluster.script("Produce", reply(ErrorCode.NOT_ENOUGH_REPLICAS))
    async with Producer(ADDRESS, delivery_timeout_ms=4000) as producer:
        with pytest.raises(BrokerError, match="NOT_ENOUGH_REPLICAS"):
            await producer.send("t")

    assert cluster.times_s("Produce") == [0, 0, 0.02, 0.1, 0.28, 0.6, 1.1, 1.82, 2.8, 3.8]
    assert set(sent_sequences(cluster)) == {(0, 0)}


@in_client_time
async def test_a_silent_broker_gets_two_seconds_more_than_its_own_timeout(cluster):
    cluster.delays_s["Produce"] = NEVER_S
    cluster.script("DescribeConfigs", lambda _: DescribeConfigsResponse())
    async with Producer(ADDRESS, request_timeout_ms=500, delivery_timeout_ms=4000, compression_type=None) as producer:
        with pytest.raises(ConnectError, match="no answer to Produce"):
            await producer.send("t", bytes(5000))

    assert cluster.requests("Produce")[0].request.timeout_ms == 500
    assert cluster.times_s("Produce") == [0, 2.5]
    assert elapsed_s() == 4
    assert not cluster.requests("DescribeConfigs"), "only a hang-up suggests that a request was too large"


@in_client_time
async def test_a_request_ends_with_the_deadline_of_its_oldest_batch(cluster):
    cluster.leaders = [1, 1]
    async with Producer(ADDRESS, linger_ms=500, delivery_timeout_ms=2000) as producer:
        await warm_up(producer, cluster)
        cluster.delays_s["Produce"] = NEVER_S

        older = producer.send_nowait("t", partition=0)
        await asyncio.sleep(0.25)
        newer = producer.send_nowait("t", partition=1)
        await asyncio.sleep(1)
        cluster.delays_s.clear()

        await newer
        assert isinstance(older.exception(), ConnectError)
        assert elapsed_s() == 2


@in_client_time
async def test_the_last_attempt_may_succeed_after_the_deadline(cluster):
    cluster.delays_s["Produce"] = 0.9
    async with Producer(ADDRESS, delivery_timeout_ms=100) as producer:
        await producer.send("t")

    assert elapsed_s() == 0.9


@pytest.mark.parametrize(
    ("code", "attempts"),
    [(ErrorCode.UNKNOWN_SERVER_ERROR, 1), (ErrorCode.NOT_LEADER_OR_FOLLOWER, 1), (ErrorCode.NOT_ENOUGH_REPLICAS, 2)],
)
@in_client_time
async def test_the_sequence_numbers_of_a_failed_batch_are_never_used_again(cluster, code, attempts):
    cluster.script("Produce", *[reply(code)] * attempts, STORED)
    cluster.delays_s["Produce"] = 0.25 / attempts
    async with Producer(ADDRESS, delivery_timeout_ms=250) as producer:
        with pytest.raises(BrokerError, match=code.name):
            await producer.send("t")

        await producer.send("t")

    assert sent_sequences(cluster) == [(0, 0)] * attempts + [(1, 0)]


@in_client_time
async def test_the_batch_behind_an_expired_one_is_sent_at_once(cluster):
    cluster.script("Produce", hang_up, STORED)
    cluster.delays_s["Produce"] = 0.5
    async with Producer(ADDRESS, delivery_timeout_ms=400) as producer:
        first = producer.send_nowait("t")
        await asyncio.sleep(0.25)

        await producer.send("t")

        assert isinstance(first.exception(), ConnectError)
    assert cluster.times_s("Produce") == [0, 0.5]


@in_client_time
async def test_a_producer_that_the_broker_has_forgotten_starts_over_with_fresh_metadata(cluster):
    async with Producer(ADDRESS) as producer:
        await warm_up(producer, cluster)

        for code in (
            ErrorCode.UNKNOWN_PRODUCER_ID,
            ErrorCode.INVALID_PRODUCER_EPOCH,
            ErrorCode.INVALID_PRODUCER_ID_MAPPING,
            ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
        ):
            cluster.script("Produce", reply(code), STORED)
            await producer.send("t")

    assert sent_sequences(cluster)[1::2] == [(1, 0), (2, 0), (3, 0), (4, 0)]
    assert len(cluster.requests("Metadata")) == 4


@pytest.mark.parametrize(
    "unclear",
    [hang_up, reply(ErrorCode.REQUEST_TIMED_OUT), reply(ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND)],
    ids=["no response", "timeout", "too few replicas"],
)
@in_client_time
async def test_a_batch_starts_over_only_if_no_attempt_may_have_stored_it(cluster, unclear):
    refusals = [reply(ErrorCode.NOT_LEADER_OR_FOLLOWER), reply(ErrorCode.UNKNOWN_PRODUCER_ID)]
    cluster.script("Produce", *refusals, STORED, unclear, *refusals, STORED)
    async with Producer(ADDRESS) as producer:
        await producer.send("t")

        with pytest.raises(BrokerError, match="UNKNOWN_PRODUCER_ID"):
            await producer.send("t")


@in_client_time
async def test_a_producer_without_an_id_does_not_start_over(cluster):
    cluster.script("Produce", reply(ErrorCode.UNKNOWN_PRODUCER_ID), STORED)
    async with Producer(ADDRESS, acks=1) as producer:
        with pytest.raises(BrokerError, match="UNKNOWN_PRODUCER_ID"):
            await producer.send("t")


@in_client_time
async def test_a_transaction_aborts_instead_of_starting_over(cluster):
    cluster.script("Produce", reply(ErrorCode.UNKNOWN_PRODUCER_ID), STORED)
    async with Producer(ADDRESS, transactional_id="x") as producer:
        with pytest.raises(TransactionAborted, match="UNKNOWN_PRODUCER_ID"):
            async with producer.transaction():
                producer.send_nowait("t")

    (asked,) = cluster.requests("Produce")
    assert (asked.request.transactional_id, asked.version) == ("x", 11)


@in_client_time
async def test_a_transaction_does_not_wait_for_the_retries_of_an_aborted_one(cluster):
    busy = AddPartitionsToTxnPartitionResult(partition_error_code=ErrorCode.CONCURRENT_TRANSACTIONS)
    topics = [AddPartitionsToTxnTopicResult(name="t", results_by_partition=[busy])]
    usual = cluster.answers["AddPartitionsToTxn"]
    cluster.script("AddPartitionsToTxn", lambda _: AddPartitionsToTxnResponse(results_by_topic_v3_and_below=topics))

    async with Producer(ADDRESS, transactional_id="x") as producer:
        await producer.begin_transaction()
        producer.send_nowait("t")
        await asyncio.sleep(0.25)
        await producer.abort_transaction()

        cluster.script("AddPartitionsToTxn", usual)
        async with producer.transaction():
            producer.send_nowait("t")

    assert cluster.times_s("Produce") == [0.25]


@in_client_time
async def test_a_commit_does_not_repeat_the_request_that_adds_its_partitions(cluster):
    cluster.delays_s["AddPartitionsToTxn"] = 0.2
    async with Producer(ADDRESS, transactional_id="x") as producer, producer.transaction():
        producer.send_nowait("t")
        await asyncio.sleep(0.1)

    assert cluster.times_s("AddPartitionsToTxn") == [0]


@in_client_time
async def test_an_abort_does_not_wait_for_a_topic_that_has_no_partitions_yet(cluster):
    cluster.leaders = []
    async with Producer(ADDRESS, transactional_id="x") as producer:
        await producer.begin_transaction()
        delivery = producer.send_nowait("t")

        await producer.abort_transaction()

    assert isinstance(delivery.exception(), TransactionAborted)
    assert elapsed_s() == 0


@in_client_time
async def test_lingering_records_fail_as_soon_as_their_transaction_does(cluster):
    async with Producer(ADDRESS, transactional_id="x", linger_ms=500) as producer:
        await producer.begin_transaction()
        await warm_up(producer, cluster)
        lingering = producer.send_nowait("t")

        with pytest.raises(ConnectError):
            await producer.send_offsets_to_transaction({TopicPartition("t", 0): 1}, "g")
        with pytest.raises(TransactionAborted):
            await lingering

    assert elapsed_s() == 0


@in_client_time
async def test_a_transaction_forgets_the_topics_that_have_long_been_idle(cluster, monkeypatch):
    monkeypatch.setattr(routes, "MAX_IDLE_S", 0.1)
    async with Producer(ADDRESS, transactional_id="x") as producer:
        for _ in range(2):
            async with producer.transaction():
                producer.send_nowait("t")
            await asyncio.sleep(0.2)

    assert sent_sequences(cluster) == [(0, 0), (1, 0)]


@in_client_time
async def test_a_duplicate_counts_as_stored_at_an_unknown_offset(cluster):
    cluster.script("Produce", reply(ErrorCode.DUPLICATE_SEQUENCE_NUMBER, base_offset=7))
    async with Producer(ADDRESS) as producer:
        stored = [await producer.send("t") for _ in range(2)]

    assert [each.offset for each in stored] == [-1, -1]
    assert sent_sequences(cluster) == [(0, 0), (0, 1)]


@pytest.mark.parametrize(("acks", "expected"), [(0, (-1, 5)), (1, (7, 9))])
@in_client_time
async def test_a_delivery_has_the_brokers_offset_and_time_if_there_is_a_response(cluster, acks, expected):
    cluster.script("Produce", reply(base_offset=7, log_append_time_ms=9))
    async with Producer(ADDRESS, acks=acks) as producer:
        stored = await producer.send("t", timestamp_ms=5)

    assert (stored.offset, stored.timestamp) == expected


@pytest.mark.parametrize(("code", "nodes"), [(0, [1, 2]), (ErrorCode.NOT_LEADER_OR_FOLLOWER, [1, 2, 2])])
@in_client_time
async def test_the_leader_that_a_response_names_is_used_without_a_lookup(cluster, code, nodes):
    async with Producer(ADDRESS) as producer:
        await warm_up(producer, cluster)
        cluster.script("Produce", reply(code, **TO_NODE_2), STORED)

        await producer.send("t")
        await producer.send("t")

    assert [each.node_id for each in cluster.requests("Produce")] == nodes
    assert not cluster.requests("Metadata")


@pytest.mark.parametrize("new_leader", [1, 2], ids=["connected", "not connected"])
@in_client_time
async def test_a_record_that_expires_on_its_way_to_a_new_leader_has_the_last_error(cluster, new_leader):
    hint = LeaderIdAndEpoch(leader_id=new_leader, leader_epoch=1)
    cluster.script("Produce", reply(ErrorCode.NOT_LEADER_OR_FOLLOWER, current_leader=hint))
    cluster.delays_s["Produce"] = 0.5
    async with Producer(ADDRESS, delivery_timeout_ms=250) as producer:
        with pytest.raises(BrokerError, match="NOT_LEADER_OR_FOLLOWER"):
            await producer.send("t")


@pytest.mark.parametrize(
    ("code", "may_create"), [(ErrorCode.NOT_LEADER_OR_FOLLOWER, False), (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, True)]
)
@in_client_time
async def test_a_retry_looks_up_the_leader_and_creates_only_a_topic_that_was_gone_already(cluster, code, may_create):
    async with Producer(ADDRESS) as producer:
        await warm_up(producer, cluster)
        cluster.script("Produce", reply(code), reply(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION), STORED)
        cluster.leaders = [2]

        await producer.send("t")

    assert [each.node_id for each in cluster.requests("Produce")] == [1, 2, 2]
    assert [each.request.allow_auto_topic_creation for each in cluster.requests("Metadata")] == [may_create] * 2


@pytest.mark.parametrize(("offset", "lookups"), [(-1, 0), (0, 1), (6, 0)])
@in_client_time
async def test_a_topic_is_looked_up_again_if_its_offsets_go_backwards(cluster, offset, lookups):
    cluster.script("Produce", reply(base_offset=5), reply(base_offset=offset), STORED)
    async with Producer(ADDRESS) as producer:
        await warm_up(producer, cluster)

        await producer.send("t")
        await producer.send("t")

    assert len(cluster.requests("Metadata")) == lookups


@in_client_time
async def test_each_record_that_a_refusal_names_fails_with_its_own_message(cluster):
    messages = {-1: "before the batch", 0: "no key", 2: None, 3: "after the batch"}
    named = [BatchIndexAndErrorMessage(batch_index=at, batch_index_error_message=text) for at, text in messages.items()]
    refusal = reply(ErrorCode.INVALID_RECORD, record_errors=named, error_message="bad batch")
    cluster.script("Produce", refusal, STORED, refusal)

    async with Producer(ADDRESS) as producer:
        first, second, third = (producer.send_nowait("t") for _ in range(3))
        await second
        assert (first.exception().message, third.exception().message) == ("no key", "bad batch")

        with pytest.raises(BrokerError, match="no key"):
            await producer.send("t")


@pytest.mark.parametrize("code", [ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.RECORD_LIST_TOO_LARGE])
@in_client_time
async def test_a_batch_that_is_too_large_is_sent_again_in_halves(cluster, code):
    cluster.script("Produce", reply(code), STORED)
    async with Producer(ADDRESS) as producer:
        await asyncio.gather(*(producer.send_nowait("t") for _ in range(4)))

    assert [(each.base_sequence, each.record_count) for each in sent_headers(cluster)] == [(0, 4), (0, 2), (2, 2)]


@pytest.mark.parametrize(("codec", "is_refused"), [("gzip", True), (None, False)])
@in_client_time
async def test_a_record_that_consumers_could_not_unpack_fails_alone(cluster, monkeypatch, codec, is_refused):
    monkeypatch.setattr(sender, "MAX_UNPACKED_BYTES", 1000)
    async with Producer(ADDRESS, compression_type=codec) as producer:
        large = producer.send_nowait("t", bytes(1000))
        await producer.send("t")

        assert ("consumers can't unpack" in str(large.exception())) == is_refused
    assert elapsed_s() == 0


@pytest.mark.parametrize(("limit_bytes", "expected"), [(6500, [[0], [1]]), (8000, [[0, 1]])])
@in_client_time
async def test_after_a_hang_up_batches_share_a_request_only_within_the_brokers_limit(cluster, limit_bytes, expected):
    limit = DescribeConfigsResourceResult(name="socket.request.max.bytes", value=str(limit_bytes))
    settings = DescribeConfigsResponse(results=[DescribeConfigsResult(configs=[limit])])
    cluster.script("DescribeConfigs", lambda _: settings)
    cluster.script("Produce", hang_up, STORED)
    cluster.leaders = [1, 1]

    async with Producer(ADDRESS, compression_type=None) as producer:
        for partition in (0, 1):
            producer.send_nowait("t", bytes(3000), partition=partition)

    assert sent_partitions(cluster) == [[0, 1], *expected]


@in_client_time
async def test_a_distant_leader_gets_more_records_with_each_round_trip(cluster):
    cluster.leaders = [1] * 16
    async with Producer(ADDRESS, compression_type=None) as producer:
        await warm_up(producer, cluster)
        cluster.delays_s["Produce"] = 0.125

        for partition in range(16):
            await producer.enqueue("t", bytes(140_000), partition=partition)

    round_trips = elapsed_s() / 0.125
    assert 2 <= round_trips <= 5


@in_client_time
async def test_without_acks_the_records_that_have_left_count_as_the_links_rate(cluster):
    async with Producer(ADDRESS, acks=0, linger_ms=100, batch_bytes=500_000, compression_type=None) as producer:
        await producer.send("t", bytes(400_000))

        for size_bytes in (300_000, 1, 1):
            await producer.enqueue("t", bytes(size_bytes))

        assert len(cluster.requests("Produce")) == 1, "a backlog would have ended the lingering"


@in_client_time
async def test_keyless_records_avoid_a_backlogged_leader(cluster):
    cluster.leaders = [1] * 9 + [2]
    async with Producer(ADDRESS, compression_type=None, batch_bytes=100) as producer:
        await warm_up(producer, cluster)
        cluster.delays_s["Produce"] = 0.125
        await producer.enqueue("t", bytes(300_000), partition=0)
        await producer.enqueue("t", partition=0)

        stored = await asyncio.gather(*(producer.send_nowait("t", bytes(100)) for _ in range(4)))

    assert {each.partition for each in stored} == {9}


@pytest.mark.parametrize("delay_s", [0, NEVER_S], ids=["between retries", "in flight"])
@in_client_time
async def test_a_close_that_times_out_fails_the_records_and_leaves_nothing_running(cluster, delay_s):
    cluster.script("Produce", reply(ErrorCode.NOT_ENOUGH_REPLICAS))
    cluster.delays_s["Produce"] = delay_s
    tasks = asyncio.all_tasks()

    producer = Producer(ADDRESS, delivery_timeout_ms=250)
    await producer.start()
    delivery = producer.send_nowait("t")
    flushing = asyncio.create_task(producer.flush())

    with pytest.raises(TimeoutError):
        await asyncio.wait_for(producer.close(), 0.27)
    with pytest.raises(Closed):
        await flushing
    assert asyncio.all_tasks() == tasks
    assert elapsed_s() == 0.27

    await asyncio.sleep(1)
    assert isinstance(delivery.exception(), Closed)
