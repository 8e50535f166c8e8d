"""DescribeQuorum: the members of the metadata log, and their positions in it (KIP-595, KIP-836, KIP-853)."""

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import DESCRIBE, on_cluster
from walrusmq.broker.metadata.topics import METADATA_LOG_NAME
from walrusmq.broker.server.handling import handles
from walrusmq.consensus.raft.configuration import QuorumMember
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.describe_quorum import (
    DescribeQuorumRequest,
    DescribeQuorumResponse,
    Listener,
    PartitionData,
    ReplicaState,
    TopicData,
)
from walrusmq.protocol.messages.describe_quorum import Node as Voter
from walrusmq.protocol.messages.internal.describe_members import NEVER, DescribeMembersResponse, MemberState

METADATA_PARTITION = 0
UNKNOWN = -1
INTERNAL_LISTENER = "INTERNAL"
FIRST_VERSION_WITH_NODES = 2
NOT_HOSTED = "This server does not host this topic-partition."
"""Kafka's exact error text."""


@handles(DescribeQuorumRequest, needs=on_cluster(DESCRIBE))
async def describe_quorum(request: DescribeQuorumRequest, context: Context) -> DescribeQuorumResponse:
    """Describe the metadata log. As in Kafka, the request must ask for nothing else."""
    requested = [
        (topic.topic_name, partition.partition_index) for topic in request.topics for partition in topic.partitions
    ]
    is_metadata = requested == [(METADATA_LOG_NAME, METADATA_PARTITION)] and len(request.topics) == 1

    response = DescribeQuorumResponse(error_message="")
    if is_metadata:
        log = _metadata_log(await context.node.cluster.describe_members(), context)
        response.topics.append(TopicData(topic_name=METADATA_LOG_NAME, partitions=[log]))
        if context.api_version >= FIRST_VERSION_WITH_NODES:
            response.nodes += [_node(member, context) for member in context.node.proposer.log.configuration.members]
        return response

    async for topic in context.slicer.each(request.topics):
        partitions = [
            _not_hosted(partition.partition_index) async for partition in context.slicer.each(topic.partitions)
        ]
        response.topics.append(TopicData(topic_name=topic.topic_name, partitions=partitions))
    return response


def _node(member: QuorumMember, context: Context) -> Voter:
    """Describe a member of the quorum. The only node of a cluster is listed without an address."""
    if context.node.proposer.log.is_alone:
        return Voter(node_id=member.node_id)
    return Voter(
        node_id=member.node_id,
        listeners=[Listener(name=INTERNAL_LISTENER, host=member.host, port=member.port)],
    )


def _metadata_log(view: DescribeMembersResponse, context: Context) -> PartitionData:
    now_ms = context.node.clock.now_ms()
    return PartitionData(
        partition_index=METADATA_PARTITION,
        error_message="",
        leader_id=view.controller_id,
        leader_epoch=view.term,
        high_watermark=view.log_end,
        current_voters=[_state(member, now_ms) for member in view.members if member.is_voter],
        observers=[_state(member, now_ms) for member in view.members if not member.is_voter],
    )


def _state(member: MemberState, now_ms: int) -> ReplicaState:
    heard_ms = UNKNOWN if member.heard_ms_ago == NEVER else now_ms - member.heard_ms_ago
    return ReplicaState(
        replica_id=member.node_id,
        log_end_offset=member.log_end,
        last_fetch_timestamp=heard_ms,
        last_caught_up_timestamp=heard_ms if member.has_committed else UNKNOWN,
    )


def _not_hosted(index: int) -> PartitionData:
    return PartitionData(
        partition_index=index, error_code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, error_message=NOT_HOSTED
    )
