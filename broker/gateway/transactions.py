"""Requests about transactions: they go to the coordinator of their transactional id, or to all nodes."""

from collections.abc import Hashable
from functools import partial
from typing import Any

from walrusmq.broker.forwarding.stale_clients import Entry
from walrusmq.broker.gateway.by_name import (
    NO_COORDINATOR,
    Listing,
    Split,
    Subject,
    ask_coordinator,
    coordinator_of,
    forward_commit,
)
from walrusmq.broker.gateway.by_partition import Scatter, Shape, by_topic
from walrusmq.broker.gateway.context import ForwardingContext, GatewayContext
from walrusmq.broker.gateway.link import NoResponse
from walrusmq.broker.handlers.end_txn import FIRST_VERSION_WITH_NEW_EPOCH
from walrusmq.broker.handlers.txn_offset_commit import FIRST_VERSION_THAT_ADDS
from walrusmq.broker.metadata.topics import TRANSACTIONS_TOPIC
from walrusmq.broker.server.handling import CLOSE_CONNECTION, Unanswered
from walrusmq.protocol.messages import add_partitions_to_txn as adding
from walrusmq.protocol.messages import txn_offset_commit
from walrusmq.protocol.messages import write_txn_markers as markers
from walrusmq.protocol.messages.add_offsets_to_txn import AddOffsetsToTxnRequest, AddOffsetsToTxnResponse
from walrusmq.protocol.messages.end_txn import EndTxnRequest, EndTxnResponse
from walrusmq.protocol.messages.init_producer_id import InitProducerIdRequest, InitProducerIdResponse
from walrusmq.runtime.timing.time_slicer import Steps

LIST_TRANSACTIONS = Listing(TRANSACTIONS_TOPIC, "transaction_states", "transactional_id")
DESCRIBE_TRANSACTIONS = Split(
    "transactional_ids",
    "transaction_states",
    Subject(
        lambda item: item if isinstance(item, str) else item.transactional_id,
        lambda key, context: coordinator_of(key, context, TRANSACTIONS_TOPIC),
        lambda key, _: {"transactional_id": key, "error_code": NO_COORDINATOR},
    ),
)


async def forward_init_producer_id(request: InitProducerIdRequest, context: GatewayContext) -> InitProducerIdResponse:
    """Forward InitProducerId. Without a transactional id, any node answers it."""
    if request.transactional_id is None:
        response: InitProducerIdResponse | NoResponse = await context.ask(context.node.me.node_id, request)
    else:
        response = await ask_coordinator(request, context, TRANSACTIONS_TOPIC, request.transactional_id)
    if isinstance(response, NoResponse):
        return InitProducerIdResponse(error_code=NO_COORDINATOR, producer_id=-1, producer_epoch=-1)
    if request.transactional_id is not None and not response.error_code:
        context.newest_connections.record(response.producer_id, context.connection.opened_at)
    return response


async def forward_add_offsets(request: AddOffsetsToTxnRequest, context: GatewayContext) -> AddOffsetsToTxnResponse:
    """Forward AddOffsetsToTxn."""
    response: AddOffsetsToTxnResponse | NoResponse = await ask_coordinator(
        request, context, TRANSACTIONS_TOPIC, request.transactional_id
    )
    if isinstance(response, NoResponse):
        return AddOffsetsToTxnResponse(error_code=NO_COORDINATOR)
    if not response.error_code:
        context.newest_connections.record(request.producer_id, context.connection.opened_at)
    return response


async def forward_add_partitions(
    request: adding.AddPartitionsToTxnRequest, context: GatewayContext
) -> adding.AddPartitionsToTxnResponse:
    """Forward AddPartitionsToTxn. If it lists several transactions, it goes to the first one's coordinator."""
    key = request.transactions[0].transactional_id if request.transactions else request.v3_and_below_transactional_id
    response: adding.AddPartitionsToTxnResponse | NoResponse = await ask_coordinator(
        request, context, TRANSACTIONS_TOPIC, key
    )
    if not isinstance(response, NoResponse):
        results = (result for topic in response.results_by_topic_v3_and_below for result in topic.results_by_partition)
        if (first := next(results, None)) is not None and not first.partition_error_code:  # all succeed or none
            context.newest_connections.record(request.v3_and_below_producer_id, context.connection.opened_at)
        return response

    refused = adding.AddPartitionsToTxnResponse(error_code=NO_COORDINATOR)
    async for topic in context.slicer.each(request.v3_and_below_topics):
        failed = [
            adding.AddPartitionsToTxnPartitionResult(partition_index=index, partition_error_code=NO_COORDINATOR)
            async for index in context.slicer.each(topic.partitions)
        ]
        result = adding.AddPartitionsToTxnTopicResult(name=topic.name, results_by_partition=failed)
        refused.results_by_topic_v3_and_below.append(result)
    return refused


def _is_replaced(producer: Hashable, context: GatewayContext, *, may_be_late: bool) -> bool:
    """Whether the request must be dropped because its producer has since used a newer connection."""
    return may_be_late and context.newest_connections.is_old(producer, context.connection.opened_at)


async def forward_end_txn(request: EndTxnRequest, context: GatewayContext) -> EndTxnResponse | Unanswered:
    """Forward EndTxn, unless the producer has reconnected since: a late EndTxn could end its next transaction."""
    may_be_late = context.api_version < FIRST_VERSION_WITH_NEW_EPOCH
    is_replaced = partial(_is_replaced, request.producer_id, context, may_be_late=may_be_late)
    if is_replaced():
        return CLOSE_CONNECTION

    response: EndTxnResponse | NoResponse = await ask_coordinator(
        request,
        context,
        TRANSACTIONS_TOPIC,
        request.transactional_id,
        is_stale=lambda: context.connection.is_closing or is_replaced(),
    )
    return EndTxnResponse(error_code=NO_COORDINATOR) if isinstance(response, NoResponse) else response


async def forward_txn_offset_commit(
    request: txn_offset_commit.TxnOffsetCommitRequest, context: GatewayContext
) -> txn_offset_commit.TxnOffsetCommitResponse | Unanswered:
    """Forward TxnOffsetCommit to its group's coordinator. Like EndTxn, it is dropped if its connection is abandoned."""
    topic = txn_offset_commit.TxnOffsetCommitResponseTopic
    partition = txn_offset_commit.TxnOffsetCommitResponsePartition
    may_be_late = context.api_version < FIRST_VERSION_THAT_ADDS
    key = (request.producer_id, hash(request.group_id))
    is_replaced = partial(_is_replaced, key, context, may_be_late=may_be_late)
    if is_replaced():
        return CLOSE_CONNECTION

    response: txn_offset_commit.TxnOffsetCommitResponse = await forward_commit(
        request, context, topic, partition, is_stale=lambda: context.connection.is_closing or is_replaced()
    )
    if may_be_late and any(not part.error_code for answered in response.topics for part in answered.partitions):
        context.newest_connections.record(key, context.connection.opened_at)
    return response


class _MarkerScatter(Scatter):
    """One marker of a WriteTxnMarkers request, which has its topics one level deeper than other requests."""

    def request(self, request: Any, portion: list[Entry]) -> Steps[Any]:
        return markers.WriteTxnMarkersRequest(markers=[(yield from super().request(request, portion))])


_MARKER = Shape(
    lambda name, indexes: markers.WritableTxnMarkerTopic(name=name, partition_indexes=indexes),
    lambda response: (
        ((topic.name, part.partition_index), part)
        for marker in response.markers
        for topic in marker.topics
        for part in topic.partitions
    ),
    lambda index, code: markers.WritableTxnMarkerPartitionResult(partition_index=index, error_code=code),
)


async def forward_write_txn_markers(
    request: markers.WriteTxnMarkersRequest, context: ForwardingContext
) -> markers.WriteTxnMarkersResponse:
    """Forward each marker to the leaders of its partitions."""
    response = markers.WriteTxnMarkersResponse()
    async for marker in context.slicer.each(request.markers):
        scatter = _MarkerScatter(_MARKER, context)
        await scatter.ask(
            marker, (((topic.name, index), index) for topic in marker.topics for index in topic.partition_indexes)
        )

        topics = by_topic(
            scatter.results.items(),
            lambda name, results: markers.WritableTxnMarkerTopicResult(name=name, partitions=results),
        )
        response.markers.append(
            markers.WritableTxnMarkerResult(producer_id=marker.producer_id, topics=await context.slicer.run(topics))
        )
    return response
