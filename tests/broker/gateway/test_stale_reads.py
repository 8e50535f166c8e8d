"""A former leader forwards reads as the gateway does, but checks its client's epochs, and has limited room."""

import asyncio
from dataclasses import replace

import pytest
from support.nodes.embedded import fetch
from support.nodes.scripted_gateway import HANG_UP, ScriptedGateway, limits, now_ms, response_to, with_scripted_nodes

from walrusmq.broker.forwarding.forwarded_rate import ForwardedRate
from walrusmq.broker.forwarding.read_forwarder import ReadForwarder
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.fetch import plan_fetch
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages import list_offsets
from walrusmq.protocol.messages import offset_for_leader_epoch as epochs
from walrusmq.protocol.messages.fetch import FetchableTopicResponse, PartitionData
from walrusmq.protocol.messages.leave_group import LeaveGroupRequest
from walrusmq.runtime.timing.time_slicer import run_to_end

RECORDS = bytes(100_000)
LEAVE = LeaveGroupRequest(group_id="g")


def records(asked):
    partitions = [PartitionData(records=RECORDS)]
    return response_to(asked.request, responses=[FetchableTopicResponse(topic="t", partitions=partitions)])


@pytest.fixture
def gateway():
    """Node 1 has handed the partition over to node 2, which leads it in epoch 2. That has truncated nothing."""
    gateway = ScriptedGateway(kind=ReadForwarder)
    gateway.create(OFFSETS_TOPIC, 2)
    topic_id = gateway.create("t", 1)
    gateway.lead("t", 0, 2)
    gateway.node.led.moves.handed_over(topic_id, 0)
    gateway.node.led.moves._intact_since[topic_id] = {0: 1}
    return gateway


@pytest.fixture
def context(gateway):
    return Context(gateway.node, gateway.connect(), 12, "app")


async def read(gateway, context, **epochs):
    request = fetch("t", 0, max_wait_ms=5000)
    for name, epoch in epochs.items():
        setattr(request.topics[0].partitions[0], name, epoch)

    response = await gateway.forwarder.fetch(request, run_to_end(plan_fetch(request, context)), context)
    return response.responses[0].partitions[0]


async def leave(gateway, context):
    return (await gateway.forwarder.forward(LEAVE, replace(context, api_version=4))).error_code


@pytest.mark.parametrize(("last_fetched", "forwarded"), [(0, 0), (1, -1), (2, 2)])
@with_scripted_nodes
async def test_the_leader_checks_for_a_truncation_only_if_there_may_be_one(gateway, context, last_fetched, forwarded):
    gateway.script(2, records)

    assert (await read(gateway, context, current_leader_epoch=1, last_fetched_epoch=last_fetched)).records == RECORDS
    assert gateway.asked[0].request.topics[0].partitions[0].last_fetched_epoch == forwarded


@with_scripted_nodes
async def test_forwarded_records_count_towards_a_redirect(gateway, context, monkeypatch):
    counted = []
    monkeypatch.setattr(ForwardedRate, "add", lambda rate, size_bytes, now_s: counted.append(size_bytes))
    gateway.serve = records

    await read(gateway, context)
    assert counted == [len(RECORDS)]


@with_scripted_nodes
async def test_a_fetch_is_not_repeated_after_a_failover_that_its_client_has_not_seen(gateway, context):
    def fail_over(_):
        gateway.lead("t", 0, 3)
        gateway.node.led.moves.image_replaced({gateway.image.topics_by_name["t"].id})
        return HANG_UP

    gateway.script(2, fail_over)

    assert (await read(gateway, context, current_leader_epoch=2)).error_code == ErrorCode.FENCED_LEADER_EPOCH
    assert (gateway.asked_nodes, now_ms()) == ([2], 0)


@with_scripted_nodes
async def test_offsets_and_epochs_are_asked_of_the_leader_without_the_clients_epoch(gateway, context):
    offset = list_offsets.ListOffsetsPartitionResponse(offset=5)
    end = epochs.EpochEndOffset(end_offset=6)
    gateway.script(
        2,
        list_offsets.ListOffsetsResponse(topics=[list_offsets.ListOffsetsTopicResponse(name="t", partitions=[offset])]),
        epochs.OffsetForLeaderEpochResponse(topics=[epochs.OffsetForLeaderTopicResult(topic="t", partitions=[end])]),
    )

    for request, new_partition, result in (
        (list_offsets.ListOffsetsRequest(), list_offsets.ListOffsetsPartition, offset),
        (epochs.OffsetForLeaderEpochRequest(), epochs.OffsetForLeaderPartition, end),
    ):
        entries = [(("t", 0), new_partition(current_leader_epoch=1))]
        results = await gateway.forwarder.ask_leaders(request, entries, replace(context, api_version=4))

        assert results == {("t", 0): result}
        assert gateway.asked[-1].request.topics[0].partitions == [new_partition()]


@with_scripted_nodes
async def test_an_admin_request_keeps_its_version_and_client_id(gateway, context):
    assert await leave(gateway, context) == 0
    assert [(asked.node_id, asked.version, asked.client_id) for asked in gateway.asked] == [(2, 4, "app")]
    assert not gateway.node.fetches.waiting


@with_scripted_nodes
async def test_a_shutdown_ends_a_forwarded_request_and_lets_no_other_begin(gateway, context):
    gateway.script(2, lambda _: asyncio.sleep(60))
    gateway.after(100, gateway.node.fetches.end_waits)

    assert await leave(gateway, context) == ErrorCode.NOT_COORDINATOR
    assert await leave(gateway, replace(context, connection=gateway.connect())) == ErrorCode.NOT_COORDINATOR
    assert len(gateway.asked) == 1
    assert now_ms() < 200


@with_scripted_nodes
async def test_a_client_that_has_left_gets_no_links(gateway, context):
    context.connection.close()

    assert await leave(gateway, context) == ErrorCode.NOT_COORDINATOR
    assert (gateway.asked, gateway.forwarder.clients) == ([], {})


@pytest.mark.parametrize(("files", "room"), [(1, 1), (29, 2), (30, 3), (None, 4)])
@with_scripted_nodes
async def test_the_links_use_at_most_half_of_the_files(gateway, context, files, room):
    """With three nodes, a client needs five files."""
    reads = gateway.forwarder
    reads.change_limits(limits(files=files))
    contexts = [replace(context, connection=gateway.connect()) for _ in range(4)]

    for each in contexts:
        if reads.has_room(each):
            await leave(gateway, each)
    assert [reads.has_room(each) for each in contexts] == [True] * room + [False] * (4 - room)

    contexts[0].connection.close()
    assert reads.has_room(contexts[-1])


@with_scripted_nodes
async def test_a_response_holds_memory_until_it_is_sent_or_its_client_asks_again_or_leaves(gateway, context):
    memory, outgoing = gateway.forwarder.response_memory, context.connection.outgoing
    gateway.serve = records

    outgoing.is_sending = True
    for _ in range(2):
        await gateway.forwarder.forward(fetch("t", 0), context)
        assert len(RECORDS) < memory.release_sent() < 2 * len(RECORDS)
    outgoing.is_sending = False
    assert memory.release_sent() == 0

    await read(gateway, context)
    context.connection.close()
    assert memory.used_bytes == 0


@with_scripted_nodes
async def test_the_memory_of_an_unfinished_request_stays_counted(gateway, context):
    gateway.create("t", 2, 3)
    request, used_bytes = fetch("t", 0), []
    request.topics[0].partitions += fetch("t", 0, partition=1).topics[0].partitions
    gateway.script(2, records)
    gateway.script(3, lambda _: asyncio.sleep(1, HANG_UP))
    gateway.after(100, lambda: used_bytes.append(gateway.forwarder.response_memory.release_sent()))

    await gateway.forwarder.forward(request, context)
    assert used_bytes[0] > len(RECORDS)


@with_scripted_nodes
async def test_clients_get_equal_shares_of_the_memory_and_one_is_kept_free(gateway, context):
    gateway.serve = records
    gateway.forwarder.change_limits(limits(600_000))

    await read(gateway, context)
    await read(gateway, replace(context, connection=gateway.connect()))
    assert [asked.request.max_bytes for asked in gateway.asked] == [300_000, 200_000]
