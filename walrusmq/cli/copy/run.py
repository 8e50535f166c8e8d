"""Puts one run of ``walrusmq copy`` together, handles its signals, and gives its result."""

import asyncio
import signal
from contextlib import AsyncExitStack
from typing import NamedTuple

import click

from walrusmq.cli import FAILED
from walrusmq.cli.connecting.bootstrap import is_named, named_cluster
from walrusmq.cli.connecting.registries import side_registry
from walrusmq.cli.copy import failover, registries
from walrusmq.cli.copy.access import Access
from walrusmq.cli.copy.check import check
from walrusmq.cli.copy.following import Following
from walrusmq.cli.copy.job import Job, Options
from walrusmq.cli.copy.progress import CopyProgress
from walrusmq.cli.copy.schemas import SCHEMAS_TOPIC, RegistrySide, SchemaCopy, SourceRegistry
from walrusmq.cli.copy.selection import ALL, Selection
from walrusmq.cli.copy.sides import Side, SideFailed, with_flags_of
from walrusmq.cli.copy.transfer import Transfer
from walrusmq.cli.parsing.commands import Failed, can_ask, confirm, show_result
from walrusmq.client.admin.admin import CLUSTER_DEFAULT
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.work.tasks import shielded

RECONNECT_S = 1.0
"""The pause before --follow starts again, if a cluster is down."""


class Wishes(NamedTuple):
    """The command's options."""

    topics: tuple[str, ...]
    is_all: bool
    exclude: tuple[str, ...]
    follow: bool
    check: bool
    verify: bool
    promote: bool
    failover: bool
    yes: bool
    append_late: bool
    renumber: bool
    keep_offsets: bool
    group: tuple[str, ...]
    no_groups: bool
    acls: bool
    replicas: int | None
    from_registry: str | None
    to_registry: str | None
    no_schemas: bool
    allow_differences: bool
    as_json: bool

    @property
    def only_groups(self) -> bool:
        """Whether --check is about some groups, in whichever topics."""
        return self.check and bool(self.group) and not (self.topics or self.is_all)

    @property
    def options(self) -> Options:
        """Those that many parts need."""
        return Options(
            replicas=self.replicas or CLUSTER_DEFAULT,
            follows=self.follow,
            promotes=self.promote,
            fails_over=self.failover,
            renumbers=self.renumber or self.only_groups,
            insists_on_offsets=self.keep_offsets,
            appends_late=self.append_late,
            only_checks=self.check or self.verify,
            verifies=self.verify,
            allows_differences=self.allow_differences,
        )


async def run(wishes: Wishes) -> int:
    """Returns the exit code."""
    if (
        wishes.from_registry
        and wishes.to_registry
        and not (wishes.topics or wishes.is_all or wishes.follow or wishes.failover or wishes.group)
    ):
        return await _copy_only_schemas(wishes, wishes.from_registry, wishes.to_registry)

    if wishes.from_registry and SCHEMAS_TOPIC in wishes.topics:
        raise click.UsageError(f"copy either the topic {SCHEMAS_TOPIC} or --from-registry, not both")
    if wishes.topics and wishes.is_all:
        raise click.UsageError("--all takes no topics")
    if not (wishes.topics or wishes.is_all or wishes.only_groups):
        raise click.UsageError("name the topics to copy, or add --all")

    progress = CopyProgress()
    try:
        while (is_good := await _try_to_run(wishes, progress)) is None:
            continue
    except asyncio.CancelledError:
        if not (wishes.options.only_checks or wishes.failover):
            progress.say(f"interrupted after {counted(progress.records.total(), 'record')}. Run it again to go on")
        raise
    return 0 if is_good else FAILED


async def _try_to_run(wishes: Wishes, progress: CopyProgress) -> bool | None:
    """Returns whether all went well, or None if --follow has found a cluster down at its start."""
    job = Job(_side("source", "from", "to"), _side("target", "to", "from"), wishes.options, progress)
    selection = Selection(wishes.topics or [ALL], wishes.exclude)

    async with AsyncExitStack() as stack:
        stack.push_async_callback(job.target.close)
        stack.push_async_callback(job.source.close)
        try:
            await job.target.open()
            if wishes.failover:
                return await _fail_over(job, selection, wishes)

            transfer = await _connect(job, selection, wishes)
            if job.options.only_checks:
                return await check(transfer, only_groups=wishes.only_groups, as_json=wishes.as_json)
            await transfer.start()
        except SideFailed as failure:
            if not (wishes.follow and failure.error.is_retriable):
                raise
            progress.state("start", failure.side.name, f"{failure.message}. Trying again")
            await asyncio.sleep(RECONNECT_S)
            return None

        if wishes.follow:
            await _follow(transfer)
        is_good = await transfer.finish()
        _show_result(transfer, as_json=wishes.as_json)
        return is_good


def _side(name: str, option: str, other: str) -> Side:
    try:
        return Side(name, option, named_cluster(option, other))
    except (Failed, click.UsageError) as error:
        message = with_flags_of(option, error.message).replace("--bootstrap", f"--{option}")
        error_class = Failed if isinstance(error, Failed) else click.UsageError
        raise error_class(message) from None


async def _copy_only_schemas(wishes: Wishes, source_urls: str, target_urls: str) -> int:
    source = SourceRegistry(side_registry("from", source_urls))
    schemas = SchemaCopy(source, RegistrySide("target", side_registry("to", target_urls)), is_whole=True)
    if not wishes.options.only_checks:
        await source.look()
        await schemas.run({})

    progress = CopyProgress()
    await source.look()
    await schemas.compare({}, progress)
    show_result(wishes.as_json, {"schemas": schemas.copied, "notes": list(progress.notes)}, schemas.summary())
    return FAILED if progress.differences and not wishes.allow_differences else 0


async def _fail_over(job: Job, selection: Selection, wishes: Wishes) -> bool:
    addresses = [*job.source.servers] if is_named("from") else []
    promoted = await failover.fail_over(job, selection, addresses, is_confirmed=wishes.yes)

    result = {"promoted": promoted, "notes": list(job.progress.notes)}
    show_result(wishes.as_json, result, f"promoted {', '.join(promoted)}" if promoted else "all were promoted before")
    return not job.progress.differences or wishes.allow_differences


async def _connect(job: Job, selection: Selection, wishes: Wishes) -> Transfer:
    await job.source.open()
    schemas = None if wishes.no_schemas or wishes.only_groups else await _find_schemas(job, wishes)
    if schemas and schemas.copy:
        selection.excluded.append(SCHEMAS_TOPIC)

    groups = () if wishes.no_groups else set(wishes.group) or None
    return Transfer(job, selection, groups, schemas, Access(job, is_copied=wishes.acls))


async def _find_schemas(job: Job, wishes: Wishes) -> registries.Schemas:
    source = await registries.find(job.source, wishes.from_registry)
    target = await registries.find(job.target, wishes.to_registry)
    if wishes.from_registry and target is None:
        raise click.UsageError("the target names no schema registry: add --to-registry")
    if wishes.to_registry and source is None:
        raise click.UsageError("the source names no schema registry: add --from-registry")

    is_matched = source is None and Selection(wishes.topics or [ALL], wishes.exclude).matches(SCHEMAS_TOPIC)
    takes_topic = is_matched or SCHEMAS_TOPIC in wishes.topics
    if target is not None and takes_topic and await job.source.topics(SCHEMAS_TOPIC, hidden_is_missing=True):
        raise Failed(
            f"the target's registry uses {SCHEMAS_TOPIC} itself: copy the source's with --from-registry instead"
        )

    is_asked = bool(wishes.from_registry or wishes.to_registry)
    return registries.Schemas(job, source, target, is_asked=is_asked, is_whole=wishes.is_all)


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


def _show_result(transfer: Transfer, *, as_json: bool) -> None:
    progress = transfer.job.progress
    reports = transfer.groups.reports
    schemas = transfer.schemas.copy if transfer.schemas and transfer.schemas.is_needed else None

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
