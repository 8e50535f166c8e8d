"""AddPartitionsToTxn: add partitions to a producer's transaction, or look them up in it (KIP-98, KIP-890)."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import CLUSTER, CLUSTER_ACTION, TOPIC, TRANSACTIONAL_ID, WRITE, in_handler
from walrusmq.broker.handlers.steps.transaction_requests import client_of, code_of, coordinator_for
from walrusmq.broker.server.handling import handles
from walrusmq.broker.transactions.transaction import Identity
from walrusmq.protocol.errors import ErrorCode, KafkaError
from walrusmq.protocol.messages.add_partitions_to_txn import (
    AddPartitionsToTxnPartitionResult,
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse,
    AddPartitionsToTxnResult,
    AddPartitionsToTxnTopic,
    AddPartitionsToTxnTopicResult,
    AddPartitionsToTxnTransaction,
)

FIRST_VERSION_WITH_FENCED = 2
FIRST_VERSION_WITH_SEVERAL = 4


@handles(AddPartitionsToTxnRequest, needs=in_handler("WRITE on the transactional id and each topic, or CLUSTER_ACTION"))
async def add_partitions_to_txn(request: AddPartitionsToTxnRequest, context: Context) -> AddPartitionsToTxnResponse:
    """Add all partitions of a transaction, or none."""
    if context.api_version >= FIRST_VERSION_WITH_SEVERAL:
        if error := context.access.refusal(CLUSTER_ACTION, CLUSTER):  # these versions are for brokers
            return AddPartitionsToTxnResponse(error_code=error.code)
        results = [
            AddPartitionsToTxnResult(transactional_id=each.transactional_id, topic_results=await _add(each, context))
            async for each in context.slicer.each(request.transactions)
        ]
        return AddPartitionsToTxnResponse(results_by_transaction=results)
    only = AddPartitionsToTxnTransaction(
        transactional_id=request.v3_and_below_transactional_id,
        producer_id=request.v3_and_below_producer_id,
        producer_epoch=request.v3_and_below_producer_epoch,
        topics=request.v3_and_below_topics,
    )
    return AddPartitionsToTxnResponse(results_by_topic_v3_and_below=await _add(only, context))


async def _add(requested: AddPartitionsToTxnTransaction, context: Context) -> list[AddPartitionsToTxnTopicResult]:
    added = await _by_topic(requested.topics, context)

    def exists(name: str, index: int) -> bool:
        topic = context.node.image.topics_by_name.get(name)
        return topic is not None and 0 <= index < len(topic.partitions)

    async def results(code: Callable[[str, int], int]) -> list[AddPartitionsToTxnTopicResult]:
        return [
            AddPartitionsToTxnTopicResult(
                name=topic.name,
                results_by_partition=[
                    AddPartitionsToTxnPartitionResult(
                        partition_index=index, partition_error_code=code(topic.name, index)
                    )
                    async for index in context.slicer.each(topic.partitions)
                ],
            )
            async for topic in context.slicer.each(requested.topics)
        ]

    def why_not(name: str, index: int) -> int:
        if name in hidden:
            return ErrorCode.TOPIC_AUTHORIZATION_FAILED
        return ErrorCode.OPERATION_NOT_ATTEMPTED if exists(name, index) else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION

    hidden: set[str] = set()
    if context.api_version < FIRST_VERSION_WITH_SEVERAL:
        if context.access.refusal(WRITE, TRANSACTIONAL_ID, requested.transactional_id):
            return await results(lambda *_: ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED)
        hidden = {name async for name in context.slicer.each(added) if context.access.refusal(WRITE, TOPIC, name)}
    async for name, indexes in context.slicer.each(added.items()):
        if hidden or not (exists(name, min(indexes)) and exists(name, max(indexes))):
            return await results(why_not)
    key, producer = requested.transactional_id, Identity(requested.producer_id, requested.producer_epoch)
    try:
        coordinator = await coordinator_for(key, context)
        if requested.verify_only:
            known = await coordinator.verified(key, producer)
            return await results(lambda *each: 0 if known.includes(*each) else ErrorCode.TRANSACTION_ABORTABLE)
        await coordinator.add(key, producer, added, client_of(context))
        refusal = ErrorCode.NONE
    except KafkaError as error:
        refusal = code_of(error, context, FIRST_VERSION_WITH_FENCED)
    return await results(lambda *_: refusal)


async def _by_topic(topics: Sequence[AddPartitionsToTxnTopic], context: Context) -> dict[str, set[int]]:
    added: dict[str, set[int]] = {}
    async for topic in context.slicer.each(topics):
        if topic.partitions:
            added.setdefault(topic.name, set()).update(topic.partitions)
    return added
