"""Errors between two nodes: a refused handshake (*hello*), or a request without a response."""

from typing import ClassVar

from walrusmq._pickling import PicklableError
from walrusmq.protocol.messages.internal.hello import HelloError

MAX_MESSAGE_CHARACTERS = 500


class TransportError(PicklableError):
    """The communication with another node failed."""


class NotSent(TransportError):
    """The request wasn't sent. It certainly had no effect."""


class OutcomeUnknown(TransportError):
    """The request was sent, but no response came. It may have taken effect, or may still do so."""


class PeerUnreachable(NotSent):
    """There is no connection to the node at the moment."""


class PortClosed(PeerUnreachable):
    """The machine answered that nothing listens at the address."""


class ConnectTimedOut(PeerUnreachable):
    """The connection was neither accepted nor refused in time."""


class TooMuchOutstanding(NotSent):
    """Too many requests or bytes are already waiting for the node."""


class RequestTooLarge(NotSent):
    """The request is too large for its connection."""


class ConnectionLost(OutcomeUnknown):
    """The connection was closed before the response came."""


class ResponseTimedOut(OutcomeUnknown):
    """The request timed out."""


class HelloRefused(TransportError):
    """A node refused the hello. The message says why, and what to do."""

    code: ClassVar[HelloError] = HelloError.UNKNOWN

    def __init__(self, message: str) -> None:
        """``message`` may contain text from an untrusted peer, so it is reduced to one printable line."""
        short = message[:MAX_MESSAGE_CHARACTERS]
        super().__init__("".join(character if character.isprintable() else "?" for character in short))


class OtherCluster(HelloRefused):
    """The two nodes belong to different clusters."""

    code = HelloError.OTHER_CLUSTER


class ShunnedCluster(OtherCluster):
    """The other node belongs to the one cluster that this node must not join. Only the dialer raises this."""


class NotJoined(OtherCluster):
    """The other node isn't in a cluster yet. The error clears once it has joined."""

    code = HelloError.NOT_JOINED


class WrongSecret(HelloRefused):
    """The nodes have different values of ``cluster.secret``."""

    code = HelloError.WRONG_SECRET


class SecretNeeded(HelloRefused):
    """Only one of the nodes has a ``cluster.secret``, or the node needs one to listen."""

    code = HelloError.SECRET_NEEDED


class NoCommonVersion(HelloRefused):
    """The nodes have no protocol version in common."""

    code = HelloError.VERSIONS_DO_NOT_MEET


class OtherNode(HelloRefused):
    """A different node listens at the address."""

    code = HelloError.OTHER_NODE


class IdTaken(HelloRefused):
    """Another live node has the same id."""

    code = HelloError.ID_TAKEN


class StaleIncarnation(HelloRefused):
    """The same node has restarted in the meantime."""

    code = HelloError.STALE_INCARNATION


class TooManyJoining(HelloRefused):
    """Too many nodes are joining at the same time. A retry may succeed."""

    code = HelloError.TOO_MANY


class InvalidHello(HelloRefused):
    """The hello has invalid fields."""

    code = HelloError.INVALID


_BY_CODE = {
    cls.code: cls
    for cls in (
        OtherCluster,
        NotJoined,
        WrongSecret,
        SecretNeeded,
        NoCommonVersion,
        OtherNode,
        IdTaken,
        StaleIncarnation,
        TooManyJoining,
        InvalidHello,
    )
}


def hello_refused(code: int, message: str | None) -> HelloRefused:
    """The exception for an error code from a peer."""
    known = HelloError(code)
    return _BY_CODE.get(known, HelloRefused)(message or known.name)
