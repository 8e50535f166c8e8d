"""The file in which ``kafka-storage format --add-scram`` leaves its users for the first start of the node."""

import json
import os

from walrusmq.protocol.scram import Credential, ScramMechanism
from walrusmq.runtime.disk import shared_files
from walrusmq.runtime.disk.files import CLOSED_MODE
from walrusmq.runtime.text.saved_text import read_text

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
