"""How the clients share an event loop that is blocked or busy, and how long they then wait for a broker."""

import asyncio
import socket
from contextlib import asynccontextmanager
from itertools import pairwise

import pytest
from support.clients.offline import block, busy_loop, elapsed_s, in_client_time

from walrusmq.client import ConnectError
from walrusmq.client.network.client_clock import LATE_S, client_clock
from walrusmq.client.network.connection import Connection
from walrusmq.protocol.messages.api_versions import ApiVersionsRequest
from walrusmq.runtime.timing.awake_clock import PULSE_S

UNNOTICED_S = PULSE_S + LATE_S


class Client:
    def __init__(self):
        self.requests = []

    def start(self):
        clock = client_clock()
        clock.add(self)
        return clock

    def ask(self, duration_s):
        self.requests.append(asyncio.create_task(asyncio.sleep(duration_s)))

    def pending_work(self):
        return [request for request in self.requests if not request.done()]


@pytest.fixture
def client():
    return Client()


async def return_time(clock):
    await clock.catch_up()
    return elapsed_s()


@pytest.mark.parametrize(
    ("late_s", "is_behind", "has_stalled"),
    [(-0.01, False, False), (0.01, True, False), (0.49, True, False), (0.51, True, True)],
)
@in_client_time
async def test_the_blocks_of_one_turn_add_up_to_a_stall(client, late_s, is_behind, has_stalled):
    clock = client.start()
    for _ in range(4):
        clock.monotonic()
        block((UNNOTICED_S + late_s) / 4)
    assert (clock.is_behind, clock.has_stalled) == (is_behind, has_stalled)

    await clock.catch_up()
    assert (clock.is_behind, clock.has_stalled, clock.is_in_stall) == (False, False, has_stalled)

    await asyncio.sleep(0.03)
    assert not clock.is_behind


@in_client_time
async def test_the_blocks_of_separate_turns_dont_add_up(client):
    clock = client.start()
    for turn_s in [0.3, 0.3, *[0.5] * 10]:
        block(turn_s)
        assert (clock.is_behind, clock.has_stalled) == (True, False)
        await asyncio.sleep(0)


@pytest.mark.parametrize("short_blocks", [0, 5])
@in_client_time
async def test_a_stall_lasts_until_even_short_blocks_have_ceased(client, short_blocks):
    clock = client.start()
    block(1)
    for _ in range(short_blocks):
        await asyncio.sleep(0.05)
        block(0.1)

    await asyncio.sleep(0.11)
    assert clock.is_in_stall

    await asyncio.sleep(0.02)
    assert not clock.is_in_stall


@pytest.mark.parametrize(
    ("late_s", "request_s", "wait_s"),
    [(-0.1, 9, 0), (0.4, 0.01, 0.01), (0.4, 9, 0.042), (1, 0.01, 0.01), (1, 9, 0.102), (60, 9, 1)],
)
@in_client_time
async def test_callers_wait_for_due_requests_for_a_tenth_of_the_block(client, late_s, request_s, wait_s):
    clock = client.start()
    block(UNNOTICED_S + late_s)
    client.ask(request_s)

    times_s = await asyncio.gather(return_time(clock), return_time(clock))
    assert times_s == pytest.approx([UNNOTICED_S + late_s + wait_s] * 2)


@pytest.mark.parametrize("is_in_child", [False, True])
@in_client_time
async def test_after_a_stall_requests_get_through_between_any_two_callers(client, is_in_child):
    clock = client.start()
    calls = []

    async def handle(number):
        calls.append((number, client.pending_work()))
        block(0.2)
        client.ask(0.001)

    async def work(number):
        await clock.catch_up()
        await (asyncio.create_task(handle(number)) if is_in_child else handle(number))

    block(1)
    await asyncio.gather(*map(work, range(5)))
    assert calls == [(number, []) for number in range(5)]


@pytest.mark.parametrize("cancelled", [{0}, {1}, {0, 1}])
@in_client_time
async def test_a_cancelled_caller_holds_up_no_other(client, cancelled):
    clock = client.start()
    block(1)
    client.ask(0.05)
    callers = [asyncio.create_task(return_time(clock)) for _ in range(3)]

    await asyncio.sleep(0.01)
    for number in cancelled:
        callers[number].cancel()

    assert await callers[2] == 1.05
    assert {number for number, caller in enumerate(callers) if caller.cancelled()} == cancelled


@in_client_time
async def test_on_a_busy_loop_a_caller_waits_one_turn_and_may_then_work_for_a_moment(client):
    clock = client.start()
    client.ask(99)
    async with busy_loop(0.125):
        await asyncio.sleep(1)
        assert elapsed_s() + 0.125 == await return_time(clock)

        block(0.019)
        assert not clock.is_behind

        block(0.03)
        assert clock.is_behind


@in_client_time
async def test_a_caller_that_returns_before_the_late_pulse_may_work_for_a_moment_too(client):
    clock = client.start()
    async with busy_loop(0.3):
        await clock.catch_up()
        block(0.019)
        assert not clock.is_behind

        block(0.002)
        assert clock.is_behind


@pytest.mark.parametrize(("turn_s", "is_load"), [(0.125, True), (0.75, True), (1, True), (1.125, False)])
@in_client_time
async def test_callers_stop_queueing_if_other_tasks_cause_the_slow_turns(client, turn_s, is_load):
    clock = client.start()
    block(1)
    async with busy_loop(turn_s):
        times_s = await asyncio.gather(*(return_time(clock) for _ in range(4)))
        turns = [(later - earlier) / turn_s for earlier, later in pairwise([1, *times_s])]
        assert turns == ([6, 1, 0, 0] if is_load else [4, 4, 4, 4])

        await asyncio.sleep(20 * turn_s)
        assert clock.has_stalled != is_load


@pytest.mark.parametrize(
    ("turns_s", "is_load"), [([0.1, 0.1], False), ([0.1, 0, 0.1, 0, 0.1], True), ([0.1, 0.1, 2], True)]
)
@in_client_time
async def test_three_slow_turns_are_a_load_and_the_shortest_is_its_measure(client, turns_s, is_load):
    clock = client.start()
    block(1)
    caller = asyncio.create_task(clock.catch_up())
    for turn_s in [0, 0, *turns_s]:
        await asyncio.sleep(0)
        block(turn_s)

    await caller
    assert clock.is_in_stall != is_load


@pytest.mark.parametrize(
    ("calm_s", "block_s", "has_stalled"), [(0.13, 1.2, False), (0.13, 1.3, True), (0.15, 0.6, True)]
)
@in_client_time
async def test_a_load_is_no_part_of_a_stall_until_the_loop_has_been_calm(client, calm_s, block_s, has_stalled):
    clock = client.start()
    block(1)
    async with busy_loop(0.75):
        await clock.catch_up()

    await asyncio.sleep(calm_s)
    block(block_s)
    assert clock.has_stalled == has_stalled


@in_client_time
async def test_the_clock_neither_goes_back_nor_stops_if_a_test_sets_the_loops_time_back(client):
    clock = client.start()
    block(5)
    await asyncio.sleep(3)
    began_s, pulses = clock.monotonic(), clock.pulses

    block(-100)
    assert clock.monotonic() == pytest.approx(began_s)

    await asyncio.sleep(2 * PULSE_S + 0.01)
    assert (clock.monotonic(), clock.pulses) == (pytest.approx(began_s + 2 * PULSE_S + 0.01), pulses + 3)


@in_client_time
async def test_the_pulse_lasts_until_the_last_client_is_closed(client):
    other = Client()
    clock = client.start()
    other.start()
    for leaving, counted_s in [(client, UNNOTICED_S), (other, 9)]:
        clock.remove(leaving)
        began_s = clock.monotonic()
        block(9)
        assert clock.monotonic() - began_s == pytest.approx(counted_s)

    pulses = clock.pulses
    await asyncio.sleep(9)
    assert clock.pulses == pulses


@asynccontextmanager
async def silent_broker():
    """A connection that never gets an answer."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        connection = Connection("silent", "test")
        connected = socket.create_connection(server.getsockname())
        await asyncio.get_running_loop().create_connection(lambda: connection, sock=connected)
        try:
            yield connection
        finally:
            connection.close()


@pytest.mark.parametrize(
    ("event", "timeout_s"),
    [
        pytest.param(lambda connection: None, 10, id="nothing"),
        pytest.param(lambda connection: connection.send(ApiVersionsRequest(), 99), 10, id="a more patient request"),
        pytest.param(Connection.resume_writing, 15, id="progress"),
        pytest.param(lambda connection: connection._throttle(20), 35, id="a quota's pause"),
        pytest.param(Connection.pause_writing, None, id="unsent bytes"),
    ],
)
@in_client_time
async def test_a_brokers_silence_counts_in_real_time_once_the_request_has_left(client, event, timeout_s):
    client.start()
    async with silent_broker() as connection, busy_loop(0.5):
        answer = connection.send(ApiVersionsRequest(), 10)
        asyncio.get_running_loop().call_later(4.5, event, connection)
        await asyncio.wait([answer], timeout=50)

        if timeout_s is None:
            assert not answer.done()
        else:
            assert answer.exception().reason == ConnectError.TIMEOUT
            assert timeout_s + 1 < elapsed_s() < timeout_s + 5


@in_client_time
async def test_after_each_long_block_a_broker_gets_a_second_and_one_more_check(client):
    client.start()
    async with silent_broker() as connection:
        connection.send(ApiVersionsRequest(), 10)
        for _ in range(2):
            connection.resume_writing()
            block(10.25)
            await asyncio.sleep(1.4)
            assert connection.lost is None

        await asyncio.sleep(0.7)
        assert connection.lost.reason == ConnectError.TIMEOUT


@in_client_time
async def test_the_pulse_slows_down_again_after_a_block(client):
    clock = client.start()
    block(1)
    await asyncio.sleep(2.1)

    before = clock.pulses
    await asyncio.sleep(4 * PULSE_S)
    assert clock.pulses - before == 4
