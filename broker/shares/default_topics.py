"""Keeps the configs of the queues' default dead-letter topics in step with their sources and the cluster's defaults."""

import logging

from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.commands import CreateTopic, NamedValue, ResourceType, SetConfigs
from walrusmq.broker.metadata.dead_letter_topics import default_topic_name, is_default_topic, missing_configs
from walrusmq.broker.metadata.image_parts import TopicImage
from walrusmq.broker.node_parts import NodeParts
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.work.work_queue import WorkQueue

logger = logging.getLogger("walrusmq.shares")


async def follow_source(node: NodeParts, topic: TopicImage, source: TopicImage) -> None:
    """Give a default topic the configs that it lacks. Raises KafkaError."""
    missing = missing_configs(topic.configs, source.configs, node.settings)
    if not missing:
        return

    configs = [NamedValue(name=name, value=value) for name, value in missing.items()]
    await node.proposer.propose(SetConfigs(resource_type=ResourceType.TOPIC, name=topic.name, configs=configs))
    changes = ", ".join(f"{name}={value}" for name, value in missing.items())
    logger.info("%s has the dead letters of %s, so it gets %s", topic.name, source.name, changes)


class DefaultTopics:
    """Checks all default topics at the start, and after each change of a topic's or a node's configs.

    Each node does that, so none has to take over from another. They agree, because the changes only go one way.
    """

    def __init__(self, node: NodeParts) -> None:
        self._node = node
        self._checks: WorkQueue[None] = WorkQueue(self._check_all, 1, logger, "configuring dead-letter topics")

    def start(self) -> None:
        """Follow the image from now on."""
        self._node.image.subscribe(self._follow)
        self._checks.add(None)

    async def stop(self) -> None:
        """Abandon a check that is under way. The next start makes up for it."""
        await self._checks.stop()

    def _follow(self, change: MetadataChange) -> None:
        if change.affects_everything or isinstance(change.command, SetConfigs):
            self._checks.add(None)
        elif isinstance(change.command, CreateTopic) and self._default_topic_of(change.command.name) is not None:
            self._checks.add(None)  # a source has been created again

    def _default_topic_of(self, source: str) -> TopicImage | None:
        settings = self._node.settings
        topic = self._node.image.topics_by_name.get(default_topic_name(source, settings))
        return topic if topic is not None and is_default_topic(topic, settings) else None

    async def _check_all(self, _: None) -> None:
        node = self._node
        async for source in node.slicer.each(node.image.visible_topics()):
            if (topic := self._default_topic_of(source.name)) is None:
                continue

            try:
                await follow_source(node, topic, source)
            except KafkaError as error:
                logger.warning("%s doesn't have the configs of %s yet: %s", topic.name, source.name, error)
                self._checks.retry(None)
                return
