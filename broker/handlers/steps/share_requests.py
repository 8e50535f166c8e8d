"""The common steps of ShareFetch and ShareAcknowledge: sessions, acknowledgements, and leader hints."""

import asyncio
from collections.abc import Iterable
from functools import partial
from typing import Any

from walrusmq.broker.handlers.cluster_view.addresses import addresses_of, leader_hint
from walrusmq.broker.handlers.context import Context, note_read
from walrusmq.broker.handlers.guards.needs import GROUP, READ, RequestPermission, in_handler, topic_refusal
from walrusmq.broker.shares.deliveries import FetchingMember
from walrusmq.broker.shares.sessions import CLOSING_EPOCH, OPENING_EPOCH, MemberSession, PartitionKey, Sessions
from walrusmq.broker.shares.share_partition import acknowledgements_of
from walrusmq.protocol.errors import ErrorCode, InvalidRecordState, InvalidRequest, KafkaError
from walrusmq.protocol.messages.share_acknowledge import ShareAcknowledgeRequest
from walrusmq.protocol.messages.share_fetch import ShareFetchRequest
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.segments.sync.commit import settles

type ShareRequest = ShareFetchRequest | ShareAcknowledgeRequest
type Outcomes = dict[PartitionKey, KafkaError | None]

BATCH_OPTIMIZED = 0
RECORD_LIMIT = 1
ACQUIRE_MODES = (BATCH_OPTIMIZED, RECORD_LIMIT)
NEEDS = (
    RequestPermission(lambda request, context: context.access.refusal(READ, GROUP, request.group_id or "")),
    in_handler("READ on each topic, each time that it is read or acknowledged"),
)


def session_of[T](request: ShareRequest, sessions: Sessions[T], context: Context) -> Steps[MemberSession[T]]:
    """Check a request, and open or update its session. Closing a session is left to the caller. Raises KafkaError."""
    group_id = request.group_id
    member_id = request.member_id
    epoch = request.share_session_epoch
    if isinstance(request, ShareAcknowledgeRequest):
        return sessions.advance(group_id, member_id, epoch)

    if request.share_acquire_mode not in ACQUIRE_MODES:
        raise InvalidRequest(f"there is no acquire mode {request.share_acquire_mode}")
    if request.is_renew_ack and (request.max_wait_ms or request.min_bytes or request.max_bytes or request.max_records):
        raise InvalidRequest("a fetch that renews locks can't ask for records, or wait")

    if epoch == OPENING_EPOCH:
        for _, batches in entries_of(request):
            if batches:
                raise InvalidRequest("the first request of a session can't acknowledge records")
            yield
        session = sessions.open(group_id, member_id, context.connection)
        context.connection.activity.note_group(group_id or "")
    else:
        session = sessions.advance(group_id, member_id, epoch)

    if epoch != CLOSING_EPOCH:
        for key, _ in entries_of(request):
            sessions.add(session, key)
            note_read(context.connection.activity, context.node.image, key[0])
            yield

    for topic in request.forgotten_topics_data:
        for index in topic.partitions:
            sessions.forget(session, (topic.topic_id, index))
            yield
    return session


def entries_of(request: ShareRequest) -> Iterable[tuple[PartitionKey, list[Any]]]:
    """Each partition in a request, with its acknowledgements."""
    topics: list[Any] = request.topics
    for topic in topics:
        for partition in topic.partitions:
            yield (topic.topic_id, partition.partition_index), partition.acknowledgement_batches


def check_readable(key: PartitionKey, context: Context) -> None:
    """Raise a KafkaError unless the client may read the topic."""
    is_checked = context.access.identity is not None or context.node.image.hidden_topics
    if is_checked and (error := topic_refusal(READ, key[0], context)) is not None:
        raise error


async def begin(request: ShareRequest, context: Context) -> tuple[MemberSession[FetchingMember], Outcomes]:
    """Update the share session, and apply the request's acknowledgements. Returns once they are stored.

    Raises the errors that concern the whole request.
    """
    session, outcomes, pending = await context.slicer.run(_apply(request, context))
    for key, stored in pending:
        error = await stored
        outcomes[key] = outcomes[key] or error
    return session, outcomes


def _apply(
    request: ShareRequest, context: Context
) -> Steps[
    tuple[MemberSession[FetchingMember], Outcomes, list[tuple[PartitionKey, asyncio.Future[KafkaError | None]]]]
]:
    deliveries = context.node.shares()
    connection = context.connection
    is_opening = request.share_session_epoch == OPENING_EPOCH
    try:
        session = yield from session_of(request, deliveries.sessions, context)
    finally:
        if is_opening:
            connection.when_closed(partial(deliveries.connection_closed, connection))

    member = session.own
    if member.fetch is not None:  # an earlier fetch still waits, on another connection
        member.fetch.end()

    outcomes: Outcomes = {}
    pending = []
    for key, batches in entries_of(request):
        if batches:
            try:
                pending.append((key, _acknowledge(session, key, batches, request.is_renew_ack, context)))
                outcomes.setdefault(key, None)
            except KafkaError as error:
                outcomes[key] = error.with_traceback(None)
        yield

    if request.share_session_epoch == CLOSING_EPOCH:
        deliveries.close(session)
    elif is_opening or member.may_have_spare or getattr(request, "forgotten_topics_data", None):
        yield from deliveries.leave_spare(session)
    return session, outcomes, pending


def _acknowledge(
    session: MemberSession[FetchingMember], key: PartitionKey, batches: list[Any], has_renewals: bool, context: Context
) -> asyncio.Future[KafkaError | None]:
    check_readable(key, context)
    acknowledgements = acknowledgements_of(batches, has_renewals=has_renewals)
    queue = session.own.queues.get(key)
    if queue is None or queue.error is not None:
        if context.node.led.get(*key) is None:
            raise context.node.led.why_not_led(*key)
        raise InvalidRecordState("the member holds no records of this partition")
    stored: asyncio.Future[KafkaError | None] = asyncio.get_running_loop().create_future()
    errors = {batch.first_offset: batch.error for batch in batches if batch.error}
    queue.acknowledge(session.member_id, acknowledgements, settles(stored), errors)
    return stored


def add_leader_hint(new_hint: Any, key: PartitionKey, data: Any, leaders: set[int], context: Context) -> None:
    """If a partition's result is NOT_LEADER_OR_FOLLOWER, add the current leader to it and to ``leaders`` (KIP-951)."""
    if ErrorCode.NOT_LEADER_OR_FOLLOWER in (data.error_code, getattr(data, "acknowledge_error_code", 0)):
        leader = leader_hint(context, *key)
        data.current_leader = new_hint(leader_id=leader.node_id, leader_epoch=leader.epoch)
        leaders.add(leader.node_id)


def endpoints(new_endpoint: Any, leaders: set[int], context: Context) -> list[Any]:
    """The addresses of the leaders that a response names."""
    return [new_endpoint(**address._asdict()) for address in addresses_of(leaders, context)] if leaders else []
