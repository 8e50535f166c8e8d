"""Puts one run of ``walrusmq copy`` together, handles its signals, and gives its result."""

import asyncio
import signal
from contextlib import AsyncExitStack

import click

from walrusmq.cli import FAILED
from walrusmq.cli.connecting.bootstrap import named_cluster
from walrusmq.cli.connecting.registries import side_registry
from walrusmq.cli.copy.check import check
from walrusmq.cli.copy.failover import fail_over
from walrusmq.cli.copy.following import Following
from walrusmq.cli.copy.job import Job, Options
from walrusmq.cli.copy.progress import CopyProgress
from walrusmq.cli.copy.schemas import SCHEMAS_TOPIC, RegistrySide, SchemaCopy, SourceRegistry
from walrusmq.cli.copy.sides import Side, Unavailable, with_flags_of
from walrusmq.cli.copy.transfer import Transfer
from walrusmq.cli.parsing.commands import Failed, can_ask, confirm, show_result
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.work.tasks import shielded

RECONNECT_S = 1.0
"""The pause before --follow starts again, if a cluster is down."""


async def run(options: Options) -> int:
    """Returns the exit code."""
    is_about_clusters = options.topics or options.is_all or options.follow or options.failover or options.group
    if options.from_registry and options.to_registry and not is_about_clusters:
        return await _copy_only_schemas(options, options.from_registry, options.to_registry)

    if options.from_registry and SCHEMAS_TOPIC in options.topics:
        raise click.UsageError(f"copy either the topic {SCHEMAS_TOPIC} or --from-registry, not both")
    if options.topics and options.is_all:
        raise click.UsageError("--all takes no topics")
    if not (options.topics or options.is_all or options.only_groups):
        raise click.UsageError("name the topics to copy, or add --all")

    progress = CopyProgress()
    try:
        while (is_good := await _try_to_run(options, progress)) is None:
            continue
    except asyncio.CancelledError:
        if not (options.only_checks or options.failover):
            progress.say(f"interrupted after {counted(progress.records.total(), 'record')}. Run it again to go on")
        raise
    return 0 if is_good else FAILED


async def _try_to_run(options: Options, progress: CopyProgress) -> bool | None:
    """Returns whether all went well, or None if --follow has found a cluster down at its start."""
    job = Job(_side("source", "from", "to"), _side("target", "to", "from"), options, progress)

    async with AsyncExitStack() as stack:
        stack.push_async_callback(job.target.close)
        stack.push_async_callback(job.source.close)
        try:
            await job.target.open()
            if options.failover:
                return await fail_over(job)

            await job.source.open()
            transfer = Transfer(job)
            if options.only_checks:
                return await check(transfer)
            await transfer.start()
        except Unavailable as failure:
            if not options.follow:
                raise
            progress.state("start", failure.side.name, f"{failure.message}. Trying again")
            await asyncio.sleep(RECONNECT_S)
            return None

        if options.follow:
            await _follow(transfer)
        is_good = await transfer.finish()
        _show_result(transfer)
        return is_good


def _side(name: str, option: str, other: str) -> Side:
    try:
        return Side(name, option, named_cluster(option, other))
    except (Failed, click.UsageError) as error:
        message = with_flags_of(option, error.message).replace("--bootstrap", f"--{option}")
        error_class = Failed if isinstance(error, Failed) else click.UsageError
        raise error_class(message) from None


async def _copy_only_schemas(options: Options, source_urls: str, target_urls: str) -> int:
    source = SourceRegistry(side_registry("from", source_urls))
    schemas = SchemaCopy(source, RegistrySide("target", side_registry("to", target_urls)), is_whole=True)
    if not options.only_checks:
        await source.look()
        await schemas.run({})

    progress = CopyProgress()
    await source.look()
    await schemas.compare({}, progress)
    show_result(options.as_json, {"schemas": schemas.copied, "notes": list(progress.notes)}, schemas.summary())
    return FAILED if progress.differences and not options.allow_differences else 0


async def _follow(transfer: Transfer) -> None:
    """Follow until the user confirms a promotion, after Ctrl-C on a terminal. Any other signal only stops the run."""
    for line in (await transfer.find_orphans()).values():
        transfer.job.progress.say(line)

    stop = asyncio.Event()
    following = Following(transfer)
    running = asyncio.create_task(following.run(stop))
    try:
        await shielded(running)
    except asyncio.CancelledError as cancelled:
        if not (following.has_passed and cancelled.args == (signal.SIGINT,) and _wants_promotion(transfer)):
            running.cancel()
            await asyncio.wait([running])
            raise

        transfer.job.progress.say("copying the rest. Ctrl-C again stops at once")
        stop.set()
        await running

    await transfer.find_topics()
    for topic in transfer.topics.values():
        topic.trouble = None


def _wants_promotion(transfer: Transfer) -> bool:
    if not can_ask():
        return False

    try:
        confirm(f"Copy the rest, and promote {counted(len(transfer.topics), 'topic')}?")
    except click.Abort:
        return False
    return True


def _show_result(transfer: Transfer) -> None:
    as_json = transfer.job.options.as_json
    progress = transfer.job.progress
    reports = transfer.groups.reports
    schemas = transfer.schemas.copy if transfer.schemas.is_needed else None

    result = {
        "records": {name: progress.records[name] for name in sorted(transfer.topics)},
        "groups": transfer.groups.copied,
        "groups_moved": sorted(name for name, report in reports.items() if report.has_moved),
        "groups_left_out": {
            name: reports[name].differences[0] for name in sorted(reports) if reports[name].differences
        },
        "promoted": sorted(transfer.promoted),
        "changed_ends": [
            {"topic": where.topic, "partition": where.partition, "source": theirs, "target": ours}
            for where, (theirs, ours) in transfer.changed_ends.items()
        ],
        "differences": list(progress.differences),
        "notes": list(progress.notes),
        **({"schemas": schemas.copied} if schemas else {}),
    }

    if schemas and schemas.copied and not as_json:
        progress.say(schemas.summary())
    show_result(as_json, result, transfer.summary())
