"""Checks that the target can give records their offsets, before ``walrusmq copy --keep-offsets`` writes anything."""

from __future__ import annotations

import re
from collections.abc import Mapping

from walrusmq.cli.copy.sides import Side
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.admin.offset_queries import find_gaps
from walrusmq.client.consumer.isolation import READ_COMMITTED
from walrusmq.client.errors import ConnectError, check
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.offsets.lookups import EARLIEST
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.describe_cluster import DescribeClusterRequest, DescribeClusterResponse

FIRST_RELEASE = (0, 13)
"""The first release whose nodes take placed batches."""
MAX_GAP = 10**12
"""The most offsets without a record in a row. The target needs a rollover for every two billion."""
WITHOUT_THE_OPTION = "leave out --keep-offsets, and the records get new offsets"


async def check_nodes(target: Side) -> None:
    """Raise Failed unless all nodes of the target take placed batches."""
    nodes = (await _describe(target)).details
    if not nodes:
        raise Failed(
            f"only WalrusMQ can keep offsets, and the target is another broker, such as Kafka: {WITHOUT_THE_OPTION}"
        )

    for node in nodes:
        if tuple(map(int, re.findall("[0-9]+", node.version)[:2])) < FIRST_RELEASE:
            raise Failed(
                f"node {node.node_id} of the target has {node.version or 'an unknown version'}, which can't keep "
                f"offsets: upgrade all nodes to {'.'.join(map(str, FIRST_RELEASE))} or later"
            )


async def _describe(target: Side) -> DescribeClusterResponse:
    with target.blamed():
        try:
            cluster: DescribeClusterResponse = await target.ask(DescribeClusterRequest(include_details=True), version=0)
        except ConnectError as error:
            if error.reason != ConnectError.VERSION:
                raise
            return DescribeClusterResponse()

        if cluster.error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED:
            raise Failed("--keep-offsets checks the target's nodes: give your user the right Describe on that cluster")
        check(cluster.error_code, "describing the cluster", cluster.error_message)
    return cluster


def check_start(where: TopicPartition, target_end: int, source_start: int) -> None:
    """Raise Failed if an empty partition of the target has used up offsets that the source's records need."""
    if target_end > source_start:
        raise Failed(
            f"{where} on the target has had other records up to offset {target_end - 1}, and begins at {source_start} "
            "on the source: delete the topic on the target"
        )


async def check_gaps(source: Side, target_ends: Mapping[TopicPartition, int]) -> None:
    """Raise Failed if a partition of the target would have to skip too many offsets from its end on."""
    starts = await source.offsets(target_ends, EARLIEST, READ_COMMITTED)
    gaps = await source.call(find_gaps(source, {where.topic for where in target_ends}))

    for where, end in target_ends.items():
        check_gap(where, end, starts[where])
        for first, after in gaps.get(where, ()):
            check_gap(where, max(first, end, starts[where]), after)


def check_gap(where: TopicPartition, first: int, end: int) -> None:
    """Raise Failed if the target would have to skip too many offsets."""
    if end - first > MAX_GAP:
        raise Failed(
            f"{where} on the source jumps from offset {first} to {end}, as after a restore, and the target can skip "
            f"at most {MAX_GAP:,} offsets: {WITHOUT_THE_OPTION}"
        )
