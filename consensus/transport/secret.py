"""Proves that a node knows ``cluster.secret``, by HMAC-SHA256 over the whole hello. The secret is never sent.

Without TLS only the hello is authenticated, so anyone who can alter packets between nodes can still do harm. With TLS,
the proof also covers the certificate. So somebody in between can't relay it, even with a certificate of the same CA.
"""

from __future__ import annotations

import hmac
from enum import Enum

NONCE_BYTES = 32


class Role(Enum):
    """Who makes the proof. The texts differ, so that nobody can send back a node's own proof."""

    DIALER = b"walrusmq hello 1: dialer"
    ACCEPTOR = b"walrusmq hello 1: acceptor"


class Secret:
    """The key that all nodes of a cluster share. Its ``repr`` doesn't show it."""

    __slots__ = ("_key",)

    is_required = True
    """Whether every peer must prove it. Only a `MadeSecret` makes exceptions, has a path, and ever changes."""
    is_wary = False
    """Whether the node joins only a cluster that proves a secret of the node's own user."""
    path: str | None = None

    def __init__(self, text: str) -> None:
        # an environment variable may hold any bytes, which Python hands out as surrogates
        self._key = text.encode(errors="surrogateescape")

    def bound_to(self, channel: bytes) -> Secret:
        """A copy for one connection, by its `channel_binding`. It doesn't follow `adopt`."""
        return (
            Secret(hmac.new(self._key, channel, "sha256").hexdigest())
            if channel
            else Secret(self._key.decode(errors="surrogateescape"))
        )

    def prove(self, role: Role, hello: bytes, answer: bytes) -> bytes:
        """The proof over the bodies of both hellos: both nonces, ids and ranges, the cluster and the purpose."""
        proof = hmac.new(self._key, role.value, "sha256")
        for part in (hello, answer):
            proof.update(len(part).to_bytes(4, "big"))
            proof.update(part)
        return proof.digest()

    def is_proven(self, proof: bytes, role: Role, hello: bytes, answer: bytes) -> bool:
        """Whether the proof is right. This takes the same time for any proof."""
        return hmac.compare_digest(proof, self.prove(role, hello, answer))

    def mark(self, nonce: bytes) -> bytes:
        """Tells whether two nodes have the same secret. Only for random secrets: it would help to guess any other."""
        return hmac.digest(self._key, b"walrusmq hello 1: mark" + nonce, "sha256")

    def excuses(self, *, is_member: bool) -> bool:
        """Whether a peer may go without a proof."""
        return False

    def of_acceptor(self, path: str | None, mark: bytes, nonce: bytes, *, is_joining: bool) -> Secret:
        """The secret to prove to a node that has named its file, and has given its `mark`."""
        return self

    def adopt(self, other: Secret) -> None:
        """Use another node's secret from now on. One that was configured stays."""

    def record_hello(self, node_id: int, role: Role, *, is_proven: bool) -> None:
        """Note how a hello has ended, in which that node had this role."""

    def __repr__(self) -> str:
        return "Secret(…)"
