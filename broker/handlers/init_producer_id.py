"""InitProducerId: give an idempotent producer its id and epoch (KIP-98, KIP-360)."""

from __future__ import annotations

from collections.abc import Coroutine
from typing import Any

from walrusmq.broker.handlers.context import Context, Services
from walrusmq.broker.metadata.commands import AllocateProducerIds
from walrusmq.broker.metadata.producer_ids import ProducerIds
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import (
    ErrorCode,
    InvalidRequest,
    InvalidTransactionTimeout,
    KafkaError,
    UnsupportedVersion,
)
from walrusmq.protocol.messages.init_producer_id import InitProducerIdRequest, InitProducerIdResponse

#: Kafka's default of transaction.max.timeout.ms.
MAX_TRANSACTION_TIMEOUT_MS = 900_000
NO_TRANSACTIONS = "WalrusMQ doesn't support transactions yet: leave transactional.id unset"
NO_ID = -1
NO_EPOCH = -1


@handles(InitProducerIdRequest)
def init_producer_id(
    request: InitProducerIdRequest, context: Context
) -> InitProducerIdResponse | Coroutine[Any, Any, InitProducerIdResponse]:
    """Assign an unused id with epoch 0. This may have to wait for the next block of ids.

    An idempotent producer that names its current id gets a new one too, as in Kafka: only a transactional id has a
    producer id of its own, whose epoch could go up.
    """
    try:
        _check(request, context)
    except KafkaError as error:
        return _failed(error.code)
    ids = context.node.producer_ids
    producer_id = ids.take()
    if producer_id is None:
        return _from_next_block(ids, context.node)
    return InitProducerIdResponse(producer_id=producer_id, producer_epoch=0)


def _check(request: InitProducerIdRequest, context: Context) -> None:
    if (request.producer_id == NO_ID) != (request.producer_epoch == NO_EPOCH):
        raise InvalidRequest("a producer id and its epoch must be given together (KIP-360)")
    if request.transactional_id is None:
        return
    if not request.transactional_id:
        raise InvalidRequest("a transactional id can't be empty")
    if not 0 < request.transaction_timeout_ms <= MAX_TRANSACTION_TIMEOUT_MS:
        raise InvalidTransactionTimeout(
            f"a transaction's timeout must be 1 to {MAX_TRANSACTION_TIMEOUT_MS} ms, not "
            f"{request.transaction_timeout_ms}"
        )
    # Kafka's answer to a feature that isn't finalized. Clients that have found a coordinator give up on it at once.
    context.connection.report(NO_TRANSACTIONS)
    raise UnsupportedVersion(NO_TRANSACTIONS)


async def _from_next_block(ids: ProducerIds, node: Services) -> InitProducerIdResponse:
    async def allocate(count: int) -> int:
        first: int = await node.proposer.propose(
            AllocateProducerIds(node_id=node.me.node_id, incarnation=node.me.incarnation, count=count)
        )
        return first

    try:
        producer_id = await ids.next(allocate)
    except KafkaError:
        # Whatever the cause, the producer can safely retry. Kafka returns the same error.
        return _failed(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
    return InitProducerIdResponse(producer_id=producer_id, producer_epoch=0)


def _failed(code: ErrorCode) -> InitProducerIdResponse:
    return InitProducerIdResponse(error_code=code, producer_id=NO_ID, producer_epoch=NO_EPOCH)
