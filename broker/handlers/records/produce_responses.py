"""Completes a Produce response with error codes and the addresses of new leaders, or suppresses it for acks=0."""

from collections import Counter

from walrusmq.broker.forwarding.batch_forwarder import UNKNOWN_OUTCOMES
from walrusmq.broker.forwarding.stale_clients import (
    FIRST_PRODUCE_WITH_LEADERS,
)
from walrusmq.broker.handlers.cluster_view.addresses import NOBODY, addresses_of, leader_hint
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.server.handling import (
    CLOSE_CONNECTION,
    NO_RESPONSE,
    PRODUCE_KEY,
    Unanswered,
)
from walrusmq.protocol.errors import (
    ConcurrentTransactions,
    CorruptMessage,
    ErrorCode,
    InvalidProducerIdMapping,
    InvalidTopic,
    KafkaError,
    KafkaStorageError,
    MessageTooLarge,
    NotLeaderOrFollower,
    TransactionAbortable,
    TransactionalIdAuthorizationFailed,
    UnknownTopicOrPartition,
)
from walrusmq.protocol.messages.produce import (
    LeaderIdAndEpoch,
    NodeEndpoint,
    PartitionProduceResponse,
    ProduceResponse,
    TopicProduceData,
    TopicProduceResponse,
)
from walrusmq.protocol.records.legacy import NotOneBatch
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.leader.transaction_admission import FencedTransaction

#: Earlier versions get INVALID_TXN_STATE in place of TRANSACTION_ABORTABLE (KIP-890).
FIRST_VERSION_WITH_ABORTABLE = 11
WITH_LEADER_HINT = frozenset({ErrorCode.NONE, ErrorCode.NOT_LEADER_OR_FOLLOWER})
#: With acks=0, the gateway keeps the connection after these errors: its client has no other leader to look for.
WHILE_A_NODE_IS_DOWN = frozenset({ErrorCode.NONE, ErrorCode.NOT_LEADER_OR_FOLLOWER, *UNKNOWN_OUTCOMES})
#: Errors for which Kafka omits the log start offset: disk errors, and those found before the log is reached.
WITHOUT_LOG_START = (
    CorruptMessage,
    InvalidTopic,
    KafkaStorageError,
    MessageTooLarge,
    NotLeaderOrFollower,
    NotOneBatch,
    UnknownTopicOrPartition,
    ConcurrentTransactions,
    InvalidProducerIdMapping,
    TransactionAbortable,
    TransactionalIdAuthorizationFailed,
    FencedTransaction,
)


def refuse_unread(part: PartitionProduceResponse, code: ErrorCode) -> None:
    """Refuse a batch without reading it. As in Kafka, there is no message."""
    part.error_code = int(code)
    part.base_offset = -1


def refusal(
    topic: TopicProduceData, partition: Partition, error: KafkaError, acks: int, context: Context
) -> ProduceResponse | Unanswered:
    """Build the outcome of a single-batch request that failed with ``error``."""
    part = PartitionProduceResponse(index=partition.index)
    fail(part, error, partition.log_start_offset)
    answered = TopicProduceResponse(name=topic.name, topic_id=topic.topic_id, partition_responses=[part])
    return finish_response(ProduceResponse(responses=[answered]), acks, context)


def fail(part: PartitionProduceResponse, error: KafkaError, log_start_offset: int) -> None:
    """Set a partition's error. As in Kafka, errors from the log's own checks include the log start offset."""
    part.error_code = int(error.code)
    part.error_message = str(error)
    part.base_offset = part.log_append_time_ms = part.log_start_offset = -1
    if not isinstance(error, WITHOUT_LOG_START):
        part.log_start_offset = log_start_offset


def finish_response(response: ProduceResponse, acks: int, context: Context) -> ProduceResponse | Unanswered:
    """Return the response once every partition has a result. With acks=0, send nothing, or close after an error."""
    if has_error(response):
        parts = [part for topic in response.responses for part in topic.partition_responses]
        if context.api_version < FIRST_VERSION_WITH_ABORTABLE:
            for part in parts:
                if part.error_code == ErrorCode.TRANSACTION_ABORTABLE:
                    part.error_code = int(ErrorCode.INVALID_TXN_STATE)

        codes = Counter([part.error_code for part in parts])
        for code, count in codes.items():
            if code:
                context.node.metrics.count_error(PRODUCE_KEY, code, count)
        if ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER in codes:
            _report_gap(response, context)

        if context.api_version >= FIRST_PRODUCE_WITH_LEADERS:
            add_leader_hints(response, context)
        if not acks and not (codes.keys() <= WHILE_A_NODE_IS_DOWN and context.is_gateway):
            return CLOSE_CONNECTION

    return response if acks else NO_RESPONSE


def _report_gap(response: ProduceResponse, context: Context) -> None:
    """Log the first batch that is out of order. Its producer may now store records twice, and say nothing."""
    for topic in response.responses:
        for part in topic.partition_responses:
            if part.error_code == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER:
                known = context.node.image.topic(topic.name or topic.topic_id)
                partition = f"{known.name if known else 'a deleted topic'}/{part.index}"
                context.connection.report(f"OUT_OF_ORDER_SEQUENCE_NUMBER for {partition}: {part.error_message}")
                return


def add_leader_hints(response: ProduceResponse, context: Context) -> None:
    """Add the current leader for each partition that this node doesn't lead.

    Do so even if the new leader has stored the batch. librdkafka then switches to it at once, whereas it would back off
    after an error. The gateway's clients get no hints, because they know only one broker.
    """
    if context.is_gateway:
        return

    leaders = set()
    for topic in response.responses:
        for part in topic.partition_responses:
            if part.error_code in WITH_LEADER_HINT:
                leader = leader_hint(context, topic.name or topic.topic_id, part.index)
                if not part.error_code and leader.node_id in (context.node.me.node_id, NOBODY.node_id):
                    continue
                part.current_leader = LeaderIdAndEpoch(leader_id=leader.node_id, leader_epoch=leader.epoch)
                leaders.add(leader.node_id)

    if leaders:
        response.node_endpoints = [
            NodeEndpoint(node_id=address.node_id, host=address.host, port=address.port, rack=address.rack)
            for address in addresses_of(leaders, context)
        ]


def has_error(response: ProduceResponse) -> bool:
    """Whether any partition was answered with an error."""
    for topic in response.responses:
        for part in topic.partition_responses:
            if part.error_code:
                return True
    return False
