"""Validates and plans new topics: names, collisions, placement and configs. No I/O."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from walrusmq.broker.metadata import appliers
from walrusmq.broker.metadata.commands import AUTO_REPLICAS, CreateTopic, NamedValue, NewPartition
from walrusmq.broker.metadata.features import Feature
from walrusmq.broker.metadata.members import possible_replicas, usual_min_insync
from walrusmq.broker.metadata.placement import checked_nodes, checked_replicas, new_partition, places_of_new_topic
from walrusmq.broker.settings.config_rows import ConfigRow, with_defaults
from walrusmq.broker.settings.topic_configs import check_together, describe, syncs_each_batch, validate
from walrusmq.broker.settings.topic_defaults import PROTECTION, TOPIC_CONFIGS
from walrusmq.protocol.errors import (
    InvalidConfig,
    InvalidPartitions,
    InvalidReplicaAssignment,
    InvalidReplicationFactor,
    InvalidRequest,
    InvalidTopic,
    KafkaError,
    PolicyViolation,
    TopicAlreadyExists,
    UnknownTopicOrPartition,
)

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image import ClusterImage
    from walrusmq.broker.settings.node_settings import Settings
    from walrusmq.protocol.messages.create_topics import (
        CreatableTopic,
        CreatableTopicConfig,
    )

#: Kafka's limit: the topic name, a dash and the partition index must fit in a folder name.
MAX_NAME_LENGTH = 249
#: Kafka's limit for one CreateTopics request: everything in it is applied together.
MAX_PARTITIONS_PER_REQUEST = 10_000
#: Kafka's limit for what one request adds to its metadata log: a record for each topic, partition and topic setting.
MAX_RECORDS_PER_REQUEST = 10_000
#: In a request, this asks for the node's default number of partitions or replicas (KIP-464).
DEFAULT_COUNT = -1

#: Kafka's name for its metadata log: no topic may have it, since tools treat it specially.
METADATA_LOG_NAME = "__cluster_metadata"
#: The topics that coordinators keep their state in. Coordinators create them, with their own partition counts.
OFFSETS_TOPIC = appliers.OFFSETS_TOPIC
TRANSACTIONS_TOPIC = "__transaction_state"
# The schema registry's topic. With the built-in registry off, it is an ordinary topic for an external registry.
SCHEMAS_TOPIC = "_schemas"
INTERNAL_TOPICS = frozenset((OFFSETS_TOPIC, TRANSACTIONS_TOPIC, "__share_group_state"))
DEFAULT_FACTOR, OFFSETS_FACTOR = "default.replication.factor", "offsets.topic.replication.factor"
COORDINATORS_FACTORS = {OFFSETS_TOPIC: OFFSETS_FACTOR, TRANSACTIONS_TOPIC: "transaction.state.log.replication.factor"}

_LEGAL_NAME = re.compile(r"[a-zA-Z0-9._-]+")


def is_internal(name: str) -> bool:
    """Whether the topic is reported to clients as internal."""
    return name in INTERNAL_TOPICS


def configs_in_effect(name: str, configs: Mapping[str, str], settings: Settings) -> Mapping[str, str]:
    """A topic's configs, plus the configs that internal topics get implicitly.

    Every replica syncs the transaction state, even with ``fsync=interval``. If a producer epoch were lost in a power
    failure, it would be given out again, and the new producer's batches would look like duplicates. Schema ids must not
    be given out twice either.
    """
    if settings.fsync == "interval" and (
        name == TRANSACTIONS_TOPIC or (name == SCHEMAS_TOPIC and settings.schema_registry)
    ):
        return {"flush.messages": "1", **configs}
    return configs


def default_replicas(settings: Settings, name: str) -> int:
    """The replication factor in the setting ``name``, or `AUTO_REPLICAS` if the setting has its default."""
    factor: int = settings.value(name)
    return factor if factor > 1 or settings.is_given(name) else AUTO_REPLICAS


def describe_topic_configs(
    image: ClusterImage, configs: Mapping[str, str], factor: int, settings: Settings
) -> list[ConfigRow]:
    """All configs of a topic whose partitions should have this many replicas."""
    min_insync = usual_min_insync(possible_replicas(image, factor))
    return with_defaults(describe(configs, settings), {"min.insync.replicas": min_insync})


def cluster_defaults(image: ClusterImage, settings: Settings) -> dict[str, int]:
    """The effective values of the replication settings while they are unset."""
    factor = possible_replicas(image, AUTO_REPLICAS) if image.supports(Feature.REPLICATION) else 1
    of_new_topics = possible_replicas(image, default_replicas(settings, DEFAULT_FACTOR) or factor)
    return {DEFAULT_FACTOR: factor, OFFSETS_FACTOR: factor, "min.insync.replicas": usual_min_insync(of_new_topics)}


def validate_topic_name(name: str) -> None:
    """Raise InvalidTopic unless Kafka allows a topic of this name."""
    if not name:
        raise InvalidTopic("Topic name is invalid: the empty string is not allowed")
    if name in (".", ".."):
        raise InvalidTopic(f"Topic name is invalid: '{name}' is not allowed")
    if len(name) > MAX_NAME_LENGTH:
        raise InvalidTopic(
            f"Topic name is invalid: the length of '{name[:20]}…' is longer than the max allowed length "
            f"{MAX_NAME_LENGTH}"
        )
    if not _LEGAL_NAME.fullmatch(name):
        raise InvalidTopic(
            f"Topic name is invalid: {name!r} contains one or more characters other than ASCII alphanumerics, '.', "
            f"'_' and '-'"
        )


def missing_topic(name: str) -> KafkaError:
    """The error for a missing topic: InvalidTopic if the name is illegal, else UnknownTopicOrPartition."""
    try:
        validate_topic_name(name)
    except InvalidTopic as error:
        return error
    return UnknownTopicOrPartition(f"The topic '{name}' does not exist.")


def check_partition_total(topics: Iterable[CreatableTopic], settings: Settings) -> None:
    """Raise PolicyViolation if one request asks for more partitions than may be created at once."""
    total = 0
    for topic in topics:
        if topic.assignments:
            total += len(topic.assignments)
        elif topic.num_partitions == DEFAULT_COUNT:
            total += settings.num_partitions
        else:
            total += max(topic.num_partitions, 0)
    if total > MAX_PARTITIONS_PER_REQUEST:
        raise PolicyViolation(
            f"one request creates at most {MAX_PARTITIONS_PER_REQUEST} partitions; this asks for {total}"
        )


def check_command_total(commands: Iterable[CreateTopic]) -> None:
    """Raise PolicyViolation if the topics of one request, with their partitions and configs, are too many together."""
    total = sum(1 + len(command.partitions) + len(command.configs) for command in commands)
    if total > MAX_RECORDS_PER_REQUEST:
        raise PolicyViolation(
            f"one request creates at most {MAX_RECORDS_PER_REQUEST} topics, partitions and topic settings together; "
            f"this asks for {total}"
        )


class TopicPlanner:
    """Turns requested topics into commands, based on the current image.

    Topics of one request aren't checked against each other: Kafka creates both ``a.b`` and ``a_b`` if they come
    together.
    """

    __slots__ = ("_image", "_led_counts", "_names_by_metric_name", "_settings")

    def __init__(self, image: ClusterImage, settings: Settings) -> None:
        self._image = image
        self._settings = settings
        #: How many partitions each node leads, including planned ones.
        self._led_counts = image.led_counts.copy()
        self._names_by_metric_name: dict[str, str] | None = None

    def plan(self, requested: CreatableTopic, topic_id: bytes) -> CreateTopic:
        """The command that creates the topic.

        Raises InvalidTopic, InvalidRequest, TopicAlreadyExists, InvalidConfig, InvalidReplicationFactor,
        InvalidPartitions or InvalidReplicaAssignment, in the order in which Kafka checks them.
        """
        self._check_name(requested.name)
        configs = _checked_configs(requested.configs, self._settings)
        for each in configs:
            check_known_to_all(self._image, each.name)
        if requested.assignments:
            partitions = [new_partition(self._image, nodes) for nodes in self._assigned_by_hand(requested)]
            factor = len(partitions[0].assigned)
        else:
            factor, partitions = self._placed(requested, topic_id)
        own = configs_in_effect(requested.name, {each.name: each.value or "" for each in configs}, self._settings)
        return CreateTopic(
            topic_id=topic_id,
            name=requested.name,
            partitions=partitions,
            configs=configs,
            leader_epoch=self._image.first_epochs.of(requested.name),
            copies=factor,
            is_synced=len(partitions[0].assigned) > 1 and syncs_each_batch(own, self._settings),
        )

    def _check_name(self, name: str) -> None:
        validate_topic_name(name)
        if name == METADATA_LOG_NAME:
            raise InvalidRequest(f"Creation of internal topic {METADATA_LOG_NAME} is prohibited.")
        if name in self._image.topics_by_name:
            raise TopicAlreadyExists(f"Topic '{name}' already exists.")
        other = self._colliding(name)
        if other is not None:
            raise InvalidTopic(f"Topic '{name}' collides with existing topic: {other}")

    def _colliding(self, name: str) -> str | None:
        if "." not in name and "_" not in name:
            return None
        if self._names_by_metric_name is None:
            self._names_by_metric_name = {_metric_name(other): other for other in self._image.topics_by_name}
        return self._names_by_metric_name.get(_metric_name(name))

    def _placed(self, requested: CreatableTopic, topic_id: bytes) -> tuple[int, list[NewPartition]]:
        """The number of replicas, and each partition's nodes."""
        replicas = requested.replication_factor
        if replicas == DEFAULT_COUNT:
            replicas = default_replicas(self._settings, COORDINATORS_FACTORS.get(requested.name, DEFAULT_FACTOR))
        elif replicas < 1:
            raise InvalidReplicationFactor("Replication factor must be larger than 0, or -1 to use the default value.")
        partitions = requested.num_partitions
        if partitions == DEFAULT_COUNT:
            partitions = self._settings.num_partitions
        elif partitions < 1:
            raise InvalidPartitions("Number of partitions was set to an invalid non-positive value.")
        if requested.name in COORDINATORS_FACTORS and requested.replication_factor == DEFAULT_COUNT:
            # Internal topics are created even if the cluster has fewer nodes than their replication factor.
            factor = replicas if self._image.supports(Feature.REPLICATION) else 1
        else:
            factor = checked_replicas(self._image, self._settings, replicas)
        return factor, places_of_new_topic(self._image, self._led_counts, topic_id, factor, partitions)

    def _assigned_by_hand(self, requested: CreatableTopic) -> list[list[int]]:
        if requested.replication_factor != DEFAULT_COUNT:
            raise InvalidRequest(
                "A manual partition assignment was specified, but replication factor was not set to -1."
            )
        if requested.num_partitions != DEFAULT_COUNT:
            raise InvalidRequest("A manual partition assignment was specified, but numPartitions was not set to -1.")
        by_index: dict[int, list[int]] = {}
        for assignment in requested.assignments:
            if assignment.partition_index in by_index:
                raise InvalidReplicaAssignment(f"partition {assignment.partition_index} is assigned twice")
            by_index[assignment.partition_index] = checked_nodes(assignment.broker_ids, self._image)
        if set(by_index) != set(range(len(by_index))):
            raise InvalidReplicaAssignment("partitions should be a consecutive 0-based integer sequence")
        assigned = [by_index[index] for index in range(len(by_index))]
        if any(len(nodes) != len(assigned[0]) for nodes in assigned):
            raise InvalidReplicaAssignment("all partitions must have as many replicas as the first")
        return assigned


def check_known_to_all(image: ClusterImage, config_name: str) -> None:
    """Raise InvalidConfig for a topic's or node's config that a node of an older version would ignore."""
    if not image.supports(Feature.TOPIC_PROTECTION) and config_name in (
        PROTECTION,
        TOPIC_CONFIGS[PROTECTION].node_config,
    ):
        raise InvalidConfig(
            f"{config_name} needs feature level {Feature.TOPIC_PROTECTION.level}: "
            "upgrade all nodes, and check feature.level.max"
        )


def _checked_configs(configs: Iterable[CreatableTopicConfig], settings: Settings) -> list[NamedValue]:
    """The configs by name. For a duplicate, the last value wins, as in Kafka."""
    values: dict[str, str] = {}
    for config in configs:
        if config.value is None:
            raise InvalidConfig(f"Null value not supported for topic configs: {config.name}")
        values[config.name] = config.value
    for name, value in values.items():
        validate(name, value, settings)
    check_together(values, settings)
    return [NamedValue(name=name, value=values[name]) for name in sorted(values)]


def _metric_name(name: str) -> str:
    return name.replace(".", "_")
