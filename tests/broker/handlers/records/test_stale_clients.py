"""A former leader serves the clients that still come to it, and redirects only those that take it well."""

import asyncio
from collections.abc import AsyncIterator
from itertools import count
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce
from support.nodes.embedded_clusters import leading, put, roll, three_nodes
from support.nodes.logins import ADA, PASSWORD, log_in
from support.timing.long_leases import LONG_LEASES
from support.waiting import PATIENCE_S, until
from support.wire.producing import put_batch
from support.wire.reading import found_in, only_partition

from walrusmq import Admin
from walrusmq.broker.forwarding import batch_forwarder, forwarded_rate
from walrusmq.broker.node import Node
from walrusmq.broker.server.dispatcher import LARGEST_POOLED_BYTES
from walrusmq.client.access import Acl, AclFilter
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages import offset_for_leader_epoch as epochs
from walrusmq.protocol.messages.api_versions import ApiVersionsRequest
from walrusmq.protocol.messages.fetch import FetchPartition
from walrusmq.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from walrusmq.protocol.records.batch import NO_PRODUCER, Producer
from walrusmq.segments.leader.partition import DIRECT
from walrusmq.segments.rollover_reason import RolloverReason

pytestmark = [pytest.mark.medium, pytest.mark.asyncio(loop_scope="module")]

type Nodes = tuple[Node, Node, Node]
SETTINGS: dict[str, Any] = {
    **LONG_LEASES,
    "fsync": "never",
    "auto_leader_rebalance_enable": "false",
}
FOREVER_MS = 200_000
NOT_LEADER = ErrorCode.NOT_LEADER_OR_FOLLOWER
_numbers = count()


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Nodes]:
    async with three_nodes(tmp_path_factory.mktemp("nodes"), **SETTINGS) as up:
        yield up


@pytest_asyncio.fixture(loop_scope="module")
async def wire(nodes: Nodes) -> AsyncIterator[Wire]:
    """A connection to node 1. Closing it must release its links and its memory."""
    async with await Wire.to(nodes[0]) as wire:
        yield wire
    await until(lambda: not any(node.listener.connections or node.services.fetches.waiting for node in nodes))
    await until(
        lambda: not any(node.listener.memory.used_bytes or node.led.batch_forwarder.forwarded for node in nodes)
    )


async def led_by_one(nodes: Nodes, wire: Wire, partitions: int = 1, **configs: str) -> str:
    """A new topic whose partitions node 1 leads."""
    topic = f"topic-{next(_numbers)}"
    await create_topic(wire, topic, partitions, **configs)
    await until(lambda: all(topic in node.image.topics_by_name for node in nodes))
    for index in range(partitions):
        await roll(nodes, topic, 1, index)
    return topic


def epoch_of(nodes: Nodes, topic: str) -> int:
    return nodes[0].image.topics_by_name[topic].partitions[0].open.leader_epoch


async def introduce(wire: Wire, software: str, release: str = "1") -> None:
    await wire.ask(ApiVersionsRequest(client_software_name=software, client_software_version=release), 3)


def fetch_with_epoch(nodes: Nodes, topic: str, offset: int, epoch: int) -> Any:
    request = fetch(topic, offset)
    request.topics[0].topic_id = nodes[0].image.topics_by_name[topic].id
    request.topics[0].partitions[0].current_leader_epoch = epoch
    return request


async def latest(wire: Wire, topic: str, epoch: int = -1) -> tuple[int, int]:
    wanted = ListOffsetsPartition(timestamp=-1, current_leader_epoch=epoch)
    request = ListOffsetsRequest(replica_id=-1, topics=[ListOffsetsTopic(name=topic, partitions=[wanted])])
    part = only_partition(await wire.ask(request, 7))
    return part.error_code, part.offset


@pytest.mark.parametrize("acks", [0, 1])
async def test_pipelined_batches_keep_their_order_over_many_rotations(nodes: Nodes, wire: Wire, acks: int) -> None:
    topic = await led_by_one(nodes, wire)

    async def rotate() -> None:
        for node_id in (2, 3, 1, 3, 2, 3, 2, 1, 2):
            await roll(nodes, topic, node_id)

    rotating, sent = asyncio.create_task(rotate()), 0
    while not rotating.done():
        requests = [produce(topic, batch_of(b"%d" % (sent + number)), acks=acks) for number in range(10)]
        for request in requests:
            wire.send(request, 10)
            await asyncio.sleep(0)
        for number, request in enumerate(requests if acks else ()):
            part = only_partition(await wire.receive(request, 10))
            assert (part.error_code, part.base_offset, part.current_leader.leader_id) == (0, sent + number, -1)
        sent += len(requests)
        assert (await latest(wire, topic))[0] == 0
    await rotating
    values: list[bytes] = []
    while len(values) < sent:
        part = only_partition(await wire.ask(fetch(topic, len(values), max_wait_ms=FOREVER_MS), 11))
        assert part.error_code == 0
        values += [value for _, value in found_in(part)]
    assert values == [b"%d" % number for number in range(sent)]


async def test_the_fast_path_does_not_overtake_a_forwarded_batch(
    nodes: Nodes, wire: Wire, monkeypatch: pytest.MonkeyPatch
) -> None:
    topic = await led_by_one(nodes, wire, 2)
    is_delayed, may_arrive = delay_forwarding(nodes[0], monkeypatch)
    await roll(nodes, topic, 2)
    for _ in range(3):
        await wire.ask(produce(topic, batch_of(b"opens the fast path"), partition=1), 10)
    request = produce(topic, batch_of(b"x"))
    wire.send(request, 10)
    await is_delayed.wait()
    await roll(nodes, topic, 1)
    others = 0
    while nodes[0].led.find(topic, 0, -1).intake is not DIRECT:
        await put(nodes, topic, b"from another producer")
        others += 1
    received = nodes[0].metrics.bytes_received
    wire.send(request, 10)
    await until(lambda: nodes[0].metrics.bytes_received > received)
    may_arrive.set()
    assert [only_partition(await wire.receive(request, 10)).base_offset for _ in range(2)] == [others, others + 1]


@pytest.mark.parametrize("moves_on", [False, True])
@pytest.mark.parametrize("padding_bytes", [0, LARGEST_POOLED_BYTES])
async def test_no_batch_overtakes_a_forwarded_one_when_the_partition_comes_back(
    nodes: Nodes, wire: Wire, monkeypatch: pytest.MonkeyPatch, moves_on: bool, padding_bytes: int
) -> None:
    topic = await led_by_one(nodes, wire, max_message_bytes=str(2 * LARGEST_POOLED_BYTES))
    is_delayed, may_arrive = delay_forwarding(nodes[0], monkeypatch)
    await roll(nodes, topic, 2)
    requests = [produce(topic, batch_of(value)) for value in (b"0", b"1" + bytes(padding_bytes), b"2", b"3")]
    wire.send(requests[0], 10)
    await is_delayed.wait()
    for node_id in (1, 3) if moves_on else (1,):
        await roll(nodes, topic, node_id)
    for request in requests[1:]:
        wire.send(request, 10)
    assert await wire.is_silent(0.2)
    may_arrive.set()
    assert [only_partition(await wire.receive(request, 10)).base_offset for request in requests] == [0, 1, 2, 3]


def delay_forwarding(node: Node, monkeypatch: pytest.MonkeyPatch) -> tuple[asyncio.Event, asyncio.Event]:
    """The first event says that a request is held back, and the second lets it go."""
    is_delayed, may_arrive, send_request = asyncio.Event(), asyncio.Event(), node.led.batch_forwarder._send_request

    async def slowly(*arguments: Any) -> Any:
        is_delayed.set()
        await may_arrive.wait()
        return await send_request(*arguments)

    monkeypatch.setattr(node.led.batch_forwarder, "_send_request", slowly)
    return is_delayed, may_arrive


async def test_full_lanes_slow_a_producer_down_and_drop_nothing(
    nodes: Nodes, wire: Wire, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(batch_forwarder, "MAX_HELD_BYTES", 50_000)
    topic = await led_by_one(nodes, wire)
    await roll(nodes, topic, 2)
    _, may_arrive = delay_forwarding(nodes[0], monkeypatch)
    for _ in range(100):
        wire.send(produce(topic, batch_of(bytes(10_000)), acks=0), 9)
    await until(lambda: any(not each._is_reading for each in nodes[0].listener.connections))
    assert 50_000 < nodes[0].led.batch_forwarder.held_bytes < 65_000
    may_arrive.set()
    assert await latest(wire, topic) == (0, 100)


@pytest.mark.parametrize(
    ("software", "is_idempotent", "is_busy", "code", "is_told"),
    [
        ("librdkafka", True, False, 0, True),
        ("librdkafka", False, False, 0, False),
        ("librdkafka", False, True, 0, True),
        ("apache-kafka-java", True, False, 0, True),
        ("apache-kafka-java", True, True, NOT_LEADER, True),
        ("apache-kafka-java", False, True, 0, True),
        ("platformatic-kafka", True, True, 0, True),
    ],
)
async def test_only_a_busy_producer_that_retries_at_the_named_leader_gets_an_error(
    nodes: Nodes, wire: Wire, monkeypatch: pytest.MonkeyPatch, software: str, is_idempotent: bool, is_busy: bool,
    code: int, is_told: bool,
) -> None:  # fmt: skip
    monkeypatch.setattr(forwarded_rate, "BUSY_S", 3600)
    monkeypatch.setattr(forwarded_rate, "BUSY_BYTES", 0 if is_busy else 1 << 20)
    topic = await led_by_one(nodes, wire)
    await roll(nodes, topic, 2)
    await introduce(wire, software)
    for sequence in range(2):
        batch = batch_of(b"x", producer=Producer(7, 0, sequence) if is_idempotent else NO_PRODUCER)
        part = only_partition(await wire.ask(produce(topic, batch), 11))
    assert (part.error_code, part.current_leader.leader_id) == (code, 2 if is_told else -1)


async def test_a_forwarded_batch_is_told_which_of_its_records_are_wrong(nodes: Nodes, wire: Wire) -> None:
    topic = await led_by_one(nodes, wire, message_timestamp_before_max_ms="1000")
    await roll(nodes, topic, 2)
    request = produce(topic, batch_of(b"old", b"old"))
    async with await Wire.to(nodes[1]) as direct:
        expected = only_partition(await direct.ask(request, 9))
    assert expected.record_errors
    part = only_partition(await wire.ask(request, 9))
    assert (part.error_code, len(part.record_errors)) == (expected.error_code, len(expected.record_errors))


async def test_a_waiting_fetch_and_its_session_follow_the_partition(nodes: Nodes, wire: Wire) -> None:
    topic = await led_by_one(nodes, wire, 2)
    request = fetch(topic, 0)
    request.session_epoch = 0
    request.topics[0].partitions.append(FetchPartition(partition=1, partition_max_bytes=1 << 20))
    session_id = (await wire.ask(request, 12)).session_id
    offsets = [0, 0]
    for number, (leader, index) in enumerate([(2, 0), (3, 1), (1, 0), (3, 0)], 1):
        request.session_id, request.session_epoch = session_id, number
        request.max_wait_ms, request.min_bytes = FOREVER_MS, 1
        for wanted, offset in zip(request.topics[0].partitions, offsets, strict=True):
            wanted.fetch_offset = offset
        wire.send(request, 12)
        await until(lambda: nodes[0].services.fetches.waiting)
        await roll(nodes, topic, leader)
        await put(nodes, topic, b"%d" % number, partition=index)
        part = only_partition(await wire.receive(request, 12))
        assert (part.partition_index, found_in(part)) == (index, [(offsets[index], b"%d" % number)])
        offsets[index] += 1


async def test_an_old_epoch_is_good_until_a_rollover_may_have_cut_the_log(nodes: Nodes, wire: Wire) -> None:
    topic = await led_by_one(nodes, wire)
    await put(nodes, topic, b"first")
    old = epoch_of(nodes, topic)
    wanted = epochs.OffsetForLeaderPartition(current_leader_epoch=old, leader_epoch=old)
    ask_end = epochs.OffsetForLeaderEpochRequest(topics=[epochs.OffsetForLeaderTopic(topic=topic, partitions=[wanted])])

    async def codes(offset: int) -> set[int]:
        request = fetch_with_epoch(nodes, topic, offset, old)
        request.topics[0].partitions[0].last_fetched_epoch = old  # as @platformatic/kafka does
        part, end = only_partition(await wire.ask(request, 12)), only_partition(await wire.ask(ask_end, 4))
        code, high_watermark = await latest(wire, topic, old)
        if not code:
            assert (found_in(part), end.end_offset, high_watermark) == ([(offset, b"next")], 1, offset + 1)
        return {part.error_code, end.error_code, code}

    for node_id in (2, 3, 1, 2):
        await roll(nodes, topic, node_id)
        assert await codes(await put(nodes, topic, b"next")) == {0}
    await nodes[1].rollovers.begin(nodes[1].led.find(topic, 0, -1), RolloverReason.RECOVERY)
    await until(lambda: nodes[0].image.applied_index >= nodes[1].image.applied_index)
    assert await codes(0) == {NOT_LEADER}
    await roll(nodes, topic, 1)
    assert await codes(0) == {ErrorCode.FENCED_LEADER_EPOCH}


@pytest.mark.parametrize(
    ("software", "version", "has_epoch", "codes"),
    [
        ("apache-kafka-java", 17, True, [0, NOT_LEADER]),
        ("apache-kafka-java", 13, True, [0, 0]),
        ("kgo", 17, True, [0, NOT_LEADER]),
        ("librdkafka", 11, True, [NOT_LEADER, NOT_LEADER]),
        ("librdkafka", 11, False, [0, 0]),
        ("confluent-kafka-go", 11, True, [NOT_LEADER, NOT_LEADER]),
        ("confluent-kafka-dotnet", 11, True, [NOT_LEADER, NOT_LEADER]),
        ("ClickHouse", 11, True, [NOT_LEADER, NOT_LEADER]),
        ("platformatic-kafka", 17, True, [0, 0]),
    ],
)
async def test_only_consumers_that_are_known_to_follow_are_redirected_and_most_only_once_they_are_busy(
    nodes: Nodes, wire: Wire, monkeypatch: pytest.MonkeyPatch, software: str, version: int, has_epoch: bool,
    codes: list[int],
) -> None:  # fmt: skip
    monkeypatch.setattr(forwarded_rate, "BUSY_S", 3600)
    monkeypatch.setattr(forwarded_rate, "BUSY_BYTES", 0)
    topic = await led_by_one(nodes, wire)
    request = fetch_with_epoch(nodes, topic, 0, epoch_of(nodes, topic) if has_epoch else -1)
    await roll(nodes, topic, 2)
    await put(nodes, topic, b"x")
    await introduce(wire, software)
    assert [only_partition(await wire.ask(request, version)).error_code for _ in codes] == codes


@pytest.mark.parametrize(
    ("software", "release", "is_forwarded"),
    [
        ("librdkafka", "2.1.0", True),
        ("confluent-kafka-go", "v2.8.0", True),
        ("confluent-kafka-python", "2.3.0-rdkafka-2.3.0", True),
        ("node-rdkafka", "3.2.1-librdkafka-2.6.1", True),
        ("node-rdkafka", "2.9.0-librdkafka-2.10.0", False),
        ("librdkafka", "2.10.0", False),
    ],
)
async def test_a_librdkafka_that_would_stall_is_forwarded_and_sees_a_truncation_only_if_there_may_be_one(
    nodes: Nodes, wire: Wire, software: str, release: str, is_forwarded: bool
) -> None:
    topic = await led_by_one(nodes, wire)
    await put(nodes, topic, b"first")
    old = epoch_of(nodes, topic)
    wanted = epochs.OffsetForLeaderPartition(current_leader_epoch=-1, leader_epoch=old)
    ask_end = epochs.OffsetForLeaderEpochRequest(topics=[epochs.OffsetForLeaderTopic(topic=topic, partitions=[wanted])])
    await introduce(wire, software, release)
    for node_id in (2, 1):
        await roll(nodes, topic, node_id)
        offset = await put(nodes, topic, b"next")
        part = only_partition(await wire.ask(fetch_with_epoch(nodes, topic, offset, old), 11))
        assert found_in(part) == ([(offset, b"next")] if is_forwarded else [])
        assert only_partition(await wire.ask(ask_end, 4)).end_offset == (offset + 1 if is_forwarded else 1)
    await nodes[0].rollovers.begin(nodes[0].led.find(topic, 0, -1), RolloverReason.RECOVERY)
    assert only_partition(await wire.ask(ask_end, 4)).end_offset == 1


@pytest.mark.parametrize(
    ("software", "client_id", "is_forwarded"),
    [("kafka-python", "billing", False), (None, "kafka-python-2.0.2", False), ("aiokafka", "kafka-python", True)],
)
async def test_only_one_node_gives_records_to_kafka_python(nodes, wire, software, client_id, is_forwarded):
    topic = await led_by_one(nodes, wire)
    wire.client_id = client_id
    if software:
        await introduce(wire, software)
    waiting = fetch(topic, 0, max_wait_ms=FOREVER_MS)
    wire.send(waiting, 4)
    await until(lambda: nodes[0].services.fetches.waiting)
    await roll(nodes, topic, 2)
    await put(nodes, topic, b"next")
    part = only_partition(await wire.receive(waiting, 4))
    assert (part.error_code, found_in(part)) == ((0, [(0, b"next")]) if is_forwarded else (NOT_LEADER, []))


async def test_librdkafka_is_told_the_leader_without_an_error_unless_it_keeps_asking(nodes: Nodes, wire: Wire) -> None:
    topic = await led_by_one(nodes, wire)
    await put(nodes, topic, b"x")
    request = fetch_with_epoch(nodes, topic, 0, epoch_of(nodes, topic))
    await roll(nodes, topic, 2)
    await introduce(wire, "librdkafka")
    part = only_partition(await wire.ask(request, 16))
    assert (part.error_code, part.current_leader.leader_id, found_in(part)) == (0, 2, [])
    async with asyncio.timeout(PATIENCE_S):
        while not part.error_code:
            part = only_partition(await wire.ask(request, 16))
    assert part.error_code == NOT_LEADER


async def test_a_node_that_never_led_refuses_and_so_does_one_without_a_lease(
    nodes: Nodes, wire: Wire, monkeypatch: pytest.MonkeyPatch
) -> None:
    await create_topic(wire, "still")
    await until(lambda: all("still" in node.image.topics_by_name for node in nodes))
    first = leading(nodes, "still")
    second, never = (node for node in nodes if node is not first)
    await roll(nodes, "still", second.node_id)

    async def codes(node: Node) -> set[int]:
        async with await Wire.to(node) as other:
            asked = (produce("still", batch_of(b"x")), 9), (fetch("still", 0), 11)
            answers = [only_partition(await other.ask(*each)).error_code for each in asked]
            return {*answers, (await latest(other, "still"))[0]}

    assert (await codes(first), await codes(never)) == ({0}, {NOT_LEADER})
    monkeypatch.setattr(first.store.resources.lease, "now_s", lambda: float("inf"))
    assert await codes(first) == {NOT_LEADER}


async def test_records_that_acks_0_hides_the_loss_of_are_counted_and_logged(
    nodes: Nodes, wire: Wire, caplog: pytest.LogCaptureFixture
) -> None:
    topic = await led_by_one(nodes, wire, max_message_bytes="1000")
    for leader in (1, 2):  # on the fast path, and forwarded
        await roll(nodes, topic, leader)
        before = nodes[0].metrics.dropped_records
        async with await Wire.to(nodes[0]) as blind:
            for size in (1, 1, 1, 1, 2_000):
                blind.send(produce(topic, batch_of(bytes(size), b"", b""), acks=0), 9)
                await latest(wire, topic)
            assert await blind.reader.read() == b""
        assert nodes[0].metrics.dropped_records == before + 3
    assert f"dropped records with acks=0 for topic '{topic}' (records: 3)" in caplog.text


async def test_a_client_is_redirected_if_the_leaders_client_port_cannot_be_reached(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, **SETTINGS) as nodes, await Wire.to(nodes[0]) as wire:
        topic = await led_by_one(nodes, wire)
        await roll(nodes, topic, 2)
        nodes[1].listener.stop_accepting()
        assert only_partition(await wire.ask(fetch(topic, 0), 11)).error_code == NOT_LEADER
        await put_batch(wire, batch_of(b"x"), topic)


@pytest.mark.slow
async def test_a_former_leader_applies_the_rights_and_quotas_of_whoever_has_logged_in(tmp_path: Path) -> None:
    given: dict[str, Any] = {
        "listen": None,
        "listeners": "SASL_PLAINTEXT://127.0.0.1:0",
        "first_user": "ada",
        "first_password": PASSWORD,
    }
    given |= {"authorizer": "standard", "super_users": "User:ada", "cluster_secret": "the same on all nodes"}
    async with (
        three_nodes(tmp_path, **SETTINGS, **given) as nodes,
        Admin(nodes[0].bootstrap_servers, **ADA) as admin,
        await Wire.to(nodes[0]) as wire,
    ):
        await admin.create_topic("t", partitions=1)
        await admin.set_user("bob", PASSWORD)
        await admin.create_acls(Acl.allow("User:bob", each, topic="t") for each in ("read", "write"))
        await admin.alter_quotas({"producer_byte_rate": 100_000, "consumer_byte_rate": 100_000}, user="bob")
        await log_in(wire, "PLAIN", "bob")
        for node_id in (1, 2):
            await roll(nodes, "t", node_id)
        writing, reading = produce("t", batch_of(bytes(150_000))), fetch("t", 0)
        assert only_partition(await wire.ask(writing, 9)).error_code == 0
        assert found_in(only_partition(await wire.ask(reading, 11))) == [(0, bytes(150_000))]
        assert [len(node.metrics.throttled_seconds) for node in nodes] == [2, 0, 0]
        await admin.delete_acls([AclFilter(principal="User:bob")])
        for asked in ((writing, 9), (reading, 11)):
            assert only_partition(await wire.ask(*asked)).error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED
        wire.send(produce("t", batch_of(b"a", b"b"), acks=0), 9)
        await until(lambda: nodes[0].metrics.dropped_records == 2)
