"""``walrusmq store check``: verifies an object store, and says what a restore from it would give."""

import asyncio
import json
from typing import TYPE_CHECKING

import click

from walrusmq.broker.settings import Settings
from walrusmq.broker.settings.sources import SettingError
from walrusmq.broker.settings.store_settings import STORE_URL, RestoreUrl
from walrusmq.cli import FAILED
from walrusmq.cli.parsing.commands import Failed, Group, json_option, tell
from walrusmq.cli.parsing.moments import duration_ms_of
from walrusmq.cli.serve.log_lines import log_to_stderr
from walrusmq.cli.serve.settings_command import SettingOption, ToolCommand, at_option
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.timing import clocks

if TYPE_CHECKING:
    from walrusmq.broker.restore.check import CheckResult

EXAMPLES = """
    walrusmq store check s3://records/production --remote-storage-region eu-west-1
    walrusmq store check --config walrusmq.toml
    walrusmq store check s3://backups/production --max-age 25h
"""
SHOWN_SETTINGS = ("remote.storage.endpoint", "remote.storage.region", "restore.ignore")


def parse_url(url: str) -> RestoreUrl:
    """Raises click.UsageError."""
    try:
        return RestoreUrl.of(STORE_URL.parse(url))
    except ValueError:  # don't show the URL, which may contain credentials
        raise click.UsageError(f"the URL must be {STORE_URL.allowed}") from None


def show_only(command: click.Command, settings: tuple[str, ...]) -> None:
    """Leave all other settings to ``--help-all``."""
    for option in command.params:
        if isinstance(option, SettingOption):
            option.is_rare = option.setting not in settings


@click.group("store", cls=Group)
def store() -> None:
    """Verify an object store, and show what a restore would give."""


@store.command("check", cls=ToolCommand, examples=EXAMPLES)
@click.argument("url", required=False)
@at_option
@click.option(
    "--max-age",
    "max_age_ms",
    callback=duration_ms_of,
    metavar="DURATION",
    help="Exit with 1 if the snapshot is older than this, such as 25h.",
)
@json_option
def check(url: str | None, max_age_ms: int | None, as_json: bool, settings: Settings) -> int:
    """Read every object that a restore needs, and list the snapshots and what is missing. It changes nothing.

    URL is what you would give to --restore, by default remote.storage.url. No node has to run. The exit code is 1 if
    a restore would fail, lack a segment or a tail, have a stale partition, or skip a corrupt snapshot.
    """
    from walrusmq.broker.restore.check import check_store
    from walrusmq.broker.restore.source import NotRestorable, dated
    from walrusmq.protocol.errors import KafkaError

    if (url := url or settings.remote_storage_url) is None:
        raise click.UsageError("give the store's URL, or set remote.storage.url")
    parts = parse_url(url)
    log_to_stderr("warning", settings.log_format)
    try:
        checked = asyncio.run(check_store(parts, settings))
    except (NotRestorable, KafkaError, SettingError) as error:
        raise Failed(f"a restore from {url} would fail: {error}") from None

    (_print_json if as_json else _print)(checked, parts.root)

    taken_ms = checked.survey.source.name.taken_ms
    now_ms = clocks.wall_ms()
    if max_age_ms is not None and (now_ms - taken_ms > max_age_ms or clocks.is_ahead(taken_ms, now_ms)):
        raise Failed(f"the snapshot isn't within --max-age: it is from {dated(taken_ms, now_ms)}")
    return FAILED if checked.survey.missing or checked.corrupt_snapshot else 0


show_only(check, SHOWN_SETTINGS)


def _print(checked: CheckResult, root: str) -> None:
    from walrusmq.broker.restore.source import dated

    survey = checked.survey
    now_ms = clocks.wall_ms()
    tell(f"snapshot: {root}/{survey.source.name.key}")
    tell(f"a restore gives cluster {survey.source.name.cluster_id}, from {survey.summary(now_ms)}")
    for line in survey.recency_lines(now_ms):
        tell(line)

    tell(f"the store has {counted(len(checked.snapshots), 'snapshot')} of this cluster:")
    for name in checked.snapshots:
        tell(f"  {dated(name.taken_ms, now_ms)}  {root}/{name.key}")

    for missing in survey.missing:
        tell(f"missing: {missing}")
    if checked.old_folder and checked.why_needed is None:
        tell(f"this cluster no longer needs the folder that it was restored from: {checked.old_folder}")
    elif checked.old_folder:
        tell(f"keep the folder {checked.old_folder}: {checked.why_needed}")
    if checked.corrupt_snapshot:
        tell(f"a restore would lack the latest changes, since this snapshot can't be read: {checked.corrupt_snapshot}")
    if segments := len(survey.missing) - len(survey.unstored):
        tell(f"a restore would lack {counted(segments, 'segment')}")
    if survey.unstored:
        tell("a last upload is incomplete: keep the nodes' disks, start the cluster, and stop all nodes at once")
    if not (survey.missing or checked.corrupt_snapshot):
        tell("all objects are intact")


def _print_json(checked: CheckResult, root: str) -> None:
    survey = checked.survey
    name = checked.survey.source.name
    old = {"name": checked.old_folder, "needed": checked.why_needed is not None, "why": checked.why_needed}

    result = {
        "snapshot": f"{root}/{name.key}",
        "cluster_id": name.cluster_id,
        "taken_ms": name.taken_ms,
        **{what.lower(): number for what, number in survey.counts().items()},
        "missing": [{"what": missing.what, "why": missing.why} for missing in survey.missing],
        "stale_partitions": [
            {"topic": stale.topic, "partition": stale.partition, "as_of_ms": stale.as_of_ms}
            for stale in survey.stale.values()
        ],
        "damaged_snapshot": checked.corrupt_snapshot,
        "old_folder": old if checked.old_folder else None,
        "snapshots": [{"url": f"{root}/{each.key}", "taken_ms": each.taken_ms} for each in checked.snapshots],
    }
    click.echo(json.dumps(result))
