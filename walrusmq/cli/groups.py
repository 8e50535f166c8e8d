"""``walrusmq groups``: consumer groups and share groups, their lag, and their offsets."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, TypeVar

import click

from walrusmq.cli.bootstrap import bootstrap_option
from walrusmq.cli.commands import Failed, Group, confirm, count, json_option, show_result, tell
from walrusmq.cli.explanations import explained
from walrusmq.cli.group_history import (
    behind_text,
    lag_seconds,
    oldest,
    rebalances_as_json,
    show_rebalances,
    show_with_ages,
)
from walrusmq.cli.moments import parse_moment
from walrusmq.cli.share_groups import describe_share_group, total
from walrusmq.cli.tables import show_table
from walrusmq.client.errors import BrokerError, ConnectError
from walrusmq.protocol.error_codes import ErrorCode

if TYPE_CHECKING:
    from walrusmq.client.admin import Admin, GroupDescription
    from walrusmq.client.metadata import TopicPartition
    from walrusmq.client.offsets import Moment

PLACES = {"earliest": "earliest", "beginning": "earliest", "start": "earliest", "latest": "latest", "end": "latest"}
FIRST_TIMESTAMP_S = 1_000_000_000
"""September 2001. A smaller number is never interpreted as a timestamp."""
YEAR_S = 365 * 86_400
TICKS_PER_SECOND = (1, 10**3, 10**6, 10**9)
"""Timestamps come in seconds, milliseconds, microseconds and nanoseconds."""
MAX_OFFSET_DIGITS = 19
GROUPS_AT_ONCE = 16
"""How many groups' lags are computed at once.

The number is limited because each lag may need a read of the log, to exclude transaction markers.
"""
MAX_TIMED_PARTITIONS = 32
"""Each age costs a read. So `groups list` reads only this many partitions of a group: those with the most lag."""
MAX_TIMED_GROUPS = 1000
"""`groups list` finds the age of the lag for this many groups that have one. Those with members come first."""
SHARE = "share"

T = TypeVar("T")
Lags = Mapping["TopicPartition", int | None]
"""A lag or an offset for each partition. None if it is unknown."""
Chosen = Mapping[str, Sequence[int] | None]
"""Partitions by topic. None stands for all of them."""


@click.group("groups", cls=Group)
def groups() -> None:
    """List, describe, reset and delete consumer and share groups."""


@groups.command("list")
@json_option
@bootstrap_option
async def list_groups(as_json: bool, bootstrap: str) -> None:
    """List all groups with their lag. For a share group, the lag is its backlog.

    BEHIND is the age of the oldest unread record. Finding it needs the right to read the topic.
    """
    from walrusmq.client.admin import Admin

    async with Admin(bootstrap) as admin:
        states = await admin.list_groups()
        protocols = await admin.list_group_protocols()
        shared = [name for name in states if protocols.get(name) == SHARE]
        positions = await _of_each(admin.share_group_offsets, shared)
        offsets = await _of_each(admin.group_offsets, [name for name in states if name not in positions])
        ends = await _ends(admin, {where.topic for each in offsets.values() for where in each or ()})
        by_partition: dict[str, Lags] = {**await _lags_of_all(admin, offsets, ends)}
        starts: dict[str, Lags] = {name: own for name, own in offsets.items() if own is not None}
        for name, own in positions.items():
            if own is not None:
                by_partition[name] = {where: each.backlog for where, each in own.items()}
                starts[name] = {where: each.start_offset for where, each in own.items()}
        ages = await _ages_of_all(admin, sorted(starts, key=lambda name: states[name] == "Empty"), starts, by_partition)
    lags = {name: total(own.values()) for name, own in by_partition.items()}
    rows: list[dict[str, Any]] = [
        {
            "group": name,
            "state": states[name],
            "protocol": protocols.get(name),
            "lag": lags.get(name),
            "lag_seconds": ages.get(name),
            "topics": _topics(offsets.get(name) or positions.get(name) or ()),
        }
        for name in sorted(states)
    ]
    if as_json:
        click.echo(json.dumps(rows, indent=2))
    elif rows:
        shown = [
            (
                row["group"],
                row["state"],
                "-" if row["lag"] is None else f"{row['lag']:,}",
                ", ".join(row["topics"]),
            )
            for row in rows
        ]
        show_with_ages(("GROUP", "STATE", "LAG", "TOPICS"), shown, [ages.get(name) for name in sorted(states)])
    else:
        click.echo("There are no consumer groups.", err=True)


@groups.command("describe")
@click.argument("name", metavar="GROUP")
@json_option
@bootstrap_option
async def describe(name: str, as_json: bool, bootstrap: str) -> None:
    """Show the members of a group, its lag in each partition, and why it has rebalanced.

    BEHIND is the age of the first unread record. Finding it needs the right to read the topic.
    """
    from walrusmq.client.admin import Admin

    async with Admin(bootstrap) as admin:
        state, group = await _group(admin, name)
        if group is not None and group.protocol == SHARE:
            await describe_share_group(admin, group, as_json)
            return
        offsets = await admin.group_offsets(name)
        readers = {where: member for member in (group.members if group else ()) for where in member.partitions}
        ends = await _ends(admin, {where.topic for where in (*offsets, *readers)})
        lags = await _lags(admin, offsets, ends)
        ages = await lag_seconds(admin, offsets, lags, len(lags))
        rebalances = await admin.list_rebalances(name)
    listed = sorted({*offsets, *readers})
    partitions = [
        {
            "topic": where.topic,
            "partition": where.partition,
            "committed": offsets.get(where),
            "end": ends.get(where),
            "lag": lags.get(where),
            "lag_seconds": ages.get(where),
            "member": readers[where].member_id if where in readers else None,
            "host": readers[where].host if where in readers else None,
        }
        for where in listed
    ]
    details: dict[str, Any] = {
        "group": name,
        "state": state,
        "protocol": group.protocol if group else None,
        "coordinator": group.coordinator if group else None,
        "members": len(group.members) if group else None,
        "lag": sum(lags.values()),
        "lag_seconds": oldest(ages, lags),
        "partitions": partitions,
        "rebalances": rebalances_as_json(rebalances),
    }
    if as_json:
        click.echo(json.dumps(details, indent=2))
        return
    members = count(len(group.members), "member") if group else "members unknown"
    tell(f"{name}: {state}, {members}, lag {details['lag']:,}{behind_text(details['lag_seconds'])}")
    if group:
        tell(f"protocol: {group.protocol}" + (f", assignor: {group.assignor}" if group.assignor else ""))
    if partitions:
        columns = ("topic", "partition", "committed", "end", "lag", "member", "host")
        rows = [tuple("-" if each[column] is None else str(each[column]) for column in columns) for each in partitions]
        show_with_ages([column.upper() for column in columns], rows, list(map(ages.get, listed)), key_columns=2)
    show_rebalances(rebalances)


def _moment(_: click.Context, __: click.Parameter, text: str | None) -> Moment | int | None:
    """``"earliest"``, ``"latest"``, a time, or an offset as an int."""
    if text is None:
        return None
    text = text.strip()
    if text.lower() in PLACES:
        return PLACES[text.lower()]
    if text.isdecimal() and len(text) <= MAX_OFFSET_DIGITS:
        return int(text)
    try:
        return parse_moment(text)
    except ValueError:
        raise click.BadParameter(f"{text!r} isn't earliest, latest, an offset or a time like 10m") from None


@groups.command("reset")
@click.argument("name", metavar="GROUP")
@click.option("-t", "--topic", "topics", multiple=True, metavar="TOPIC", help="Default: all of the group's topics.")
@click.option(
    "-p", "--partition", "partitions", type=click.IntRange(0), multiple=True, metavar="N", help="Default: all."
)
@click.option("--to", callback=_moment, help="earliest, latest, an offset, a timestamp, or a time such as 10m.")
@click.option("--by", type=int, metavar="N", help="Move by N offsets: 1 skips a record, and -10 repeats ten.")
@click.option("--live", is_flag=True, help="Reset the group while its members run. They join it again.")
@click.option("--share", is_flag=True, help="If the group doesn't exist, make it a share group.")
@click.option("--only-back", is_flag=True, help="Move no offset forward, so that the group skips no record.")
@click.option("-n", "--dry-run", is_flag=True, help="Only show what would change.")
@json_option
@bootstrap_option
async def reset(
    name: str, topics: tuple[str, ...], partitions: tuple[int, ...], to: Moment | None, by: int | None, live: bool,
    share: bool, only_back: bool, dry_run: bool, as_json: bool, bootstrap: str,
) -> None:  # fmt: skip
    """Reset a group's offsets.

    Stop the group's members first, or use --live.
    """
    from walrusmq.client.admin import Admin

    if (to is None) == (by is None):
        raise click.UsageError("give either --to or --by")
    async with Admin(bootstrap) as admin:
        is_shared = await _is_share_group(admin, name, share)
        before: Mapping[TopicPartition, int | None]
        if is_shared:
            before = {where: each.start_offset for where, each in (await admin.share_group_offsets(name)).items()}
        else:
            before = await admin.group_offsets(name)
        requested = topics or _topics(before)
        if not requested:
            raise Failed(f"group {name} has read nothing yet: name a topic with --topic")
        if partitions and not topics and len(requested) > 1:
            raise Failed(f"group {name} reads {', '.join(requested)}: name the partition's topic with --topic")
        chosen = dict.fromkeys(requested, partitions or None)
        if to is None:
            after = await _shifted(admin, chosen, before, by or 0)
        else:
            after = await (_near(admin, chosen, to) if isinstance(to, int) else _places(admin, chosen, to))
        if only_back:
            after = {where: min(old, new) for where, new in after.items() if (old := before.get(where)) is not None}
        if live and not is_shared:
            await _reset_live(admin, name, {} if dry_run else after, {*before, *after})
        elif after and not dry_run:
            await (admin.reset_share_group(name, after) if is_shared else _reset_empty(admin, name, after))
    if as_json:
        moves = [{**where._asdict(), "before": before.get(where), "after": after[where]} for where in sorted(after)]
        click.echo(json.dumps({"group": name, "dry_run": dry_run, "partitions": moves}, indent=2))
        return
    rows = [
        (where.topic, str(where.partition), "-" if before.get(where) is None else str(before[where]), str(offset))
        for where, offset in sorted(after.items())
    ]
    show_table(("TOPIC", "PARTITION", "BEFORE", "AFTER"), rows, key_columns=2)
    if dry_run:
        click.echo("Nothing was changed.", err=True)


async def _reset_empty(admin: Admin, name: str, offsets: Mapping[TopicPartition, int]) -> None:
    from walrusmq.client.admin import HAS_MEMBERS

    try:
        await admin.reset_group(name, offsets)
    except BrokerError as error:
        if error.code not in HAS_MEMBERS:
            raise
        raise Failed(f"{explained(error)}, or add --live") from None


async def _reset_live(
    admin: Admin, name: str, offsets: Mapping[TopicPartition, int], with_offsets: set[TopicPartition]
) -> None:
    """Reset a running group, and warn of the partitions in which its members will have no offset to continue at."""
    try:
        members = (await admin.describe_group(name)).members
    except BrokerError as error:
        if error.code is not ErrorCode.GROUP_ID_NOT_FOUND:
            raise
        members = ()
    await admin.reset_group(name, offsets, live=True)
    if unknown := sorted({where for member in members for where in member.partitions} - with_offsets):
        names = ", ".join(map(str, unknown))
        tell(f"The group has no offset in {names}: there, its members begin anew at auto.offset.reset.", err=True)


async def _is_share_group(admin: Admin, name: str, is_asked_for: bool) -> bool:
    """Whether a group is a share group. This only asks its coordinator, so it works while other nodes are down."""
    try:
        is_shared = (await admin.describe_group(name)).protocol == SHARE
    except BrokerError as error:
        if error.code is not ErrorCode.GROUP_ID_NOT_FOUND:
            raise
        return is_asked_for
    except ConnectError as error:
        if error.reason != ConnectError.VERSION:
            raise
        return is_asked_for
    if is_asked_for and not is_shared:
        raise Failed(f"{name} is a consumer group: choose another name, or delete it")
    return is_shared


async def _places(admin: Admin, topics: Chosen, at: Moment) -> dict[TopicPartition, int]:
    found = [await admin.find_offsets(topic, at, partitions=numbers) for topic, numbers in topics.items()]
    return {where: offset for each in found for where, offset in each.items()}


async def _shifted(
    admin: Admin, topics: Chosen, before: Mapping[TopicPartition, int | None], by: int
) -> dict[TopicPartition, int]:
    """Shift the committed offsets, within each partition's offsets. A partition that has none is left out."""
    first, end = await _places(admin, topics, "earliest"), await _places(admin, topics, "latest")
    starts = {where: old for where in end if (old := before.get(where)) is not None}
    if by > 0:
        starts |= await _next_records(admin, {where: (old, end[where]) for where, old in starts.items()}, by)
    wanted = {where: start + by for where, start in starts.items()}
    if unread := ", ".join(str(where) for where in sorted(end.keys() - wanted.keys())):
        if not wanted or any(topics.values()):
            raise Failed(f"the group has no offset in {unread} to move from: use --to")
        tell(f"The group has no offset in {unread}, so nothing moves there.", err=True)
    nearest = {where: min(max(offset, first.get(where, 0)), end[where]) for where, offset in wanted.items()}
    if outside := [str(where) for where in sorted(nearest) if nearest[where] != wanted[where]]:
        tell(f"A move by {by} is out of range in {', '.join(outside)}: the nearest offset is used.", err=True)
    return nearest


async def _next_records(
    admin: Admin, spans: Mapping[TopicPartition, tuple[int, int]], by: int
) -> dict[TopicPartition, int]:
    """Where a move forward counts from: a committed offset may be that of a marker, or lie in a gap.

    Aborted records count, because some groups read them.
    """
    from walrusmq.client.admin_offsets import find_next

    stored = await find_next(admin, spans, "read_uncommitted")
    for where, offset in sorted((await find_next(admin, spans, "read_committed")).items()):
        if where in stored and stored[where] + by <= offset:
            advice = f"If the group reads only committed records, its next is at {offset}: --to {offset + 1} skips it"
            tell(f"Offset {stored[where]} of {where} is an aborted record. {advice}.", err=True)
    return stored


async def _near(admin: Admin, topics: Chosen, number: int) -> dict[TopicPartition, int]:
    """Clamp ``number`` to each partition's offsets.

    If the number exceeds every end offset and looks like a timestamp, return the offsets at that time instead.
    """
    first, end = await _places(admin, topics, "earliest"), await _places(admin, topics, "latest")
    if number > max(end.values(), default=0) and (timestamp_ms := _as_timestamp_ms(number)) is not None:
        moment = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(timestamp_ms / 1000))
        tell(f"No partition has offset {number}, so it is taken as a timestamp: {moment}.", err=True)
        return await _places(admin, topics, timestamp_ms)
    nearest = {where: min(max(number, first.get(where, 0)), last) for where, last in end.items()}
    if outside := [str(where) for where in sorted(nearest) if nearest[where] != number]:
        tell(f"Offset {number} is out of range in {', '.join(outside)}: the nearest offset is used.", err=True)
    return nearest


def _as_timestamp_ms(number: int) -> int | None:
    for ticks in TICKS_PER_SECOND:
        if FIRST_TIMESTAMP_S <= number // ticks <= time.time() + YEAR_S:
            return number * 1000 // ticks
    return None


@groups.command("delete")
@click.argument("names", metavar="GROUP...", nargs=-1, required=True)
@click.option("-y", "--yes", is_flag=True, help="Don't ask for confirmation.")
@json_option
@bootstrap_option
async def delete(names: tuple[str, ...], yes: bool, as_json: bool, bootstrap: str) -> None:
    """Delete groups with their committed offsets."""
    from walrusmq.client.admin import Admin

    names = tuple(dict.fromkeys(names))
    async with Admin(bootstrap) as admin:
        for name in names:
            await _group(admin, name)
        if not yes:
            confirm(f"Delete {', '.join(names)}?")
        for name in names:
            await admin.delete_group(name)
            show_result(as_json, {"group": name, "deleted": True}, f"deleted {name}")


async def _group(admin: Admin, name: str) -> tuple[str, GroupDescription | None]:
    """A group's state and description.

    The description is None for a group that is listed but can't be described, such as Kafka's streams groups.
    """
    try:
        group = await admin.describe_group(name)
    except BrokerError as error:
        if error.code is not ErrorCode.GROUP_ID_NOT_FOUND or name not in (states := await admin.list_groups()):
            raise
        return states[name], None
    return group.state, group


async def _of_each(offsets_of: Callable[[str], Awaitable[T]], names: Sequence[str]) -> dict[str, T | None]:
    """Fetch each group's offsets. A group that fails gets a warning and None, so the rest can still be listed."""

    async def ask(name: str) -> T | None:
        try:
            return await offsets_of(name)
        except BrokerError as error:
            tell(f"The lag of {name} is unknown: {explained(error)}", err=True)
            return None

    return dict(zip(names, await asyncio.gather(*map(ask, names)), strict=True))


async def _ends(admin: Admin, topics: Iterable[str]) -> dict[TopicPartition, int]:
    """The end offsets. Skips deleted topics, and skips leaderless partitions with a warning."""
    requested = set(topics)
    present = [each for each in await admin.describe_topics() if each.name in requested]
    led = {topic.name: [each.partition for each in topic.partitions if each.leader >= 0] for topic in present}
    if down := [f"{topic.name}-{each.partition}" for topic in present for each in topic.partitions if each.leader < 0]:
        tell(f"The lag leaves out partitions whose leader is down: {', '.join(down)}", err=True)
    found = await asyncio.gather(*(admin.find_offsets(name, partitions=numbers) for name, numbers in led.items()))
    return {where: end for each in found for where, end in each.items()}


async def _lags(
    admin: Admin, offsets: Mapping[TopicPartition, int], ends: Mapping[TopicPartition, int]
) -> dict[TopicPartition, int]:
    spans = {where: (offset, ends[where]) for where, offset in offsets.items() if where in ends}
    behind = {where: (offset, end) for where, (offset, end) in spans.items() if offset < end}
    return dict.fromkeys(spans, 0) | await admin.count_records(behind)


async def _lags_of_all(
    admin: Admin, offsets: Mapping[str, Mapping[TopicPartition, int] | None], ends: Mapping[TopicPartition, int]
) -> dict[str, Lags]:
    room = asyncio.Semaphore(GROUPS_AT_ONCE)

    async def counted(name: str, own: Mapping[TopicPartition, int]) -> tuple[str, Lags]:
        async with room:
            return name, await _lags(admin, own, ends)

    return dict(await asyncio.gather(*(counted(name, own) for name, own in offsets.items() if own is not None)))


async def _ages_of_all(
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


def _topics(offsets: Iterable[TopicPartition]) -> list[str]:
    return sorted({where.topic for where in offsets})
