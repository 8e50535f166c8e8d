"""The command ``walrusmq copy``: its options, and what they may be combined with."""

from typing import Any

import click

from walrusmq.cli.connecting.bootstrap import named_cluster_options
from walrusmq.cli.connecting.registries import side_registry_options
from walrusmq.cli.parsing.commands import command, json_option, rare_option

EXAMPLES = """
    walrusmq copy orders --from kafka:9092             # into the cluster on this machine
    walrusmq copy --all --from kafka:9092 --follow     # keep mirrors up to date until Ctrl-C
    walrusmq copy orders --from kafka:9092 --check     # can its clients switch now?
    walrusmq copy orders --from kafka:9092 --promote   # open it for producers
    walrusmq copy 'shop.*' --to kafka:9093 --renumber
"""
MAX_REPLICAS = 2**15 - 1
#: The pairs of options that contradict each other.
CONTRADICTIONS = (
    ("--group", "--no-groups"),
    ("--keep-offsets", "--renumber"),
    ("--follow", "--promote"),
    ("--follow", "--append-late"),
    *((look, write) for look in ("--check", "--verify") for write in ("--follow", "--promote", "--append-late")),
    *(("--failover", other) for other in ("--follow", "--promote", "--append-late", "--check", "--verify")),
    *(("--no-schemas", named) for named in ("--from-registry", "--to-registry")),
)


@command("copy", examples=EXAMPLES)
@click.argument("topics", nargs=-1, metavar="[TOPIC]...")
@click.option("--all", "is_all", is_flag=True, help="Copy all topics, except those that begin with __.")
@click.option("--exclude", multiple=True, metavar="TOPIC", help="Leave these topics out. May be repeated.")
@named_cluster_options("from", "source")
@named_cluster_options("to", "target")
@click.option("-f", "--follow", is_flag=True, help="Keep copying until Ctrl-C. Only the copy can write to the topics.")
@click.option("--check", is_flag=True, help="Only say whether you can switch now. With just --group: that group.")
@click.option("--verify", is_flag=True, help="Like --check, and compare all copied records.")
@click.option("--promote", is_flag=True, help="Copy the rest, compare, and open the topics for producers.")
@click.option("--failover", is_flag=True, help="Open the topics as they are, without asking the source.")
@click.option("-y", "--yes", is_flag=True, help="Don't ask before --failover.")
@click.option("--append-late", is_flag=True, help="Append the records that have reached the source after the switch.")
@click.option("--renumber", is_flag=True, help="Let records get new offsets. Groups are adjusted.")
@rare_option("--keep-offsets", is_flag=True, help="Refuse to go on with a copy that began with --renumber.")
@click.option("-g", "--group", multiple=True, metavar="NAME", help="Copy only this group's offsets. May be repeated.")
@click.option("--no-groups", is_flag=True, help="Copy no group's offsets.")
@click.option("--acls", is_flag=True, help="Copy access rules and quotas too.")
@click.option(
    "-r",
    "--replicas",
    type=click.IntRange(1, MAX_REPLICAS),
    metavar="N",
    help="The replication factor of new topics. Default: the target's.",
)
@side_registry_options("from", "source")
@side_registry_options("to", "target")
@click.option("--no-schemas", is_flag=True, help="Copy no schemas, since the clients keep their registry.")
@click.option("--allow-differences", is_flag=True, help="Exit with 0 even if the target differs from the source.")
@json_option
async def copy(**given: Any) -> int:
    """Copy topics, groups and schemas from one cluster to another.

    Either may be any Kafka cluster. A TOPIC may have the wildcards * and ?. Records keep their partitions, offsets,
    timestamps and headers. Each group resumes at the same record. After an interruption, run the same command again:
    no record is lost or doubled. It exits with 0 only if the target has all that the source has now. Records that the
    source has purged or expired since their copy may stay on the target, and are named.
    """
    from walrusmq.cli.copy.job import Options
    from walrusmq.cli.copy.run import run

    for pair in CONTRADICTIONS:
        if all(given[flag.removeprefix("--").replace("-", "_")] for flag in pair):
            raise click.UsageError(f"{pair[0]} and {pair[1]} contradict each other")
    return await run(Options(**given))
