"""Builds the response to a fetch, from the results of its last read and the kept answers of its idle partitions."""

from contextlib import suppress

from walrusmq.broker.forwarding.stale_clients import (
    has_only_rotated,
)
from walrusmq.broker.handlers.cluster_view.addresses import addresses_of, leader_hint
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.records.fetch_errors import FetchErrors
from walrusmq.broker.handlers.records.fetch_progress import FetchProgress
from walrusmq.broker.handlers.records.fetch_reads import FetchReader, encode_partition
from walrusmq.broker.handlers.records.fetch_sessions import MAX_KEPT_PARTITIONS, NO_SESSION
from walrusmq.broker.handlers.records.subscription import (
    PARTITIONS_PER_STEP,
    WantedPartition,
)
from walrusmq.broker.server.handling import FETCH_KEY
from walrusmq.protocol.errors import ErrorCode, KafkaError
from walrusmq.protocol.messages.fetch import (
    FetchableTopicResponse,
    FetchResponse,
    LeaderIdAndEpoch,
    NodeEndpoint,
)
from walrusmq.runtime.timing.time_slicer import Steps

#: The first version that reports the leader's address (KIP-951).
FIRST_VERSION_WITH_LEADERS = 16
ERRORS_WITH_LEADER_HINT = (ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.FENCED_LEADER_EPOCH)
#: librdkafka reads the new leader from any response, but backs off for 500 ms after an error. So when a new segment has
#: moved the leader, the error is hidden. Each repeat of the failing fetch is delayed longer (``fetch_errors.py``). Once
#: that delay exceeds this limit, the client gets the error.
MAX_HIDING_HOLD_MS = 128


def build_response(reader: FetchReader, context: Context) -> Steps[FetchResponse]:
    """Report every partition, or in a session only the changed ones. The response takes over the pinned files."""
    subscription, session, is_full = reader.plan
    response = FetchResponse(session_id=NO_SESSION if session is None else session.id)
    if reader.errors is not None:
        response.node_endpoints = yield from _report_errors(reader, reader.errors, context)

    context.node.metrics.bytes_fetched[reader.rack_kind] += reader.found_bytes

    reported = subscription.by_topic if session is None else {}
    for wanted, data in reader.found:
        wanted.answer = data
        if data.records:
            _track_progress(wanted, context)
        elif len(reader.found) > PARTITIONS_PER_STEP:  # a response is freed in one go, and bytes are quick to free
            wanted.answer = encode_partition(data, context.api_version)
        if session is not None and session.must_report(wanted, data, is_full):
            reported.setdefault(wanted.topic, []).append(wanted)
        yield

    for topic, partitions in reported.items():
        answers = [wanted.answer for wanted in partitions]
        if isinstance(topic, bytes):
            response.responses.append(FetchableTopicResponse(topic_id=topic, partitions=answers))
        else:
            response.responses.append(FetchableTopicResponse(topic=topic, partitions=answers))
        yield

    while reader.found:
        wanted, _ = reader.found.pop()
        wanted.answer = None  # a subscription keeps no records
        yield
    if session is None and len(subscription.partitions) > MAX_KEPT_PARTITIONS:
        yield from subscription.clear()
    return response


def _report_errors(reader: FetchReader, errors: FetchErrors, context: Context) -> Steps[list[NodeEndpoint]]:
    """Count the errors, and name the current leader where that helps. Returns the addresses of those leaders."""
    may_hide = context.connection.is_librdkafka and errors.hold_ms <= MAX_HIDING_HOLD_MS
    errors.remember_sent()

    leaders: set[int] = set()
    for wanted, data in reader.found:
        if data.error_code:
            context.node.metrics.count_error(FETCH_KEY, data.error_code)
        if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
            _check_last_served(wanted, context)
        elif data.error_code in ERRORS_WITH_LEADER_HINT and context.api_version >= FIRST_VERSION_WITH_LEADERS:
            leader = leader_hint(context, wanted.topic, wanted.index)
            data.current_leader = LeaderIdAndEpoch(leader_id=leader.node_id, leader_epoch=leader.epoch)
            leaders.add(leader.node_id)
            if may_hide and has_only_rotated(context, wanted, leader.epoch):
                data.error_code = 0
        yield

    if not leaders:
        return []
    return [
        NodeEndpoint(node_id=address.node_id, host=address.host, port=address.port, rack=address.rack)
        for address in addresses_of(leaders, context)
    ]


def _track_progress(wanted: WantedPartition, context: Context) -> None:
    """Check the records if the consumer keeps fetching the same ones."""
    progress = context.fetch_progress
    if progress is None:
        progress = context.fetch_progress = FetchProgress()
    if progress.is_stuck((wanted.topic, wanted.index), wanted.fetch_offset):
        _check_records(wanted, wanted.fetch_offset)


def _check_last_served(wanted: WantedPartition, context: Context) -> None:
    """Check the records that a consumer got before it jumped out of range.

    A corrupt batch may have given the consumer a wrong offset.
    """
    progress = context.fetch_progress
    if progress is not None and (offset := progress.last_served((wanted.topic, wanted.index))) is not None:
        _check_records(wanted, offset)


def _check_records(wanted: WantedPartition, offset: int) -> None:
    from walrusmq.segments.leader.unreadable import check_for_unreadable

    if wanted.watched is not None:
        with suppress(KafkaError):  # there is nothing left to check
            check_for_unreadable(wanted.watched, offset)
