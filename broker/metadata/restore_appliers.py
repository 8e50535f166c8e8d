"""Applies the commands that hide and restore topics, and notes a lowered retention. See ``restore_points``."""

from collections.abc import Callable, Collection, Iterable
from typing import Any

from walrusmq.broker.metadata.cluster_values import Values, keeps_all_of
from walrusmq.broker.metadata.commands import HideTopic, RestoreTopic
from walrusmq.broker.metadata.features import Feature
from walrusmq.broker.metadata.image_parts import TopicImage
from walrusmq.broker.metadata.image_state import ImageState
from walrusmq.broker.metadata.restore_points import HIDDEN_CONFIGS, former_name, hidden_name
from walrusmq.protocol.errors import InvalidRequest, TopicAlreadyExists, UnknownTopicId

RETENTION_DEFAULTS = {
    "log.cleanup.policy": "cleanup.policy",
    "log.retention.bytes": "retention.bytes",
    "log.retention.ms": "retention.ms",
}
"""The cluster settings that decide what retention deletes, and the topic settings that override them."""


def _hide_topic(image: ImageState, index: int, command: HideTopic) -> TopicImage:
    topic = image.topic(command.topic_id)
    if topic is None:
        raise UnknownTopicId(f"there is no topic with id {command.topic_id.hex()}")

    image.first_epochs.remember_epochs(topic)
    image.hidden_topics.setdefault(topic.name, []).append(topic)
    _rename(image, topic, hidden_name(topic.name, topic.id))
    topic.deleted_ms = max(command.deleted_ms, 1)
    topic.former_configs = topic.configs
    topic.configs = {**topic.configs, **HIDDEN_CONFIGS}
    return topic


def _restore_topic(image: ImageState, index: int, command: RestoreTopic) -> TopicImage:
    topic = image.existing_topic(command.topic_id)
    _check_restore(image, topic, command)

    if topic.is_hidden:
        forget_hidden(image, topic)
        _rename(image, topic, command.name)
        topic.epoch_floor = max(topic.epoch_floor, image.first_epochs.of(topic.name))
        image.first_epochs.forget_name(topic)
        topic.configs = topic.former_configs
        topic.former_configs = {}
        topic.deleted_ms = 0

    for start in command.starts:
        partition = topic.partitions[start.partition]
        partition.log_start_offset = start.offset
        partition.points = tuple(point for point in partition.points if point.first_offset < start.offset)

    # Each restore gets another number, which refuses the deletions that were decided before it.
    topic.restored_ms = max(command.restored_ms, topic.restored_ms + 1)
    return topic


def _check_restore(image: ImageState, topic: TopicImage, command: RestoreTopic) -> None:
    if topic.deleted_ms != command.deleted_ms or not (topic.is_hidden or topic.name == command.name):
        raise InvalidRequest("the topic was deleted or restored meanwhile")
    if topic.is_hidden and command.name in image.topics_by_name:
        raise TopicAlreadyExists(f"Topic '{command.name}' already exists.")

    for start in command.starts:
        points = image.partition(topic.id, start.partition).points
        if not any(point.first_offset == start.offset for point in points):
            raise InvalidRequest(f"partition {start.partition} has no restore point at offset {start.offset} any more")


def _rename(image: ImageState, topic: TopicImage, name: str) -> None:
    del image.topics_by_name[topic.name]
    topic.name = name
    image.topics_by_name[name] = topic


def forget_hidden(image: ImageState, topic: TopicImage) -> None:
    """Take a topic out of `ImageState.hidden_topics`."""
    name = former_name(topic.name)
    if others := [other for other in image.hidden_topics[name] if other is not topic]:
        image.hidden_topics[name] = others
    else:
        del image.hidden_topics[name]


def mark_lowered(topics: Iterable[TopicImage], index: int) -> None:
    """Note that the present segments of these topics were written under a longer retention."""
    for topic in topics:
        for partition in topic.partitions:
            partition.lowered_below_id = partition.open.id + 1
            partition.lowered_index = index


def mark_lowered_defaults(image: ImageState, index: int, settings: Collection[str]) -> None:
    """Like `mark_lowered`, for the topics that inherit one of these cluster settings."""
    names = {RETENTION_DEFAULTS[setting] for setting in settings if setting in RETENTION_DEFAULTS}
    if names and image.supports(Feature.RESTORE_POINTS):
        mark_lowered((topic for topic in image.topics.values() if not names <= topic.configs.keys()), index)


def follow_cluster_values(image: ImageState, index: int, before: Values) -> None:
    """Note the defaults that keep less since the nodes have returned with other settings."""
    now = image.cluster_values
    lowered = [name for name in RETENTION_DEFAULTS if not keeps_all_of(now.get(name), before.get(name))]
    mark_lowered_defaults(image, index, lowered)


RESTORE_APPLIERS: dict[type, Callable[[ImageState, int, Any], Any]] = {
    HideTopic: _hide_topic,
    RestoreTopic: _restore_topic,
}
