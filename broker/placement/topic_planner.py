"""Turns the request for a new topic into a command, with its configs checked and its partitions placed."""

from collections import Counter
from collections.abc import Iterable
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.commands import CreateTopic, NamedValue, NewPartition
from walrusmq.broker.metadata.image_parts import TopicImage
from walrusmq.broker.metadata.topics import (
    COORDINATORS_FACTORS,
    DEFAULT_COUNT,
    DEFAULT_FACTOR,
    METADATA_LOG_NAME,
    check_known_to_all,
    configs_in_effect,
    default_replicas,
    validate_topic_name,
)
from walrusmq.broker.placement.new_partitions import check_replicas, checked_nodes, new_partition, places_of_new_topic
from walrusmq.broker.settings.topic_configs import check_together, syncs_each_batch, validate
from walrusmq.protocol.errors import (
    InvalidConfig,
    InvalidPartitions,
    InvalidReplicaAssignment,
    InvalidReplicationFactor,
    InvalidRequest,
    InvalidTopic,
    TopicAlreadyExists,
)
from walrusmq.runtime.timing.time_slicer import Steps, run_to_end

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image import ClusterImage
    from walrusmq.broker.settings.node_settings import Settings
    from walrusmq.protocol.messages.create_topics import (
        CreatableTopic,
        CreatableTopicConfig,
    )


class TopicPlanner:
    """Turns requested topics into commands, based on the current image.

    Topics of one request aren't checked against each other: Kafka creates both ``a.b`` and ``a_b`` if they come
    together.
    """

    __slots__ = ("_compacted_counts", "_image", "_led_counts", "_names_by_metric_name", "_settings")

    def __init__(self, image: ClusterImage, settings: Settings) -> None:
        self._image = image
        self._settings = settings
        #: How many partitions each node leads, including planned ones.
        self._led_counts = image.led_counts.copy()
        self._compacted_counts: Counter[int] | None = None
        self._names_by_metric_name: dict[str, str] | None = None

    def plan(self, requested: CreatableTopic, topic_id: bytes) -> CreateTopic:
        """Like `plan_in_steps`, for a topic with few partitions."""
        return run_to_end(self.plan_in_steps(requested, topic_id))

    def plan_in_steps(self, requested: CreatableTopic, topic_id: bytes) -> Steps[CreateTopic]:
        """The command that creates the topic.

        Raises InvalidTopic, InvalidRequest, TopicAlreadyExists, InvalidConfig, InvalidReplicationFactor,
        InvalidPartitions or InvalidReplicaAssignment, in the order in which Kafka checks them.
        """
        self.check_name(requested.name)
        configs = _checked_configs(requested.configs, self._settings)
        for config in configs:
            check_known_to_all(self._image, config.name)

        given = {config.name: config.value or "" for config in configs}
        if requested.assignments:
            partitions = yield from self._assigned_by_hand(requested)
            factor = len(partitions[0].assigned)
        else:
            factor, partitions = yield from self._place_partitions(requested, topic_id, given)

        own = configs_in_effect(requested.name, given, self._settings)
        return CreateTopic(
            topic_id=topic_id,
            name=requested.name,
            partitions=partitions,
            configs=configs,
            leader_epoch=self._image.first_epochs.of(requested.name),
            copies=factor,
            is_synced=len(partitions[0].assigned) > 1 and syncs_each_batch(own, self._settings),
            is_automatic=not requested.assignments,
        )

    def check_name(self, name: str) -> None:
        """Raise a KafkaError unless a new topic may have this name."""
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

    def _place_partitions(
        self, requested: CreatableTopic, topic_id: bytes, configs: dict[str, str]
    ) -> Steps[tuple[int, list[NewPartition]]]:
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

        # Internal topics are created even if the cluster has fewer nodes than their replication factor.
        if requested.name not in COORDINATORS_FACTORS or requested.replication_factor != DEFAULT_COUNT:
            check_replicas(self._image, self._settings, replicas)

        led_counts = yield from self._led_counts_for(TopicImage(topic_id, requested.name, configs, []))
        placed = yield from places_of_new_topic(self._image, led_counts, topic_id, replicas, partitions)
        return replicas, placed

    def _led_counts_for(self, new: TopicImage) -> Steps[Counter[int]]:
        """The balancer judges compacted topics by themselves, so a new one begins where those are fewest."""
        if len(self._image.nodes) == 1:
            return self._led_counts

        from walrusmq.broker.placement.pools import COMPACTED, pool_of

        if pool_of(new, self._settings) != COMPACTED:
            return self._led_counts

        if self._compacted_counts is None:
            counts: Counter[int] = Counter()
            for topic in list(self._image.topics.values()):
                if pool_of(topic, self._settings) == COMPACTED:
                    counts.update(partition.assigned[0] for partition in topic.partitions)
                yield
            self._compacted_counts = counts
        return self._compacted_counts

    def _assigned_by_hand(self, requested: CreatableTopic) -> Steps[list[NewPartition]]:
        if requested.replication_factor != DEFAULT_COUNT:
            raise InvalidRequest(
                "A manual partition assignment was specified, but replication factor was not set to -1."
            )
        if requested.num_partitions != DEFAULT_COUNT:
            raise InvalidRequest("A manual partition assignment was specified, but numPartitions was not set to -1.")

        by_index: dict[int, NewPartition] = {}
        for assignment in requested.assignments:
            if assignment.partition_index in by_index:
                raise InvalidReplicaAssignment(f"partition {assignment.partition_index} is assigned twice")
            nodes = checked_nodes(assignment.broker_ids, self._image)
            by_index[assignment.partition_index] = new_partition(self._image, nodes)
            yield

        if set(by_index) != set(range(len(by_index))):
            raise InvalidReplicaAssignment("partitions should be a consecutive 0-based integer sequence")
        partitions = [by_index[index] for index in range(len(by_index))]
        if len({len(partition.assigned) for partition in partitions}) > 1:
            raise InvalidReplicaAssignment("all partitions must have as many replicas as the first")
        return partitions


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
