"""What a client of the gateway sees of three nodes, request by request."""

import asyncio
import socket
from collections.abc import AsyncIterator, Iterator
from itertools import count
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
import pytest_asyncio
from support.nodes.embedded import Wire, batch_of, fetch, produce, running_node
from support.nodes.embedded_clusters import again, leading, others, put, three_nodes
from support.nodes.live_events import get
from support.timing.long_leases import LONG_LEASES
from support.waiting import until
from support.wire.producing import put_batch
from support.wire.random_requests import ROUTES, RandomRequests
from support.wire.reading import found_in, only_partition

from walrusmq.broker.gateway import upstreams
from walrusmq.broker.gateway.listener import FORWARDED, Gateway
from walrusmq.broker.node import Node
from walrusmq.broker.server.handling import FETCH_KEY, SHORT_ELEMENTS
from walrusmq.consensus.transport.transport import Transport
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages import API_BY_KEY
from walrusmq.protocol.messages.alter_replica_log_dirs import (
    AlterReplicaLogDir,
    AlterReplicaLogDirsRequest,
    AlterReplicaLogDirTopic,
)
from walrusmq.protocol.messages.api_versions import ApiVersionsRequest
from walrusmq.protocol.messages.create_topics import CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest
from walrusmq.protocol.messages.describe_cluster import DescribeClusterRequest
from walrusmq.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from walrusmq.protocol.messages.describe_log_dirs import DescribeLogDirsRequest
from walrusmq.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.internal import Purpose
from walrusmq.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from walrusmq.protocol.messages.metadata import MetadataRequest
from walrusmq.protocol.records.batch import NO_PRODUCER, Producer
from walrusmq.segments.rollover_reason import RolloverReason

pytestmark = pytest.mark.asyncio(loop_scope="module")

type Nodes = tuple[Node, Node, Node]
#: With so long a lease, no node is declared dead during a test.
SETTINGS: dict[str, Any] = {
    "gateway_listen": 0,
    **LONG_LEASES,
    "fsync": "never",
    "auto_leader_rebalance_enable": "false",
}
FOREVER_MS = 200_000
BROKER = 4
_numbers = count()


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Nodes]:
    async with three_nodes(tmp_path_factory.mktemp("nodes"), advertised_listener="nowhere.invalid:1", **SETTINGS) as up:
        yield up


@pytest_asyncio.fixture(loop_scope="module")
async def wire(nodes: Nodes) -> AsyncIterator[Wire]:
    """A connection to the gateway of node 2. Closing it must release all its resources."""
    async with await Wire.through(nodes[1]) as wire:
        yield wire
    await until(lambda: not any(node.listener.connections or node.services.fetches.waiting for node in nodes))
    await until(lambda: gateway(nodes[1]).memory.used_bytes == 0)


@pytest.fixture(autouse=True)
def _patient_retries(monkeypatch: pytest.MonkeyPatch) -> None:
    """On a slow disk, a node may need seconds to learn that it leads."""
    for module in ("forwarding.batch_forwarder", "gateway.by_partition"):
        monkeypatch.setattr(f"walrusmq.broker.{module}.RETRY_PAUSES_S", (0.01,) * 1000)


@pytest.fixture(autouse=True)
def _no_exceptions_in_the_log(caplog: pytest.LogCaptureFixture) -> Iterator[None]:
    yield
    assert [each.getMessage() for each in caplog.get_records("call") if each.exc_info] == []


def gateway(node: Node) -> Gateway:
    assert node.gateway is not None
    return node.gateway


async def spread_topic(wire: Wire, nodes: Nodes, name: str = "") -> str:
    """A new topic whose partitions 0, 1 and 2 are on nodes 1, 2 and 3."""
    name = name or f"topic-{next(_numbers)}"
    places = [CreatableReplicaAssignment(partition_index=index, broker_ids=[index + 1]) for index in range(3)]
    topic = CreatableTopic(name=name, num_partitions=-1, replication_factor=-1, assignments=places)
    await wire.ask(CreateTopicsRequest(topics=[topic], timeout_ms=FOREVER_MS), 7)
    await until(lambda: all(node.led.get(name, index) for index, node in enumerate(nodes)))
    return name


async def move(nodes: Nodes, topic: str, to: int) -> None:
    """Move partition 0. On a busy machine an offer may time out, and another node takes it: then try again."""

    def agree() -> bool:
        return len({node.image.topics_by_name[topic].partitions[0].open.id for node in nodes}) == 1

    while (leader := leading(nodes, topic)).node_id != to:
        await leader.rollovers.begin(leader.led.find(topic, 0, -1), RolloverReason.MANUAL, to)
        await until(agree)


def fetch_all(topic: str, *offsets: int, **fields: Any) -> FetchRequest:
    wanted = [
        FetchPartition(partition=index, fetch_offset=offset, partition_max_bytes=1 << 20)
        for index, offset in enumerate(offsets)
    ]
    topics = [FetchTopic(topic=topic, partitions=wanted)] if wanted else []
    return FetchRequest(**{"min_bytes": 1, "max_wait_ms": FOREVER_MS, "topics": topics} | fields)


def values_in(response: Any) -> dict[int, Any]:
    """The values of each partition in a Fetch response, or its error."""
    partitions = [data for topic in response.responses for data in topic.partitions]
    return {data.partition_index: data.error_code or [value for _, value in found_in(data)] for data in partitions}


async def test_every_gateway_shows_the_same_single_broker_at_its_own_address(nodes: Nodes, wire: Wire) -> None:
    await spread_topic(wire, nodes)
    for node in nodes:
        async with await Wire.through(node) as other, await Wire.to(node) as direct:
            assert len((await direct.ask(MetadataRequest(topics=None), 12)).brokers) == 3
            metadata = await other.ask(MetadataRequest(topics=None), 12)
            cluster = await other.ask(DescribeClusterRequest(), 2)
            found = await other.ask(FindCoordinatorRequest(coordinator_keys=list("abc")), 4)
            hello = ApiVersionsRequest(
                client_software_name="a", client_software_version="1", cluster_id=node.cluster_id, node_id=1
            )
            assert (await other.ask(hello, 5)).error_code == 0
        named = [*metadata.brokers, *found.coordinators]
        assert {(each.host, each.port) for each in (*named, *cluster.brokers)} == {node.gateway_address}
        assert {each.node_id for each in named} == {metadata.controller_id} == {1}
        partitions = [each for topic in metadata.topics for each in topic.partitions]
        assert {(each.leader_id, *each.replica_nodes, *each.isr_nodes) for each in partitions} == {(1, 1, 1)}
        assert {each.leader_epoch for each in partitions} == {-1}


async def test_a_client_can_name_the_address_that_it_dialed(tmp_path: Path) -> None:
    told = {
        "app": ("balancer", 7),
        "app,via=localhost:4711": ("localhost", 4711),
        "via=[::1]:5": ("::1", 5),
        "via=host:99999": ("balancer", 7),
        "trivia=host:1": ("balancer", 7),
    }
    starting = running_node(tmp_path, gateway_listen=0, gateway_advertised_listener="balancer:7")
    async with starting as node, await Wire.through(node) as wire:
        for client_id, address in told.items():
            wire.client_id = client_id
            (broker,) = (await wire.ask(MetadataRequest(topics=[]), 12)).brokers
            assert (broker.host, broker.port) == address


@pytest.mark.parametrize("is_idempotent", [True, False])
async def test_pipelined_batches_keep_their_order_over_rotations(nodes: Nodes, wire: Wire, is_idempotent: bool) -> None:
    topic = await spread_topic(wire, nodes)

    async def rotate() -> None:
        for node_id in (2, 3, 1) * 3:
            await move(nodes, topic, node_id)

    rotating, sent, answered = asyncio.create_task(rotate()), 0, 0
    while not rotating.done() or answered < sent:
        while not rotating.done() and sent - answered < 20:
            request = produce(topic, batch_of(b"x", producer=Producer(7, 0, sent) if is_idempotent else NO_PRODUCER))
            wire.send(request, 12)
            sent += 1
        response = await wire.receive(request, 12)
        outcome = only_partition(response)
        assert (outcome.error_code, outcome.base_offset) == (0, answered), outcome.error_message
        assert (outcome.current_leader.leader_id, response.node_endpoints) == (-1, [])
        answered += 1
    await rotating


async def test_acks_0_records_arrive_after_their_producer_disconnects(nodes: Nodes, wire: Wire) -> None:
    topic = await spread_topic(wire, nodes)
    for _ in range(50):
        wire.send(produce(topic, batch_of(b"x"), acks=0), 9)
    wire.writer.close()
    await until(lambda: nodes[0].led.find(topic, 0, -1).high_watermark == 50)


async def test_a_fetch_waits_on_all_nodes_and_its_session_survives_a_rotation(nodes: Nodes, wire: Wire) -> None:
    topic = await spread_topic(wire, nodes)
    first = await wire.ask(fetch_all(topic, 0, 0, 0, session_epoch=0, max_wait_ms=0), 12)
    assert values_in(first) == {0: [], 1: [], 2: []}
    request = fetch_all(topic, session_id=first.session_id, session_epoch=1)
    wire.send(request, 12)
    await until(lambda: all(node.services.fetches.waiting for node in nodes))
    await move(nodes, topic, 3)
    await put(nodes, topic, b"moved")
    assert values_in(await wire.receive(request, 12)) == {0: [b"moved"]}
    # node 2 may still be waiting for the last fetch, which must not hold up this request
    await put_batch(wire, batch_of(b"next"), topic, partition=1)
    request = fetch_all(topic, 1, session_id=first.session_id, session_epoch=2)
    request.topics[0].partitions[0].current_leader_epoch = 0
    assert values_in(await wire.ask(request, 12)) == {1: [b"next"]}
    assert (await wire.ask(request, 12)).error_code == ErrorCode.INVALID_FETCH_SESSION_EPOCH
    assert not any(node.services.fetches.sessions for node in nodes)


async def test_fetch_limits_apply_across_all_nodes(nodes: Nodes, wire: Wire) -> None:
    topic, value = await spread_topic(wire, nodes), bytes(100_000)
    for index in range(3):
        await put(nodes, topic, value, partition=index)
    assert values_in(await wire.ask(fetch_all(topic, 0, 0, 0, max_bytes=10), 12)) == {0: [value], 1: [], 2: []}
    for enough in ({"min_bytes": 300_000}, {"min_bytes": 900_000, "max_wait_ms": 20}):
        assert values_in(await wire.ask(fetch_all(topic, 0, 0, 0, **enough), 12)) == {
            0: [value],
            1: [value],
            2: [value],
        }
    errors = {0: [], 1: [], 2: ErrorCode.OFFSET_OUT_OF_RANGE, 3: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION}
    assert values_in(await wire.ask(fetch_all(topic, 1, 1, 9, 0), 12)) == errors


async def test_each_node_answers_for_its_configs_and_its_disk(nodes: Nodes, wire: Wire) -> None:
    resources = [
        DescribeConfigsResource(resource_type=BROKER, resource_name=name, configuration_keys=["node.id"])
        for name in "312"
    ]
    described = await wire.ask(DescribeConfigsRequest(resources=resources), 4)
    assert [each.configs[0].value for each in described.results] == list("312")
    folders = [each.log_dir for each in (await wire.ask(DescribeLogDirsRequest(topics=None), 4)).results]
    assert folders == [f"node-{node.node_id}:{node.store.folder}" for node in nodes]
    name = await spread_topic(wire, nodes)
    paths = [*folders, "node-9:/", str(nodes[1].store.folder)]
    moves = [
        AlterReplicaLogDir(path=path, topics=[AlterReplicaLogDirTopic(name=name, partitions=[at])])
        for at, path in enumerate(paths)
    ]
    (moved,) = (await wire.ask(AlterReplicaLogDirsRequest(dirs=moves), 2)).results
    codes = {each.partition_index: each.error_code for each in moved.partitions}
    assert codes == {0: 0, 1: 0, 2: 0, 3: ErrorCode.LOG_DIR_NOT_FOUND, 4: ErrorCode.LOG_DIR_NOT_FOUND}
    _, _, page = await get(nodes[1], "/metrics")
    assert 'walrus_gateway_forwarded_total{to="3"}' in str(page)


async def ask_at_random(node: Node, seeds: range) -> None:
    """Send odd requests of each forwarded API and version. Each gets an answer, unless it asks for none."""
    maker = RandomRequests(node.image.topics_by_name["t"].id)
    for key, version in ROUTES:
        if API_BY_KEY[key].name not in FORWARDED:
            continue
        async with await Wire.through(node) as wire:
            for seed in seeds:
                request = maker.request(key, version, seed * 100 + version)
                for name, value in {
                    "acks": 1,
                    "max_wait_ms": 1,
                    "session_timeout_ms": 1,
                    "validate_only": True,
                }.items():
                    if hasattr(request, name):
                        setattr(request, name, value)
                await wire.ask(request, version)


@pytest.mark.slow
@pytest.mark.parametrize(
    "seeds", [range(2), pytest.param(range(100), marks=[pytest.mark.repetition, pytest.mark.timeout(900)])]
)
async def test_odd_requests_are_answered_even_while_a_node_is_down(tmp_path: Path, seeds: range) -> None:
    async with three_nodes(tmp_path, **SETTINGS) as nodes, await Wire.through(nodes[0]) as wire:
        await spread_topic(wire, nodes, "t")
        await wire.ask(FindCoordinatorRequest(key="g"), 1)
        await ask_at_random(nodes[0], seeds)
        await nodes[1].kill()
        await ask_at_random(nodes[0], seeds)
        await until(lambda: gateway(nodes[0]).memory.used_bytes == 0)


@pytest.mark.medium
async def test_a_connection_survives_a_node_restart_and_never_asks_an_impostor(tmp_path: Path, monkeypatch) -> None:
    # as if its machine had gone silent: it counts as live until its lease ends, so the gateway dials its address
    monkeypatch.setattr(Transport, "is_gone", AsyncMock(return_value=False))
    async with three_nodes(tmp_path, **SETTINGS) as nodes, await Wire.through(nodes[0]) as wire:
        topic = await spread_topic(wire, nodes)
        waiting, writing = fetch_all(topic, 0, 0, 0), produce(topic, batch_of(b"x"), partition=2)
        wire.send(waiting, 12)
        await until(lambda: bool(nodes[2].services.fetches.waiting))
        await nodes[2].kill()
        assert values_in(await wire.receive(waiting, 12)) == {0: [], 1: [], 2: ErrorCode.NOT_LEADER_OR_FOLLOWER}
        async with running_node(tmp_path / "stranger", node_id=3) as stranger:
            nodes[0].image.nodes[3].listeners["CLIENT"] = stranger.listen_address
            assert values_in(await wire.ask(fetch(topic, 0, partition=2), 12)) == {2: ErrorCode.NOT_LEADER_OR_FOLLOWER}
            assert only_partition(await wire.ask(writing, 9)).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
            assert not stranger.metrics.requests[FETCH_KEY]
        while nodes[2].is_stuck:  # its folder is locked until the disk has caught up
            await nodes[2].stop()
        async with again(nodes[2], **SETTINGS) as back:
            await until(lambda: nodes[0].image.nodes[3].listeners["CLIENT"] == back.listen_address)
            await until(lambda: others(nodes[0]).peers.transport.is_up(3, Purpose.BULK))  # batches go that way
            assert only_partition(await wire.ask(writing, 9)).base_offset == 0
            assert values_in(await wire.ask(fetch(topic, 0, partition=2), 12)) == {2: [b"x"]}


async def test_a_slow_leader_applies_backpressure(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    limit_bytes, may_arrive = 2_000_000, asyncio.Event()
    async with (
        three_nodes(tmp_path, max_buffered_bytes=limit_bytes, **SETTINGS) as nodes,
        await Wire.through(nodes[0]) as wire,
    ):
        request = produce(await spread_topic(wire, nodes), batch_of(bytes(100_000)), partition=2, timeout_ms=FOREVER_MS)
        (connection,), send_request = gateway(nodes[0]).connections, nodes[0].led.batch_forwarder._send_request

        async def slowly(*arguments: Any) -> Any:
            await may_arrive.wait()
            return await send_request(*arguments)

        monkeypatch.setattr(nodes[0].led.batch_forwarder, "_send_request", slowly)
        for _ in range(100):
            wire.send(request, 9)
        await until(lambda: connection.outgoing.unanswered_bytes >= limit_bytes // 2 and not connection._is_reading)
        assert limit_bytes // 2 <= gateway(nodes[0]).memory.used_bytes < 2 * limit_bytes
        may_arrive.set()
        assert [only_partition(await wire.receive(request, 9)).base_offset for _ in range(100)] == list(range(100))


async def test_the_gateway_gives_up_on_a_silent_node(nodes: Nodes, wire: Wire, monkeypatch: pytest.MonkeyPatch) -> None:
    request = fetch(await spread_topic(wire, nodes), 0, partition=2)
    with socket.create_server(("127.0.0.1", 0)) as silent, monkeypatch.context() as patch:
        patch.setattr(upstreams, "MAX_SILENT_CHECKS", 1)
        for key in nodes[1].image.nodes[3].listeners:
            patch.setitem(nodes[1].image.nodes[3].listeners, key, silent.getsockname())
        assert values_in(await wire.ask(request, 12)) == {2: ErrorCode.NOT_LEADER_OR_FOLLOWER}
    await until(lambda: gateway(nodes[1]).upstreams.by_id[3].silent_checks == 0)
    assert values_in(await wire.ask(request, 12)) == {2: []}


async def test_a_long_request_is_forwarded_like_a_short_one(nodes: Nodes, wire: Wire) -> None:
    topic = await spread_topic(wire, nodes)
    partitions = [ListOffsetsPartition(partition_index=index, timestamp=-1) for index in range(SHORT_ELEMENTS + 1)]
    received = [node.metrics.requests[ListOffsetsRequest.SCHEMA.api_key] for node in nodes]

    response = await wire.ask(ListOffsetsRequest(topics=[ListOffsetsTopic(name=topic, partitions=partitions)]), 7)

    codes = {part.partition_index: part.error_code for part in response.topics[0].partitions}
    assert [codes[index] for index in range(4)] == [0, 0, 0, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION]
    assert [node.metrics.requests[ListOffsetsRequest.SCHEMA.api_key] for node in nodes] == [
        each + 1 for each in received
    ]
