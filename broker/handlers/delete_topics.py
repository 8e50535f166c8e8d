"""DeleteTopics: delete topics by name or, in version 6 and later, by id (KIP-4, KIP-516)."""

from collections import Counter
from collections.abc import Iterator

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import CLUSTER, DELETE, DESCRIBE, TOPIC, in_handler
from walrusmq.broker.handlers.steps.audit import audit
from walrusmq.broker.metadata.commands import DeleteTopic, HideTopic
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.proposer import propose_each
from walrusmq.broker.metadata.topics import SCHEMAS_TOPIC
from walrusmq.broker.server.handling import handles
from walrusmq.broker.settings.topic_configs import is_protected
from walrusmq.broker.settings.topic_defaults import PROTECTION
from walrusmq.protocol.errors import (
    ErrorCode,
    InvalidRequest,
    KafkaError,
    RequestTimedOut,
    TopicDeletionDisabled,
    UnknownTopicId,
    UnknownTopicOrPartition,
)
from walrusmq.protocol.messages.delete_topics import (
    DeletableTopicResult,
    DeleteTopicsRequest,
    DeleteTopicsResponse,
    DeleteTopicState,
)
from walrusmq.protocol.primitives import ZERO_UUID

FIRST_VERSION_WITH_IDS = 6
FIRST_VERSION_WITH_DISABLED = 3
"""Earlier versions don't know TOPIC_DELETION_DISABLED, and get INVALID_REQUEST."""


@handles(DeleteTopicsRequest, needs=in_handler("DELETE on each topic, or on the cluster"))
async def delete_topics(request: DeleteTopicsRequest, context: Context) -> DeleteTopicsResponse:
    """Handle each topic independently, so that one failure doesn't affect the others."""
    if request.undo is not None:
        from walrusmq.broker.handlers.steps.undo import answer

        return DeleteTopicsResponse(undo=await answer(request.undo, request.timeout_ms, context))

    if context.api_version >= FIRST_VERSION_WITH_IDS:
        requested = request.topics
    else:
        requested = [DeleteTopicState(name=name) for name in request.topic_names]

    await context.node.cluster.catch_up(request.timeout_ms)
    planned = context.slicer.each(_plan(requested, context.node.image))
    by_name = {state.name for state in requested}
    results = [_apply_acls(result, result.name in by_name, context) async for result in planned]
    results = [
        _apply_protection(_spare_schemas_topic(result, context), context)
        async for result in context.slicer.each(results)
    ]

    # as in Kafka, contradictory entries are refused before the timeout applies
    if request.timeout_ms <= 0 and any(result.error_code != ErrorCode.INVALID_REQUEST for result in results):
        late = RequestTimedOut(f"a timeout of {request.timeout_ms} ms leaves no time: nothing was deleted")
        states = context.slicer.each(requested)
        return DeleteTopicsResponse(
            responses=[_build_failure(state.name, state.topic_id, late) async for state in states]
        )

    deletable = [result for result in results if not result.error_code]
    commands = [_command(result.topic_id, context) async for result in context.slicer.each(deletable)]
    outcomes = await propose_each(context.node.proposer.propose, commands, request.timeout_ms, context.slicer)
    await context.node.proposer.others_have_applied()

    for result, outcome in zip(deletable, outcomes, strict=True):
        audit(context, "deleted topic", str(result.name), outcome=outcome)
        if isinstance(outcome, UnknownTopicId) and result.name in by_name:  # another request was faster
            outcome = _unknown_topic_error(str(result.name))
        if isinstance(outcome, KafkaError):
            result.error_code = outcome.code
            result.error_message = str(outcome)
    return DeleteTopicsResponse(responses=results)


def _command(topic_id: bytes, context: Context) -> DeleteTopic | HideTopic:
    topic = context.node.image.topic(topic_id)
    if topic is not None and (point_ms := context.node.points.point_ms(topic)):
        return HideTopic(topic_id=topic_id, deleted_ms=point_ms)
    return DeleteTopic(topic_id=topic_id)


def _plan(requested: list[DeleteTopicState], image: ClusterImage) -> Iterator[DeletableTopicResult]:
    """A result for each topic: those without an error are to be deleted."""
    contradictory = [state for state in requested if (state.name is None) == (state.topic_id == ZERO_UUID)]
    ids = Counter(state.topic_id for state in requested if state.name is None and state.topic_id != ZERO_UUID)
    names = Counter(state.name for state in requested if state.name is not None and state.topic_id == ZERO_UUID)

    yield from map(_contradictory, contradictory)
    for name, count in names.items():
        yield _by_name(name, count, ids, image)
    for topic_id, count in ids.items():
        yield _by_id(topic_id, count, image)


def _apply_acls(result: DeletableTopicResult, was_named: bool, context: Context) -> DeletableTopicResult:
    """Apply the ACLs to a result. A client without DESCRIBE learns neither a topic's name nor whether it exists."""
    access = context.access
    name = result.name
    if name is None or access.allows(DELETE, CLUSTER):
        return result

    is_visible = access.allows(DESCRIBE, TOPIC, name)
    if result.error_code and is_visible:
        return result

    error = access.refusal(DELETE, TOPIC, name) or (access.refusal(DESCRIBE, TOPIC, name) if was_named else None)
    if error is None:
        return result
    if was_named:
        return _build_failure(name, ZERO_UUID, error)
    return _build_failure(name if is_visible else None, result.topic_id, error)


def _spare_schemas_topic(result: DeletableTopicResult, context: Context) -> DeletableTopicResult:
    """Refuse to delete the schema registry's topic, without which the registry would reuse schema ids."""
    if result.error_code or result.name != SCHEMAS_TOPIC or not context.node.led.is_reserved(SCHEMAS_TOPIC):
        return result
    topic = context.node.image.topics_by_name.get(SCHEMAS_TOPIC)
    # The registry needs exactly one partition, so a topic with more can only be repaired by deleting it.
    if topic is not None and len(topic.partitions) != 1:
        return result
    return _build_failure(
        result.name, result.topic_id, InvalidRequest(f"{SCHEMAS_TOPIC} belongs to the schema registry")
    )


def _apply_protection(result: DeletableTopicResult, context: Context) -> DeletableTopicResult:
    """Refuse a deletion that the node's or the topic's settings forbid."""
    settings = context.node.settings
    topic = context.node.image.topics.get(result.topic_id)
    if result.error_code or topic is None:
        return result
    if not settings.delete_topic_enable:
        why = "Topic deletion is disabled: this node has delete.topic.enable=false"
    elif is_protected(topic.configs, settings):
        why = f"{topic.name} is protected: set its {PROTECTION} to false first"
    else:
        return result
    kind = TopicDeletionDisabled if context.api_version >= FIRST_VERSION_WITH_DISABLED else InvalidRequest
    return _build_failure(result.name, result.topic_id, kind(why))


def _contradictory(state: DeleteTopicState) -> DeletableTopicResult:
    if state.name is None:
        reported = "Neither topic name nor id were specified."
    else:
        reported = "You may not specify both topic name and topic id."
    return _build_failure(state.name, state.topic_id, InvalidRequest(reported))


def _by_name(name: str, count: int, ids: Counter[bytes], image: ClusterImage) -> DeletableTopicResult:
    """Return the result for a topic name. If the request also has the topic's id, remove that from ``ids``."""
    topic = image.topic(name)
    if count > 1:
        return _build_failure(name, ZERO_UUID, InvalidRequest("Duplicate topic name."))
    if topic is None:
        return _build_failure(name, ZERO_UUID, _unknown_topic_error(name))
    if ids.pop(topic.id, 0):
        reported = "The provided topic name maps to an ID that was already supplied."
        return _build_failure(name, topic.id, InvalidRequest(reported))
    return DeletableTopicResult(name=name, topic_id=topic.id)


def _unknown_topic_error(name: str) -> KafkaError:
    reported = f"This server does not host this topic-partition. The topic '{name}' does not exist."
    return UnknownTopicOrPartition(reported)


def _by_id(topic_id: bytes, count: int, image: ClusterImage) -> DeletableTopicResult:
    topic = image.topic(topic_id)
    if count > 1:
        return _build_failure(None, topic_id, InvalidRequest("Duplicate topic id."))
    if topic is None:
        return _build_failure(None, topic_id, UnknownTopicId("This server does not host this topic ID."))
    return DeletableTopicResult(name=topic.name, topic_id=topic_id)


def _build_failure(name: str | None, topic_id: bytes, error: KafkaError) -> DeletableTopicResult:
    return DeletableTopicResult(name=name, topic_id=topic_id, error_code=error.code, error_message=str(error))
