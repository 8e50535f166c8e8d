"""Creates and deletes topics, and deletes quotas, directly inside a test node, where no planned fault applies."""

import asyncio
from collections.abc import Mapping

from walrusmq.broker.handlers.context import Services
from walrusmq.broker.metadata.commands import DeleteTopic
from walrusmq.broker.metadata.quotas import REMOVED, SetQuotas, saved_entity
from walrusmq.broker.metadata.topic_ids import new_topic_id
from walrusmq.broker.metadata.topics import DEFAULT_COUNT, is_internal
from walrusmq.broker.placement.topic_planner import TopicPlanner
from walrusmq.broker.settings.sources import SettingError, as_text
from walrusmq.broker.settings.topic_configs import plain_config
from walrusmq.client.errors import BrokerError
from walrusmq.protocol.errors import ErrorCode, KafkaError
from walrusmq.protocol.messages.create_topics import CreatableTopic, CreatableTopicConfig

__tracebackhide__ = True


def plain_configs(topic: str, given: Mapping[str, object]) -> dict[str, str]:
    """Keyword arguments such as ``retention_ms="7d"`` as Kafka's names and plain values. Raises BrokerError."""
    configs = {name.replace("_", "."): value for name, value in given.items()}
    try:
        return {name: plain_config(name, as_text(name, value, "an argument")) for name, value in configs.items()}
    except (ValueError, SettingError) as error:
        raise BrokerError(ErrorCode.INVALID_CONFIG, f"creating topic {topic}", str(error)) from None


async def create_topic(
    node: Services, name: str, partitions: int | None, replicas: int | None, configs: Mapping[str, str]
) -> None:
    """Create a topic that can be used at once, on all nodes. Raises BrokerError, as `Admin` does."""
    requested = CreatableTopic(
        name=name,
        num_partitions=DEFAULT_COUNT if partitions is None else partitions,
        replication_factor=DEFAULT_COUNT if replicas is None else replicas,
        configs=[CreatableTopicConfig(name=config, value=value) for config, value in configs.items()],
    )
    try:
        await node.proposer.propose(TopicPlanner(node.image, node.settings).plan(requested, new_topic_id()))
    except KafkaError as error:
        raise BrokerError(error.code, f"creating topic {name}", str(error)) from None
    await node.proposer.others_have_applied()


async def delete_quotas(node: Services) -> None:
    """Remove the quotas of all users and clients."""
    for entity, limits in list(node.image.quotas.items()):
        await node.proposer.propose(SetQuotas(quotas=saved_entity(entity, dict.fromkeys(limits, REMOVED))))


async def delete_topics(node: Services) -> None:
    """Delete all topics except internal ones."""
    topics = [topic for topic in node.image.topics.values() if not is_internal(topic.name)]
    commands = [DeleteTopic(topic_id=topic.id, deleted_ms=topic.deleted_ms) for topic in topics]
    await asyncio.gather(*map(node.proposer.propose, commands))
    await node.proposer.others_have_applied()
