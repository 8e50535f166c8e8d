"""``walrusmq backup``: copies a cluster's object store to a second store."""

import asyncio
import json
from typing import TYPE_CHECKING

import click

from walrusmq.broker.settings import Settings
from walrusmq.broker.settings.node_settings import load_for_tool
from walrusmq.broker.settings.sources import SettingError
from walrusmq.broker.settings.store_settings import MAX_SNAPSHOTS
from walrusmq.cli import FAILED
from walrusmq.cli.parsing.commands import Failed, json_option, tell
from walrusmq.cli.parsing.paths import ExpandedPath
from walrusmq.cli.serve.log_lines import log_to_stderr
from walrusmq.cli.serve.settings_command import ToolCommand
from walrusmq.cli.storage.store import SHOWN_SETTINGS, parse_url, show_only
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.timing import clocks

if TYPE_CHECKING:
    from walrusmq.broker.restore.backup import BackupResult

EXAMPLES = """
    walrusmq backup s3://backups/production --keep 7 --config walrusmq.toml
    walrusmq backup file:///mnt/backups --remote-storage-url s3://records/production
"""
NO_TOPICS = (
    "Warning: this backup has no topics. If the cluster has some, they are newer than its snapshot. "
    "Back up again after the next: see remote.snapshot.interval.ms."
)


@click.command("backup", cls=ToolCommand, examples=EXAMPLES)
@click.argument("url")
@click.option(
    "--keep",
    type=click.IntRange(1, MAX_SNAPSHOTS),
    metavar="N",
    help="Delete all but the N newest snapshots in the backup. Default: delete nothing.",
)
@click.option(
    "--to-config",
    type=ExpandedPath(exists=True, dir_okay=False),
    metavar="FILE",
    help="A settings file with the endpoint and the keys of URL, if they differ from those of the cluster's store.",
)
@json_option
def backup(url: str, keep: int | None, to_config: str | None, as_json: bool, settings: Settings) -> int:
    """Copy the newest snapshot and its records to a second store.

    It reads the store at remote.storage.url, copies what URL lacks, and verifies the copies. No node has to run. To
    restore, give URL to `serve --restore`. If the backup is incomplete, it deletes nothing, and exits with 1.
    """
    from walrusmq.broker.restore.backup import NoBackup, back_up
    from walrusmq.broker.restore.source import NotRestorable
    from walrusmq.protocol.errors import KafkaError

    target = parse_url(url)
    if target.folder:
        raise click.UsageError("the URL must name a store, and not a cluster's snapshots in it")
    if settings.remote_storage_url is None:
        raise click.UsageError("name the cluster's store with --remote-storage-url, or its settings with --config")

    log_to_stderr("warning", settings.log_format)
    try:
        target_settings = settings if to_config is None else load_for_tool({}, {}, to_config)
        result = asyncio.run(back_up(settings, target.root, target_settings, keep))
    except (NoBackup, NotRestorable, KafkaError, SettingError) as error:
        raise Failed(f"can't back up {settings.remote_storage_url} to {target.root}: {error}") from None

    (_print_json if as_json else _print)(result, f"{target.root}/{result.name.key}")
    if not result.topics:
        tell(NO_TOPICS, err=True)
    return FAILED if result.faults else 0


show_only(backup, ("remote.storage.url", *SHOWN_SETTINGS))


def _print(result: BackupResult, snapshot_url: str) -> None:
    from walrusmq.broker.restore.source import dated

    tell(f"snapshot of {dated(result.name.taken_ms, clocks.wall_ms())}: {snapshot_url}")
    tell(f"copied and verified {counted(result.copied_objects, 'object')}, {counted(result.copied_bytes, 'byte')}")
    if result.deleted_snapshots or result.deleted_objects:
        snapshots = counted(result.deleted_snapshots, "old snapshot")
        tell(f"deleted {snapshots} and {counted(result.deleted_objects, 'object')}")

    for fault in result.faults:
        tell(f"missing: {fault}")
    if result.faults:
        tell("the backup is incomplete, so nothing was deleted")


def _print_json(result: BackupResult, snapshot_url: str) -> None:
    counts = ("copied_objects", "copied_bytes", "deleted_snapshots", "deleted_objects")
    shown = {
        "snapshot": snapshot_url,
        "taken_ms": result.name.taken_ms,
        **{name: getattr(result, name) for name in counts},
        "missing": result.faults,
    }
    click.echo(json.dumps(shown))
