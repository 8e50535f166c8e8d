"""DescribeTransactions: the producer and the latest transaction of transactional ids (KIP-664)."""

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import DESCRIBE, TOPIC, TRANSACTIONAL_ID, each_name
from walrusmq.broker.handlers.guards.response_sizes import ResponseSize
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.messages.describe_transactions import (
    DescribeTransactionsRequest,
    DescribeTransactionsResponse,
    TopicData,
    TransactionState,
)

BYTES_PER_PARTITION = 4


@handles(DescribeTransactionsRequest, needs=each_name(DESCRIBE, TRANSACTIONAL_ID))
async def describe_transactions(request: DescribeTransactionsRequest, context: Context) -> DescribeTransactionsResponse:
    """Answer each id in the request's order."""
    size = ResponseSize()
    states = [_describe(key, context, size) async for key in size.each(request.transactional_ids, context.slicer)]
    return DescribeTransactionsResponse(transaction_states=states)


def _describe(transactional_id: str, context: Context, size: ResponseSize) -> TransactionState:
    try:
        size.check()
        found = context.node.transactions().describe(transactional_id)
        held = found.partitions.items()
        size.grow(1 + len(held), sum(len(topic) + BYTES_PER_PARTITION * len(indexes) for topic, indexes in held))
    except KafkaError as error:
        return TransactionState(transactional_id=transactional_id, error_code=error.code)

    return TransactionState(
        transactional_id=transactional_id,
        transaction_state=found.state.value,
        transaction_timeout_ms=found.timeout_ms,
        transaction_start_time_ms=found.started_ms,
        producer_id=found.producer_id,
        producer_epoch=found.epoch,
        topics=[
            TopicData(topic=topic, partitions=sorted(indexes))
            for topic, indexes in held
            if context.access.allows(DESCRIBE, TOPIC, topic)
        ],
    )
