"""The output of ``walrusmq groups describe`` for a share group."""

import json
from collections import Counter
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from walrusmq.cli.groups.history import behind_text, lag_seconds, oldest, rebalances_as_json, show_rebalances
from walrusmq.cli.groups.lags import GroupLag, lags_of_groups
from walrusmq.cli.output.tables import show_table
from walrusmq.cli.parsing.commands import tell
from walrusmq.protocol.lag import total_lag
from walrusmq.runtime.text.plurals import counted

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin, GroupDescription

COLUMNS = ("topic", "partition", "start", "backlog", "in_flight", "members")

SHARE = "share"
"""The protocol of a share group."""


class _Backlog(NamedTuple):
    lag: GroupLag
    seconds: int | None
    in_flight: int | None
    partitions: list[dict[str, Any]]


async def describe_share_group(admin: Admin, group: GroupDescription, as_json: bool) -> None:
    """Show the backlog in each partition. Only WalrusMQ says how many records are in flight."""
    backlog = await _find_backlog(admin, group)
    rebalances = await admin.list_rebalances(group.group)

    if as_json:
        click.echo(json.dumps({**_as_json(group, backlog), "rebalances": rebalances_as_json(rebalances)}, indent=2))
    else:
        _show(group, backlog)
        show_rebalances(rebalances)


async def _find_backlog(admin: Admin, group: GroupDescription) -> _Backlog:
    from walrusmq.client.admin.admin import SharePosition

    readers = Counter(where for member in group.members for where in member.partitions)
    unstarted = SharePosition(None, None)
    positions = dict.fromkeys(readers, unstarted) | await admin.share_group_offsets(group.group)
    lags, _ = await lags_of_groups(admin, offsets={}, running={}, positions={group.group: positions})
    lag = lags[group.group]

    partitions = []
    for where in sorted({*positions, *lag.lags}):
        position = positions.get(where, unstarted)._replace(backlog=lag.lags.get(where))
        partitions.append(dict(zip(COLUMNS, (*where, *position, readers[where]), strict=True)))

    seconds = oldest(await lag_seconds(admin, lag.next_offsets, lag.lags), lag.lags)
    return _Backlog(lag, seconds, total_lag(position.in_flight for position in positions.values()), partitions)


def _as_json(group: GroupDescription, backlog: _Backlog) -> dict[str, Any]:
    return {
        "group": group.group,
        "state": group.state,
        "protocol": group.protocol,
        "coordinator": group.coordinator,
        "members": len(group.members),
        "lag": backlog.lag.total,
        "lag_seconds": backlog.seconds,
        "in_flight": backlog.in_flight,
        "partitions": backlog.partitions,
    }


def _show(group: GroupDescription, backlog: _Backlog) -> None:
    held = "" if backlog.in_flight is None else f", {backlog.in_flight:,} in flight"
    left = f"backlog {backlog.lag.describe()}{held}{behind_text(backlog.seconds)}"
    tell(f"{group.group}: {group.state}, {counted(len(group.members), 'member')}, {left}")
    tell(f"protocol: {group.protocol}")

    if backlog.partitions:
        rows = [tuple("-" if value is None else str(value) for value in row.values()) for row in backlog.partitions]
        show_table([column.upper().replace("_", " ") for column in COLUMNS], rows, key_columns=2)
