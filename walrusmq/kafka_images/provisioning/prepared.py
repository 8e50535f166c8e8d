"""Creates the users of ``kafka-storage format --add-scram``, and the topics of ``KAFKA_CREATE_TOPICS``."""

from __future__ import annotations

import asyncio
import logging

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.proposer import Proposer
from walrusmq.broker.metadata.topic_ids import new_topic_id
from walrusmq.broker.metadata.topics import DEFAULT_COUNT
from walrusmq.broker.metadata.users import setting
from walrusmq.broker.placement.topic_planner import TopicPlanner
from walrusmq.broker.settings import SettingError, Settings
from walrusmq.kafka_images.provisioning import formatted_users
from walrusmq.protocol.errors import DuplicateResource, KafkaError, TopicAlreadyExists
from walrusmq.protocol.messages.create_topics import CreatableTopic, CreatableTopicConfig
from walrusmq.runtime.disk import shared_files

logger = logging.getLogger("walrusmq.node")


async def make_formatted_users(settings: Settings, proposer: Proposer) -> None:
    """Create the users of ``--add-scram``. Raises SettingError, KafkaError.

    They are only created in a cluster without users, so that no deleted user or old password comes back.
    """
    if (path := formatted_users.find(settings.data_dir)) is None:
        return
    try:
        users = await asyncio.to_thread(formatted_users.read, path)
    except (OSError, ValueError) as error:
        raise SettingError(f"can't read the users of --add-scram in {path}: {error}. Delete that file") from None
    try:
        for index, (name, credentials) in enumerate(users.items()):
            await proposer.propose(setting(name, credentials, is_first=index == 0))
            logger.info("created the user %r, whom --add-scram names", name)
    except DuplicateResource:
        logger.info("--add-scram has no effect: the cluster has users already")
    await asyncio.to_thread(shared_files.remove, path)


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
