"""Stand-ins for the tools that health checks and set-up scripts call in Kafka's images. Only our image installs them.

Run as ``python -m walrusmq.kafka_images.commands.kafka_tools NAME ARGUMENTS``. Kafka's everyday tools are passed on to
``walrusmq.cli.kafka_tools``. An unsupported option is an error, never ignored.
"""

import asyncio
import os
import sys
from collections.abc import Sequence

import click
from click.exceptions import Exit

from walrusmq import cli
from walrusmq.cli.connecting.bootstrap import bootstrap_option
from walrusmq.cli.kafka_tools import find_tool
from walrusmq.cli.parsing.commands import Failed, report, tell
from walrusmq.client.servers import Servers
from walrusmq.kafka_images.commands.kafka_start import kafka_server_start, kafka_storage
from walrusmq.kafka_images.commands.rpk import redpanda, rpk
from walrusmq.kafka_images.commands.stand_in import StandIn, StandInGroup
from walrusmq.kafka_images.commands.zookeeper import zookeeper_server_start
from walrusmq.runtime.network.dialing import dial_blocking

#: How long ``nc -z`` waits without ``-w``.
CONNECT_TIMEOUT_S = 10.0
#: How often ``cub kafka-ready`` asks.
RETRY_S = 0.5


@click.command("kafka-broker-api-versions", cls=StandIn)
@bootstrap_option
async def kafka_broker_api_versions(bootstrap: Servers) -> None:
    """Print the brokers. This is WalrusMQ's stand-in for health checks: it leaves the versions out."""
    from walrusmq.client.admin.admin import Admin

    async with Admin(bootstrap) as admin:
        for node in (await admin.describe_cluster()).nodes:
            tell(f"{node.host}:{node.port} (id: {node.node_id} rack: {node.rack or 'null'})")


@click.group("kafka-cluster", cls=StandInGroup)
def kafka_cluster() -> None:
    """WalrusMQ's stand-in for health checks."""


@kafka_cluster.command("cluster-id")
@bootstrap_option
async def cluster_id(bootstrap: Servers) -> None:
    """Print the cluster's id."""
    from walrusmq.client.admin.admin import Admin

    async with Admin(bootstrap) as admin:
        tell(f"Cluster ID: {(await admin.describe_cluster()).cluster_id}")


@click.command("kafka-metadata-quorum", cls=StandIn)
@click.argument("action", type=click.Choice(["describe"]))
@click.option("--status", is_flag=True, required=True)
@bootstrap_option
async def kafka_metadata_quorum(action: str, status: bool, bootstrap: Servers) -> None:
    """Print the state of the metadata log. This is WalrusMQ's stand-in for health checks."""
    from walrusmq.client.admin.admin import Admin
    from walrusmq.client.errors import check
    from walrusmq.protocol.messages.describe_quorum import DescribeQuorumRequest, RequestedPartition, RequestedTopic

    log = RequestedTopic(topic_name="__cluster_metadata", partitions=[RequestedPartition(partition_index=0)])
    async with Admin(bootstrap) as admin:
        cluster = await admin.describe_cluster()
        response = await admin.ask(DescribeQuorumRequest(topics=[log]))

    check(response.error_code, "describing the quorum")
    quorum = response.topics[0].partitions[0]
    check(quorum.error_code, "describing the quorum")

    rows = {
        "ClusterId": cluster.cluster_id,
        "LeaderId": quorum.leader_id,
        "LeaderEpoch": quorum.leader_epoch,
        "HighWatermark": quorum.high_watermark,
        "CurrentVoters": [voter.replica_id for voter in quorum.current_voters],
        "CurrentObservers": [observer.replica_id for observer in quorum.observers],
    }
    for name, value in rows.items():
        tell(f"{name + ':':<24}{value}")


@click.group("cub", cls=StandInGroup)
def cub() -> None:
    """WalrusMQ's stand-in for scripts that wait for a cluster."""


@cub.command("kafka-ready")
@click.argument("brokers", type=click.IntRange(1))
@click.argument("timeout_s", type=click.IntRange(1, 86_400), metavar="SECONDS")
@bootstrap_option
async def kafka_ready(brokers: int, timeout_s: int, bootstrap: Servers) -> None:
    """Wait until the cluster has that many brokers."""
    from walrusmq.client.admin.admin import Admin
    from walrusmq.client.errors import ClientError

    why = "no broker has answered"
    try:
        async with asyncio.timeout(timeout_s):
            while True:
                try:
                    async with Admin(bootstrap) as admin:
                        if (found := len((await admin.describe_cluster()).nodes)) >= brokers:
                            return
                    why = f"it has {found} of {brokers} brokers"
                except ClientError as error:
                    why = str(error)
                await asyncio.sleep(RETRY_S)
    except TimeoutError:
        raise Failed(f"the cluster isn't ready after {timeout_s} s: {why}") from None


@click.command("nc", cls=StandIn)
@click.option("-z", "only_connects", is_flag=True, help="Only connect.")
@click.option("-v", "is_verbose", is_flag=True, help="Also report success.")
@click.option("-w", "timeout_s", type=click.FloatRange(0.001, 86_400), default=CONNECT_TIMEOUT_S, metavar="SECONDS")
@click.argument("host")
@click.argument("port", type=click.IntRange(1, 65_535))
def nc(only_connects: bool, is_verbose: bool, timeout_s: float, host: str, port: int) -> None:
    """Check that a port is open. This is WalrusMQ's stand-in for health checks."""
    if not only_connects:
        raise click.UsageError("this stand-in only checks ports: add -z")
    try:
        dial_blocking(host, port, timeout_s).close()
    except (OSError, UnicodeError) as error:
        raise Failed(f"can't connect to {host}:{port}: {error}") from None

    if is_verbose:
        tell(f"Connection to {host} {port} port [tcp/*] succeeded!", err=True)


_CHECKS = (kafka_broker_api_versions, kafka_cluster, kafka_metadata_quorum, cub, nc)
_SERVERS = (kafka_server_start, redpanda, rpk, zookeeper_server_start)
TOOLS = {str(tool.name): tool for tool in (*_SERVERS, kafka_storage, *_CHECKS)}


def main(words: Sequence[str]) -> int:
    """Run the tool whose name or path comes first. Returns the exit code."""
    if find_tool(list(words)) is not None:
        return cli.main(words)

    name = os.path.basename(words[0]).removesuffix(".sh")
    if name not in TOOLS:
        tell(
            f"{name}: this is WalrusMQ, which lacks this tool: remove that line. See docs/reference/kafka-images.md",
            err=True,
        )
        return 2

    try:
        with TOOLS[name].make_context(name, list(words[1:])) as context:
            return TOOLS[name].invoke(context) or 0
    except Exit as end:
        return end.exit_code
    except click.ClickException as error:
        report(error)
        return error.exit_code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
