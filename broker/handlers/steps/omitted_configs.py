"""Refuses an AlterConfigs that would delete or upload records, or lift their protection, by leaving a config out.

That request replaces all configs of a resource. It is the only one that aiokafka and kafkajs have, and their users
rarely expect that. Tools that reset a config by leaving it out can state the lower value instead.

No request may end a mirror by removing a config, as tools do that keep topics as a file declares them.
"""

from collections.abc import Iterator, Mapping

from walrusmq.broker.handlers.context import Services
from walrusmq.broker.metadata.commands import ALL_NODES, ResourceType, SetConfigs
from walrusmq.broker.metadata.image import TopicImage
from walrusmq.broker.partitions.partition_sizes import replica_size_of
from walrusmq.broker.settings.config_rows import ConfigSource, node_synonyms
from walrusmq.broker.settings.node_settings import SETTINGS, Settings
from walrusmq.broker.settings.scopes import keeps_as_much
from walrusmq.broker.settings.topic_configs import COMPACT, DELETE, STORED, inherited_text, log_config
from walrusmq.broker.settings.topic_defaults import NO_UPLOADS, TOPIC_CONFIGS
from walrusmq.protocol import mirrors
from walrusmq.protocol.errors import InvalidConfig
from walrusmq.segments.store import SegmentStore

POLICY = "cleanup.policy"
#: These configs have an effect only if the topic has that cleanup policy.
NEEDED_POLICIES = {
    "retention.ms": DELETE,
    "retention.bytes": DELETE,
    "delete.retention.ms": COMPACT,
    "min.compaction.lag.ms": COMPACT,
    "max.compaction.lag.ms": COMPACT,
}


def check_omissions(command: SetConfigs, node: Services) -> None:
    """Raise InvalidConfig if a config that the command removes keeps more than the value that would replace it."""
    lowered = []
    if command.resource_type == ResourceType.TOPIC:
        topic = node.image.topics_by_name[command.name]
        lowered = [*_lowered_in_topic(command, topic, node.settings), *_allowing_uploads(command, topic, node.settings)]
        if lowered and not _has_records(topic, node.store):
            lowered = []
    elif command.resource_type == ResourceType.BROKER and node.image.topics:
        lowered = list(_lowered_in_node(command, node.image.node_configs.get(command.name, {}), node.settings))

    if lowered:
        raise InvalidConfig(
            f"AlterConfigs replaces all configs, so this would reset {', '.join(lowered)}. State each of them, with "
            "its present value or with the new one, or use IncrementalAlterConfigs"
        )


def check_mirror_stays(command: SetConfigs, node: Services) -> None:
    """Raise InvalidConfig if the command removes one of the configs in which a mirror has its state."""
    if command.resource_type != ResourceType.TOPIC:
        return

    removed = {config.name for config in command.configs if config.value is None}
    own = sorted(removed & {*mirrors.CONFIGS, mirrors.DROPPED_MS})
    if own and mirrors.Mirror.of(node.image.topics_by_name[command.name].configs):
        raise InvalidConfig(
            f"{command.name} is a mirror, and keeps {', '.join(own)} until `walrusmq copy --promote` or `--failover` "
            "opens it"
        )


def _lowered_in_topic(command: SetConfigs, topic: TopicImage, settings: Settings) -> Iterator[str]:
    stated = {config.name: config.value for config in command.configs}
    policy = stated.get(POLICY) or inherited_text(POLICY, settings)

    for name in sorted(stated.keys() & TOPIC_CONFIGS.keys()):
        if stated[name] is None and NEEDED_POLICIES.get(name, "") in policy:
            setting = TOPIC_CONFIGS[name].node_config or name
            yield from _if_lower(name, setting, topic.configs[name], inherited_text(name, settings))


def _allowing_uploads(command: SetConfigs, topic: TopicImage, settings: Settings) -> Iterator[str]:
    """The omissions that would send a topic's records to the object store."""
    stated = {config.name: config.value for config in command.configs}
    left = {name: text for name, text in {**topic.configs, **stated}.items() if text is not None}
    if log_config(topic.configs, settings).is_stored or not log_config(left, settings).is_stored:
        return

    for name in (STORED, NO_UPLOADS):
        if name in topic.configs.keys() - left.keys() and topic.configs[name] != inherited_text(name, settings):
            yield f"{name} from {topic.configs[name]} to {inherited_text(name, settings)}"


def _lowered_in_node(command: SetConfigs, present: Mapping[str, str], settings: Settings) -> Iterator[str]:
    removed_sources = [ConfigSource.NODE_AT_RUN_TIME]
    if command.name == ALL_NODES:
        removed_sources.append(ConfigSource.CLUSTER_AT_RUN_TIME)

    for config in command.configs:
        if config.value is None and config.name in present and config.name in SETTINGS:
            left = [each.value for each in node_synonyms(config.name, settings) if each.source not in removed_sources]
            if left and left[0] is not None:
                yield from _if_lower(config.name, config.name, present[config.name], left[0])


def _if_lower(name: str, setting_name: str, old: str, new: str) -> Iterator[str]:
    setting = SETTINGS[setting_name]
    if (measure := setting.keeps) is not None:
        old_measure, new_measure = (measure(setting.type.parse(text)) for text in (old, new))
        if not keeps_as_much(new_measure, old_measure):
            yield f"{name} from {old} to {new}"


def _has_records(topic: TopicImage, store: SegmentStore) -> bool:
    """An open segment that only other nodes have counts as used."""
    for index, partition in enumerate(topic.partitions):
        is_member = store.node_id is None or store.node_id in partition.open.members
        held = replica_size_of(topic, index, store)
        if not is_member or (held and held.entries > 0) or any(each.size_bytes for each in partition.summary.tallies):
            return True
    return False
