"""A write that fails gets the same error as in Kafka, and has no visible effect."""

import errno
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from support.disks.crash_disk import CrashDisk
from support.nodes.embedded import Wire, create_topic, running_node
from support.waiting import until
from support.wire.group_members import (
    commit,
    commit_request,
    committed,
    join_request,
    loaded,
    make_coordinator,
    sync_request,
)

from walrusmq.broker.node import Node
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.delete_groups import DeleteGroupsRequest


@asynccontextmanager
async def node_on(disk: CrashDisk, folder: Path, **given: object) -> AsyncIterator[tuple[Node, Wire]]:
    """A node with a coordinator and a topic, and a connection to it."""
    async with running_node(folder, files=disk, **given) as node, await Wire.to(node) as wire:
        await loaded(node)
        await make_coordinator(wire)
        if "t" not in node.image.topics_by_name:
            await create_topic(wire, "t")
        yield node, wire


async def test_a_commit_to_a_full_disk_is_not_visible_and_can_be_retried(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    async with node_on(disk, tmp_path) as (_, wire):
        assert await commit(wire, "g", 1, metadata="kept") == 0
        disk.fail("pwrite", errno.ENOSPC, path="/topics/")
        assert await commit(wire, "g", 2) == ErrorCode.NOT_COORDINATOR
        assert await committed(wire, "g") == (1, "kept")
    async with node_on(disk, tmp_path) as (_, wire):
        assert await committed(wire, "g") == (1, "kept")
        assert await commit(wire, "g", 3) == 0
        assert await committed(wire, "g") == (3, "")


async def test_a_commit_whose_sync_fails_is_not_visible_and_can_be_retried(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    async with node_on(disk, tmp_path) as (_, wire):
        assert await commit(wire, "g", 1) == 0
        disk.fail("fdatasync", errno.EIO, path="/topics/")
        assert await commit(wire, "g", 2) == ErrorCode.COORDINATOR_NOT_AVAILABLE
        assert await committed(wire, "g") == (1, "")
        assert await commit(wire, "g", 3) == 0
        assert await committed(wire, "g") == (3, "")


async def test_a_commit_is_visible_once_it_is_synced_and_not_before(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    async with node_on(disk, tmp_path) as (node, wire), await Wire.to(node) as other:
        assert await commit(wire, "g", 1) == 0
        request = commit_request("g", 2)
        with disk.held("fdatasync"):
            wire.send(request, 9)
            assert await committed(other, "g") == (1, "")
        assert (await wire.receive(request, 9)).topics[0].partitions[0].error_code == 0
        assert await committed(other, "g") == (2, "")


async def test_a_commit_to_a_slow_disk_times_out(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    async with node_on(disk, tmp_path, offsets_commit_timeout_ms=50) as (node, wire):
        with disk.held("fdatasync"):
            assert await commit(wire, "g", 2) == ErrorCode.COORDINATOR_NOT_AVAILABLE
            assert await committed(wire, "g") == (-1, "")
        await until(lambda: bool(node.coordinator.committed.of("g")))
        assert await committed(wire, "g") == (2, "")


@pytest.mark.parametrize(("call", "fault"), [("pwrite", errno.ENOSPC), ("fdatasync", errno.EIO)])
async def test_assignments_are_withheld_if_they_cannot_be_stored(tmp_path: Path, call: str, fault: int) -> None:
    disk = CrashDisk(tmp_path)
    async with node_on(disk, tmp_path) as (_, wire):
        joined = await wire.ask(join_request("g", group_instance_id="i"), 9)
        assert joined.error_code == 0
        given = {"group_instance_id": "i", "assignments": {joined.member_id: b"all"}}
        disk.fail(call, fault, path="/topics/")
        failed = await wire.ask(sync_request("g", joined.member_id, joined.generation_id, **given), 5)
        assert failed.error_code in (ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_NOT_AVAILABLE)
        assert failed.assignment == b""
        again = await wire.ask(join_request("g", group_instance_id="i", member_id=joined.member_id), 9)
        assert (again.error_code, again.generation_id) == (0, joined.generation_id + 1)
        synced = await wire.ask(sync_request("g", joined.member_id, again.generation_id, **given), 5)
        assert (synced.error_code, synced.assignment) == (0, b"all")


async def test_a_group_remains_if_its_deletion_cannot_be_stored(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    async with node_on(disk, tmp_path) as (_, wire):
        assert await commit(wire, "g", 1) == 0
        disk.fail("pwrite", errno.ENOSPC, path="/topics/")
        answer = await wire.ask(DeleteGroupsRequest(groups_names=["g"]), 2)
        assert answer.results[0].error_code == ErrorCode.NOT_COORDINATOR
        assert await committed(wire, "g") == (1, "")
        answer = await wire.ask(DeleteGroupsRequest(groups_names=["g"]), 2)
        assert answer.results[0].error_code == 0
