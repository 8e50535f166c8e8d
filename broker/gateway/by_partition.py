"""Requests about partitions: each goes to its leader, and is retried if the partition has moved."""

import asyncio
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from walrusmq.broker.forwarding.batch_forwarder import MOVED, RETRY_PAUSES_S
from walrusmq.broker.forwarding.stale_clients import Entry
from walrusmq.broker.gateway.context import ForwardingContext, replace_fields
from walrusmq.broker.gateway.link import NoResponse
from walrusmq.broker.handlers.cluster_view.partition_placement import NO_EPOCH
from walrusmq.broker.handlers.records.subscription import PartitionKey, TopicKey
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages import delete_records, describe_producers, list_offsets, offset_for_leader_epoch
from walrusmq.runtime.timing.time_slicer import Steps

type Refusal = Callable[[PartitionKey], ErrorCode | None]
"""Returns the error if the client may not use a partition. It is for checks that no guard has already made."""


class Shape(NamedTuple):
    """The functions that `Scatter` calls to build one API's requests and read its responses."""

    topic: Callable[[Any, list[Any]], Any]
    """Makes a request's topic from its name or id and its partitions."""
    results: Callable[[Any], Iterable[Entry]]
    failure: Callable[[int, ErrorCode], Any]
    """Makes the result for a partition's index and an error."""


class Scatter:
    """Splits one request among the partition leaders, and gathers their results."""

    def __init__(self, shape: Shape, context: ForwardingContext, refusal: Refusal = lambda key: None) -> None:
        self._refusal = refusal
        self.results: dict[PartitionKey, Any] = {}
        self.unreachable: set[int] = set()
        self._shape = shape
        self._context = context

    async def ask(self, request: Any, entries: Iterable[Entry]) -> None:
        """Get a result for each entry. ``request`` has the fields that are the same for all nodes."""
        run = self._context.slicer.run
        upstreams = self._context.links.upstreams
        for pause_s in (*RETRY_PAUSES_S, None):
            by_node = await run(self.by_leader(entries))
            requests = {node_id: await run(self.request(request, portion)) for node_id, portion in by_node.items()}
            moved: list[Entry] = []
            for node_id, response in (await self._context.ask_each(requests)).items():
                moved += await run(self.merge(node_id, by_node[node_id], response))
            if not moved or pause_s is None:
                return

            upstreams.retries += len(moved)
            entries = moved
            await self._context.node.failovers.wait(filter(None, (upstreams.partition(*key) for key, _ in moved)))
            await asyncio.sleep(pause_s)

    def by_leader(self, entries: Iterable[Entry]) -> Steps[dict[int, list[Entry]]]:
        """Group entries by leader. Partitions that don't exist get an error."""
        by_node: dict[int, list[Entry]] = {}
        for entry in entries:
            key = entry[0]
            segment = self._context.links.upstreams.open_segment(*key)
            if code := self._refusal(key):
                self.results[key] = self._shape.failure(key[1], code)
            elif segment is None:
                self.results[key] = self._shape.failure(key[1], self._context.node.led.why_not_led(*key).code)
            else:
                self.results.setdefault(key, None)  # results keep the order of the request
                by_node.setdefault(segment.leader, []).append(entry)
            yield
        return by_node

    def request(self, request: Any, portion: list[Entry]) -> Steps[Any]:
        """A copy of the request with only these entries."""
        return replace_fields(request, topics=(yield from by_topic(portion, self._shape.topic)))

    def merge(self, node_id: int, portion: list[Entry], response: Any) -> Steps[list[Entry]]:
        """Store a node's results, and return the entries that it doesn't lead."""
        if isinstance(response, NoResponse):
            return (yield from self._merge_failure(node_id, portion))
        moved = set()
        for key, result in self._shape.results(response):
            self.results[key] = result
            if result.error_code in MOVED:
                moved.add(key)
            yield
        return [entry for entry in portion if entry[0] in moved] if moved else []

    def _merge_failure(self, node_id: int, portion: list[Entry]) -> Steps[list[Entry]]:
        """Mark an unreachable node's entries as failed. Return those to retry, because their leader is changing."""
        upstreams = self._context.links.upstreams
        moved = []
        for entry in portion:
            key = entry[0]
            self.results[key] = self._shape.failure(key[1], ErrorCode.NOT_LEADER_OR_FOLLOWER)
            segment = upstreams.open_segment(*key)
            if upstreams.is_failing_over(*key) or (segment is not None and segment.leader != node_id):
                moved.append(entry)
            else:
                self.unreachable.add(node_id)
            yield
        return moved


def by_topic(entries: Iterable[Entry], new_topic: Callable[[Any, list[Any]], Any]) -> Steps[list[Any]]:
    """Group entries by topic, into the topic list of a request or response."""
    topics = []
    partitions: dict[TopicKey, list[Any]] = {}
    for (topic, _), value in entries:
        if topic not in partitions:
            partitions[topic] = []
            topics.append(new_topic(topic, partitions[topic]))
        partitions[topic].append(value)
        yield
    return topics


async def _ask_leaders(
    request: Any, entries: Iterable[Entry], shape: Shape, topic: Callable[..., Any], context: ForwardingContext
) -> list[Any]:
    """Ask the leaders, and return the response's topic list. ``topic`` builds each of its elements."""
    scatter = Scatter(shape, context)
    await scatter.ask(request, entries)
    return await context.slicer.run(by_topic(scatter.results.items(), topic))


def _make_topic_builder(cls: type) -> Callable[[str, list[Any]], Any]:
    return lambda name, partitions: cls(name=name, partitions=partitions)


def _entries(message: Any) -> Iterable[Entry]:
    """The entries of a message whose fields have the usual names."""
    return (((topic.name, part.partition_index), part) for topic in message.topics for part in topic.partitions)


def drop_leader_epochs(entries: Iterable[Entry]) -> Iterable[Entry]:
    """Remove the client's leader epochs. They may be outdated, because the client isn't told of new leaders."""
    for key, requested in entries:
        requested.current_leader_epoch = min(requested.current_leader_epoch, NO_EPOCH)
        yield key, requested


def _epoch_entries(message: Any) -> Iterable[Entry]:
    return (((topic.topic, part.partition), part) for topic in message.topics for part in topic.partitions)


LIST_OFFSETS = Shape(
    _make_topic_builder(list_offsets.ListOffsetsTopic),
    _entries,
    lambda index, code: list_offsets.ListOffsetsPartitionResponse(partition_index=index, error_code=code),
)
OFFSET_FOR_LEADER_EPOCH = Shape(
    lambda name, partitions: offset_for_leader_epoch.OffsetForLeaderTopic(topic=name, partitions=partitions),
    _epoch_entries,
    lambda index, code: offset_for_leader_epoch.EpochEndOffset(partition=index, error_code=code),
)


async def forward_list_offsets(
    request: list_offsets.ListOffsetsRequest, context: ForwardingContext
) -> list_offsets.ListOffsetsResponse:
    """Forward ListOffsets."""
    topic = _make_topic_builder(list_offsets.ListOffsetsTopicResponse)
    topics = await _ask_leaders(request, drop_leader_epochs(_entries(request)), LIST_OFFSETS, topic, context)
    return list_offsets.ListOffsetsResponse(topics=topics)


async def forward_delete_records(
    request: delete_records.DeleteRecordsRequest, context: ForwardingContext
) -> delete_records.DeleteRecordsResponse:
    """Forward DeleteRecords."""
    shape = Shape(
        _make_topic_builder(delete_records.DeleteRecordsTopic),
        _entries,
        lambda index, code: delete_records.DeleteRecordsPartitionResult(
            partition_index=index, low_watermark=-1, error_code=code
        ),
    )
    topic = _make_topic_builder(delete_records.DeleteRecordsTopicResult)
    topics = await _ask_leaders(request, _entries(request), shape, topic, context)
    return delete_records.DeleteRecordsResponse(topics=topics)


async def forward_describe_producers(
    request: describe_producers.DescribeProducersRequest, context: ForwardingContext
) -> describe_producers.DescribeProducersResponse:
    """Forward DescribeProducers."""
    shape = Shape(
        lambda name, indexes: describe_producers.TopicRequest(name=name, partition_indexes=indexes),
        _entries,
        lambda index, code: describe_producers.PartitionResponse(partition_index=index, error_code=code),
    )
    entries = (((topic.name, index), index) for topic in request.topics for index in topic.partition_indexes)
    topics = await _ask_leaders(request, entries, shape, _make_topic_builder(describe_producers.TopicResponse), context)
    return describe_producers.DescribeProducersResponse(topics=topics)


async def forward_offset_for_leader_epoch(
    request: offset_for_leader_epoch.OffsetForLeaderEpochRequest, context: ForwardingContext
) -> offset_for_leader_epoch.OffsetForLeaderEpochResponse:
    """Forward OffsetForLeaderEpoch. Epoch -1 means the current epoch, because the gateway's Metadata reports -1."""

    def with_real_epochs() -> Iterable[Entry]:
        for key, requested in drop_leader_epochs(_epoch_entries(request)):
            if requested.leader_epoch == NO_EPOCH and (segment := context.links.upstreams.open_segment(*key)):
                requested.leader_epoch = segment.leader_epoch
            yield key, requested

    def topic(name: str, partitions: list[Any]) -> Any:
        return offset_for_leader_epoch.OffsetForLeaderTopicResult(topic=name, partitions=partitions)

    topics = await _ask_leaders(request, with_real_epochs(), OFFSET_FOR_LEADER_EPOCH, topic, context)
    return offset_for_leader_epoch.OffsetForLeaderEpochResponse(topics=topics)
