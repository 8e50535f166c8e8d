"""The rules for topics: legal names, internal topics, limits and default configs. No I/O."""

import re
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.commands import AUTO_REPLICAS, CreateTopic
from walrusmq.broker.metadata.features import Feature
from walrusmq.broker.metadata.members import possible_replicas, usual_min_insync
from walrusmq.broker.settings.config_rows import ConfigRow, with_defaults
from walrusmq.broker.settings.topic_configs import COMPACT, describe
from walrusmq.protocol import mirrors
from walrusmq.protocol.errors import (
    InvalidConfig,
    InvalidTopic,
    KafkaError,
    PolicyViolation,
    UnknownTopicOrPartition,
)

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image import ClusterImage, TopicImage
    from walrusmq.broker.settings.node_settings import Settings
    from walrusmq.protocol.messages.create_topics import (
        CreatableTopic,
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
OFFSETS_TOPIC = "__consumer_offsets"
TRANSACTIONS_TOPIC = "__transaction_state"
# The schema registry's topic. With the built-in registry off, it is an ordinary topic for an external registry.
SCHEMAS_TOPIC = "_schemas"
#: The configs that can be set only once all nodes have a feature.
NEWER_CONFIGS = dict.fromkeys(mirrors.CONFIGS, Feature.MIRRORS) | {mirrors.DROPPED_MS: Feature.DROP_NOTES}
INTERNAL_TOPICS = frozenset((OFFSETS_TOPIC, TRANSACTIONS_TOPIC, "__share_group_state"))
DEFAULT_FACTOR = "default.replication.factor"
OFFSETS_FACTOR = "offsets.topic.replication.factor"
COORDINATORS_FACTORS = {OFFSETS_TOPIC: OFFSETS_FACTOR, TRANSACTIONS_TOPIC: "transaction.state.log.replication.factor"}

_LEGAL_NAME = re.compile(r"[a-zA-Z0-9._-]+")


def is_internal(name: str) -> bool:
    """Whether the topic is reported to clients as internal."""
    return name in INTERNAL_TOPICS


def is_compacted(topic: TopicImage, settings: Settings) -> bool:
    """Whether the topic is compacted. If so, each leader needs all of a partition's segments to compare keys."""
    return COMPACT in topic.configs.get("cleanup.policy", settings.log_cleanup_policy)


def configs_in_effect(name: str, configs: Mapping[str, str], settings: Settings) -> Mapping[str, str]:
    """A topic's configs, plus the configs that internal topics get implicitly.

    Every replica syncs the transaction state, even with ``fsync=interval``. If a producer epoch were lost in a power
    failure, it would be given out again, and the new producer's batches would look like duplicates. Schema ids must not
    be given out twice either.
    """
    if settings.fsync == "interval" and (
        name == TRANSACTIONS_TOPIC or (name == SCHEMAS_TOPIC and settings.schema_registry)
    ):
        return {**configs, "flush.messages": "1"}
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
    factor = possible_replicas(image, AUTO_REPLICAS)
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


def is_known_to_all(image: ClusterImage, config_name: str) -> bool:
    """Whether every node's version knows a topic's or node's config."""
    return config_name not in NEWER_CONFIGS or image.supports(NEWER_CONFIGS[config_name])


def check_known_to_all(image: ClusterImage, config_name: str) -> None:
    """Raise InvalidConfig for a topic's or node's config that a node of an older version would ignore."""
    if not is_known_to_all(image, config_name):
        feature = NEWER_CONFIGS[config_name]
        raise InvalidConfig(
            f"{config_name} needs feature level {feature.level}: upgrade all nodes, and check feature.level.max"
        )
