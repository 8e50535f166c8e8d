"""By default, a group's offsets stay as long as its topic, unless the memory for groups is short."""

import re

import pytest
from support.nodes.embedded import Wire, create_topic, running_node
from support.nodes.live_events import get
from support.timing.clocks import MovedClock
from support.wire.group_members import commit, committed, loaded, make_coordinator, stable_member, subscription
from support.wire.producing import put

from walrusmq import Admin, Consumer, TopicPartition
from walrusmq.broker.activity import own_activity

DAY_MS = 86_400_000
LIMIT_BYTES = 1 << 20
NOTES = "x" * 4000


async def prepare(wire):
    await make_coordinator(wire)
    await create_topic(wire, "t", retention_ms="-1")
    await put(wire, b"read", b"waits")


async def test_a_group_goes_on_after_a_pause_of_a_year(tmp_path):
    clock = MovedClock()
    async with running_node(tmp_path, clock=clock) as node, await Wire.to(node) as wire:
        await prepare(wire)
        assert await commit(wire, "yearly", 1) == 0

    clock.ms += 365 * DAY_MS
    async with running_node(tmp_path, clock=clock) as node, await Wire.to(node) as wire:
        await loaded(node)
        await node.coordinator.expire_offsets()
        assert await committed(wire, "yearly") == (1, "")


async def test_if_memory_is_short_the_oldest_idle_groups_go_and_no_more(tmp_path, caplog):
    clock = MovedClock()
    names = [f"g{number}" for number in range(70)]

    async def remaining():
        await node.coordinator.expire_offsets()
        return [name for name in names if (await committed(wire, name))[0] == 1]

    async with running_node(tmp_path, clock=clock, max_groups_bytes=LIMIT_BYTES) as node, await Wire.to(node) as wire:
        await prepare(wire)
        for name in names:
            assert await commit(wire, name, 1, metadata=NOTES) == 0
            clock.ms += 1000
        await stable_member(wire, "g0", session_timeout_ms=600_000, metadata=subscription("t"))

        clock.ms += 6 * DAY_MS
        assert await remaining() == names, "none has been idle for a week"

        clock.ms += 2 * DAY_MS
        left = await remaining()
        gone = names[1 : 1 + len(names) - len(left)]
        assert 0 < len(gone) < 15
        assert left == [name for name in names if name not in gone], "g0 has a member"
        assert re.findall(r"removed the offsets of group (\w+), which was idle", caplog.text).count("g1") == 1

        clock.ms += 365 * DAY_MS
        assert await remaining() == left


async def test_the_lag_of_a_group_that_was_idle_for_a_week_raises_no_alert(tmp_path):
    async def metrics():
        page = (await get(node, "/metrics/kafka"))[2]
        return set(re.findall(r'\n(\w+lag\w*){consumergroup="g"', page))

    clock = MovedClock()
    async with running_node(tmp_path, clock=clock) as node, await Wire.to(node) as wire:
        await prepare(wire)
        assert await commit(wire, "g", 1) == 0

    for days, is_alarming in ((6, True), (2, False)):
        clock.ms += days * DAY_MS
        async with running_node(tmp_path, clock=clock) as node:
            await loaded(node)
            found = await metrics()
        assert "kafka_consumergroup_lag_sum" in found
        assert ("walrus_consumergroup_lag_seconds" in found) == is_alarming


async def alarming(node):
    """The groups and topics that a lag alert can fire for."""
    page = (await get(node, "/metrics/kafka"))[2]
    return re.findall(r'\nwalrus_consumergroup_lag_seconds{consumergroup="(\w+)",topic="(\w+)"', page)


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
async def test_the_week_begins_when_the_reader_of_a_quiet_topic_stops(tmp_path, monkeypatch, protocol):
    monkeypatch.setattr(own_activity, "MAX_GROUPS", 1)
    clock = MovedClock()
    for days, group in ((0, "quiet"), (7, "job")):
        clock.ms += days * DAY_MS
        async with running_node(tmp_path, clock=clock) as node, await Wire.to(node) as wire:
            await (loaded(node) if days else prepare(wire))
            assert await commit(wire, group, 1) == 0

    clock.ms += DAY_MS
    async with running_node(tmp_path, clock=clock, group_initial_rebalance_delay_ms=0) as node:
        async with Consumer(node.bootstrap_servers, "t", group="quiet", group_protocol=protocol):
            pass
        assert await alarming(node) == [("quiet", "t")]

    for days, expected in ((6, [("quiet", "t")]), (2, [])):
        clock.ms += days * DAY_MS
        async with running_node(tmp_path, clock=clock) as node:
            await loaded(node)
            assert await alarming(node) == expected


async def test_a_group_is_abandoned_in_each_topic_by_itself(tmp_path):
    clock = MovedClock()
    async with running_node(tmp_path, clock=clock) as node, await Wire.to(node) as wire:
        await prepare(wire)
        await create_topic(wire, "new")
        assert await commit(wire, "g", 1) == 0

        clock.ms += 8 * DAY_MS
        async with Admin(node.bootstrap_servers) as admin:
            await admin.reset_group("g", {TopicPartition("new", 0): 0})
        assert await alarming(node) == [("g", "new")]
