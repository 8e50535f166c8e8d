"""The command ``walrusmq copy``: its options, its handling of signals, and its exit code."""

from __future__ import annotations

import asyncio
import re
from typing import TYPE_CHECKING

import click

from walrusmq.cli import FAILED
from walrusmq.cli.connecting.bootstrap import named_cluster, named_cluster_options
from walrusmq.cli.parsing.commands import Failed, command, json_option, show_result
from walrusmq.client.network.servers import Servers
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.work.tasks import shielded

if TYPE_CHECKING:
    from walrusmq.cli.copy.passes import Transfer
    from walrusmq.cli.copy.progress import CopyProgress

EXAMPLES = """
    walrusmq copy orders --from kafka:9092             # into the cluster on this machine
    walrusmq copy --all --from kafka:9092 --follow     # keep up until Ctrl-C
    walrusmq copy --all --from kafka:9092 --keep-offsets
    walrusmq copy orders --to kafka:9093 --to-command-config client.properties
    walrusmq copy --from-registry http://registry:8081 --to-registry http://localhost:8081
"""
MAX_REPLICAS = 2**15 - 1
NAMES_SCHEMAS_TOPIC = re.compile(r"(?<![\w.-])_schemas\b", re.ASCII)


@command("copy", examples=EXAMPLES)
@click.argument("topics", nargs=-1, metavar="[TOPIC]...")
@click.option("--all", "is_all", is_flag=True, help="Copy all topics.")
@named_cluster_options("from", "source")
@named_cluster_options("to", "target")
@click.option("-f", "--follow", is_flag=True, help="Keep copying new records and offsets until Ctrl-C.")
@click.option(
    "--keep-offsets",
    is_flag=True,
    help="Give each record its offset on the source, or fail. The target must be WalrusMQ. Records that the source "
    "deletes are deleted there too.",
)
@click.option(
    "-g", "--group", "groups", multiple=True, metavar="NAME", help="Copy only this group's offsets. May be repeated."
)
@click.option("--no-groups", is_flag=True, help="Copy no group's offsets.")
@click.option(
    "-r",
    "--replicas",
    type=click.IntRange(1, MAX_REPLICAS),
    metavar="N",
    help="The replication factor of new topics. Default: the target's.",
)
@click.option(
    "--from-registry", metavar="URL,...", help="Copy this schema registry too. The URL may contain NAME:PASSWORD@."
)
@click.option("--to-registry", metavar="URL,...", help="The schema registry that gets the schemas, with their ids.")
@click.option("--allow-differences", is_flag=True, help="Exit with 0 even if the target differs from the source.")
@json_option
async def copy(
    topics: tuple[str, ...],
    is_all: bool,
    follow: bool,
    keep_offsets: bool,
    groups: tuple[str, ...],
    no_groups: bool,
    replicas: int | None,
    from_registry: str | None,
    to_registry: str | None,
    allow_differences: bool,
    as_json: bool,
) -> int:
    """Copy topics and their groups from one cluster to another.

    Either may be any Kafka cluster. Records keep their partitions, order, timestamps and headers. Topics keep their
    settings. Each consumer group resumes at the same record. After an interruption, run the same command again: no
    record is lost or doubled. It exits with 0 only if the target equals the source.
    """
    from walrusmq.cli.copy.passes import Transfer
    from walrusmq.cli.copy.progress import CopyProgress
    from walrusmq.cli.copy.schemas import SCHEMAS_TOPIC, SchemaCopy
    from walrusmq.cli.copy.sides import Side
    from walrusmq.client.admin.admin import CLUSTER_DEFAULT

    progress = CopyProgress()
    schemas = SchemaCopy.between(from_registry, to_registry, progress)
    if schemas and not (topics or is_all or follow or groups):
        await schemas.run()
        show_result(as_json, {"schemas": schemas.copied, "notes": list(progress.notes)}, schemas.summary())
        return FAILED if progress.has_failed and not allow_differences else 0

    if schemas and SCHEMAS_TOPIC in topics:
        raise click.UsageError(f"copy either the topic {SCHEMAS_TOPIC} or --from-registry, not both")
    if bool(topics) == is_all:
        raise click.UsageError("name the topics to copy, or add --all" if not topics else "--all takes no topics")
    if groups and no_groups:
        raise click.UsageError("--group and --no-groups contradict each other")

    source_servers, target_servers = _servers()
    source = Side("source", "from", source_servers)
    target = Side("target", "to", target_servers)
    names = () if no_groups else set(groups) or None
    transfer = Transfer(
        source, target, topics, names, replicas or CLUSTER_DEFAULT, progress, keeps_offsets=keep_offsets
    )

    try:
        if schemas:  # Copy schemas first, so that no record arrives whose schema id means another schema on the target.
            transfer.left_out.add(SCHEMAS_TOPIC)
            await schemas.run()
        await transfer.start()
        if follow:
            await _follow(transfer, progress)
        is_equal = await transfer.finish()
        if schemas:  # copy the schemas that were registered in the meantime
            await schemas.run()
    except Failed as failure:
        if schemas or not NAMES_SCHEMAS_TOPIC.search(failure.message):
            raise
        advice = "If the target's schema registry is on, use --from-registry and --to-registry instead"
        raise Failed(f"{failure.message.rstrip('.')}. {advice}") from failure
    except asyncio.CancelledError:
        progress.say(f"interrupted after {counted(progress.records.total(), 'record')}. Run it again to go on")
        raise
    finally:
        await source.close()
        await target.close()

    left_out = transfer.groups.left_out
    result = {
        "records": {name: progress.records[name] for name in sorted(transfer.topics)},
        "groups": sorted(transfer.groups.copied.keys() - left_out.keys()),
        "groups_left_out": left_out,
        "changed_ends": [
            {"topic": where.topic, "partition": where.partition, "source": theirs, "target": ours}
            for where, (theirs, ours) in transfer.changed_ends.items()
        ],
        "notes": list(progress.notes),
        **({"schemas": schemas.copied} if schemas else {}),
    }

    if schemas and not as_json:
        progress.say(schemas.summary())
    show_result(as_json, result, transfer.summary())
    return 0 if allow_differences or (is_equal and not progress.has_failed) else FAILED


def _servers() -> tuple[Servers, Servers]:
    from walrusmq.cli.copy.sides import with_flags_of

    found = []
    for option, other in (("from", "to"), ("to", "from")):
        try:
            found.append(named_cluster(option, other))
        except (Failed, click.UsageError) as error:
            message = with_flags_of(option, error.message).replace("--bootstrap", f"--{option}")
            error_class = Failed if isinstance(error, Failed) else click.UsageError
            raise error_class(message) from None
    return found[0], found[1]


async def _follow(transfer: Transfer, progress: CopyProgress) -> None:
    """Follow until a stop signal. A second one interrupts the pass that is under way."""
    stop = asyncio.Event()
    following = asyncio.create_task(transfer.follow(stop))
    try:
        await shielded(following)
    except asyncio.CancelledError:
        progress.say("copying the rest. Ctrl-C again stops at once")
        stop.set()
        await following
