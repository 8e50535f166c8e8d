"""OffsetCommit: check the member and its generation, then store the group's offsets.

TxnOffsetCommit checks and stores its offsets with the same functions.
"""

import asyncio
import sys
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from walrusmq.broker.coordination.state_log import state_partition
from walrusmq.broker.groups.causes import Cause, Change
from walrusmq.broker.groups.consumer.consumer_group import ConsumerGroup
from walrusmq.broker.groups.live_reset import check_live_reset, reset_live
from walrusmq.broker.groups.members import MAX_NAME_LENGTH
from walrusmq.broker.groups.offsets import NO_EXPIRY_MS, CommittedOffset, TopicPartition
from walrusmq.broker.handlers.context import Context, Services
from walrusmq.broker.handlers.guards.needs import GROUP, READ, RequestPermission, each_topic, on_group, topic_refusal
from walrusmq.broker.handlers.steps.audit import audit, who
from walrusmq.broker.handlers.steps.removed_members import code_for_commit
from walrusmq.broker.metadata.image import TopicImage
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.server.handling import Outcome, handles
from walrusmq.protocol.errors import (
    ErrorCode,
    GroupIdNotFound,
    IllegalGeneration,
    InvalidRequest,
    KafkaError,
    NotCoordinator,
    UnknownMemberId,
    UnsupportedVersion,
    error_for,
)
from walrusmq.protocol.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
    OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
)
from walrusmq.protocol.messages.txn_offset_commit import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
)
from walrusmq.runtime.timing.time_slicer import Steps, batches, run_to_end
from walrusmq.runtime.timing.waits import Deferred
from walrusmq.segments.leader.transaction_admission import Origin
from walrusmq.segments.sync.commit import settles

#: Before this version, a member of an unknown group gets ILLEGAL_GENERATION.
FIRST_VERSION_THAT_MISSES_GROUPS = 9
FIRST_VERSION_WITH_EPOCHS = 9
FIRST_VERSION_WITH_IDS = 10
#: The client leaves the retention time to the node.
NO_RETENTION = -1
#: The latest time that can be stored: some clients send the maximum value to mean "forever".
MAX_TIME_MS = 2**63 - 1
#: How many offsets are stored in one batch.
OFFSETS_PER_BATCH = 500
#: A commit of up to this many topics and offsets is checked and appended in one step, without a task.
MAX_IMMEDIATE_OFFSETS = 100
#: How many of a reset's offsets its line in the log names.
MAX_LOGGED_OFFSETS = 5
#: The permissions on the topics of a live reset are checked in one step, which takes a few milliseconds for this many.
MAX_LIVE_TOPICS = 2000


type AnyCommit = OffsetCommitRequest | TxnOffsetCommitRequest
type AnyPartition = OffsetCommitRequestPartition | TxnOffsetCommitRequestPartition


class AcceptedOffset(NamedTuple):
    """A valid offset, and its place in the response."""

    part: OffsetCommitResponsePartition
    key: TopicPartition
    offset: CommittedOffset


def _live_refusal(request: OffsetCommitRequest, context: Context) -> KafkaError | None:
    """A live reset is refused as a whole, because even a part of it would remove all members."""
    if not request.is_live:
        return None
    by_id = context.api_version >= FIRST_VERSION_WITH_IDS
    if len(request.topics) > MAX_LIVE_TOPICS:
        return InvalidRequest(f"a live reset can name at most {MAX_LIVE_TOPICS} topics")
    of_topics = (topic_refusal(READ, topic.topic_id if by_id else topic.name, context) for topic in request.topics)
    return context.access.refusal(READ, GROUP, request.group_id) or next(filter(None, of_topics), None)


def _refused_live(_: OffsetCommitRequest, error: KafkaError, __: Context) -> OffsetCommitResponse:
    return OffsetCommitResponse(live_error_code=error.code, live_error_message=str(error))


@handles(OffsetCommitRequest, needs=(RequestPermission(_live_refusal, _refused_live), on_group(READ), each_topic(READ)))
def offset_commit(request: OffsetCommitRequest, context: Context) -> Outcome:
    """Handle each partition independently. If the member is refused, all of them fail."""
    if request.is_live or _is_large(request) or _must_wait_for_coordinator(request.group_id, context.node):
        return _commit_in_slices(request, context)

    topics, accepted = run_to_end(_check_each(request, context, by_id=context.api_version >= FIRST_VERSION_WITH_IDS))
    response = OffsetCommitResponse(topics=topics)
    if not _admit(request, accepted, context):
        return response

    answer = Deferred()

    def stored(refusal: KafkaError | None) -> None:
        if refusal is not None:
            fail(accepted, refusal.code)
        _log_non_member_commit(request, accepted, context)
        answer.resolve(response)

    try:
        context.node.groups().committed.commit(request.group_id, {key: offset for _, key, offset in accepted}, stored)
    except KafkaError as error:
        stored(error)
    return answer


def _is_large(request: OffsetCommitRequest) -> bool:
    topics = request.topics
    return len(topics) > MAX_IMMEDIATE_OFFSETS or sum(len(topic.partitions) for topic in topics) > MAX_IMMEDIATE_OFFSETS


def _must_wait_for_coordinator(group_id: str, node: Services) -> bool:
    partition = state_partition(node.image, OFFSETS_TOPIC, group_id)
    return partition is None or node.failovers.is_under_way(partition) or node.groups().shards.is_loading_key(group_id)


async def _commit_in_slices(request: OffsetCommitRequest, context: Context) -> OffsetCommitResponse:
    topics, accepted = await check_offsets(request, context, by_id=context.api_version >= FIRST_VERSION_WITH_IDS)
    if request.is_live:
        return await _reset_live(request.group_id, OffsetCommitResponse(topics=topics), accepted, context)

    if _admit(request, accepted, context):
        await store(request.group_id, accepted, context, partial(_admit, request, context=context))
        _log_non_member_commit(request, accepted, context)
    return OffsetCommitResponse(topics=topics)


def _admit(request: OffsetCommitRequest, accepted: Sequence[AcceptedOffset], context: Context) -> bool:
    """Return whether there are offsets to store. If the member is refused, they get its error."""
    if not accepted:
        return False
    try:
        _check_member(request, accepted, context)
    except KafkaError as error:
        fail(accepted, code_for_commit(error, request.group_id, request.member_id, context))
        return False
    return True


def _log_non_member_commit(request: OffsetCommitRequest, accepted: list[AcceptedOffset], context: Context) -> None:
    """Log a commit from outside the group as a reset, unless it seems to be a consumer's that assigns its partitions.

    Kafka's tools send the same request as such a consumer. But its group has never had members.
    """
    if request.generation_id_or_member_epoch >= 0:
        return

    shard = context.node.groups().shards.find(request.group_id)
    group = None if shard is None else shard.groups.get(request.group_id)
    if request.is_reset or (group is not None and group.protocol_type is not None):
        _audit_reset("reset group", request.group_id, accepted, context)
    else:
        context.connection.activity.note_group(request.group_id)


def _audit_reset(did: str, group_id: str, accepted: list[AcceptedOffset], context: Context) -> None:
    if stored := [commit for commit in accepted if not commit.part.error_code]:
        moves = [f"{key[0]}-{key[1]} to {offset.offset}" for _, key, offset in stored[:MAX_LOGGED_OFFSETS]]
        more = [f"{len(stored) - len(moves)} more"] if len(stored) > len(moves) else []
        audit(context, did, group_id, ", ".join(moves + more))


async def _reset_live(
    group_id: str, response: OffsetCommitResponse, accepted: list[AcceptedOffset], context: Context
) -> OffsetCommitResponse:
    """Reset a group whose members run. Nothing changes unless all offsets are valid."""
    shards = context.node.groups().shards
    history = context.node.groups().history

    def check_parts() -> None:
        for topic in response.topics:
            if code := next((part.error_code for part in topic.partitions if part.error_code), 0):
                raise error_for(code, f"the offsets in topic {topic.name} are refused")

    async def store_offsets() -> None:
        await store(group_id, accepted, context, admit=lambda _: True)
        _audit_reset("reset the running group", group_id, accepted, context)
        check_parts()

    try:
        check_parts()
        await check_live_reset(shards, context.slicer, group_id)
        if accepted:
            await reset_live(shards, group_id, history.client_ids(group_id), store_offsets)
            shard = shards.find(group_id)
            group = None if shard is None else shard.groups.get(group_id)
            history.explain(group_id, "", f"by {who(context)}", Cause.RESET)
            history.record(Change(group_id, Cause.RESET, None, 0 if group is None else len(group.members)))
        response.live_error_code = ErrorCode.NONE
    except KafkaError as error:
        fail(accepted, error.code)
        response.live_error_code = error.code
        response.live_error_message = str(error)
    return response


async def check_offsets(
    request: AnyCommit, context: Context, *, by_id: bool
) -> tuple[list[OffsetCommitResponseTopic], list[AcceptedOffset]]:
    """Wait until the group's coordinator is ready. Return the response's topics, and the offsets that are valid."""
    node = context.node
    await node.failovers.wait_for(state_partition(node.image, OFFSETS_TOPIC, request.group_id))
    await node.groups().wait_for_load(request.group_id)
    return await context.slicer.run(_check_each(request, context, by_id=by_id))


def _check_each(
    request: AnyCommit, context: Context, *, by_id: bool
) -> Steps[tuple[list[OffsetCommitResponseTopic], list[AcceptedOffset]]]:
    node = context.node
    owner = _owner(request, context)
    is_unchecked = isinstance(request, TxnOffsetCommitRequest) and not names_member(request)
    unchecked = (context.client_id or "")[:MAX_NAME_LENGTH] if is_unchecked else None
    unknown = ErrorCode.UNKNOWN_TOPIC_ID if by_id else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION

    topics: list[OffsetCommitResponseTopic] = []
    accepted: list[AcceptedOffset] = []
    requested_topics: Sequence[OffsetCommitRequestTopic | TxnOffsetCommitRequestTopic] = request.topics
    for requested in requested_topics:
        yield
        topic = node.image.topic(requested.topic_id if by_id else requested.name)
        answered = OffsetCommitResponseTopic(name=requested.name, topic_id=requested.topic_id)
        topics.append(answered)

        partitions: Sequence[AnyPartition] = requested.partitions
        for partition in partitions:
            yield
            part = OffsetCommitResponsePartition(partition_index=partition.partition_index, error_code=unknown)
            answered.partitions.append(part)
            if topic is None:
                continue
            part.error_code = _refusal(partition, topic, node)
            if not part.error_code:
                key = topic.name, partition.partition_index
                accepted.append(
                    AcceptedOffset(
                        part, key, _build_committed_offset(partition, request, topic, node, owner, unchecked)
                    )
                )

    return topics, accepted


async def store(
    group_id: str,
    accepted: list[AcceptedOffset],
    context: Context,
    admit: Callable[[Sequence[AcceptedOffset]], bool],
    origin: Origin | None = None,
) -> None:
    """Store the valid offsets. Many offsets go into several batches, each of which succeeds or fails.

    ``admit`` checks the member, and fails the offsets if it is refused. The group may rebalance while a batch waits for
    its turn, so it is called for each batch, right before the write.
    """
    under_way = []
    shard = context.node.groups().shards.find(group_id)
    resets = None if shard is None else shard.fences.begun.get(group_id)

    async for batch in context.slicer.each(batches(accepted, OFFSETS_PER_BATCH)):
        if len(batch) > MAX_IMMEDIATE_OFFSETS:
            await context.slicer.next()  # it takes a whole slice
        if not admit(batch):
            continue

        stored: asyncio.Future[KafkaError | None] = asyncio.get_running_loop().create_future()
        try:
            if context.node.groups().shard(group_id) is not shard:
                raise NotCoordinator(f"group {group_id} has been loaded again since the member was checked")
            if shard.fences.begun.get(group_id) != resets:
                raise UnknownMemberId(f"group {group_id} has been reset since the member was checked")
            committed = {commit.key: commit.offset for commit in batch}
            context.node.groups().committed.commit(group_id, committed, settles(stored), origin)
        except KafkaError as error:
            fail(batch, error.code)
        else:
            under_way.append((batch, stored))

    for batch, stored in under_way:
        refusal = await stored
        if refusal is not None:
            fail(batch, refusal.code)


def fail(refused: Sequence[AcceptedOffset], code: ErrorCode) -> None:
    """Put an error into the response."""
    for commit in refused:
        commit.part.error_code = code


def names_member(request: AnyCommit) -> bool:
    """Whether a commit says which member of the group it comes from."""
    return (
        request.generation_id_or_member_epoch >= 0 or bool(request.member_id) or request.group_instance_id is not None
    )


def _check_member(request: OffsetCommitRequest, accepted: Sequence[AcceptedOffset], context: Context) -> None:
    coordinator = context.node.groups()
    shard = coordinator.shard(request.group_id)
    fences = shard.fences
    fences.check_commit(request.group_id)
    if request.generation_id_or_member_epoch < 0 and not request.is_reset:
        fences.check_non_member(request.group_id, context.client_id or "", coordinator.now_ms())

    group = shard.groups.get(request.group_id)
    generation = request.generation_id_or_member_epoch
    if isinstance(group, ConsumerGroup) and context.api_version < FIRST_VERSION_WITH_EPOCHS:
        member = group.members.get(request.member_id)
        if member is not None and member.classic is None:
            raise UnsupportedVersion(f"a member with the consumer protocol needs version {FIRST_VERSION_WITH_EPOCHS}")

    if group is not None:
        offsets = ((commit.key, commit.offset) for commit in accepted)
        coordinator.check_commit(group, request.member_id, request.group_instance_id, generation, offsets)
    elif generation >= 0 and context.api_version >= FIRST_VERSION_THAT_MISSES_GROUPS:
        raise GroupIdNotFound(f"there is no group {request.group_id}")
    elif generation >= 0:
        raise IllegalGeneration(f"there is no group {request.group_id}, and so no generation {generation}")


def _refusal(partition: AnyPartition, topic: TopicImage, node: Services) -> int:
    """The error code for a partition's offset, or 0."""
    if not 0 <= partition.partition_index < len(topic.partitions):
        return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    metadata = partition.committed_metadata or ""
    # Java counts UTF-16 units
    if metadata and len(metadata.encode("utf-16-le", "surrogatepass")) // 2 > node.settings.offset_metadata_max_bytes:
        return ErrorCode.OFFSET_METADATA_TOO_LARGE
    return ErrorCode.NONE


def _owner(request: AnyCommit, context: Context) -> str:
    """Return the key of the memory budget that pays for these offsets.

    Commits from non-members are charged separately, so that they can't use up the memory that clients at the same
    address need to form groups.
    """
    host = f"/{context.connection.client_host}"
    return sys.intern(host if request.generation_id_or_member_epoch >= 0 else f"{host} without members")


def _build_committed_offset(
    partition: AnyPartition, request: AnyCommit, topic: TopicImage, node: Services, owner: str, unchecked: str | None
) -> CommittedOffset:
    now_ms = node.clock.now_ms()
    kept_ms = request.retention_time_ms if isinstance(request, OffsetCommitRequest) else NO_RETENTION
    is_reset = isinstance(request, OffsetCommitRequest) and (request.is_reset or request.is_live)
    return CommittedOffset(
        offset=partition.committed_offset,
        leader_epoch=partition.committed_leader_epoch,
        metadata=partition.committed_metadata or "",
        commit_ms=now_ms,
        expire_ms=NO_EXPIRY_MS if kept_ms == NO_RETENTION else min(now_ms + kept_ms, MAX_TIME_MS),
        topic_id=topic.id,
        owner=owner,
        unchecked_client=unchecked,
        is_standalone=not is_reset and not names_member(request),
    )
