"""Creates and removes the users that Kafka's JAAS settings or Bitnami's variables list.

As in Kafka, such a user exists only as long as the list names it. The metadata log doesn't say where a user came from,
so each node records in its data folder which credentials came from its list. A credential that has since been changed
by other means is never removed.
"""

import asyncio
import contextlib
import hashlib
import json
import logging
import os

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.proposer import Proposer
from walrusmq.broker.metadata.users import DeleteCredential, setting
from walrusmq.broker.settings import SettingError, Settings
from walrusmq.broker.settings.sources import quote_text
from walrusmq.protocol.errors import ResourceNotFound
from walrusmq.protocol.scram import Credential, ScramMechanism
from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.whole_files import read_whole, write_durably

logger = logging.getLogger("walrusmq.logins")

#: A JSON list with a hash of each credential's name and salt. It holds nothing that helps to guess a password.
FILE_NAME = "listed-users.json"


async def remove_unlisted(settings: Settings, image: ClusterImage, proposer: Proposer, files: Files) -> None:
    """Remove the credentials of users that are no longer listed. Raises KafkaError, OSError, SettingError."""
    stored = _stored_hashes(settings, files)
    if not stored:
        return

    for name in sorted(image.users.by_name.keys() - settings.listed_users.keys()):
        credentials = image.users.by_name.get(name, {}).values()
        stale = [credential for credential in credentials if _hash(name, credential) in stored]

        for credential in stale:
            with contextlib.suppress(ResourceNotFound):  # another node has removed it already
                await proposer.propose(DeleteCredential(name=name, mechanism=credential.mechanism))
        if stale:
            logger.warning("removed the password of %r, whom Kafka's settings no longer list", name)


async def set_listed(settings: Settings, image: ClusterImage, proposer: Proposer, files: Files) -> None:
    """Give the listed users their passwords. Raises KafkaError, OSError, SettingError.

    This happens at each start, so that changing a password in the list invalidates the old password.
    """
    for name, password in settings.listed_users.items():
        stored = dict(image.users.by_name.get(name, {}))
        if credentials := await asyncio.to_thread(_changed_credentials, password.text, stored):
            await proposer.propose(setting(name, credentials))
            logger.info("set the password of %r, whom Kafka's settings list", name)

    hashes = {
        _hash(name, credential)
        for name in settings.listed_users
        for credential in image.users.by_name.get(name, {}).values()
    }
    if hashes != _stored_hashes(settings, files):
        write_durably(files, _path(settings), json.dumps(sorted(hashes)).encode() + b"\n")

    others = sorted(image.users.by_name.keys() - {*settings.listed_users, settings.first_user})
    if settings.listed_users and others:
        logger.warning(
            "users that Kafka's settings don't list can log in too, until `walrusmq users delete NAME`: %s",
            quote_text(", ".join(others)),
        )


def _changed_credentials(password: str, stored: dict[ScramMechanism, Credential]) -> list[Credential]:
    return [
        Credential.of_password(mechanism, password)
        for mechanism in ScramMechanism
        if mechanism not in stored or not stored[mechanism].has_password(password)
    ]


def _hash(name: str, credential: Credential) -> str:
    return hashlib.sha256(name.encode(errors="surrogatepass") + b"\0" + credential.salt).hexdigest()


def _path(settings: Settings) -> str:
    return os.path.join(os.path.abspath(settings.data_dir), FILE_NAME)


def _stored_hashes(settings: Settings, files: Files) -> set[str]:
    try:
        return set(json.loads(read_whole(files, _path(settings)) or b"[]"))
    except ValueError, TypeError, RecursionError:
        raise SettingError(
            f"{_path(settings)} is damaged: delete it, and then check with `walrusmq users list` who can log in"
        ) from None
