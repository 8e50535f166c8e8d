"""``walrusmq copy --check``: says whether the switch is possible now. It writes nothing but a divergence."""

import json
from dataclasses import asdict

import click

from walrusmq.cli.copy.groups import GroupReport
from walrusmq.cli.copy.inspection import recent_clients
from walrusmq.cli.copy.states import Stage
from walrusmq.cli.copy.transfer import Transfer
from walrusmq.cli.output.tables import show_table
from walrusmq.cli.parsing.commands import tell
from walrusmq.runtime.text.plurals import counted, first_few

MAX_NAMED = 3


async def check(transfer: Transfer) -> bool:
    """Print the state of each topic and group. Returns whether nothing stands in the way."""
    options, progress = transfer.job.options, transfer.job.progress
    progress.is_quiet = True
    await transfer.start()
    if not options.only_groups:
        await transfer.wait_for_quiet()
    await transfer.inspect()
    if not options.only_groups:
        await transfer.inspect_target()
        await _name_paused_writers(transfer)

    is_ready = not progress.differences or (options.allow_differences and transfer.is_good)
    groups = [transfer.groups.reports[name] for name in sorted(transfer.groups.reports)]
    notes = [line for line in progress.notes if line not in progress.differences]

    if options.as_json:
        result = {
            "is_ready": is_ready,
            "topics": [asdict(report) for report in transfer.reports],
            "groups": [asdict(report) for report in groups],
            "differences": list(progress.differences),
            "notes": notes,
        }
        click.echo(json.dumps(result))
        return is_ready

    if transfer.reports:
        rows = [
            (each.topic, each.state, f"{each.lag:,}", _cell(each.open_transactions), _cell(each.writers))
            for each in transfer.reports
        ]
        show_table(("TOPIC", "STATE", "LAG", "OPEN TRANSACTIONS", "WRITERS ON THE SOURCE"), rows)
        click.echo()

    if groups:
        cells = [(each.group, _state_of(each), f"{each.lag:,}", _cell(each.readers)) for each in groups]
        show_table(("GROUP", "STATE", "LAG", "READERS ON THE SOURCE"), cells)
        click.echo()

    for line in notes:
        tell(f"note: {line}")
    for line in progress.differences:
        tell(f"difference: {line}")

    differences = counted(len(progress.differences), "difference")
    if transfer.reports and all(report.state == Stage.PROMOTED for report in transfer.reports):
        tell("already switched" if is_ready else f"already switched, but with {differences}")
    else:
        tell("you can switch now" if is_ready else f"don't switch yet: {differences}")
    return is_ready


async def _name_paused_writers(transfer: Transfer) -> None:
    """They are no difference, because a producer that has ended its work may stay connected."""
    recent = await recent_clients(transfer.job.source)
    for report in transfer.reports:
        if report.topic in recent and not report.writers:
            who = first_few(sorted(recent[report.topic]), MAX_NAMED)
            transfer.job.progress.notify(
                f"{who} has lately written to {report.topic}, and is still connected to the source"
            )


def _state_of(group: GroupReport) -> str:
    if group.has_moved:
        return "moved"
    return "on the source" if group.readers else "behind" if group.differences else "can move"


def _cell(names: list[str]) -> str:
    return first_few(names, MAX_NAMED) or "-"
