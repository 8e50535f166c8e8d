"""A producer's late request must not end its next transaction, or add offsets to it."""

import pytest
from support.nodes.scripted_gateway import HANG_UP, ScriptedGateway, response_to, with_scripted_nodes

from walrusmq.broker.gateway import newest_connections
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from walrusmq.broker.server.handling import CLOSE_CONNECTION
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages import add_partitions_to_txn as adding
from walrusmq.protocol.messages import txn_offset_commit as committing
from walrusmq.protocol.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from walrusmq.protocol.messages.end_txn import EndTxnRequest
from walrusmq.protocol.messages.init_producer_id import InitProducerIdRequest
from walrusmq.protocol.messages.offset_commit import OffsetCommitRequest

COORDINATOR = 2
PRODUCER = 7
FENCED = ErrorCode.INVALID_PRODUCER_EPOCH


@pytest.fixture
def gateway():
    gateway = ScriptedGateway()
    gateway.create(OFFSETS_TOPIC, COORDINATOR)
    gateway.create(TRANSACTIONS_TOPIC, COORDINATOR)
    return gateway


def init(code=0):
    """A request, its version, and the coordinator's response."""
    request = InitProducerIdRequest(transactional_id="x")
    return request, 4, response_to(request, error_code=code, producer_id=PRODUCER)


def add_offsets(code=0, producer=PRODUCER):
    request = AddOffsetsToTxnRequest(transactional_id="x", producer_id=producer)
    return request, 3, response_to(request, error_code=code)


def add_partitions(code=0):
    request = adding.AddPartitionsToTxnRequest(v3_and_below_transactional_id="x", v3_and_below_producer_id=PRODUCER)
    results = [adding.AddPartitionsToTxnPartitionResult(partition_error_code=code)]
    topics = [adding.AddPartitionsToTxnTopicResult(results_by_partition=results)]
    return request, 3, response_to(request, results_by_topic_v3_and_below=topics)


def end(version=4, producer=PRODUCER):
    request = EndTxnRequest(transactional_id="x", producer_id=producer)
    return request, version, response_to(request)


def commit(*codes, version=4, producer=PRODUCER, group="g"):
    request = committing.TxnOffsetCommitRequest(transactional_id="x", producer_id=producer, group_id=group)
    partitions = [committing.TxnOffsetCommitResponsePartition(error_code=code) for code in codes or [0]]
    topics = [committing.TxnOffsetCommitResponseTopic(partitions=partitions)]
    return request, version, response_to(request, topics=topics)


async def is_forwarded(gateway, client, exchange):
    """Whether the coordinator gets the request. If not, the client is disconnected."""
    request, version, response = exchange
    gateway.serve = lambda _: response
    gateway.asked.clear()

    assert await client.ask(request, version) == (response if gateway.asked else CLOSE_CONNECTION)
    return bool(gateway.asked)


@pytest.mark.parametrize("begin", [init, add_offsets, add_partitions])
@with_scripted_nodes
async def test_an_end_is_dropped_once_a_newer_connection_has_been_accepted(gateway, begin):
    old, new, newest = gateway.connect(), gateway.connect(), gateway.connect()

    assert await is_forwarded(gateway, new, begin(FENCED))
    assert await is_forwarded(gateway, old, end())

    assert await is_forwarded(gateway, new, begin())
    assert not await is_forwarded(gateway, old, end())
    assert await is_forwarded(gateway, new, end())
    assert await is_forwarded(gateway, newest, end())


@pytest.mark.parametrize("begin", [init, add_offsets, add_partitions])
@with_scripted_nodes
async def test_a_late_request_does_not_make_an_old_connection_the_newest_again(gateway, begin):
    old, new = gateway.connect(), gateway.connect()
    for client in (old, new, old):
        assert await is_forwarded(gateway, client, begin())

    assert not await is_forwarded(gateway, old, end())


@pytest.mark.parametrize("harmless", [end(version=5), end(producer=8), commit()], ids=["epoch", "producer", "commit"])
@with_scripted_nodes
async def test_an_old_connection_is_served_where_it_can_do_no_harm(gateway, harmless):
    old, new = gateway.connect(), gateway.connect()
    await is_forwarded(gateway, new, init())

    assert await is_forwarded(gateway, old, harmless)


@with_scripted_nodes
async def test_requests_that_are_no_part_of_a_transaction_leave_the_old_connection_in_use(gateway):
    old, new = gateway.connect(), gateway.connect()
    _, version, response = init()
    await is_forwarded(gateway, new, (InitProducerIdRequest(transactional_id=None), version, response))
    request, version, _ = add_partitions()
    await is_forwarded(gateway, new, (request, version, response_to(request)))

    assert await is_forwarded(gateway, old, end())


@with_scripted_nodes
async def test_offsets_are_dropped_once_some_were_accepted_on_a_newer_connection(gateway):
    old, new = gateway.connect(), gateway.connect()

    assert await is_forwarded(gateway, new, commit(FENCED, FENCED))
    assert await is_forwarded(gateway, new, commit(version=5))
    assert await is_forwarded(gateway, old, commit())

    assert await is_forwarded(gateway, new, commit(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, 0))
    assert not await is_forwarded(gateway, old, commit())
    assert await is_forwarded(gateway, new, commit())


@pytest.mark.parametrize(
    "harmless",
    [commit(version=5), commit(producer=8), commit(group="h"), end()],
    ids=["epoch", "producer", "group", "end"],
)
@with_scripted_nodes
async def test_a_producer_may_have_one_connection_for_each_coordinator(gateway, harmless):
    old, new = gateway.connect(), gateway.connect()
    await is_forwarded(gateway, new, commit())

    assert await is_forwarded(gateway, old, harmless)


def test_the_producer_that_was_used_longest_ago_is_forgotten(monkeypatch):
    monkeypatch.setattr(newest_connections, "MAX_KEPT", 2)
    newest = newest_connections.NewestConnections()
    for producer in "abac":
        newest.record(producer, 2.0)

    assert [newest.is_old(producer, 1.0) for producer in "abc"] == [True, False, True]


@pytest.mark.parametrize(
    ("message", "topic", "is_dropped"),
    [
        (end()[0], TRANSACTIONS_TOPIC, True),
        (commit()[0], OFFSETS_TOPIC, True),
        (OffsetCommitRequest(group_id="g"), OFFSETS_TOPIC, False),
        (add_offsets()[0], TRANSACTIONS_TOPIC, False),
    ],
    ids=["EndTxn", "TxnOffsetCommit", "OffsetCommit", "AddOffsetsToTxn"],
)
@pytest.mark.parametrize("is_retry", [False, True])
@with_scripted_nodes
async def test_only_ends_and_transactional_offsets_are_dropped_if_their_client_leaves_during_a_failover(
    gateway, message, topic, is_dropped, is_retry
):
    def fail_over(_=None):
        gateway.node.disconnected.add(COORDINATOR)
        gateway.after(100, setattr, client, "is_closing", True)
        gateway.after(200, gateway.lead, topic, 0, 3)
        return HANG_UP

    client = gateway.connect()
    gateway.script(COORDINATOR, fail_over) if is_retry else fail_over()

    await client.ask(message, 3)
    assert (3 not in gateway.asked_nodes) == is_dropped


@pytest.mark.parametrize(
    ("late", "newer", "topic"),
    [(end(), add_partitions(), TRANSACTIONS_TOPIC), (commit(), commit(), OFFSETS_TOPIC)],
    ids=["EndTxn", "TxnOffsetCommit"],
)
@pytest.mark.parametrize("has_reconnected", [False, True])
@with_scripted_nodes
async def test_a_request_is_not_repeated_once_its_producer_has_gone_on_at_the_successor(
    gateway, late, newer, topic, has_reconnected
):
    """A proxy may keep the connection open that the producer has given up."""

    async def freeze(_):
        gateway.lead(topic, 0, 3)
        if has_reconnected:
            gateway.script(3, newer[2])
            await new.ask(*newer[:2])

        gateway.asked.clear()
        return HANG_UP

    old, new = gateway.connect(), gateway.connect()
    gateway.script(COORDINATOR, freeze)

    await old.ask(*late[:2])
    assert gateway.asked_nodes == ([] if has_reconnected else [3])
