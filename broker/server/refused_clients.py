"""Remembers the clients that a node has lately refused, so that ``walrusmq doctor`` can name them."""

from collections.abc import Callable
from dataclasses import dataclass

from walrusmq.runtime.limits.bounded_dict import BoundedDict

MAX_CLIENTS = 100
"""Beyond this number, the client that was refused longest ago is forgotten."""
MAX_REASON_LENGTH = 500
REMEMBERED_S = 300.0
"""A client is forgotten this long after its last refusal."""
USUAL_ATTEMPTS = 3
"""A mistyped password or a stray probe isn't worth a warning. A client that can't get in keeps trying."""


@dataclass(slots=True)
class RefusedClient:
    """The refusals of one host for one reason."""

    host: str
    why: str
    """The reason, with advice if there is any."""
    attempts: int
    """It is reported from this many refusals on."""
    count: int = 0
    last_s: float = 0.0


class RefusedClients:
    """The recent refusals of all of a node's ports."""

    def __init__(self, monotonic: Callable[[], float]) -> None:
        self._monotonic = monotonic
        self._clients: BoundedDict[tuple[str, str], RefusedClient] = BoundedDict(MAX_CLIENTS)
        """By host and reason. The one that was refused longest ago comes first."""

    def add(self, host: str, why: str, *, attempts: int = USUAL_ATTEMPTS) -> None:
        """Count a refusal."""
        now_s = self._monotonic()
        key = host, why[:MAX_REASON_LENGTH]
        client = self._clients.pop(key, None)
        if client is None or now_s - client.last_s > REMEMBERED_S:
            client = RefusedClient(*key, attempts)

        client.count += 1
        client.last_s = now_s

        self._clients[key] = client

    def find_lasting(self) -> list[RefusedClient]:
        """The clients that seem unable to get in."""
        now_s = self._monotonic()
        recent = (client for client in self._clients.values() if now_s - client.last_s <= REMEMBERED_S)
        return [client for client in recent if client.count >= client.attempts]
