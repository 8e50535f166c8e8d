"""Creates the topics of ``KAFKA_CREATE_TOPICS``."""

import logging

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.proposer import Proposer
from walrusmq.broker.metadata.topic_ids import new_topic_id
from walrusmq.broker.metadata.topics import DEFAULT_COUNT
from walrusmq.broker.placement.topic_planner import TopicPlanner
from walrusmq.broker.settings import Settings
from walrusmq.protocol.errors import KafkaError, TopicAlreadyExists
from walrusmq.protocol.messages.create_topics import CreatableTopic, CreatableTopicConfig

logger = logging.getLogger("walrusmq.node")


async def make_listed_topics(settings: Settings, image: ClusterImage, proposer: Proposer) -> None:
    """Create the listed topics that don't exist.

    If a topic asks for more replicas than there are live nodes, it gets the default replication factor.
    """
    for name, partitions, replicas, policy in settings.listed_topics:
        if name in image.topics_by_name:
            continue
        wanted = CreatableTopic(
            name=name,
            num_partitions=partitions,
            replication_factor=replicas if replicas <= len(image.live_nodes) else DEFAULT_COUNT,
            configs=[CreatableTopicConfig(name="cleanup.policy", value=policy)] if policy else [],
        )
        try:
            await proposer.propose(TopicPlanner(image, settings).plan(wanted, new_topic_id()))
        except TopicAlreadyExists:
            logger.debug("another node has created the topic %s", name)
        except KafkaError as error:
            logger.error("can't create the topic %s, which KAFKA_CREATE_TOPICS lists: %s", name, error)
