"""Quotas slow clients down, directly and through the gateway, whether or not they obey."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from support.disks.crash_disk import CrashDisk
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node
from support.nodes.logins import ADA, log_in, node_with_logins
from support.timing.clocks import pausable
from support.timing.long_leases import LONG_LEASES
from support.waiting import until

from walrusmq import Admin
from walrusmq.broker.handlers import fetch as fetch_handler
from walrusmq.broker.handlers import produce as produce_handler
from walrusmq.broker.handlers.guards.throttling import MAX_THROTTLE_MS
from walrusmq.broker.node import Node
from walrusmq.broker.server.handling import SHORT_ELEMENTS
from walrusmq.client.access import DEFAULT, Quota
from walrusmq.client.errors import BrokerError
from walrusmq.protocol.messages.describe_client_quotas import ComponentData, DescribeClientQuotasRequest
from walrusmq.protocol.messages.fetch import FetchPartition
from walrusmq.protocol.messages.produce import PartitionProduceData
from walrusmq.runtime.timing.time_slicer import run_to_end

BOTH_WAYS = pytest.mark.parametrize("connect", [Wire.to, Wire.through])
BATCH = batch_of(bytes(10_000))


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[Node]:
    async with running_node(tmp_path, gateway_listen="127.0.0.1:0", fsync="never") as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        yield node


async def limit(node: Node, limits: dict[str, Any], **entity: str) -> None:
    async with Admin(node.bootstrap_servers) as admin:
        await admin.alter_quotas(limits, **entity)


def end_offset(node: Node) -> int:
    partition = node.led.get("t", 0)
    assert partition is not None
    return partition.log_end_offset


@BOTH_WAYS
async def test_only_the_client_over_its_quota_is_muted_until_the_quota_is_lifted(node: Node, connect: Any) -> None:
    await limit(node, {"producer_byte_rate": 10}, user="ANONYMOUS", client_id="test")
    request = produce("t", BATCH)
    async with await connect(node) as wire, await connect(node) as other:
        other.client_id = "other"
        assert (await wire.ask(request, 9)).throttle_time_ms == pytest.approx(100 * len(BATCH), rel=0.05)
        assert node.metrics.throttled_seconds["producer_byte_rate",] == pytest.approx(len(BATCH) / 10 - 1)
        wire.send(request, 9)
        assert [(await other.ask(request, 9)).throttle_time_ms for _ in range(3)] == [0, 0, 0]
        assert end_offset(node) == 4
        await limit(node, {"producer_byte_rate": None}, user="ANONYMOUS", client_id="test")
        assert (await wire.receive(request, 9)).throttle_time_ms == 0
        await wire.ask(fetch("t", 0), 12)
    functions = [
        route.function for each in (node._ports.dispatcher, node.gateway.handling) for route in each._routes.values()
    ]
    assert {produce_handler.produce, fetch_handler.fetch} <= set(functions), "without quotas, nothing is in front"


@BOTH_WAYS
async def test_a_snapshot_without_the_quota_ends_the_pause(node: Node, connect: Any) -> None:
    await limit(node, {"producer_byte_rate": 10}, user=DEFAULT)
    request = produce("t", BATCH)
    async with await connect(node) as wire:
        assert (await wire.ask(request, 9)).throttle_time_ms > 900_000

        node.image.quotas.clear()  # as if this node had missed the entry
        snapshot = run_to_end(node.image.snapshot_in_steps())
        run_to_end(node.image.load_in_steps(snapshot))
        assert (await wire.ask(request, 9)).throttle_time_ms == 0


async def test_a_waiting_fetch_is_charged_for_what_wakes_it(node: Node) -> None:
    await limit(node, {"consumer_byte_rate": 10}, user=DEFAULT)
    request = fetch("t", 0, max_wait_ms=60_000)
    async with await Wire.to(node) as wire, await Wire.to(node) as producer:
        wire.send(request, 12)
        await until(lambda: node.services.fetches.waiting)
        await producer.ask(produce("t", BATCH), 9)
        assert (await wire.receive(request, 12)).throttle_time_ms > 900_000


async def test_quotas_are_stored_and_found_by_filters(node: Node) -> None:
    async with Admin(node.bootstrap_servers) as admin:

        async def found(*components: tuple[str, int, str | None], strict: bool = False) -> list[float]:
            filters = [ComponentData(entity_type=kind, match_type=how, match=name) for kind, how, name in components]
            response = await admin.ask(DescribeClientQuotasRequest(components=filters, strict=strict))
            return sorted(entry.values[0].value for entry in response.entries)

        entities = [{"user": "u"}, {"user": DEFAULT}, {"user": "u", "client_id": "c"}, {"client_id": "c"}]
        for number, entity in enumerate(entities, 1):
            await admin.alter_quotas({"producer_byte_rate": number}, **entity)
        await admin.alter_quotas({"consumer_byte_rate": 9}, user="u")
        assert Quota("u", None, {"producer_byte_rate": 1, "consumer_byte_rate": 9}) in await admin.list_quotas()
        assert await found(("user", 0, "u")) == [1, 3]
        assert await found(("user", 0, "u"), strict=True) == [1]
        assert await found(("user", 1, None)) == [2]
        assert await found(("user", 2, None), ("client-id", 0, "c")) == [3]
        assert await found(("ip", 2, None)) == await found(("user", 0, "")) == await found(strict=True) == []


async def test_a_quota_that_would_not_be_enforced_is_refused(node: Node) -> None:
    wrong: list[tuple[dict[str, float], dict[str, str]]] = [
        *(({"producer_byte_rate": value}, {"user": "u"}) for value in (0, -1, 1.5, float("nan"), float("inf"))),
        ({"request_percentage": 50}, {"user": "u"}),
        ({"producer_byte_rate": 1}, {"user": ""}),
        ({"producer_byte_rate": 1}, {}),
    ]
    for limits, entity in wrong:
        with pytest.raises(BrokerError, match="INVALID_REQUEST"):
            await limit(node, limits, **entity)
    assert node.image.quotas == {}


async def test_a_fetch_does_not_wait_for_more_than_its_quota_lets_it_have(node: Node) -> None:
    await limit(node, {"consumer_byte_rate": 1000}, user=DEFAULT)
    async with await Wire.to(node) as wire:
        await wire.ask(produce("t", BATCH), 9)

        request = fetch("t", 0, max_wait_ms=600_000, min_bytes=1 << 20)
        answering = asyncio.create_task(wire.ask(request, 12))
        await until(lambda: answering.done() or node.services.fetches.waiting)
        assert not node.services.fetches.waiting

        response = await answering
        assert len(response.responses[0].partitions[0].records) == len(BATCH)
        assert response.throttle_time_ms == pytest.approx(len(BATCH) - 1000, abs=1)


async def test_only_a_producer_without_a_quota_has_a_fast_path(node: Node) -> None:
    await limit(node, {"producer_byte_rate": 1 << 30}, client_id="limited")
    for client_id in ("limited", "free"):
        earlier = set(node.listener.connections)
        async with await Wire.to(node) as wire:
            wire.client_id = client_id
            for _ in range(2):
                assert (await wire.ask(produce("t", BATCH), 9)).throttle_time_ms == 0

            (connection,) = set(node.listener.connections) - earlier
            assert (connection.fast_path is not None) == (client_id == "free")
            assert not connection.activity.was_throttled


async def test_a_consumer_that_reconnects_to_evade_its_pause_gets_a_single_batch(node: Node) -> None:
    small = batch_of(b"x")
    await limit(node, {"consumer_byte_rate": 3 * len(small)}, user=DEFAULT)
    async with await Wire.to(node) as wire:
        for batch in (BATCH, *[small] * 5):
            await wire.ask(produce("t", batch), 9)

    async def fetched_bytes(offset: int) -> int:
        async with await Wire.to(node) as wire:
            return len((await wire.ask(fetch("t", offset), 12)).responses[0].partitions[0].records)

    assert await fetched_bytes(1) == 3 * len(small)
    assert await fetched_bytes(0) == len(BATCH)
    assert await fetched_bytes(1) == len(small)


async def test_pauses_are_capped_added_up_and_noted_for_their_connections(node: Node) -> None:
    await limit(node, {"producer_byte_rate": 1}, user=DEFAULT)
    async with await Wire.to(node) as first, await Wire.to(node) as second:
        request = produce("t", bytes(MAX_THROTTLE_MS // 1000 + 100))  # refused bytes count too
        for wire in (first, second):
            assert (await wire.ask(request, 9)).throttle_time_ms == pytest.approx(MAX_THROTTLE_MS, abs=60_000)

        assert node.metrics.throttled_seconds["producer_byte_rate",] == pytest.approx(2 * MAX_THROTTLE_MS / 1000)
        assert sum(each.activity.was_throttled for each in node.listener.connections) == 2


@BOTH_WAYS
async def test_the_first_quota_reaches_a_client_that_is_already_at_work(node: Node, connect: Any) -> None:
    async with await connect(node) as producer, await connect(node) as consumer:
        for _ in range(3):
            await producer.ask(produce("t", BATCH), 9)
            await consumer.ask(fetch("t", 0), 12)

        await limit(node, {"producer_byte_rate": 10, "consumer_byte_rate": 10}, user=DEFAULT)
        assert (await producer.ask(produce("t", BATCH), 9)).throttle_time_ms > 900_000
        assert (await consumer.ask(fetch("t", 0), 12)).throttle_time_ms > 900_000


@BOTH_WAYS
@pytest.mark.parametrize("empty_partitions", [1, SHORT_ELEMENTS])
async def test_all_partitions_of_a_request_count_once(node: Node, connect: Any, empty_partitions: int) -> None:
    writing, reading = produce("wide", BATCH), fetch("wide", 0)
    writing.topic_data[0].partition_data.append(PartitionProduceData(index=1, records=BATCH))
    reading.topics[0].partitions.append(FetchPartition(partition=1, partition_max_bytes=1 << 20))
    writing.topic_data += produce("t", BATCH).topic_data
    reading.topics += fetch("t", 0).topics
    for index in range(2, 2 + empty_partitions):
        writing.topic_data[0].partition_data.append(PartitionProduceData(index=index, records=None))
        reading.topics[0].partitions.append(FetchPartition(partition=index))

    rate = 3 * len(BATCH)
    await limit(node, {"producer_byte_rate": rate, "consumer_byte_rate": rate}, user=DEFAULT)
    charged = []
    node.services.meters.charge = lambda _, size_bytes, __: charged.append(size_bytes) or 0.0
    async with await connect(node) as wire:
        await create_topic(wire, "wide", 2)
        await wire.ask(writing, 9)
        await wire.ask(reading, 12)
    assert charged == [rate, rate]


async def test_a_consumer_is_paused_and_counted_by_its_own_quota(node: Node) -> None:
    await limit(node, {"consumer_byte_rate": 10}, user=DEFAULT)
    async with await Wire.to(node) as wire:
        assert (await wire.ask(produce("t", BATCH), 9)).throttle_time_ms == 0
        assert not node.metrics.throttled_seconds

        pause_s = len(BATCH) / 10 - 1
        assert (await wire.ask(fetch("t", 0), 12)).throttle_time_ms == pytest.approx(1000 * pause_s, abs=1)
        assert max(each.muted_for_s for each in node.listener.connections) == pytest.approx(pause_s, rel=0.05)
        assert node.metrics.throttled_seconds == {("consumer_byte_rate",): pytest.approx(pause_s)}


@pytest.mark.parametrize(
    ("limits", "max_bytes", "batches"),
    [
        ({"producer_byte_rate": 10}, 1 << 20, 3),
        ({"consumer_byte_rate": 1 << 30}, 1 << 20, 3),
        ({"consumer_byte_rate": 1 << 30}, 2 * len(BATCH), 2),
    ],
)
async def test_a_quota_that_is_no_obstacle_leaves_a_fetch_as_it_is(
    node: Node, limits: dict[str, int], max_bytes: int, batches: int
) -> None:
    async with await Wire.to(node) as wire:
        for _ in range(3):
            await wire.ask(produce("t", BATCH), 9)
        await limit(node, limits, user=DEFAULT)

        response = await wire.ask(fetch("t", 0, max_bytes=max_bytes, max_wait_ms=60_000), 12)
        assert (len(response.responses[0].partitions[0].records), response.throttle_time_ms) == (
            batches * len(BATCH),
            0,
        )


async def test_a_consumer_that_is_only_a_little_over_its_quota_still_gets_a_seconds_worth(node: Node) -> None:
    await limit(node, {"consumer_byte_rate": 2 * len(BATCH)}, user=DEFAULT)
    async with await Wire.to(node) as first, await Wire.to(node) as second:
        for _ in range(3):
            await first.ask(produce("t", BATCH), 9)
        await first.ask(fetch("t", 0), 12)
        await first.ask(fetch("t", 2), 12)

        assert len((await second.ask(fetch("t", 0), 12)).responses[0].partitions[0].records) == 2 * len(BATCH)


async def test_a_client_without_an_id_has_the_default_quota_of_client_ids(node: Node) -> None:
    await limit(node, {"producer_byte_rate": 1 << 30}, user="ANONYMOUS")
    await limit(node, {"producer_byte_rate": 10}, user="ANONYMOUS", client_id=DEFAULT)
    async with await Wire.to(node) as wire:
        wire.client_id = None
        assert (await wire.ask(produce("t", BATCH), 9)).throttle_time_ms > 900_000


@BOTH_WAYS
async def test_a_producer_that_asks_for_no_response_is_paused_too(node: Node, connect: Any) -> None:
    await limit(node, {"producer_byte_rate": 10}, user=DEFAULT)
    async with await connect(node) as wire:
        wire.send(produce("t", BATCH, acks=0), 9)
        await until(lambda: end_offset(node))

        connections = [*node.listener.connections, *node.gateway.connections]
        assert sum(each.muted_for_s > 900 for each in connections) == 1


async def test_the_wait_for_the_disk_counts_as_part_of_the_pause(tmp_path: Path, monkeypatch) -> None:
    let_pass, disk = pausable(monkeypatch), CrashDisk(tmp_path)
    request = produce("t", BATCH)
    async with running_node(tmp_path, files=disk, **LONG_LEASES) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        await wire.ask(request, 9)
        await limit(node, {"producer_byte_rate": 10}, user=DEFAULT)

        with disk.held("fdatasync"):
            wire.send(request, 9)
            await until(lambda: end_offset(node) == 2)
            let_pass(2)
        assert 900_000 < (await wire.receive(request, 9)).throttle_time_ms <= 100 * len(BATCH) - 3000


async def test_a_users_new_quota_reaches_a_producer_that_has_logged_in(tmp_path: Path) -> None:
    async with (
        node_with_logins(tmp_path) as node,
        await Wire.to(node) as wire,
        Admin(node.bootstrap_servers, **ADA) as admin,
    ):
        await log_in(wire)
        await create_topic(wire, "t")
        await admin.alter_quotas({"producer_byte_rate": 10}, user="ANONYMOUS")
        assert [(await wire.ask(produce("t", BATCH), 9)).throttle_time_ms for _ in range(3)] == [0, 0, 0]

        await admin.alter_quotas({"producer_byte_rate": 10}, user="ada")
        assert (await wire.ask(produce("t", BATCH), 9)).throttle_time_ms > 900_000
