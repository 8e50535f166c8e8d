"""Preserves the settings of a restored cluster, which came from the old nodes. No I/O.

A value that the new node states wins, unless it would delete what the old cluster kept.
"""

from typing import TYPE_CHECKING

from walrusmq.broker.metadata.cluster_values import keeps_all_of
from walrusmq.broker.metadata.own_profile import profile_of
from walrusmq.broker.metadata.profiles import NodeProfile
from walrusmq.broker.settings.topic_configs import validate
from walrusmq.broker.settings.topic_defaults import TOPIC_CONFIGS
from walrusmq.protocol.errors import InvalidConfig

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image import ClusterImage
    from walrusmq.broker.settings import Settings

DECIDE_HISTORY = (
    "log.retention.ms",
    "log.retention.bytes",
    "log.cleanup.policy",
    "log.cleaner.delete.retention.ms",
    "log.cleaner.min.compaction.lag.ms",
    "offsets.retention.minutes",
)
"""The settings by which a new node could delete what it has just restored."""


def keep_cluster_values(image: ClusterImage, settings: Settings) -> NodeProfile:
    """Merge the new node's values into the old cluster's, and return the profile that it will register.

    Old values that don't concern existing data are dropped, such as a replication factor that one node can't meet.
    """
    values = {name: value for name, value in image.cluster_values.items() if value.keeps}
    for config in TOPIC_CONFIGS.values():
        old = image.cluster_values.get(config.node_config or config.name)
        if old is not None and is_valid(config.name, old.text):
            values[old.name] = old

    profile = profile_of(settings)
    for own in profile.settings:
        if own.name not in DECIDE_HISTORY or keeps_all_of(own, values.get(own.name)):
            values[own.name] = own

    image.cluster_values = values
    return profile


def is_valid(name: str, text: str) -> bool:
    """Whether this node accepts the value. For example, it may lack a compression codec that the old nodes had."""
    try:
        validate(name, text)
    except InvalidConfig:
        return False
    return True
