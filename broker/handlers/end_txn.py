"""EndTxn: commit or abort a producer's transaction (KIP-98, KIP-890)."""

from walrusmq.broker.coordination.effects import OldConnection
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import WRITE, on_transactional_id
from walrusmq.broker.handlers.steps.transaction_requests import client_of, code_of, coordinator_for
from walrusmq.broker.server.handling import CLOSE_CONNECTION, Unanswered, handles
from walrusmq.broker.transactions.transaction import Identity
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.messages.end_txn import EndTxnRequest, EndTxnResponse

FIRST_VERSION_WITH_FENCED = 2
FIRST_VERSION_WITH_NEW_EPOCH = 5


@handles(EndTxnRequest, needs=on_transactional_id(WRITE))
async def end_txn(request: EndTxnRequest, context: Context) -> EndTxnResponse | Unanswered:
    """Respond once the decision is stored. Normally the response also waits for the markers in the partitions."""
    key = request.transactional_id
    producer = Identity(request.producer_id, request.producer_epoch)

    try:
        coordinator = await coordinator_for(key, context)
        if context.api_version < FIRST_VERSION_WITH_NEW_EPOCH:
            await coordinator.end(key, producer, client_of(context), is_commit=request.committed)
            return EndTxnResponse()
        producer = await coordinator.end_with_new_epoch(key, producer, client_of(context), is_commit=request.committed)
    except OldConnection:
        return CLOSE_CONNECTION
    except KafkaError as error:
        return EndTxnResponse(error_code=code_of(error, context, FIRST_VERSION_WITH_FENCED))

    return EndTxnResponse(producer_id=producer.producer_id, producer_epoch=producer.epoch)
