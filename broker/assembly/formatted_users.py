"""The file in which ``kafka-storage format --add-scram`` leaves its users for the first start of the node."""

import asyncio
import json
import logging
import os

from walrusmq.broker.metadata.proposer import Proposer
from walrusmq.broker.metadata.users import setting
from walrusmq.broker.settings import SettingError, Settings
from walrusmq.protocol.errors import DuplicateResource
from walrusmq.protocol.scram import Credential, ScramMechanism
from walrusmq.runtime.disk import shared_files
from walrusmq.runtime.disk.files import CLOSED_MODE
from walrusmq.runtime.text.saved_text import read_text

logger = logging.getLogger("walrusmq.node")

#: The name begins with a dot, so that a data folder with only this file still counts as empty.
NAME = ".formatted-users"

type Users = dict[str, list[Credential]]


def write(folder: str, users: Users) -> None:
    """Store the salted credentials in a file that only its owner can read. Raises OSError."""
    rows = [
        [
            name,
            credential.mechanism,
            credential.iterations,
            credential.salt.hex(),
            credential.stored_key.hex(),
            credential.server_key.hex(),
        ]
        for name, credentials in users.items()
        for credential in credentials
    ]

    os.makedirs(folder, CLOSED_MODE, exist_ok=True)
    path = os.path.join(folder, NAME)
    with open(f"{path}.new", "w", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
        json.dump(rows, file)
        file.flush()
        os.fsync(file.fileno())
    shared_files.replace(file.name, path)


def find(folder: str) -> str | None:
    """The path of the file, if the folder has one."""
    path = os.path.join(folder, NAME)
    return path if os.path.exists(path) else None


def read(path: str) -> Users:
    """Read the users that `write` has stored. Raises OSError, ValueError."""
    users: Users = {}
    try:
        for name, mechanism, iterations, *keys in json.loads(read_text(path)):
            credential = Credential(ScramMechanism(mechanism), int(iterations), *map(bytes.fromhex, keys))
            users.setdefault(str(name), []).append(credential)
    except (TypeError, RecursionError, OverflowError) as error:
        raise ValueError("it isn't a list of credentials") from error
    return users


async def create(settings: Settings, proposer: Proposer) -> None:
    """Create the users of ``--add-scram``. Raises SettingError, KafkaError.

    They are only created in a cluster without users, so that no deleted user or old password comes back.
    """
    if (path := find(settings.data_dir)) is None:
        return
    try:
        users = await asyncio.to_thread(read, path)
    except (OSError, ValueError) as error:
        raise SettingError(f"can't read the users of --add-scram in {path}: {error}. Delete that file") from None
    try:
        for index, (name, credentials) in enumerate(users.items()):
            await proposer.propose(setting(name, credentials, is_first=index == 0))
            logger.info("created the user %r, whom --add-scram names", name)
    except DuplicateResource:
        logger.info("--add-scram has no effect: the cluster has users already")
    await asyncio.to_thread(shared_files.remove, path)
