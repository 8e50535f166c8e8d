"""A node that has slept gives its clients the time that they had left, and no more than one timeout."""

import asyncio

import pytest
from support.nodes.embedded import Wire, create_topic, running_node
from support.timing.clocks import StoppedClock
from support.waiting import until
from support.wire.group_members import JOIN_VERSION, join_request, make_coordinator, stable_member
from support.wire.transactional_producer import TransactionalProducer

from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest

NIGHT_S = 8 * 3_600


async def ring_alarms(shards):
    """The event loop's timers don't follow the stopped clock."""
    while shards._alarms._ring_next():
        pass
    await asyncio.sleep(0.05)


async def new_member(wire, group_id):
    wishes = {"rebalance_timeout_ms": 10_000, "subscribed_topic_names": ["t"], "topic_partitions": []}
    await wire.ask(ConsumerGroupHeartbeatRequest(group_id=group_id, member_id="m", member_epoch=0, **wishes), 1)


@pytest.mark.parametrize("join", [stable_member, new_member])
async def test_a_member_keeps_its_session_and_its_connection_through_the_nodes_sleep(tmp_path, join):
    clock = StoppedClock()
    async with running_node(tmp_path, clock=clock, connections_max_idle_ms=400) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        await create_topic(wire, "t")
        await join(wire, "g")
        clock.seconds += NIGHT_S
        await ring_alarms(node.coordinator.shards)
        group = node.coordinator.group("g")
        (session,) = group.sessions()
        assert await wire.is_silent(0.25)
        await create_topic(wire, "still-connected")
        clock.run_for(session.timeout_ms / 1000, node)
        await ring_alarms(node.coordinator.shards)
        await until(lambda: not group.members)


@pytest.mark.parametrize(("waits_s", "code"), [(9, ErrorCode.NONE), (10, ErrorCode.UNKNOWN_MEMBER_ID)])
async def test_a_new_member_id_outlasts_the_nodes_sleep_and_expires_later(tmp_path, waits_s, code):
    clock = StoppedClock()
    async with running_node(tmp_path, clock=clock) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        offer = await wire.ask(join_request("g", session_timeout_ms=10_000), JOIN_VERSION)
        assert offer.error_code == ErrorCode.MEMBER_ID_REQUIRED
        clock.seconds += NIGHT_S
        clock.run_for(waits_s, node)
        await ring_alarms(node.coordinator.shards)
        assert (await wire.ask(join_request("g", member_id=offer.member_id), JOIN_VERSION)).error_code == code


async def test_a_transaction_outlasts_the_nodes_sleep_and_times_out_later(tmp_path):
    clock = StoppedClock()
    async with running_node(tmp_path, clock=clock) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        producer = await TransactionalProducer.started(wire)
        for is_slow in (False, True):
            assert await producer.write("t", b"a") == 0
            clock.seconds += NIGHT_S
            await ring_alarms(node.services.transactions().shards)
            if is_slow:
                clock.run_for((await producer.described()).transaction_timeout_ms / 1000, node)
                await ring_alarms(node.services.transactions().shards)
            assert (await producer.commit() != 0) == is_slow
