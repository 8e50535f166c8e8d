"""CreatePartitions: give topics more partitions, or with ``validate_only`` say what would happen (KIP-195)."""

from collections import Counter

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import ALTER, each_topic
from walrusmq.broker.handlers.steps.audit import audit
from walrusmq.broker.metadata.commands import CreatePartitions
from walrusmq.broker.metadata.image import ClusterImage, TopicImage
from walrusmq.broker.metadata.members import possible_replicas
from walrusmq.broker.metadata.proposer import propose_each
from walrusmq.broker.metadata.topics import MAX_PARTITIONS_PER_REQUEST, SCHEMAS_TOPIC, is_internal
from walrusmq.broker.placement.new_partitions import checked_nodes, new_partition, places_of_more_partitions
from walrusmq.broker.server.handling import handles
from walrusmq.broker.settings import Settings
from walrusmq.broker.settings.topic_configs import syncs_each_batch
from walrusmq.protocol.errors import (
    InvalidPartitions,
    InvalidReplicaAssignment,
    InvalidRequest,
    KafkaError,
    PolicyViolation,
    RequestTimedOut,
    UnknownTopicOrPartition,
)
from walrusmq.protocol.messages.create_partitions import (
    CreatePartitionsRequest,
    CreatePartitionsResponse,
    CreatePartitionsTopic,
    CreatePartitionsTopicResult,
)
from walrusmq.runtime.timing.time_slicer import Steps


@handles(CreatePartitionsRequest, needs=each_topic(ALTER))
async def create_partitions(request: CreatePartitionsRequest, context: Context) -> CreatePartitionsResponse:
    """Handle each topic independently, so that one failure doesn't affect the others.

    An answer without error means that the new partitions can be produced to and fetched from at once.
    """
    node = context.node
    await node.cluster.catch_up(request.timeout_ms)

    counts = Counter(topic.name for topic in request.topics)
    single = [topic for topic in request.topics if counts[topic.name] == 1]
    outcomes: dict[str, CreatePartitions | KafkaError] = {
        name: InvalidRequest("Duplicate topic name.") for name, count in counts.items() if count > 1
    }

    if request.timeout_ms <= 0:
        late = RequestTimedOut(f"a timeout of {request.timeout_ms} ms leaves no time: nothing was created")
        outcomes |= {topic.name: late for topic in single}
    else:
        try:
            outcomes |= await _plan(single, context)
        except PolicyViolation as refusal:
            named = context.slicer.each(request.topics)
            return CreatePartitionsResponse(results=[_result(topic.name, refusal) async for topic in named])

    if not request.validate_only:
        commands = {name: plan for name, plan in outcomes.items() if isinstance(plan, CreatePartitions)}
        results = await propose_each(node.proposer.propose, list(commands.values()), request.timeout_ms, context.slicer)
        await node.proposer.others_have_applied()
        for name, result in zip(commands, results, strict=True):
            audit(context, "changed topic", name, f"{len(commands[name].partitions)} more partitions", outcome=result)
            if isinstance(result, KafkaError):
                outcomes[name] = result

    answered = context.slicer.each(outcomes.items())
    return CreatePartitionsResponse(results=[_result(name, outcome) async for name, outcome in answered])


async def _plan(topics: list[CreatePartitionsTopic], context: Context) -> dict[str, CreatePartitions | KafkaError]:
    """The command or the error for each topic, by name.

    Raises PolicyViolation if the request asks for more partitions than may be created at once. None are created then.
    """
    planned: dict[str, CreatePartitions | KafkaError] = {}
    left = MAX_PARTITIONS_PER_REQUEST
    async for requested in context.slicer.each(topics):
        try:
            if requested.name == SCHEMAS_TOPIC and context.node.led.is_reserved(SCHEMAS_TOPIC):
                raise InvalidPartitions(f"the schema registry needs {SCHEMAS_TOPIC} to have one partition")
            command = await context.slicer.run(_plan_growth(requested, context.node.image, context.node.settings, left))
            planned[requested.name] = command
            left -= len(command.partitions)
        except PolicyViolation:
            raise
        except KafkaError as error:
            planned[requested.name] = error
    return planned


def _plan_growth(
    requested: CreatePartitionsTopic, image: ClusterImage, settings: Settings, limit: int
) -> Steps[CreatePartitions]:
    """The command that lets a topic grow by at most ``limit`` partitions.

    Raises UnknownTopicOrPartition, InvalidPartitions, InvalidReplicaAssignment or PolicyViolation, in the order in
    which Kafka checks them.
    """
    topic = image.topics_by_name.get(requested.name)
    if topic is None:
        raise UnknownTopicOrPartition(f"The topic '{requested.name}' does not exist.")

    present = len(topic.partitions)
    added = requested.count - present
    if added == 0:
        raise InvalidPartitions(f"Topic already has {present} partition(s).")
    if added < 0:
        raise InvalidPartitions(
            f"The topic {topic.name} currently has {present} partition(s); {requested.count} would not be an increase."
        )
    if is_internal(topic.name):
        raise InvalidPartitions(
            f"the number of partitions of {topic.name} can't change: it determines each group's coordinator"
        )
    if requested.assignments is not None and len(requested.assignments) != added:
        raise InvalidReplicaAssignment(
            f"Attempted to add {added} additional partition(s), but only {len(requested.assignments)} assignment(s) "
            "were specified."
        )
    if added > limit:
        raise PolicyViolation(f"one request creates at most {MAX_PARTITIONS_PER_REQUEST} partitions")

    if requested.assignments is None:
        partitions = yield from places_of_more_partitions(image, topic, added)
    else:
        partitions = []
        for index, assignment in enumerate(requested.assignments, present):
            nodes = _check_assignment(index, assignment.broker_ids, topic, image)
            partitions.append(new_partition(image, nodes))
            yield

    return CreatePartitions(
        topic_id=topic.id,
        first_partition=present,
        partitions=partitions,
        leader_epoch=topic.epoch_floor,
        first_offset=topic.offset_floor,
        copies=topic.partitions[0].copies,
        is_synced=len(partitions[0].assigned) > 1 and syncs_each_batch(topic.configs, settings),
        is_automatic=requested.assignments is None,
    )


def _check_assignment(index: int, requested: list[int], topic: TopicImage, image: ClusterImage) -> list[int]:
    nodes = checked_nodes(requested, image)
    replicas = possible_replicas(image, topic.partitions[0].copies)
    if len(nodes) != replicas:
        raise InvalidReplicaAssignment(
            f"partition {index} is assigned to {len(nodes)} nodes, and those of topic {topic.name} have {replicas}"
        )
    return nodes


def _result(name: str, outcome: CreatePartitions | KafkaError) -> CreatePartitionsTopicResult:
    if isinstance(outcome, KafkaError):
        return CreatePartitionsTopicResult(name=name, error_code=outcome.code, error_message=str(outcome))
    return CreatePartitionsTopicResult(name=name, error_message=None)
