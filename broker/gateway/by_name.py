"""Requests about groups and nodes: they go to a group's coordinator, to the node that they name, or to all nodes."""

import asyncio
from collections.abc import Callable, Hashable
from dataclasses import replace
from operator import attrgetter
from typing import Any, NamedTuple

from walrusmq.broker.coordination.state_log import state_partition
from walrusmq.broker.gateway.context import ForwardingContext, replace_fields
from walrusmq.broker.gateway.link import NoResponse
from walrusmq.broker.handlers.alter_replica_log_dirs import Outcomes, response_with
from walrusmq.broker.handlers.offset_fetch import error_response, response_or_close
from walrusmq.broker.metadata.commands import ResourceType
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.protocol.coverage import Coverage, ListedShards
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages import API_BY_KEY, offset_commit, offset_fetch
from walrusmq.protocol.messages.describe_log_dirs import DescribeLogDirsResponse, DescribeLogDirsResult
from walrusmq.protocol.schema import schema_of

#: The error for a group whose coordinator is down. Every client then looks for the coordinator, and tries again.
NO_COORDINATOR = ErrorCode.NOT_COORDINATOR
FIRST_OFFSET_FETCH_WITH_GROUPS = 8
MEMBERS_APIS = ("JoinGroup", "Heartbeat", "ConsumerGroupHeartbeat", "ShareGroupHeartbeat")
#: A dying process closes its connections one by one, so a link may fail before this node notices the crash.
NOTICE_S = 0.02
#: How often the nodes are asked for a listing, while a shard that has a leader is in nobody's answer.
MAX_LISTING_ROUNDS = 3


def coordinator_of(key: str, context: ForwardingContext, topic: str = OFFSETS_TOPIC) -> int:
    """Return the coordinator of a group id or transactional id, whose state is stored in ``topic``.

    If the topic doesn't exist yet, this node is returned, since any node can report that.
    """
    partition = state_partition(context.node.image, topic, key)
    return context.node.me.node_id if partition is None else partition.open.leader


async def ask_coordinator(
    request: Any, context: ForwardingContext, topic: str, key: str, *, is_stale: Callable[[], bool] | None = None
) -> Any:
    """Send a request to the coordinator of ``key``. If that node dies, retry once at its successor.

    The client would retry too, but only after a second. The client's later requests wait meanwhile.

    Before each try, ``is_stale`` says whether the client has given the request up. Then it isn't sent.
    """
    node = context.node

    async def ask(node_id: int) -> Any:
        if is_stale is not None and is_stale():
            return NoResponse("the client has left", was_sent=False)
        return await context.ask(node_id, request)

    await node.failovers.wait_for(state_partition(node.image, topic, key))
    first = coordinator_of(key, context, topic)
    response = await ask(first)
    partition = state_partition(node.image, topic, key)
    if not isinstance(response, NoResponse) or partition is None or not partition.open.is_replicated:
        return response
    await asyncio.sleep(NOTICE_S)
    await node.failovers.wait_for(state_partition(node.image, topic, key))
    if (second := coordinator_of(key, context, topic)) == first:
        return response
    again = await ask(second)
    return response if isinstance(again, NoResponse) and not again.was_sent else again


def _response_class(request: Any) -> Any:
    return API_BY_KEY[request.SCHEMA.api_key].response


async def forward_to_coordinator(request: Any, context: ForwardingContext) -> Any:
    """Forward a request about one group, whose response has one error code."""
    if API_BY_KEY[request.SCHEMA.api_key].name in MEMBERS_APIS:
        context.connection.activity.note_group(request.group_id)
    response = await ask_coordinator(request, context, OFFSETS_TOPIC, request.group_id)
    return _response_class(request)(error_code=NO_COORDINATOR) if isinstance(response, NoResponse) else response


async def forward_offset_commit(
    request: offset_commit.OffsetCommitRequest, context: ForwardingContext
) -> offset_commit.OffsetCommitResponse:
    """Forward OffsetCommit, which has an error code for each partition."""
    topic = offset_commit.OffsetCommitResponseTopic
    partition = offset_commit.OffsetCommitResponsePartition
    response: offset_commit.OffsetCommitResponse = await forward_commit(request, context, topic, partition)
    return response


async def forward_commit(
    request: Any,
    context: ForwardingContext,
    topic_class: Any,
    partition_class: Any,
    *,
    is_stale: Callable[[], bool] | None = None,
) -> Any:
    """Forward offsets to their group's coordinator. If it doesn't respond, each partition gets an error."""
    response = await ask_coordinator(request, context, OFFSETS_TOPIC, request.group_id, is_stale=is_stale)
    if not isinstance(response, NoResponse):
        return response

    code = ErrorCode.COORDINATOR_NOT_AVAILABLE if response.was_sent else NO_COORDINATOR
    topics = []
    async for topic in context.slicer.each(request.topics):
        failed = [
            partition_class(partition_index=partition.partition_index, error_code=code)
            async for partition in context.slicer.each(topic.partitions)
        ]
        topics.append(topic_class(name=topic.name, topic_id=topic.topic_id, partitions=failed))
    return _response_class(request)(topics=topics)


async def forward_offset_fetch(request: offset_fetch.OffsetFetchRequest, context: ForwardingContext) -> Any:
    """Forward OffsetFetch. Later versions list several groups, which may have different coordinators."""
    if context.api_version >= FIRST_OFFSET_FETCH_WITH_GROUPS:
        image = context.node.image
        partitions = (state_partition(image, OFFSETS_TOPIC, group.group_id) for group in request.groups)
        await context.node.failovers.wait(filter(None, partitions))
        return response_or_close(request, await _OFFSETS_OF_GROUPS.forward(request, context), context)

    response = await forward_to_coordinator(request, context)
    if response.error_code:
        response = await error_response(request, response.error_code, context)
    return response_or_close(request, response, context)


class Subject(NamedTuple):
    """What a request is about: groups, or resources with configs."""

    key: Callable[[Any], Hashable]
    """Identifies an item of a request, and its result in a response."""
    owner: Callable[[Any, ForwardingContext], int]
    """The node that answers for a key."""
    failure: Callable[[Any, str], dict[str, Any]]
    """Builds the result fields for a key whose node is down, given the reason."""


def _config_owner(key: tuple[int, str], context: ForwardingContext) -> int:
    """Return the node that a broker resource names. This node answers for unknown brokers and all other resources."""
    resource_type, name = key
    named = (node_id for node_id in context.node.image.nodes if str(node_id) == name)
    return next(named, context.node.me.node_id) if resource_type == ResourceType.BROKER else context.node.me.node_id


_GROUPS = Subject(
    lambda item: item if isinstance(item, str) else item.group_id,
    coordinator_of,
    lambda group_id, _: {"group_id": group_id, "error_code": NO_COORDINATOR},
)
_RESOURCES = Subject(
    attrgetter("resource_type", "resource_name"),
    _config_owner,
    lambda key, reason: {
        "resource_type": key[0],
        "resource_name": key[1],
        "error_code": ErrorCode.BROKER_NOT_AVAILABLE,
        "error_message": reason,
    },
)


class Split(NamedTuple):
    """The field names of an API whose request lists items, and whose response has a result for each."""

    items: str
    results: str
    subject: Subject

    async def forward(self, request: Any, context: ForwardingContext) -> Any:
        """Ask each node about its items. The results are in request order."""
        slicer = context.slicer
        key_of, owner, failure = self.subject
        response_class = _response_class(request)
        (result_class,) = (
            field.type.element for field in schema_of(response_class).fields if field.name == self.results
        )

        results: dict[Hashable, list[Any]] = {}
        by_node: dict[int, list[Any]] = {}
        async for item in slicer.each(getattr(request, self.items)):
            results[key_of(item)] = []
            by_node.setdefault(owner(key_of(item), context), []).append(item)

        requests = {node_id: replace_fields(request, **{self.items: portion}) for node_id, portion in by_node.items()}
        for node_id, response in (await context.ask_each(requests)).items():
            if isinstance(response, NoResponse):
                found = (result_class(**failure(key_of(item), response.reason)) for item in by_node[node_id])
            else:
                found = getattr(response, self.results)
            async for result in slicer.each(found):
                results[key_of(result)].append(result)

        merged = [result async for same in slicer.each(results.values()) for result in same]
        return response_class(**{self.results: merged})


_OFFSETS_OF_GROUPS = Split("groups", "groups", _GROUPS)
DESCRIBE_GROUPS = Split("groups", "groups", _GROUPS)
DESCRIBE_CONSUMER_GROUPS = Split("group_ids", "groups", _GROUPS)
DESCRIBE_SHARE_GROUP_OFFSETS = Split("groups", "groups", _GROUPS)
DELETE_GROUPS = Split("groups_names", "results", _GROUPS)
DESCRIBE_CONFIGS = Split("resources", "results", _RESOURCES)
ALTER_CONFIGS = Split("resources", "responses", _RESOURCES)


async def ask_all(request: Any, context: ForwardingContext) -> dict[int, Any]:
    """The responses of all live nodes."""
    return await context.ask_each({node.id: request for node in context.node.image.live_nodes})


class Listing(NamedTuple):
    """An API that lists what ``topic`` stores. ``entries`` is the response's list, and ``key`` names an entry."""

    topic: str
    entries: str
    key: str

    async def forward(self, request: Any, context: ForwardingContext) -> Any:
        """Merge the lists of all live nodes. Fails if any node does, because a partial list would look complete."""
        image = context.node.image
        asked = replace_fields(request, include_shards=True)
        context = replace(context, api_version=API_BY_KEY[request.SCHEMA.api_key].max_version)  # it has tagged fields

        response = _response_class(request)()
        coverage = Coverage()
        found = {}
        for _ in range(MAX_LISTING_ROUNDS):
            for response in (await ask_all(asked, context)).values():
                code = ErrorCode.COORDINATOR_NOT_AVAILABLE if isinstance(response, NoResponse) else response.error_code
                if code:
                    return _response_class(request)(error_code=code)

                coverage.add(response.shards)
                async for entry in context.slicer.each(getattr(response, self.entries)):
                    found[getattr(entry, self.key)] = entry

            if not self._lacks_led_shard(coverage, image):
                shards = coverage.total if request.include_shards else ListedShards()
                return replace_fields(response, shards=shards, **{self.entries: list(found.values())})
            await context.node.proposer.others_have_applied()

        return _response_class(request)(error_code=ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)

    def _lacks_led_shard(self, coverage: Coverage, image: ClusterImage) -> bool:
        """Shards without a leader are left out of the list, as in Kafka."""
        topic = image.topics_by_name.get(self.topic)
        if topic is None or not coverage.is_stated:
            return False

        missing = set(coverage.missing)
        return any(image.has_leader(partition) for index, partition in enumerate(topic.partitions) if index in missing)


LIST_GROUPS = Listing(OFFSETS_TOPIC, "groups", "group_id")


async def forward_describe_log_dirs(request: Any, context: ForwardingContext) -> DescribeLogDirsResponse:
    """Show each live node as one directory of the only broker. The node's id distinguishes identical paths."""
    merged = DescribeLogDirsResponse()
    for node_id, response in (await ask_all(request, context)).items():
        offline = [DescribeLogDirsResult(error_code=ErrorCode.KAFKA_STORAGE_ERROR)]
        results = offline if isinstance(response, NoResponse) else response.results
        for result in results:
            result.log_dir = f"node-{node_id}:{result.log_dir}"
            merged.results.append(result)
    return merged


async def forward_alter_replica_log_dirs(request: Any, context: ForwardingContext) -> Any:
    """Send each directory to the node that its prefix names. This node refuses directories without such a prefix."""
    node = context.node
    slicer = context.slicer
    by_prefix = {f"node-{node_id}": node_id for node_id in node.image.nodes}
    by_node: dict[int, list[Any]] = {}
    async for folder in slicer.each(request.dirs):
        prefix, _, path = folder.path.partition(":")
        named = replace_fields(folder, path=path if prefix in by_prefix else "")
        by_node.setdefault(by_prefix.get(prefix, node.me.node_id), []).append(named)

    outcomes: Outcomes = {}
    requests = {node_id: replace_fields(request, dirs=portion) for node_id, portion in by_node.items()}
    for node_id, response in (await context.ask_each(requests)).items():
        if isinstance(response, NoResponse):  # DescribeLogDirs shows such a directory as offline
            async for topic in slicer.each(topic for folder in by_node[node_id] for topic in folder.topics):
                outcomes.setdefault(topic.name, {}).update(
                    dict.fromkeys(topic.partitions, ErrorCode.KAFKA_STORAGE_ERROR)
                )
            continue
        async for result in slicer.each(response.results):
            async for part in slicer.each(result.partitions):
                outcomes.setdefault(result.topic_name, {})[part.partition_index] = part.error_code

    return await response_with(outcomes, context)
