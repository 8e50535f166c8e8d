"""The limits of connections between nodes: sizes, counts and times.

A node has one connection to each peer for each `Purpose`. The *control* connection carries Raft's messages and small
requests. Each connection begins with a handshake, the *hello*, and is *unproven* until that has ended.
"""

from dataclasses import dataclass

from walrusmq.protocol.frames import LARGEST_FRAME_BYTES
from walrusmq.protocol.messages.internal import Purpose

MIB = 1 << 20
CONTROL_FRAME_BYTES = 4 * MIB
"""An entry of the metadata log is 1 MiB at the most, and several messages share a frame."""
JOIN_FRAME_BYTES = 1 << 16
UNPROVEN_FRAME_BYTES = 1 << 12
"""The limit before a node is authenticated. A hello has a few hundred bytes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TransportLimits:
    """Limits on sizes and counts. Beyond a limit, requests are refused, and Raft messages are dropped."""

    unproven_frame_bytes: int = UNPROVEN_FRAME_BYTES
    control_frame_bytes: int = CONTROL_FRAME_BYTES
    #: For all connections that carry record batches. A receiver's buffer grows only as the bytes arrive.
    batches_frame_bytes: int = LARGEST_FRAME_BYTES
    join_frame_bytes: int = JOIN_FRAME_BYTES
    #: All accepted connections. Each node may have one for each purpose.
    connections: int = 1024
    #: Accepted connections that haven't finished their hello. At the limit, a new one replaces the oldest.
    unproven_connections: int = 64
    #: Accepted connections of nodes that want to join.
    join_connections: int = 16
    #: Requests in progress per connection. Beyond this, a control connection gets errors, since Raft messages must not
    #: wait for commands. Other connections aren't read until some requests are answered.
    requests_in_work: int = 256
    #: Requests on one connection that this node waits for, besides batches of Raft's messages.
    outstanding_requests: int = 1024
    #: The same two limits for urgent requests, which are counted separately.
    urgent_requests: int = 64
    #: Unsent bytes per connection. Further requests are refused. A larger request travels alone.
    unsent_bytes: int = 64 * MIB
    #: Raft messages that wait for one connection.
    queued_messages: int = 4096
    queued_bytes: int = 32 * MIB
    #: Frames of Raft's messages that may be unacknowledged on one connection; more wait in the queue.
    unacknowledged_batches: int = 64

    def frame_bytes(self, purpose: Purpose) -> int:
        """The largest frame on a connection of this purpose, once its hello is done."""
        match purpose:
            case Purpose.CONTROL:
                return self.control_frame_bytes
            case Purpose.REPLICATION | Purpose.STREAM | Purpose.BULK:
                return self.batches_frame_bytes
            case Purpose.JOIN:
                return self.join_frame_bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class TransportTimes:
    """Durations in milliseconds."""

    connect_ms: int = 1_000
    #: For a connection that tests whether a node is gone. On Windows, a closed port takes 2 s to refuse.
    probe_ms: int = 2_500
    #: From the connection to the end of the hello.
    handshake_ms: int = 3_000
    # A connection is dead if it is silent this long while a response is due. The control connection's limit is below
    # the longest election timeout. Connections with large frames get more time.
    control_silence_ms: int = 1_000
    replication_silence_ms: int = 2_000
    bulk_silence_ms: int = 10_000
    # An idle connection is pinged after this time. While all peers are connected, this applies only to control
    # connections, and the other connections are pinged less often.
    idle_ping_ms: int = 1_000
    #: How often all of this is checked while a response is late. See `idle_check_ms` for other times.
    check_ms: int = 50
    #: An accepted connection is closed after being silent this long. The other side pings more often.
    accepted_idle_ms: int = 10_000
    reconnect_min_ms: int = 50
    reconnect_max_ms: int = 2_000
    #: A new process is refused if another process with the same node id was heard from within this time. This is longer
    #: than the ping interval. A restart isn't delayed, because a killed process's connections close at once.
    id_taken_ms: int = 2_500

    def __post_init__(self) -> None:
        assert self.idle_ping_ms < self.id_taken_ms, "a live node must be heard in time"
        assert self.idle_ping_ms < self.accepted_idle_ms, "a live node must be heard in time"

    @property
    def idle_check_ms(self) -> float:
        """How often connections are checked while no response is late."""
        return max(self.check_ms, self.idle_ping_ms / 4)

    def silence_ms(self, purpose: Purpose) -> int:
        """How long a connection may be silent while a response is due."""
        match purpose:
            case Purpose.CONTROL | Purpose.JOIN:
                return self.control_silence_ms
            case Purpose.REPLICATION:
                return self.replication_silence_ms
            case Purpose.BULK | Purpose.STREAM:
                return self.bulk_silence_ms
