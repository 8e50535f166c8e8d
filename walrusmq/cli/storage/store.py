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
from walrusmq.cli.serve.log_lines import log_to_stderr
from walrusmq.cli.serve.settings_command import SettingOption, ToolCommand
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.timing import clocks

if TYPE_CHECKING:
    from walrusmq.broker.restore.check import CheckResult

EXAMPLES = """
    walrusmq store check s3://records/production --remote-storage-region eu-west-1
    walrusmq store check --config walrusmq.toml
"""
SHOWN_SETTINGS = ("remote.storage.endpoint", "remote.storage.region", "restore.ignore")


@click.group("store", cls=Group)
def store() -> None:
    """Verify an object store, and show what a restore would give."""


@store.command("check", cls=ToolCommand, examples=EXAMPLES)
@click.argument("url", required=False)
@json_option
def check(url: str | None, as_json: bool, settings: Settings) -> int:
    """Read every object that a restore needs, and list what is missing. It changes nothing.

    URL is what you would give to --restore, by default remote.storage.url. No node has to run. The exit code is 1 if
    a restore would fail, lack a segment or a tail, have a stale partition, or skip a corrupt snapshot.
    """
    from walrusmq.broker.restore.check import check_store
    from walrusmq.broker.restore.source import NotRestorable
    from walrusmq.protocol.errors import KafkaError

    if (url := url or settings.remote_storage_url) is None:
        raise click.UsageError("give the store's URL, or set remote.storage.url")
    try:
        parts = RestoreUrl.of(STORE_URL.parse(url))
    except ValueError:  # don't show the URL, which may contain credentials
        raise click.UsageError(f"the URL must be {STORE_URL.allowed}") from None
    log_to_stderr("warning", settings.log_format)
    try:
        checked = asyncio.run(check_store(parts, settings))
    except (NotRestorable, KafkaError, SettingError) as error:
        raise Failed(f"a restore from {url} would fail: {error}") from None

    snapshot_url = f"{parts.root}/{checked.survey.source.name.key}"
    if as_json:
        _print_json(checked, snapshot_url)
    else:
        _print(checked, snapshot_url)
    return FAILED if checked.survey.missing or checked.corrupt_snapshot else 0


for _option in check.params:
    if isinstance(_option, SettingOption):
        _option.is_rare = _option.setting not in SHOWN_SETTINGS


def _print(checked: CheckResult, snapshot_url: str) -> None:
    survey = checked.survey
    now_ms = clocks.wall_ms()
    tell(f"snapshot: {snapshot_url}")
    tell(f"a restore gives cluster {survey.source.name.cluster_id}, from {survey.summary(now_ms)}")
    for line in (*survey.recency_lines(now_ms), *(f"missing: {missing}" for missing in survey.missing)):
        tell(line)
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


def _print_json(checked: CheckResult, snapshot_url: str) -> None:
    survey = checked.survey
    name = checked.survey.source.name
    old = {"name": checked.old_folder, "needed": checked.why_needed is not None, "why": checked.why_needed}

    result = {
        "snapshot": snapshot_url,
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
    }
    click.echo(json.dumps(result))
