"""The writer sends each byte once, in order and in few calls, and never bypasses an encrypted transport."""

import errno
import math
import random

import pytest
from support.nodes.embedded import create_topic, fetch, running_node
from support.nodes.played_sockets import PlayedFile, request, responses, settled, write
from support.nodes.tls import tls_wire, trusting
from support.seeds import seeds
from support.waiting import until
from support.wire.producing import put
from support.wire.reading import found_in, only_partition

from walrusmq.broker.server import response_writer
from walrusmq.broker.server.response_writer import (
    COPIED_REGION_BYTES,
    JOINED_BYTES,
    PIECE_BYTES,
    REFILL_BYTES,
    TOKEN_BYTES,
    Slot,
)
from walrusmq.certificates import make_certificates
from walrusmq.protocol.frames import FileRegion
from walrusmq.runtime.system import system


@pytest.mark.usefixtures("large_responses")
async def test_responses_and_file_regions_go_through_tls_as_fast_as_the_client_reads(tmp_path):
    made = make_certificates(tmp_path / "tls")
    chance = random.Random(1)
    values = [chance.randbytes(size) for size in [900_000] * 30 + [10]]
    async with (
        running_node(tmp_path / "data", fsync="never", listeners="SSL://127.0.0.1:0", **made.settings()) as node,
        await tls_wire(node.addresses["SSL"], trusting(made)) as wire,
    ):
        await create_topic(wire, "t")
        (connection,) = node.listener.connections
        for value in values:
            await put(wire, value)
        assert found_in(only_partition(await wire.ask(fetch("t", 30), 12))) == [(30, values[30])]

        everything = fetch("t", 0, partition_max_bytes=1 << 26)
        wire.writer.transport.pause_reading()
        wire.send(everything, 12)
        await until(lambda: connection.outgoing.is_paused)
        assert connection.outgoing.unsent_bytes < JOINED_BYTES
        wire.writer.transport.resume_reading()
        assert found_in(only_partition(await wire.receive(everything, 12))) == list(enumerate(values))

        long_body, sent_bytes = b"".join(values), node.metrics.bytes_sent
        connection.outgoing.add([len(long_body).to_bytes(4) + long_body])
        connection.outgoing.flush()
        assert node.metrics.bytes_sent - sent_bytes < len(long_body) / 4, "it is encrypted in several loop iterations"
        assert await wire.receive_frame() == long_body


@pytest.mark.parametrize("way", ["sendfile", "copied", "encrypted"])
@pytest.mark.parametrize("seed", seeds(3, 100))
async def test_a_client_gets_every_byte_once_and_in_order_however_it_reads(port, monkeypatch, way, seed):
    monkeypatch.setattr(system, "has_sendfile", way != "copied")
    chance = random.Random(seed)
    client, file = port.connect(is_encrypted=way == "encrypted"), PlayedFile(chance.randbytes(400_000))
    outgoing, expected = client.connection.outgoing, b""
    client.room = 0

    for _ in range(25):
        parts = []
        for _ in range(chance.randint(1, 3)):
            position, size = chance.randrange(1000), chance.choice([1, 100, COPIED_REGION_BYTES + 1, REFILL_BYTES + 1])
            expected += file.content[position : position + size]
            parts.append(file.region(position, size) if chance.random() < 0.5 else expected[-size:])
        outgoing.add(parts)
        outgoing.flush()
        client.read(chance.choice([0, 1, 5000, 300_000]))
        await settled()

        in_files = sum(len(part) for part in outgoing.parts if type(part) is FileRegion)
        assert len(client.received) + outgoing.unsent_bytes + in_files == len(expected)
        assert outgoing.is_sending == (len(client.received) < len(expected))
        assert not (outgoing.is_sending and client.room), "the socket could take more"

    client.read()
    await settled()
    assert (client.received == expected, file.pins, file.has_failed) == (True, 0, False)
    assert outgoing.sent_bytes == port.metrics.bytes_sent == len(expected)
    assert client.write_limits == (way == "encrypted", 0)


@pytest.mark.parametrize(
    ("is_encrypted", "room", "sizes", "calls"),
    [
        (False, math.inf, [1, -COPIED_REGION_BYTES, 1], [("write", COPIED_REGION_BYTES + 2)]),
        (False, math.inf, [1, -40_000, 1], [("write", 1), ("sendfile", 40_000), ("write", 1)]),
        (False, math.inf, [-COPIED_REGION_BYTES] * 5, [("write", REFILL_BYTES), ("write", COPIED_REGION_BYTES)]),
        (False, math.inf, [JOINED_BYTES - PIECE_BYTES, 1], [("write", JOINED_BYTES - PIECE_BYTES), ("write", 1)]),
        (False, math.inf, [REFILL_BYTES + 1, 1], [("write", REFILL_BYTES + 2)]),
        (False, 10, [-40_000], [("sendfile", 10), ("transport", TOKEN_BYTES)]),
        (False, 10, [30], [("write", 10), ("transport", 20)]),
        (True, math.inf, [REFILL_BYTES, 1], [("transport", REFILL_BYTES + 1)]),
        (True, math.inf, [REFILL_BYTES + 1, 1], [("transport", REFILL_BYTES), ("transport", 2)]),
        (True, 10, [-300_000], [("transport", REFILL_BYTES)]),
    ],
)
async def test_small_pieces_are_joined_and_little_is_copied_at_a_time(port, is_encrypted, room, sizes, calls):
    """A negative size stands for a file region."""
    client, file = port.connect(is_encrypted=is_encrypted), PlayedFile(bytes(300_000))
    client.room = room

    client.connection.outgoing.add([bytes(size) if size > 0 else file.region(0, -size) for size in sizes])
    client.connection.outgoing.flush()

    assert client.calls == calls


@pytest.mark.parametrize("is_region", [False, True])
async def test_a_large_response_is_sent_over_several_iterations_and_holds_back_the_next_request(
    port, monkeypatch, is_region
):
    monkeypatch.setattr(response_writer, "MAX_SENT_PER_ITERATION_BYTES", 2 * JOINED_BYTES)
    client, piece = port.connect(), bytes(JOINED_BYTES)
    client.send(request(waits=True), request(1))

    client.answer(0, *[PlayedFile(piece * 3).region(0, 3 * len(piece))] if is_region else [piece] * 3)
    assert (len(client.received), port.order) == (2 * JOINED_BYTES, [0])

    await settled()
    assert client.received == piece * 3 + responses(1)


@pytest.mark.parametrize("size", [10, 100_000])
@pytest.mark.parametrize(
    ("socket_error", "file_error", "content", "logged"),
    [
        (BrokenPipeError(), None, bytes(100_000), None),
        (OSError("no buffers"), None, bytes(100_000), "sending failed: no buffers"),
        (None, OSError(errno.EIO, "bad sector"), b"", f"a log file couldn't be read: [Errno {errno.EIO}] bad sector"),
        (None, None, b"short", "a log file ended before its region did"),
    ],
    ids=["the client has left", "the socket fails", "the disk fails", "the file is short"],
)
async def test_a_failed_send_ends_the_connection_and_blames_the_file_only_if_that_failed(
    port, caplog, size, socket_error, file_error, content, logged
):
    caplog.set_level("INFO")
    client, file = port.connect(), PlayedFile(content)
    client.error, file.error = socket_error, file_error

    client.connection.outgoing.add([file.region(0, size), b"more"])
    client.connection.outgoing.flush()
    await settled()

    assert (client.end, file.has_failed, file.pins) == (("aborted", 0), socket_error is None, 0)
    assert [line.partition(": ")[2] for line in caplog.messages] == ([logged] if logged else [])
    assert b"more" not in client.received


async def test_a_lost_connection_releases_the_files_of_all_its_responses(port):
    client, file = port.connect(), PlayedFile(bytes(100_000))
    client.room = 0
    client.send(write(1), write(2), write(3))
    client.answer(1, file.region(0, 100_000))
    client.answer(3, file.region(0, 10))

    client.abort()
    await settled()
    client.answer(2, file.region(0, 10))

    assert (file.pins, client.connection.outgoing.unsent_bytes) == (0, 0)
    assert not client.connection.outgoing.has_unanswered


async def test_produce_requests_follow_one_that_is_held_or_has_appended_its_batches(port):
    client = port.connect()
    outgoing, held = client.connection.outgoing, Slot(7)
    client.send(request(1, waits=True), write(2))

    outgoing.let_produce_follow()
    await settled()
    assert port.order == [1, 2]

    client.answer(1)
    client.answer(2)
    await settled()
    assert (outgoing.is_exclusive, outgoing.is_produce_only) == (False, False)

    outgoing.hold(held)
    client.send(write(3), request(4))
    assert (port.order, outgoing.unanswered_bytes) == ([1, 2, 3], 17)
