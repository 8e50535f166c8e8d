"""Lists, restores and erases restore points, for ``walrusmq topics restore`` and ``erase``. DeleteTopics carries it."""

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import ALTER, CLUSTER, CREATE, DELETE, DESCRIBE, READ, TOPIC
from walrusmq.broker.handlers.steps.audit import audit
from walrusmq.broker.metadata.commands import RestoredStart, RestoreTopic
from walrusmq.broker.metadata.image import PartitionImage, TopicImage
from walrusmq.broker.metadata.proposer import propose_each
from walrusmq.broker.metadata.restore_points import former_name
from walrusmq.broker.metadata.topics import INTERNAL_TOPICS, SCHEMAS_TOPIC
from walrusmq.broker.partitions.point_keeper import Ending, end_of_points, end_of_topic
from walrusmq.broker.placement.topic_planner import TopicPlanner
from walrusmq.broker.settings.topic_configs import log_config
from walrusmq.protocol.errors import InvalidRequest, InvalidTopic, KafkaError, PolicyViolation, UnknownTopicId
from walrusmq.protocol.messages.delete_topics import (
    ERASE,
    LIST,
    RESTORE,
    DeletedRecords,
    RestorableTopic,
    UndoRequest,
    UndoResponse,
)
from walrusmq.segments.log_config import FOREVER, LogConfig
from walrusmq.segments.rollover_reason import RolloverReason

SEAL_TIMEOUT_MS = 15_000


async def answer(request: UndoRequest, timeout_ms: int, context: Context) -> UndoResponse:
    """Carry out one action. An error becomes part of the response."""
    response = UndoResponse(why_none=_why_none(context))
    try:
        await context.node.cluster.catch_up(timeout_ms)
        if request.action == LIST:
            response.topics = await _list(request.name, context)
        elif request.action == RESTORE:
            await _restore(request, timeout_ms, context)
        elif request.action == ERASE:
            response.topics = await _erase(request, timeout_ms, context)
        else:
            raise InvalidRequest(f"there is no action {request.action} for restore points")
    except KafkaError as error:
        response.error_code = error.code
        response.error_message = str(error)
    return response


def _why_none(context: Context) -> str:
    if context.node.settings.remote_storage_url is None:
        return "the cluster has no object store"
    return "" if context.node.image.has_restore_points else "the cluster's feature level is below 12"


def _topics_named(name: str, context: Context) -> list[TopicImage]:
    image = context.node.image
    return [*image.hidden_topics.get(name, ()), *filter(None, [image.topic(name)])]


async def _list(name: str, context: Context) -> list[RestorableTopic]:
    found = []
    async for topic in context.slicer.each(
        _topics_named(name, context) if name else list(context.node.image.topics.values())
    ):
        if context.access.allows(DESCRIBE, TOPIC, former_name(topic.name)):
            described = await _describe(topic, context)
            if described.deleted_ms or described.records:
                found.append(described)
    return found


async def _describe(topic: TopicImage, context: Context) -> RestorableTopic:
    def until_ms(deleted_ms: int) -> int:
        return min(context.node.points.until_ms(topic, deleted_ms), FOREVER)

    return RestorableTopic(
        name=former_name(topic.name),
        topic_id=topic.id,
        partition_count=len(topic.partitions),
        deleted_ms=topic.deleted_ms,
        until_ms=until_ms(topic.deleted_ms) if topic.is_hidden else 0,
        records=[
            DeletedRecords(
                partition=index,
                first_offset=point.first_offset,
                end_offset=point.end_offset,
                deleted_ms=point.last_ms,
                until_ms=until_ms(point.last_ms),
                cause=point.cause,
            )
            async for index, partition in context.slicer.each(enumerate(topic.partitions))
            for point in partition.points
        ],
    )


async def _restore(request: UndoRequest, timeout_ms: int, context: Context) -> None:
    """It needs ALTER on the cluster, since it shows records to others: a name may have had another owner."""
    node = context.node
    wanted = request.restored
    context.access.require(ALTER, CLUSTER)
    topic = node.image.topics.get(wanted.topic_id)
    if topic is None:
        raise UnknownTopicId("the restore point has expired, or was erased")

    name = former_name(topic.name)
    context.access.require(READ, TOPIC, name)
    if topic.is_hidden:
        await _check_new_name(topic, request.name, context)
    elif request.name != name or not wanted.records:
        raise InvalidRequest(f"{name} isn't deleted: only its deleted records can return, and only into it")

    starts: dict[int, int] = {}
    async for records in context.slicer.each(wanted.records):
        starts[records.partition] = min(records.first_offset, starts.get(records.partition, records.first_offset))
    config = log_config(topic.former_configs if topic.is_hidden else topic.configs, node.settings)
    async for index, offset in context.slicer.each(starts.items()):
        _check_retention(node.image.partition(topic.id, index), offset, config)
    if request.validate_only:
        return

    command = RestoreTopic(
        topic_id=topic.id,
        name=request.name,
        deleted_ms=wanted.deleted_ms,
        starts=[RestoredStart(partition=index, offset=offset) for index, offset in starts.items()],
        restored_ms=node.clock.now_ms(),
    )
    (outcome,) = await propose_each(node.proposer.propose, [command], timeout_ms, context.slicer)
    audit(context, "restored topic", name, "" if request.name == name else f"as {request.name}", outcome=outcome)
    if isinstance(outcome, KafkaError):
        raise outcome
    await node.proposer.others_have_applied()


async def _check_new_name(topic: TopicImage, name: str, context: Context) -> None:
    node = context.node
    if not context.access.allows(CREATE, CLUSTER):
        context.access.require(CREATE, TOPIC, name)
    TopicPlanner(node.image, node.settings).check_name(name)
    if name == former_name(topic.name):
        return
    if name in (*INTERNAL_TOPICS, SCHEMAS_TOPIC):
        raise InvalidTopic(f"{name} belongs to the broker")

    # Coordinators know a transaction's topics by name. Once a partition is sealed, the metadata lists its open ones.
    async def seal(index: int) -> None:
        await node.requested_rollovers.roll_over(topic.id, index, reason=RolloverReason.AGE)

    for outcome in await propose_each(seal, range(len(topic.partitions)), SEAL_TIMEOUT_MS, context.slicer):
        if isinstance(outcome, KafkaError):
            raise outcome
    if any(partition.open.transactions for partition in topic.partitions):
        raise PolicyViolation("a transaction is still open in the deleted topic: try again when it has ended")


def _check_retention(partition: PartitionImage, offset: int, config: LogConfig) -> None:
    """Raise PolicyViolation if retention would soon delete the restored records again."""
    if any(
        0 <= config.retention_ms <= point.retention_ms for point in partition.points if point.first_offset >= offset
    ):
        raise PolicyViolation(
            f"retention.ms is still {config.retention_ms}, which would delete the records again: raise it first"
        )

    sizes = [segment.size_bytes for segment in partition.sealed if segment.end_offset > offset]
    if sizes and 0 <= config.retention_bytes <= sum(sizes[1:]):
        raise PolicyViolation(
            f"retention.bytes is {config.retention_bytes}, which would delete the records again: raise it above "
            f"{sum(sizes)} first"
        )


async def _erase(request: UndoRequest, timeout_ms: int, context: Context) -> list[RestorableTopic]:
    node = context.node
    if not context.access.allows(DELETE, CLUSTER):
        context.access.require(DELETE, TOPIC, request.name)

    erased = []
    commands: list[Ending] = []
    for topic in _topics_named(request.name, context):
        described = await _describe(topic, context)
        if described.deleted_ms and topic.is_hidden:
            commands.append(end_of_topic(topic))
        elif described.records:
            chains = enumerate(topic.partitions)
            commands += [end_of_points(topic, index, chain.points) for index, chain in chains if chain.points]
        else:
            continue
        erased.append(described)
    if request.validate_only or not commands:
        return erased

    outcomes = await propose_each(node.proposer.propose, commands, timeout_ms, context.slicer)
    failure = next((outcome for outcome in outcomes if isinstance(outcome, KafkaError)), None)
    audit(context, "erased the restore points of", request.name, outcome=failure)
    if failure is not None:
        raise failure
    await node.proposer.others_have_applied()
    return erased
