"""Tells a full link from a dead one, by a connection's byte counts. It has no I/O and no clock."""

from math import inf

MIN_BACKLOG_BYTES = 1 << 13
"""Less than this may just be on its way. Its arrival proves nothing, since a frozen peer's kernel still takes bytes."""


class TransferWatch:
    """Notices that a connection works off a backlog, in either direction. Requests then wait for the link."""

    __slots__ = ("_delivered_bytes", "_received_bytes", "_written_bytes", "advanced_ms")

    def __init__(self) -> None:
        self.advanced_ms = -inf
        """When a backlog last advanced."""
        self._written_bytes = 0
        self._delivered_bytes = 0
        self._received_bytes = 0

    def check(
        self, now_ms: float, *, written_bytes: int, undelivered_bytes: int, received_bytes: int, is_mid_frame: bool
    ) -> bool:
        """Returns whether a backlog has advanced since the last check, and isn't finished."""
        delivered_bytes = written_bytes - undelivered_bytes
        has_backlog = self._written_bytes - delivered_bytes >= MIN_BACKLOG_BYTES
        is_sending = has_backlog and delivered_bytes > self._delivered_bytes
        is_receiving = is_mid_frame and received_bytes > self._received_bytes

        self._written_bytes = written_bytes
        self._delivered_bytes = delivered_bytes
        self._received_bytes = received_bytes

        if is_sending or is_receiving:
            self.advanced_ms = now_ms
        return is_sending or is_receiving
