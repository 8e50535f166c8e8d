"""Variables of older images that many services still have: the advertised host and port, and topics to create."""

import re
from typing import NamedTuple

from walrusmq.broker.settings.listeners import PLAINTEXT
from walrusmq.kafka_images.settings.given import KafkaSetup
from walrusmq.kafka_images.settings.ports import ports_in
from walrusmq.runtime.text.saved_text import unquoted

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
    """As in Kafka before 3.0, ``advertised.host.name`` and ``advertised.port`` are those of the listener PLAINTEXT."""
    plain = next((port for port in ports_in(setup) if port.name == PLAINTEXT), None)
    is_advertised = setup.has("advertised.listeners") or setup.has("advertised.listener")
    if is_advertised or (setup.has("listeners") and plain is None):
        setup.drop("advertised.host.name", "advertised.port")
        return

    host = setup.consume("advertised.host.name")
    if host is None:
        return

    port = setup.consume("advertised.port")
    default_port = plain.address.port if plain else 9092
    address = f"{unquoted(host.text)}:{unquoted(port.text) if port else default_port}"
    if plain is None:
        setup.imply("advertised.listener", address, host)
    else:
        setup.imply("advertised.listeners", f"{PLAINTEXT}://{address}", host)


def listed_topics(setup: KafkaSetup) -> list[ListedTopic]:
    """The topics in ``KAFKA_CREATE_TOPICS``. Raises SettingError."""
    separator = setup.consume("create.topics.separator")
    entry = setup.consume("create.topics")
    if entry is None:
        return []

    text = unquoted(entry.text)
    separators = unquoted(separator.text) if separator else ","
    for character in separators:
        text = text.replace(character, " ")

    topics: list[ListedTopic] = []
    for word in text.split():
        parsed = _TOPIC.fullmatch(word)
        if parsed is None or len(topics) == MAX_TOPICS:
            form = "NAME:PARTITIONS:REPLICAS or NAME:PARTITIONS:REPLICAS:POLICY"
            raise setup.refusal(entry, f"must list up to {MAX_TOPICS:,} topics as {form}, separated by commas")

        name, partitions, replicas, cleanup_policy = parsed.groups()
        topics.append(ListedTopic(name, int(partitions or -1), int(replicas or -1), cleanup_policy))
    return topics
