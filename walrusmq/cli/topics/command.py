"""``walrusmq topics``: list, create, describe, change, delete and restore topics."""

import json
from collections.abc import Callable, Collection, Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Any

import click

from walrusmq.cli.connecting.bootstrap import bootstrap_option, destructive_bootstrap_option
from walrusmq.cli.output.configs import OF_TOPIC, source_text
from walrusmq.cli.output.tables import show_table
from walrusmq.cli.output.terminal import is_terminal
from walrusmq.cli.parsing.commands import Failed, Group, by_name, confirm, json_option, listed, show_result, tell
from walrusmq.cli.parsing.doubts import Doubts, yes_option
from walrusmq.cli.parsing.moments import parse_moment
from walrusmq.cli.topics.replicas import (
    AUTO,
    Replicas,
    Replication,
    find_replication,
    replicas_option,
    what_happens_next,
)
from walrusmq.cli.topics.setting_effects import (
    DELETING_CONFIGS,
    PROTECTION,
    is_protected,
    readable_configs,
    retention_lines,
)
from walrusmq.client.errors import BrokerError
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.servers import Servers
from walrusmq.findings.mirrors import in_words
from walrusmq.protocol import mirrors
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.timing import clocks

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin, TopicDescription


@click.group("topics", cls=Group)
def topics() -> None:
    """List, create, describe, change and delete topics."""


def _configs(_: click.Context, __: click.Parameter, texts: Sequence[str]) -> dict[str, str]:
    pairs = []
    for text in texts:
        name, equals, value = text.partition("=")
        name = name.strip()
        if not equals or not name:
            raise click.BadParameter(f"{text!r} should look like retention.ms=7d")
        pairs.append((name, plain_value(name, value)))
    return by_name("--config", pairs)


def plain_value(name: str, text: str) -> str:
    """A setting's value in the form that every broker takes: ``7d`` becomes a number. Raises UsageError."""
    from walrusmq.broker.settings.topic_configs import plain_config

    try:
        return plain_config(name, text)
    except ValueError as error:
        raise click.UsageError(str(error)) from None


def config_option(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add ``--config``. The command receives it as a dict."""
    return click.option(
        "-c",
        "--config",
        multiple=True,
        callback=_configs,
        metavar="NAME=VALUE",
        help="A setting, such as retention.ms=7d.",
    )(function)


@topics.command("list")
@click.option("-q", "--quiet", is_flag=True, help="Print only the names.")
@json_option
@bootstrap_option
async def list_topics(quiet: bool, as_json: bool, bootstrap: Servers) -> None:
    """List all topics.

    A terminal also gets how many offsets they use, their size on all disks, and their replicas.
    """
    from walrusmq.cli.topics import listing
    from walrusmq.client.admin.admin import Admin

    for_tables = listing.FOR_TERMINALS if is_terminal() and not quiet else listing.FOR_PIPES
    columns = listing.FOR_JSON if as_json else for_tables
    async with Admin(bootstrap) as admin:
        rows = await listing.find_rows(admin, columns)

    if as_json:
        click.echo(json.dumps(rows, indent=2))
    elif quiet:
        for row in rows:
            tell(row["topic"])
    elif rows:
        show_table([column.upper() for column in columns], [listing.cells_of(row) for row in rows])
    else:
        tell("There are no topics. Create one: `walrusmq topics create NAME`", err=True)


@topics.command("create")
@click.argument("name", metavar="TOPIC")
@click.option("-p", "--partitions", type=click.IntRange(1), metavar="N", help="Default: the broker's num.partitions.")
@replicas_option("Default: the broker's default.replication.factor, or auto.")
@config_option
@click.option("--if-missing", "--if-not-exists", is_flag=True, help="Do nothing if the topic exists.")
@json_option
@destructive_bootstrap_option
async def create(
    name: str,
    partitions: int | None,
    replicas: Replicas | None,
    config: dict[str, str],
    if_missing: bool,
    as_json: bool,
    bootstrap: Servers,
) -> None:
    """Create a topic."""
    from walrusmq.client.admin.admin import CLUSTER_DEFAULT, Admin
    from walrusmq.client.errors import BrokerError
    from walrusmq.protocol.error_codes import ErrorCode

    is_new = True
    async with Admin(bootstrap) as admin:
        try:
            await admin.create_topic(
                name,
                partitions=partitions or CLUSTER_DEFAULT,
                replication_factor=replicas if isinstance(replicas, int) else CLUSTER_DEFAULT,
                configs=config,
            )
        except BrokerError as error:
            if not if_missing or error.code is not ErrorCode.TOPIC_ALREADY_EXISTS:
                raise
            is_new = False
        (made,) = await admin.describe_topics(name)
        if is_new and replicas == AUTO and (await find_replication(admin, [made]))[name].requested > 0:
            await admin.alter_replicas(name, AUTO)  # the broker has a default of its own

    if partitions not in (None, len(made.partitions)):
        has = counted(len(made.partitions), "partition")
        tell(f"{name} keeps its {has}, although you asked for {partitions}.", err=True)

    if is_new or as_json:
        result = {"topic": name, "partitions": len(made.partitions), "created": is_new}
        show_result(as_json, result, f"created {name} with {counted(len(made.partitions), 'partition')}")
    else:
        tell(f"{name} already exists", err=True)


@topics.command("describe")
@click.argument("names", metavar="TOPIC...", nargs=-1, required=True)
@json_option
@bootstrap_option
async def describe(names: tuple[str, ...], as_json: bool, bootstrap: Servers) -> None:
    """Show each partition's leader, copies and offsets.

    The retention in effect and the topic's own settings follow.
    """
    from walrusmq.client.admin.admin import Admin

    async with Admin(bootstrap) as admin:
        found = [await existing(admin, name) for name in names]
        replication = await find_replication(admin, found)
        described = [await _topic_details(admin, topic, replication[topic.name]) for topic in found]
        records = [] if as_json else [await _records(admin, details) for details in described]
    if as_json:
        click.echo(json.dumps(described, indent=2))
        return
    for number, details in enumerate(described):
        if number:
            click.echo()
        _show(details, records[number], replication[details["topic"]])


async def existing(admin: Admin, name: str) -> TopicDescription:
    """Describe a topic. Raises Failed if there is none."""
    from walrusmq.client.errors import BrokerError
    from walrusmq.protocol.error_codes import ErrorCode

    try:
        return (await admin.describe_topics(name))[0]
    except BrokerError as error:
        if error.code is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            raise Failed(f"there is no topic {name}: `walrusmq topics list` shows them") from None
        raise


async def delete_scratch(admin: Admin, name: str) -> None:
    """Delete a topic that a command has made for itself, or say that it stays."""
    from walrusmq.cli.topics.undo import erase_if_kept
    from walrusmq.client.errors import BrokerError
    from walrusmq.protocol.error_codes import ErrorCode

    try:
        await admin.delete_topic(name)
        await erase_if_kept(admin, name)
    except BrokerError as error:
        if error.code is not ErrorCode.TOPIC_DELETION_DISABLED:
            raise
        await admin.alter_configs(name, {"retention.ms": "1000"})
        tell(f"The topic {name} stays, since it can't be deleted here. Its records expire.", err=True)


async def _topic_details(admin: Admin, topic: TopicDescription, replication: Replication) -> dict[str, Any]:
    led = [part.partition for part in topic.partitions if part.leader >= 0]  # only a leader can report offsets
    first = await admin.find_offsets(topic.name, "earliest", partitions=led)
    end = await admin.find_offsets(topic.name, "latest", partitions=led)
    offsets = {where.partition: (offset, end[where]) for where, offset in first.items()}

    return {
        "topic": topic.name,
        "partitions": [
            {
                "partition": partition.partition,
                "leader": partition.leader,
                "replicas": partition.replicas,
                "in_sync": partition.in_sync,
                "first_offset": first_offset,
                "end_offset": end_offset,
            }
            for partition in map(replication.on_real_nodes, topic.partitions)
            for first_offset, end_offset in [offsets.get(partition.partition, (None, None))]
        ],
        **await _settings(admin, topic.name),
    }


async def _settings(admin: Admin, topic: str) -> dict[str, Any]:
    """The topic's own configs, and those in effect that delete records. Both are None if the user may not read them."""
    from walrusmq.client.admin.topic_reports import find_settings
    from walrusmq.client.configs import TOPIC

    try:
        configs = await find_settings(admin, TOPIC, topic)
    except BrokerError as error:
        if error.code != ErrorCode.TOPIC_AUTHORIZATION_FAILED:
            raise
        tell(f"the settings of {topic} aren't shown: they need the right DESCRIBE_CONFIGS", err=True)
        return {"configs": None, "retention": None}

    return {
        "configs": {config.name: config.value for config in configs if source_text(config.source) == OF_TOPIC},
        "retention": {
            config.name: {"value": config.value, "source": source_text(config.source)}
            for config in configs
            if config.name in DELETING_CONFIGS and config.value is not None
        },
    }


async def _records(admin: Admin, details: dict[str, Any]) -> str:
    spans = {
        TopicPartition(details["topic"], partition["partition"]): (partition["first_offset"], partition["end_offset"])
        for partition in details["partitions"]
        if partition["end_offset"] is not None
    }
    return amount_in_words((await admin.count_records(spans)).values())


def _show(details: dict[str, Any], records: str, replication: Replication) -> None:
    partitions = details["partitions"]
    led = [partition for partition in partitions if partition["end_offset"] is not None]
    where = "" if len(led) == len(partitions) else " in those that have a leader"
    tell(f"{details['topic']}: {counted(len(partitions), 'partition')}, {records}{where}")

    rows = [
        (
            str(partition["partition"]),
            f"node {partition['leader']}" if partition["leader"] >= 0 else "none",
            ",".join(map(str, partition["replicas"])),
            ",".join(map(str, partition["in_sync"])),
            "-" if partition["first_offset"] is None else str(partition["first_offset"]),
            "-" if partition["end_offset"] is None else str(partition["end_offset"]),
        )
        for partition in partitions
    ]
    show_table(("PARTITION", "LEADER", "REPLICAS", "IN SYNC", "FIRST", "END"), rows)

    if replication.is_worth_telling:
        tell(str(replication))
    for line in retention_lines(details["retention"] or {}):
        tell(line, err=True)  # scripts take the lines below the headings for partitions
    if mirror := mirrors.Mirror.of(details["configs"] or {}):
        tell(f"a mirror {in_words(mirror, clocks.wall_ms())}. Producers need `walrusmq copy --promote`", err=True)
    for name, value in (details["configs"] or {}).items():
        if not (mirror and name in mirrors.CONFIGS):
            tell(f"{name}={value}")


@topics.command("alter")
@click.argument("name", metavar="[TOPIC]", required=False)
@click.argument("more", metavar="[TOPIC]...", nargs=-1)
@click.option("--all", "is_all", is_flag=True, help="Change all topics, except internal ones.")
@click.option("-p", "--partitions", type=click.IntRange(1), metavar="N", help="Raise the number of partitions to N.")
@replicas_option("Records are copied in the background.")
@config_option
@click.option("--reset", multiple=True, metavar="NAME", help="Reset a setting to the broker's value.")
@yes_option("Change the settings even if they delete stored records.")
@json_option
@destructive_bootstrap_option
async def alter(
    name: str | None,
    more: tuple[str, ...],
    is_all: bool,
    partitions: int | None,
    replicas: Replicas | None,
    config: dict[str, str],
    reset: tuple[str, ...],
    yes: bool,
    as_json: bool,
    bootstrap: Servers,
) -> None:
    """Change the settings or the copies of topics, or add partitions.

    A change that would delete stored records needs a confirmation. After you add partitions, a key may map to a
    different partition.
    """
    from walrusmq.cli.topics.losses import foresee_change
    from walrusmq.client.admin.admin import Admin

    changes: dict[str, str | None] = {**config, **dict.fromkeys(reset)}
    names = () if name is None else (name, *more)
    if bool(names) == is_all:
        raise click.UsageError("name the topics, or use --all")
    if both := config.keys() & reset:
        raise click.UsageError(f"both --config and --reset name {listed(both)}")
    if not changes and partitions is None and replicas is None:
        raise click.UsageError(
            "say what to change, for example --config retention.ms=7d, --partitions 6 or --replicas 3"
        )
    async with Admin(bootstrap) as admin:
        found = (
            await admin.describe_topics() if is_all else [await existing(admin, name) for name in dict.fromkeys(names)]
        )
        if found:
            await _refuse_unknown_resets(admin, found[0].name, reset)

        doubts = Doubts(yes=yes)
        foreseen = [await foresee_change(admin, topic, changes, doubts) for topic in found]
        doubts.settle("Change the settings anyway?")

        for topic, change in zip(found, foreseen, strict=True):
            result = {"topic": topic.name, "partitions": partitions or len(topic.partitions), "configs": changes}
            await _alter(admin, topic.name, changes, partitions, replicas)
            change.tell_undo()
            if replicas is not None:
                result["replicas"] = replicas
            show_result(as_json, result, f"changed {topic.name}")
        if not found:
            tell("There are no topics.", err=True)
        elif replicas is not None and not as_json:
            tell(what_happens_next(await find_replication(admin, found)))


async def _refuse_unknown_resets(admin: Admin, topic: str, reset: tuple[str, ...]) -> None:
    """A broker resets even a setting that doesn't exist."""
    from walrusmq.broker.settings.topic_configs import find_topic_config

    for name in reset:
        configs = await readable_configs(admin, topic) if find_topic_config(name) is None else {}
        if configs and name not in configs:
            raise Failed(f"{topic} has no setting {name} to reset. Nothing was changed")


async def _alter(
    admin: Admin, name: str, changes: dict[str, str | None], partitions: int | None, replicas: Replicas | None
) -> None:
    """Each kind of change is a request of its own. If one is refused, say which were made."""
    done = []
    try:
        if changes:
            await admin.alter_configs(name, changes)
            done.append("settings")

        if partitions is not None:
            await admin.add_partitions(name, partitions)
            done.append("partitions")

        if replicas is not None:
            await admin.alter_replicas(name, replicas)
    except BrokerError:
        if done:
            tell(f"Only the {' and '.join(done)} of {name} were changed.", err=True)
        raise


@topics.command("delete")
@click.argument("names", metavar="TOPIC...", nargs=-1, required=True)
@click.option("--erase", "erases", is_flag=True, help="For good: erase all restore points of these names too.")
@yes_option("Don't ask for confirmation.")
@json_option
@destructive_bootstrap_option
async def delete(names: tuple[str, ...], erases: bool, yes: bool, as_json: bool, bootstrap: Servers) -> None:
    """Delete topics with all their records.

    With an object store, `walrusmq topics restore` can bring them back for seven days.
    """
    from walrusmq.cli.topics import undo
    from walrusmq.client.admin.admin import Admin

    names = tuple(dict.fromkeys(names))
    async with Admin(bootstrap) as admin:
        ids = {}
        for name in names:
            try:
                ids[name] = (await existing(admin, name)).topic_id
            except Failed:
                if erases:
                    await undo.refuse_if_restorable(admin, name)
                raise
            if len(names) > 1 and is_protected(await readable_configs(admin, name)):
                raise Failed(f"{name} is protected: set its {PROTECTION} to false first. Nothing was deleted")
        if not yes:
            confirm(f"Delete {', '.join(names)} with all records{', for good' if erases else ''}?")
        for name in names:
            await admin.delete_topic(name)
            if erases:
                await undo.erase_if_kept(admin, name)
            show_result(as_json, {"topic": name, "deleted": True}, f"deleted {name}")
            if not (erases or as_json):
                await undo.tell_how_to_undo(admin, ids[name], name)


def _past_moment(_: click.Context, __: click.Parameter, text: str | None) -> datetime | None:
    try:
        moment = None if text is None else parse_moment(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None

    if moment is not None and moment > clocks.wall_datetime():
        raise click.BadParameter("that is in the future. To delete all records, leave it out")
    return moment


@topics.command("purge")
@click.argument("names", metavar="TOPIC...", nargs=-1, required=True)
@click.option(
    "--older-than", "--before", "before", callback=_past_moment, metavar="TIME", help="Such as 7d or 2026-01-31."
)
@yes_option("Don't ask for confirmation.")
@json_option
@destructive_bootstrap_option
async def purge(names: tuple[str, ...], before: datetime | None, yes: bool, as_json: bool, bootstrap: Servers) -> None:
    """Delete records, and keep the topics, their settings and groups.

    With --older-than, each partition keeps everything from its first newer record on. A record without a timestamp
    counts as newer, unless 10,000 old ones follow it.

    A stopped group that lags continues at the first record that stays. A running consumer that lags may jump to the
    end instead, so stop it first.
    """
    from walrusmq.cli.topics import undo
    from walrusmq.cli.topics.purge import delete_records, plan_purge
    from walrusmq.cli.topics.purge_effects import move_groups, warn_of_effects
    from walrusmq.client.admin.admin import Admin

    async with Admin(bootstrap) as admin:
        plans = [await plan_purge(admin, await existing(admin, name), before) for name in dict.fromkeys(names)]
        moves = await warn_of_effects(admin, plans)

        if not yes and any(plan.starts for plan in plans):
            which = "all that it has" if before is None else f"those before {before.astimezone():%Y-%m-%d %H:%M:%S %z}"
            for plan in plans:
                tell(f"{plan.topic} would lose {amount_in_words(plan.counts)}: {which}.", err=True)
            confirm("Delete them?")

        await move_groups(admin, moves)
        for plan in plans:
            await delete_records(admin, plan)
            result = {"topic": plan.topic, "records": sum(plan.counts)}
            show_result(as_json, result, f"purged {amount_in_words(plan.counts)} from {plan.topic}")
            if plan.starts and not as_json:
                await undo.tell_how_to_undo(admin, plan.topic_id, plan.topic, plan.starts)

    if leaderless := [where for plan in plans for where in plan.leaderless]:
        raise Failed(f"without a leader, {listed(leaderless)} can't be purged. A lower retention.ms still frees a disk")


def _moment_ms(_: click.Context, __: click.Parameter, text: str | None) -> int | None:
    try:
        return None if text is None else round(parse_moment(text).timestamp() * 1000)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None


@topics.command("restore")
@click.argument("name", metavar="[TOPIC]", required=False)
@click.option("--at", "at_ms", callback=_moment_ms, metavar="TIME", help="Undo all deletions since then, such as 2h.")
@click.option("--as", "new_name", metavar="NAME", help="Give a deleted topic another name.")
@yes_option("Don't ask for confirmation.")
@json_option
@destructive_bootstrap_option
async def restore(
    name: str | None, at_ms: int | None, new_name: str | None, yes: bool, as_json: bool, bootstrap: Servers
) -> None:
    """Bring back a deleted topic, or deleted records.

    Without TOPIC, this lists what can be restored. With it, it shows its plan, and undoes the last deletion: of the
    topic, by a purge, or by a lowered retention. Newer records stay. The cluster needs an object store.
    """
    from walrusmq.cli.topics import undo
    from walrusmq.client.admin.admin import Admin

    if not name and (at_ms is not None or new_name is not None):
        raise click.UsageError("--at and --as need a TOPIC")

    async with Admin(bootstrap) as admin:
        found = await undo.find_points(admin, name or "")
        if not name:
            undo.show_points(found, as_json)
            return

        topic = undo.choose(found, name, at_ms)
        target = name if new_name is None else new_name
        await undo.restore(admin, topic, target, validate_only=True)
        for line in undo.plan_lines(topic, target):
            tell(line, err=True)
        if at_ms is not None:
            for line in undo.limit_lines(found, topic, target):
                tell(line, err=True)
        if not yes:
            confirm("Restore?")

        await undo.restore(admin, topic, target, validate_only=False)
        show_result(as_json, undo.as_object(topic) | {"topic": target, "restored": True}, f"restored {target}")


@topics.command("erase")
@click.argument("name", metavar="TOPIC")
@yes_option("Don't ask for confirmation.")
@json_option
@destructive_bootstrap_option
async def erase(name: str, yes: bool, as_json: bool, bootstrap: Servers) -> None:
    """Make a topic's deletions final.

    This erases the deleted topics of that name, and the deleted records of the present one, whose other records stay.
    The objects leave the store with the last snapshot that names them. A name without a topic or a restore point is an
    error.
    """
    from walrusmq.cli.topics import undo
    from walrusmq.client.admin.admin import Admin

    async with Admin(bootstrap) as admin:
        if not await undo.erase(admin, name, validate_only=True):
            try:
                await existing(admin, name)
            except Failed:
                listing = "`walrusmq topics restore` lists them"
                raise Failed(f"there is no topic {name}, and no restore point: {listing}") from None
            show_result(as_json, {"topic": name, "erased": False}, f"{name} has no restore point")
            return
        if not yes:
            confirm(f"Erase what was deleted of {name}, for good?")

        await undo.erase(admin, name, validate_only=False)
        show_result(as_json, {"topic": name, "erased": True}, f"erased what was deleted of {name}")


def amount_in_words(counts: Collection[int]) -> str:
    """The sum of the partitions' counts, as "records" if all were read, and otherwise as "offsets"."""
    from walrusmq.protocol.lag import MAX_COUNTED_OFFSETS

    is_exact = all(count <= MAX_COUNTED_OFFSETS for count in counts)
    return counted(sum(counts), "record" if is_exact else "offset")
