"""Finds the offsets and lags that ``walrusmq groups`` shows."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, TypeVar

from walrusmq.cli.commands import count, tell
from walrusmq.cli.explanations import explained
from walrusmq.cli.group_history import (
    lag_seconds,
    oldest,
)
from walrusmq.client.errors import BrokerError

if TYPE_CHECKING:
    from walrusmq.client.admin import Admin
    from walrusmq.client.metadata import TopicPartition

OFFSET_FETCHES_AT_ONCE = 100
"""A request's timeout runs while it waits behind others, so all groups at once would time out."""
GROUPS_AT_ONCE = 16
"""How many groups' lags are computed at once.

The number is limited because each lag may need a read of the log, to exclude transaction markers.
"""
MAX_TIMED_PARTITIONS = 32
"""Each age costs a read. So `groups list` reads only this many partitions of a group: those with the most lag."""
MAX_TIMED_GROUPS = 1000
"""`groups list` finds the age of the lag for this many groups that have one. Those with members come first."""

T = TypeVar("T")
Lags = Mapping["TopicPartition", int | None]
"""A lag or an offset for each partition. None if it is unknown."""


async def offsets_of_groups(offsets_of: Callable[[str], Awaitable[T]], names: Sequence[str]) -> dict[str, T | None]:
    """Fetch each group's offsets. A group that fails gets a warning and None, so the rest can still be listed."""

    async def ask(name: str) -> T | None:
        try:
            return await offsets_of(name)
        except BrokerError as error:
            tell(f"The lag of {name} is unknown: {explained(error)}", err=True)
            return None

    found: dict[str, T | None] = {}
    for first in range(0, len(names), OFFSET_FETCHES_AT_ONCE):
        batch = names[first : first + OFFSET_FETCHES_AT_ONCE]
        offsets = await asyncio.gather(*map(ask, batch))
        found.update(zip(batch, offsets, strict=True))

    return found


async def end_offsets(admin: Admin, topics: Iterable[str]) -> dict[TopicPartition, int]:
    """The end offsets. Skips deleted topics, and skips leaderless partitions with a warning."""
    requested = set(topics)
    present = [each for each in await admin.describe_topics() if each.name in requested]
    led = {topic.name: [each.partition for each in topic.partitions if each.leader >= 0] for topic in present}
    if down := [f"{topic.name}-{each.partition}" for topic in present for each in topic.partitions if each.leader < 0]:
        tell(f"The lag leaves out partitions whose leader is down: {', '.join(down)}", err=True)
    found = await asyncio.gather(*(admin.find_offsets(name, partitions=numbers) for name, numbers in led.items()))
    return {where: end for each in found for where, end in each.items()}


async def partition_lags(
    admin: Admin, offsets: Mapping[TopicPartition, int], ends: Mapping[TopicPartition, int]
) -> dict[TopicPartition, int]:
    spans = {where: (offset, ends[where]) for where, offset in offsets.items() if where in ends}
    behind = {where: (offset, end) for where, (offset, end) in spans.items() if offset < end}
    return dict.fromkeys(spans, 0) | await admin.count_records(behind)


async def lags_of_groups(
    admin: Admin, offsets: Mapping[str, Mapping[TopicPartition, int] | None], ends: Mapping[TopicPartition, int]
) -> dict[str, Lags]:
    room = asyncio.Semaphore(GROUPS_AT_ONCE)

    async def counted(name: str, own: Mapping[TopicPartition, int]) -> tuple[str, Lags]:
        async with room:
            return name, await partition_lags(admin, own, ends)

    return dict(await asyncio.gather(*(counted(name, own) for name, own in offsets.items() if own is not None)))


async def ages_of_groups(
    admin: Admin, names: Sequence[str], offsets: Mapping[str, Lags], lags: Mapping[str, Lags]
) -> dict[str, int | None]:
    """Each group's lag in seconds. If too many have a lag, the last ``names`` are left out."""
    room, behind = asyncio.Semaphore(GROUPS_AT_ONCE), [name for name in names if any(lags[name].values())]

    async def timed(name: str) -> tuple[str, int | None]:
        async with room:
            return name, oldest(await lag_seconds(admin, offsets[name], lags[name], MAX_TIMED_PARTITIONS), lags[name])

    if left_out := behind[MAX_TIMED_GROUPS:]:
        tell(f"BEHIND is missing for {count(len(left_out), 'group')}: `groups describe` shows it.", err=True)
    ages: dict[str, int | None] = {**dict.fromkeys(names, 0), **dict.fromkeys(left_out)}
    return ages | dict(await asyncio.gather(*map(timed, behind[:MAX_TIMED_GROUPS])))


def topics_of(offsets: Iterable[TopicPartition]) -> list[str]:
    return sorted({where.topic for where in offsets})
