"""Stored groups load in the background, and clients get no wrong answers in the meantime."""

import errno
from itertools import count
from pathlib import Path

import pytest
from support.disks.crash_disk import CrashDisk
from support.nodes.embedded import Wire, create_topic, running_node
from support.waiting import until
from support.wire.group_members import (
    StaticMember,
    commit,
    committed,
    fetch_error,
    join_request,
    loaded,
    make_coordinator,
    stable_member,
    sync_request,
)

from walrusmq.broker.assembly import components
from walrusmq.broker.coordination import shards, state_log
from walrusmq.broker.groups.offsets import CommittedOffset
from walrusmq.broker.node import Node
from walrusmq.protocol.errors import ErrorCode, KafkaError
from walrusmq.protocol.messages.api_versions import ApiVersionsRequest
from walrusmq.protocol.messages.delete_groups import DeleteGroupsRequest
from walrusmq.protocol.messages.describe_groups import DescribeGroupsRequest
from walrusmq.protocol.messages.leave_group import LeaveGroupRequest, MemberIdentity
from walrusmq.protocol.messages.list_groups import ListGroupsRequest
from walrusmq.runtime.timing.time_slicer import TimeSlicer

pytestmark = pytest.mark.slow

GROUPS = 300
OFFSETS_PER_GROUP = 100
#: The minimum number of requests that another client completes during the load.
ANSWERED_MEANWHILE = 20
#: What each step of the load counts as. In real time, a fast machine would need only a few slices.
STEP_S = 10e-6


async def commit_directly(node: Node, groups: int) -> None:
    """Commit many offsets directly, without requests."""
    topic_id = node.image.topics_by_name["t"].id
    errors: list[KafkaError | None] = []
    for number in range(groups):
        offsets = {("t", index): CommittedOffset(number, topic_id=topic_id) for index in range(OFFSETS_PER_GROUP)}
        node.coordinator.committed.commit(f"g{number}", offsets, errors.append)
    await until(lambda: len(errors) == groups)
    assert set(errors) == {None}


async def refusals(wire: Wire, group: str) -> dict[str, int]:
    """The error code for each type of group request."""
    member = StaticMember(group, "m", 1)
    leaving = LeaveGroupRequest(group_id=group, members=[MemberIdentity(member_id="m")])
    return {
        "join": (await wire.ask(join_request(group), 9)).error_code,
        "rejoin": (await wire.ask(join_request(group, member_id="m"), 9)).error_code,
        "sync": (await wire.ask(sync_request(group, "m", 1), 5)).error_code,
        "leave": (await wire.ask(leaving, 5)).error_code,
        "commit": await commit(wire, group, 1),
        "fetch": await fetch_error(wire, group),
        "describe": (await wire.ask(DescribeGroupsRequest(groups=[group]), 5)).groups[0].error_code,
        "list": (await wire.ask(ListGroupsRequest(), 4)).error_code,
        "delete": (await wire.ask(DeleteGroupsRequest(groups_names=[group]), 2)).results[0].error_code,
        "heartbeat": await member.heartbeat(wire),
    }


async def test_other_requests_are_served_during_a_long_load(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with (
        running_node(tmp_path, offsets_topic_num_partitions=1, offsets_commit_timeout_ms=60_000) as node,
        await Wire.to(node) as wire,
    ):
        await make_coordinator(wire)
        await create_topic(wire, "t")
        await commit_directly(node, GROUPS)

    monkeypatch.setattr(components, "TimeSlicer", lambda _: TimeSlicer(count(step=STEP_S).__next__))
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        answered = 0
        while node.coordinator.is_loading:
            await wire.ask(ApiVersionsRequest(), 0)
            answered += 1
        assert answered >= ANSWERED_MEANWHILE
        for number in (0, GROUPS - 1):
            assert await committed(wire, f"g{number}") == (number, "")


async def test_group_requests_get_load_in_progress_during_the_load(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(shards, "LOAD_AGAIN_S", 0.01)
    monkeypatch.setattr(shards, "LOAD_WAIT_S", 0.01)
    disk = CrashDisk(tmp_path)
    async with (
        running_node(tmp_path, files=disk, offsets_topic_num_partitions=1) as node,
        await Wire.to(node) as wire,
    ):
        await make_coordinator(wire)
        await create_topic(wire, "t")
        member = await stable_member(wire, "g")
        assert await commit(wire, "simple", 7) == 0
        offsets_folder = node.services.led.get("__consumer_offsets", 0).log.folder.path
    disk.fail("pread", errno.EIO, path=offsets_folder, times=1_000_000)
    async with running_node(tmp_path, files=disk) as node, await Wire.to(node) as wire:
        for group in ("g", "another"):
            answers = await refusals(wire, group)
            assert answers.pop("heartbeat") == 0, "a member that sends heartbeats stays in its group"
            assert answers == dict.fromkeys(answers, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
        assert node.coordinator.is_loading
        disk.heal()
        monkeypatch.setattr(shards, "LOAD_WAIT_S", 60)
        assert await commit(wire, "patient", 1) == 0, "a commit waits for the load"
        await loaded(node)
        assert await member.heartbeat(wire) == 0
        assert await committed(wire, "simple") == (7, "")
        assert (await wire.ask(ListGroupsRequest(), 4)).error_code == 0
        assert await StaticMember("another", "m", 1).heartbeat(wire) == ErrorCode.UNKNOWN_MEMBER_ID


@pytest.mark.parametrize("partitions", [1, 7, 53])
async def test_groups_are_reloaded_with_any_number_of_partitions(tmp_path: Path, partitions: int) -> None:
    groups = ["", "g", "a-rather-long-name" * 5, "\u00e4\U0001f600", *(f"group-{number}" for number in range(30))]

    async with running_node(tmp_path, offsets_topic_num_partitions=partitions) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        await create_topic(wire, "t")
        for offset, group in enumerate(groups):
            assert await commit(wire, group, offset) == 0
    # changing the setting has no effect: the topic keeps the partitions it was created with
    async with running_node(tmp_path, offsets_topic_num_partitions=2) as node, await Wire.to(node) as wire:
        await loaded(node)
        assert len(node.image.topics_by_name["__consumer_offsets"].partitions) == partitions
        for offset, group in enumerate(groups):
            assert await committed(wire, group) == (offset, "")


async def test_no_commit_is_skipped_between_two_reads(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(state_log, "LOAD_BYTES", 1)
    async with running_node(tmp_path, offsets_topic_num_partitions=1) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        await create_topic(wire, "t")
        assert [await commit(wire, group, 7) for group in "abc"] == [0, 0, 0]
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await loaded(node)
        assert [await committed(wire, group) for group in "abc"] == [(7, "")] * 3
