"""When the gateway asks again: only if another node may have the answer, and not forever."""

from itertools import count

import pytest
import pytest_asyncio
from support.nodes.embedded import Wire, create_topic
from support.nodes.embedded_clusters import known_to_all, leading, put, roll, three_nodes
from support.timing.long_leases import LONG_LEASES
from support.waiting import until

from walrusmq.broker.gateway import by_partition
from walrusmq.broker.gateway.context import ForwardingContext
from walrusmq.broker.gateway.link import NoResponse
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic

pytestmark = pytest.mark.asyncio(loop_scope="module")

LOST = NoResponse("the link broke", was_sent=True)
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
    """A new topic with one record."""
    name = f"topic-{next(_numbers)}"
    await create_topic(wire, name)
    await known_to_all(nodes, name)
    await until(lambda: leading(nodes, name).led.get(name, 0))
    await put(nodes, name, b"x")
    return name


def disturb(monkeypatch, *mishaps):
    """Run a mishap before each of the gateway's next requests. If it returns something, that is the response.

    Returns the list of the nodes that are asked.
    """
    asked = []
    left = list(mishaps)
    ask = ForwardingContext.ask

    async def disturbed(context, node_id, request):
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
    wanted = ListOffsetsTopic(name=topic, partitions=[ListOffsetsPartition(partition_index=index, timestamp=-1)])
    response = await wire.ask(ListOffsetsRequest(replica_id=-1, topics=[wanted]), 7)
    (result,) = response.topics[0].partitions
    return ErrorCode(result.error_code).name if result.error_code else result.offset


async def test_a_lost_request_is_repeated_if_the_partition_has_a_new_leader(nodes, wire, topic, monkeypatch):
    first = leading(nodes, topic).node_id
    asked = disturb(monkeypatch, move(nodes, topic, LOST))

    assert await end_offset(wire, topic) == 1
    assert asked == [first, leading(nodes, topic).node_id]


async def test_a_lost_request_fails_at_once_if_the_leader_stays(wire, topic, monkeypatch):
    asked = disturb(monkeypatch, loss())

    assert await end_offset(wire, topic) == "NOT_LEADER_OR_FOLLOWER"
    assert len(asked) == 1


async def test_retries_are_counted_and_come_to_an_end(nodes, wire, topic, monkeypatch):
    monkeypatch.setattr(by_partition, "RETRY_PAUSES_S", (0, 0))
    upstreams = nodes[0].gateway.upstreams
    before = upstreams.retries
    disturb(monkeypatch, *[move(nodes, topic, LOST)] * 3)

    assert await end_offset(wire, topic) == "NOT_LEADER_OR_FOLLOWER"
    assert upstreams.retries == before + 2


async def test_a_former_leaders_refusal_does_not_reach_the_client(nodes, wire, topic, monkeypatch):
    disturb(monkeypatch, move(nodes, topic))

    assert await end_offset(wire, topic) == 1


async def test_no_node_is_asked_about_a_partition_that_does_not_exist(wire, topic, monkeypatch):
    asked = disturb(monkeypatch)

    for name, index in ((topic, 1), (topic, -1), ("unknown", 0)):
        assert await end_offset(wire, name, index) == "UNKNOWN_TOPIC_OR_PARTITION"
    assert asked == []
