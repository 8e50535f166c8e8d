"""The cost of groups: 200 members joining one group at once, and thousands of groups that only send heartbeats."""

import asyncio
import resource
import time
from collections import defaultdict
from collections.abc import Coroutine, Iterator, Sequence
from typing import Any

from benchmarks.group_member import Connection, Member
from benchmarks.process import Meter
from benchmarks.target import PATIENCE_S, POLL_S, Target
from benchmarks.throughput import Figure
from walrusmq.protocol.messages.delete_groups import DeleteGroupsRequest
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.leave_group import LeaveGroupRequest, MemberIdentity

STORM_MEMBERS = 200
STORM_S = 0.1
STORM_HEARTBEAT_S = 0.3
QUIET_GROUPS = 5000
QUIET_HEARTBEAT_S = 3.0
QUIET_PERIODS = 5
#: The minimum for a scaled-down run to be meaningful.
FEWEST = 10
#: How many members connect or join concurrently, and how many groups one request deletes.
AT_ONCE = 100
FIND_VERSION = 4
DELETE_VERSION = 2
LEAVE_VERSION = 4


def storm(target: Target, scale: float) -> Figure:
    """Measure the time and CPU until a group is stable, when all its members join within a tenth of a second."""
    return asyncio.run(_storm(target, max(int(STORM_MEMBERS * scale), FEWEST)))


def quiet_groups(target: Target, scale: float) -> Figure:
    """The CPU cost of heartbeats from many single-member groups."""
    return asyncio.run(_quiet_groups(target, max(int(QUIET_GROUPS * scale), FEWEST), max(QUIET_PERIODS * scale, 1.0)))


async def _storm(target: Target, count: int) -> Figure:
    await _make_coordinator(target)
    members = await _members(target, [f"storm-{time.time_ns():x}"] * count)
    meter = Meter(target.pid)
    meter.start()
    lives = [
        asyncio.create_task(_join_and_beat(member, number * STORM_S / count)) for number, member in enumerate(members)
    ]
    await _bounded(_all_stable(members), lives)
    usage = meter.stop()
    await _end(target, lives, members)
    return {
        "stable_ms": usage.wall_s * 1000,
        "broker_cpu_s": usage.broker_s,
        "client_busy": usage.client_s / usage.wall_s,
    }


async def _quiet_groups(target: Target, count: int, periods: float) -> Figure:
    _allow_connections()
    await _make_coordinator(target)
    started = f"{time.time_ns():x}"
    members = await _members(target, [f"quiet-{started}-{number}" for number in range(count)])
    for some in _slices(members, AT_ONCE):
        await asyncio.gather(*(member.join() for member in some))
    lives = [asyncio.create_task(_beat(member, number / count)) for number, member in enumerate(members)]
    await _bounded(asyncio.sleep(QUIET_HEARTBEAT_S), lives)
    meter = Meter(target.pid)
    meter.start()
    await _bounded(asyncio.sleep(periods * QUIET_HEARTBEAT_S), lives)
    usage = meter.stop()
    await _end(target, lives, members)
    return {
        "broker_core_percent": None if usage.broker_s is None else usage.broker_s / usage.wall_s * 100,
        "client_busy": usage.client_s / usage.wall_s,
    }


async def _join_and_beat(member: Member, after_s: float) -> None:
    await asyncio.sleep(after_s)
    while True:
        await member.join()
        while True:
            await asyncio.sleep(STORM_HEARTBEAT_S)
            if not await member.beat():
                break


async def _beat(member: Member, phase: float) -> None:
    """Send heartbeats forever. The first is delayed by a fraction of the period, to stagger the groups."""
    await asyncio.sleep(phase * QUIET_HEARTBEAT_S)
    while True:
        if not await member.beat():
            raise RuntimeError("a group of one member is rebalancing")
        await asyncio.sleep(QUIET_HEARTBEAT_S)


async def _all_stable(members: Sequence[Member]) -> None:
    """Wait until all members are in one generation and have their assignments."""
    while not (  # noqa: ASYNC110
        all(member.is_stable for member in members)
        and len({member.generation for member in members}) == 1
        and max(member.group_size for member in members) == len(members)
    ):
        await asyncio.sleep(POLL_S)


async def _bounded(condition: Coroutine[Any, Any, None], lives: Sequence[asyncio.Task[None]]) -> None:
    """Wait for a condition while the members run. If a member fails, raise its error."""
    waiting = asyncio.create_task(condition)
    done, _ = await asyncio.wait([waiting, *lives], timeout=PATIENCE_S, return_when=asyncio.FIRST_COMPLETED)
    if waiting not in done:
        waiting.cancel()
        for life in done:
            await life
        raise RuntimeError(f"the members weren't ready within {PATIENCE_S} s")


async def _make_coordinator(target: Target) -> None:
    connection = await Connection.to(target.bootstrap)
    deadline_s = time.monotonic() + PATIENCE_S
    while time.monotonic() < deadline_s:
        response = await connection.ask(
            FindCoordinatorRequest(key_type=0, coordinator_keys=["benchmark"]), FIND_VERSION
        )
        if response.coordinators[0].error_code == 0:
            connection.close()
            return
        await asyncio.sleep(POLL_S)
    raise RuntimeError("the broker has no group coordinator")


async def _members(target: Target, group_ids: Sequence[str]) -> list[Member]:
    members: list[Member] = []
    for some in _slices(group_ids, AT_ONCE):
        connections = await asyncio.gather(*(Connection.to(target.bootstrap) for _ in some))
        members += map(Member, connections, some, strict=False)
    return members


async def _end(target: Target, lives: Sequence[asyncio.Task[None]], members: Sequence[Member]) -> None:
    """Remove the members and their groups, so that they don't affect later figures."""
    for life in lives:
        life.cancel()
    await asyncio.gather(*lives, return_exceptions=True)
    identities: dict[str, list[MemberIdentity]] = defaultdict(list)
    for member in members:
        member.close()
        identities[member.group_id].append(MemberIdentity(member_id=member.member_id))
    connection = await Connection.to(target.bootstrap)
    for group_id, leaving in identities.items():
        await connection.ask(LeaveGroupRequest(group_id=group_id, members=leaving), LEAVE_VERSION)
    for group_ids in _slices(list(identities), AT_ONCE):
        await connection.ask(DeleteGroupsRequest(groups_names=list(group_ids)), DELETE_VERSION)
    connection.close()


def _slices[Item](items: Sequence[Item], size: int) -> Iterator[Sequence[Item]]:
    for start in range(0, len(items), size):
        yield items[start : start + size]


def _allow_connections() -> None:
    """Raise this process's open-file limit as far as allowed."""
    _, maximum = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (maximum, maximum))
