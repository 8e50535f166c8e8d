"""Preserves the topic defaults of a restored snapshot from before feature level 9, which has no cluster values. No I/O.

Each old value becomes a config of the topics that used it.
"""

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.topics import INTERNAL_TOPICS
from walrusmq.broker.restore.cluster_values import DECIDE_HISTORY, is_valid
from walrusmq.broker.settings import SETTINGS
from walrusmq.broker.settings.scopes import keeps_as_much
from walrusmq.broker.settings.topic_configs import log_config, topic_defaults
from walrusmq.broker.settings.topic_defaults import TOPIC_CONFIGS

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image import ClusterImage
    from walrusmq.broker.settings import Settings


def keep_defaults(image: ClusterImage, old: Mapping[str, str], settings: Settings) -> Iterator[str]:
    """Set the old defaults on the topics that used them. Yields a warning for each such setting."""
    for name, new in topic_defaults(settings).items():
        is_given = settings.is_given(TOPIC_CONFIGS[name].node_config or name)
        if name not in old or old[name] == new or not is_valid(name, old[name]):
            continue
        if is_given and not _keeps_less(name, new, old[name]):
            continue

        topics = [
            topic for topic in image.topics.values() if name not in topic.configs and topic.name not in INTERNAL_TOPICS
        ]
        for topic in topics:
            topic.configs = {**topic.configs, name: old[name]}
        if topics:
            yield (
                f"the old cluster's default for {name} was {old[name]}, and this node's is {new}. The topics that had "
                f"the old one ({len(topics)}) keep it as their own"
            )


def keep_history(image: ClusterImage, taken_ms: int, settings: Settings) -> Iterator[str]:
    """Like `keep_defaults`, for an old snapshot without defaults. Turns retention off where it would delete records."""
    unsure = False
    for topic in image.topics.values():
        config = log_config(topic.configs, settings)
        chains = [partition.sealed for partition in topic.partitions if partition.sealed]
        if topic.name in INTERNAL_TOPICS or not chains:
            continue

        if "retention.ms" not in topic.configs:
            unsure = True

        is_too_old = any(0 <= chain[0].max_timestamp < taken_ms - config.retention_ms for chain in chains)
        is_too_large = any(
            sum(segment.size_bytes for segment in chain[1:]) >= config.retention_bytes for chain in chains
        )
        for name, limit, is_past in (
            ("retention.ms", config.retention_ms, is_too_old),
            ("retention.bytes", config.retention_bytes, is_too_large),
        ):
            if name not in topic.configs and limit >= 0 and is_past:
                topic.configs = {**topic.configs, name: "-1"}
                yield f"{topic.name} had records that this node's default for {name} would delete, so it has {name}=-1"

    if unsure:
        yield "this snapshot doesn't have the old nodes' defaults for topics: check retention.ms and cleanup.policy"


def _keeps_less(name: str, new: str, old: str) -> bool:
    setting = SETTINGS[TOPIC_CONFIGS[name].node_config or name]
    if setting.keeps is None or setting.name not in DECIDE_HISTORY:
        return False

    parse = TOPIC_CONFIGS[name].type.parse
    return not keeps_as_much(setting.keeps(parse(new)), setting.keeps(parse(old)))
