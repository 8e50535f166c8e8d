"""``walrusmq groups reset``: move a group's offsets."""

from __future__ import annotations

import json
import time
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

import click

from walrusmq.cli.bootstrap import bootstrap_option
from walrusmq.cli.commands import Failed, command, json_option, tell
from walrusmq.cli.explanations import explained
from walrusmq.cli.group_lags import (
    topics_of,
)
from walrusmq.cli.moments import parse_moment
from walrusmq.cli.share_groups import SHARE
from walrusmq.cli.tables import show_table
from walrusmq.client.errors import BrokerError, ConnectError
from walrusmq.protocol.error_codes import ErrorCode

if TYPE_CHECKING:
    from walrusmq.client.admin import Admin
    from walrusmq.client.metadata import TopicPartition
    from walrusmq.client.offsets import Moment

PLACES = {"earliest": "earliest", "beginning": "earliest", "start": "earliest", "latest": "latest", "end": "latest"}
FIRST_TIMESTAMP_S = 1_000_000_000
"""September 2001. A smaller number is never interpreted as a timestamp."""
YEAR_S = 365 * 86_400
TICKS_PER_SECOND = (1, 10**3, 10**6, 10**9)
"""Timestamps come in seconds, milliseconds, microseconds and nanoseconds."""
MAX_OFFSET_DIGITS = 19
Chosen = Mapping[str, Sequence[int] | None]
"""Partitions by topic. None stands for all of them."""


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


@command("reset")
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
        requested = topics or topics_of(before)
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
