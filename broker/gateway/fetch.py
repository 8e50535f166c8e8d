"""Forwards a Fetch: reads from all leaders, and waits for more records if it has less than ``min_bytes``.

The client's fetch session stays on this node, so it survives whatever happens to the leaders. No records are kept
between requests. A fetch that still waits at another leader ends when the next request arrives on the same connection.
"""

import asyncio
from collections.abc import Callable, Iterable
from typing import Any

from walrusmq.broker.forwarding.stale_clients import Entry
from walrusmq.broker.gateway.by_partition import Refusal, Scatter, Shape, by_topic
from walrusmq.broker.gateway.context import ForwardingContext, GatewayContext
from walrusmq.broker.handlers.fetch import MAX_WAIT_MS, plan_fetch
from walrusmq.broker.handlers.records.fetch_errors import read_refusal
from walrusmq.broker.handlers.records.fetch_sessions import NO_SESSION, FetchPlan
from walrusmq.broker.handlers.records.subscription import PartitionKey, TopicKey
from walrusmq.protocol.codec import EncodeParts
from walrusmq.protocol.errors import ErrorCode, KafkaError
from walrusmq.protocol.messages.fetch import (
    FetchableTopicResponse,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    LeaderIdAndEpoch,
    PartitionData,
)
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.runtime.work.tasks import start_task

#: The limit on record bytes in one response, not counting its first batch. Unlike local records, forwarded records are
#: held in memory.
MAX_RESPONSE_BYTES = 1 << 23
#: The longest part of an encoded answer.
SLICE_BYTES = 1 << 18
#: How long a dead node's error is held back, waiting for other nodes' records. Some clients retry without a pause.
ERROR_WAIT_MS = 500

_NO_HINT = LeaderIdAndEpoch()


def _name_or_id(topic: TopicKey) -> dict[str, Any]:
    return {"topic" if isinstance(topic, str) else "topic_id": topic}


def _results(response: FetchResponse) -> Iterable[Entry]:
    for topic in response.responses:
        for data in topic.partitions:
            yield (topic.topic or topic.topic_id, data.partition_index), data


_SHAPE = Shape(
    lambda topic, partitions: FetchTopic(**_name_or_id(topic), partitions=partitions),
    _results,
    lambda index, code: PartitionData(partition_index=index, error_code=code, high_watermark=-1, records=b""),
)


async def fetch(request: FetchRequest, context: GatewayContext) -> FetchResponse:
    """Answer a full fetch, or one within a session (KIP-227)."""
    try:
        plan = await context.slicer.run(plan_fetch(request, context))
    except KafkaError as error:
        return FetchResponse(error_code=error.code)
    return await ForwardedFetch(request, plan, context).answer()


def encode_in_slices(encode: EncodeParts[Any], response: FetchResponse, parts: list[Any], left: int) -> None:
    """Encode a response with its records in slices, since a part is copied as a whole when it is sent."""
    whole: list[Any] = []
    encode(response, whole, left)
    parts += [part[start : start + SLICE_BYTES] for part in whole for start in range(0, len(part), SLICE_BYTES)]


class ForwardedFetch:
    """One fetch of a client."""

    def __init__(
        self,
        request: FetchRequest,
        plan: FetchPlan,
        context: ForwardingContext,
        refusal: Refusal = lambda key: None,
        last_fetched_epoch: Callable[[PartitionKey], int] | None = None,
    ) -> None:
        """Prepare the fetch.

        ``refusal`` returns the error for a partition that mustn't be read. ``last_fetched_epoch`` returns the epoch to
        send to a partition's leader in place of the epoch that the client sent.
        """
        self._last_fetched_epoch = last_fetched_epoch
        self._request = request
        subscription, self._session, self._is_full = plan
        self._partitions = subscription.in_order()
        self._context = context
        self._scatter = Scatter(_SHAPE, context, lambda key: read_refusal(key[0], context) or refusal(key))
        limits = (
            request.max_bytes,
            context.node.settings.fetch_max_bytes,
            context.bytes_per_client(),
            MAX_RESPONSE_BYTES,
        )
        self._max_bytes = min(limits)
        self._now_s = asyncio.get_running_loop().time
        self._until_s = self._now_s() + min(request.max_wait_ms, MAX_WAIT_MS) / 1000

    async def answer(self) -> FetchResponse:
        run = self._context.slicer.run
        scatter = self._scatter
        by_node = await run(scatter.by_leader(self._entries()))

        # a single leader can do the waiting itself, which saves a round trip
        has_one_leader = [len(portion) for portion in by_node.values()] == [len(self._partitions)]
        is_done = has_one_leader and await self._wait(by_node)
        while not is_done:
            await self._drop_records()
            await scatter.ask(self._for_nodes(len(by_node), 0), self._entries())
            if not by_node or self._now_s() >= self._until_s or await run(self._is_enough()):
                break
            by_node = await run(scatter.by_leader(self._entries()))
            is_done = await self._wait(by_node)

        return await run(self._response())

    def _entries(self) -> Iterable[Entry]:
        """Yield each partition's request, without the leader epoch: the client isn't told of new epochs."""
        for requested in self._partitions:
            key = (requested.topic, requested.index)
            in_place = self._last_fetched_epoch
            partition = FetchPartition(
                partition=requested.index,
                fetch_offset=requested.fetch_offset,
                last_fetched_epoch=requested.last_fetched_epoch if in_place is None else in_place(key),
                partition_max_bytes=requested.max_bytes,
            )
            yield key, partition

    def _for_nodes(self, nodes: int, max_wait_ms: int) -> FetchRequest:
        return FetchRequest(
            max_wait_ms=max_wait_ms,
            min_bytes=self._request.min_bytes,
            max_bytes=self._max_bytes // max(nodes, 1),
            isolation_level=self._request.isolation_level,
        )

    async def _drop_records(self) -> None:
        """Give back the memory of records that will be read again, so that a fetch holds none while it waits."""
        account = self._context.account
        if account.held_bytes:
            async for data in self._context.slicer.each(self._scatter.results.values()):
                data.records = b""
        account.release()

    def _is_enough(self) -> Steps[bool]:
        size = 0
        for data in self._scatter.results.values():
            is_down = self._scatter.unreachable and data.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
            is_held_back = is_down or data.error_code == ErrorCode.KAFKA_STORAGE_ERROR
            if (data.error_code and not is_held_back) or data.diverging_epoch.epoch >= 0:
                return True
            size += len(data.records)
            yield
        return size >= self._request.min_bytes

    async def _wait(self, by_node: dict[int, list[Entry]]) -> bool:
        """Let the leaders wait for records, until the first one answers. False if all partitions must be read again."""
        run = self._context.slicer.run
        scatter = self._scatter
        wait_ms = max(0, round((self._until_s - self._now_s()) * 1000))
        if scatter.unreachable:
            wait_ms = min(wait_ms, ERROR_WAIT_MS)
        request = self._for_nodes(len(by_node), wait_ms)

        reachable = by_node.keys() - scatter.unreachable
        if not reachable:
            await asyncio.sleep(min(wait_ms, ERROR_WAIT_MS) / 1000)
            return True

        await self._drop_records()
        requests = {node_id: await run(scatter.request(request, by_node[node_id])) for node_id in reachable}
        for node_id, response in (await self._first_responses(requests)).items():
            if await run(scatter.merge(node_id, by_node[node_id], response)) or node_id in scatter.unreachable:
                return False

        self._until_s = 0.0
        return len(requests) == 1 or request.min_bytes <= 1  # otherwise, other nodes may have records

    async def _first_responses(self, requests: dict[int, FetchRequest]) -> dict[int, Any]:
        if len(requests) == 1:
            return await self._context.ask_each(requests)
        asking = {start_task(self._context.ask(node_id, request)): node_id for node_id, request in requests.items()}
        try:
            done, _ = await asyncio.wait(asking, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in asking:
                task.cancel()
        return {asking[task]: task.result() for task in done}

    def _response(self) -> Steps[FetchResponse]:
        session = self._session
        reported: list[Entry] = []
        size = dropped_bytes = 0
        for requested in self._partitions:
            key = requested.topic, requested.index
            data = self._scatter.results[key]
            data.current_leader = _NO_HINT
            if size and size + len(data.records) > self._max_bytes:
                dropped_bytes += len(data.records)
                data.aborted_transactions = data.aborted_transactions and []
                data.records = b""  # only the first batch may exceed the limit, not each node's first (KIP-74)
            size += len(data.records)
            if session is None or session.must_report(requested, data, self._is_full):
                reported.append((key, data))
            yield

        account = self._context.account
        account.hold(max(0, account.held_bytes - dropped_bytes))

        topics = yield from by_topic(
            reported, lambda key, partitions: FetchableTopicResponse(**_name_or_id(key), partitions=partitions)
        )
        return FetchResponse(session_id=NO_SESSION if session is None else session.id, responses=topics)
