"""Converts the metadata when the feature level rises. This is part of applying a command, so it must never change."""

from typing import TYPE_CHECKING

from walrusmq.broker.metadata.cluster_values import statements_of
from walrusmq.broker.metadata.command_checks import HIGHEST_FIRST_EPOCH
from walrusmq.broker.metadata.commands import AUTO_REPLICAS
from walrusmq.broker.metadata.features import Feature

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image_state import ImageState

# The names at the time of these steps. ``metadata/topics`` can't be imported by an applier.
OFFSETS_TOPIC = "__consumer_offsets"
TRANSACTIONS_TOPIC = "__transaction_state"


def convert(image: ImageState, index: int, level: int) -> None:
    """Take the steps from the image's level to this one. ``index`` is that of the command."""

    def gains(feature: Feature) -> bool:
        return image.feature_level < feature.level <= level

    if gains(Feature.EXPLICIT_EPOCHS):
        # At level 1, nodes may disagree about leader epochs. A common floor makes them agree from the next epoch on.
        for topic in image.topics.values():
            topic.epoch_floor = min(index, HIGHEST_FIRST_EPOCH)

    if gains(Feature.REPLICATION) and OFFSETS_TOPIC in image.topics_by_name:
        for partition in image.topics_by_name[OFFSETS_TOPIC].partitions:
            partition.copies = AUTO_REPLICAS

    if gains(Feature.BALANCED_PLACEMENT):
        # The coordinators' partitions were balanced at lower levels too, whoever had assigned them.
        for name in image.topics_by_name.keys() & {OFFSETS_TOPIC, TRANSACTIONS_TOPIC}:
            for partition in image.topics_by_name[name].partitions:
                partition.is_automatic = True

    if gains(Feature.EDITED_SETTINGS):
        # Edits of the oldest member that delete nothing were ignored until now.
        oldest = next(iter(statements_of(image.nodes).values()), None) or {}
        image.cluster_values = image.cluster_values | {name: value for name, value in oldest.items() if not value.keeps}
