"""Each rebalance is logged and remembered with its cause, and only a group that never settles counts as restless."""

import logging
from types import SimpleNamespace

import pytest
from support.nodes.embedded import Wire, create_topic, running_node
from support.timing.clocks import StoppedClock
from support.waiting import until
from support.wire.group_members import join_request, make_coordinator, stable_member, subscription

from walrusmq.broker.groups import rebalances
from walrusmq.broker.groups.causes import Cause, Change
from walrusmq.broker.groups.rebalances import Rebalances
from walrusmq.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from walrusmq.protocol.messages.describe_groups import DescribeGroupsRequest
from walrusmq.protocol.messages.leave_group import LeaveGroupRequest, MemberIdentity

JOINED, LEFT, EXPIRED = Cause.JOINED, Cause.LEFT, Cause.SESSION_EXPIRED


async def reasons(wire: Wire) -> list[str]:
    (group,) = (await wire.ask(DescribeGroupsRequest(groups=["g"], only_rebalances=True), 6)).groups
    assert {(each.client_id, each.client_host) for each in group.rebalances} <= {("test", "127.0.0.1"), ("", "")}
    return [each.reason for each in group.rebalances]


def expire(node, clock: StoppedClock, seconds: float) -> None:
    clock.run_for(seconds, node)
    shard = node.coordinator.shard("g")
    shard.tick("g", node.coordinator.now_ms())
    node.coordinator.shards.run_effects(shard)


async def test_a_classic_group_says_why_it_rebalances(tmp_path, caplog) -> None:
    caplog.set_level(logging.INFO, "walrusmq.groups")
    async with running_node(tmp_path, clock=(clock := StoppedClock())) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        member = await stable_member(wire, "g")
        again = {"member_id": member.member_id, "group_instance_id": "i"}
        await wire.ask(join_request("g", **again, metadata=subscription("other")), 9)
        leaving = MemberIdentity(member_id=member.member_id, reason="consumer poll timeout has expired.")
        await wire.ask(LeaveGroupRequest(group_id="g", members=[leaving]), 5)
        member = await stable_member(wire, "g")
        await stable_member(wire, "g")  # a static member that restarts causes no rebalance
        expire(node, clock, 11)
        expected = [
            "joined",
            "changed its subscription",
            "left (consumer poll timeout has expired.)",
            f"joined ({rebalances.CAME_BACK})",
            EXPIRED.value,
        ]
        assert await reasons(wire) == expected
    lines = [each for each in caplog.records if each.name == "walrusmq.groups"]
    assert [each.message for each in lines] == [f"group g rebalances: client test at 127.0.0.1 {it}" for it in expected]
    assert (lines[-1].levelname, lines[-1].members, lines[-1].member[:2]) == ("WARNING", 0, "i-")


async def test_a_consumer_group_says_why_it_rebalances(tmp_path) -> None:
    async def beat(member_id: str, epoch: int = 0, **given) -> int:
        joining = {"rebalance_timeout_ms": 2000, "subscribed_topic_names": ["t", "u"], "topic_partitions": []}
        request = ConsumerGroupHeartbeatRequest(
            group_id="g", member_id=member_id, member_epoch=epoch, **(given if epoch else joining)
        )
        response = await wire.ask(request, 1)
        assert not response.error_code
        return response.member_epoch

    async with running_node(tmp_path, clock=(clock := StoppedClock())) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", 2)
        await make_coordinator(wire)
        epoch = await beat("a")
        await create_topic(wire, "u")
        epoch = await beat("a", epoch)
        await beat("b")
        await beat("a", epoch)  # it is told to give up a partition, and never does
        expire(node, clock, 3)
        await until(lambda: "a" not in node.coordinator.group("g").members)
        await beat("b", -1)
        causes = [JOINED, Cause.NEW_TOPICS, JOINED, Cause.MISSED_REBALANCE, LEFT]
        assert await reasons(wire) == [each.value for each in causes]


def lives(cause: Cause, count: int, each_s: int) -> list[tuple[int, Cause, int]]:
    """One member after another joins, and goes again."""
    return [event for number in range(count) for event in ((1, JOINED, number), (each_s, cause, number))]


def rolling_restart(first: int) -> list[tuple[int, Cause, int]]:
    return [event for number in range(first, first + 50) for event in ((1, LEFT, number), (1, JOINED, number + 50))]


@pytest.mark.parametrize(
    ("events", "is_flapping"),
    [
        pytest.param(lives(LEFT, 5, 2), True, id="a crash loop"),
        pytest.param(lives(EXPIRED, 5, 300), True, id="timeouts"),
        pytest.param([(5, Cause.NEW_SUBSCRIPTION, 0)] * 5, True, id="subscribing in a loop"),
        pytest.param([*lives(LEFT, 50, 2), (60, JOINED, 99)], False, id="a crash loop that has ended"),
        pytest.param(lives(LEFT, 50, 59), False, id="a job that runs each minute"),
        pytest.param([(0, cause, each) for cause in (JOINED, LEFT) for each in range(50)], False, id="scaling"),
        pytest.param(rolling_restart(0) + rolling_restart(50) + rolling_restart(100), False, id="rolling restarts"),
        pytest.param([(0, Cause.NEW_SUBSCRIPTION, each) for each in range(50)], False, id="a pattern finds a topic"),
    ],
)
async def test_only_members_that_come_and_go_again_and_again_make_a_group_restless(events, is_flapping) -> None:
    now_ms = 0
    history = Rebalances(lambda: now_ms)
    for pause_s, cause, number in events:
        now_ms += 1000 * pause_s
        history.record(Change("g", cause, SimpleNamespace(member_id=str(number), client_id="c", client_host="/h"), 1))
    history.lines.flush()
    assert history.of("g").is_flapping(now_ms) == is_flapping
    assert len(history.of("g").last) == min(len(events), rebalances.KEPT_PER_GROUP)


async def test_dead_groups_neither_flood_the_log_nor_push_out_the_history_of_a_living_one(caplog) -> None:
    caplog.set_level(logging.INFO, "walrusmq.groups")
    history, member = Rebalances(int), SimpleNamespace(member_id="m" * 1000, client_id="c" * 1000, client_host="/h")
    history.record(Change("living", JOINED, member, 1))
    for number in range(2 * rebalances.MAX_GROUPS):
        history.record(Change(f"dead-{number}", JOINED, member, 1))
        history.record(Change(f"dead-{number}", LEFT, member, 0))
    history.lines.flush()
    assert (history.of("living") is not None, len(history.histories())) == (True, rebalances.MAX_GROUPS)
    assert len(caplog.messages) == rebalances.LINES + 1
    assert max(map(len, caplog.messages)) < 400
    assert caplog.messages[-1].startswith(f"{4 * rebalances.MAX_GROUPS + 1 - rebalances.LINES} more rebalances")
