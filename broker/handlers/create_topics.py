"""CreateTopics: create topics, or with ``validate_only`` say what would happen (KIP-4, KIP-464, KIP-525)."""

from collections import Counter

from walrusmq.broker.handlers.context import Context, Services
from walrusmq.broker.handlers.guards.needs import CREATE, DESCRIBE_CONFIGS, TOPIC, each_topic
from walrusmq.broker.handlers.steps.audit import audit
from walrusmq.broker.metadata.commands import CreateTopic
from walrusmq.broker.metadata.proposer import propose_each
from walrusmq.broker.metadata.topic_ids import new_topic_id
from walrusmq.broker.metadata.topics import (
    METADATA_LOG_NAME,
    check_command_total,
    check_partition_total,
    describe_topic_configs,
)
from walrusmq.broker.placement.topic_planner import TopicPlanner
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import ErrorCode, InvalidRequest, KafkaError, RequestTimedOut
from walrusmq.protocol.messages.create_topics import (
    CreatableTopicConfigs,
    CreatableTopicResult,
    CreateTopicsRequest,
    CreateTopicsResponse,
)


@handles(CreateTopicsRequest, needs=each_topic(CREATE, or_on_cluster=CREATE))
async def create_topics(request: CreateTopicsRequest, context: Context) -> CreateTopicsResponse:
    """Handle each topic independently, so that one failure doesn't affect the others.

    An answer without error means that the topic can be produced to and fetched from at once.
    """
    node = context.node
    await node.cluster.catch_up(request.timeout_ms)

    counts = Counter(topic.name for topic in request.topics)
    try:
        _check_whole(request, counts, node)
        results = await _plan(request, counts, context)
        commands = [outcome for outcome in results.values() if isinstance(outcome, CreateTopic)]
        check_command_total(commands)
    except KafkaError as refusal:
        named = context.slicer.each(request.topics)
        return CreateTopicsResponse(topics=[_build_failure(topic.name, refusal) async for topic in named])

    if not request.validate_only:
        outcomes = await propose_each(node.proposer.propose, commands, request.timeout_ms, context.slicer)
        await node.proposer.others_have_applied()
        for command, outcome in zip(commands, outcomes, strict=True):
            audit(context, "created topic", command.name, outcome=outcome)
            if isinstance(outcome, KafkaError):
                results[command.name] = outcome

    shown = ShownConfigs(node)
    return CreateTopicsResponse(
        topics=[
            _build_failure(name, outcome)
            if isinstance(outcome, KafkaError)
            else _describe_new_topic(outcome, shown, context)
            async for name, outcome in context.slicer.each(results.items())
        ]
    )


async def _plan(
    request: CreateTopicsRequest, counts: Counter[str], context: Context
) -> dict[str, CreateTopic | KafkaError]:
    """The command or the error for each topic, by name and in request order."""
    planner = TopicPlanner(context.node.image, context.node.settings)
    planned: dict[str, CreateTopic | KafkaError] = {}
    async for topic in context.slicer.each(request.topics):
        try:
            if counts[topic.name] > 1:
                raise InvalidRequest("Duplicate topic name.")
            planned[topic.name] = await context.slicer.run(planner.plan_in_steps(topic, new_topic_id()))
        except KafkaError as error:
            planned[topic.name] = error
    return planned


def _check_whole(request: CreateTopicsRequest, counts: Counter[str], node: Services) -> None:
    """Validate the request as a whole, ignoring topics with duplicate or reserved names."""
    creatable = [topic for topic in request.topics if counts[topic.name] == 1 and topic.name != METADATA_LOG_NAME]
    if creatable and request.timeout_ms <= 0:
        raise RequestTimedOut(f"a timeout of {request.timeout_ms} ms leaves no time: nothing was created")
    check_partition_total(creatable, node.settings)


def _build_failure(name: str, error: KafkaError) -> CreatableTopicResult:
    return CreatableTopicResult(name=name, error_code=error.code, error_message=str(error), configs=[])


def _describe_new_topic(command: CreateTopic, shown: ShownConfigs, context: Context) -> CreatableTopicResult:
    """Describe the new topic. Like Kafka, this includes a generated id even for ``validate_only``."""
    if not context.access.allows(DESCRIBE_CONFIGS, TOPIC, command.name):
        result = CreatableTopicResult(name=command.name, topic_id=command.topic_id, error_message=None, configs=[])
        result.topic_config_error_code = ErrorCode.TOPIC_AUTHORIZATION_FAILED
        return result

    return CreatableTopicResult(
        name=command.name,
        topic_id=command.topic_id,
        error_message=None,
        num_partitions=len(command.partitions),
        replication_factor=len(command.partitions[0].assigned),
        configs=shown.of(command),
    )


class ShownConfigs:
    """The configs in the response. Topics with the same configs share one list.

    As in Kafka, values are returned as the client wrote them, not as they were parsed.
    """

    __slots__ = ("_by_own", "_node")

    def __init__(self, node: Services) -> None:
        self._node = node
        self._by_own: dict[tuple[int, tuple[tuple[str, str | None], ...]], list[CreatableTopicConfigs]] = {}

    def of(self, command: CreateTopic) -> list[CreatableTopicConfigs]:
        """Every config of the topic with its value and where that comes from."""
        own = tuple((config.name, config.value) for config in command.configs)
        shown = self._by_own.get((command.copies, own))
        if shown is None:
            configs = {name: value for name, value in own if value is not None}
            shown = self._by_own[command.copies, own] = [
                CreatableTopicConfigs(
                    name=row.name,
                    value=configs.get(row.name, row.value),
                    read_only=row.is_read_only,
                    config_source=row.source,
                    is_sensitive=row.is_sensitive,
                )
                for row in describe_topic_configs(self._node.image, configs, command.copies, self._node.settings)
            ]
        return shown
