"""While a quota pauses a connection, none of its requests begins, and it isn't taken for idle."""

import math

import pytest
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node
from support.timing.clocks import StoppedClock
from support.timing.rounds import Rounds
from support.waiting import until

from walrusmq import Acl, Admin
from walrusmq.broker.server import listener
from walrusmq.broker.server.handling import PRODUCE_KEY
from walrusmq.protocol.messages.metadata import MetadataRequest

RATE = 200
#: At that rate, it earns a pause of minutes.
LARGE_BATCH = batch_of(bytes(50_000))
LARGE = produce("t", LARGE_BATCH)
SMALL = produce("t", batch_of(b"x"))
METADATA = MetadataRequest(topics=[])


@pytest.fixture
async def node(tmp_path):
    async with running_node(tmp_path, authorizer="standard", super_users="User:ANONYMOUS") as node:
        yield node


@pytest.fixture
async def wire(node):
    async with await Wire.to(node) as wire:
        await create_topic(wire, "t")
        await limit(node, RATE)
        yield wire


async def limit(node, rate):
    async with Admin(node.bootstrap_servers) as admin:
        await admin.alter_quotas({"producer_byte_rate": rate}, client_id="test")


def connection_of(node):
    (connection,) = (each for each in node.listener.connections if each.client_id == "test")
    return connection


def send_at_once(wire, *requests):
    wire.writer.write(b"".join(wire.frame(request, 9) for request in requests))


async def begun_writes(node):
    """Count the Produce requests, once the node has served another client for long enough to have read them all."""
    async with await Wire.to(node) as other:
        other.client_id = "other"
        for _ in range(5):
            await other.ask(METADATA, 9)
    return node.metrics.requests[PRODUCE_KEY]


@pytest.mark.usefixtures("unsliced")
@pytest.mark.parametrize("acks", [0, -1])
async def test_a_request_that_came_with_the_one_over_the_quota_waits_for_the_end_of_the_pause(
    node, wire, monkeypatch, acks
):
    monkeypatch.setattr(node.listener, "slice_s", math.inf)
    send_at_once(wire, produce("t", LARGE_BATCH, acks=acks), SMALL)
    await until(lambda: connection_of(node).muted_for_s)
    assert await begun_writes(node) == 1

    await limit(node, None)
    await until(lambda: node.led.get("t", 0).log_end_offset == 2)


async def test_reading_stays_paused_if_the_last_of_the_waiting_requests_exceeds_the_quota(node, wire):
    waiting = fetch("t", 0, max_wait_ms=1)
    send_at_once(wire, waiting, LARGE)
    await wire.receive(waiting, 9)
    await wire.receive(LARGE, 9)

    wire.send(SMALL, 9)
    assert await begun_writes(node) == 1


async def test_a_pause_ends_by_itself(virtual_time, node, wire):
    await limit(node, len(LARGE_BATCH) - 2500)
    began_s = virtual_time.elapsed_s
    await wire.ask(LARGE, 9)

    await wire.ask(METADATA, 9)
    assert virtual_time.elapsed_s - began_s > 0.04


async def test_a_change_of_the_acls_ends_no_pause(node, wire):
    await wire.ask(LARGE, 9)
    wire.send(SMALL, 9)

    async with Admin(node.bootstrap_servers) as admin:
        await admin.create_acls([Acl.allow("ada", "read", topic="t")])
    assert await begun_writes(node) == 1


@pytest.mark.parametrize("is_ended_early", [False, True])
async def test_a_short_pause_does_not_end_the_long_one_that_follows_it(node, wire, is_ended_early):
    connection = connection_of(node)
    connection.mute(0)
    assert connection.muted_for_s == 0
    if is_ended_early:
        connection.unmute()
    connection.mute(60)

    wire.send(SMALL, 9)
    assert await begun_writes(node) == 0


@pytest.mark.usefixtures("unsliced")
async def test_gathering_a_busy_producers_requests_does_not_shorten_its_pause(node, wire, monkeypatch):
    monkeypatch.setattr(node.listener, "slice_s", math.inf)
    monkeypatch.setattr(listener, "FIRST_S", math.inf)
    for rate, requests in ((None, [SMALL] * 20), (RATE, [SMALL, SMALL, LARGE])):
        await limit(node, rate)
        send_at_once(wire, *requests)
        responses = [await wire.receive(request, 9) for request in requests]

    assert responses[-1].throttle_time_ms > 200_000


async def test_a_lost_connection_leaves_no_timer_behind(node, wire):
    await wire.ask(LARGE, 9)
    connection = connection_of(node)

    connection.abort()
    await until(lambda: connection not in node.listener.connections)
    assert connection.muted_for_s == 0


async def test_a_paused_connection_does_not_make_room_for_a_new_one(node, wire):
    await wire.ask(LARGE, 9)
    assert not connection_of(node).is_idle

    await limit(node, None)
    assert connection_of(node).is_idle


async def test_a_pause_does_not_count_as_idle_time(tmp_path, monkeypatch):
    clock, checks = StoppedClock(), Rounds(listener, monkeypatch)
    async with running_node(tmp_path, clock=clock, connections_max_idle_ms=40) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        await limit(node, RATE)
        await wire.ask(LARGE, 9)
        connection = connection_of(node)

        clock.run_for(1, node)
        await checks.wait_for(2)

        clock.run_for(1, node)
        connection.unmute()
        await checks.wait_for(2)
        assert (await wire.ask(METADATA, 9)).brokers
