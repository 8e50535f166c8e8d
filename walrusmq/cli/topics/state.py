"""``walrusmq state``: the segments of a partition as JSON, and which nodes lead and hold each."""

import json
import sys
from typing import TYPE_CHECKING, Any

import click

from walrusmq.cli.connecting.bootstrap import bootstrap_option
from walrusmq.cli.nodes.listing import walrusmq_nodes
from walrusmq.cli.parsing.commands import Failed, command
from walrusmq.client.errors import BrokerError
from walrusmq.client.servers import Servers
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.runtime.text.plurals import counted

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin
    from walrusmq.client.admin.topic_reports import Placement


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
        states = {found.partition: _state(found, live) for found in await partitions_of(topic, admin, only)}
        if not all_partitions and partition not in states:
            present = len(await partitions_of(topic, admin, with_sealed=False))
            raise Failed(f"topic {topic} has {counted(present, 'partition')}, numbered from 0")
    indent = 2 if sys.stdout.isatty() else None
    click.echo(json.dumps(states if all_partitions else states[partition], indent=indent))


async def partitions_of(
    topic: str, admin: Admin, only: int | None = None, *, with_sealed: bool = True
) -> list[Placement]:
    """All partitions of a topic, or ``only`` one, with their segments. Raises Failed or a ClientError."""
    from walrusmq.client.admin.topic_reports import find_segments

    if not topic:
        raise Failed("the topic's name is empty")

    try:
        found = await find_segments(admin, topic, only, with_sealed=with_sealed)
    except BrokerError as error:
        if error.code is not ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            raise
        raise Failed(f"there is no topic {topic}") from None

    if not all(partition.segments for partition in found):
        raise Failed("the broker doesn't report segments: upgrade it")
    return found


def _state(partition: Placement, live: set[int]) -> dict[str, Any]:
    *sealed, last = partition.segments
    replicas = len(partition.replicas)
    in_sync = [node_id for node_id in partition.in_sync if node_id not in partition.offline]

    stored = [segment.number for segment in sealed if segment.number in partition.stored]
    unstored = [segment for segment in sealed if segment.size_bytes and segment.number not in partition.stored]
    live_replicas = {segment.number: len(live.intersection(segment.nodes)) for segment in unstored}

    # A leader has its open segment, even while a missing older one keeps it out of the ISR.
    live_replicas[last.number] = max(len(in_sync), 1) if partition.leader >= 0 else 0

    return {
        "current_segment": last.number,
        "leader_node": last.leader,
        "sealed_segments": {
            str(segment.number): (segment.end_offset or 0) - segment.first_offset for segment in sealed
        },
        "segment_leaders": {str(segment.number): segment.leader for segment in partition.segments},
        "last_sealed_entry_offset": last.first_offset,
        "copies": replicas,
        "in_sync_nodes": in_sync,
        "segment_holders": {str(segment.number): segment.nodes for segment in partition.segments},
        "under_replicated_segments": [number for number, have in live_replicas.items() if 0 < have < replicas],
        "unreadable_segments": [number for number, have in live_replicas.items() if not have],
        **({"stored_segments": stored} if stored else {}),
    }
