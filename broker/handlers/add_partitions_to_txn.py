"""AddPartitionsToTxn: add partitions to a producer's transaction, or verify that it has them (KIP-98, KIP-890)."""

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
from walrusmq.runtime.timing.time_slicer import Steps

FIRST_VERSION_WITH_FENCED = 2
FIRST_VERSION_WITH_SEVERAL = 4

type Code = Callable[[str, int], int]
"""Gives the error code for a topic's name and a partition's index."""


@handles(AddPartitionsToTxnRequest, needs=in_handler("WRITE on the transactional id and each topic, or CLUSTER_ACTION"))
async def add_partitions_to_txn(request: AddPartitionsToTxnRequest, context: Context) -> AddPartitionsToTxnResponse:
    """Add all partitions of a transaction, or none."""
    if context.api_version >= FIRST_VERSION_WITH_SEVERAL:
        if error := context.access.refusal(CLUSTER_ACTION, CLUSTER):  # only brokers send these versions
            return AddPartitionsToTxnResponse(error_code=error.code)
        results = [
            AddPartitionsToTxnResult(
                transactional_id=transaction.transactional_id, topic_results=await _add(transaction, context)
            )
            async for transaction in context.slicer.each(request.transactions)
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
    added: dict[str, set[int]] = {}
    code = await context.slicer.run(_check(requested, added, context)) or await _ask(requested, added, context)
    return await context.slicer.run(_results(requested.topics, code))


def _check(
    requested: AddPartitionsToTxnTransaction, added: dict[str, set[int]], context: Context
) -> Steps[Code | None]:
    """Collect the partitions in ``added``. Returns their error codes if any is unauthorized or unknown, else None."""
    needs_authorization = context.api_version < FIRST_VERSION_WITH_SEVERAL
    if needs_authorization and context.access.refusal(WRITE, TRANSACTIONAL_ID, requested.transactional_id):
        return lambda *_: ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    for topic in requested.topics:
        if topic.partitions:
            added.setdefault(topic.name, set()).update(topic.partitions)
        yield

    def exists(name: str, index: int) -> bool:
        topic = context.node.image.topics_by_name.get(name)
        return topic is not None and 0 <= index < len(topic.partitions)

    def why_not(name: str, index: int) -> int:
        if name in hidden:
            return ErrorCode.TOPIC_AUTHORIZATION_FAILED
        return ErrorCode.OPERATION_NOT_ATTEMPTED if exists(name, index) else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION

    hidden: set[str] = set()
    do_all_exist = True
    for name, indexes in added.items():
        if needs_authorization and context.access.refusal(WRITE, TOPIC, name):
            hidden.add(name)
        do_all_exist = do_all_exist and exists(name, min(indexes)) and exists(name, max(indexes))
        yield
    return None if do_all_exist and not hidden else why_not


async def _ask(requested: AddPartitionsToTxnTransaction, added: dict[str, set[int]], context: Context) -> Code:
    key = requested.transactional_id
    producer = Identity(requested.producer_id, requested.producer_epoch)
    try:
        coordinator = await coordinator_for(key, context)
        if requested.verify_only:
            known = await coordinator.verify_producer(key, producer)
            return lambda *partition: 0 if known.includes(*partition) else ErrorCode.TRANSACTION_ABORTABLE
        await coordinator.add(key, producer, added, client_of(context))
        refusal = ErrorCode.NONE
    except KafkaError as error:
        refusal = code_of(error, context, FIRST_VERSION_WITH_FENCED)
    return lambda *_: refusal


def _results(topics: Sequence[AddPartitionsToTxnTopic], code: Code) -> Steps[list[AddPartitionsToTxnTopicResult]]:
    results = []
    for topic in topics:
        parts: list[AddPartitionsToTxnPartitionResult] = []
        results.append(AddPartitionsToTxnTopicResult(name=topic.name, results_by_partition=parts))
        for index in topic.partitions:
            parts.append(
                AddPartitionsToTxnPartitionResult(partition_index=index, partition_error_code=code(topic.name, index))
            )
            yield
        yield
    return results
