"""The client's side of SASL: PLAIN (RFC 4616), SCRAM (RFC 5802) and OAUTHBEARER (RFC 7628)."""

import asyncio
import hmac
import inspect
import re
import secrets
from base64 import b64decode, b64encode
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Protocol

from walrusmq.protocol.scram import SCRAM_MECHANISMS, Credential, ScramMechanism

OAUTHBEARER = "OAUTHBEARER"
MECHANISMS = ("PLAIN", *SCRAM_MECHANISMS, OAUTHBEARER)
WITHOUT_TLS = "SCRAM-SHA-256"
"""The default mechanism where PLAIN would show the password to the network. There is no fallback: whoever can change
the broker's answer could ask for it.
"""
ITERATIONS = range(4096, 1_000_001)
"""The SCRAM iteration counts that we accept from a broker. With fewer, a fake broker could crack the password too
cheaply. With more, it could waste our CPU time.
"""
NO_CHANNEL_BINDING = b"n,,"

type Exchange = Callable[[bytes], Awaitable[bytes]]
"""Sends one message to the broker, and returns its answer."""


class HasToken(Protocol):
    """A token provider in the form of aiokafka and kafka-python. It may also have ``extensions()``."""

    def token(self) -> str | Awaitable[str]: ...


type TokenProvider = str | Callable[[], str | Awaitable[str]] | HasToken
"""A bearer token, or a function or object that returns a fresh token for each authentication."""


class LoginFailed(Exception):
    """The broker refused the credentials, or the client couldn't verify the broker."""


class NoToken(LoginFailed):
    """The token provider has failed. It may work the next time."""


@dataclass(frozen=True, slots=True)
class Login:
    """A client's credentials."""

    mechanism: str
    username: str
    password: str = field(repr=False)
    tokens: TokenProvider | None = field(default=None, repr=False)

    @classmethod
    def of(
        cls,
        mechanism: str | None,
        username: str | None,
        password: str | None,
        tokens: TokenProvider | None = None,
        *,
        has_tls: bool = False,
    ) -> Login | None:
        """Check a client's arguments. None if it doesn't log in. Raises ValueError."""
        if mechanism not in (None, *MECHANISMS):
            raise ValueError(f"sasl_mechanism must be one of {', '.join(MECHANISMS)}, not {mechanism!r}")
        if username is None and password is None and mechanism in (None, "PLAIN"):
            return None if tokens is None else cls(OAUTHBEARER, "", "", tokens)

        mechanism = mechanism or ("PLAIN" if has_tls else WITHOUT_TLS)
        if (mechanism == OAUTHBEARER) != (tokens is not None):
            raise ValueError(f'sasl_oauth_token_provider and sasl_mechanism="{OAUTHBEARER}" go together')
        if tokens is None and not (username and password):
            raise ValueError("a login needs both sasl_plain_username and sasl_plain_password")
        return cls(mechanism, username or "", password or "", tokens)

    @property
    def advice(self) -> str:
        """What to do about a refusal."""
        return "check sasl_oauth_token_provider" if self.tokens else "check sasl_plain_username and sasl_plain_password"

    async def run(self, exchange: Exchange) -> None:
        """Authenticate. Raises LoginFailed."""
        if self.mechanism == "PLAIN":
            await exchange(f"\0{self.username}\0{self.password}".encode(errors="surrogateescape"))
        elif self.mechanism != OAUTHBEARER:
            await self._scram(exchange, SCRAM_MECHANISMS[self.mechanism])
        elif complaint := await exchange(await self._bearer_message()):
            raise LoginFailed(f"the broker refused the token: {complaint[:200].decode(errors='replace')}")

    async def _bearer_message(self) -> bytes:
        try:
            token = await _result_of(getattr(self.tokens, "token", self.tokens))
            extensions: Mapping[str, str] = await _result_of(getattr(self.tokens, "extensions", None)) or {}
        except Exception as error:
            raise NoToken(f"there is no token to log in with: {str(error) or type(error).__name__}") from error
        if not isinstance(token, str) or not re.fullmatch(r"[!-~]+", token.strip()):
            raise LoginFailed(f"the token isn't one word of ASCII text; {self.advice}")
        pairs = "".join(
            f"{name}={value}\1" for name, value in {"auth": f"Bearer {token.strip()}", **extensions}.items()
        )
        return NO_CHANNEL_BINDING + f"\1{pairs}\1".encode()

    async def _scram(self, exchange: Exchange, mechanism: ScramMechanism) -> None:
        nonce = secrets.token_hex(16).encode()
        name = self.username.replace("=", "=3D").replace(",", "=2C").encode(errors="surrogateescape")
        first = b"n=%s,r=%s" % (name, nonce)
        challenge = await exchange(NO_CHANNEL_BINDING + first)

        try:
            fields = {attribute[:2]: attribute[2:] for attribute in challenge.split(b",")}
            both_nonces = fields[b"r="]
            salt = b64decode(fields[b"s="])
            iterations = int(fields[b"i="])
        except KeyError, ValueError:
            raise LoginFailed("the broker's SCRAM challenge is malformed") from None
        if not both_nonces.startswith(nonce) or iterations not in ITERATIONS:
            raise LoginFailed("the broker's SCRAM challenge is unsafe")

        salted = await asyncio.to_thread(mechanism.hash_password, self.password, salt, iterations)
        credential = Credential.of_salted(mechanism, iterations, salt, salted)
        final = b"c=%s,r=%s" % (b64encode(NO_CHANNEL_BINDING), both_nonces)
        transcript = b",".join((first, challenge, final))
        proof = credential.mask_key(transcript, mechanism.client_key(salted))
        response = await exchange(final + b",p=" + b64encode(proof))

        expected = b"v=" + b64encode(credential.server_signature(transcript))
        if not hmac.compare_digest(response.split(b",")[0], expected):
            raise LoginFailed("the broker couldn't prove that it knows the password, so it may be an impostor")


async def _result_of(source: Any) -> Any:
    """Return ``source``, or its result if it is callable. A plain function runs on a thread, because it may block."""
    if not callable(source):
        return source
    result = source() if inspect.iscoroutinefunction(source) else await asyncio.to_thread(source)
    return await result if inspect.isawaitable(result) else result
