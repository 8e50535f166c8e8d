"""TxnOffsetCommit: store a group's offsets, which take effect when a transaction commits (KIP-98, KIP-447, KIP-890)."""

from collections.abc import Sequence

from walrusmq.broker.coordination.effects import OldConnection
from walrusmq.broker.coordination.state_log import coordinator_error
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import READ, WRITE, each_topic, on_group, on_transactional_id
from walrusmq.broker.handlers.offset_commit import AcceptedOffset, check_offsets, fail, names_member, store
from walrusmq.broker.handlers.steps.transaction_requests import recoverable_code
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.server.handling import CLOSE_CONNECTION, Unanswered, handles
from walrusmq.protocol.errors import ErrorCode, GroupIdNotFound, InvalidGroupId, KafkaError
from walrusmq.protocol.messages.txn_offset_commit import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitResponse,
    TxnOffsetCommitResponsePartition,
    TxnOffsetCommitResponseTopic,
)
from walrusmq.segments.leader.transaction_admission import Origin

FIRST_VERSION_WITH_ABORTABLE = 4
FIRST_VERSION_THAT_ADDS = 5
FIRST_VERSION_WITH_IDS = 6

#: The errors that older versions don't know, each with its first version and its substitute in earlier versions.
OLDER_CODES = {
    ErrorCode.TRANSACTION_ABORTABLE: (FIRST_VERSION_WITH_ABORTABLE, ErrorCode.INVALID_TXN_STATE),
    ErrorCode.CONCURRENT_TRANSACTIONS: (FIRST_VERSION_THAT_ADDS, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS),
    ErrorCode.STALE_MEMBER_EPOCH: (FIRST_VERSION_WITH_IDS, ErrorCode.ILLEGAL_GENERATION),
    ErrorCode.GROUP_ID_NOT_FOUND: (FIRST_VERSION_WITH_IDS, ErrorCode.ILLEGAL_GENERATION),
}


@handles(TxnOffsetCommitRequest, needs=(on_transactional_id(WRITE), on_group(READ), each_topic(READ)))
async def txn_offset_commit(request: TxnOffsetCommitRequest, context: Context) -> TxnOffsetCommitResponse | Unanswered:
    """Handle each partition independently. If the producer or the member is refused, all of them fail."""
    topics, accepted = await check_offsets(request, context, by_id=context.api_version >= FIRST_VERSION_WITH_IDS)
    try:
        if accepted:
            await _commit(request, accepted, context)
    except OldConnection:
        return CLOSE_CONNECTION
    except KafkaError as error:
        _refuse(accepted, error, context)

    answered = [
        TxnOffsetCommitResponseTopic(
            name=topic.name,
            topic_id=topic.topic_id,
            partitions=[
                TxnOffsetCommitResponsePartition(partition_index=part.partition_index, error_code=part.error_code)
                async for part in context.slicer.each(topic.partitions)
            ],
        )
        async for topic in context.slicer.each(topics)
    ]
    return TxnOffsetCommitResponse(topics=answered)


async def _commit(request: TxnOffsetCommitRequest, accepted: list[AcceptedOffset], context: Context) -> None:
    """Get a *ticket*, the coordinator's confirmation that the transaction is open, and then store the offsets.

    The member is checked only after the wait for the ticket, so that no rebalance can come between check and write.
    """
    if not request.group_id:
        raise InvalidGroupId("a group's id can't be empty")

    groups = context.node.groups()
    adds = context.api_version >= FIRST_VERSION_THAT_ADDS
    index = groups.shard(request.group_id).index
    try:
        ticket = await context.node.transaction_peers().tickets.get(
            request.transactional_id, request.producer_id, request.producer_epoch, OFFSETS_TOPIC, index, adds
        )
    except KafkaError as error:
        raise coordinator_error(error) from None

    def admit(offsets: Sequence[AcceptedOffset]) -> bool:
        if not adds:
            connected_ms = groups.shards.time_ms(context.connection.opened_at)
            groups.shard(request.group_id).check_connection(request.producer_id, connected_ms)

        try:
            _check_member(request, offsets, context)
        except KafkaError as error:
            _refuse(offsets, error, context)
            return False
        return True

    if admit(accepted):
        await store(request.group_id, accepted, context, admit, Origin(request.transactional_id, adds, ticket))


def _refuse(offsets: Sequence[AcceptedOffset], error: KafkaError, context: Context) -> None:
    """Put the error into the response, with a code that the request's version knows."""
    code = recoverable_code(error, context) if context.api_version >= FIRST_VERSION_THAT_ADDS else error.code
    first_version, older_code = OLDER_CODES.get(code, (0, code))
    fail(offsets, code if context.api_version >= first_version else older_code)


def _check_member(request: TxnOffsetCommitRequest, accepted: Sequence[AcceptedOffset], context: Context) -> None:
    """Check the group member, if the request names one. Unlike in OffsetCommit, naming one is optional."""
    generation = request.generation_id_or_member_epoch
    coordinator = context.node.groups()
    group = coordinator.group(request.group_id)
    fences = coordinator.shard(request.group_id).fences
    fences.check_commit(request.group_id)
    if generation < 0:
        fences.check_non_member(request.group_id, None, coordinator.now_ms())

    if group is None and generation >= 0:
        raise GroupIdNotFound(f"there is no group {request.group_id}")
    if group is not None and names_member(request):
        offsets = ((commit.key, commit.offset) for commit in accepted)
        coordinator.check_commit(
            group, request.member_id, request.group_instance_id, generation, offsets, is_transactional=True
        )
