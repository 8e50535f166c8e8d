"""Both sides of a hello (the handshake between two nodes), with no network between them."""

from typing import Any

from walrusmq.consensus.transport.hello import AcceptorHello, DialerHello, HelloIdentity, Peer
from walrusmq.consensus.transport.secret import NONCE_BYTES, Secret
from walrusmq.protocol.messages.internal import Purpose

CLUSTER = "AAAAAAAAAAAAAAAAAAAAAA"
OTHER_CLUSTER = "BBBBBBBBBBBBBBBBBBBBBB"
SECRET = "open sesame, but longer"
PREFIX_BYTES = 4


def nonce(number: int) -> bytes:
    return bytes([number]) * NONCE_BYTES


def identity(node_id: int, **changes: Any) -> HelloIdentity:
    values: dict[str, Any] = {"cluster_id": CLUSTER, "node_id": node_id, "start_id": bytes([node_id % 256]) * 16}
    return HelloIdentity(**(values | changes))


def dialer(
    me: HelloIdentity | None = None,
    *,
    purpose: Purpose = Purpose.CONTROL,
    expected: int = 2,
    secret: str | None = None,
    number: int = 1,
) -> DialerHello:
    """Node 1, which wants to reach node 2."""
    return DialerHello(me or identity(1), purpose, expected, (secret and Secret(secret)) or None, nonce(number))


class Acceptor(AcceptorHello):
    """Node 2, and the peers that it has admitted."""

    def __init__(self, me: HelloIdentity | None = None, *, secret: str | None = None, number: int = 2) -> None:
        self.admitted: list[Peer] = []
        super().__init__(me or identity(2), (secret and Secret(secret)) or None, nonce(number), self.admitted.append)


def meet(asks: DialerHello, answers: AcceptorHello) -> tuple[Peer, Peer]:
    """Exchange frames until the hello is complete. Return what each side learned about the other."""
    frame: bytes | None = asks.start()
    while frame is not None:
        answer = answers.received(frame[PREFIX_BYTES:])
        frame = asks.received(answer[PREFIX_BYTES:])
    assert asks.peer is not None
    assert answers.peer is not None
    return asks.peer, answers.peer
