"""AddOffsetsToTxn: add a group's partition of ``__consumer_offsets`` to a producer's transaction (KIP-98)."""

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import READ, WRITE, on_group, on_transactional_id
from walrusmq.broker.handlers.steps.transaction_requests import client_of, code_of, coordinator_for
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.server.handling import handles
from walrusmq.broker.transactions.transaction import Identity
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.messages.add_offsets_to_txn import AddOffsetsToTxnRequest, AddOffsetsToTxnResponse

FIRST_VERSION_WITH_FENCED = 2


@handles(AddOffsetsToTxnRequest, needs=(on_transactional_id(WRITE), on_group(READ)))
async def add_offsets_to_txn(request: AddOffsetsToTxnRequest, context: Context) -> AddOffsetsToTxnResponse:
    """Add the group's partition, and create the offsets topic if needed.

    Unlike Kafka, answer COORDINATOR_NOT_AVAILABLE while the group has no coordinator. The producer's next request
    would be FindCoordinator, and librdkafka hangs if that is refused three times. It retries this request properly.
    """
    key = request.transactional_id
    producer = Identity(request.producer_id, request.producer_epoch)
    try:
        coordinator = await coordinator_for(key, context)
        offsets_log = context.node.groups().shards.log
        await offsets_log.leader_for(request.group_id)
        await coordinator.add(
            key, producer, {OFFSETS_TOPIC: [offsets_log.index_of(request.group_id)]}, client_of(context)
        )
    except KafkaError as error:
        return AddOffsetsToTxnResponse(error_code=code_of(error, context, FIRST_VERSION_WITH_FENCED))
    return AddOffsetsToTxnResponse()
