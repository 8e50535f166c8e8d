"""The output of ``walrusmq groups describe`` for a share group."""

from __future__ import annotations

import json
from collections import Counter
from typing import TYPE_CHECKING, Any

import click

from walrusmq.cli.groups.history import behind_text, lag_seconds, oldest, rebalances_as_json, show_rebalances
from walrusmq.cli.groups.lags import lags_of_groups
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
    unstarted = SharePosition(None, None)
    positions = dict.fromkeys(readers, unstarted) | positions
    lags, _ = await lags_of_groups(admin, offsets={}, running={}, positions={group.group: positions})
    lag = lags[group.group]

    partitions: list[dict[str, Any]] = []
    for where in sorted({*positions, *lag.lags}):
        position = positions.get(where, unstarted)._replace(backlog=lag.lags.get(where))
        partitions.append(dict(zip(COLUMNS, (*where, *position, readers[where]), strict=True)))

    in_flight = total_lag(position.in_flight for position in positions.values())
    seconds = oldest(await lag_seconds(admin, lag.next_offsets, lag.lags), lag.lags)
    rebalances = await admin.list_rebalances(group.group)

    if as_json:
        details = {
            "group": group.group,
            "state": group.state,
            "protocol": group.protocol,
            "coordinator": group.coordinator,
            "members": len(group.members),
            "lag": lag.total,
            "lag_seconds": seconds,
            "in_flight": in_flight,
            "partitions": partitions,
            "rebalances": rebalances_as_json(rebalances),
        }
        click.echo(json.dumps(details, indent=2))
        return

    left = f"backlog {lag.describe()}"
    held = "" if in_flight is None else f", {in_flight:,} in flight"
    tell(f"{group.group}: {group.state}, {counted(len(group.members), 'member')}, {left}{held}{behind_text(seconds)}")
    tell(f"protocol: {group.protocol}")
    if partitions:
        rows = [tuple("-" if value is None else str(value) for value in row.values()) for row in partitions]
        show_table([column.upper().replace("_", " ") for column in COLUMNS], rows, key_columns=2)
    show_rebalances(rebalances)
