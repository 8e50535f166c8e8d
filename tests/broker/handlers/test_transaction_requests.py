"""The requests about transactions: each filter, each version's error code, and what is answered for each partition."""

import asyncio

import pytest
from support.nodes.embedded import Wire, create_topic, running_node
from support.wire.group_members import commit, loaded, make_coordinator, stable_member
from support.wire.transactional_producer import TransactionalProducer

from walrusmq.broker.handlers.offset_fetch import STABLE_WAIT_S
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from walrusmq.protocol.messages.add_partitions_to_txn import (
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnTopic,
    AddPartitionsToTxnTransaction,
)
from walrusmq.protocol.messages.describe_transactions import TopicData, TransactionState
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.list_transactions import ListTransactionsRequest
from walrusmq.protocol.messages.offset_fetch import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopic,
    OffsetFetchRequestTopics,
)
from walrusmq.protocol.messages.write_txn_markers import (
    WritableTxnMarker,
    WritableTxnMarkerTopic,
    WriteTxnMarkersRequest,
)

UNKNOWN = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


@pytest.fixture
async def node(virtual_time, tmp_path):
    async with running_node(tmp_path, offsets_topic_num_partitions=1, transaction_state_log_num_partitions=1) as node:
        yield node


@pytest.fixture
async def wire(node):
    """A connection to a node with the topic ``t``, which has three partitions."""
    async with await Wire.to(node) as wire:
        await create_topic(wire, "t", 3)
        await make_coordinator(wire)
        await loaded(node)
        yield wire


async def test_a_listing_has_the_ids_that_pass_all_filters(wire):
    old, new, idle = [await TransactionalProducer.started(wire, name) for name in ("old", "new", "idle")]
    await old.write("t", b"a")
    await asyncio.sleep(10)
    await new.write("t", b"b")

    async def listed(**filters):
        response = await wire.ask(ListTransactionsRequest(**filters), 2)
        return response.error_code or {each.transactional_id for each in response.transaction_states}

    assert await listed() == {"old", "new", "idle"}
    assert await listed(state_filters=["Ongoing", "Dead"]) == {"old", "new"}
    assert await listed(producer_id_filters=[new.producer_id, idle.producer_id]) == {"new", "idle"}
    assert await listed(state_filters=["Ongoing"], duration_filter=9_000) == {"old"}
    assert await listed(state_filters=["Ongoing"], duration_filter=11_000) == set()
    assert await listed(transactional_id_pattern=".*d") == {"old"}
    assert await listed(transactional_id_pattern="(") == ErrorCode.INVALID_REGULAR_EXPRESSION

    response = await wire.ask(ListTransactionsRequest(state_filters=["ongoing", "Empty", "PrepareEpochFence"]), 0)
    assert response.unknown_state_filters == ["ongoing"]
    assert [(each.producer_id, each.transaction_state) for each in response.transaction_states] == [
        (idle.producer_id, "Empty")
    ]


async def test_partitions_are_added_together_or_not_at_all(node, wire):
    producer = await TransactionalProducer.started(wire, protocol=1, timeout_ms=7_000)
    for wrong in (-1, 3):
        assert await producer.add("t", 1, wrong) == [ErrorCode.OPERATION_NOT_ATTEMPTED, UNKNOWN]
    assert await producer.add("missing", 0) == [UNKNOWN]
    assert await producer.add("missing") == []

    assert await producer.add("t", 2, 0) == [0, 0]
    described = await producer.described()
    assert described == TransactionState(
        transactional_id="x",
        transaction_state="Ongoing",
        transaction_timeout_ms=7_000,
        transaction_start_time_ms=pytest.approx(node.clock.now_ms(), abs=500),
        topics=[TopicData(topic="t", partitions=[0, 2])],
        **producer.identity,
    )

    unknown = await TransactionalProducer(wire, "nobody").described()
    assert unknown == TransactionState(transactional_id="nobody", error_code=ErrorCode.TRANSACTIONAL_ID_NOT_FOUND)


async def test_a_broker_can_add_or_only_verify_for_several_transactions(wire):
    adding, verifying = [await TransactionalProducer.started(wire, name, protocol=1) for name in "ab"]
    await verifying.add("t", 1)

    topics = [AddPartitionsToTxnTopic(name="t", partitions=[0, 1])]
    transactions = [
        AddPartitionsToTxnTransaction(
            transactional_id=each.name, verify_only=each is verifying, topics=topics, **each.identity
        )
        for each in (adding, verifying)
    ]
    response = await wire.ask(AddPartitionsToTxnRequest(transactions=transactions), 4)

    assert {
        result.transactional_id: [
            (each.partition_index, each.partition_error_code) for each in topic.results_by_partition
        ]
        for result in response.results_by_transaction
        for topic in result.topic_results
    } == {"a": [(0, 0), (1, 0)], "b": [(0, ErrorCode.TRANSACTION_ABORTABLE), (1, 0)]}
    assert [(await each.described()).topics[0].partitions for each in (adding, verifying)] == [[0, 1], [1]]


@pytest.mark.parametrize(("version", "code"), [(1, ErrorCode.INVALID_PRODUCER_EPOCH), (2, ErrorCode.PRODUCER_FENCED)])
async def test_a_fenced_producer_gets_the_code_that_its_version_knows(wire, version, code):
    fenced = await TransactionalProducer.started(wire, protocol=1)
    await TransactionalProducer.started(wire, protocol=1)

    assert await fenced.add("t", 0, version=version) == [code]
    for request in (
        AddOffsetsToTxnRequest(transactional_id="x", group_id="g", **fenced.identity),
        fenced.end_request(is_commit=True),
    ):
        assert (await wire.ask(request, version)).error_code == code


async def test_offsets_are_refused_with_the_code_that_the_version_knows(node, wire):
    producer = await TransactionalProducer.started(wire)
    member = await stable_member(wire, "g")

    async def code(version, group="g", **given):
        request = producer.offset_request(group, 1, **given)
        request.topics[0].topic_id = node.image.topics_by_name["t"].id
        return (await wire.ask(request, version)).topics[0].partitions[0].error_code

    assert [await code(version) for version in (3, 4)] == [ErrorCode.INVALID_TXN_STATE, ErrorCode.TRANSACTION_ABORTABLE]
    assert await code(5, "") == ErrorCode.INVALID_GROUP_ID
    assert await code(5, topic="missing") == UNKNOWN

    stranger = {"member_id": "stranger", "generation_id_or_member_epoch": 0}
    assert await code(5, "none", **stranger) == ErrorCode.ILLEGAL_GENERATION
    assert await code(6, "none", **stranger) == ErrorCode.GROUP_ID_NOT_FOUND
    assert await code(5, **stranger) == ErrorCode.UNKNOWN_MEMBER_ID
    assert await code(5, member_id=member.member_id, generation_id_or_member_epoch=9) == ErrorCode.ILLEGAL_GENERATION
    assert await code(5) == 0


@pytest.mark.parametrize("version", [7, 8, 10])
async def test_only_an_offset_in_an_open_transaction_is_unstable(virtual_time, node, wire, version):
    for partition in (0, 1):
        await commit(wire, "g", 5, partition=partition, metadata="kept")
    producer = await TransactionalProducer.started(wire)
    assert await producer.commit_offset("g", 7) == 0

    async def fetched(indexes, *, require_stable):
        """Each partition's offset, metadata and error, and how long that took."""
        topic_id = node.image.topics_by_name["t"].id
        if version < 8:
            topics = indexes and [OffsetFetchRequestTopic(name="t", partition_indexes=indexes)]
            request = OffsetFetchRequest(group_id="g", topics=topics)
        else:
            topics = indexes and [OffsetFetchRequestTopics(name="t", topic_id=topic_id, partition_indexes=indexes)]
            request = OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id="g", topics=topics)])

        request.require_stable = require_stable
        began_s = virtual_time.elapsed_s
        response = await wire.ask(request, version)

        (topic,) = (response.groups or [response])[0].topics
        found = {
            each.partition_index: each.error_code or (each.committed_offset, each.metadata) for each in topic.partitions
        }
        return found, round(virtual_time.elapsed_s - began_s, 1)

    unstable = {0: ErrorCode.UNSTABLE_OFFSET_COMMIT, 1: (5, "kept")}
    assert await fetched(None, require_stable=False) == ({0: (5, "kept"), 1: (5, "kept")}, 0)
    assert await fetched(None, require_stable=True) == (unstable, STABLE_WAIT_S)
    assert await fetched([0, 1], require_stable=True) == (unstable, STABLE_WAIT_S)
    assert await fetched([1, 2], require_stable=True) == ({1: (5, "kept"), 2: (-1, "")}, 0)

    await producer.commit()
    assert await fetched([0], require_stable=True) == ({0: (7, "")}, 0)


async def test_an_operator_can_abort_but_never_commit(wire):
    producer = await TransactionalProducer.started(wire)
    await producer.write("t", b"a")

    async def codes(*, is_commit):
        topics = [WritableTxnMarkerTopic(name="t", partition_indexes=[0, 3])]
        marker = WritableTxnMarker(transaction_result=is_commit, topics=topics, **producer.identity)
        (result,) = (await wire.ask(WriteTxnMarkersRequest(markers=[marker]), 1)).markers
        assert (result.producer_id, result.topics[0].name) == (producer.producer_id, "t")
        return {each.partition_index: each.error_code for each in result.topics[0].partitions}

    assert await codes(is_commit=True) == {0: ErrorCode.INVALID_REQUEST, 3: UNKNOWN}
    assert (await producer.described()).transaction_state == "Ongoing"

    assert await codes(is_commit=False) == {0: 0, 3: UNKNOWN}
    assert await producer.commit() != 0


@pytest.mark.parametrize(("key_type", "code"), [(0, 0), (1, 0), (3, ErrorCode.INVALID_REQUEST)])
async def test_a_coordinator_is_found_alike_for_one_key_and_for_several(node, wire, key_type, code):
    one = await wire.ask(FindCoordinatorRequest(key_type=key_type, key="a"), 3)
    several = (await wire.ask(FindCoordinatorRequest(key_type=key_type, coordinator_keys=["a", "b"]), 4)).coordinators

    wanted = (code, "unknown coordinator type 3", -1, "", -1) if code else (0, "", node.node_id, *node.listen_address)
    assert {(each.error_code, each.error_message, each.node_id, each.host, each.port) for each in (one, *several)} == {
        wanted
    }
    assert [each.key for each in several] == ["a", "b"]
