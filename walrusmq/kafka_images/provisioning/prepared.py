"""Creates the users of ``kafka-storage format --add-scram``."""

import asyncio
import logging

from walrusmq.broker.metadata.proposer import Proposer
from walrusmq.broker.metadata.users import setting
from walrusmq.broker.settings import SettingError, Settings
from walrusmq.kafka_images.provisioning import formatted_users
from walrusmq.protocol.errors import DuplicateResource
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
