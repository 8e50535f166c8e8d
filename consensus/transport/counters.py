"""The counters of a node's transport."""

from collections import Counter
from dataclasses import dataclass, field


@dataclass(slots=True)
class TransportCounters:
    """The counts since the node started, for its metrics."""

    bytes_received: int = 0
    bytes_sent: int = 0
    raft_messages_sent: int = 0
    raft_messages_received: int = 0
    #: not_connected, queue_full or too_large
    raft_messages_dropped: Counter[str] = field(default_factory=Counter)
    #: Currently open connections.
    connections_dialed: int = 0
    connections_accepted: int = 0
    #: Ended connections to other nodes by reason: closed, silent or malformed.
    connections_lost: Counter[str] = field(default_factory=Counter)
    #: Accepted connections that were closed because of a limit or a bad request, by reason.
    connections_refused: Counter[str] = field(default_factory=Counter)
