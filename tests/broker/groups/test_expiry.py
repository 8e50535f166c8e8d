"""Offsets expire as in Kafka (KIP-211). An empty group expires with its last offset."""

import asyncio
import subprocess
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
from support.disks.crash_disk import CrashDisk
from support.nodes.embedded import Wire, create_topic, running_node
from support.processes.broker_process import installed_command
from support.timing.clocks import MovedClock
from support.waiting import until
from support.wire.group_members import (
    commit,
    commit_request,
    committed,
    join_request,
    loaded,
    make_coordinator,
    stable_member,
    subscription,
)
from support.wire.producing import put

from walrusmq.broker.metadata.commands import MoveLogStart
from walrusmq.broker.node import Node
from walrusmq.protocol.messages.leave_group import LeaveGroupRequest, MemberIdentity

RETENTION_MINUTES = 60
RETENTION_MS = RETENTION_MINUTES * 60_000
#: An OffsetCommit version in which the client sets the retention time.
WITH_RETENTION = 4

type Scenario = Callable[[Node, Wire, MovedClock], Awaitable[None]]


def run(folder: Path, *lives: Scenario) -> None:
    """Run the scenarios with one clock, and restart the node between them."""
    clock = MovedClock()

    async def live(scenario: Scenario) -> None:
        given = {"offsets_retention_minutes": RETENTION_MINUTES}
        async with running_node(folder, clock=clock, **given) as node, await Wire.to(node) as wire:
            await loaded(node)
            await make_coordinator(wire)
            for topic in ("t", "u"):
                if topic not in node.image.topics_by_name:
                    await create_topic(wire, topic)
            await scenario(node, wire, clock)

    for scenario in lives:
        asyncio.run(live(scenario))


def group_ids(node: Node) -> set[str]:
    return {group.group_id for group in node.coordinator.groups()}


def test_offsets_of_a_group_without_members_expire_individually(tmp_path: Path) -> None:
    async def first(node: Node, wire: Wire, clock: MovedClock) -> None:
        assert await commit(wire, "g", 1) == 0
        clock.ms += RETENTION_MS // 2
        assert await commit(wire, "g", 2, topic="u") == 0
        clock.ms += RETENTION_MS // 2 - 1
        await node.coordinator.expire_offsets()
        assert await committed(wire, "g") == (1, "")
        clock.ms += 1
        await node.coordinator.expire_offsets()
        assert await committed(wire, "g") == (-1, "")
        assert await committed(wire, "g", "u") == (2, "")
        assert group_ids(node) == {"g"}
        clock.ms += RETENTION_MS // 2
        await node.coordinator.expire_offsets()
        assert group_ids(node) == set()

    async def second(node: Node, wire: Wire, clock: MovedClock) -> None:
        assert group_ids(node) == set()
        assert await committed(wire, "g", "u") == (-1, "")

    run(tmp_path, first, second)


def test_a_fresh_commit_stays_however_long_its_group_has_been_empty(tmp_path: Path) -> None:
    async def scenario(node: Node, wire: Wire, clock: MovedClock) -> None:
        await stable_member(wire, "g", metadata=subscription("t"))
        identity = MemberIdentity(group_instance_id="i")
        assert (await wire.ask(LeaveGroupRequest(group_id="g", members=[identity]), 5)).error_code == 0
        clock.ms += 3 * RETENTION_MS
        assert await commit(wire, "g", 1) == 0
        for passed_ms, offset in ((RETENTION_MS - 1, 1), (1, -1)):
            clock.ms += passed_ms
            await node.coordinator.expire_offsets()
            assert await committed(wire, "g") == (offset, "")

    run(tmp_path, scenario)


def test_subscribed_offsets_expire_only_after_the_last_member_leaves(tmp_path: Path) -> None:
    async def first(node: Node, wire: Wire, clock: MovedClock) -> None:
        member = await stable_member(wire, "g", metadata=subscription("t"))
        given = {"member_id": member.member_id, "generation_id_or_member_epoch": member.generation}
        for topic in ("t", "u"):
            assert await commit(wire, "g", 1, topic=topic, group_instance_id="i", **given) == 0
        clock.ms += RETENTION_MS
        await node.coordinator.expire_offsets()
        assert await committed(wire, "g") == (1, ""), "the member reads it"
        assert await committed(wire, "g", "u") == (-1, ""), "nobody reads it"
        identity = MemberIdentity(group_instance_id="i")
        assert (await wire.ask(LeaveGroupRequest(group_id="g", members=[identity]), 5)).error_code == 0

    async def second(node: Node, wire: Wire, clock: MovedClock) -> None:
        """The group stores when its last member left. Its monotonic clock didn't move in the meantime."""
        group = node.coordinator.group("g")
        assert group is not None
        assert group.empty_since_ms is not None
        clock.ms = group.empty_since_ms + RETENTION_MS - 1
        await node.coordinator.expire_offsets()
        assert await committed(wire, "g") == (1, "")
        clock.ms += 1
        await node.coordinator.expire_offsets()
        assert await committed(wire, "g") == (-1, "")
        assert group_ids(node) == set()

    run(tmp_path, first, second)


@pytest.mark.parametrize("given", [{"metadata": b"junk"}, {"protocol_type": "connect"}])
def test_offsets_do_not_expire_while_the_subscriptions_are_unknown(tmp_path: Path, given: dict[str, object]) -> None:
    async def scenario(node: Node, wire: Wire, clock: MovedClock) -> None:
        member = await stable_member(wire, "g", **given)
        who = {"member_id": member.member_id, "generation_id_or_member_epoch": member.generation}
        assert await commit(wire, "g", 1, group_instance_id="i", **who) == 0
        clock.ms += 10 * RETENTION_MS
        await node.coordinator.expire_offsets()
        assert await committed(wire, "g") == (1, "")

    run(tmp_path, scenario)


@pytest.mark.parametrize("kept_ms", [0, 1000, 10 * RETENTION_MS])
def test_a_client_can_set_the_retention_time_of_its_offset(tmp_path: Path, kept_ms: int) -> None:
    async def first(node: Node, wire: Wire, clock: MovedClock) -> None:
        assert await commit(wire, "g", 1, version=WITH_RETENTION, retention_time_ms=kept_ms) == 0

    async def second(node: Node, wire: Wire, clock: MovedClock) -> None:
        clock.ms += max(kept_ms - 1, 0)
        await node.coordinator.expire_offsets()
        assert (await committed(wire, "g"))[0] == (1 if kept_ms else -1)
        clock.ms += 1
        await node.coordinator.expire_offsets()
        assert await committed(wire, "g") == (-1, "")

    run(tmp_path, first, second)


def test_a_group_with_a_pending_member_does_not_expire(tmp_path: Path) -> None:
    async def scenario(node: Node, wire: Wire, clock: MovedClock) -> None:
        member_id = (await wire.ask(join_request("g"), 9)).member_id
        await node.coordinator.expire_offsets()
        assert (await wire.ask(join_request("g", member_id=member_id), 9)).error_code == 0

    run(tmp_path, scenario)


async def test_the_expiry_check_runs_periodically(tmp_path: Path) -> None:
    given = {"offsets_retention_check_interval_ms": 5}
    async with running_node(tmp_path, **given) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        await create_topic(wire, "t")
        for _ in range(2):
            assert await commit(wire, "g", 1, version=WITH_RETENTION, retention_time_ms=0) == 0
            await until(lambda: not node.coordinator.committed.of("g"))
            assert await committed(wire, "g") == (-1, "")


async def test_a_new_commit_survives_the_concurrent_expiry_of_the_old_offset(tmp_path: Path) -> None:
    """The tombstone of the old offset is never written after the new commit."""

    disk, clock = CrashDisk(tmp_path), MovedClock()
    given = {"files": disk, "clock": clock, "offsets_retention_minutes": RETENTION_MINUTES}
    async with running_node(tmp_path, **given) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        await create_topic(wire, "t")
        assert await commit(wire, "g", 1) == 0
        clock.ms += RETENTION_MS
        request = commit_request("g", 2)
        with disk.held("fdatasync"):
            end_before = ends(node)
            wire.send(request, 9)
            await until(lambda: ends(node) == end_before + 1)
            expiring = asyncio.create_task(node.coordinator.expire_offsets())
            await asyncio.sleep(0)
        assert (await wire.receive(request, 9)).topics[0].partitions[0].error_code == 0
        await expiring
        assert await committed(wire, "g") == (2, "")


def ends(node: Node) -> int:
    """The number of records appended to ``__consumer_offsets``."""
    topic = node.image.topics_by_name["__consumer_offsets"]
    return sum(partition.log_end_offset for partition in node.led.by_id[topic.id].values())


@pytest.mark.slow
def test_the_cursor_of_get_lasts_as_long_as_its_entries(tmp_path: Path) -> None:
    async def get(node: Node) -> str:
        words = "get", "t", "--cursor", "g", "-b", node.bootstrap_servers
        return (await asyncio.to_thread(subprocess.check_output, [*installed_command(), *words], text=True)).strip()

    async def first(node: Node, wire: Wire, clock: MovedClock) -> None:
        await put(wire, b"one", b"two", b"three")
        assert await get(node) == "one"

    async def second(node: Node, wire: Wire, clock: MovedClock) -> None:
        clock.ms += 10 * RETENTION_MS
        await node.coordinator.expire_offsets()
        assert await get(node) == "two"
        await node.proposer.propose(MoveLogStart(topic_id=node.image.topics_by_name["t"].id, log_start_offset=2))
        clock.ms += 10 * RETENTION_MS
        await node.coordinator.expire_offsets()
        assert group_ids(node) == set()

    run(tmp_path, first, second)


def test_an_offset_from_the_future_ages_from_when_it_is_noticed(tmp_path: Path) -> None:
    async def first(node: Node, wire: Wire, clock: MovedClock) -> None:
        clock.ms += 100 * RETENTION_MS
        assert await commit(wire, "g", 1) == 0
        clock.ms -= 100 * RETENTION_MS
        for step_ms, offset in ((0, 1), (RETENTION_MS - 1, 1), (1, -1)):
            clock.ms += step_ms
            await node.coordinator.expire_offsets()
            assert await committed(wire, "g") == (offset, "")

    run(tmp_path, first)


def test_the_usual_cursor_of_get_lasts_even_if_something_else_has_committed_it(tmp_path: Path) -> None:
    async def scenario(node: Node, wire: Wire, clock: MovedClock) -> None:
        await put(wire, b"one", b"two")
        assert await commit(wire, "walrusmq-get", 1) == 0
        clock.ms += 10 * RETENTION_MS
        await node.coordinator.expire_offsets()
        assert await committed(wire, "walrusmq-get") == (1, "")

    run(tmp_path, scenario)
