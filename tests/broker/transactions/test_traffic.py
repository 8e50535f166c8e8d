"""Tickets and markers between nodes: while segments rotate, across failovers, and after a coordinator's loss."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from support.nodes.embedded import Wire, batch_of, create_topic, running_node
from support.nodes.embedded_clusters import roll
from support.nodes.replicated_topic import Nodes, replicated_topic
from support.timing.clocks import MovedClock
from support.waiting import until
from support.wire.reading import only_partition
from support.wire.wire_transactions import Route, WireProducer

from walrusmq.broker.handlers.records.produce_fast_path import ProduceFastPath
from walrusmq.broker.node import Node
from walrusmq.broker.transactions import overdue
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.delete_topics import DeleteTopicsRequest
from walrusmq.protocol.records.batch import Producer
from walrusmq.protocol.records.header import TRANSACTIONAL
from walrusmq.protocol.records.markers import Marker
from walrusmq.segments.leader.transaction_admission import Origin, Ticket

pytestmark = pytest.mark.medium

ONE_REPLICA = {"default_replication_factor": 1, "transaction_state_log_replication_factor": 1}
both_protocols = pytest.mark.parametrize("adds", [False, True], ids=["first protocol", "second protocol"])


@asynccontextmanager
async def cluster(folder: Path, *, adds: bool = False, **given: Any) -> AsyncIterator[tuple[Nodes, WireProducer]]:
    """Three nodes without the topic yet, and a producer."""
    async with replicated_topic(folder, transaction_state_log_num_partitions=1, **given) as nodes:
        yield nodes, await WireProducer(Route(nodes.values()), adds=adds).init()


def not_coordinating(nodes: Nodes, producer: WireProducer) -> list[int]:
    return sorted(nodes.keys() - {producer.coordinator()})


async def open_without_coordinator(node: Node, producer_id: int) -> None:
    """Leave a transaction open in ``t``, as a backup does that is newer than the coordinator's."""
    partition = node.led.get("t", 0)
    data = batch_of(b"hanging", producer=Producer(producer_id, 0, 0), flags=TRANSACTIONAL)
    origin = Origin("lost", False, Ticket(producer_id, 0, 0, 2**62))
    node.store.appends.append(partition, memoryview(bytearray(data)), lambda _: None, origin=origin)
    await until(lambda: producer_id in partition.log.transactions.open)


@both_protocols
async def test_transactions_stay_whole_while_their_partition_rotates(tmp_path: Path, adds: bool) -> None:
    async with cluster(tmp_path, adds=adds, **ONE_REPLICA) as (nodes, producer):
        await nodes.create()
        for commits in (True, False, True):
            for value in (b"first", b"second"):
                await producer.put("t", value + b" %d" % commits)
                await roll(list(nodes.values()), "t", nodes.leader.node_id % 3 + 1)
            part = await producer.route.fetch("t", 0)
            assert part.last_stable_offset == part.high_watermark - 2
            await producer.end(commits=commits)
        assert await producer.route.committed("t") == [b"first 1", b"second 1"] * 2


async def test_a_parked_batch_and_a_queued_marker_follow_their_partition(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with cluster(tmp_path, adds=True, **ONE_REPLICA) as (nodes, producer):
        await nodes.create(not_coordinating(nodes, producer)[0], **{"walrus.rotation": "on"})
        await nodes.put(b"plain")
        first, asked = nodes.leader, []
        monkeypatch.setattr(first.services.transaction_peers().tickets, "request", lambda *it: asked.append(it))
        request = producer.request("t", b"parked")
        async with await Wire.to(first) as wire:
            wire.send(request, producer.version)
            await until(lambda: asked)
            await roll(list(nodes.values()), "t", not_coordinating(nodes, producer)[1])
            assert only_partition(await wire.receive(request, producer.version)).base_offset == 1

        second, outcomes = nodes.leader, []
        partition = second.led.get("t", 0)
        partition.hold()
        marker = Marker(producer.id, producer.epoch + 1, 0, is_commit=True)
        assert second.services.transaction_peers().markers.append(partition, marker, outcomes.append) is not None
        await roll(list(nodes.values()), "t", first.node_id)
        await until(lambda: outcomes)
        assert (outcomes, await producer.route.committed("t")) == ([None], [b"plain", b"parked"])


@pytest.mark.parametrize(("adds", "victim"), [(False, "leader"), (True, "coordinator")])
async def test_an_open_transaction_survives_a_failover(tmp_path: Path, adds: bool, victim: str) -> None:
    async with cluster(tmp_path, adds=adds) as (nodes, producer):
        await nodes.create(*not_coordinating(nodes, producer), producer.coordinator())
        await producer.put("t", b"aborted")
        await producer.end(commits=False)
        await producer.put("t", b"before")
        await nodes.kill(nodes.leader.node_id if victim == "leader" else producer.coordinator())
        assert (await producer.route.fetch("t", 0)).last_stable_offset == 2
        await producer.put("t", b"after")
        await producer.end(commits=True)
        assert await producer.route.committed("t") == [b"before", b"after"]


async def test_a_marker_waits_for_a_leader_and_outlives_its_coordinator(tmp_path: Path) -> None:
    async with cluster(tmp_path, **ONE_REPLICA) as (nodes, producer):
        leader, coordinator = not_coordinating(nodes, producer)[-1], producer.coordinator()
        await nodes.create(leader)
        await producer.put("t", b"committed")
        await nodes.kill(leader)
        await producer.end(commits=True)
        await nodes.kill(coordinator)
        await nodes.start(leader, coordinator)
        assert await producer.route.committed("t") == [b"committed"]


async def test_a_deleted_topic_needs_no_marker(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "gone")
        await create_topic(wire, "t")
        producer = await WireProducer(Route([node])).init()
        await producer.put("gone", b"lost with its topic")
        await wire.ask(DeleteTopicsRequest(topic_names=["gone"], timeout_ms=10_000), 5)
        await producer.end(commits=True)
        await producer.put("t", b"next")
        await producer.end(commits=True)
        assert await producer.route.committed("t") == [b"next"]


async def test_without_a_coordinator_nothing_is_written_and_nothing_is_aborted(
    virtual_time, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(overdue, "OVERDUE_MS", 0)
    async with cluster(tmp_path, adds=True, **ONE_REPLICA) as (nodes, producer):
        await nodes.create(not_coordinating(nodes, producer)[0], partitions=2)
        await producer.put("t", b"open")
        leader, coordinator = nodes.leader, producer.coordinator()
        checker = leader.services.transaction_peers().overdue
        await checker.check()
        await nodes.kill(coordinator)
        async with await Wire.to(leader) as wire:
            refused = only_partition(await wire.ask(producer.request("t", b"refused", 1), producer.version))
        assert (refused.error_code, refused.base_offset) == (ErrorCode.NOT_ENOUGH_REPLICAS, -1)
        await open_without_coordinator(leader, 999)
        await checker.check()
        assert leader.metrics.hanging_transactions == 0

        await nodes.start(coordinator)
        await producer.end(commits=True)
        async with asyncio.timeout(10):
            while not leader.metrics.hanging_transactions:
                await checker.check()
                await asyncio.sleep(0.01)
        assert await producer.route.committed("t") == [b"open"]
        assert await producer.route.committed("t", 1) == []


async def test_a_hanging_transaction_is_aborted_once_it_is_overdue(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        await open_without_coordinator(node, 999)
        await node.services.transaction_peers().overdue.check()
        assert (await Route([node]).fetch("t", 0)).last_stable_offset == 0
    monkeypatch.setattr(overdue, "OVERDUE_MS", 0)
    monkeypatch.setattr(overdue, "CHECK_S", 0.01)
    async with running_node(tmp_path) as node:
        assert await Route([node]).committed("t") == []
        await until(lambda: node.metrics.hanging_transactions == 1)
    assert "t-0: aborted the transaction of producer 999 that began at offset 0" in caplog.text


async def test_a_hanging_transaction_from_the_future_counts_as_overdue(tmp_path: Path) -> None:
    clock = MovedClock(2_000_000_000_000)
    async with running_node(tmp_path, clock=clock) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        await open_without_coordinator(node, 999)
        clock.ms -= 1_800_000
        await node.services.transaction_peers().overdue.check()
        assert node.metrics.hanging_transactions == 1


@pytest.mark.parametrize(
    ("version", "code"),
    [(10, ErrorCode.INVALID_TXN_STATE), (11, ErrorCode.TRANSACTION_ABORTABLE), (12, ErrorCode.NONE)],
)
async def test_the_version_decides_about_a_partition_that_was_not_added(
    tmp_path: Path, version: int, code: int
) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        producer = await WireProducer(Route([node])).init()
        assert only_partition(await wire.ask(producer.request("t", b"x"), version)).error_code == code


async def test_the_fast_path_serves_a_transaction_and_still_needs_its_tickets(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    served, try_serve = [], ProduceFastPath.try_serve
    monkeypatch.setattr(ProduceFastPath, "try_serve", lambda *it: served.append(try_serve(*it)) or served[-1])
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        producer = await WireProducer(Route([node])).init()
        await producer.add("t")
        for offset in range(6):
            assert only_partition(await wire.ask(producer.request("t", b"x"), 9)).base_offset == offset
        assert len([each for each in served if each is not None]) >= 3
        await producer.end(commits=True)
        await producer.add("t")
        assert only_partition(await wire.ask(producer.request("t", b"first of the next"), 9)).base_offset == 7
        assert served[-1] is not None
        await producer.end(commits=False)
        assert (
            only_partition(await wire.ask(producer.request("t", b"late"), 9)).error_code == ErrorCode.INVALID_TXN_STATE
        )
        assert await Route([node]).committed("t") == [b"x"] * 6
