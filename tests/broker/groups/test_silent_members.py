"""A member that is gone loses its partitions at the end of its session, however often the coordinator moves.

If its program has come back as a new member, it loses them sooner.
"""

import pytest
from support.coordinators.consumer_world import SESSION_MS, ClassicConsumer, Consumer, World, settle
from support.nodes.embedded import Wire, create_topic, running_node
from support.timing.clocks import StoppedClock
from support.waiting import until
from support.wire.group_members import loaded, make_coordinator, stable_member

from walrusmq.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from walrusmq.runtime.timing.time_slicer import run_to_end

TOPIC = ["topic-1"]
both_protocols = pytest.mark.parametrize("kind", [Consumer, ClassicConsumer])


def pair(kind):
    world = World(4)
    clients = kind(world, TOPIC), kind(world, TOPIC)
    settle(world, 20)
    return world, *clients


def run(world, seconds):
    for _ in range(seconds):
        settle(world, 1, pause_ms=1000)
        run_to_end(world.shard.silent.check(world.now_ms))
        world.act()
        world.finish()


@both_protocols
@pytest.mark.parametrize("moves_s", [[30], [2, 20], [20, 20]])
def test_a_session_goes_on_when_the_coordinator_moves(kind, moves_s):
    world, live, gone = pair(kind)
    world.clients.remove(gone)
    for seconds in moves_s:
        run(world, seconds)
        world.restart()
    run(world, SESSION_MS // 1000 - sum(moves_s) - 2)
    assert gone.member_id in world.group.members
    run(world, 20)
    assert (list(world.group.members), len(live.owned)) == ([live.member_id], 4)


@both_protocols
def test_members_that_report_cause_no_writes(kind):
    world, *_ = pair(kind)
    written = len(world.log)
    run(world, 60)
    assert len(world.log) == written


@both_protocols
@pytest.mark.parametrize(("outage_s", "then_s"), [(20, 8), (600, 40)])
def test_a_silent_member_has_time_to_find_the_coordinator_after_an_outage(kind, outage_s, then_s):
    world, _, slow = pair(kind)
    world.clients.remove(slow)
    run(world, 40)
    world.now_ms += outage_s * 1000
    world.restart()
    run(world, then_s)
    world.clients.append(slow)
    run(world, 60)
    assert len(slow.owned) == 2
    assert slow.member_id in world.group.members


@both_protocols
def test_a_member_that_has_reported_again_gets_a_whole_session(kind):
    world, _, slow = pair(kind)
    world.clients.remove(slow)
    run(world, 30)
    slow.step()
    run(world, 1)
    world.restart()
    run(world, 40)
    assert slow.member_id in world.group.members


@pytest.mark.parametrize("moves_s", [[], [0], [3], [0, 3]], ids=str)
def test_a_member_whose_leave_was_lost_makes_way_for_its_successor(moves_s):
    world, live, gone = pair(Consumer)
    world.clients.remove(gone)
    gone.disconnect()
    if 0 in moves_s:
        world.restart()
    successor = Consumer(world, TOPIC)
    run(world, 3)
    if 3 in moves_s:
        world.restart()
    run(world, 11)
    assert gone.member_id in world.group.members
    run(world, 5)
    assert (len(world.group.members), len(live.owned), len(successor.owned)) == (2, 2, 2)


@pytest.mark.parametrize("case", ["connected", "static", "classic", "other client id", "other host", "reports in time"])
def test_a_member_that_may_be_alive_keeps_its_whole_session_when_another_joins(case):
    world = World(4)
    kind = ClassicConsumer if case == "classic" else Consumer
    Consumer(world, TOPIC).beat()
    slow = kind(world, TOPIC, instance_id="seat" if case == "static" else None)
    settle(world, 20)
    world.clients.remove(slow)
    if case != "connected":
        slow.disconnect()
    newcomer = Consumer(world, TOPIC)
    newcomer.client_id = "other" if case == "other client id" else slow.client_id
    newcomer.host = "/other" if case == "other host" else slow.host
    run(world, 14)
    if case == "reports in time":
        slow.beat()
    run(world, 28)
    assert slow.member_id in world.group.members


async def test_a_node_notices_that_a_member_has_hung_up_and_come_back_as_another(tmp_path):
    async def join(wire, member_id):
        wishes = {"rebalance_timeout_ms": 10_000, "subscribed_topic_names": ["t"], "topic_partitions": []}
        request = ConsumerGroupHeartbeatRequest(group_id="g", member_id=member_id, member_epoch=0, **wishes)
        assert (await wire.ask(request, 1)).error_code == 0

    async with running_node(tmp_path, clock=StoppedClock()) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        await create_topic(wire, "t")
        await join(wire, "live")
        async with await Wire.to(node) as other:
            await join(other, "gone")
        group = node.coordinator.group("g")
        await until(lambda: group.connections["gone"].is_closing)
        await join(wire, "successor")
        left_ms = {each.member_id: each.deadline_ms - node.coordinator.now_ms() for each in group.sessions()}
        assert left_ms == {"live": 45_000, "gone": 15_000, "successor": 45_000}


async def test_a_node_stores_its_silent_members_by_itself(tmp_path):
    clock = StoppedClock()
    async with running_node(tmp_path, clock=clock) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        await create_topic(wire, "t")
        await stable_member(wire, "g")
        (session,) = node.coordinator.group("g").sessions()
        clock.run_for(session.timeout_ms / 2000, node)
        clock.ms += session.timeout_ms // 2
        await until(lambda: node.coordinator.shard("g").silent._stored)
    async with running_node(tmp_path, clock=clock) as node:
        await loaded(node)
        (restored,) = node.coordinator.group("g").sessions()
        assert restored.deadline_ms - node.coordinator.now_ms() <= session.timeout_ms * 0.6
