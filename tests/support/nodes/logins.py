"""A node that needs a login, a login over a raw connection, and an issuer of tokens."""

import json
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from support.nodes.embedded import Wire

from walrusmq.broker.node import Node
from walrusmq.broker.settings import Settings
from walrusmq.client.login import Login, LoginFailed
from walrusmq.protocol.messages.sasl_authenticate import SaslAuthenticateRequest
from walrusmq.protocol.messages.sasl_handshake import SaslHandshakeRequest

PASSWORD = "oysters on ice"
ADA = {"sasl_plain_username": "ada", "sasl_plain_password": PASSWORD}
PASSWORD_MECHANISMS = ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")


def login_settings(folder: Path, **given: Any) -> Settings:
    """Settings for a node whose only port for clients needs a login. Its first user is ada."""
    usual = {
        "listeners": "SASL_PLAINTEXT://127.0.0.1:0",
        "internal.listen": "127.0.0.1:0",
        "http.listen": "127.0.0.1:0",
        "data.dir": str(folder),
        "fsync": "never",
        "first.user": "ada",
        "first.password": PASSWORD,
        "connection.failed.authentication.delay.ms": 1,
        "login.timeout.ms": 60_000,
    }
    named = usual | {name.replace("_", "."): value for name, value in given.items()}
    return Settings.load({name: value for name, value in named.items() if value is not None})


def unprotected_beside(name: str) -> dict[str, str]:
    """The settings with which a node accepts this one, even if it asks for a protection."""
    if name.startswith(("ssl.", "sasl.", "first.")):
        return {"listeners": "PLAINTEXT://127.0.0.1:0"}
    return {"authorizer": "none"} if name in ("super.users", "allow.everyone.if.no.acl.found") else {}


@asynccontextmanager
async def node_with_logins(folder: Path, **given: Any) -> AsyncIterator[Node]:
    async with Node(login_settings(folder, **given)) as node:
        yield node


async def log_in(
    wire: Wire, mechanism: str = "PLAIN", name: str = "ada", password: str = PASSWORD, token: str | None = None
) -> list[Any]:
    """Log in, and return all responses, beginning with SaslHandshake's. The last response has the outcome."""
    responses = [await wire.ask(SaslHandshakeRequest(mechanism=mechanism), 1)]

    async def exchange(message: bytes) -> bytes:
        responses.append(await wire.ask(SaslAuthenticateRequest(auth_bytes=message), 2))
        if responses[-1].error_code:
            raise LoginFailed
        return responses[-1].auth_bytes

    try:
        if not responses[0].error_code:
            await Login(mechanism, name, password, token).run(exchange)
    except LoginFailed:
        if not responses[-1].error_code:
            raise
    return responses


class Issuer:
    """Signs tokens for the audience "shop", and keeps its public key in a file."""

    def __init__(self, folder: Path, key_id: str = "one") -> None:
        import jwt
        from cryptography.hazmat.primitives.asymmetric import ec

        self.key, self.key_id, self.file = ec.generate_private_key(ec.SECP256R1()), key_id, folder / "keys.json"
        public = jwt.algorithms.ECAlgorithm.to_jwk(self.key.public_key(), as_dict=True)
        self.key_set = json.dumps({"keys": [{**public, "kid": key_id, "use": "sig"}]})
        self.file.write_text(self.key_set)

    def settings(self) -> dict[str, str]:
        return {
            "sasl_enabled_mechanisms": ",".join([*PASSWORD_MECHANISMS, "OAUTHBEARER"]),
            "sasl_oauthbearer_jwks_endpoint_url": self.file.as_uri(),
            "sasl_oauthbearer_expected_audience": "shop",
            "sasl_oauthbearer_expected_issuer": "tests",
        }

    def token(self, lifetime_s: float = 600, **claims: Any) -> str:
        """Issue a token. A claim that is None is left out."""
        import jwt

        usual = {"sub": "ada", "aud": "shop", "iss": "tests", "exp": int(time.time() + lifetime_s)}
        given = {name: value for name, value in (usual | claims).items() if value is not None}
        return jwt.encode(given, self.key, "ES256", {"kid": self.key_id})
