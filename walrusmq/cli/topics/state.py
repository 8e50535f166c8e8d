"""``walrusmq state``: the segments of a partition as JSON, and which nodes lead and hold each."""

import json
import sys
from contextlib import aclosing
from functools import partial
from typing import TYPE_CHECKING, Any

import click

from walrusmq.cli.connecting.bootstrap import bootstrap_option
from walrusmq.cli.nodes.listing import walrusmq_nodes
from walrusmq.cli.parsing.commands import Failed, command
from walrusmq.client.errors import check
from walrusmq.client.servers import Servers
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.describe_topic_partitions import (
    Cursor,
    DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponsePartition,
    TopicRequest,
)
from walrusmq.protocol.topic_pages import SEALED_PER_PAGE, pages
from walrusmq.runtime.text.plurals import counted

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin

VERSION = 0
MAX_INDEX = 2**31 - 1


@command("state")
@click.argument("topic")
@click.option("-p", "--partition", type=int, default=0, metavar="N", help="The partition to show. Default: 0.")
@click.option("--all", "all_partitions", is_flag=True, help="Show all partitions, keyed by number.")
@click.option("--json", is_flag=True, expose_value=False, help="Print JSON. This command always does.")
@bootstrap_option
async def state(topic: str, partition: int, all_partitions: bool, bootstrap: Servers) -> None:
    """Show the segments of a partition, with leaders and replicas.

    This prints JSON: each segment's leader and replicas ("holders"), the entries of each sealed segment, and the open
    segment's first offset. It also lists the segments that have too few live copies, and those that can't be read.
    """
    from walrusmq.client.admin.admin import Admin

    async with Admin(bootstrap) as admin:
        live = {node_id for node_id, node in (await walrusmq_nodes(admin)).items() if node.state != "dead"}
        only = None if all_partitions else partition
        states = {found.partition_index: _state(found, live) for found in await partitions_of(topic, admin, only)}
        if not all_partitions and partition not in states:
            present = len(await partitions_of(topic, admin, sealed_segment_limit=0))
            raise Failed(f"topic {topic} has {counted(present, 'partition')}, numbered from 0")
    indent = 2 if sys.stdout.isatty() else None
    click.echo(json.dumps(states if all_partitions else states[partition], indent=indent))


async def partitions_of(
    topic: str, admin: Admin, only: int | None = None, sealed_segment_limit: int = SEALED_PER_PAGE
) -> list[DescribeTopicPartitionsResponsePartition]:
    """All partitions of a topic, or ``only`` one, with their segments. Raises Failed or a ClientError.

    With a ``sealed_segment_limit`` of 0, only each partition's last segment is sure to be listed.
    """
    if not topic:
        raise Failed("the topic's name is empty")

    request = DescribeTopicPartitionsRequest(
        topics=[TopicRequest(name=topic)],
        include_segments=True,
        include_copies=True,
        sealed_segment_limit=sealed_segment_limit,
    )
    if only is not None:
        request.cursor = Cursor(topic_name=topic, partition_index=min(max(only, 0), MAX_INDEX))
        request.response_partition_limit = 1

    found: list[DescribeTopicPartitionsResponsePartition] = []
    async with aclosing(pages(request, partial(admin.ask, version=VERSION))) as answers:
        async for described in answers:
            if described.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                raise Failed(f"there is no topic {topic}")
            check(described.error_code, f"topic {topic}")
            if not all(partition.segments for partition in described.partitions):
                raise Failed("the broker doesn't report segments: upgrade it")

            found += described.partitions
            if found and only is not None:
                break

    return found


def _state(partition: DescribeTopicPartitionsResponsePartition, live: set[int]) -> dict[str, Any]:
    *sealed, last = partition.segments
    replicas = len(partition.replica_nodes)
    in_sync = [node_id for node_id in partition.isr_nodes if node_id not in partition.offline_replicas]

    unstored = [segment for segment in sealed if segment.size_bytes and not segment.is_stored]
    stored = [segment.segment_id for segment in sealed if segment.is_stored]
    live_replicas = {segment.segment_id: len(live.intersection(segment.members)) for segment in unstored}

    # A leader has its open segment, even while a missing older one keeps it out of the ISR.
    live_replicas[last.segment_id] = max(len(in_sync), 1) if partition.leader_id >= 0 else 0

    return {
        "current_segment": last.segment_id,
        "leader_node": last.leader_id,
        "sealed_segments": {str(segment.segment_id): segment.end_offset - segment.first_offset for segment in sealed},
        "segment_leaders": {str(segment.segment_id): segment.leader_id for segment in partition.segments},
        "last_sealed_entry_offset": last.first_offset,
        "copies": replicas,
        "in_sync_nodes": in_sync,
        "segment_holders": {str(segment.segment_id): segment.members for segment in partition.segments},
        "under_replicated_segments": [segment_id for segment_id, have in live_replicas.items() if 0 < have < replicas],
        "unreadable_segments": [segment_id for segment_id, have in live_replicas.items() if not have],
        **({"stored_segments": stored} if stored else {}),
    }
