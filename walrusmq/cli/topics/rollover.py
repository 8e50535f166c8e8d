"""``walrusmq rollover``: seal the open segments of a topic, so that the next ones open on other nodes."""

from collections.abc import AsyncIterator, Sequence
from itertools import batched
from typing import TYPE_CHECKING

import click

from walrusmq.cli import FAILED
from walrusmq.cli.connecting.bootstrap import destructive_bootstrap_option
from walrusmq.cli.nodes.listing import walrusmq_nodes
from walrusmq.cli.output.explanations import refusal
from walrusmq.cli.parsing.commands import Failed, command, json_option, show_result, tell
from walrusmq.cli.topics.state import partitions_of
from walrusmq.client.errors import the_one
from walrusmq.client.network.servers import Servers
from walrusmq.protocol.messages.alter_partition_reassignments import (
    AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse,
    ReassignablePartition,
    ReassignablePartitionResponse,
    ReassignableTopic,
)

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin

VERSION = 0
"""The version of AlterPartitionReassignments to send.

In this version and with our client id, WalrusMQ reads a single replica as the next leader, and keeps the replication
factor.
"""
TIMEOUT_MS = 20_000
"""Shorter than the command's own request timeout."""
PARTITIONS_AT_ONCE = 100


@command("rollover")
@click.argument("topic")
@click.option("-p", "--partition", type=int, metavar="N", help="Only this partition.")
@click.option("--to", type=int, metavar="ID", help="The node that should lead the next segments.")
@json_option
@destructive_bootstrap_option
async def rollover(topic: str, partition: int | None, to: int | None, as_json: bool, bootstrap: Servers) -> int:
    """Start a topic's next segments on other nodes.

    This seals the open segment of each partition. The next node leads the new segment, unless the topic is compacted,
    is internal, or has walrus.rotation=off. The replication factor stays the same. Clients notice nothing.
    """
    from walrusmq.client.admin.admin import Admin

    async with Admin(bootstrap, request_timeout_ms=TIMEOUT_MS + 10_000) as admin:
        await walrusmq_nodes(admin)
        present = [described.partition_index for described in await partitions_of(topic, admin, sealed_segment_limit=0)]
        requested = present if partition is None else [partition]
        problems = {
            refused.partition_index: refusal(refused.error_code, "refused", refused.error_message)
            async for refused in refused_rollovers(admin, topic, requested, to)
        }
        after = await partitions_of(topic, admin, sealed_segment_limit=0)

    for described in after:
        index = described.partition_index
        is_shown = as_json or index not in problems  # programs expect one object for each partition
        if index in requested and is_shown:
            last = described.segments[-1]
            result = {"topic": topic, "partition": index, "segment": last.segment_id, "leader": last.leader_id}
            show_result(as_json, result, f"{topic}/{index}: node {last.leader_id} leads segment {last.segment_id}")

    for index, problem in problems.items():
        tell(f"walrusmq rollover: {topic}/{index}: {problem}", err=True)
    return FAILED if problems else 0


def refused_rollovers(
    admin: Admin, topic: str, partitions: Sequence[int], node_id: int | None = None
) -> AsyncIterator[ReassignablePartitionResponse]:
    """Roll partitions over to the given node or the next one, and yield the refusals. Raises Failed."""
    replicas = None if node_id is None else [node_id]
    request = AlterPartitionReassignmentsRequest(to_next_node=node_id is None)
    return refused_changes(admin, request, topic, partitions, f"rolling {topic} over", replicas)


async def refused_changes(
    admin: Admin,
    request: AlterPartitionReassignmentsRequest,
    topic: str,
    partitions: Sequence[int],
    doing: str,
    replicas: list[int] | None = None,
) -> AsyncIterator[ReassignablePartitionResponse]:
    """Send the request for some partitions at a time, and yield the refusals. Raises Failed."""
    request.timeout_ms = TIMEOUT_MS
    for some in batched(partitions, PARTITIONS_AT_ONCE, strict=False):
        named = [ReassignablePartition(partition_index=index, replicas=replicas) for index in some]
        request.topics = [ReassignableTopic(name=topic, partitions=named)]

        response: AlterPartitionReassignmentsResponse = await admin.ask(request, version=VERSION)
        if response.error_code:
            raise Failed(refusal(response.error_code, doing, response.error_message))
        for outcome in the_one(response.responses, doing).partitions:
            if outcome.error_code:
                yield outcome
