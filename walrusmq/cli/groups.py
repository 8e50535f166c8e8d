"""``walrusmq groups``: consumer groups, their lag, and their offsets."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any

import click

from walrusmq.cli.bootstrap import bootstrap_option
from walrusmq.cli.commands import Failed, Group, confirm, count, json_option, show_result
from walrusmq.cli.moments import parse_moment
from walrusmq.cli.tables import show_table

if TYPE_CHECKING:
    from walrusmq.client.admin import Admin
    from walrusmq.client.metadata import TopicPartition
    from walrusmq.client.offsets import Moment


@click.group("groups", cls=Group)
def groups() -> None:
    """List, describe, reset and delete consumer groups."""


@groups.command("list")
@json_option
@bootstrap_option
async def list_groups(as_json: bool, bootstrap: str) -> None:
    """List all groups with their lag."""
    from walrusmq.client.admin import Admin

    async with Admin(bootstrap) as admin:
        states = await admin.list_groups()
        offsets = dict(zip(states, await asyncio.gather(*map(admin.group_offsets, states)), strict=True))
        ends = await _ends(admin, {where.topic for each in offsets.values() for where in each})
    rows: list[dict[str, Any]] = [
        {"group": name, "state": states[name], "lag": _lag(offsets[name], ends), "topics": _topics(offsets[name])}
        for name in sorted(states)
    ]
    if as_json:
        click.echo(json.dumps(rows, indent=2))
    elif rows:
        shown = [(row["group"], row["state"], f"{row['lag']:,}", ", ".join(row["topics"])) for row in rows]
        show_table(("GROUP", "STATE", "LAG", "TOPICS"), shown)
    else:
        click.echo("There are no consumer groups.", err=True)


@groups.command("describe")
@click.argument("name", metavar="GROUP")
@json_option
@bootstrap_option
async def describe(name: str, as_json: bool, bootstrap: str) -> None:
    """Show the members of a group, and its lag in each partition."""
    from walrusmq.client.admin import Admin

    async with Admin(bootstrap) as admin:
        group = await admin.describe_group(name)
        offsets = await admin.group_offsets(name)
        readers = {where: member for member in group.members for where in member.partitions}
        ends = await _ends(admin, {where.topic for where in (*offsets, *readers)})
    partitions = [
        {
            "topic": where.topic,
            "partition": where.partition,
            "committed": offsets.get(where),
            "end": ends.get(where),
            "lag": _lag({where: offsets[where]}, ends) if where in offsets and where in ends else None,
            "member": readers[where].member_id if where in readers else None,
            "host": readers[where].host if where in readers else None,
        }
        for where in sorted({*offsets, *readers})
    ]
    facts: dict[str, Any] = {
        "group": name,
        "state": group.state,
        "coordinator": group.coordinator,
        "members": len(group.members),
        "lag": _lag(offsets, ends),
        "partitions": partitions,
    }
    if as_json:
        click.echo(json.dumps(facts, indent=2))
        return
    click.echo(f"{name}: {group.state}, {count(len(group.members), 'member')}, lag {facts['lag']:,}")
    if partitions:
        columns = ("topic", "partition", "committed", "end", "lag", "member", "host")
        rows = [tuple("-" if each[column] is None else str(each[column]) for column in columns) for each in partitions]
        show_table([column.upper() for column in columns], rows)


def _moment(_: click.Context, __: click.Parameter, text: str) -> Moment | int:
    """``"earliest"``, ``"latest"``, a time, or an offset as an int."""
    if text in ("earliest", "latest"):
        return text
    if text.isdecimal():
        return int(text)
    try:
        return parse_moment(text)
    except ValueError:
        raise click.BadParameter(f"{text!r} isn't earliest, latest, an offset or a time like 10m") from None


@groups.command("reset")
@click.argument("name", metavar="GROUP")
@click.option("-t", "--topic", "topics", multiple=True, metavar="TOPIC", help="Default: all of the group's topics.")
@click.option("--to", required=True, callback=_moment, help="earliest, latest, an offset, or a time such as 10m.")
@click.option("-n", "--dry-run", is_flag=True, help="Only show what would change.")
@json_option
@bootstrap_option
async def reset(name: str, topics: tuple[str, ...], to: Moment, dry_run: bool, as_json: bool, bootstrap: str) -> None:
    """Reset a group's offsets.

    Stop the group's members first.
    """
    from walrusmq.client.admin import Admin

    async with Admin(bootstrap) as admin:
        before = await admin.group_offsets(name)
        wanted = topics or _topics(before)
        if not wanted:
            raise Failed(f"group {name} has read nothing yet: name a topic with --topic")
        after: dict[TopicPartition, int] = {}
        for topic in wanted:
            after |= await _places(admin, topic, to)
        if not dry_run:
            await admin.reset_group(name, after)
    if as_json:
        moves = [{**where._asdict(), "before": before.get(where), "after": after[where]} for where in sorted(after)]
        click.echo(json.dumps({"group": name, "dry_run": dry_run, "partitions": moves}, indent=2))
        return
    rows = [
        (where.topic, str(where.partition), str(before.get(where, "-")), str(offset))
        for where, offset in sorted(after.items())
    ]
    show_table(("TOPIC", "PARTITION", "BEFORE", "AFTER"), rows)
    if dry_run:
        click.echo("Nothing was changed.", err=True)


async def _places(admin: Admin, topic: str, to: Moment) -> dict[TopicPartition, int]:
    """The target offset in each partition, clamped to the partition's range."""
    if not isinstance(to, int):
        return await admin.find_offsets(topic, to)
    first, end = await admin.find_offsets(topic, "earliest"), await admin.find_offsets(topic, "latest")
    return {where: min(max(to, offset), end[where]) for where, offset in first.items()}


@groups.command("delete")
@click.argument("names", metavar="GROUP...", nargs=-1, required=True)
@click.option("-y", "--yes", is_flag=True, help="Don't ask.")
@json_option
@bootstrap_option
async def delete(names: tuple[str, ...], yes: bool, as_json: bool, bootstrap: str) -> None:
    """Delete groups with their committed offsets."""
    from walrusmq.client.admin import Admin

    async with Admin(bootstrap) as admin:
        for name in names:
            await admin.describe_group(name)
        if not yes:
            confirm(f"Delete {', '.join(names)}?")
        for name in names:
            await admin.delete_group(name)
            show_result(as_json, {"group": name, "deleted": True}, f"deleted {name}")


async def _ends(admin: Admin, topics: Iterable[str]) -> dict[TopicPartition, int]:
    """The end offsets. Skips deleted topics, and skips leaderless partitions with a warning."""
    wanted = set(topics)
    present = [each for each in await admin.describe_topics() if each.name in wanted]
    led = {topic.name: [each.partition for each in topic.partitions if each.leader >= 0] for topic in present}
    if down := [f"{topic.name}-{each.partition}" for topic in present for each in topic.partitions if each.leader < 0]:
        click.echo(f"The lag leaves out partitions whose leader is down: {', '.join(down)}", err=True)
    found = await asyncio.gather(*(admin.find_offsets(name, partitions=numbers) for name, numbers in led.items()))
    return {where: end for each in found for where, end in each.items()}


def _lag(offsets: Mapping[TopicPartition, int], ends: Mapping[TopicPartition, int]) -> int:
    return sum(max(ends.get(where, offset) - offset, 0) for where, offset in offsets.items())


def _topics(offsets: Iterable[TopicPartition]) -> list[str]:
    return sorted({where.topic for where in offsets})
