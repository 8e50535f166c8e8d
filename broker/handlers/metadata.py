"""Metadata: the nodes and the partition leaders. Creates missing topics if that is allowed."""

import copy
from collections.abc import Coroutine, Iterable
from typing import Any

from walrusmq.broker.forwarding.stale_clients import OWN_SOFTWARE
from walrusmq.broker.handlers.cluster_view.addresses import (
    NO_CONTROLLER,
    controller_for_clients,
    is_cut_off,
    node_addresses,
)
from walrusmq.broker.handlers.cluster_view.partition_placement import NO_LEADER, Placements
from walrusmq.broker.handlers.context import Context, NodeAddress
from walrusmq.broker.handlers.guards.needs import (
    CLUSTER,
    CREATE,
    DESCRIBE,
    NOT_ASKED_FOR,
    TOPIC,
    cluster_operations,
    in_handler,
)
from walrusmq.broker.handlers.steps.audit import audit
from walrusmq.broker.metadata.commands import CreateTopic
from walrusmq.broker.metadata.dead_letter_topics import is_default_topic
from walrusmq.broker.metadata.image import TopicImage
from walrusmq.broker.metadata.proposer import propose_each
from walrusmq.broker.metadata.topic_ids import new_topic_id
from walrusmq.broker.metadata.topics import (
    DEFAULT_COUNT,
    METADATA_LOG_NAME,
    OFFSETS_TOPIC,
    TRANSACTIONS_TOPIC,
    check_partition_total,
    is_internal,
    missing_topic,
)
from walrusmq.broker.placement.topic_planner import TopicPlanner
from walrusmq.broker.server.handling import EncodedResponse, handles
from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import ErrorCode, KafkaError, TopicAlreadyExists
from walrusmq.protocol.messages.create_topics import CreatableTopic
from walrusmq.protocol.messages.metadata import (
    MetadataRequest,
    MetadataRequestTopic,
    MetadataResponse,
    MetadataResponseBroker,
    MetadataResponsePartition,
    MetadataResponseTopic,
)
from walrusmq.protocol.primitives import ZERO_UUID

#: Requests have ids in version 10 and later, but Kafka accepts them only from version 12 (KIP-516).
FIRST_VERSION_WITH_IDS = 10
FIRST_VERSION_THAT_TAKES_IDS = 12
#: How long creating a topic may take. The request has no timeout, and most clients give up after 30 s.
AUTO_CREATE_TIMEOUT_MS = 10_000
#: Responses with at least this many partitions are cached. Smaller ones are cheap to encode, and would evict the large
#: ones.
MIN_PARTITIONS_TO_KEEP = 200

type Answer = MetadataResponse | EncodedResponse


@handles(MetadataRequest, needs=in_handler("DESCRIBE on each topic, and CREATE on it or on the cluster to create it"))
def metadata(request: MetadataRequest, context: Context) -> EncodedResponse | Coroutine[Any, Any, Answer]:
    """Describe all topics, or those requested by name or id. A newly created topic is usable immediately."""
    requested = request.topics
    if requested is None or (context.api_version == 0 and not requested):
        kept = context.node.view.encoded_responses.get(_key(request, context, None))
        return (
            _all_topics(request, context)
            if kept is None or context.node.failovers.is_possible or is_cut_off(context)
            else kept
        )
    return _wanted_topics(request, requested, context)


def _key(request: MetadataRequest, context: Context, topics: tuple[bytes, ...] | None) -> tuple[Any, ...]:
    """The cache key: everything besides the image that the response depends on."""
    return (
        MetadataRequest,
        context.api_version,
        request.include_cluster_authorized_operations,
        request.include_topic_authorized_operations,
        topics,
        context.access.identity,
        topics is None and context.connection.software == OWN_SOFTWARE,
        *node_addresses(context, topics or ()),
    )


async def _all_topics(request: MetadataRequest, context: Context) -> Answer:
    return await _known_topics(request, context, await _visible_topics(context), is_all=True)


async def _visible_topics(context: Context) -> list[TopicImage]:
    """All topics that the client may describe, as of now.

    Other software matches its patterns against this list, and would get a failed job again from a queue's default
    dead-letter topic. So it finds those only by name.
    """
    image = context.node.image
    allows = context.access.allows
    topics = image.visible_topics()
    if context.connection.software != OWN_SOFTWARE:
        topics = [topic for topic in topics if not is_default_topic(topic, context.node.settings)]
    if context.access.identity is None:
        return topics
    return [topic async for topic in context.slicer.each(topics) if allows(DESCRIBE, TOPIC, topic.name)]


async def _wanted_topics(request: MetadataRequest, requested: list[MetadataRequestTopic], context: Context) -> Answer:
    ids: dict[bytes, None] = {}
    names: dict[str, None] = {}
    has_nameless = False
    async for topic in context.slicer.each(requested):
        if topic.topic_id != ZERO_UUID:
            ids[topic.topic_id] = None
        if topic.name is None:
            has_nameless = True
        else:
            names[topic.name] = None

    refusal = _refusal(context.api_version, has_ids=bool(ids), has_nameless=has_nameless)
    if refusal is not ErrorCode.NONE:
        refused = [
            MetadataResponseTopic(error_code=refusal, name=topic.name or "", topic_id=topic.topic_id)
            async for topic in context.slicer.each(requested)
        ]
        return MetadataResponse(error_code=refusal, topics=refused)

    if ids:
        return await _topics_by_id(request, context, ids)

    creates = request.allow_auto_topic_creation and context.node.settings.auto_create_topics_enable
    failed = await _find_unauthorized_topics(names, creates, context)
    missing = [name for name in names if name not in context.node.image.topics_by_name and name not in failed]
    if creates and missing:
        failed |= await _create(missing, context)
    return await _topics_by_name(request, context, names, failed)


async def _find_unauthorized_topics(names: Iterable[str], creates: bool, context: Context) -> dict[str, ErrorCode]:
    """The errors for the topics that the client may not describe, and for the missing ones that it may not create."""
    access = context.access
    failed = {}
    if access.identity is not None:
        needs_create = creates and not access.allows(CREATE, CLUSTER)
        async for name in context.slicer.each(names):
            is_new = needs_create and name not in context.node.image.topics_by_name
            if access.refusal(DESCRIBE, TOPIC, name) or (is_new and access.refusal(CREATE, TOPIC, name)):
                failed[name] = ErrorCode.TOPIC_AUTHORIZATION_FAILED
    return failed


def _refusal(version: int, *, has_ids: bool, has_nameless: bool) -> ErrorCode:
    """The error for all topics of a request that names them in a way that Kafka doesn't accept."""
    if version < FIRST_VERSION_WITH_IDS:
        return ErrorCode.NONE
    if version < FIRST_VERSION_THAT_TAKES_IDS:
        return ErrorCode.INVALID_REQUEST if has_ids or has_nameless else ErrorCode.NONE
    # A topic without id or name causes an internal error in Kafka, so clients expect this code.
    return ErrorCode.UNKNOWN_SERVER_ERROR if has_nameless and not has_ids else ErrorCode.NONE


async def _topics_by_id(request: MetadataRequest, context: Context, ids: Iterable[bytes]) -> Answer:
    """Describe each id once. Names are ignored if there are ids (KIP-516)."""
    image = context.node.image
    known = []
    unknown = []
    async for topic_id in context.slicer.each(ids):
        topic = image.topic(topic_id)
        if topic is None:
            unknown.append(MetadataResponseTopic(error_code=ErrorCode.UNKNOWN_TOPIC_ID, name=None, topic_id=topic_id))
        elif error := context.access.refusal(DESCRIBE, TOPIC, topic.name):
            unknown.append(MetadataResponseTopic(error_code=error.code, name=None, topic_id=topic_id))
        else:
            known.append(topic)

    if not unknown:
        return await _known_topics(request, context, known)
    await _wait_for_failovers(context, known)
    return await _respond(request, context, unknown + await _entries(context, known))


async def _topics_by_name(
    request: MetadataRequest, context: Context, names: Iterable[str], failed: dict[str, ErrorCode]
) -> Answer:
    """The known topics, followed by an error for each unknown one."""
    image = context.node.image
    known = []
    unknown = []
    async for name in context.slicer.each(names):
        topic = image.topic(name)
        if failed.get(name) is ErrorCode.TOPIC_AUTHORIZATION_FAILED:
            unknown.append(MetadataResponseTopic(error_code=failed[name], name=name))
        elif topic is None:
            code = failed.get(name) or missing_topic(name).code
            unknown.append(MetadataResponseTopic(error_code=code, name=name, is_internal=is_internal(name)))
        else:
            known.append(topic)

    if not unknown:
        return await _known_topics(request, context, known)
    await _wait_for_failovers(context, known)
    return await _respond(request, context, await _entries(context, known) + unknown)


async def _known_topics(
    request: MetadataRequest, context: Context, topics: list[TopicImage], *, is_all: bool = False
) -> Answer:
    """Describe existing topics. A large response is encoded once, and shared between clients."""
    node = context.node
    image = context.node.image
    await _wait_for_failovers(context, topics)
    index = image.applied_index
    if is_all:
        topics = await _visible_topics(context)
    # Don't cache a response with leaderless partitions: the error metrics skip encoded responses.
    is_kept = sum(len(topic.partitions) for topic in topics) >= MIN_PARTITIONS_TO_KEEP and all(
        image.is_live(leader) for leader in image.led_counts
    )
    if not is_kept or is_cut_off(context):
        return await _respond(request, context, await _entries(context, topics))
    key = _key(request, context, None if is_all else tuple(topic.id for topic in topics))
    kept = node.view.encoded_responses.get(key)
    if kept is not None:
        return kept

    async def encode() -> EncodedResponse:
        response = await _respond(request, context, await _entries(context, topics))
        parts: list[bytes] = []
        await node.slicer.run(codec(MetadataResponse, context.api_version).encode_in_steps(response, parts))
        encoded = EncodedResponse(b"".join(parts))
        if image.applied_index == index:
            node.view.encoded_responses.keep(key, encoded)
        return encoded

    # a request after a change must see that change, so work is shared only while the image is unchanged
    return await node.shared_work.outcome((key, index), encode)


async def _wait_for_failovers(context: Context, topics: list[TopicImage]) -> None:
    await context.node.failovers.wait(partition for topic in topics for partition in topic.partitions)


async def _respond(request: MetadataRequest, context: Context, topics: list[MetadataResponseTopic]) -> MetadataResponse:
    addresses = node_addresses(context, (topic.topic_id for topic in topics) if request.topics else ())
    if is_cut_off(context):
        topics, addresses = await _without_this_leader(context, topics, addresses)

    controller_id = controller_for_clients(context, addresses)
    if is_cut_off(context) and context.connection.software == OWN_SOFTWARE:
        controller_id = NO_CONTROLLER  # our clients then turn to another node

    if request.include_topic_authorized_operations:
        topics = [_with_operations(topic, context) async for topic in context.slicer.each(topics)]
    return MetadataResponse(
        brokers=[
            MetadataResponseBroker(node_id=address.node_id, host=address.host, port=address.port, rack=address.rack)
            for address in addresses
        ],
        cluster_id=context.node.me.cluster_id,
        controller_id=controller_id,
        topics=topics,
        cluster_authorized_operations=cluster_operations(context)
        if request.include_cluster_authorized_operations
        else NOT_ASKED_FOR,
    )


async def _without_this_leader(
    context: Context, topics: list[MetadataResponseTopic], addresses: list[NodeAddress]
) -> tuple[list[MetadataResponseTopic], list[NodeAddress]]:
    """Report this node's replicated partitions as leaderless, because it has lost contact with the controller.

    Other nodes may have taken them over. Clients keep asking a node that they are connected to, so this node also drops
    out of the list of brokers, unless it still leads an unreplicated partition.
    """
    me = context.node.me.node_id
    image = context.node.image

    entries = []
    has_disowned = False
    still_leads = False
    async for topic in context.slicer.each(topics):
        known = image.topics.get(topic.topic_id)
        partitions = []
        async for partition in context.slicer.each(topic.partitions):
            if partition.leader_id != me:
                partitions.append(partition)
            elif known is not None and known.partitions[partition.partition_index].open.is_replicated:
                leaderless = copy.copy(partition)
                leaderless.error_code = ErrorCode.LEADER_NOT_AVAILABLE
                leaderless.leader_id = NO_LEADER
                partitions.append(leaderless)
                has_disowned = True
            else:
                partitions.append(partition)
                still_leads = True

        entry = copy.copy(topic)
        entry.partitions = partitions
        entries.append(entry)

    lease_end_s = context.node.store.resources.lease.valid_until_s
    if context.node.view.listed.has_this_node(lease_end_s, context.connection.is_librdkafka):
        return entries, addresses
    others = [address for address in addresses if address.node_id != me]
    return entries, others if others and has_disowned and not still_leads else addresses


def _with_operations(topic: MetadataResponseTopic, context: Context) -> MetadataResponseTopic:
    """Copy a shared entry, and add the authorized operations. An unknown topic id or a refused topic has none."""
    if topic.name is None or topic.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
        return topic
    return MetadataResponseTopic(
        error_code=topic.error_code,
        name=topic.name,
        topic_id=topic.topic_id,
        is_internal=topic.is_internal,
        partitions=topic.partitions,
        topic_authorized_operations=context.access.operations(TOPIC, topic.name),
    )


async def _entries(context: Context, topics: Iterable[TopicImage]) -> list[MetadataResponseTopic]:
    """The topics' entries. They are cached and shared between responses, so don't modify them."""
    kept = context.node.view.topic_entries
    image = context.node.image
    index = image.applied_index
    placements = Placements(image, context.only_broker())
    entries = []
    async for topic in context.slicer.each(topics):
        entry = kept.get(topic.id)
        if entry is None:
            if image.applied_index != index:
                index = image.applied_index
                placements = Placements(image, context.only_broker())
            entry = kept.keep(topic.id, _entry(topic, placements))
        entries.append(entry)
    return entries


def _entry(topic: TopicImage, placements: Placements) -> MetadataResponseTopic:
    partitions = []
    for index, partition in enumerate(topic.partitions):
        placement = placements.of(partition)
        partitions.append(
            MetadataResponsePartition(
                error_code=placement.error_code,
                partition_index=index,
                leader_id=placement.leader_id,
                leader_epoch=placements.leader_epoch(partition),
                replica_nodes=placement.replica_nodes,
                isr_nodes=placement.isr_nodes,
                offline_replicas=placement.offline_replicas,
            )
        )

    return MetadataResponseTopic(
        name=topic.name, topic_id=topic.id, is_internal=is_internal(topic.name), partitions=partitions
    )


async def _create(names: list[str], context: Context) -> dict[str, ErrorCode]:
    """Create topics and wait until they are usable, so that the first produce succeeds; returns the errors by name."""
    node = context.node
    requested = [
        CreatableTopic(name=name, num_partitions=DEFAULT_COUNT, replication_factor=DEFAULT_COUNT)
        async for name in context.slicer.each(names)
        if not node.led.is_reserved(name) and name != METADATA_LOG_NAME
    ]
    commands, failed = await _plan(requested, context)

    for name in (OFFSETS_TOPIC, TRANSACTIONS_TOPIC):
        if name not in names:
            continue
        try:
            coordinator = node.groups() if name == OFFSETS_TOPIC else node.transactions()
            await coordinator.leader_for(name)
        except KafkaError:  # the client asks again
            failed[name] = ErrorCode.LEADER_NOT_AVAILABLE

    outcomes = await propose_each(node.proposer.propose, commands, AUTO_CREATE_TIMEOUT_MS, context.slicer)
    await node.proposer.others_have_applied()
    for command, outcome in zip(commands, outcomes, strict=True):
        audit(context, "created topic", command.name, "by using it", outcome=outcome)
        if isinstance(outcome, KafkaError) and not isinstance(outcome, TopicAlreadyExists):
            failed[command.name] = ErrorCode.LEADER_NOT_AVAILABLE if outcome.code.is_retriable else outcome.code
    return failed


async def _plan(requested: list[CreatableTopic], context: Context) -> tuple[list[CreateTopic], dict[str, ErrorCode]]:
    """The commands that create the topics, and the errors for those that can't be created."""
    node = context.node
    try:
        check_partition_total(requested, node.settings)
    except KafkaError as error:
        return [], dict.fromkeys((topic.name for topic in requested), error.code)

    planner = TopicPlanner(node.image, node.settings)
    commands: list[CreateTopic] = []
    failed: dict[str, ErrorCode] = {}
    async for topic in context.slicer.each(requested):
        try:
            commands.append(await context.slicer.run(planner.plan_in_steps(topic, new_topic_id())))
        except KafkaError as error:
            failed[topic.name] = error.code
    return commands, failed
