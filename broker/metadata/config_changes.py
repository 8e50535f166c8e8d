"""Validates config changes for topics, nodes, groups and client metrics, and turns them into commands. No I/O.

The checks and errors follow Kafka 4.4, in the same order: an invalid node config is INVALID_REQUEST, and an invalid
topic config is INVALID_CONFIG (KAFKA-13609). Deleting an unset config succeeds, even if its name is unknown.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping
from enum import IntEnum
from typing import NamedTuple

from walrusmq.broker.metadata.commands import ALL_NODES, NamedValue, ResourceType, SetConfigs
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.restore_appliers import RETENTION_DEFAULTS
from walrusmq.broker.metadata.topics import (
    MAX_RECORDS_PER_REQUEST,
    SCHEMAS_TOPIC,
    check_known_to_all,
    missing_topic,
    validate_topic_name,
)
from walrusmq.broker.settings import client_metrics, group_configs
from walrusmq.broker.settings.config_rows import is_this_node, node_synonyms
from walrusmq.broker.settings.logins import MECHANISMS, mechanisms_in, possible_mechanisms
from walrusmq.broker.settings.node_settings import Settings, find_setting
from walrusmq.broker.settings.scopes import keeps_as_much, more_if_higher
from walrusmq.broker.settings.topic_configs import (
    check_together,
    find_topic_config,
    inherited_text,
    log_config,
    validate,
)
from walrusmq.broker.settings.value_types import HIDDEN, ConfigType, invalid_value, missing_codec
from walrusmq.protocol.errors import InvalidConfig, InvalidRequest, PolicyViolation

POLICY = "cleanup.policy"

#: Kafka's other config resources.
KINDS_ELSEWHERE = {8: "loggers"}
#: The maximum length of a group id. With it, all groups that a node can hold fit in one response.
MAX_GROUP_ID_LENGTH = 255
_CONNECTIONS = ("max.connections", "max.connections.per.ip")


class Operation(IntEnum):
    """An operation on a config, with Kafka's numbers (KIP-339)."""

    SET = 0
    DELETE = 1
    APPEND = 2
    SUBTRACT = 3


class Change(NamedTuple):
    """A config's name, the operation (its number on the wire), and the value."""

    name: str
    operation: int
    value: str | None


class Alteration(NamedTuple):
    """An atomic set of changes to one resource. With ``is_whole``, configs that aren't listed are deleted."""

    resource_type: int
    resource_name: str
    changes: list[Change]
    is_whole: bool = False


class ConfigPlanner:
    """Turns requested changes into commands, based on the current image."""

    __slots__ = ("_image", "_node_id", "_settings")

    def __init__(self, image: ClusterImage, settings: Settings, node_id: int) -> None:
        self._image = image
        self._settings = settings
        self._node_id = node_id

    def plan(self, alteration: Alteration) -> SetConfigs:
        """The command that makes the changes. It has no configs if there is nothing to do.

        Raises InvalidRequest, InvalidTopic, InvalidConfig or UnknownTopicOrPartition.
        """
        _check_form(alteration)
        if alteration.resource_type == ResourceType.TOPIC:
            return self._topic_command(alteration)
        if alteration.resource_type == ResourceType.BROKER:
            return self._node_command(alteration)
        if alteration.resource_type == ResourceType.GROUP:
            return self._group_command(alteration)
        if alteration.resource_type == ResourceType.CLIENT_METRICS:
            return self._metrics_command(alteration)
        raise no_configs_of(alteration.resource_type)

    def _named_values(
        self, alteration: Alteration, what: str, check: Callable[[str, str], None]
    ) -> dict[str, str | None]:
        """Validate the changes to a group or a metrics subscription, and return the new values."""
        if not 0 < len(alteration.resource_name) <= MAX_GROUP_ID_LENGTH:
            raise InvalidRequest(f"The name of a {what} must have 1 to {MAX_GROUP_ID_LENGTH} characters.")

        values: dict[str, str | None] = {}
        for change in alteration.changes:
            if change.operation in (Operation.APPEND, Operation.SUBTRACT):
                raise InvalidConfig(_no_list(change))
            value = values[change.name] = change.value if change.operation == Operation.SET else None
            if value is not None:
                check(change.name, value)
        return values

    def _metrics_command(self, alteration: Alteration) -> SetConfigs:
        name = alteration.resource_name
        values = self._named_values(alteration, "subscription", client_metrics.validate)
        present = self._image.metrics_configs.get(name, {})
        return _command(ResourceType.CLIENT_METRICS, name, values, present, alteration.is_whole)

    def _group_command(self, alteration: Alteration) -> SetConfigs:
        name = alteration.resource_name
        values = self._named_values(alteration, "group", group_configs.validate)
        present = self._image.group_configs.get(name, {})
        changed = values if alteration.is_whole else {**present, **values}
        group_configs.check_together({key: text for key, text in changed.items() if text is not None}, self._settings)
        return _command(ResourceType.GROUP, name, values, present, alteration.is_whole)

    def _topic_command(self, alteration: Alteration) -> SetConfigs:
        name = alteration.resource_name
        if name == "":
            raise InvalidRequest("Default topic resources are not allowed.")
        validate_topic_name(name)

        topic = self._image.topics_by_name.get(name)
        present = topic.configs if topic is not None else {}
        values = {change.name: self._topic_value(change, present) for change in alteration.changes}
        if topic is None:
            raise missing_topic(name)

        command = _command(ResourceType.TOPIC, name, values, present, alteration.is_whole)
        changed = {**present, **{config.name: config.value for config in command.configs}}
        configs = {name: value for name, value in changed.items() if value is not None}
        check_together(configs, self._settings)
        command.lowers_retention = keeps_less(configs, present, self._settings)

        if name == SCHEMAS_TOPIC and self._settings.schema_registry and present.get(POLICY) == "compact":
            self._check_registrys_policy(changed[POLICY])
        return command

    def _check_registrys_policy(self, policy: str | None) -> None:
        if (inherited_text(POLICY, self._settings) if policy is None else policy) != "compact":
            raise InvalidConfig(f"the schema registry needs {SCHEMAS_TOPIC} to have {POLICY}=compact")

    def _topic_value(self, change: Change, present: Mapping[str, str]) -> str | None:
        value = change.value
        if change.operation == Operation.DELETE:
            return None
        if change.operation in (Operation.APPEND, Operation.SUBTRACT):
            validate_is_list(change)
            before = present.get(change.name)
            value = _edit_list(change, inherited_text(change.name, self._settings) if before is None else before)

        validate(change.name, value, self._settings)
        check_known_to_all(self._image, change.name)
        return value

    def _node_command(self, alteration: Alteration) -> SetConfigs:
        name = str(self._node_id) if is_this_node(alteration.resource_name, self._node_id) else ALL_NODES
        present = self._image.node_configs.get(name, {})
        values = {change.name: self._node_value(change, present) for change in alteration.changes}

        # A reset for all nodes also drops the values of removed nodes, which no resource has any more.
        contended = values.keys() & self._image.contenders.keys() if name == ALL_NODES else ()
        command = _command(ResourceType.BROKER, name, values, {*present, *contended}, alteration.is_whole)
        command.lowers_retention = any(map(self._lowers_default, command.configs))
        return command

    def _lowers_default(self, config: NamedValue) -> bool:
        """A reset counts too, because the value that it uncovers depends on the other nodes."""
        if config.name not in RETENTION_DEFAULTS:
            return False
        if config.value is None:
            return True

        # Topics may have their own policy, so a limit counts even if the default policy ignores it.
        before = {} if RETENTION_DEFAULTS[config.name] == POLICY else {POLICY: "delete"}
        return keeps_less({**before, RETENTION_DEFAULTS[config.name]: config.value}, before, self._settings)

    def _node_value(self, change: Change, present: Mapping[str, str]) -> str | None:
        if change.operation == Operation.DELETE:
            return None

        name = change.name
        value = change.value
        assert value is not None
        try:
            setting = find_setting(name)
        except KeyError:
            raise InvalidRequest(f"Unknown broker config name: {name}") from None
        if not self._settings.can_change(name, value):
            raise InvalidRequest(f"Cannot update these configs dynamically: [{name}]. Restart each node with it")

        if change.operation != Operation.SET:
            if setting.type.config_type is not ConfigType.LIST:
                raise InvalidConfig(_no_list(change))
            value = _edit_list(change, present.get(name, node_synonyms(name, self._settings)[0].value or ""))

        try:
            parsed = setting.type.parse(value)
        except ValueError:
            raise InvalidRequest(invalid_value(name, HIDDEN if setting.is_secret else value, setting.type)) from None

        if name == "compression.type" and (missing := missing_codec(value)) is not None:
            raise InvalidRequest(f"Invalid value {value} for configuration {name}: {missing}")
        if name == MECHANISMS and self._settings.has_logins:
            possible = possible_mechanisms(self._settings.value_at_start(name))
            if not mechanisms_in(value) or not set(mechanisms_in(value)) <= set(possible):
                raise InvalidRequest(
                    f"Invalid value {value} for configuration {name}: Value must be a list of {', '.join(possible)}"
                )
        if name in _CONNECTIONS and parsed == 0:
            raise InvalidRequest(f"{name} can't become 0 while the node runs: nobody could connect to undo it")
        check_known_to_all(self._image, name)
        # The secrets that can be changed at run time have no effect here, so their values aren't stored.
        return HIDDEN if setting.is_secret else value


def keeps_less(configs: Mapping[str, str], before: Mapping[str, str], settings: Settings) -> bool:
    """Whether retention may delete records with these topic configs that it kept before."""

    def measure(given: Mapping[str, str]) -> list[int]:
        config = log_config(given, settings)
        return more_if_higher(config.retention_ms) + more_if_higher(config.retention_bytes)

    return not keeps_as_much(measure(configs), measure(before))


def no_configs_of(resource_type: int) -> InvalidRequest:
    """The error for a type of resource that has no configs here."""
    kind = KINDS_ELSEWHERE.get(resource_type)
    if kind is None:
        return InvalidRequest(f"Unknown resource type {resource_type}")
    return InvalidRequest(f"WalrusMQ has no configs for {kind}")


def check_change_total(alterations: Iterable[Alteration]) -> None:
    """Raise PolicyViolation if one request asks for more changes than may be made at once."""
    total = sum(1 + len(alteration.changes) for alteration in alterations)
    if total > MAX_RECORDS_PER_REQUEST:
        raise PolicyViolation(
            f"one request changes at most {MAX_RECORDS_PER_REQUEST} resources and configs together; this has {total}"
        )


def validate_is_list(change: Change) -> None:
    """Raise InvalidConfig unless the topic config that changes is a list."""
    config = find_topic_config(change.name)
    if config is None:
        validate(change.name, "")
    elif config.type.config_type is not ConfigType.LIST:
        raise InvalidConfig(_no_list(change))


def _no_list(change: Change) -> str:
    return f"Can't {Operation(change.operation).name} to key {change.name} because its type is not LIST."


def _check_form(alteration: Alteration) -> None:
    """Raise InvalidRequest for contradictory or malformed changes."""
    counts = Counter(change.name for change in alteration.changes)
    twice = next((name for name, count in counts.items() if count > 1), None)
    if twice is not None:
        raise InvalidRequest(f"Error due to duplicate config keys: {twice}")
    for change in alteration.changes:
        if change.operation not in Operation.__members__.values():
            raise InvalidRequest(f"Unknown operation {change.operation} for {change.name}: operations are 0 to 3")
        if change.value is None and change.operation != Operation.DELETE:
            raise InvalidRequest(f"Null value not supported for : {change.name} (to restore the default, delete it)")


def _edit_list(change: Change, before: str) -> str:
    """Apply an append or a subtraction to a list. Appending an existing item does nothing."""
    assert change.value is not None
    words = [word.strip() for word in before.split(",") if word.strip()]
    given = [word.strip() for word in change.value.split(",")]
    if change.operation == Operation.APPEND:
        return ",".join(dict.fromkeys((*words, *given)))
    return ",".join(word for word in words if word not in given)


def _command(
    kind: ResourceType, name: str, values: Mapping[str, str | None], present: Collection[str], is_whole: bool
) -> SetConfigs:
    """Build the command. ``present`` names the current configs, so that unset ones needn't be removed."""
    removed = {other: None for other in present if is_whole and other not in values}
    changed = {**values, **removed}
    return SetConfigs(
        resource_type=kind,
        name=name,
        configs=[
            NamedValue(name=key, value=changed[key])
            for key in sorted(changed)
            if changed[key] is not None or key in present
        ],
    )
