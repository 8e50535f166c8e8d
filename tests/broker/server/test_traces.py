"""The phases of traced requests, and which requests are sampled, with handlers that the test plays."""

import asyncio
from types import SimpleNamespace

import pytest
from support.nodes.played_sockets import request, settled, write

from walrusmq.broker.server.handling import FETCH_KEY
from walrusmq.broker.server.tracing import SAMPLE_EVERY_S, SAMPLED_CONNECTIONS, SAMPLED_REQUESTS, Tracer

FIELDS = ("api", "total_ms", "handling_ms", "waiting_ms", "disk_ms", "sending_ms")


@pytest.fixture
def disk():
    return SimpleNamespace(synced_s=100.0)


@pytest.fixture
def counted(port):
    """The API of each request whose phases were counted."""
    apis = []
    port.listener.metrics = SimpleNamespace(
        count_phases=lambda api, _: apis.append(api), connections_opened=0, bytes_received=0, bytes_sent=0
    )
    return apis


@pytest.fixture
def tracer(port, disk):
    return Tracer(port.listener, port, lambda: disk.synced_s)


def logged(caplog):
    return [tuple(getattr(record, name) for name in FIELDS) for record in caplog.records]


@pytest.mark.parametrize(("synced_s", "disk_ms"), [(0.5, 500), (5, 2000), (-1, 0)])
async def test_the_phases_add_up_and_the_disk_gets_no_more_than_the_wait(port, tracer, disk, caplog, synced_s, disk_ms):
    tracer.log_slower_than(0)
    port.handling_s = 0.01234
    client = port.connect()
    client.room = 0
    client.connection.client_id_bytes = b"app"

    client.send(write(size=70))
    await asyncio.sleep(2)
    disk.synced_s += synced_s
    client.answer(0)
    await asyncio.sleep(3)
    assert logged(caplog) == []

    client.read()
    assert logged(caplog) == [("Produce", 5012.3, 12.3, 2000 - disk_ms, disk_ms, 3000)]
    assert [(each.client, each.client_id, each.request_bytes) for each in caplog.records] == [
        ("192.0.2.1:1", "app", 70)
    ]
    assert client.connection.outgoing.traces is None


async def test_a_response_waits_until_those_before_it_are_ready_too(port, tracer, caplog):
    tracer.log_slower_than(0)
    client = port.connect()
    client.send(write(1), write(2), write(3), write(4))

    for number in (2, 1, 3):
        await asyncio.sleep(1)
        client.answer(number)
    await asyncio.sleep(1)
    client.abort()
    await settled()

    assert logged(caplog) == [("Produce", ms, 0, ms, 0, 0) for ms in (2000, 2000, 3000, 4000)]


@pytest.mark.parametrize(
    ("slow_ms", "key", "is_logged"),
    [(1250, 18, True), (1251, 18, False), (250, FETCH_KEY, True), (251, FETCH_KEY, False), (-1, 18, False)],
)
async def test_a_request_is_slow_from_the_limit_on_without_its_wait_for_other_clients(
    port, tracer, disk, caplog, slow_ms, key, is_logged
):
    client = port.connect()
    tracer.log_slower_than(slow_ms)
    port.handling_s = 0.25

    client.send(request(key=key, waits=True))
    await asyncio.sleep(1)
    disk.synced_s += 1
    client.answer(0)

    assert [line[1:] for line in logged(caplog)] == [(1250, 250, 1000, 0, 0)] * is_logged
    assert (client.connection.dispatcher is tracer) == (slow_ms >= 0)


async def test_an_immediate_response_is_followed_until_it_is_sent(port, tracer, caplog):
    tracer.log_slower_than(0)
    client = port.connect()
    client.room = 0

    client.send(request())
    await asyncio.sleep(1)
    client.read()

    assert logged(caplog) == [("ApiVersions", 1000, 0, 0, 0, 1000)]


@pytest.mark.parametrize(("key", "is_under_way", "traces"), [(18, False, 1), (18, True, 0), (999, False, 0)])
async def test_logins_and_unknown_requests_are_not_traced(port, tracer, counted, key, is_under_way, traces):
    tracer.log_slower_than(1000)
    client = port.connect()
    client.connection.login = SimpleNamespace(is_under_way=is_under_way, end=lambda: None)

    client.send(request(key=key))

    assert (len(client.begun), len(counted)) == (1, traces)


async def test_each_round_samples_a_few_requests_of_a_few_busy_connections(port, tracer, counted):
    async def traced_of_burst(clients):
        counted.clear()
        for client in clients:
            client.send(request() * (SAMPLED_REQUESTS + 2))
        await asyncio.sleep(SAMPLE_EVERY_S)
        return len(counted)

    clients = [port.connect() for _ in range(SAMPLED_CONNECTIONS + 3)]
    tracer.start_sampling()
    await asyncio.sleep(SAMPLE_EVERY_S / 2)
    for client in clients:
        client.send(request())
    await settled()
    assert len(counted) == SAMPLED_CONNECTIONS

    await asyncio.sleep(SAMPLE_EVERY_S)
    await traced_of_burst(clients)
    assert await traced_of_burst(clients) == SAMPLED_CONNECTIONS * SAMPLED_REQUESTS
    await traced_of_burst(clients[:1])

    tracer.stop_sampling()
    assert await traced_of_burst(clients[:1]) == SAMPLED_REQUESTS
    assert await traced_of_burst(clients[:1]) == 0


async def test_idle_connections_are_not_sampled_and_sampling_ends_no_slow_request_log(port, tracer, counted):
    idle = port.connect()
    await asyncio.sleep(1.5 * SAMPLE_EVERY_S)
    busy = port.connect()

    tracer.start_sampling()
    tracer.stop_sampling()
    assert (idle.connection.dispatcher, busy.connection.dispatcher) == (port, tracer)

    tracer.log_slower_than(0)
    busy.send(request() * (SAMPLED_REQUESTS + 2))
    await settled()
    assert len(counted) == SAMPLED_REQUESTS + 2
