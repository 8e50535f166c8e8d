"""ListTransactions: the transactional ids that this node coordinates (KIP-664, KIP-994, KIP-1152)."""

from walrusmq.broker.coordination.listing import ShardListing
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import DESCRIBE, TRANSACTIONAL_ID, in_handler
from walrusmq.broker.handlers.guards.response_sizes import ResponseSize
from walrusmq.broker.metadata.topics import TRANSACTIONS_TOPIC
from walrusmq.broker.re2.patterns import InvalidPattern, compile_pattern
from walrusmq.broker.server.handling import handles
from walrusmq.broker.transactions.transaction import State
from walrusmq.protocol.errors import ErrorCode, KafkaError
from walrusmq.protocol.messages.list_transactions import (
    ListTransactionsRequest,
    ListTransactionsResponse,
    TransactionState,
)

#: The valid state filters. Kafka has two more states than we do, but never stores them.
STATE_NAMES = frozenset({*(state.value for state in State), "Dead", "PrepareEpochFence"})


@handles(ListTransactionsRequest, needs=in_handler("DESCRIBE on each transactional id that is listed"))
async def list_transactions(request: ListTransactionsRequest, context: Context) -> ListTransactionsResponse:
    """List the ids that pass all filters."""
    try:
        return await _list(request, context)
    except InvalidPattern:
        return ListTransactionsResponse(error_code=ErrorCode.INVALID_REGULAR_EXPRESSION)
    except KafkaError as error:
        return ListTransactionsResponse(error_code=error.code)


async def _list(request: ListTransactionsRequest, context: Context) -> ListTransactionsResponse:
    slicer = context.slicer
    coordinator = context.node.transactions()
    size = ResponseSize()

    states = {name: None async for name in slicer.each(request.state_filters)}
    producer_ids = {producer_id async for producer_id in slicer.each(request.producer_id_filters)}
    text = request.transactional_id_pattern
    pattern = await slicer.run(compile_pattern(text)) if text else None

    unknown = [name async for name in slicer.each(states) if name not in STATE_NAMES]
    response = ListTransactionsResponse(unknown_state_filters=unknown)

    context.node.failovers.check_listable(TRANSACTIONS_TOPIC)
    listing = ShardListing(coordinator.shards)
    stored = [(key, shard.get(key)) async for shard in listing async for key in slicer.each(shard.ids)]
    if request.include_shards:
        response.shards = listing.covered

    now_ms = coordinator.shards.now_ms()
    async for key, found in size.each(stored, slicer):
        if (
            found is not None
            and context.access.allows(DESCRIBE, TRANSACTIONAL_ID, key)
            and (not states or found.state.value in states)
            and (not producer_ids or found.producer_id in producer_ids)
            and (request.duration_filter < 0 or now_ms - found.started_ms > request.duration_filter)
            and (pattern is None or await slicer.run(pattern.matches(key)))
        ):
            size.grow(1, len(key))
            response.transaction_states.append(
                TransactionState(
                    transactional_id=key, producer_id=found.producer_id, transaction_state=found.state.value
                )
            )
    return response
