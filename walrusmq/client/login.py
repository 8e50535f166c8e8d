"""Username and password authentication: SASL PLAIN (RFC 4616) and SCRAM (RFC 5802)."""

from __future__ import annotations

import asyncio
import hashlib
import hmac
import secrets
from base64 import b64decode, b64encode
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

HASHES = {"SCRAM-SHA-256": "sha256", "SCRAM-SHA-512": "sha512"}
ITERATIONS = range(4096, 1_000_001)
"""With fewer iterations, an impostor could guess the password too cheaply. With more, it could keep us busy."""
NO_CHANNEL_BINDING = b"n,,"

Exchange = Callable[[bytes], Awaitable[bytes]]
"""Sends one message to the broker, and returns its answer."""


class LoginFailed(Exception):
    """One side didn't accept the other."""


@dataclass(frozen=True, slots=True)
class Login:
    """A client's credentials."""

    mechanism: str
    username: str
    password: str = field(repr=False)

    @classmethod
    def of(cls, mechanism: str, username: str | None, password: str | None) -> Login | None:
        """Check a client's arguments. None if it doesn't log in. Raises ValueError."""
        if mechanism != "PLAIN" and mechanism not in HASHES:
            raise ValueError(f"sasl_mechanism must be one of PLAIN, {', '.join(HASHES)}, not {mechanism!r}")
        if username is None and password is None and mechanism == "PLAIN":
            return None
        if not username or not password:
            raise ValueError("a login needs both sasl_plain_username and sasl_plain_password")
        return cls(mechanism, username, password)

    async def run(self, exchange: Exchange) -> None:
        """Authenticate. Raises LoginFailed."""
        if self.mechanism == "PLAIN":
            await exchange(f"\0{self.username}\0{self.password}".encode())
        else:
            await self._scram(exchange, HASHES[self.mechanism])

    async def _scram(self, exchange: Exchange, digest: str) -> None:
        """Like Kafka, this doesn't normalize names and passwords (SASLprep)."""
        nonce = secrets.token_hex(16).encode()
        first = b"n=%s,r=%s" % (self.username.replace("=", "=3D").replace(",", "=2C").encode(), nonce)
        challenge = await exchange(NO_CHANNEL_BINDING + first)
        try:
            fields = {each[:2]: each[2:] for each in challenge.split(b",")}
            both_nonces, salt, iterations = fields[b"r="], b64decode(fields[b"s="]), int(fields[b"i="])
        except (KeyError, ValueError):
            raise LoginFailed("the broker's SCRAM challenge is malformed") from None
        if not both_nonces.startswith(nonce) or iterations not in ITERATIONS:
            raise LoginFailed("the broker's SCRAM challenge is unsafe")
        salted = await asyncio.to_thread(hashlib.pbkdf2_hmac, digest, self.password.encode(), salt, iterations)
        final = b"c=%s,r=%s" % (b64encode(NO_CHANNEL_BINDING), both_nonces)
        transcript = b",".join((first, challenge, final))
        key = hmac.digest(salted, b"Client Key", digest)
        signature = hmac.digest(hashlib.new(digest, key).digest(), transcript, digest)
        proof = bytes(left ^ right for left, right in zip(key, signature, strict=True))
        response = await exchange(final + b",p=" + b64encode(proof))
        expected = hmac.digest(hmac.digest(salted, b"Server Key", digest), transcript, digest)
        if not hmac.compare_digest(response.split(b",")[0], b"v=" + b64encode(expected)):
            raise LoginFailed("the broker couldn't prove that it knows the password, so it may be an impostor")
