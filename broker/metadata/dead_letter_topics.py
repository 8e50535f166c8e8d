"""The rules for dead-letter topics: which topics those are, and the configs of the ones that queues create. No I/O.

A share group that names no dead-letter topic has a *default topic* for each topic that it reads, its *source*. Nobody
has asked for that copy of a job, so it must not be less private than the job, nor last less long, nor reach a pattern.
"""

import math
from collections.abc import Mapping
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.topics import MAX_NAME_LENGTH
from walrusmq.broker.settings.group_configs import accepts_dead_letters
from walrusmq.broker.settings.share_settings import TAKES_DEAD_LETTERS
from walrusmq.broker.settings.topic_configs import DELETE, STORED, forbids_uploads, log_config, values_of
from walrusmq.broker.settings.topic_defaults import NO_UPLOADS
from walrusmq.broker.settings.value_types import Boolean
from walrusmq.protocol.dead_letters import HOLDS_DEAD_LETTERS

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image_parts import TopicImage
    from walrusmq.broker.settings.node_settings import Settings

DEFAULT_TOPIC_PREFIX = "share."
"""It follows the prefix of all dead-letter topics. Without it, ``dlq.orders`` could be some consumer's own."""
NEW_TOPIC_CONFIGS = {TAKES_DEAD_LETTERS: "true", "message.timestamp.type": "LogAppendTime"}
HEADER_ROOM_BYTES = 64 << 10
"""How much larger than its job a dead letter may be. The group's id alone may take half of that."""
MAX_MESSAGE_BYTES = 2**31 - 1


def holds_dead_letters(topic: TopicImage) -> bool:
    """Whether a topic's records wait for ``walrusmq redrive``."""
    if HOLDS_DEAD_LETTERS in topic.configs:
        return bool(Boolean().parse(topic.configs[HOLDS_DEAD_LETTERS]))
    return TAKES_DEAD_LETTERS in topic.configs and accepts_dead_letters(topic.configs)


def default_topic_name(source: str, settings: Settings) -> str:
    """The name of a source's default topic."""
    return f"{settings.errors_deadletterqueue_topic_name_prefix}{DEFAULT_TOPIC_PREFIX}{source}"[:MAX_NAME_LENGTH]


def is_default_topic(topic: TopicImage, settings: Settings) -> bool:
    """Whether queues write to a topic unasked. A topic that only has such a name isn't one."""
    return (
        TAKES_DEAD_LETTERS in topic.configs
        and topic.name.startswith(default_topic_name("", settings))
        and accepts_dead_letters(topic.configs)
    )


def first_configs(source: Mapping[str, str], settings: Settings) -> dict[str, str]:
    """The configs of a new default topic, given those of its source."""
    configs = dict(NEW_TOPIC_CONFIGS)
    if STORED in source and settings.remote_storage_url is not None:
        configs[STORED] = source[STORED]
    return configs | missing_configs(configs, source, settings)


def missing_configs(own: Mapping[str, str], source: Mapping[str, str], settings: Settings) -> dict[str, str]:
    """The configs that a default topic has to change. They only ever keep more, and upload less.

    Each is set on the topic itself, so that a later change of a default takes nothing away.
    """
    ours = values_of(own, settings)
    theirs = values_of(source, settings)
    missing = {}

    if not accepts_dead_letters(own):  # a reader has auto-created it
        missing[TAKES_DEAD_LETTERS] = "true"
    for name, text in (("cleanup.policy", DELETE), ("retention.bytes", "-1")):
        if own.get(name) != text:
            missing[name] = text

    retentions_ms = [ours["retention.ms"], *(log_config(configs, settings).retention_ms for configs in (source, {}))]
    longest_ms = max(retentions_ms, key=lambda ms: math.inf if ms < 0 else ms)
    if "retention.ms" not in own or ours["retention.ms"] != longest_ms:
        missing["retention.ms"] = str(longest_ms)

    needed_bytes = min(theirs["max.message.bytes"] + HEADER_ROOM_BYTES, MAX_MESSAGE_BYTES)
    if ours["max.message.bytes"] < needed_bytes:
        missing["max.message.bytes"] = str(needed_bytes)

    if not theirs[STORED] and (ours[STORED] or STORED not in own):
        missing[STORED] = "false"
    if forbids_uploads(source) and not forbids_uploads(own):
        missing[NO_UPLOADS] = "true"
    return missing
