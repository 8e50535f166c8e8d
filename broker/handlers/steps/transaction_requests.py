"""The common steps of the handlers for transactional producers: finding the coordinator, and choosing error codes."""

import re

from walrusmq.broker.coordination.state_log import state_partition
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.metadata.topics import TRANSACTIONS_TOPIC
from walrusmq.broker.transactions.coordinator import Client, TransactionCoordinator
from walrusmq.protocol.errors import ErrorCode, KafkaError

#: Kafka Streams gives the producer of each thread a client id with this ending.
_STREAMS_PRODUCER = re.compile(r"-StreamThread-[0-9]{1,10}-producer\Z")


async def coordinator_for(transactional_id: str, context: Context) -> TransactionCoordinator:
    """This node's coordinator, once a failover of the id's partition is over."""
    await context.node.failovers.wait_for(state_partition(context.node.image, TRANSACTIONS_TOPIC, transactional_id))
    return context.node.transactions()


def client_of(context: Context) -> Client:
    """Identify the request's client by its address, and by the time at which it connected."""
    return Client(f"/{context.connection.client_host}", context.connection.opened_at)


def code_of(error: KafkaError, context: Context, first_version_with_fenced: int) -> ErrorCode:
    """The error's code. Older versions don't know PRODUCER_FENCED (KIP-588)."""
    if error.code is ErrorCode.PRODUCER_FENCED and context.api_version < first_version_with_fenced:
        return ErrorCode.INVALID_PRODUCER_EPOCH
    return recoverable_code(error, context)


def recoverable_code(error: KafkaError, context: Context) -> ErrorCode:
    """Return the error's code. For an aborted transaction, choose a code that this client can recover from.

    Java's producer recovers only from TRANSACTION_ABORTABLE. Kafka Streams shuts down on that error, but replaces a
    producer that is fenced (KAFKA-20785).
    """
    if error.code is ErrorCode.TRANSACTION_ABORTABLE and _STREAMS_PRODUCER.search(context.client_id or ""):
        return ErrorCode.INVALID_PRODUCER_EPOCH
    return error.code
