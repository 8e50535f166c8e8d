"""SCRAM's arithmetic (RFC 5802), for clients and for the broker. Like Kafka, it doesn't normalize text (SASLprep)."""

import hashlib
import hmac
import secrets
from dataclasses import dataclass, field
from enum import IntEnum

#: Kafka's bounds. With fewer iterations, guessing is too cheap. With more, a login takes too long.
MIN_ITERATIONS = 4096
MAX_ITERATIONS = 16_384
SALT_BYTES = 32
"""The salts of the two credentials that WalrusMQ makes from one password. This size marks them as *twins*.

Other clients make one credential at a time: Java's has a salt of at most 26 bytes, kafka-python's of 24, and
librdkafka's of 64. A stored mark would miss the users of earlier releases.
"""
SINGLE_SALT_BYTES = 24
"""The salt of a credential that a user has asked for by its mechanism."""


class ScramMechanism(IntEnum):
    """The hash functions of SCRAM, by their numbers in Kafka's admin APIs."""

    SHA_256 = 1
    SHA_512 = 2

    @property
    def sasl_name(self) -> str:
        """The name in SaslHandshake."""
        return "SCRAM-" + self.name.replace("_", "-")

    @property
    def digest(self) -> str:
        """The name in hashlib."""
        return self.name.replace("_", "").lower()

    @property
    def key_bytes(self) -> int:
        """The size of a salted password, and of the keys that come from it."""
        return int(self.name[-3:]) // 8

    def hash_password(self, password: str, salt: bytes, iterations: int) -> bytes:
        """Hash a password. This takes milliseconds, so it belongs on a thread."""
        return hashlib.pbkdf2_hmac(self.digest, password.encode(errors="surrogateescape"), salt, iterations)

    def client_key(self, salted_password: bytes) -> bytes:
        """SCRAM's ClientKey. A client authenticates by proving that it knows this key."""
        return hmac.digest(salted_password, b"Client Key", self.digest)


SCRAM_MECHANISMS = {mechanism.sasl_name: mechanism for mechanism in ScramMechanism}


@dataclass(frozen=True, slots=True)
class Credential:
    """The stored form of a password. It lets the broker verify a client, but isn't enough to impersonate one."""

    mechanism: ScramMechanism
    iterations: int
    salt: bytes = field(repr=False)
    stored_key: bytes = field(repr=False)
    server_key: bytes = field(repr=False)

    @classmethod
    def of_salted(cls, mechanism: ScramMechanism, iterations: int, salt: bytes, salted_password: bytes) -> Credential:
        """The credential for a password that is already hashed."""
        stored_key = hashlib.new(mechanism.digest, mechanism.client_key(salted_password)).digest()
        server_key = hmac.digest(salted_password, b"Server Key", mechanism.digest)
        return cls(mechanism, iterations, salt, stored_key, server_key)

    @classmethod
    def of_password(cls, mechanism: ScramMechanism, password: str) -> Credential:
        """A new credential, with a random salt. It hashes the password."""
        salt = secrets.token_bytes(SALT_BYTES)
        return cls.of_salted(mechanism, MIN_ITERATIONS, salt, mechanism.hash_password(password, salt, MIN_ITERATIONS))

    def has_password(self, password: str) -> bool:
        """Whether the credential was made from this password. It hashes the password."""
        salted = self.mechanism.hash_password(password, self.salt, self.iterations)
        return self._has_client_key(self.mechanism.client_key(salted))

    def mask_key(self, transcript: bytes, key: bytes) -> bytes:
        """Turn a client key into the proof for this exchange, or that proof back into the key."""
        signature = hmac.digest(self.stored_key, transcript, self.mechanism.digest)
        return bytes(left ^ right for left, right in zip(key, signature, strict=True))

    def accepts_proof(self, transcript: bytes, proof: bytes) -> bool:
        """Whether a client's proof shows that it knows the password."""
        return len(proof) == self.mechanism.key_bytes and self._has_client_key(self.mask_key(transcript, proof))

    def server_signature(self, transcript: bytes) -> bytes:
        """The broker's proof that it has this credential."""
        return hmac.digest(self.server_key, transcript, self.mechanism.digest)

    def _has_client_key(self, key: bytes) -> bool:
        return hmac.compare_digest(hashlib.new(self.mechanism.digest, key).digest(), self.stored_key)
