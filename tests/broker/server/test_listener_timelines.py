"""Whom the listener disconnects and when, and how busy connections share the event loop."""

import asyncio

import pytest
from support.nodes.played_sockets import request, responses, settled, write

from walrusmq.broker.server import listener
from walrusmq.broker.server.listener import (
    ALONE_FOR_S,
    IDLE_SEARCH_S,
    MAX_ONE_RECORD_CONNECTIONS,
    READS_PER_CHECK,
    SHORT_MEMORY_TIMEOUT_S,
    TURN_S,
    UNREAD_CHECK_S,
)
from walrusmq.broker.server.refused_clients import USUAL_ATTEMPTS
from walrusmq.broker.server.request_memory import MIN_BUFFER_BYTES
from walrusmq.runtime.timing.time_slicer import FIRST_S


def ends_s(*clients):
    return [client.end and client.end[1] for client in clients]


def reasons(caplog):
    """The port of each client in the log, with the reason."""
    return [line.partition("192.0.2.1:")[2] for line in caplog.messages]


async def test_a_connection_is_closed_at_the_first_check_after_its_idle_time(port, caplog):
    port.limit(idle_ms=10_000)
    await port.listener.accept()
    silent, active, waiting, muted, unfinished, deaf = (port.connect() for _ in range(6))
    waiting.send(request(waits=True))
    muted.connection.mute(20.5)
    unfinished.send(request()[:5])
    deaf.stall(10)

    await asyncio.sleep(5.5)
    active.send(request())
    unfinished.send(b"\0")
    await asyncio.sleep(25)
    waiting.answer(0)
    await asyncio.sleep(20)

    assert ends_s(silent, active, waiting, muted, unfinished, deaf) == [11, 16, 41, 31, 11, 11]
    assert sorted(reasons(caplog)) == [
        "5: a request was still incomplete after 10000 ms",
        "6: it doesn't read its responses",
    ]


async def test_a_short_idle_time_is_checked_more_often(port):
    port.limit(idle_ms=1000)
    await port.listener.accept()
    client = port.connect()

    await asyncio.sleep(2)

    assert client.end == ("aborted", 1.25)


async def test_the_time_in_which_the_process_was_frozen_is_not_idle_time(port):
    port.limit(idle_ms=10_000)
    port.awake.start()
    port.time.block(50)
    await port.listener.accept()
    early, late = port.connect(), port.connect()
    await asyncio.sleep(4.5)
    late.send(request())

    port.time.block(100)
    newcomer = port.connect()
    await asyncio.sleep(30)

    assert ends_s(early, late, newcomer) == pytest.approx([160.5, 165, 165], abs=0.8)


async def test_a_client_that_has_left_behind_its_long_poll_is_dropped_unless_it_produces(port):
    await port.listener.accept()
    gone, producer, patient, reading = (port.connect() for _ in range(4))
    for client, behind in ((gone, request(1)), (producer, write(1)), (patient, request(1)), (reading, b"")):
        client.send(request(waits=True), behind)
        client.has_hung_up = client is not patient

    await asyncio.sleep(10)

    assert ends_s(gone, producer, patient, reading) == [3, None, None, None]


async def test_an_address_has_its_own_limit_and_regains_room_when_a_connection_ends(port, caplog):
    port.limit(connections_per_address=1, connections_by_address={"192.0.2.2": 2})
    first = [port.connect() for _ in range(1 + USUAL_ATTEMPTS)]
    second = [port.connect("192.0.2.2") for _ in range(3)]
    assert ends_s(*first, *second) == [None, 0, 0, 0, None, None, 0]

    first[0].abort()
    await settled()
    assert ends_s(port.connect(), port.connect("192.0.2.2")) == [None, 0]

    assert caplog.messages == ["refused the connection from 192.0.2.1:2: max.connections.per.ip is 1"]
    assert [(each.host, each.count) for each in port.listener.refused.find_lasting()] == [("192.0.2.1", 3)]
    assert port.metrics.connections_opened == 9


@pytest.mark.parametrize(
    ("limit", "why"),
    [
        ("connections", "max.connections is 5"),
        ("connections_for_files", "the open file limit (ulimit -n) allows only 5"),
    ],
)
async def test_silent_connections_make_room_first_and_then_those_that_are_idle_longest(port, caplog, limit, why):
    port.limit(**{limit: 5})
    newer, older, busy, silent, also_silent = clients = [port.connect() for _ in range(5)]
    busy.send(request(waits=True))
    for client in (older, newer):
        await asyncio.sleep(0.01)
        client.send(request())

    order = []
    for _ in range(5):
        clients.append(port.connect())
        clients[-1].send(request(waits=True))
        order += [client for client in clients if client.end and client not in order]

    assert order == [silent, also_silent, older, newer, clients[-1]]
    assert caplog.messages == [f"closed the idle connection from 192.0.2.1:4 to make room for a new one: {why}"]
    assert sum(port.metrics.connections_refused.values()) == 5


@pytest.mark.parametrize(
    "change",
    [lambda client: client.send(request()), lambda client: client.send(b"\0"), lambda client: client.abort()],
    ids=["a request", "half a request", "it has left"],
)
async def test_a_connection_that_was_idle_at_the_last_search_is_checked_again(port, change):
    port.limit(connections=3)
    first, second, third = clients = [port.connect() for _ in range(3)]
    for client in clients:
        client.send(request())
        await asyncio.sleep(0.01)
    port.connect().send(request(waits=True))

    change(second)
    await asyncio.sleep(0.01)
    port.limit(connections=1)
    port.connect()

    assert ends_s(first, third) == [0.03, 0.04]


async def test_a_full_listener_searches_for_idle_connections_only_now_and_then(port):
    port.limit(connections=1)
    client = port.connect()
    client.send(request(waits=True))
    newcomers = [port.connect()]
    client.answer(0)

    for _ in range(2):
        await asyncio.sleep(0.6 * IDLE_SEARCH_S)
        newcomers.append(port.connect())

    assert ends_s(client, *newcomers) == [0.12, 0, 0.06, None]


async def test_while_memory_is_short_the_stalled_senders_are_dropped_oldest_first_until_it_is_enough(port, caplog):
    port.limit(buffered_bytes=2 * MIN_BUFFER_BYTES)
    await port.listener.accept()
    idle, oldest = port.connect(), port.connect()
    await asyncio.sleep(2)
    later = [port.connect(), port.connect()]
    for client in (oldest, *later):
        client.send(request()[:5])

    await asyncio.sleep(20)

    assert ends_s(idle, oldest, *later) == [None, SHORT_MEMORY_TIMEOUT_S, None, None]
    assert reasons(caplog) == ["2: max.buffered.bytes (32768) is used up and its request has stalled"]
    assert all(client.is_reading for client in later)
    assert port.listener.memory.pool.pooled_bytes == 0, "unused buffers are freed"


@pytest.mark.parametrize(("more_bytes", "is_dropped"), [(1, True), (2, False)])
async def test_a_stalled_sender_stays_if_requests_that_wait_for_the_node_fill_the_memory(port, more_bytes, is_dropped):
    port.limit(buffered_bytes=2 * MIN_BUFFER_BYTES + more_bytes)
    await port.listener.accept()
    producer, stalled = port.connect(), port.connect()
    producer.send(request(waits=True), write(1, size=2 * MIN_BUFFER_BYTES))
    stalled.send(request()[:5])
    await asyncio.sleep(10.5)
    assert (stalled.end is not None, stalled.is_reading) == (is_dropped, False)

    producer.answer(0)
    await asyncio.sleep(1)
    assert stalled.is_reading != is_dropped


@pytest.mark.parametrize(
    ("sizes", "expected_s"),
    [
        ([500, 500], [None, None]),
        ([500, 501], [1, None]),
        ([1, 1, 999], [1, None, None]),
        ([1000, 1000], [1, None]),
        ([1000, 1000, 1], [UNREAD_CHECK_S, 1, None]),
    ],
)
async def test_the_oldest_unread_responses_are_dropped_and_sooner_after_a_burst(port, monkeypatch, sizes, expected_s):
    monkeypatch.setattr(listener, "UNREAD_BURST_BYTES", 1000)
    port.limit(buffered_bytes=1000)
    await port.listener.accept()
    healthy, clients = port.connect(), [port.connect() for _ in sizes]

    for client, size in zip(clients, sizes, strict=True):
        client.stall(size)
        await settled()
    await asyncio.sleep(10)

    assert ends_s(healthy, *clients) == [None, *expected_s]


async def test_each_burst_of_unread_responses_is_checked(port, monkeypatch):
    monkeypatch.setattr(listener, "UNREAD_BURST_BYTES", 0)
    port.limit(buffered_bytes=1000)
    clients = [port.connect() for _ in range(3)]

    for client in clients:
        client.stall(600)
        await asyncio.sleep(1)

    assert ends_s(*clients) == [1 + UNREAD_CHECK_S, 2 + UNREAD_CHECK_S, None]


async def test_one_response_may_exceed_the_whole_limit_while_its_client_keeps_reading(port):
    port.limit(buffered_bytes=1000)
    await port.listener.accept()
    reader, second, third = (port.connect() for _ in range(3))
    reader.stall(2000)
    await asyncio.sleep(0.5)
    second.stall(2000)

    for _ in range(3):
        await asyncio.sleep(4)
        reader.read(1)
    await asyncio.sleep(10)
    third.stall(1999 - 2)
    await asyncio.sleep(10)

    assert ends_s(reader, second, third) == [13 + SHORT_MEMORY_TIMEOUT_S, 1, 23 + SHORT_MEMORY_TIMEOUT_S]


async def test_a_listener_can_turn_everybody_away_for_a_while(port):
    old = port.connect()
    port.listener.reject_all(False)
    assert old.end is None

    port.listener.reject_all(True)
    refused = port.connect()
    port.listener.reject_all(False)
    new = port.connect()
    assert ends_s(old, refused, new) == [0, 0, None]

    port.listener.disconnect_all()
    assert new.has_hung_up


@pytest.mark.parametrize(("is_stuck", "stop_s"), [(False, 1), (True, 5)])
async def test_a_stop_waits_for_the_last_response_but_no_longer_than_its_grace(port, is_stuck, stop_s):
    port.connect().abort()
    await settled()
    idle, slow = port.connect(), port.connect()
    slow.send(request(1, waits=True), request(2))
    if not is_stuck:
        asyncio.get_running_loop().call_later(1, slow.answer, 1)

    await port.listener.stop(5)

    assert (port.time.elapsed_s, port.listener.connections) == (pytest.approx(stop_s, abs=0.001), set())
    assert (idle.end, slow.end) == (("closed", 0), ("aborted" if is_stuck else "closed", stop_s))
    assert slow.received == responses(1) * (not is_stuck)


async def test_a_stop_without_clients_takes_no_time(port):
    await port.listener.stop(5)

    assert port.time.elapsed_s == 0


async def test_responses_are_sent_at_once_only_while_one_client_is_busy(port):
    clients = [port.connect() for _ in range(3)]

    async def answered_at_once(*askers):
        await asyncio.sleep(2 * ALONE_FOR_S)
        for client in askers:
            client.received.clear()
            client.send(request())
        at_once = [bool(client.received) for client in askers]

        await settled()
        assert all(client.received == responses(0) for client in askers)
        return at_once

    assert await answered_at_once(clients[0]) == [True]
    assert await answered_at_once(*clients[:2]) == [True, False]
    assert await answered_at_once(*clients) == [True, False, False]
    assert await answered_at_once(clients[0]) == [False]
    assert await answered_at_once(clients[0]) == [True]


async def test_requests_queue_once_reading_has_held_the_event_loop_for_a_turn(port):
    clients = [port.connect() for _ in range(4 * READS_PER_CHECK)]
    port.handling_s = TURN_S / READS_PER_CHECK

    for number, client in enumerate(clients):
        client.send(request(number))
    assert len(port.order) == 2 * READS_PER_CHECK + 1

    counts = [len(port.order)]
    while counts[-1] < len(clients):
        await asyncio.sleep(0)
        counts.append(len(port.order))
    assert counts[1] - counts[0] in (READS_PER_CHECK, READS_PER_CHECK + 1), "a long queue gets a whole turn"
    assert port.order == list(range(len(clients)))

    await settled()
    clients[0].send(request())
    assert (len(port.order), port.listener.slice_s) == (len(clients) + 1, FIRST_S)


async def test_many_cheap_requests_in_one_iteration_do_not_queue(port):
    clients = [port.connect() for _ in range(3 * READS_PER_CHECK)]

    for _ in range(2):
        for client in clients:
            client.send(request())
        assert all(len(client.begun) == len(clients[0].begun) for client in clients)
        await asyncio.sleep(2 * TURN_S)


async def test_only_the_latest_connections_with_one_record_are_remembered(port):
    for number in range(MAX_ONE_RECORD_CONNECTIONS + 1):
        client = port.connect()
        client.connection.activity.only_topic = str(number)
        client.abort()
    await settled()

    assert port.listener.one_record_connections[0].topic == "1"
