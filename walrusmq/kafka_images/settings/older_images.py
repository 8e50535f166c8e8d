"""Variables of older images that many services still have: the advertised host and port, and topics to create."""

from __future__ import annotations

import re
from typing import NamedTuple

from walrusmq.kafka_images.settings.given import KafkaSetup
from walrusmq.runtime.saved_text import unquoted

#: This bounds the startup time, since each topic is a separate write to the metadata log.
MAX_TOPICS = 1000
_TOPIC = re.compile(r"([\w.-]{1,249})(?::([0-9]{1,9})(?::([0-9]{1,4})(?::([a-z,]++))?)?)?", re.ASCII)


class ListedTopic(NamedTuple):
    """A topic that each start creates, unless it exists. For either count, -1 means the node's default."""

    name: str
    partitions: int
    replicas: int
    cleanup_policy: str | None


def imply_advertised_listener(setup: KafkaSetup) -> None:
    """``advertised.host.name`` and ``advertised.port`` count only without listeners, as in Kafka before 3.0."""
    if any(map(setup.has, ("listeners", "advertised.listeners", "advertised.listener"))):
        setup.drop("advertised.host.name", "advertised.port")
    elif host := setup.consume("advertised.host.name"):
        port = setup.consume("advertised.port")
        setup.imply("advertised.listener", f"{unquoted(host.text)}:{unquoted(port.text) if port else 9092}", host)


def listed_topics(setup: KafkaSetup) -> list[ListedTopic]:
    """The topics in ``KAFKA_CREATE_TOPICS``. Raises SettingError."""
    separator, entry = setup.consume("create.topics.separator"), setup.consume("create.topics")
    if entry is None:
        return []
    text = unquoted(entry.text)
    for character in unquoted(separator.text) if separator else ",":
        text = text.replace(character, " ")
    found = [parts for word in text.split() if (parts := _TOPIC.fullmatch(word))]
    if len(found) != len(text.split()) or len(found) > MAX_TOPICS:
        form = "NAME:PARTITIONS:REPLICAS or NAME:PARTITIONS:REPLICAS:POLICY"
        raise setup.refusal(entry, f"must list up to {MAX_TOPICS:,} topics as {form}, separated by commas")
    return [ListedTopic(each[1], int(each[2] or -1), int(each[3] or -1), each[4]) for each in found]
