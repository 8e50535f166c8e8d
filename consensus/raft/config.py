"""The configuration and the limits of a Raft node."""

from dataclasses import dataclass

from walrusmq.consensus.raft.configuration import Configuration

MAX_SNAPSHOT_BYTES = 1 << 30
"""The largest snapshot. 20,000 partitions take a few MB."""
MAX_APPLIED_AT_ONCE = 500
"""The limit on committed entries in one Ready, so that applying them doesn't hold the event loop."""
IDLE_HEARTBEAT_S = 0.5
"""The pause between an idle group's heartbeats. It is well below that group's shortest election timeout, 0.9 s."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RaftConfig:
    """The settings of one Raft node. Its election timeout is random, from ``election_min_s`` to ``election_max_s``."""

    node_id: int
    founders: Configuration
    """The initial members, used until the log or a snapshot lists the members.

    A node that starts a new group lists only itself. A node that joins a group lists nobody.
    """
    heartbeat_s: float = 0.1
    idle_heartbeat_s: float = 0.0
    """The longer pause between heartbeats while the log doesn't grow and all members answer. 0 turns this off."""
    election_min_s: float = 0.6
    election_max_s: float = 1.2
    message_bytes: int = 1 << 20
    """The limit on bytes of entries in one message, unless a single entry is larger."""
    piece_bytes: int = 1 << 18
    """The limit on snapshot bytes in one message."""
    uncommitted_bytes: int = 64 << 20
    """The limit on uncommitted bytes that a leader accepts."""
    first_payload: bytes = b""
    """The payload that this node puts into the first entry of each term that it leads."""
