"""InitProducerId: give an idempotent or transactional producer its id and epoch (KIP-98, KIP-360)."""

from collections.abc import Coroutine
from typing import Any

from walrusmq.broker.handlers.context import Context, Services
from walrusmq.broker.handlers.guards.needs import RequestPermission, producer_refusal
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import ErrorCode, KafkaError
from walrusmq.protocol.messages.init_producer_id import InitProducerIdRequest, InitProducerIdResponse

FIRST_VERSION_WITH_FENCED = 4
NO_ID = -1
NO_EPOCH = -1


@handles(
    InitProducerIdRequest, needs=RequestPermission(producer_refusal, lambda _, error, __: _build_failure(error.code))
)
def init_producer_id(
    request: InitProducerIdRequest, context: Context
) -> InitProducerIdResponse | Coroutine[Any, Any, InitProducerIdResponse]:
    """Assign an unused id with epoch 0, or the next epoch of a transactional id's producer id.

    An idempotent producer that names its current id gets a new one too, as in Kafka: only a transactional id has a
    producer id of its own, whose epoch could go up.
    """
    if (request.producer_id == NO_ID) != (request.producer_epoch == NO_EPOCH) or request.transactional_id == "":
        return _build_failure(ErrorCode.INVALID_REQUEST)
    if request.transactional_id is not None:
        return _transactional(request.transactional_id, request, context)
    producer_id = context.node.producer_ids.next_from_block()
    if producer_id is None:
        return _from_next_block(context.node)
    return InitProducerIdResponse(producer_id=producer_id, producer_epoch=0)


async def _transactional(key: str, request: InitProducerIdRequest, context: Context) -> InitProducerIdResponse:
    # imported here, so that idempotent producers don't wait for the coordinator's code to load
    from walrusmq.broker.handlers.steps.transaction_requests import client_of, code_of, coordinator_for
    from walrusmq.broker.transactions.transaction import Identity

    expected = Identity(request.producer_id, request.producer_epoch)
    try:
        coordinator = await coordinator_for(key, context)
        given = await coordinator.initialize(key, expected, request.transaction_timeout_ms, client_of(context))
    except KafkaError as error:
        return _build_failure(code_of(error, context, FIRST_VERSION_WITH_FENCED))
    return InitProducerIdResponse(producer_id=given.producer_id, producer_epoch=given.epoch)


async def _from_next_block(node: Services) -> InitProducerIdResponse:
    try:
        return InitProducerIdResponse(producer_id=await node.producer_ids.next(), producer_epoch=0)
    except KafkaError as error:
        return _build_failure(error.code)


def _build_failure(code: ErrorCode) -> InitProducerIdResponse:
    return InitProducerIdResponse(error_code=code, producer_id=NO_ID, producer_epoch=NO_EPOCH)
