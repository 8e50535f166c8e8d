"""The output of ``walrusmq groups describe`` for a share group."""

from __future__ import annotations

import json
from collections import Counter
from typing import TYPE_CHECKING, Any

import click

from walrusmq.cli.groups.history import behind_text, lag_seconds, oldest, rebalances_as_json, show_rebalances
from walrusmq.cli.output.tables import show_table
from walrusmq.cli.parsing.commands import tell
from walrusmq.client.offsets.lag import total_lag
from walrusmq.runtime.text.plurals import counted

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin, GroupDescription

COLUMNS = ("topic", "partition", "start", "backlog", "in_flight", "members")

SHARE = "share"
"""The protocol of a share group."""


async def describe_share_group(admin: Admin, group: GroupDescription, as_json: bool) -> None:
    """Show the backlog in each partition. Only WalrusMQ says how many records are in flight."""
    from walrusmq.client.admin.admin import SharePosition

    positions = await admin.share_group_offsets(group.group)
    readers = Counter(where for member in group.members for where in member.partitions)
    partitions: list[dict[str, Any]] = [
        dict(zip(COLUMNS, (*where, *positions.get(where, SharePosition(None, None)), readers[where]), strict=True))
        for where in sorted({*positions, *readers})
    ]
    backlog = total_lag(row["backlog"] for row in partitions)
    in_flight = total_lag(row["in_flight"] for row in partitions)
    starts = {where: position.start_offset for where, position in positions.items()}
    lags = {where: position.backlog for where, position in positions.items()}
    seconds = oldest(await lag_seconds(admin, starts, lags), lags)
    rebalances = await admin.list_rebalances(group.group)
    if as_json:
        details = {
            "group": group.group,
            "state": group.state,
            "protocol": group.protocol,
            "coordinator": group.coordinator,
            "members": len(group.members),
            "lag": backlog,
            "lag_seconds": seconds,
            "in_flight": in_flight,
            "partitions": partitions,
            "rebalances": rebalances_as_json(rebalances),
        }
        click.echo(json.dumps(details, indent=2))
        return
    left = "backlog unknown" if backlog is None else f"backlog {backlog:,}"
    held = "" if in_flight is None else f", {in_flight:,} in flight"
    tell(f"{group.group}: {group.state}, {counted(len(group.members), 'member')}, {left}{held}{behind_text(seconds)}")
    tell(f"protocol: {group.protocol}")
    if partitions:
        rows = [tuple("-" if value is None else str(value) for value in row.values()) for row in partitions]
        show_table([column.upper().replace("_", " ") for column in COLUMNS], rows, key_columns=2)
    show_rebalances(rebalances)
