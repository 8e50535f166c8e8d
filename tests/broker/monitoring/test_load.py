"""An overloaded node says so and names the cause. A client that makes itself wait is no overload."""

import asyncio
import json
from collections import deque

import pytest
from support.nodes.doctor import complaints, shown_by_both
from support.nodes.embedded import Wire, batch_of, create_topic, produce, running_node
from support.nodes.live_events import get
from support.waiting import until

from walrusmq import Admin, Consumer, Producer
from walrusmq.broker.monitoring import load
from walrusmq.cli import main
from walrusmq.findings.load import overloaded_nodes
from walrusmq.protocol.messages.clients import BusyClient, ClientReport, NodeLoad
from walrusmq.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic


@pytest.fixture(autouse=True)
def quick_samples(monkeypatch):
    monkeypatch.setattr(load, "SEARCH_S", 0.004)
    monkeypatch.setattr(load, "RATE_S", 600)
    monkeypatch.setattr(load, "FOLLOW_S", 0.001)
    monkeypatch.setattr("walrusmq.findings.load.LONG_WAIT_MS", 1)


@pytest.mark.slow
async def test_an_overloaded_node_names_its_busiest_client_and_topic(tmp_path):
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "clicks")
        assert await complaints(node) == []

        wire.client_id = "tracker"
        watch = node.monitoring.load
        wire.writer.write(wire.frame(produce("clicks", batch_of(b"x"), acks=0), 9) * 30_000)
        await until(lambda: watch.wait_s)
        await watch.stop()  # the measurement stays, so the flood needn't last

        await shown_by_both(node, "Busiest clients: tracker at 127.0.0.1", "enable.idempotence=true")
        await shown_by_both(node, "Topics: clicks")
        assert f"walrus_request_wait_seconds {watch.wait_s}" in (await get(node, "/metrics"))[2]

        watch.start()
        await until(lambda: not watch.wait_s)


@pytest.mark.parametrize("cause", ["a long poll", "its quota", "an unfinished request"])
async def test_a_client_that_makes_itself_wait_is_no_overload(tmp_path, cause):
    async with running_node(tmp_path) as node, await Wire.to(node) as wire, Admin(node.bootstrap_servers) as admin:
        await create_topic(wire, "clicks")
        (connection,) = (found for found in node.listener.connections if found.client_id == "test")
        small = wire.frame(produce("clicks", batch_of(bytes(1000))), 9)

        if cause == "a long poll":
            topics = [FetchTopic(topic="clicks", partitions=[FetchPartition(partition_max_bytes=1000)])]
            wire.writer.write(wire.frame(FetchRequest(max_wait_ms=60_000, min_bytes=1, topics=topics), 11) * 50)
            await until(lambda: connection.backlog_bytes)
        elif cause == "its quota":
            await admin.alter_quotas({"producer_byte_rate": 10}, client_id="test")
            wire.writer.write(small * 50)
            await until(lambda: connection.muted_for_s and connection.backlog_bytes)
        else:
            large = wire.frame(produce("clicks", batch_of(bytes(900_000))), 9)
            wire.writer.write(large[:100])
            await until(lambda: connection.is_mid_frame)
            wire.writer.write(large[100:200])

        watch = node.monitoring.load
        enough = watch._searches + 2 * load.RECENT_SEARCHES
        await until(lambda: watch._searches >= enough)
        assert (watch.wait_s, connection.waiting_bytes()) == (0, 0)


async def test_a_past_pause_excuses_a_clients_wait_only_once(tmp_path, monkeypatch):
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "clicks")
        (connection,) = node.listener.connections
        watch = node.monitoring.load
        await watch.stop()
        monkeypatch.setattr(type(connection), "waiting_bytes", lambda _: 1000)

        connection.activity.was_throttled = True
        for is_followed in (False, True):
            watch._arrivals[connection] = deque()
            watch._follow(connection, 0.0)
            assert (connection in watch._arrivals) == is_followed


@pytest.mark.parametrize(
    ("client", "advice"),
    [
        ({"writes": True, "lacks_idempotence": True}, "enable.idempotence=true"),
        ({"writes": True}, "raise linger.ms and batch.size"),
        ({}, "fetch.min.bytes"),
        ({"writes": True, "lacks_idempotence": True, "bytes_per_s": 1e9}, "a quota, or add nodes"),
    ],
)
def test_a_node_without_spare_cpu_gets_advice_that_fits_its_clients(client, advice):
    busy = NodeLoad(cpu_share=0.99, requests_per_s=1000, clients=[BusyClient(requests_per_s=1000, **client)])
    calm = NodeLoad(cpu_share=0.5, requests_per_s=1000)

    (finding,) = overloaded_nodes([ClientReport(node_id=1, load=calm), ClientReport(node_id=2, load=busy)])
    assert finding.what.startswith("node 2 is overloaded: it uses 99% of a CPU core")
    assert advice in finding.advice


async def test_clients_shows_rates_and_the_group_of_a_reader(tmp_path, capsys):
    async with (
        running_node(tmp_path) as node,
        Producer(node.bootstrap_servers, client_id="shop", compression_type=None) as producer,
    ):
        await producer.send("orders", bytes(500_000))
        async with Consumer(node.bootstrap_servers, "orders", group="billing", client_id="reader") as consumer:
            await consumer.getone()
            assert (
                await asyncio.to_thread(main, ["clients", "-t", "orders", "--json", "-b", node.bootstrap_servers]) == 0
            )

    reader, shop = json.loads(capsys.readouterr().out)
    assert (reader["groups"], shop["groups"]) == (["billing"], [])
    assert shop["requests_per_s"] > 0
    for client, rate in ((shop, "received_bytes_per_s"), (reader, "sent_bytes_per_s")):
        assert client[rate] * max(1, client["age_ms"] / 1000) == pytest.approx(500_000, rel=0.2)
