"""Client connections: ordering, framing and limits."""

import asyncio
import contextlib
import errno
import itertools
import logging
import math
import os
import random
import socket
import struct
from pathlib import Path
from typing import Any

import pytest
from support.disks.crash_disk import CrashDisk
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node
from support.waiting import PATIENCE_S, until
from support.wire.reading import only_partition, read_all

from walrusmq.broker.server.handling import PRODUCE_KEY
from walrusmq.protocol.frames import FileRegion
from walrusmq.protocol.messages.api_versions import ApiVersionsRequest
from walrusmq.protocol.messages.fetch import FetchRequest
from walrusmq.runtime.system import system

HELLO = ApiVersionsRequest(client_software_name="test", client_software_version="1")


async def is_served(node: Any) -> bool:
    """Whether a healthy client gets its answer."""
    async with Wire(*await asyncio.open_connection(*node.listen_address)) as wire:
        return (await wire.ask(HELLO, 3)).error_code == 0


def warnings(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING]


async def test_pipelined_requests_are_answered_in_order(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        frames = [wire.frame(produce("t", batch_of(b"%d" % n)), 9) for n in range(50)]
        wire.writer.write(b"".join(frames))
        for n in range(50):
            answer = await wire.receive(produce("t", None), 9)
            assert answer.responses[0].partition_responses[0].base_offset == n


async def test_a_request_behind_a_waiting_fetch_is_answered_after_it(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        waiting = fetch("t", 0, max_wait_ms=300)
        wire.send(waiting, 12)
        wire.send(HELLO, 3)
        answer = await wire.receive(waiting, 12)
        assert answer.responses[0].partitions[0].records in (b"", None)
        assert (await wire.receive(HELLO, 3)).error_code == 0


async def test_behind_an_unsynced_produce_a_ready_response_waits_and_other_requests_do_not_begin(tmp_path):
    disk = CrashDisk(tmp_path)
    async with running_node(tmp_path, files=disk) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        await wire.ask(produce("t", batch_of(b"x")), 9)
        requests = [produce("t", batch_of(b"y")), produce("unknown", batch_of(b"z")), fetch("t", 0)]
        with disk.held("fdatasync"):
            wire.writer.write(b"".join(wire.frame(request, 9) for request in requests))
            await until(lambda: node.metrics.requests[PRODUCE_KEY] == 3)
        stored, refused, fetched = [only_partition(await wire.receive(request, 9)) for request in requests]
        assert (stored.error_code, refused.error_code, fetched.high_watermark) == (0, 3, 2)


@pytest.mark.usefixtures("unsliced")
@pytest.mark.parametrize(
    ("bursts", "gathers"),
    [([1, 1, 1], False), ([20, 1, 2, 1], False), ([5, 3, 4, 5], False), ([20, 20, 11], False), ([20, 10], True)],
)
async def test_requests_gather_only_if_their_producer_can_send_more(tmp_path, monkeypatch, bursts, gathers):
    monkeypatch.setattr("walrusmq.broker.server.connection.GATHER_S", 3600)
    request = produce("t", batch_of(b"x"))
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        (connection,) = node.listener.connections
        monkeypatch.setattr(node.listener, "slice_s", math.inf)
        monkeypatch.setattr("walrusmq.broker.server.listener.FIRST_S", math.inf)
        for count in bursts:
            assert not connection.muted_for_s
            wire.writer.write(b"".join(wire.frame(request, 9) for _ in range(count)))
            assert [only_partition(await wire.receive(request, 9)).error_code for _ in range(count)] == [0] * count
        assert bool(connection.muted_for_s) == gathers
        connection.unmute()
        assert only_partition(await wire.ask(request, 9)).base_offset == sum(bursts)


@pytest.mark.parametrize("depth", [1, 3])
async def test_the_nodes_own_work_does_not_wait_for_a_crowd_of_busy_connections(tmp_path, monkeypatch, depth):
    crowd = 100
    monkeypatch.setattr("walrusmq.broker.server.listener.READS_PER_CHECK", 4)
    async with running_node(tmp_path) as node, contextlib.AsyncExitStack() as stack:
        wires = [await stack.enter_async_context(await Wire.to(node)) for _ in range(crowd)]
        await create_topic(wires[-1], "t")
        request = produce("t", batch_of(b"x"))
        await wires[-1].ask(request, 9)

        counts = [node.metrics.requests[PRODUCE_KEY]]
        slicer = node.listener._slicer
        began_s = slicer.clock()
        monkeypatch.setattr(slicer, "clock", lambda: began_s + node.metrics.requests[PRODUCE_KEY] / 500)

        def own_work():
            counts.append(node.metrics.requests[PRODUCE_KEY])
            if counts[-1] < counts[0] + depth * crowd:
                slicer.schedule(own_work)

        for wire in wires:
            wire.writer.write(b"".join(wire.frame(request, 9) for _ in range(depth)))
        own_work()

        for wire in wires * depth:
            assert only_partition(await wire.receive(request, 9)).error_code == 0
        assert max(after - before for before, after in itertools.pairwise(counts)) < 0.7 * crowd


async def test_a_waiting_fetch_holds_up_no_other_connection(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as waiting, await Wire.to(node) as other:
        await create_topic(other, "t")
        waiting.send(fetch("t", 0, max_wait_ms=10_000), 12)
        assert (await other.ask(HELLO, 3)).error_code == 0
        await other.ask(produce("t", batch_of(b"x")), 9)
        answer = await waiting.receive(fetch("t", 0), 12)
        assert answer.responses[0].partitions[0].high_watermark == 1


async def test_frames_can_arrive_in_pieces_of_any_size(tmp_path: Path) -> None:
    chance = random.Random(7)
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        data = b"".join(
            wire.frame(produce("t", batch_of(os.urandom(chance.choice((1, 3000, 40_000))))), 9) for _ in range(30)
        )
        while data:
            size = chance.choice((1, 2, 3, 5, 1000, 70_000))
            wire.writer.write(data[:size])
            await wire.writer.drain()
            await asyncio.sleep(0)
            data = data[size:]
        for n in range(30):
            answer = await wire.receive(produce("t", None), 9)
            assert answer.responses[0].partition_responses[0].base_offset == n


@pytest.mark.parametrize("value_bytes", [100_000, 900_000, 1_500_000])
async def test_large_frames_of_several_clients_can_overlap(tmp_path: Path, value_bytes: int) -> None:
    """A large frame keeps the shared receive buffer, and no other client may write to it."""

    async with running_node(tmp_path) as node, await Wire.to(node) as one, await Wire.to(node) as other:
        await create_topic(one, "t", max_message_bytes="2000000")
        values = {one: b"1" * value_bytes, other: b"2" * value_bytes}
        frames = {wire: wire.frame(produce("t", batch_of(value)), 9) for wire, value in values.items()}
        for wire, frame in frames.items():
            wire.writer.write(frame[:50_000])
        await until(lambda: all(connection.is_mid_frame for connection in node.listener.connections))
        assert await is_served(node)
        for wire, frame in frames.items():
            wire.writer.write(frame[50_000:])
            assert only_partition(await wire.receive(produce("t", None), 9)).error_code == 0
        assert await read_all(one, "t") == list(enumerate(values.values()))
        assert node.listener.memory.used_bytes == 0


@pytest.mark.parametrize("socket_bytes", [32_768, 1 << 20])
@pytest.mark.parametrize("value_bytes", [70_000, 900_000, 5_000_000])
async def test_a_large_frame_and_a_small_one_after_it_arrive_with_any_socket_buffer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, socket_bytes: int, value_bytes: int
) -> None:
    """The low-water mark must never wait for more than the client will send, or may send."""
    monkeypatch.setattr("walrusmq.broker.server.listener.SOCKET_BUFFER_BYTES", socket_bytes)

    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", max_message_bytes="6000000")
        frame = wire.frame(produce("t", batch_of(bytes(value_bytes))), 9)
        wire.writer.write(frame[:100])
        await until(lambda: all(connection.is_mid_frame for connection in node.listener.connections))
        for piece in (frame[100:-1], frame[-1:]):
            wire.writer.write(piece)
            await wire.writer.drain()
            assert await is_served(node)
        assert only_partition(await wire.receive(produce("t", None), 9)).error_code == 0
        assert (await wire.ask(HELLO, 3)).error_code == 0
        wire.writer.write(frame[:100])
        wire.writer.close()
        await until(lambda: not node.listener.connections)


async def test_acks_0_gets_no_answer_and_an_error_closes_the_connection_after_earlier_answers(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        wire.send(produce("t", batch_of(b"x"), acks=0), 9)
        answer = await wire.ask(produce("t", batch_of(b"y")), 9)
        assert answer.responses[0].partition_responses[0].base_offset == 1
        wire.send(HELLO, 3)
        wire.send(produce("no-such-topic", batch_of(b"x"), acks=0), 9)
        assert (await wire.receive(HELLO, 3)).error_code == 0
        assert await wire.is_closed_by_peer()


@pytest.mark.parametrize(
    ("sent", "looks_like"),
    [
        (b"GET / HTTP/1.1\r\nHost: x\r\n\r\n", "HTTP"),
        (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + bytes(100), "TLS"),
        (struct.pack(">i", 2**31 - 1) + b"x" * 100, "2147483647 bytes"),
        (struct.pack(">i", -5), "-5 bytes"),
        (struct.pack(">i", 0), "0 bytes"),
        (struct.pack(">ihhih", 10, 999, 0, 1, -1), "999"),
        (struct.pack(">ihhihx", 11, 3, 999, 1, -1), "v999"),
        (struct.pack(">ihhih", 10, 0, 1, 1, -1), "Produce v1 isn't served here, only v3 to v13: update the client"),
    ],
)
async def test_an_invalid_frame_closes_the_connection_with_one_log_line(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, sent: bytes, looks_like: str
) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        caplog.set_level(logging.INFO, "walrusmq")
        caplog.clear()
        wire.writer.write(sent)
        assert await wire.is_closed_by_peer()
        assert len(caplog.records) == 1
        assert looks_like in warnings(caplog)[0]
        assert await is_served(node)


@pytest.mark.parametrize("first_bytes", [0, 2], ids=["whole", "its size in pieces"])
async def test_the_frame_limit_is_exact_however_a_frame_arrives(tmp_path, first_bytes):
    async with running_node(tmp_path, socket_request_max_bytes=4096) as node, await Wire.to(node) as wire:
        wire.client_id += "x" * (4 + 4096 - len(wire.frame(HELLO, 3)))
        assert (await wire.ask(HELLO, 3)).error_code == 0
        wire.client_id += "x"
        frame, (connection,) = wire.frame(HELLO, 3), node.listener.connections
        wire.writer.write(frame[:first_bytes])
        await until(lambda: connection.is_mid_frame or not first_bytes)
        wire.writer.write(frame[first_bytes : 4 if first_bytes else None])
        assert await wire.is_closed_by_peer()


async def test_an_oversized_frame_cannot_smuggle_in_a_request(tmp_path: Path) -> None:
    """A frame inside the payload of an oversized frame must not be executed."""

    async with running_node(tmp_path, socket_request_max_bytes=4096) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        hidden = wire.frame(produce("t", batch_of(b"smuggled")), 9)
        wire.writer.write(struct.pack(">i", 100_000) + hidden * 100)
        assert await wire.is_closed_by_peer()
        async with await Wire.to(node) as other:
            answer = await other.ask(fetch("t", 0), 12)
            assert answer.responses[0].partitions[0].high_watermark == 0


@pytest.mark.usefixtures("large_responses")
async def test_a_client_that_never_reads_is_paused_and_does_not_affect_others(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire, await Wire.to(node) as deaf:
        await create_topic(wire, "t")
        for _ in range(20):
            await wire.ask(produce("t", batch_of(bytes(900_000))), 9)
        asked = deaf.frame(fetch("t", 0, partition_max_bytes=1 << 24), 12)
        deaf.writer.transport.pause_reading()  # type: ignore[attr-defined]
        for _ in range(2000):
            deaf.writer.write(asked)
        await until(lambda: any(connection.outgoing.is_sending for connection in node.listener.connections))
        assert node.listener.memory.used_bytes < 8 << 20
        assert await is_served(node)
        await until(lambda: any(connection.outgoing.is_paused for connection in node.listener.connections))
        unsent = [part for connection in node.listener.connections for part in connection.outgoing.parts]
        (handle,) = {part.handle for part in unsent if type(part) is FileRegion}
        deaf.writer.transport.abort()
        await until(lambda: not handle.is_pinned)


async def test_a_frame_is_not_allocated_in_full_before_it_arrives(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node:
        wires = [await Wire.to(node) for _ in range(50)]
        for wire in wires:
            wire.writer.write(struct.pack(">ihh", 100_000_000, 0, 9))
        await until(lambda: sum(connection.is_mid_frame for connection in node.listener.connections) >= 50)
        assert node.listener.memory.used_bytes <= 50 << 20
        assert await is_served(node)
        for wire in wires:
            wire.writer.close()


async def test_an_incomplete_request_times_out(virtual_time, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async with running_node(tmp_path, connections_max_idle_ms=300) as node, await Wire.to(node) as slow:
        slow.writer.write(struct.pack(">i", 1000))

        async def drip() -> None:
            for _ in range(100):
                slow.writer.write(b"x")
                await asyncio.sleep(0.02)

        dripping = asyncio.create_task(drip())
        assert await slow.is_closed_by_peer()
        dripping.cancel()
        assert any("still incomplete" in line for line in warnings(caplog))


async def test_an_idle_connection_is_closed_without_a_warning(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async with running_node(tmp_path, connections_max_idle_ms=200) as node, await Wire.to(node) as wire:
        assert await wire.is_closed_by_peer()
        assert warnings(caplog) == []


async def test_connections_per_address_are_limited(tmp_path: Path) -> None:
    async with running_node(tmp_path, max_connections_per_ip=1) as node, await Wire.to(node) as first:
        await first.ask(HELLO, 3)
        async with await Wire.to(node) as refused:
            assert await refused.is_closed_by_peer()
        assert node.metrics.connections_refused == {"max.connections.per.ip": 1}


async def test_memory_for_partial_requests_is_limited_and_small_requests_still_work(tmp_path: Path) -> None:
    limit = 4 << 20
    async with running_node(tmp_path, max_buffered_bytes=limit) as node:
        hungry = [await Wire.to(node) for _ in range(8)]
        for wire in hungry:
            wire.writer.write(struct.pack(">i", 50_000_000) + bytes(4 << 20))
        await until(lambda: sum(not each._is_reading for each in node.listener.connections) == len(hungry))
        assert limit < node.listener.memory.used_bytes <= 4 * limit
        assert await is_served(node)
        for wire in hungry:
            wire.writer.close()


@pytest.mark.parametrize("limit", ["max_unanswered_requests", "max_unanswered_bytes"])
async def test_requests_beyond_the_unanswered_limit_wait(tmp_path: Path, limit: str) -> None:
    batches = [batch_of(b"%02d" % number) for number in range(20)]
    of_two = {"max_unanswered_requests": 2, "max_unanswered_bytes": len(batches[0]) * 2}[limit]
    disk = CrashDisk(tmp_path)
    async with running_node(tmp_path, files=disk, **{limit: of_two}) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        with disk.held("fdatasync"):
            for batch in batches:
                wire.send(produce("t", batch), 9)
            await until(lambda: bool(node.listener.memory.kept_bytes) and node.metrics.entries_appended == 2)
        for number in range(20):
            answer = await wire.receive(produce("t", None), 9)
            assert answer.responses[0].partition_responses[0].base_offset == number
        (connection,) = node.listener.connections
        assert (connection.outgoing.unanswered_bytes, node.listener.memory.used_bytes) == (0, 0)


async def test_a_long_request_gives_its_memory_back(tmp_path):
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await wire.ask(produce("unknown", batch_of(bytes(5_000_000))), 9)
        assert node.listener.memory.used_bytes == 0


async def test_the_node_survives_random_bytes(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    chance = random.Random(11)
    async with running_node(tmp_path) as node, await Wire.to(node) as healthy:
        for _ in range(200):
            async with await Wire.to(node) as wire:
                body = chance.randbytes(chance.randrange(8, 200))
                wire.writer.write(struct.pack(">i", len(body)) + body)
                assert await wire.is_closed_by_peer()
        assert (await healthy.ask(HELLO, 3)).error_code == 0
        assert await is_served(node)
    assert not any(record.exc_info for record in caplog.records)


async def test_a_client_that_leaves_while_its_fetch_waits_leaves_nothing_behind(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        async with await Wire.to(node) as leaver:
            leaver.send(fetch("t", 0, max_wait_ms=250_000), 12)
            await until(lambda: bool(node.services.fetches.waiting))
        await until(lambda: not node.services.fetches.waiting)


@pytest.mark.parametrize("in_flight", [1, 5])
async def test_a_reset_during_a_large_response_does_not_affect_other_clients(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, in_flight: int
) -> None:
    async def scenario() -> None:
        async with running_node(tmp_path) as node, await Wire.to(node) as wire:
            await create_topic(wire, "t")
            for _ in range(4):
                await wire.ask(produce("t", batch_of(os.urandom(500_000))), 9)
            for _ in range(10):
                leaving = socket.create_connection(node.listen_address)
                leaving.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                leaving.sendall(wire.frame(fetch("t", 0), 12) * in_flight)
                leaving.close()
                async with asyncio.timeout(PATIENCE_S):
                    assert await is_served(node)
            await until(lambda: len(node.listener.connections) == 1)

    with caplog.at_level(logging.INFO):
        await scenario()
    dropped = [record for record in caplog.records if "dropped the connection" in record.getMessage()]
    assert len(dropped) <= 10, "one line each"
    assert not any(record.exc_info for record in caplog.records)


@pytest.mark.parametrize(
    ("call", "record_bytes"),
    [("write", 10), ("write", 500_000), ("pread", 10), ("pread", 20_000), ("sendfile", 500_000)],
)
async def test_a_send_failure_only_closes_its_own_connection(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, call: str, record_bytes: int
) -> None:
    if call == "sendfile" and not system.has_sendfile:
        pytest.skip("no sendfile here")
    real = getattr(os, call)
    is_failing = False

    def fails(fd: int, *rest: Any) -> Any:
        if is_failing:
            raise OSError(errno.ENOBUFS, "it fails")
        return real(fd, *rest)

    async def scenario() -> None:
        nonlocal is_failing
        async with running_node(tmp_path) as node, await Wire.to(node) as wire, await Wire.to(node) as victim:
            await create_topic(wire, "t")
            await wire.ask(produce("t", batch_of(os.urandom(record_bytes))), 9)
            is_failing = True
            victim.writer.write(victim.frame(fetch("t", 0), 12) * 3)
            async with asyncio.timeout(PATIENCE_S):
                with contextlib.suppress(ConnectionResetError):
                    await victim.reader.read()
            is_failing = False
            assert (await wire.ask(HELLO, 3)).error_code == 0

    monkeypatch.setattr(os, call, fails)
    with caplog.at_level(logging.INFO):
        await scenario()
    assert sum("dropped the connection" in record.getMessage() for record in caplog.records) == 1
    assert not any(record.exc_info for record in caplog.records)


async def test_an_empty_fetch_is_answered_at_once(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        answer = await wire.ask(FetchRequest(max_wait_ms=60_000, min_bytes=1), 12)
        assert answer.responses == []
