"""Proves that a node knows ``cluster.secret``, with an HMAC-SHA256 over the handshake (the *hello*).

The secret is never sent. Without TLS, only the handshake is authenticated, so anyone who can alter packets between
nodes can still do harm. With TLS, the proof also covers the certificate. So a man in the middle can't relay the proof,
even with a certificate from the same CA.
"""

import hmac
from enum import Enum

NONCE_BYTES = 32


class Role(Enum):
    """Who makes the proof. Each role signs a different text, so that an attacker can't echo a node's own proof."""

    DIALER = b"walrusmq hello 1: dialer"
    ACCEPTOR = b"walrusmq hello 1: acceptor"


class Secret:
    """The key that all nodes of a cluster share. Its ``repr`` doesn't show it.

    This class is a configured secret, which every peer must prove. A node can also generate one, which spreads through
    a running cluster. That subclass gives `exempts`, `of_acceptor`, `adopt` and `record_hello` their work.
    """

    __slots__ = ("_key", "previous")

    is_required = True
    """Whether every peer must prove that it knows the secret. This is false only for some generated secrets."""
    needs_same_user = False
    """Whether a joining node requires the cluster's secret file to belong to the node's own system user."""
    path: str | None = None

    def __init__(self, text: str, previous: Secret | None = None) -> None:
        self.previous = previous
        """The secret that is still accepted while the cluster changes over to this one."""
        # an environment variable may hold any bytes, which Python hands out as surrogates
        self._key = text.encode(errors="surrogateescape")

    def bound_to(self, channel: bytes) -> Secret:
        """Derive the key for one connection from its TLS `channel_binding`. A later `adopt` doesn't change that key."""
        return (
            Secret(hmac.new(self._key, channel, "sha256").hexdigest())
            if channel
            else Secret(self._key.decode(errors="surrogateescape"))
        )

    def prove(self, role: Role, hello: bytes, answer: bytes) -> bytes:
        """The HMAC of the hello and its response. It covers the nonces, ids, versions, cluster and purpose."""
        proof = hmac.new(self._key, role.value, "sha256")
        for part in (hello, answer):
            proof.update(len(part).to_bytes(4, "big"))
            proof.update(part)
        return proof.digest()

    def is_proven(self, proof: bytes, role: Role, hello: bytes, answer: bytes) -> bool:
        """Whether the proof is right. This takes the same time for any proof."""
        return hmac.compare_digest(proof, self.prove(role, hello, answer))

    def fingerprint(self, nonce: bytes) -> bytes:
        """A fingerprint for comparing secrets. Use it only for random secrets, since it allows offline guessing."""
        return hmac.digest(self._key, b"walrusmq hello 1: mark" + nonce, "sha256")

    def exempts(self, *, is_member: bool) -> bool:
        """Whether a peer may go without a proof."""
        return False

    def of_acceptor(self, path: str | None, fingerprint: bytes, nonce: bytes, *, is_joining: bool) -> Secret:
        """The secret to use with an accepting node, which has sent the path and the fingerprint of its own secret."""
        return self

    def adopt(self, other: Secret) -> None:
        """Use another node's secret from now on. This does nothing for a configured secret."""

    def record_hello(self, node_id: int, role: Role, *, is_proven: bool) -> None:
        """Record whether a peer has proven the secret in a handshake, in which the peer had this role."""

    def __repr__(self) -> str:
        return "Secret(…)"
