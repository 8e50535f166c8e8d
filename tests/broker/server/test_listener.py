"""The listener's limits and timeouts, as clients see them."""

import asyncio
import contextlib
import logging
import socket
import struct
from dataclasses import replace
from pathlib import Path

import pytest
from support.disks.crash_disk import CrashDisk
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node
from support.timing.clocks import StoppedClock
from support.timing.rounds import Rounds
from support.waiting import PATIENCE_S, until
from support.wire.reading import found_in, only_partition

from walrusmq.broker.assembly import client_ports
from walrusmq.broker.server import listener
from walrusmq.broker.server.request_memory import ELEMENTS_PER_LOT, BufferPool
from walrusmq.broker.server.response_writer import ResponseWriter
from walrusmq.protocol.messages.api_versions import ApiVersionsRequest
from walrusmq.protocol.messages.fetch import FetchPartition
from walrusmq.protocol.messages.metadata import MetadataRequest

HELLO = ApiVersionsRequest(client_software_name="test", client_software_version="1")


def warnings(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING]


async def test_port_zero_picks_a_free_port_and_advertises_it(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        assert node.listen_address[1] > 0
        (broker,) = (await wire.ask(MetadataRequest(topics=[]), 9)).brokers
        assert (broker.host, broker.port) == node.listen_address


async def test_it_listens_on_ipv6_too(tmp_path: Path) -> None:
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        pytest.skip("no IPv6 here")

    async with running_node(tmp_path, listen="[::1]:0") as node, await Wire.to(node) as wire:
        (broker,) = (await wire.ask(MetadataRequest(topics=[]), 9)).brokers
        assert (broker.host, broker.port) == ("::1", node.listen_address[1])


async def test_a_connection_that_ends_makes_room_for_another(tmp_path: Path) -> None:
    async with running_node(tmp_path, max_connections=1) as node:
        for _ in range(5):
            async with await Wire.to(node) as wire:
                assert (await wire.ask(HELLO, 3)).error_code == 0
            await until(lambda: not node.listener.connections)


async def test_refused_connections_are_logged_once_per_second(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    clock = StoppedClock()
    async with running_node(tmp_path, clock=clock, max_connections=1) as node, await Wire.to(node) as first:
        await create_topic(first, "t")
        first.send(fetch("t", 0, max_wait_ms=60_000), 12)
        await until(lambda: node.services.fetches.waiting)
        for _ in range(30):
            async with await Wire.to(node) as refused:
                assert await refused.is_closed_by_peer()
        assert node.metrics.connections_refused == {"max.connections": 30}
        assert len(warnings(caplog)) == 1
        assert "max.connections is 1" in warnings(caplog)[0]


@pytest.mark.parametrize("limit", ["max.connections", "open files"])
async def test_the_longest_idle_connection_is_closed_at_the_limit(
    tmp_path: Path, limit: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    if limit == "open files":
        monkeypatch.setattr(client_ports, "room_for_connections", lambda segment_files: 3)

    most = 3 if limit == "max.connections" else 10_000
    async with running_node(tmp_path, max_connections=most) as node, await Wire.to(node) as waiting:
        await create_topic(waiting, "t")
        waiting.send(fetch("t", 0, max_wait_ms=60_000), 12)
        await until(lambda: node.services.fetches.waiting)
        async with await Wire.to(node) as idle, await Wire.to(node) as busy:
            await idle.ask(HELLO, 3)
            await busy.ask(HELLO, 3)
            async with await Wire.to(node) as newcomer:
                await newcomer.ask(HELLO, 3)
                assert await idle.is_closed_by_peer()
                await busy.ask(HELLO, 3)
        assert node.services.fetches.waiting, "a waiting connection isn't idle"
        assert node.metrics.connections_refused == {limit: 1}


async def test_a_disconnect_before_the_response_is_not_logged(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)

    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        leaving = socket.create_connection(node.listen_address)
        leaving.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        leaving.sendall(wire.frame(fetch("t", 0, max_wait_ms=60_000), 12) * 2)  # this pauses reading
        await until(lambda: node.services.fetches.waiting)
        leaving.close()
        await wire.ask(produce("t", batch_of(b"x")), 9)
        await until(lambda: len(node.listener.connections) == 1)
    assert not [record for record in caplog.records if record.name == "walrusmq.connection"]


@pytest.mark.usefixtures("large_responses")
async def test_a_stop_uses_real_time_even_if_the_nodes_clock_is_stopped(tmp_path: Path) -> None:
    clock = StoppedClock()
    async with running_node(tmp_path, clock=clock) as node, await Wire.to(node) as deaf:
        await create_topic(deaf, "t")
        for _ in range(30):
            await deaf.ask(produce("t", batch_of(bytes(1_000_000))), 9)
        deaf.writer.transport.pause_reading()  # type: ignore[attr-defined]
        deaf.send(fetch("t", 0, partition_max_bytes=1 << 25, max_bytes=1 << 25), 12)
        await until(lambda: any(connection.outgoing.is_sending for connection in node.listener.connections))
        async with asyncio.timeout(PATIENCE_S):
            await node.listener.stop(0.1)
        assert not node.listener.connections


async def test_the_time_that_a_client_waits_for_an_answer_does_not_count_as_idle(tmp_path: Path) -> None:
    clock = StoppedClock()
    async with running_node(tmp_path, clock=clock, connections_max_idle_ms=40) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        wire.send(poll := fetch("t", 0, max_wait_ms=60_000), 12)
        await until(lambda: node.services.fetches.waiting)
        async with await Wire.to(node) as idle:
            await idle.ask(HELLO, 3)
            clock.run_for(1, node)
            assert await idle.is_closed_by_peer()
        async with await Wire.to(node) as producer:
            await producer.ask(produce("t", batch_of(b"x")), 9)
        assert len(found_in(only_partition(await wire.receive(poll, 12)))) == 1
        assert await wire.is_silent(0.05)
        assert (await wire.ask(HELLO, 3)).error_code == 0
        clock.run_for(1, node)
        assert await wire.is_closed_by_peer()


@pytest.mark.parametrize("resets", [False, True])
async def test_a_disconnect_during_a_long_poll_is_noticed(
    tmp_path: Path, resets: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    if not resets and not hasattr(socket, "TCP_INFO"):
        pytest.skip("only TCP_INFO shows a close that lies behind unread requests")
    monkeypatch.setattr(listener, "HANG_UP_AFTER_S", 0.1)
    monkeypatch.setattr(listener, "IDLE_CHECK_S", 0.05)
    idle_checks = Rounds(listener, monkeypatch)

    async with running_node(tmp_path) as node, await Wire.to(node) as waiting:
        await create_topic(waiting, "t")
        frames = waiting.frame(fetch("t", 0, max_wait_ms=60_000), 12) * 2
        waiting.writer.write(frames)
        leaving = socket.create_connection(node.listen_address)
        if resets:
            leaving.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        leaving.sendall(frames)
        await until(lambda: len(node.services.fetches.waiting) == 2)
        leaving.close()
        await until(lambda: len(node.listener.connections) == 1)
        assert len(node.services.fetches.waiting) == 1

        await idle_checks.wait_for(2)  # it has been quiet for longer than the other client
        assert len(node.listener.connections) == 1, "a client that is only waiting stays connected"


async def test_the_records_of_a_client_that_has_left_are_stored_however_long_they_wait(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(listener, "HANG_UP_AFTER_S", 0.05)
    monkeypatch.setattr(listener, "IDLE_CHECK_S", 0.02)
    idle_checks = Rounds(listener, monkeypatch)
    disk = CrashDisk(tmp_path)
    async with running_node(tmp_path, files=disk) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", walrus_segment_entries="1")
        node.listener.change_limits(replace(node.listener.limits, unanswered_requests=1))
        with disk.held("fdatasync"):
            with socket.create_connection(node.listen_address) as leaving:
                leaving.sendall(wire.frame(produce("t", batch_of(b"x"), acks=0), 9) * 10)
            await until(lambda: node.led.get("t", 0).log.end_offset)
            await idle_checks.wait_for(10)  # several times as long as it takes to hang up
        await until(lambda: node.led.get("t", 0).high_watermark == 10)


@pytest.mark.usefixtures("large_responses")
async def test_a_client_that_does_not_read_its_responses_times_out(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    clock = StoppedClock()
    async with (
        running_node(tmp_path, clock=clock, connections_max_idle_ms=200) as node,
        await Wire.to(node) as deaf,
    ):
        await create_topic(deaf, "t")
        for _ in range(30):
            await deaf.ask(produce("t", batch_of(bytes(1_000_000))), 9)
        deaf.writer.transport.pause_reading()  # type: ignore[attr-defined]
        deaf.send(fetch("t", 0, partition_max_bytes=1 << 25, max_bytes=1 << 25), 12)
        await until(lambda: any(connection.outgoing.is_sending for connection in node.listener.connections))
        clock.run_for(1, node)
        await until(lambda: not node.listener.connections)
        assert "it doesn't read its responses" in warnings(caplog)[0]


async def test_the_slowest_senders_are_dropped_when_memory_is_short(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(listener, "SHORT_MEMORY_TIMEOUT_S", 0.05)
    monkeypatch.setattr(listener, "IDLE_CHECK_S", 0.02)

    async with running_node(tmp_path, max_buffered_bytes=4 << 20) as node:
        hungry = [await Wire.to(node) for _ in range(8)]
        for wire in hungry:
            wire.writer.write(struct.pack(">i", 50_000_000) + bytes(4 << 20))
        await until(lambda: any("max.buffered.bytes" in line for line in warnings(caplog)))
        await until(lambda: node.listener.memory.used_bytes <= 4 << 20)
        async with await Wire.to(node) as wire:
            await create_topic(wire, "t")
            part = only_partition(await wire.ask(produce("t", batch_of(bytes(900_000))), 9))
            assert part.error_code == 0
        for wire in hungry:
            wire.writer.close()


async def test_long_requests_from_one_address_cannot_fill_the_memory(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    long_poll, at_once = fetch("t", 0, max_wait_ms=60_000), fetch("t", 0, max_wait_ms=0)
    for request in long_poll, at_once:
        request.topics[0].partitions = [FetchPartition(partition=index) for index in range(ELEMENTS_PER_LOT)]

    async with running_node(tmp_path) as node, await Wire.to(node) as first, await Wire.to(node) as second:
        await create_topic(first, "t", ELEMENTS_PER_LOT)
        elements = node.listener.memory.elements
        first.send(long_poll, 12)
        await until(lambda: bool(node.services.fetches.waiting))
        elements.capacity = 3 * elements.used
        second.send(at_once, 12)
        assert await second.is_closed_by_peer()
        assert any("send fewer at once" in line for line in warnings(caplog))
        assert elements.has_room("another host", elements.used)
        async with await Wire.to(node) as third:
            await third.ask(produce("t", batch_of(b"small requests still work")), 9)
            assert (await first.receive(long_poll, 12)).responses
            assert (await third.ask(at_once, 12)).responses
        assert elements.used == 0


@pytest.mark.slow
@pytest.mark.parametrize(("check_s", "burst_bytes"), [(0.05, 1 << 30), (3600, 0)], ids=["regular check", "burst"])
async def test_the_oldest_unread_responses_are_dropped_at_the_memory_limit(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch, check_s: float, burst_bytes: int
) -> None:
    monkeypatch.setattr("walrusmq.broker.server.listener.SOCKET_BUFFER_BYTES", 1 << 14)
    monkeypatch.setattr(listener, "IDLE_CHECK_S", check_s)
    monkeypatch.setattr(listener, "UNREAD_BURST_BYTES", burst_bytes)
    limit = 1 << 18

    async with running_node(tmp_path, max_buffered_bytes=limit) as node, await Wire.to(node) as wire:
        for n in range(300):
            await create_topic(wire, f"{n:0200}")
        deaf = []
        for _ in range(8):
            client = socket.socket()
            client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 12)
            client.connect(node.listen_address)
            client.sendall(wire.frame(MetadataRequest(topics=None), 9))
            deaf.append(client)
            port = f":{client.getsockname()[1]}"
            await until(lambda port=port: any(each.peer.endswith(port) for each in node.listener.connections))  # type: ignore[misc]
            await asyncio.sleep(0.01)
        await until(lambda: any("unread responses" in line for line in warnings(caplog)))

        def unsent_bytes() -> int:
            return sum(each.outgoing.unsent_bytes for each in node.listener.connections if each.outgoing.is_sending)

        await until(lambda: unsent_bytes() <= limit)  # the first were cut off while the last were still connecting
        kept = [connection for connection in node.listener.connections if connection.outgoing.is_sending]
        assert 0 < unsent_bytes() <= limit
        assert (await wire.ask(HELLO, 3)).error_code == 0
        ports = {connection.peer.rpartition(":")[2] for connection in kept}
        assert ports == {str(client.getsockname()[1]) for client in deaf[-len(kept) :]}
        for client in deaf:
            client.close()


async def test_log_lines_about_invalid_requests_are_rate_limited(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    clock = StoppedClock()
    async with running_node(tmp_path, clock=clock) as node:
        for _ in range(3 * listener.CLOSING_LINES_PER_S):
            async with await Wire.to(node) as wire:
                wire.writer.write(b"GET / HTTP/1.1\r\n\r\n")
                assert await wire.is_closed_by_peer()
        assert len(warnings(caplog)) == listener.CLOSING_LINES_PER_S
        clock.monotonic = lambda: 1002.0  # type: ignore[method-assign]
        async with await Wire.to(node) as wire:
            wire.writer.write(b"GET / HTTP/1.1\r\n\r\n")
            assert await wire.is_closed_by_peer()
        assert warnings(caplog)[-1].endswith(f"({2 * listener.CLOSING_LINES_PER_S} similar lines suppressed)")


async def test_a_memory_error_only_closes_its_own_connection(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(min_bytes: int) -> bytearray:
        raise MemoryError

    async with running_node(tmp_path) as node, await Wire.to(node) as wire, await Wire.to(node) as other:
        assert (await wire.ask(HELLO, 3)).error_code == 0
        monkeypatch.setattr(BufferPool, "borrow", lambda pool, min_bytes: refuse(min_bytes))
        wire.writer.write(struct.pack(">i", 5_000_000) + bytes(100_000))
        assert await wire.is_closed_by_peer()
        assert (await other.ask(HELLO, 3)).error_code == 0
        assert ["no memory" in line for line in warnings(caplog)] == [True]


async def test_buffers_are_released_when_clients_disconnect(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node:
        wires = [await Wire.to(node) for _ in range(20)]
        for wire in wires:
            wire.writer.write(struct.pack(">i", 5_000_000) + bytes(100_000))
        await until(lambda: sum(connection.is_mid_frame for connection in node.listener.connections) == 20)
        assert node.listener.memory.used_bytes > 0
        for wire in wires:
            wire.writer.close()
        await until(lambda: not node.listener.connections)
        assert node.listener.memory.used_bytes == 0


@pytest.mark.traceback
async def test_each_connection_is_flushed_once_and_a_failure_only_affects_its_own(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    sent: list[int] = []
    flush = ResponseWriter.flush

    def noted(outgoing: ResponseWriter) -> None:
        sent.append(id(outgoing))
        if outgoing is unlucky:
            raise RuntimeError("a defect")
        flush(outgoing)

    unlucky: ResponseWriter | None = None

    async with running_node(tmp_path) as node:
        wires = []
        for _ in range(8):
            wires.append(await Wire.to(node))
            assert (await wires[-1].ask(HELLO, 3)).error_code == 0
        unlucky = next(iter(node.listener.connections)).outgoing
        monkeypatch.setattr(ResponseWriter, "flush", noted)
        for wire in wires:
            wire.send(HELLO, 3)
        answers = await asyncio.gather(*(wire.receive(HELLO, 3) for wire in wires), return_exceptions=True)
        assert sorted(isinstance(answer, Exception) for answer in answers) == [False] * 7 + [True]
        assert len(sent) == len(set(sent)) == 8, "each connection once"
        for wire in wires:
            wire.writer.close()
    (told,) = [record for record in caplog.records if record.exc_info]
    assert "a defect" in str(told.exc_info)


@pytest.mark.parametrize("port", ["listen_address", "http_address"])
@pytest.mark.parametrize("iterations", range(6))
def test_a_connection_that_races_with_a_stop_is_closed(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, iterations: int, port: str
) -> None:
    async def scenario() -> None:
        async with contextlib.AsyncExitStack() as stack:
            node = await stack.enter_async_context(running_node(tmp_path))
            client = socket.create_connection(getattr(node, port))
            for _ in range(iterations):
                await asyncio.sleep(0)
            await stack.aclose()
            with client, contextlib.suppress(ConnectionResetError):
                client.settimeout(PATIENCE_S)
                assert client.recv(1) == b""

    asyncio.run(scenario())
    assert "transport creation" not in caplog.text
