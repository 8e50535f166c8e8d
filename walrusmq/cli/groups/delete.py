"""``walrusmq groups delete``: delete groups by name, by pattern or by idle time."""

from collections.abc import Sequence
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, NamedTuple

import click

from walrusmq.cli.connecting.bootstrap import destructive_bootstrap_option
from walrusmq.cli.groups.watch import require_group
from walrusmq.cli.parsing.commands import Failed, command, confirm, json_option, listed, show_result, tell
from walrusmq.cli.parsing.doubts import yes_option
from walrusmq.cli.parsing.moments import duration_ms_of
from walrusmq.client.errors import BrokerError
from walrusmq.client.servers import Servers
from walrusmq.protocol.cursors import GET_CURSOR, REDRIVE_CURSOR
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.runtime.text.plurals import counted

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin

STOPPED_STATES = ("Empty", "Dead", "")
"""An old broker lists no states. It still refuses to delete a group that has members."""


class Choice(NamedTuple):
    """Which groups to delete. Without patterns, any name will do."""

    patterns: Sequence[str]
    idle_ms: int | None

    def matches(self, name: str) -> bool:
        """Whether a group's name qualifies. Without their positions, `get` and `redrive` would repeat records."""
        if self.idle_ms is None and name in (GET_CURSOR, REDRIVE_CURSOR):
            return False
        return not self.patterns or any(fnmatchcase(name, pattern) for pattern in self.patterns)


@command("delete")
@click.argument("names", metavar="[GROUP]...", nargs=-1)
@click.option(
    "--match",
    "patterns",
    multiple=True,
    metavar="PATTERN",
    help="Choose the groups whose whole name matches, such as 'job-*'. May be repeated.",
)
@click.option(
    "--idle",
    "idle_ms",
    callback=duration_ms_of,
    metavar="DURATION",
    help="Choose the groups that have had no member and no commit for this long, such as 30d. It spares share groups.",
)
@click.option("-n", "--dry-run", is_flag=True, help="Only show which groups would be deleted.")
@yes_option("Don't ask for confirmation.")
@json_option
@destructive_bootstrap_option
async def delete(
    names: tuple[str, ...],
    patterns: tuple[str, ...],
    idle_ms: int | None,
    dry_run: bool,
    yes: bool,
    as_json: bool,
    bootstrap: Servers,
) -> None:
    """Delete groups with their committed offsets.

    Name the groups, or choose them with --match and --idle. With both options, a group must meet both. They never
    choose a group that has members.

    A job that assigns partitions to itself, as Flink does, has no members, so only --idle spares it. Both options spare
    the groups of `get` and `redrive`. --idle also spares named cursors, and groups with an offset in an open
    transaction. Apache Kafka can't tell how long a group was idle.
    """
    from walrusmq.client.admin.admin import Admin

    if bool(names) == (bool(patterns) or idle_ms is not None):
        raise click.UsageError("either name the groups, or choose them with --match or --idle")

    async with Admin(bootstrap) as admin:
        if names:
            await _delete_named(admin, list(dict.fromkeys(names)), dry_run=dry_run, yes=yes, as_json=as_json)
        else:
            await _delete_chosen(admin, Choice(patterns, idle_ms), dry_run=dry_run, yes=yes, as_json=as_json)


async def _delete_named(admin: Admin, names: Sequence[str], *, dry_run: bool, yes: bool, as_json: bool) -> None:
    for name in names:
        await require_group(admin, name)
    if not (yes or dry_run):
        confirm(f"Delete {', '.join(names)}?")

    for name in names:
        if not dry_run:
            await admin.delete_group(name)
        _show(name, dry_run=dry_run, as_json=as_json)


async def _delete_chosen(admin: Admin, choice: Choice, *, dry_run: bool, yes: bool, as_json: bool) -> None:
    names, running = await _choose(admin, choice)
    if running and choice.idle_ms is None:
        tell(f"Groups with members stay: {listed(running)}.", err=True)
    if not names:
        spared = "" if choice.idle_ms is None else " --idle spares share groups."
        tell(f"There is no such group to delete.{spared}", err=True)
        return

    still_chosen = set(names)
    if not (yes or dry_run):
        confirm(f"Delete {counted(len(names), 'group')}: {listed(names)}?")
        still_chosen = set((await _choose(admin, choice))[0])  # the answer may have taken long

    for name in names:
        if dry_run or (name in still_chosen and await _delete_if_empty(admin, name)):
            _show(name, dry_run=dry_run, as_json=as_json)
        else:
            tell(f"Group {name} was passed over: it has just been used or deleted.", err=True)


async def _choose(admin: Admin, choice: Choice) -> tuple[list[str], list[str]]:
    """The groups to delete, and those that match but have members. Raises a ClientError if some may be missing."""
    from walrusmq.client.admin import listings

    kind = listings.GROUPS if choice.idle_ms is None else listings.GROUPS_WITH_IDLE_TIMES
    groups = [group for name, group in sorted((await listings.list_whole(admin, kind)).items()) if choice.matches(name)]
    stopped = [group for group in groups if group.group_state in STOPPED_STATES]
    running = [group.group_id for group in groups if group.group_state not in STOPPED_STATES]

    if choice.idle_ms is not None:
        if not listings.has_idle_times(groups):
            raise Failed("this broker doesn't say how long a group has been idle: that needs WalrusMQ 0.15 or later")
        stopped = [group for group in stopped if group.idle_ms >= choice.idle_ms]

    return [group.group_id for group in stopped], running


async def _delete_if_empty(admin: Admin, name: str) -> bool:
    try:
        await admin.delete_group(name)
    except BrokerError as error:
        if error.code not in (ErrorCode.NON_EMPTY_GROUP, ErrorCode.GROUP_ID_NOT_FOUND):
            raise
        return False
    return True


def _show(name: str, *, dry_run: bool, as_json: bool) -> None:
    show_result(as_json, {"group": name, "deleted": not dry_run}, f"{'would delete' if dry_run else 'deleted'} {name}")
