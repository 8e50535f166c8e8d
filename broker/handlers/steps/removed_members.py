"""The responses for a classic member that a live reset has removed in the middle of a rebalance.

It must give up its partitions, or it would go on from its old positions and commit those. Every client does that if a
heartbeat fails with UNKNOWN_MEMBER_ID. But after that error in a JoinGroup or SyncGroup, kafka-python and librdkafka's
cooperative static members just join again. So such a member first gets a generation of its own, without partitions.
Its next heartbeat then fails. So does its next JoinGroup: the clients in Go and Ruby drop their id only there.

kafka-python also keeps its positions if that error arrives while it prepares a join. So it always takes this way: until
it has, its heartbeats and commits get REBALANCE_IN_PROGRESS, and it keeps its id.
"""

from walrusmq.broker.groups.classic.group_messages import refused_join
from walrusmq.broker.handlers.context import Context
from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import ErrorCode, KafkaError, UnknownMemberId
from walrusmq.protocol.messages.consumer_protocol import ConsumerProtocolAssignment
from walrusmq.protocol.messages.heartbeat import HeartbeatRequest
from walrusmq.protocol.messages.join_group import JoinGroupRequest, JoinGroupResponse
from walrusmq.protocol.messages.sync_group import SyncGroupRequest, SyncGroupResponse

#: Other assignors, such as that of Kafka Streams, may fail on an assignment that lacks their own data.
PLAIN_ASSIGNORS = ("range", "roundrobin", "sticky", "cooperative-sticky")
KAFKA_PYTHON = "kafka-python"
#: The generations of a group begin at 1.
GENERATION_ALONE = 0


def join_alone(request: JoinGroupRequest, context: Context) -> JoinGroupResponse:
    """Let the member into a generation that has no leader, or refuse its id if it has been there."""
    fences = context.node.groups().shard(request.group_id).fences
    has_plain_assignor = bool(request.protocols) and request.protocols[0].name in PLAIN_ASSIGNORS
    if not has_plain_assignor or not fences.admit_alone(request.group_id, request.member_id):
        return refused_join(request.member_id, UnknownMemberId(f"group {request.group_id} has been reset"))

    return JoinGroupResponse(
        generation_id=GENERATION_ALONE,
        protocol_type=request.protocol_type,
        protocol_name=request.protocols[0].name,
        leader="",
        member_id=request.member_id,
    )


def sync_alone(request: SyncGroupRequest) -> SyncGroupResponse:
    """Give the member no partitions."""
    if request.protocol_name not in (None, *PLAIN_ASSIGNORS):
        return SyncGroupResponse(error_code=ErrorCode.UNKNOWN_MEMBER_ID)
    nothing = b"\0\0" + codec(ConsumerProtocolAssignment, 0).encode(ConsumerProtocolAssignment())
    return SyncGroupResponse(
        protocol_type=request.protocol_type, protocol_name=request.protocol_name, assignment=nothing
    )


def code_for_commit(error: KafkaError, group_id: str, member_id: str, context: Context) -> ErrorCode:
    """The error for a refused commit."""
    if isinstance(error, UnknownMemberId) and _is_kafka_python(context):
        coordinator = context.node.groups()
        shard = coordinator.shards.find(group_id)
        if (shard and group_id in shard.fences.under_way) or coordinator.was_removed_by_reset(group_id, member_id):
            return ErrorCode.REBALANCE_IN_PROGRESS
    return error.code


def code_for_heartbeat(request: HeartbeatRequest, context: Context) -> ErrorCode:
    """The error for the member's heartbeat."""
    if request.generation_id == GENERATION_ALONE:
        fences = context.node.groups().shard(request.group_id).fences
        fences.dismiss(request.group_id, request.member_id)
    elif _is_kafka_python(context):
        return ErrorCode.REBALANCE_IN_PROGRESS

    return ErrorCode.UNKNOWN_MEMBER_ID


def _is_kafka_python(context: Context) -> bool:
    """Behind a gateway, only the default client id shows the library."""
    return context.connection.software == KAFKA_PYTHON or (context.client_id or "").startswith(KAFKA_PYTHON)
