"""``walrusmq groups reset``: move a group's offsets."""

import json
import re
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from itertools import batched
from typing import TYPE_CHECKING

import click

from walrusmq.cli.connecting.bootstrap import destructive_bootstrap_option
from walrusmq.cli.groups.lags import topics_of
from walrusmq.cli.groups.reset_places import Before, Chosen, Offsets, Places
from walrusmq.cli.groups.share_groups import SHARE
from walrusmq.cli.groups.watch import (
    find_group,
    report_return,
    wait_option,
    warn_if_given,
    warn_of_libraries,
    warn_of_missing_offsets,
)
from walrusmq.cli.output.explanations import explained
from walrusmq.cli.output.tables import show_table
from walrusmq.cli.parsing.commands import Failed, command, json_option, listed, tell
from walrusmq.cli.parsing.doubts import Doubts, yes_option
from walrusmq.cli.parsing.moments import END_WORDS, FIRST_WORDS, duration_text, parse_moment
from walrusmq.client.errors import BrokerError, ConnectError
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.servers import Servers
from walrusmq.findings import wording
from walrusmq.protocol.topic_partition import by_topic
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.timing import clocks

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin, GroupDescription
    from walrusmq.client.admin.offset_queries import Moment

PLACES = dict.fromkeys(FIRST_WORDS, "earliest") | dict.fromkeys(END_WORDS, "latest")
WAIT_S = 20
"""A member needs up to two heartbeats to find out about a live reset, and then a rebalance."""
FIRST_TIMESTAMP_S = 1_000_000_000
"""September 2001. A smaller number is never interpreted as a timestamp."""
YEAR_S = 365 * 86_400
TICKS_PER_SECOND = (1, 10**3, 10**6, 10**9)
"""Timestamps come in seconds, milliseconds, microseconds and nanoseconds."""
MAX_OFFSET_DIGITS = 19
OFFSETS_PER_WORD = 80
"""So many fit into one word of a printed command."""

_WITH_PARTITIONS = re.compile(r"([^:]+):([0-9]{1,9}(?:, ?[0-9]{1,9})*)")
_PARTITION_AND_OFFSET = re.compile(rf" ?([0-9]{{1,9}})=([0-9]{{1,{MAX_OFFSET_DIGITS}}})")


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


def _named_offsets(_: click.Context, __: click.Parameter, texts: tuple[str, ...]) -> Offsets:
    named: Offsets = {}
    for text in texts:
        topic, _colon, pairs = text.partition(":")
        for pair in pairs.split(","):
            found = _PARTITION_AND_OFFSET.fullmatch(pair)
            if found is None or not topic:
                raise click.BadParameter(f"{text!r} should look like orders:0=17,1=4")
            where = TopicPartition(topic, int(found[1]))
            if named.setdefault(where, int(found[2])) != int(found[2]):
                raise click.BadParameter(f"{where} has two offsets")
    return named


@command("reset")
@click.argument("name", metavar="GROUP")
@click.option(
    "-t",
    "--topic",
    "topics",
    multiple=True,
    metavar="TOPIC",
    help="Such as orders, or orders:0,1 for two of its partitions. Default: all of the group's topics.",
)
@click.option(
    "-p", "--partition", "partitions", type=click.IntRange(0), multiple=True, metavar="N", help="Default: all."
)
@click.option("--to", callback=_moment, help="earliest, latest, an offset, a timestamp, or a time such as 10m.")
@click.option("--by", type=int, metavar="N", help="Move by N offsets in each partition: -10 repeats ten.")
@click.option(
    "--offsets",
    "named",
    callback=_named_offsets,
    multiple=True,
    metavar="TOPIC:N=OFFSET,...",
    help="An offset for each partition, such as orders:0=17,1=4. You can repeat this.",
)
@click.option("--live", is_flag=True, help="Reset the group while its members run. They join it again.")
@wait_option(WAIT_S, "With --live: how long to wait for the members to join again.")
@click.option("--share", is_flag=True, help="If the group doesn't exist, make it a share group.")
@click.option("--only-back", is_flag=True, help="Move no offset forward, so that the group skips no record.")
@click.option("-n", "--dry-run", is_flag=True, help="Only show what would change.")
@yes_option("Reset the group in spite of warnings.")
@json_option
@destructive_bootstrap_option
async def reset(
    name: str,
    topics: tuple[str, ...],
    partitions: tuple[int, ...],
    to: Moment | None,
    by: int | None,
    named: Offsets,
    live: bool,
    wait_s: int,
    share: bool,
    only_back: bool,
    dry_run: bool,
    yes: bool,
    as_json: bool,
    bootstrap: Servers,
) -> None:
    """Reset a group's offsets.

    Stop the group's members first, or use --live. To get past one bad record, use `walrusmq groups skip`.

    A reset says how many unread records it skips. --dry-run shows that first, and --only-back prevents it.
    It also prints the command that puts the offsets back.
    """
    from walrusmq.client.admin.admin import Admin

    if named and (to is not None or by is not None or topics or partitions):
        raise click.UsageError("--offsets can't go with --to, --by, --topic or --partition")
    if not named and (to is None) == (by is None):
        raise click.UsageError("give either --to or --by")
    if not live:
        warn_if_given("wait_s", "--wait has no effect without --live.")

    async with Admin(bootstrap) as admin:
        group = await _describe_group(admin, name)
        members = group.members if group else ()
        is_shared = group.protocol == SHARE if group else share
        if share and not is_shared:
            raise Failed(f"{name} is a consumer group: choose another name, or delete it")

        before = await offsets_of(admin, name, is_shared=is_shared)
        chosen = by_topic(sorted(named)) or _choose_partitions(name, topics, partitions, before)
        places = await Places.find(admin, chosen)
        if isinstance(to, int):
            to = _offset_or_time(places, to)

        after = _keep_in_range(places, named, "An offset") if named else await _targets(places, before, to=to, by=by)
        if only_back:
            after = {where: min(old, new) for where, new in after.items() if (old := before.get(where)) is not None}

        if live and is_shared:
            tell("--live has no effect on a share group: its members must be stopped.", err=True)

        is_live = live and not is_shared
        doubts = Doubts(yes=yes)
        if group is None and not before and after:
            tell_of_new_group(name, doubts, is_live=is_live)
        elif before and (new := set(topics_of(after)) - set(topics_of(before))):
            tell(f"Group {name} has no offsets in {listed(new)}, only in {listed(topics_of(before))}.", err=True)

        if skipped := places.skipped(before, after):
            _warn_of_missing_place(after, to, doubts)
            _tell_of_skips(name, skipped, before, suggests_skip=not (is_shared or named))
        if is_live and members:
            assigned = {where for member in members for where in member.partitions}
            await warn_of_missing_offsets(admin, assigned - {*before, *after}, doubts)
            await warn_of_libraries(admin, members, doubts)
        if not dry_run:
            doubts.settle(f"Reset {name} anyway?")

        if is_live:
            await admin.reset_group(name, {} if dry_run else after, live=True)
        elif after and not dry_run:
            await (admin.reset_share_group(name, after) if is_shared else _reset_empty(admin, name, after))

        _show(name, before, after, dry_run=dry_run, as_json=as_json)
        if dry_run and not as_json:
            tell("Nothing was changed.", err=True)
        elif not as_json:
            _tell_of_undoing(name, before, after, is_live=is_live)
        if is_live and members and after and wait_s and not dry_run:
            await report_return(admin, name, members=len(members), offsets=after, wait_s=wait_s)


async def offsets_of(admin: Admin, name: str, *, is_shared: bool) -> Before:
    """A consumer group's committed offsets, or a share group's start offsets."""
    if not is_shared:
        return await admin.group_offsets(name)

    positions = await admin.share_group_offsets(name)
    return {where: position.start_offset for where, position in positions.items()}


def _choose_partitions(name: str, topics: Sequence[str], partitions: Sequence[int], before: Before) -> Chosen:
    requested = topics or topics_of(before)
    if not requested:
        raise Failed(f"group {name} has read nothing yet: name a topic with --topic")
    if partitions and not topics and len(requested) > 1:
        raise Failed(f"group {name} reads {', '.join(requested)}: name the partition's topic with --topic")

    named: dict[str, list[int]] = {}
    for text in requested:
        if ":" not in text:
            continue
        found = _WITH_PARTITIONS.fullmatch(text)
        if found is None or partitions:
            raise click.UsageError("name partitions either as in --topic orders:0,1 or with --partition")
        named.setdefault(found[1], []).extend(map(int, found[2].split(",")))

    return {**named, **{text: partitions or None for text in requested if ":" not in text}}


async def _targets(places: Places, before: Before, *, to: Moment | None, by: int | None) -> Offsets:
    if to is None:
        return _keep_in_range(places, await _shift_offsets(places, before, by or 0), f"A move by {by}")
    if isinstance(to, int):
        return _keep_in_range(places, dict.fromkeys(places.ends, to), f"Offset {to}")

    return await places.at(to)


def _keep_in_range(places: Places, wanted: Offsets, what: str) -> Offsets:
    nearest = places.nearest(wanted)
    if outside := [str(where) for where in sorted(nearest) if nearest[where] != wanted[where]]:
        tell(f"{what} is out of range in {', '.join(outside)}: the nearest offset is used.", err=True)
    return nearest


def _show(name: str, before: Before, after: Offsets, *, dry_run: bool, as_json: bool) -> None:
    if as_json:
        moves = [{**where._asdict(), "before": before.get(where), "after": after[where]} for where in sorted(after)]
        click.echo(json.dumps({"group": name, "dry_run": dry_run, "partitions": moves}, indent=2))
        return

    rows = [
        (where.topic, str(where.partition), "-" if before.get(where) is None else str(before[where]), str(offset))
        for where, offset in sorted(after.items())
    ]
    show_table(("TOPIC", "PARTITION", "BEFORE", "AFTER"), rows, key_columns=2)


async def _reset_empty(admin: Admin, name: str, offsets: Mapping[TopicPartition, int]) -> None:
    from walrusmq.client.admin.admin import HAS_MEMBERS

    try:
        await admin.reset_group(name, offsets)
    except BrokerError as error:
        if error.code not in HAS_MEMBERS:
            raise
        raise Failed(f"{explained(error)}, or add --live") from None


async def _describe_group(admin: Admin, name: str) -> GroupDescription | None:
    """None if there is no such group, or if the broker is too old to describe it."""
    try:
        return await find_group(admin, name)
    except ConnectError as error:
        if error.reason != ConnectError.VERSION:
            raise
        return None


async def _shift_offsets(places: Places, before: Before, by: int) -> Offsets:
    """Shift the committed offsets. A partition that has none is left out."""
    starts = {where: old for where in places.ends if (old := before.get(where)) is not None}
    if by > 0:
        spans = {where: (old, places.ends[where]) for where, old in starts.items()}
        starts |= await _next_records(places.admin, spans, by)
        wanted = {where: start + by for where, start in starts.items()}
    else:
        wanted = await _step_back(places.admin, starts, -by)

    if unread := ", ".join(str(where) for where in sorted(places.ends.keys() - wanted.keys())):
        if not wanted or any(places.chosen.values()):
            raise Failed(f"the group has no offset in {unread} to move from: use --to")
        tell(f"The group has no offset in {unread}, so nothing moves there.", err=True)
    return wanted


async def _step_back(admin: Admin, starts: Mapping[TopicPartition, int], count: int) -> Offsets:
    """The gap after a restore doesn't count."""
    from walrusmq.client.admin.offset_queries import find_gaps
    from walrusmq.protocol.gaps import start_of_last

    gaps = await find_gaps(admin, (where.topic for where in starts))
    return {where: start_of_last(count, start, gaps.get(where, ())) for where, start in starts.items()}


async def _next_records(admin: Admin, spans: Mapping[TopicPartition, tuple[int, int]], by: int) -> Offsets:
    """Where a move forward counts from: a committed offset may be that of a marker, or lie in a gap.

    Aborted records count, because some groups read them.
    """
    from walrusmq.client.admin.offset_queries import find_next

    stored = await find_next(admin, spans, "read_uncommitted")
    for where, offset in sorted((await find_next(admin, spans, "read_committed")).items()):
        if where in stored and stored[where] + by <= offset:
            advice = f"If the group reads only committed records, its next is at {offset}: --to {offset + 1} skips it"
            tell(f"Offset {stored[where]} of {where} is an aborted record. {advice}.", err=True)
    return stored


def _offset_or_time(places: Places, number: int) -> int | datetime:
    """A number is a time if it exceeds every end offset, and looks like a timestamp."""
    timestamp_ms = _as_timestamp_ms(number)
    if timestamp_ms is None or number <= max(places.ends.values(), default=0):
        return number

    moment = datetime.fromtimestamp(timestamp_ms / 1000, UTC)
    tell(f"No partition has offset {number}, so it is taken as a timestamp: {moment:%Y-%m-%d %H:%M:%S} UTC.", err=True)
    return moment


def _as_timestamp_ms(number: int) -> int | None:
    for ticks in TICKS_PER_SECOND:
        if FIRST_TIMESTAMP_S <= number // ticks <= clocks.wall_s() + YEAR_S:
            return number * 1000 // ticks
    return None


def _warn_of_missing_place(after: Offsets, to: Moment | None, doubts: Doubts) -> None:
    """The end stands in for a place beyond it. That matters only if the group then passes over records."""
    if isinstance(to, datetime) and (ahead_s := to.timestamp() - clocks.wall_s()) >= 1:
        advice = "A time without a zone is local: add Z for UTC"
        doubts.add(f"that time is {duration_text(ahead_s)} in the future, so it means the end. {advice}")
    elif isinstance(to, int) and to > max(after.values()):
        doubts.add(f"no partition has offset {to}, so it means the end: use --to latest for that")


def _tell_of_skips(name: str, skipped: Offsets, before: Before, *, suggests_skip: bool) -> None:
    """Say how many unread records the group passes over, in the partitions where it has an offset."""
    skipped = {where: count for where, count in skipped.items() if before.get(where) is not None}
    if not skipped:
        return

    records = counted(sum(skipped.values()), "unread record")
    skip = wording.command("groups skip", name)
    keeping = f". {skip} skips one bad record, and keeps it" if suggests_skip else ""
    tell(f"This skips up to {records}, in {listed(skipped)}{keeping}.", err=True)


def _tell_of_undoing(name: str, before: Before, after: Offsets, *, is_live: bool) -> None:
    """A reset takes no offset away, so a partition that had none keeps its new one."""
    olds = {where: old for where, new in after.items() if (old := before.get(where)) is not None and old != new}
    if not olds:
        return

    options = ["--live"] if is_live else []
    for topic, partitions in by_topic(sorted(olds)).items():
        pairs = (f"{partition}={olds[TopicPartition(topic, partition)]}" for partition in partitions)
        for some in batched(pairs, OFFSETS_PER_WORD, strict=False):
            options += "--offsets", f"{topic}:{','.join(some)}"

    is_whole = all(before.get(where) is not None for where in after)
    undo = "To undo this" if is_whole else "To undo this where the group had an offset"
    tell(f"{undo}, run {wording.command('groups reset', name, *options)}.", err=True)


def tell_of_new_group(name: str, doubts: Doubts, *, is_live: bool) -> None:
    """With ``--live``, the user has stated that the group exists."""
    finding = f"is no group {name}, so the reset creates it"
    if is_live:
        doubts.add(f"there {finding}, although --live is for one that runs")
    else:
        tell(f"There {finding}. `walrusmq groups list` shows the others.", err=True)
