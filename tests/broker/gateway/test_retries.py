"""When the gateway asks again: only if another node may have the answer, and not forever."""

from itertools import count

import pytest
import pytest_asyncio
from support.nodes.embedded import Wire, create_topic, fetch, running_node
from support.nodes.embedded_clusters import known_to_all, leading, put, roll, three_nodes
from support.timing.long_leases import LONG_LEASES
from support.waiting import until
from support.wire.reading import ask_offset

from walrusmq.broker.forwarding import admin_forwarder
from walrusmq.broker.gateway import by_partition
from walrusmq.broker.gateway.context import ForwardingContext
from walrusmq.broker.gateway.link import NoResponse
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.end_txn import EndTxnRequest
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from walrusmq.protocol.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
    OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
)

pytestmark = pytest.mark.asyncio(loop_scope="module")

LOST = NoResponse("the link broke", was_sent=True)
UNSENT = NoResponse("it is down", was_sent=False)
_numbers = count()


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    settings = {"gateway_listen": 0, "fsync": "never", "auto_leader_rebalance_enable": "false", **LONG_LEASES}
    async with three_nodes(tmp_path_factory.mktemp("nodes"), offsets_topic_num_partitions=1, **settings) as nodes:
        yield nodes


@pytest_asyncio.fixture(loop_scope="module")
async def wire(nodes):
    async with await Wire.through(nodes[0]) as wire:
        yield wire


@pytest_asyncio.fixture(loop_scope="module")
async def topic(nodes, wire):
    return await new_topic(nodes, wire)


async def new_topic(nodes, wire):
    """A topic with one record."""
    name = f"topic-{next(_numbers)}"
    await create_topic(wire, name)
    await known_to_all(nodes, name)
    await until(lambda: leading(nodes, name).led.get(name, 0))
    await put(nodes, name, b"x")
    return name


@pytest_asyncio.fixture(loop_scope="module")
async def coordinator(nodes, wire):
    """The id of the node that coordinates all groups."""
    await wire.ask(FindCoordinatorRequest(coordinator_keys=["g"]), 4)
    await known_to_all(nodes, OFFSETS_TOPIC)
    await until(lambda: leading(nodes, OFFSETS_TOPIC).led.get(OFFSETS_TOPIC, 0))
    return leading(nodes, OFFSETS_TOPIC).node_id


def disturb(monkeypatch, *mishaps):
    """Run a mishap before each of the gateway's next requests. If it returns something, that is the response.

    Returns the list of the nodes that are asked.
    """
    asked = []
    left = list(mishaps)
    ask = ForwardingContext.ask

    async def disturbed(context, node_id, request):
        if not context.is_gateway:  # a former leader forwards too
            return await ask(context, node_id, request)

        asked.append(node_id)
        response = await left.pop(0)() if left else None
        return await ask(context, node_id, request) if response is None else response

    monkeypatch.setattr(ForwardingContext, "ask", disturbed)
    return asked


def loss(response=LOST):
    async def mishap():
        return response

    return mishap


def move(nodes, topic, response=None):
    """A mishap in which the next node becomes the leader."""

    async def mishap():
        await roll(nodes, topic, leading(nodes, topic).node_id % 3 + 1)
        await until(lambda: leading(nodes, topic).led.get(topic, 0))
        return response

    return mishap


async def end_offset(wire, topic, index=0):
    """The end of a partition, or the error."""
    result = await ask_offset(wire, -1, topic, index)
    return ErrorCode(result.error_code).name if result.error_code else result.offset


async def commit(wire, topic):
    """The name of a commit's error code."""
    offsets = OffsetCommitRequestTopic(name=topic, partitions=[OffsetCommitRequestPartition(committed_offset=1)])
    response = await wire.ask(OffsetCommitRequest(group_id="g", topics=[offsets]), 8)
    return ErrorCode(response.topics[0].partitions[0].error_code).name


async def test_a_lost_request_is_repeated_if_the_partition_has_a_new_leader(nodes, wire, topic, monkeypatch):
    first = leading(nodes, topic).node_id
    asked = disturb(monkeypatch, move(nodes, topic, LOST))

    assert await end_offset(wire, topic) == 1
    assert asked == [first, leading(nodes, topic).node_id]


async def test_a_lost_request_fails_at_once_if_the_leader_stays(wire, topic, monkeypatch):
    asked = disturb(monkeypatch, loss())

    assert await end_offset(wire, topic) == "NOT_LEADER_OR_FOLLOWER"
    assert len(asked) == 1


async def test_a_lost_request_is_repeated_while_its_partition_fails_over(nodes, wire, topic, monkeypatch):
    async def fail_over():
        answers = iter([True])
        monkeypatch.setattr(nodes[0].services.failovers, "is_under_way", lambda _: next(answers, False))
        return LOST

    disturb(monkeypatch, fail_over)
    assert await end_offset(wire, topic) == 1


async def test_the_lost_requests_of_several_nodes_are_all_repeated(nodes, wire, topic, monkeypatch):
    other = await new_topic(nodes, wire)
    if leading(nodes, other) is leading(nodes, topic):
        await move(nodes, other)()

    async def move_both():
        await move(nodes, topic)()
        return await move(nodes, other, LOST)()

    disturb(monkeypatch, move_both, loss())
    wanted = [ListOffsetsTopic(name=name, partitions=[ListOffsetsPartition(timestamp=-1)]) for name in (topic, other)]
    response = await wire.ask(ListOffsetsRequest(replica_id=-1, topics=wanted), 7)
    assert [each.partitions[0].offset for each in response.topics] == [1, 1]


async def test_a_link_is_kept_until_it_fails(nodes, wire, topic):
    leader = leading(nodes, topic).node_id
    assert await end_offset(wire, topic) == 1
    links, _ = list(nodes[0].gateway._forwarder.clients.values())[-1]
    link = links.to(leader)
    assert links.to(leader) is link

    link.close("the link broke")
    assert await end_offset(wire, topic) == 1


async def test_retries_are_counted_and_come_to_an_end(nodes, wire, topic, monkeypatch):
    monkeypatch.setattr(by_partition, "RETRY_PAUSES_S", (0, 0))
    upstreams = nodes[0].gateway.upstreams
    before = upstreams.retries
    disturb(monkeypatch, *[move(nodes, topic, LOST)] * 3)

    assert await end_offset(wire, topic) == "NOT_LEADER_OR_FOLLOWER"
    assert upstreams.retries == before + 2


async def test_a_former_leaders_refusal_does_not_reach_the_client(nodes, wire, topic, monkeypatch):
    first = leading(nodes, topic).node_id
    asked = disturb(monkeypatch, move(nodes, topic))

    assert await end_offset(wire, topic) == 1
    assert asked == [first, leading(nodes, topic).node_id]


async def test_no_node_is_asked_about_a_partition_that_does_not_exist(wire, topic, monkeypatch):
    asked = disturb(monkeypatch)

    for name, index in ((topic, 1), (topic, -1), ("unknown", 0)):
        assert await end_offset(wire, name, index) == "UNKNOWN_TOPIC_OR_PARTITION"
    assert asked == []


async def test_a_lost_commit_is_repeated_at_a_new_coordinator(nodes, wire, topic, coordinator, monkeypatch):
    asked = disturb(monkeypatch, move(nodes, OFFSETS_TOPIC, LOST))

    assert await commit(wire, topic) in ("NONE", "COORDINATOR_LOAD_IN_PROGRESS")
    assert asked == [coordinator, leading(nodes, OFFSETS_TOPIC).node_id]


async def test_a_lost_commit_waits_for_its_coordinators_successor(nodes, wire, topic, coordinator, monkeypatch):
    elect_successor = move(nodes, OFFSETS_TOPIC)

    async def begin_failover():
        monkeypatch.setattr(nodes[0].services.failovers, "wait_for", end_failover)
        return LOST

    async def end_failover(_):
        if leading(nodes, OFFSETS_TOPIC).node_id == coordinator:
            await elect_successor()

    asked = disturb(monkeypatch, begin_failover)

    assert await commit(wire, topic) in ("NONE", "COORDINATOR_LOAD_IN_PROGRESS")
    assert asked == [coordinator, leading(nodes, OFFSETS_TOPIC).node_id]


async def test_a_commit_that_a_former_coordinator_refuses_is_repeated_however_long_that_takes(
    nodes, wire, topic, coordinator, monkeypatch
):
    monkeypatch.setattr(admin_forwarder, "COMMIT_TIMEOUT_S", 0)
    asked = disturb(monkeypatch, move(nodes, OFFSETS_TOPIC))

    assert await commit(wire, topic) in ("NONE", "COORDINATOR_LOAD_IN_PROGRESS")
    assert asked == [coordinator, leading(nodes, OFFSETS_TOPIC).node_id]


async def test_a_refusal_that_no_move_explains_is_not_repeated(wire, topic, coordinator, monkeypatch, unsliced):
    refused = OffsetCommitResponsePartition(error_code=ErrorCode.NOT_COORDINATOR)
    response = OffsetCommitResponse(topics=[OffsetCommitResponseTopic(name=topic, partitions=[refused])])
    asked = disturb(monkeypatch, loss(response))

    assert await commit(wire, topic) == "NOT_COORDINATOR"
    assert asked == [coordinator]


async def test_a_lost_commit_is_not_repeated_at_the_same_coordinator(wire, topic, coordinator, monkeypatch):
    asked = disturb(monkeypatch, loss())

    assert await commit(wire, topic) == "COORDINATOR_NOT_AVAILABLE"
    assert asked == [coordinator]


async def test_a_commit_that_was_answered_is_not_repeated(nodes, wire, topic, coordinator, monkeypatch):
    done = OffsetCommitResponseTopic(name=topic, partitions=[OffsetCommitResponsePartition()])
    asked = disturb(monkeypatch, move(nodes, OFFSETS_TOPIC, OffsetCommitResponse(topics=[done])))

    assert await commit(wire, topic) == "NONE"
    assert asked == [coordinator]


@pytest.mark.parametrize(("first", "second"), [(LOST, UNSENT), (UNSENT, LOST)])
async def test_a_commit_is_in_doubt_if_either_try_was_sent(nodes, wire, topic, coordinator, monkeypatch, first, second):
    disturb(monkeypatch, move(nodes, OFFSETS_TOPIC, first), loss(second))

    assert await commit(wire, topic) == "COORDINATOR_NOT_AVAILABLE"


async def test_without_the_coordinators_topic_the_own_node_is_asked_once(tmp_path, monkeypatch):
    async with running_node(tmp_path, gateway_listen=0, fsync="never") as node, await Wire.through(node) as wire:
        asked = disturb(monkeypatch, loss(), loss())

        assert await commit(wire, "t") == "COORDINATOR_NOT_AVAILABLE"
        assert (await wire.ask(EndTxnRequest(transactional_id="t"), 3)).error_code
        assert asked == [node.node_id] * 2


async def test_no_node_is_asked_for_records_that_the_client_may_not_read(tmp_path, monkeypatch):
    starting = running_node(tmp_path, gateway_listen=0, fsync="never", authorizer="standard")
    async with starting as node, await Wire.through(node) as wire:
        asked = disturb(monkeypatch)

        (refused,) = (await wire.ask(fetch("t", 0, partition=5), 12)).responses[0].partitions
        assert (refused.partition_index, refused.error_code) == (5, ErrorCode.TOPIC_AUTHORIZATION_FAILED)
        assert asked == []
