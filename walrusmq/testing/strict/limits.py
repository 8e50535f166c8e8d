"""What a test broker accepts, and Kafka 4.4 refuses with its default settings."""

from collections.abc import Container, Iterable
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from walrusmq.broker.forwarding.stale_clients import OWN_SOFTWARE
from walrusmq.broker.metadata.commands import ResourceType
from walrusmq.broker.server.handling import when_ready
from walrusmq.broker.settings.topic_configs import STORED, find_topic_config, inherited_text
from walrusmq.protocol.dead_letters import HOLDS_DEAD_LETTERS
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages import API_BY_KEY
from walrusmq.testing.faults.aims import topic_name
from walrusmq.testing.faults.refusals import refuse_part
from walrusmq.testing.state.contents import OWN_CLIENT_ID
from walrusmq.testing.strict.delays import Delay
from walrusmq.testing.strict.notes import NOTES, Note, quoted

if TYPE_CHECKING:
    from walrusmq.broker.handlers.context import Context
    from walrusmq.testing.faults.injection import Handler

PRODUCE = 0
SET = 0
USUAL_REPLICAS = 3
"""Applications ask for this many in production, so even a single node allows it."""
MIN_SEGMENT_BYTES = 1 << 20
OWN_PREFIX = "walrus."
GROUP_MINIMUMS = {
    "consumer.heartbeat.interval.ms": ("group.consumer.min.heartbeat.interval.ms", 5_000),
    "consumer.session.timeout.ms": ("group.consumer.min.session.timeout.ms", 45_000),
    "share.heartbeat.interval.ms": ("group.share.min.heartbeat.interval.ms", 5_000),
    "share.session.timeout.ms": ("group.share.min.session.timeout.ms", 45_000),
    "share.record.lock.duration.ms": ("group.share.min.record.lock.duration.ms", 15_000),
}
"""For a group's config: the broker's setting that has its minimum, and Kafka's default for that."""


class Objection(NamedTuple):
    """Why Kafka would refuse something."""

    kind: str
    code: ErrorCode
    what: str
    why: str

    def note(self, *, is_strict: bool) -> None:
        verb = "refused" if is_strict else "Kafka would refuse"
        kind = Delay.LIMITS.value if is_strict else self.kind
        NOTES.add(Note(kind, f"{verb} {self.what} with {self.code.name}: {self.why}", is_remark=not is_strict))


class Limits:
    """A `Watcher`. If it isn't strict, it lets everything pass, and remarks on what the node has accepted."""

    def __init__(self, given: Container[str], delays: Container[Delay]) -> None:
        """``given`` has the names of the settings that the test has chosen."""
        self._given = given
        self._delays = delays
        self._checks = {
            "CreateTopicsRequest": self._create_topics,
            "AlterConfigsRequest": self._alter_configs,
            "IncrementalAlterConfigsRequest": self._alter_configs,
            "ProduceRequest": self._produce,
            "DescribeConfigsRequest": self._describe_configs,
        }

    @property
    def _is_strict(self) -> bool:
        return Delay.LIMITS in self._delays

    def __call__(self, serve: Handler, request: Any, context: Context) -> Any:
        check = self._checks.get(type(request).__name__)
        if check is None or context.client_id == OWN_CLIENT_ID:
            return serve(request, context)
        return check(serve, request, context)

    def _create_topics(self, serve: Handler, request: Any, context: Context) -> Any:
        from walrusmq.protocol.messages.create_topics import CreatableTopicResult

        objections = {}
        for topic in request.topics:
            what = f"the topic {quoted(topic.name)}"
            objection = self._to_replicas(what, topic, context) or self._to_topic_configs(what, topic.configs, context)
            if objection:
                objections[topic.name] = objection

        if self._is_strict:
            request.topics = [topic for topic in request.topics if topic.name not in objections]

        def conclude(response: Any) -> Any:
            if not hasattr(response, "topics"):  # a fault has dropped the connection
                return response
            if self._is_strict:
                _hide_own_configs(response.topics)

            accepted = {result.name for result in response.topics if not result.error_code}
            for name, objection in objections.items():
                if self._is_strict:
                    result = CreatableTopicResult(name=name, error_code=objection.code, error_message=objection.why)
                    response.topics.append(result)
                if self._is_strict or name in accepted:
                    objection.note(is_strict=self._is_strict)
            return response

        return when_ready(serve(request, context), conclude)

    def _alter_configs(self, serve: Handler, request: Any, context: Context) -> Any:
        objections = {}
        for resource in request.resources:
            if objection := self._to_resource(resource, context):
                objections[_key_of(resource)] = objection
        if not objections:
            return serve(request, context)

        if self._is_strict:
            request.resources = [resource for resource in request.resources if _key_of(resource) not in objections]

        def conclude(response: Any) -> Any:
            accepted = {_key_of(result) for result in getattr(response, "responses", ()) if not result.error_code}
            for key, objection in objections.items():
                if self._is_strict:
                    response.responses.append(_refused_resource(request, *key, objection))
                if self._is_strict or key in accepted:
                    objection.note(is_strict=self._is_strict)
            return response

        return when_ready(serve(request, context), conclude)

    def _produce(self, serve: Handler, request: Any, context: Context) -> Any:
        too_large = set()
        for topic in request.topic_data:
            for data in topic.partition_data:
                if data.records is not None and len(data.records) > MIN_SEGMENT_BYTES:
                    name = topic_name(topic, context)
                    if objection := _to_batch(name, len(data.records), context):
                        objection.note(is_strict=self._is_strict)
                        too_large.add((name, data.index))

        if not (too_large and self._is_strict):
            return serve(request, context)
        code = ErrorCode.RECORD_LIST_TOO_LARGE
        return refuse_part(serve, request, context, API_BY_KEY[PRODUCE], code, lambda *part: part in too_large)

    def _describe_configs(self, serve: Handler, request: Any, context: Context) -> Any:
        def without_ours(response: Any) -> Any:
            _hide_own_configs(getattr(response, "results", ()))
            return response

        return when_ready(serve(request, context), without_ours) if self._is_strict else serve(request, context)

    def _to_replicas(self, what: str, topic: Any, context: Context) -> Objection | None:
        count = topic.replication_factor
        if count <= max(USUAL_REPLICAS, len(context.node.image.nodes)) or "allow.fewer.replicas" in self._given:
            return None
        why = f"a replication factor of {count} needs {count} brokers"
        return Objection("replicas", ErrorCode.INVALID_REPLICATION_FACTOR, what, why)

    def _to_resource(self, resource: Any, context: Context) -> Objection | None:
        configs = [config for config in resource.configs if getattr(config, "config_operation", SET) == SET]
        name = quoted(resource.resource_name)
        if resource.resource_type == ResourceType.TOPIC:
            return self._to_topic_configs(f"the configs of the topic {name}", configs, context)
        if resource.resource_type == ResourceType.GROUP:
            return self._to_group_configs(f"the configs of the group {name}", configs)
        return None

    def _to_group_configs(self, what: str, configs: Iterable[Any]) -> Objection | None:
        for config in configs:
            setting, minimum = GROUP_MINIMUMS.get(config.name, ("", 0))
            if setting and setting not in self._given and _is_below(config.value, minimum):
                why = f"{config.name} must be at least {minimum}, unless the brokers lower {setting}"
                return Objection("group configs", ErrorCode.INVALID_CONFIG, what, why)
        return None

    def _to_topic_configs(self, what: str, configs: Iterable[Any], context: Context) -> Objection | None:
        settings = context.node.settings
        objection = partial(Objection, code=ErrorCode.INVALID_CONFIG, what=what)
        for config in configs:
            name = config.name
            if name == "segment.bytes" and _is_below(config.value, MIN_SEGMENT_BYTES):
                return objection("segment.bytes", why=f"segment.bytes must be at least {MIN_SEGMENT_BYTES}")

            if name == HOLDS_DEAD_LETTERS and context.connection.software == OWN_SOFTWARE:
                continue  # `process` sets it only on brokers that have it

            # A program that copies a topic's described configs has ours too, which it wouldn't on Kafka.
            is_ours = name.startswith(OWN_PREFIX) and find_topic_config(name) is not None
            if is_ours and (self._is_strict or config.value != inherited_text(name, settings)):
                return objection("own configs", why=f"only WalrusMQ has the config {name}")

            if name == STORED and str(config.value).strip().lower() == "true" and settings.remote_storage_url is None:
                return objection("tiered storage", why=f"{STORED} needs brokers with tiered storage")
        return None


def _to_batch(name: str, size_bytes: int, context: Context) -> Objection | None:
    """A batch above ``max.message.bytes`` gets another error first, from both brokers."""
    if (topic := context.node.image.topics_by_name.get(name)) is None:
        return None

    segment_bytes, max_bytes = (
        int(topic.configs.get(config) or inherited_text(config, context.node.settings))
        for config in ("segment.bytes", "max.message.bytes")
    )
    if not MIN_SEGMENT_BYTES <= segment_bytes < size_bytes <= max_bytes:
        return None

    why = f"it is larger than segment.bytes, {segment_bytes}"
    return Objection("large batches", ErrorCode.RECORD_LIST_TOO_LARGE, f"a batch for {quoted(name)}", why)


def _hide_own_configs(results: Iterable[Any]) -> None:
    for result in results:
        if result.configs:
            result.configs = [config for config in result.configs if not config.name.startswith(OWN_PREFIX)]


def _refused_resource(request: Any, resource_type: int, name: str, objection: Objection) -> Any:
    from walrusmq.protocol.messages import alter_configs, incremental_alter_configs

    messages = alter_configs if isinstance(request, alter_configs.AlterConfigsRequest) else incremental_alter_configs
    return messages.AlterConfigsResourceResponse(
        error_code=objection.code, error_message=objection.why, resource_type=resource_type, resource_name=name
    )


def _key_of(resource: Any) -> tuple[int, str]:
    return resource.resource_type, resource.resource_name


def _is_below(text: str | None, minimum: int) -> bool:
    """False if it is no number, which the node refuses by itself."""
    try:
        return int(text or "") < minimum
    except ValueError:
        return False
