"""The times in the output of ``walrusmq groups``: how long a group is behind, and its last rebalances."""

import sys
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import redirect_stdout
from heapq import nlargest
from typing import TYPE_CHECKING, Any

import click

from walrusmq.cli.output.tables import show_table
from walrusmq.cli.parsing.commands import tell
from walrusmq.cli.parsing.moments import duration_text
from walrusmq.protocol.lag import BEHIND_S, total_lag
from walrusmq.runtime.timing import clocks

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin, Rebalance
    from walrusmq.client.metadata import TopicPartition

NO_END = 2**63 - 1

type Numbers = Mapping[TopicPartition, int | None]
"""A lag or an offset for each partition. None if it is unknown."""


async def lag_seconds(admin: Admin, offsets: Numbers, lags: Numbers) -> dict[TopicPartition, int]:
    """The age of each partition's first unread record, or 0 without lag."""
    ages = await find_ages(admin, {"": (offsets, lags)}, len(lags))
    return ages[""]


async def find_ages(
    admin: Admin, groups: Mapping[str, tuple[Numbers, Numbers]], most: int
) -> dict[str, dict[TopicPartition, int]]:
    """Like `lag_seconds`, for the offsets and lags of several groups, which share the reads.

    Only each group's ``most`` partitions with the largest lag are read. The others are left out.
    """
    from walrusmq.client.admin.offset_queries import Span, time_spans

    unread = []
    for name, (offsets, lags) in groups.items():
        behind = nlargest(most, ((lag, where) for where, lag in lags.items() if lag))
        starts = ((where, offsets.get(where)) for _, where in behind)
        unread += [(name, Span(where, start, NO_END)) for where, start in starts if start is not None]

    times = await time_spans(admin, {span for _, span in unread}, len(groups))

    ages = {name: {where: 0 for where, lag in lags.items() if lag == 0} for name, (_, lags) in groups.items()}
    for name, span in unread:
        if span in times:
            ages[name][span.where] = max(0, int(clocks.wall_s() - times[span] / 1000))
    return ages


def oldest(ages: Mapping[TopicPartition, int], lags: Mapping[TopicPartition, int | None]) -> int | None:
    """A group's lag in seconds. None if it may have lag, but the age of no unread record is known."""
    known: Iterable[int] = (ages[where] for where, lag in lags.items() if lag and where in ages)
    return max(known, default=0 if total_lag(lags.values()) == 0 else None)


def _is_shown(seconds: int | None) -> bool:
    """A terminal shows any lag in seconds. Scripts get the usual columns, unless a group is really behind."""
    return sys.stdout.isatty() or (seconds or 0) >= BEHIND_S


def show_with_ages(
    columns: Sequence[str], rows: Sequence[Sequence[str]], ages: Sequence[int | None], key_columns: int = 1
) -> None:
    """Print a table with each row's lag in seconds. That column is the last, so that the others keep their places."""
    if any(map(_is_shown, ages)):
        columns = [*columns, "BEHIND"]
        rows = [[*row, "-" if age is None else duration_text(age)] for row, age in zip(rows, ages, strict=True)]
    show_table(columns, rows, key_columns=key_columns)


def behind_text(seconds: int | None) -> str:
    """A lag in seconds, to follow the lag in records."""
    return f", {duration_text(seconds)} behind" if seconds and _is_shown(seconds) else ""


def rebalances_as_json(rebalances: Sequence[Rebalance]) -> list[dict[str, Any]]:
    """The rebalances, for --json."""
    return [rebalance._asdict() for rebalance in rebalances]


def show_rebalances(rebalances: Sequence[Rebalance]) -> None:
    """Print a table of rebalances, if there are any. It goes to stderr, since scripts read the partitions' table."""
    rows = [
        (
            time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(rebalance.time_ms / 1000)),
            rebalance.client_id or "-",
            rebalance.host or "-",
            str(rebalance.members),
            rebalance.reason,
        )
        for rebalance in rebalances
    ]
    if rows:
        with redirect_stdout(sys.stderr):
            click.echo()
            tell("last rebalances:")
            show_table(("TIME", "CLIENT ID", "HOST", "MEMBERS", "WHAT HAPPENED"), rows)
