"""Forwards reads and admin requests for clients of a former leader or coordinator. It reuses the gateway's code."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from walrusmq.broker.forwarding.stale_clients import Entry, count_forwarded, epoch_to_check, read_refusal_here
from walrusmq.broker.gateway.by_partition import LIST_OFFSETS, OFFSET_FOR_LEADER_EPOCH, Scatter, drop_leader_epochs
from walrusmq.broker.gateway.context import ForwardingContext
from walrusmq.broker.gateway.fetch import ForwardedFetch
from walrusmq.broker.gateway.link_pool import LinkPool, collect
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.records.fetch_sessions import FetchPlan
from walrusmq.broker.handlers.records.subscription import PartitionKey
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages import API_BY_KEY
from walrusmq.protocol.messages.fetch import FetchRequest, FetchResponse
from walrusmq.protocol.messages.list_offsets import ListOffsetsRequest
from walrusmq.runtime.work.background import import_missing


class ReadForwarder(LinkPool):
    """Implements `Reads` for the node's ordinary ports. This node checks ACLs and quotas, as for any other request."""

    serves_all_listeners = True

    def has_room(self, context: Context) -> bool:
        """See `Reads.has_room`."""
        most = self.max_clients
        return most is None or len(self.clients) < most or context.connection in self.clients

    async def fetch(self, request: FetchRequest, plan: FetchPlan, context: Context) -> FetchResponse:
        """See `Reads.fetch`."""
        wanted = {
            (partition.topic, partition.index): partition
            async for partition in context.slicer.each(plan.subscription.in_order())
        }

        def refusal(key: PartitionKey) -> ErrorCode | None:
            """Check the client's epoch before each attempt: a failover may truncate the log while the fetch waits."""
            return read_refusal_here(context, *key, wanted[key].current_leader_epoch)

        def last_fetched_epoch(key: PartitionKey) -> int:
            return epoch_to_check(context, *key, wanted[key].last_fetched_epoch)

        response: FetchResponse = await self._run(
            lambda forwarding: ForwardedFetch(request, plan, forwarding, refusal, last_fetched_epoch).answer(), context
        )
        count_forwarded(
            context, sum(len(data.records or b"") for topic in response.responses for data in topic.partitions)
        )
        return response

    async def ask_leaders(self, request: Any, entries: list[Entry], context: Context) -> dict[PartitionKey, Any]:
        """See `Reads.ask_leaders`."""

        async def ask(forwarding: ForwardingContext) -> dict[PartitionKey, Any]:
            shape = LIST_OFFSETS if isinstance(request, ListOffsetsRequest) else OFFSET_FOR_LEADER_EPOCH
            scatter = Scatter(shape, forwarding)
            await scatter.ask(request, drop_leader_epochs(entries))
            return scatter.results

        results: dict[PartitionKey, Any] = await self._run(ask, context)
        return results

    async def forward(self, request: Any, context: Context) -> Any:
        """See `Reads.forward`."""
        await import_missing(["walrusmq.broker.gateway.listener"])
        from walrusmq.broker.gateway.listener import FORWARDED

        return await self._run(partial(FORWARDED[API_BY_KEY[request.SCHEMA.api_key].name], request), context)

    async def _run(self, forward: Callable[[ForwardingContext], Awaitable[Any]], context: Context) -> Any:
        """Run ``forward`` with the client's *links*, its connections to the leaders.

        The links count as a waiting fetch, so that a shutdown closes them.
        """
        connection = context.connection
        links, account = self.admit(connection)
        if connection.is_closing or context.node.fetches.is_ending_waits:
            self.forget(connection)

        forwarding = ForwardingContext(
            context.node,
            connection,
            context.api_version,
            context.client_id,
            links=links,
            account=account,
            bytes_per_client=self.bytes_per_client,
        )

        context.node.fetches.waiting.add(links)
        try:
            return await collect(forward, forwarding)
        finally:
            context.node.fetches.waiting.discard(links)
