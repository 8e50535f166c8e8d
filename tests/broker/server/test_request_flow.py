"""When a connection reads, what it keeps, and when each request begins, however the bytes arrive."""

import asyncio
import itertools
import mmap
import random
from types import SimpleNamespace

import pytest
from support.nodes.played_sockets import request, responses, settled, write
from support.seeds import seeds

from walrusmq.broker.server.client_activity import OneRecordConnection
from walrusmq.broker.server.client_socket import LINGER_S
from walrusmq.broker.server.connection import FLUSH_AT_PARTS, GATHER_S, MIN_FRAME_BYTES, PACKET_BYTES
from walrusmq.broker.server.handling import API_VERSIONS_KEY, PRODUCE_KEY
from walrusmq.broker.server.listener import OUTDATED_LINE_S
from walrusmq.broker.server.request_memory import (
    FIRST_BUFFER_BYTES,
    LARGEST_POOLED_BYTES,
    MAX_OTHER_REQUEST_BYTES,
    MIN_BUFFER_BYTES,
    RECEIVE_BUFFER_BYTES,
    SHORT_RECEIVE_BYTES,
)
from walrusmq.runtime.timing.time_slicer import SLICE_S

MIB = 1 << 20
CLOSED = "closed the connection from 192.0.2.1:1: "


@pytest.mark.parametrize("seed", seeds(12, 500))
async def test_requests_begin_as_early_as_the_rules_allow_and_are_answered_in_order(port, seed):
    chance = random.Random(seed)
    port.limit(unanswered_requests=4, unanswered_bytes=300)
    plan = [
        SimpleNamespace(
            key=chance.choice([PRODUCE_KEY] * 5 + [API_VERSIONS_KEY]),
            waits=chance.random() < 0.7,
            size=chance.choice([10, 10, 10, 100, 100, 200, 20_000]),
        )
        for _ in range(40)
    ]
    frames = [request(number, **vars(each)) for number, each in enumerate(plan)]
    stream = b"".join(frames)
    client, other = port.connect(), port.connect()
    sent_bytes = begun = 0

    def may_begin(number):
        unanswered = plan[min(client.waiting, default=number) : number]
        if sum(map(len, frames[: number + 1])) > sent_bytes:
            return False
        if len(unanswered) >= 4 or sum(each.size for each in unanswered if each.waits) >= 300:
            return False
        return not unanswered or all(each.key == PRODUCE_KEY for each in [*unanswered, plan[number]])

    while begun < len(plan) or client.waiting:
        if client.waiting and chance.random() < 0.4:
            client.answer(chance.choice(list(client.waiting)))
        else:
            piece = stream[sent_bytes : sent_bytes + chance.choice([1, 3, 4, 14, 14, 104, 500, 30_000])]
            sent_bytes += len(piece)
            client.send(piece)
        other.send(request(255, size=600))  # this overwrites the receive buffer
        await asyncio.sleep(0.1)

        assert all(map(may_begin, range(begun, len(client.begun))))
        begun = len(client.begun)
        assert begun == len(plan) or not may_begin(begun)
        assert client.received == responses(*range(min(client.waiting, default=begun)))
        assert client.connection.is_idle == (sum(map(len, client.begun)) == sent_bytes and not client.waiting)
        assert port.listener.memory.kept_bytes == client.connection.backlog_bytes
        assert client.is_reading == (not client.connection.backlog_bytes)

    assert client.begun == frames
    assert client.connection.activity.received_bytes == len(stream)
    assert port.metrics.bytes_received == len(stream) + sum(map(len, other.begun))
    assert (port.listener.memory.used_bytes, client.connection.outgoing.unanswered_bytes) == (0, 0)


@pytest.mark.parametrize("arrives", ["alone", "behind another", "byte by byte"])
@pytest.mark.parametrize(
    ("size", "problem"),
    [
        (MIN_FRAME_BYTES - 1, "a frame of 9 bytes is announced"),
        (MIN_FRAME_BYTES, None),
        (50, None),
        (51, "a frame of 51 bytes is announced, socket.request.max.bytes is 50"),
    ],
)
async def test_both_limits_of_a_frame_are_exact(port, caplog, arrives, size, problem):
    port.listener.max_frame_bytes = 50
    client = port.connect()
    frames = [request(1)] * (arrives == "behind another") + [request(2, size=size)]

    for piece in [bytes([byte]) for byte in frames[0]] if arrives == "byte by byte" else [b"".join(frames)]:
        client.send(piece)
    await asyncio.sleep(1)

    what = "not a valid frame" if len(frames) == 2 else "not a Kafka request"
    assert client.begun == (frames[:-1] if problem else frames)
    assert caplog.messages == ([f"{CLOSED}{what}: {problem}"] if problem else [])
    assert port.metrics.connections_refused == ({"bad_request": 1} if problem else {})
    assert client.end == (problem and ("closed", LINGER_S if len(frames) == 2 else 0))


@pytest.mark.parametrize(
    ("key", "excess", "is_served"), [(API_VERSIONS_KEY, 0, True), (API_VERSIONS_KEY, 1, False), (PRODUCE_KEY, 1, True)]
)
async def test_only_a_produce_request_may_be_very_large(port, key, excess, is_served):
    client = port.connect()

    client.send(request(key=key, size=MAX_OTHER_REQUEST_BYTES - 4 + excess))

    assert (len(client.begun), client.end is None) == (is_served, is_served)
    assert bool(client.unread) != is_served, "it is refused early"


async def test_the_buffer_of_a_frame_grows_only_when_it_is_full(port):
    client = port.connect(is_encrypted=True)
    frame = write(1, size=6 * MIB)
    sent_bytes, used = 0, []

    for end in (3, 4, MIB - 1, MIB, 2 * MIB - 1, 2 * MIB, 4 * MIB, len(frame) - 1, len(frame)):
        client.send(frame[sent_bytes:end])
        sent_bytes = end
        used.append(port.listener.memory.used_bytes)

    assert used == [MIN_BUFFER_BYTES, MIB, MIB, 2 * MIB, 2 * MIB, 4 * MIB, len(frame), len(frame), 0]
    assert client.begun == [frame]


@pytest.mark.parametrize(("excess", "keeps_it"), [(0, True), (1, False)])
async def test_a_frame_that_is_too_large_for_the_pool_skips_the_fast_path(port, excess, keeps_it):
    client = port.connect()
    client.connection.fast_path = SimpleNamespace()

    client.send(write(size=LARGEST_POOLED_BYTES - 4 + excess))

    assert (client.connection.fast_path is not None) == keeps_it


@pytest.mark.parametrize("is_encrypted", [False, True])
async def test_the_node_is_woken_once_for_the_rest_of_a_large_frame(port, is_encrypted):
    client = port.connect(is_encrypted=is_encrypted)
    marks = []

    for missing in (PACKET_BYTES, PACKET_BYTES + 1, FIRST_BUFFER_BYTES + 1):
        frame = request(size=96 + missing)
        for piece in (frame[:100], frame[100:]):
            client.send(piece)
            marks.append((client.low_water, getattr(client, "expected_bytes", None)))

    if is_encrypted:
        assert marks == [(1, size) for size in (PACKET_BYTES, 0, PACKET_BYTES + 1, 0, FIRST_BUFFER_BYTES, 0)]
    else:
        assert marks[:5] == [(size, None) for size in (1, 1, PACKET_BYTES + 1, 1, FIRST_BUFFER_BYTES)]


async def test_while_memory_is_short_only_unfinished_frames_wait_and_little_is_read_at_once(port):
    port.limit(buffered_bytes=MIB)
    first, second, small = port.connect(), port.connect(), port.connect()
    frame = write(size=MIB - 4)

    first.send(frame[:100])
    assert (first.is_reading, len(small.connection.get_buffer(-1))) == (True, RECEIVE_BUFFER_BYTES)

    second.send(frame[:100])
    second.send(frame[100:])
    small.send(request(1))
    assert (second.begun, small.received) == ([], responses(1))
    assert len(small.connection.get_buffer(-1)) == SHORT_RECEIVE_BYTES

    first.abort()
    await settled()
    assert second.begun == [frame]
    assert len(small.connection.get_buffer(-1)) == RECEIVE_BUFFER_BYTES


async def test_a_frame_stops_growing_once_memory_is_short(port):
    port.limit(buffered_bytes=MIB)
    client = port.connect()
    frame = write(size=3 * MIB)

    client.send(frame[:100])
    client.send(frame[100:])

    assert (port.listener.memory.used_bytes, len(client.unread)) == (2 * MIB, len(frame) - MIB)


async def test_no_request_begins_while_the_client_reads_no_responses(port):
    client = port.connect()
    client.stall(10)

    client.send(request(1))
    client.read(9)
    await settled()
    assert (port.order, client.is_reading, client.connection.is_idle) == ([0], False, False)

    client.read()
    await settled()
    assert (client.received, client.is_reading) == (bytes(10) + responses(1), True)


async def test_the_responses_to_a_long_burst_are_sent_in_lots(port):
    client = port.connect()

    client.send(request(1) * (2 * FLUSH_AT_PARTS + 1))
    await settled()

    assert client.calls == [("write", len(responses(1)) * count) for count in (FLUSH_AT_PARTS, FLUSH_AT_PARTS, 1)]


async def test_a_burst_gives_way_after_its_slice_and_later_bursts_queue_behind_it(port):
    port.handling_s = 0.0002
    first, second, single = port.connect(), port.connect(), port.connect()

    first.send(request(1) * 30)
    second.send(request(2) * 30)
    single.send(request(3))
    assert port.order == [1, 1, 1, 1, 3]
    assert first.received == responses(1, 1, 1, 1)

    await asyncio.sleep(1)
    turns_s = [len(list(turn)) * port.handling_s for _, turn in itertools.groupby(port.order[5:])]
    assert turns_s[0] == pytest.approx(SLICE_S / 2, abs=3.5 * port.handling_s), "they share a slice"
    assert max(turns_s) <= SLICE_S
    assert (first.received, second.received) == (responses(1) * 30, responses(2) * 30)

    second.send(request(4) * 3)
    assert port.order[-3:] == [4, 4, 4], "nobody waits any more"


@pytest.mark.parametrize(
    ("most", "burst", "gathers"),
    [
        (6, [write(n) for n in range(3)], True),
        (5, [write(n) for n in range(3)], False),
        (6, [write(n) for n in range(2)], False),
        (6, [write(0), write(1), write(2, size=PACKET_BYTES - 33)], True),
        (6, [write(0), write(1), write(2, size=PACKET_BYTES - 32)], False),
        (6, [*(write(n) for n in range(3)), write(3)[:5]], False),
        (6, [*(write(n) for n in range(3)), request(3)], False),
    ],
    ids=["half", "over half", "too few", "small", "a whole packet", "half a frame", "a backlog"],
)
async def test_reading_pauses_for_a_moment_if_a_busy_producer_can_send_more(port, most, burst, gathers):
    client = port.connect()
    client.send(*map(write, range(most)))
    for number in range(most):
        client.answer(number)
    await settled()

    client.send(*burst)

    assert client.connection.muted_for_s == pytest.approx(GATHER_S * gathers)


async def test_a_muted_client_gets_its_responses_but_begins_nothing_until_the_pause_is_over(port):
    client = port.connect()
    client.send(request(1, waits=True), request(2))
    client.connection.mute(1)
    client.connection.mute(2)
    client.answer(1)

    await asyncio.sleep(1.5)
    assert (client.received, client.connection.muted_for_s) == (responses(1), 0.5)

    await asyncio.sleep(0.6)
    assert (client.received, client.is_reading) == (responses(1, 2), True)


@pytest.mark.parametrize(
    ("frames", "waiting_bytes", "is_producing"),
    [
        ([], 0, False),
        ([write(1)], 0, True),
        ([write(1), request(2)], 14, True),
        ([request(1, waits=True)], 0, False),
        ([request(1, waits=True), request(2), write(3)], 0, False),
        ([request(1, waits=True), write(2)], 0, True),
    ],
)
async def test_a_connection_says_what_waits_for_the_node(port, frames, waiting_bytes, is_producing):
    client = port.connect()

    client.send(*frames)

    assert (client.connection.waiting_bytes(), client.connection.is_producing) == (waiting_bytes, is_producing)


@pytest.mark.parametrize(
    ("cause", "waiting_bytes"),
    [
        (lambda connection: None, 15),
        (lambda connection: connection.mute(GATHER_S / 2), 15),
        (lambda connection: connection.mute(2 * GATHER_S), 0),
        (lambda connection: connection.pause_writing(), 0),
        (lambda connection: connection.close_in_order(None), 0),
        (lambda connection: connection.abort(), 0),
    ],
    ids=["the node", "gathering", "its quota", "unread responses", "closing", "closed"],
)
async def test_bytes_in_the_socket_wait_for_the_node_unless_the_client_causes_the_wait(port, cause, waiting_bytes):
    client = port.connect()
    client.send(write(1), request(2))
    client.send(b"\0")

    cause(client.connection)

    assert client.connection.waiting_bytes() == waiting_bytes


async def test_the_start_of_a_large_frame_does_not_wait_for_the_node(port):
    client = port.connect()
    frame = write(size=200_000)

    client.send(frame[:100])
    client.send(frame[100:-1])

    assert (len(client.unread), client.connection.waiting_bytes()) == (len(frame) - 101, 0)


@pytest.mark.parametrize("is_waiting_already", [False, True])
async def test_a_long_poll_hears_once_of_a_request_behind_it(port, is_waiting_already):
    client, heard = port.connect(), []
    behind = request(2, waits=True), request(3)
    client.send(request(1, waits=True), *behind * is_waiting_already)

    client.connection.on_next_request(lambda: heard.append(len(client.begun)))
    assert heard == []

    await settled()
    assert heard == [1] * is_waiting_already

    client.send(*behind * (not is_waiting_already))
    await settled()
    client.answer(1)
    await settled()
    assert heard == [1]


async def test_a_lost_connection_tells_everybody_and_keeps_nothing(port):
    client, heard = port.connect(), []
    connection = client.connection
    client.send(request(1, waits=True), request(2))
    connection.mute(60)
    connection.fast_path = SimpleNamespace()
    connection.when_lost = lambda: heard.append("lost")
    connection.when_closed(lambda: heard.append("replaced"))
    connection.when_closed(lambda: heard.append("closed"))

    client.abort()
    await settled()
    connection.when_closed(lambda: heard.append("late"))
    connection.mute(60)
    client.answer(1)

    assert (heard, port.closed, port.order) == (["lost", "closed", "late"], [connection], [1])
    assert (connection.context, connection.fast_path, connection.muted_for_s) == (None, None, 0)
    assert (connection.is_closing, connection.is_idle, client.is_reading) == (True, True, False)
    assert not connection.is_abandoned


async def test_a_refusal_reads_nothing_more_and_closes_a_while_after_the_earlier_responses(port):
    client = port.connect()
    client.send(write(1), write(2), write(3), request(4))

    client.connection.refuse("a bad batch", client.waiting[2])
    client.answer(3)
    await asyncio.sleep(1)
    assert (client.received, client.end) == (b"", None)

    client.answer(1)
    assert (client.received, client.connection.is_closing) == (responses(1), True)

    await asyncio.sleep(1)
    assert (client.received, client.end, port.order) == (responses(1), ("closed", 1 + LINGER_S), [1, 2, 3])


async def test_an_outdated_client_is_listed_at_once_and_logged_now_and_then(port, caplog):
    port.connect().connection.refuse("nonsense")
    for pause_s in (OUTDATED_LINE_S - 1, 1, 0):
        port.connect().connection.refuse_version("too old")
        await asyncio.sleep(pause_s)

    assert [(each.why, each.count) for each in port.listener.refused.find_lasting()] == [("too old", 3)]
    assert [line.partition("192.0.2.1:")[2] for line in caplog.messages] == ["1: nonsense", "2: too old", "4: too old"]
    assert all(client.end[0] == "closed" for client in port.sockets.values())


async def test_a_dropped_connection_is_logged_once_and_sends_nothing_more(port, caplog):
    caplog.set_level("INFO")
    client = port.connect()

    for _ in range(2):
        client.connection.drop("a disk failed")
    client.connection.outgoing.add([b"a", b"b"])
    client.connection.outgoing.flush()

    assert caplog.messages == ["dropped the connection from 192.0.2.1:1: a disk failed"]
    assert (client.end, client.received, client.connection.is_closing) == (("aborted", 0), b"", True)


async def test_a_login_lifts_the_limits_and_drops_what_was_checked_for_the_earlier_user(port):
    connection = port.connect().connection
    usual = connection.min_frame_bytes, connection.max_frame_bytes
    connection.min_frame_bytes, connection.max_frame_bytes = 1, 100
    connection.context = connection.fast_path = SimpleNamespace()

    connection.admit("User:ada")

    assert (connection.principal, connection.context, connection.fast_path) == ("User:ada", None, None)
    assert (connection.min_frame_bytes, connection.max_frame_bytes) == usual


async def test_a_closed_connection_is_remembered_only_if_it_has_written_one_record(port):
    brief, other = port.connect("::ffff:192.0.2.7"), port.connect()
    brief.connection.activity.only_topic = "t"

    brief.abort()
    other.abort()
    await settled()

    opened_at = pytest.approx(port.listener.clock.monotonic(), abs=0.001)
    remembered = OneRecordConnection(opened_at, "User:ANONYMOUS", "192.0.2.7", "", "t", "")
    assert list(port.listener.one_record_connections) == [remembered]
    assert (brief.connection.peer_port, brief.connection.local_host) == (1, "192.0.2.100")


@pytest.mark.parametrize("first", [request(1, waits=True), write(1)], ids=["a long poll", "a write"])
async def test_a_request_that_arrives_alone_waits_for_the_one_before_it(port, first):
    client = port.connect()

    client.send(first)
    client.send(request(2))

    assert (port.order, client.connection.outgoing.is_exclusive) == ([1], first != write(1))


async def test_a_backlog_is_safe_from_the_next_read_and_is_copied_again_only_once_it_has_shrunk(port):
    client, other = port.connect(), port.connect()
    frames = [request(number, waits=True, size=RECEIVE_BUFFER_BYTES // 16 - 4) for number in range(16)]
    client.send(*frames)
    other.send(request(255, size=RECEIVE_BUFFER_BYTES - 4))

    held = []
    for number in range(4):
        held.append(len(client.connection._backlog.obj) // len(frames[0]))
        client.answer(number)
        await settled()

    assert (held, client.begun == frames[:5]) == ([15, 15, 13, 13], True)


async def test_a_request_that_is_too_large_for_the_pool_waits_without_a_copy(port):
    client, frame = port.connect(), write(2, size=LARGEST_POOLED_BYTES - 3)
    client.send(request(1, waits=True), frame)
    assert isinstance(client.connection._backlog.obj, mmap.mmap)

    client.answer(1)
    await settled()
    assert client.begun[1] == frame


@pytest.mark.parametrize(
    ("has_logged_in", "count", "is_cut_off"), [(False, 2, False), (False, 3, True), (True, 3, False)]
)
async def test_before_its_login_a_client_may_queue_twice_the_frame_limit(port, has_logged_in, count, is_cut_off):
    client = port.connect()
    client.connection.login = SimpleNamespace(has_logged_in=has_logged_in, end=lambda: None)
    client.connection.max_frame_bytes = len(request())

    client.send(request(waits=True), request() * count)

    assert (client.end is not None) == is_cut_off


@pytest.mark.parametrize("is_closing", [False, True])
async def test_reading_resumes_after_a_pause_unless_the_connection_is_closing(port, is_closing):
    client = port.connect()
    client.send(write(1))
    client.connection.mute(1)
    if is_closing:
        client.connection.close_in_order(None)

    client.send(write(2))
    await asyncio.sleep(2)

    assert (port.order, client.is_reading) == (([1], False) if is_closing else ([1, 2], True))


async def test_a_new_connection_assumes_nothing_about_its_client(port):
    connection = port.connect().connection

    assert not any([connection.is_from_gateway, connection.is_librdkafka, connection.stalls_at_new_leader])
    assert (connection.stalled_commit_s, connection.refused_shards, connection.software_version) == (None, {}, "")
