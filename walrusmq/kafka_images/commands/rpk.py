"""A stand-in for Redpanda's ``rpk``: it starts a node, and has the commands that health checks call.

An unsupported command or option is an error, never ignored.
"""

import asyncio
import os
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import click

from walrusmq.cli.parsing.commands import Failed, Group, tell
from walrusmq.kafka_images.commands.kafka_start import serve_with

if TYPE_CHECKING:
    from walrusmq.protocol.messages.metadata import MetadataResponse

#: The time limit for connecting, and for an answer.
TIMEOUT_S = 10.0
#: How often, and for how long, ``cluster health --exit-when-healthy`` asks.
RETRY_S = 0.5
MAX_WAIT_S = 300


@click.group("rpk", cls=Group)
def rpk() -> None:
    """WalrusMQ's stand-in for start scripts and health checks. The command `walrusmq` does more."""


@rpk.group("redpanda", cls=Group)
def redpanda() -> None:
    """Run a broker."""


@redpanda.command("start", context_settings={"ignore_unknown_options": True})
@click.argument("words", nargs=-1, type=click.UNPROCESSED, metavar="[FLAG]...")
def start(words: tuple[str, ...]) -> int:
    """Run a broker with Redpanda's flags. This is WalrusMQ: see docs/reference/kafka-images.md."""
    from walrusmq.kafka_images.settings.redpanda_start import VARIABLE

    return serve_with(VARIABLE, " ".join(words))


rpk.add_command(start)


def _broker_options(function: Callable[..., Any]) -> Callable[..., Any]:
    for option in (
        click.option("--brokers", envvar=["RPK_BROKERS", "REDPANDA_BROKERS"], metavar="HOST:PORT,..."),
        click.option("-X", "overrides", multiple=True, metavar="brokers=HOST:PORT,..."),
        click.option("--api-urls", expose_value=False, help="Has no effect, like -X admin.hosts."),
    ):
        function = option(function)
    return function


def _servers(brokers: str | None, overrides: tuple[str, ...]) -> str:
    """The brokers that the options name, or else the one in this container."""
    from walrusmq.cli.connecting import local_brokers
    from walrusmq.client.addresses import parse_addresses

    for override in overrides:
        name, _, text = override.partition("=")
        if name == "brokers":
            brokers = text
        elif name != "admin.hosts":
            raise click.UsageError("-X takes only brokers here: use the command `walrusmq`")

    servers = brokers or os.environ.get("WALRUS_BOOTSTRAP") or local_brokers.find()
    try:
        parse_addresses(servers)
    except ValueError as error:
        raise click.UsageError(str(error)) from None
    return servers


async def _fetch_metadata(servers: str) -> MetadataResponse:
    """Ask the first broker itself. Inside a container, the address that it advertises may not work."""
    from walrusmq.client.addresses import parse_addresses
    from walrusmq.client.network.connection import Connection
    from walrusmq.protocol.messages.metadata import MetadataRequest

    address = parse_addresses(servers)[0]
    connection = await Connection.open(address.host, address.port, client_id="rpk", timeout_s=TIMEOUT_S)
    try:
        response: MetadataResponse = await connection.send(MetadataRequest(topics=None), TIMEOUT_S)
    finally:
        connection.close()
    return response


@rpk.group("cluster", cls=Group)
def cluster() -> None:
    """Check a cluster."""


@cluster.command("health")
@click.option("-e", "--exit-when-healthy", "waits", is_flag=True, help="Wait until the cluster is healthy.")
@click.option("-w", "--watch", is_flag=True, help="Needs --exit-when-healthy.")
@_broker_options
async def print_health(waits: bool, watch: bool, **target: Any) -> None:
    """Say whether each partition has a leader."""
    if watch and not waits:
        raise click.UsageError("--watch needs --exit-when-healthy")

    servers = _servers(**target)
    for _ in range(int(MAX_WAIT_S / RETRY_S)):
        metadata = await _fetch_metadata(servers)
        leaderless = sum(partition.leader_id < 0 for each in metadata.topics for partition in each.partitions)
        if not leaderless or not waits:
            break
        await asyncio.sleep(RETRY_S)

    tell(f"{'Healthy:':<34}{'false' if leaderless else 'true'}")
    if leaderless:
        raise Failed(f"partitions without a leader: {leaderless}")


@cluster.command("info")
@_broker_options
async def print_brokers(**target: Any) -> None:
    """Print the cluster's id and its brokers."""
    metadata = await _fetch_metadata(_servers(**target))

    for line in ("CLUSTER", "=======", str(metadata.cluster_id), "", "BROKERS", "=======", "ID  HOST  PORT"):
        tell(line)
    for node in metadata.brokers:
        tell(f"{node.node_id:<3} {node.host}  {node.port}")


cluster.add_command(print_brokers, "metadata")
cluster.add_command(print_brokers, "status")


@rpk.group("topic", cls=Group)
def topic() -> None:
    """List or create topics."""


@topic.command("list")
@_broker_options
async def list_topics(**target: Any) -> None:
    """Print the topics."""
    metadata = await _fetch_metadata(_servers(**target))

    tell("NAME  PARTITIONS  REPLICAS")
    for each in metadata.topics:
        if each.partitions and not each.is_internal:
            tell(f"{each.name}  {len(each.partitions)}  {len(each.partitions[0].replica_nodes)}")


topic.add_command(list_topics, "ls")


@topic.command("create")
@click.argument("names", nargs=-1, required=True, metavar="TOPIC...")
@click.option("-p", "--partitions", type=int, default=-1, metavar="N")
@click.option("-r", "--replicas", type=int, default=-1, metavar="N")
@click.option("-c", "--topic-config", "assignments", multiple=True, metavar="NAME=VALUE")
@click.option("--if-not-exists", is_flag=True)
@_broker_options
async def create_topics(
    names: tuple[str, ...],
    partitions: int,
    replicas: int,
    assignments: tuple[str, ...],
    if_not_exists: bool,
    **target: Any,
) -> None:
    """Create topics."""
    from walrusmq.client.admin.admin import Admin
    from walrusmq.client.errors import BrokerError
    from walrusmq.protocol.error_codes import ErrorCode

    if not all("=" in assignment for assignment in assignments):
        raise click.UsageError("--topic-config must be NAME=VALUE")
    configs = dict(assignment.split("=", 1) for assignment in assignments)

    existing = []
    async with Admin(_servers(**target)) as admin:
        for name in names:
            try:
                await admin.create_topic(name, partitions=partitions, replication_factor=replicas, configs=configs)
            except BrokerError as error:
                if error.code is not ErrorCode.TOPIC_ALREADY_EXISTS:
                    raise
                existing.append(name)
            tell(f"{name}  {'TOPIC_ALREADY_EXISTS' if name in existing else 'OK'}")

    if existing and not if_not_exists:
        raise Failed(f"these topics exist already: {', '.join(existing)}")
