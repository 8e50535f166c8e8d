"""The chart's hooks: they remove surplus nodes before an upgrade, create topics after it, and test a release."""

import asyncio
import json
import re
import secrets
from typing import TYPE_CHECKING, Any

import click

from walrusmq.cli.connecting.bootstrap import bootstrap_option
from walrusmq.cli.parsing.commands import Command, Failed, tell
from walrusmq.cli.parsing.doubts import Doubts
from walrusmq.cli.topics.command import delete_scratch
from walrusmq.client.servers import Servers
from walrusmq.runtime.text.shell_commands import command

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin

RETRY_S = 1.0
"""The pause between retries. Their number has no limit here, because the chart sets a deadline for each job."""


@click.command("scale-down", cls=Command)
@click.argument("stateful_set")
@click.argument("wanted", type=click.IntRange(1))
@click.option("--pods", envvar="POD_COUNT", default=0, help="How many pods there are now.")
@bootstrap_option
async def scale_down(stateful_set: str, wanted: int, pods: int, bootstrap: Servers) -> None:
    """Remove the nodes of all but the first WANTED pods, once they have moved their records away."""
    if pods <= wanted:  # don't connect, since this upgrade may be the cure for a cluster that is down
        return
    from walrusmq.cli.nodes.command import RESPONSE_TIMEOUT_MS, remove_node
    from walrusmq.cli.nodes.listing import walrusmq_nodes
    from walrusmq.cli.nodes.removals import find_shortage
    from walrusmq.client.admin.admin import Admin
    from walrusmq.findings.cluster import UP

    async with Admin(bootstrap, request_timeout_ms=RESPONSE_TIMEOUT_MS) as admin:
        removed: set[int] = set()
        asked = None
        # A surplus pod that was down or still starting may join meanwhile, so list the nodes again after each removal.
        while True:
            listed = (await walrusmq_nodes(admin, asked)).values()
            nodes = [node for node in listed if node.host and node.node_id not in removed]
            surplus = [node for node in nodes if _ordinal(stateful_set, node.host) >= wanted]
            if not surplus:
                return
            staying = [node for node in nodes if node not in surplus]
            if not removed and (down := [node.host for node in staying if node.state not in UP]):
                raise Failed(f"the pods that stay must be up before others are removed. Start {', '.join(down)}")
            if not removed and (shortage := await find_shortage(admin, wanted)):
                lower = command("topics alter", "TOPIC", "--config", f"min.insync.replicas={wanted}")
                advice = f"keep a higher replicaCount, or first lower that setting, as with {lower}"
                raise Failed(f"{shortage}. No pod is removed: {advice}")

            node = min(surplus, key=lambda node: node.state in UP)  # dead voters go first
            await remove_node(node.node_id, admin, Doubts(yes=True), lose_records=False, as_json=False)
            tell(f"node {node.node_id} ({node.host}) is removed")
            removed.add(node.node_id)
            asked = staying[0].node_id if staying else None  # not the removed node, which is stopping


def _ordinal(stateful_set: str, host: str) -> int:
    found = re.match(r"-([0-9]++)\b", host.removeprefix(stateful_set))
    if found is None or not host.startswith(stateful_set):
        raise Failed(
            f"a node advertises {host}, which names no pod. Remove the surplus nodes with `walrusmq node remove ID`, "
            "and upgrade with --no-hooks"
        )
    return int(found[1])


@click.command("provision", cls=Command)
@click.argument("topics", type=json.loads)
@click.option("--pods", envvar="POD_COUNT", default=1, help="How many nodes to wait for.")
@bootstrap_option
async def provision(topics: list[dict[str, Any]], pods: int, bootstrap: Servers) -> None:
    """Create or update TOPICS, the chart's provisioning.topics as JSON."""
    from walrusmq.client.admin.admin import Admin

    await _wait_for_nodes(bootstrap, pods)
    async with Admin(bootstrap) as admin:
        for topic in topics:
            await _provision(topic, admin)


async def _provision(topic: dict[str, Any], admin: Admin) -> None:
    from walrusmq.cli.topics.command import plain_value
    from walrusmq.client.admin.admin import CLUSTER_DEFAULT

    name = topic["name"]
    partitions = topic.get("partitions", CLUSTER_DEFAULT)
    replicas = topic.get("replicationFactor")
    configs = {
        key: plain_value(key, value if isinstance(value, str) else json.dumps(value))
        for key, value in topic.get("config", {}).items()
    }
    if name not in await admin.list_topics():
        factor = replicas or CLUSTER_DEFAULT
        await admin.create_topic(name, partitions=partitions, replication_factor=factor, configs=configs)
        tell(f"created topic {name}")
        return
    if len((await admin.describe_topics(name))[0].partitions) < partitions:
        await admin.add_partitions(name, partitions)
    if replicas:
        await admin.alter_replicas(name, replicas)
    if configs:
        await admin.alter_configs(name, configs)
    tell(f"topic {name} is up to date")


async def _wait_for_nodes(bootstrap: Servers, count: int) -> None:
    from walrusmq.cli.nodes.listing import walrusmq_nodes
    from walrusmq.client.admin.admin import Admin
    from walrusmq.client.errors import ConnectError

    while True:
        try:
            async with Admin(bootstrap) as admin:
                registered = sum(bool(node.host) for node in (await walrusmq_nodes(admin)).values())
            if registered >= count:
                return
            tell(f"waiting for the cluster: {registered} of {count} nodes have joined")
        except (ConnectError, TimeoutError) as error:
            tell(f"waiting for the cluster: {error}")
        await asyncio.sleep(RETRY_S)


@click.command("test", cls=Command)
@bootstrap_option
async def round_trip(bootstrap: Servers) -> None:
    """Send a record to a temporary topic, and read it back."""
    from walrusmq.client import Consumer, Producer
    from walrusmq.client.admin.admin import Admin

    topic = f"helm-test-{secrets.token_hex(4)}"
    value = secrets.token_bytes(16)
    await _wait_for_nodes(bootstrap, 1)
    async with Admin(bootstrap) as admin:
        await admin.create_topic(topic, partitions=1)
        try:
            async with Producer(bootstrap) as producer:
                await producer.send(topic, value)
            async with Consumer(bootstrap, topic) as consumer:
                found = [record.value async for record in consumer.read(until="end")]
        finally:
            await delete_scratch(admin, topic)
    if found != [value]:
        raise Failed(f"sent {value!r}, but read {found!r}")
    tell("sent a record, and read it back")
