"""The users of the cluster: their SCRAM credentials, the commands that change them, and their part of a snapshot.

A login with an unknown name is checked against a *decoy* credential, so that it doesn't reveal which users exist.
"""

import hashlib
import hmac
import re
import secrets
from collections import Counter
from collections.abc import Callable, Iterable
from itertools import islice
from typing import Any, NamedTuple, Protocol

from walrusmq.protocol.errors import (
    DuplicateResource,
    PolicyViolation,
    ResourceNotFound,
    UnacceptableCredential,
    UnsupportedSaslMechanism,
)
from walrusmq.protocol.primitives import Array, Bool, Bytes, Int8, Int32, String
from walrusmq.protocol.schema import field, message, struct
from walrusmq.protocol.scram import MAX_ITERATIONS, MIN_ITERATIONS, SALT_BYTES, Credential, ScramMechanism
from walrusmq.runtime.timing.time_slicer import Steps

#: These limits keep a snapshot small. They are part of the commands' meaning, so they can't simply be changed.
MAX_USERS = 50_000
MAX_NAME_CHARACTERS = 1000
MAX_SALT_BYTES = 1024
DECOY_KEY_BYTES = 32
# A decoy imitates the `ScramParameters` of a real credential. At most this many shapes are considered.
MAX_SHAPES = 32

#: Kafka's Java client writes a salt as a number in base 36. Other clients use random bytes.
_BASE_36 = b"0123456789abcdefghijklmnopqrstuvwxyz"
_JAVA_SALT = re.compile(rb"[0-9a-z]{20,26}")
_JAVA_SALT_BITS = 130


@struct
class SavedCredential:
    """A `Credential`."""

    mechanism: int = field(Int8, "0+")
    iterations: int = field(Int32, "0+")
    salt: bytes = field(Bytes, "0+")
    stored_key: bytes = field(Bytes, "0+")
    server_key: bytes = field(Bytes, "0+")


@struct
class SavedUser:
    """A user in a snapshot."""

    name: str = field(String, "0+")
    credentials: list[SavedCredential] = field(Array(SavedCredential), "0+")


@message(api_key=None, kind="data", versions="0", flexible="0+")
class SetCredentials:
    """Add or replace credentials of a user. With ``is_first``, this is refused if there is any user.

    The cluster keeps the ``decoy_key`` of the first such command.
    """

    name: str = field(String, "0+")
    credentials: list[SavedCredential] = field(Array(SavedCredential), "0+")
    is_first: bool = field(Bool, "0+")
    decoy_key: bytes = field(Bytes, "0+")


@message(api_key=None, kind="data", versions="0", flexible="0+")
class DeleteCredential:
    """Remove a credential. Removing a user's last credential removes the user."""

    name: str = field(String, "0+")
    mechanism: int = field(Int8, "0+")


class ScramParameters(NamedTuple):
    """A credential's parameters, as a SCRAM challenge reveals them. ``salt_bytes`` is 0 for a salt in Java's form."""

    iterations: int
    salt_bytes: int

    @classmethod
    def of(cls, credential: Credential) -> ScramParameters:
        return cls(credential.iterations, 0 if _JAVA_SALT.fullmatch(credential.salt) else len(credential.salt))


class Users:
    """Credentials by user and mechanism. Only commands change them."""

    def __init__(self, decoy_key: bytes = b"") -> None:
        self.by_name: dict[str, dict[ScramMechanism, Credential]] = {}
        self.decoy_key = decoy_key
        """The secret from which decoys' salts are derived. Like a real salt, a decoy's is the same on all nodes."""
        self._shapes: dict[ScramMechanism, Counter[ScramParameters]] = {
            mechanism: Counter() for mechanism in ScramMechanism
        }

    def credential(self, name: str, mechanism: ScramMechanism) -> Credential | None:
        """The user's credential, if there is one."""
        return self.by_name.get(name, {}).get(mechanism)

    def credentials(self, name: str) -> list[Credential]:
        """The user's credentials, the newest last. A snapshot keeps that order."""
        return list(self.by_name.get(name, {}).values())

    def twin(self, name: str, mechanism: ScramMechanism) -> Credential | None:
        """The user's other credential, if WalrusMQ has made both from one password. See `SALT_BYTES`."""
        credentials = self.credentials(name)
        if [len(credential.salt) for credential in credentials] != [SALT_BYTES] * len(ScramMechanism):
            return None
        return next(credential for credential in credentials if credential.mechanism is not mechanism)

    def decoy(self, name: str, mechanism: ScramMechanism) -> Credential:
        """A fake credential for an unknown user. It looks like a real credential, but no password matches it."""
        seed = hmac.digest(self.decoy_key, bytes([mechanism]) + name.encode(errors="surrogatepass"), "sha256")
        shapes = list(islice(self._shapes[mechanism], MAX_SHAPES)) or [ScramParameters(MIN_ITERATIONS, SALT_BYTES)]
        # Rendezvous hashing, so that most names keep their shape when another shape is added or removed.
        shape = max(shapes, key=lambda candidate: hashlib.sha256(seed + b"%d,%d" % candidate).digest())
        salt = hashlib.shake_256(seed).digest(shape.salt_bytes) or _java_salt(seed)
        return Credential(mechanism, shape.iterations, salt, bytes(mechanism.key_bytes), bytes(mechanism.key_bytes))

    def put(self, name: str, credential: Credential) -> None:
        """Add or replace a credential."""
        self.remove(name, credential.mechanism)
        self.by_name.setdefault(name, {})[credential.mechanism] = credential
        self._shapes[credential.mechanism][ScramParameters.of(credential)] += 1

    def remove(self, name: str, mechanism: ScramMechanism) -> None:
        """Remove a credential, if it exists."""
        credential = self.by_name.get(name, {}).pop(mechanism, None)
        if credential is not None:
            self._shapes[mechanism] -= Counter([ScramParameters.of(credential)])
            if not self.by_name[name]:
                del self.by_name[name]


class HasUsers(Protocol):
    """The cluster image."""

    users: Users


def _java_salt(seed: bytes) -> bytes:
    number = int.from_bytes(hashlib.sha256(seed).digest()) % (1 << _JAVA_SALT_BITS)
    digits = bytearray()
    while number:
        number, digit = divmod(number, len(_BASE_36))
        digits.insert(0, _BASE_36[digit])
    return bytes(digits)


def setting(name: str, credentials: Iterable[Credential], *, is_first: bool = False) -> SetCredentials:
    """The command that gives a user these credentials."""
    decoy_key = secrets.token_bytes(DECOY_KEY_BYTES)
    return SetCredentials(name=name, credentials=_save_credentials(credentials), is_first=is_first, decoy_key=decoy_key)


def checked_mechanism(name: str, number: int) -> ScramMechanism:
    """Validate a user's name and a mechanism's number. Raises a KafkaError, with Kafka's message where it has one."""
    if not name:
        raise UnacceptableCredential("Username must not be empty")
    if len(name) > MAX_NAME_CHARACTERS:
        raise UnacceptableCredential(f"a user's name has at most {MAX_NAME_CHARACTERS} characters")
    if number not in tuple(ScramMechanism):
        raise UnsupportedSaslMechanism("Unknown SCRAM mechanism")
    return ScramMechanism(number)


def check_hashing(mechanism: ScramMechanism, iterations: int, salt: bytes, *keys: bytes) -> None:
    """Raise UnacceptableCredential unless a password was hashed as SCRAM demands."""
    if not MIN_ITERATIONS <= iterations <= MAX_ITERATIONS:
        raise UnacceptableCredential("Too few iterations" if iterations < MIN_ITERATIONS else "Too many iterations")
    if not 0 < len(salt) <= MAX_SALT_BYTES:
        raise UnacceptableCredential(f"a salt has 1 to {MAX_SALT_BYTES} bytes")
    if any(len(key) != mechanism.key_bytes for key in keys):
        raise UnacceptableCredential(f"a salted password for {mechanism.sasl_name} has {mechanism.key_bytes} bytes")


def _set_credentials(image: HasUsers, index: int, command: SetCredentials) -> None:
    users = image.users
    for saved in command.credentials:
        mechanism = checked_mechanism(command.name, saved.mechanism)
        check_hashing(mechanism, saved.iterations, saved.salt, saved.stored_key, saved.server_key)
    if command.is_first and users.by_name:
        raise DuplicateResource("the cluster already has a user")
    if command.name not in users.by_name and len(users.by_name) >= MAX_USERS:
        raise PolicyViolation(f"a cluster has at most {MAX_USERS} users")

    users.decoy_key = users.decoy_key or bytes(command.decoy_key)
    for saved in command.credentials:
        users.put(command.name, _credential(saved))


def _delete_credential(image: HasUsers, index: int, command: DeleteCredential) -> None:
    mechanism = checked_mechanism(command.name, command.mechanism)
    if image.users.credential(command.name, mechanism) is None:
        raise ResourceNotFound("Attempt to delete a user credential that does not exist")
    image.users.remove(command.name, mechanism)


USER_APPLIERS: dict[type, Callable[[Any, int, Any], Any]] = {
    SetCredentials: _set_credentials,
    DeleteCredential: _delete_credential,
}


def saved_users(users: Users) -> Steps[list[SavedUser]]:
    """The users for a snapshot."""
    saved = []
    for name, credentials in users.by_name.items():
        saved.append(SavedUser(name=name, credentials=_save_credentials(credentials.values())))
        yield
    return saved


def loaded_users(saved: list[SavedUser], decoy_key: bytes) -> Steps[Users]:
    """The users of a snapshot."""
    users = Users(bytes(decoy_key))
    for user in saved:
        for credential in user.credentials:
            users.put(user.name, _credential(credential))
        yield
    return users


def _save_credentials(credentials: Iterable[Credential]) -> list[SavedCredential]:
    return [
        SavedCredential(
            mechanism=credential.mechanism,
            iterations=credential.iterations,
            salt=credential.salt,
            stored_key=credential.stored_key,
            server_key=credential.server_key,
        )
        for credential in credentials
    ]


def _credential(saved: SavedCredential) -> Credential:
    keys = bytes(saved.salt), bytes(saved.stored_key), bytes(saved.server_key)
    return Credential(ScramMechanism(saved.mechanism), saved.iterations, *keys)
