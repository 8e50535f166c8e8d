"""``walrusmq groups``: consumer groups and share groups, their lag, and their offsets."""

import json
from typing import Any

import click

from walrusmq.cli.connecting.bootstrap import bootstrap_option, destructive_bootstrap_option
from walrusmq.cli.groups.delete import delete
from walrusmq.cli.groups.history import (
    behind_text,
    lag_seconds,
    oldest,
    rebalances_as_json,
    show_rebalances,
    show_with_ages,
)
from walrusmq.cli.groups.lags import (
    ages_of_groups,
    explain_lag,
    lags_of_groups,
    offsets_of_groups,
    topics_of,
)
from walrusmq.cli.groups.outlook import find_outlook, outlook_as_json, show_idle_members, show_outlook
from walrusmq.cli.groups.reset import offsets_of, reset
from walrusmq.cli.groups.share_groups import SHARE, describe_share_group
from walrusmq.cli.groups.skip import skip
from walrusmq.cli.groups.watch import require_group
from walrusmq.cli.output.explanations import explained
from walrusmq.cli.parsing.commands import Failed, Group, json_option, show_result, tell
from walrusmq.client.errors import ClientError
from walrusmq.client.servers import Servers
from walrusmq.findings import wording
from walrusmq.findings.trends import Outlook
from walrusmq.runtime.text.plurals import counted


@click.group("groups", cls=Group)
def groups() -> None:
    """List, describe, reset and delete consumer and share groups."""


@groups.command("list")
@json_option
@bootstrap_option
async def list_groups(as_json: bool, bootstrap: Servers) -> None:
    """List all groups with their lag. For a share group, the lag is its backlog.

    BEHIND is the age of the oldest unread record. Finding it needs permission to read the topic.
    """
    from walrusmq.cli.shown_listings import list_to_show
    from walrusmq.client.admin import listings
    from walrusmq.client.admin.admin import Admin

    async with Admin(bootstrap) as admin:
        listing = await list_to_show(admin, listings.GROUPS)
        states = listings.group_states(listing.entries)
        protocols = listings.group_protocols(listing.entries)
        shared = [name for name in states if protocols.get(name) == SHARE]
        positions = await offsets_of_groups(admin.share_group_offsets, shared)
        offsets = await offsets_of_groups(admin.group_offsets, [name for name in states if name not in positions])

        running = {name: protocols.get(name) for name, state in states.items() if state not in ("Empty", "Dead")}
        try:
            lags, _ = await lags_of_groups(admin, offsets, running, positions)
        except ClientError as error:
            tell(f"The lag of the groups is unknown: {explained(error)}", err=True)
            lags = {}

        try:
            ages = await ages_of_groups(admin, sorted(lags, key=lambda name: name not in running), lags)
        except ClientError as error:
            tell(f"BEHIND is unknown: {explained(error)}", err=True)
            ages = {}

    rows: list[dict[str, Any]] = [
        {
            "group": name,
            "state": states[name],
            "protocol": protocols.get(name),
            "lag": lags[name].total if name in lags else None,
            "lag_seconds": ages.get(name),
            "topics": topics_of(
                [*(offsets.get(name) or positions.get(name) or ()), *(lags[name].lags if name in lags else ())]
            ),
            "unknown_partitions": lags[name].unknown_partitions if name in lags else None,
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
        if partial := [row for row in rows if row["lag"] and row["unknown_partitions"]]:
            describe = wording.command("groups describe", partial[0]["group"] if len(partial) == 1 else "GROUP")
            tell(f"The lag of {counted(len(partial), 'group')} may be higher: {describe} says why.", err=True)
    elif not listing.gap:
        click.echo("There are no consumer groups.", err=True)


@groups.command("describe")
@click.argument("name", metavar="GROUP")
@json_option
@bootstrap_option
async def describe(name: str, as_json: bool, bootstrap: Servers) -> None:
    """Show a group's members, lag and rebalances.

    The lag is shown for each partition, and each rebalance with its cause.
    BEHIND is the age of the first unread record. Finding it needs permission to read the topic.
    """
    from walrusmq.client.admin.admin import Admin

    async with Admin(bootstrap) as admin:
        state, group = await require_group(admin, name)
        if group is not None and group.protocol == SHARE:
            await describe_share_group(admin, group, as_json)
            return

        offsets = await admin.group_offsets(name)
        group_members = group.members if group else ()
        readers = {where: member for member in group_members for where in member.partitions}

        running = {name: group.protocol} if group and group.members else {}
        lags, extents = await lags_of_groups(admin, {name: offsets}, running, positions={})
        lag = lags[name]
        ages = await lag_seconds(admin, lag.next_offsets, lag.lags)

        rebalances = await admin.list_rebalances(name)
        outlook = await find_outlook(admin, name) if running and lag.total else Outlook()

    # In a rebalance, and in a group that doesn't read topics, no partition is no sign of idleness.
    idle = [member for member in group_members if not member.partitions] if readers and state == "Stable" else []

    listed = sorted({*offsets, *readers, *lag.lags})
    partitions = [
        {
            "topic": where.topic,
            "partition": where.partition,
            "committed": offsets.get(where),
            "end": extents.ends.get(where),
            "lag": lag.lags.get(where),
            "lag_seconds": ages.get(where),
            "member": readers[where].member_id if where in readers else None,
            "host": readers[where].host if where in readers else None,
            "stuck": where in outlook.stuck,
        }
        for where in listed
    ]

    details: dict[str, Any] = {
        "group": name,
        "state": state,
        "protocol": group.protocol if group else None,
        "coordinator": group.coordinator if group else None,
        "members": len(group.members) if group else None,
        "idle_members": [
            {"member": member.member_id, "client": member.client_id, "host": member.host} for member in idle
        ],
        "lag": lag.total,
        "lag_seconds": None if lag.total is None else oldest(ages, lag.counted),
        "unknown_partitions": lag.unknown_partitions,
        "dropped_topics": lag.dropped_topics,
        **outlook_as_json(outlook),
        "partitions": partitions,
        "rebalances": rebalances_as_json(rebalances),
    }

    if as_json:
        click.echo(json.dumps(details, indent=2))
        return

    members = counted(len(group.members), "member") if group else "members unknown"
    tell(f"{name}: {state}, {members}, lag {lag.describe()}{behind_text(details['lag_seconds'])}")
    if group:
        tell(f"protocol: {group.protocol}" + (f", assignor: {group.assignor}" if group.assignor else ""))

    if partitions:
        columns = ("topic", "partition", "committed", "end", "lag", "member", "host")
        rows = [[_cell(column, partition[column]) for column in columns] for partition in partitions]
        show_with_ages([column.upper() for column in columns], rows, list(map(ages.get, listed)), key_columns=2)

    explain_lag(name, lag, offsets)
    show_idle_members(idle)
    show_outlook(name, outlook)
    show_rebalances(rebalances)


def _cell(column: str, value: object) -> str:
    """Brokers put a slash before a host, as Java prints it."""
    if value is None:
        return "-"
    return str(value).removeprefix("/") if column == "host" else str(value)


groups.add_command(reset)
groups.add_command(skip)
groups.add_command(delete)


@groups.command("delete-offsets")
@click.argument("name", metavar="GROUP")
@click.option("-t", "--topic", "topics", multiple=True, required=True, metavar="TOPIC", help="May be repeated.")
@click.option("-y", "--yes", is_flag=True, expose_value=False, help="Has no effect: this command doesn't ask.")
@json_option
@destructive_bootstrap_option
async def delete_offsets(name: str, topics: tuple[str, ...], as_json: bool, bootstrap: Servers) -> None:
    """Forget a topic that a group no longer reads.

    This deletes the group's offsets in the topic. A consumer group may keep running, unless a member subscribes to the
    topic. A share group must be stopped first.
    """
    from walrusmq.client.admin.admin import Admin

    topics = tuple(dict.fromkeys(topics))
    async with Admin(bootstrap) as admin:
        _, group = await require_group(admin, name)
        is_shared = group is not None and group.protocol == SHARE
        offsets = await offsets_of(admin, name, is_shared=is_shared)
        if missing := [topic for topic in topics if topic not in topics_of(offsets)]:
            raise Failed(f"group {name} has no offsets in {', '.join(missing)}. Nothing was deleted")

        remove = admin.delete_share_group_offsets if is_shared else admin.delete_group_offsets
        for topic in topics:
            await remove(name, topic)

            deleted = {where: offset for where, offset in sorted(offsets.items()) if where.topic == topic}
            partitions = [{"partition": where.partition, "offset": offset} for where, offset in deleted.items()]
            places = ", ".join(f"{where} at {offset}" for where, offset in deleted.items())
            result = {"group": name, "topic": topic, "deleted": True, "partitions": partitions}
            show_result(as_json, result, f"deleted the offsets of {name}: {places}")
