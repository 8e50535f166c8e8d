"""How long the records of an open segment have waited for the object store. No I/O.

A record waits twice: for the upload of a tail, and then for a snapshot that names the tail. Times are monotonic
seconds, so a wrong clock delays nothing.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from walrusmq.broker.metadata.tails import Tail


class UploadLag:
    """Follows one open segment, through periodic calls of `update`."""

    __slots__ = ("_asked_s", "_recorded_at", "_unnamed", "fresh_s", "segment_id")

    def __init__(self, segment_id: int) -> None:
        self.segment_id = segment_id
        self.fresh_s: float | None = None
        """When the oldest record that is in no tail was written."""
        self._asked_s: float | None = None
        """When the next tail was asked for. It will have all earlier records."""
        self._recorded_at = 0
        self._unnamed: list[tuple[int, float]] = []
        """For each tail that no snapshot names yet: its index in the metadata log, and its oldest record's time."""

    @property
    def oldest_s(self) -> float | None:
        """When the oldest record that a restore would lose was written."""
        return self._unnamed[0][1] if self._unnamed else self.fresh_s

    def asked(self, now_s: float) -> None:
        if self._asked_s is None:
            self._asked_s = now_s

    def update(self, position: int, tails: Sequence[Tail], snapshot_index: int, since_s: float) -> None:
        """The log is acknowledged up to ``position``. What is new in it was written at ``since_s`` or later."""
        if tails and tails[-1].recorded_at > self._recorded_at:
            self._recorded_at = tails[-1].recorded_at
            self._unnamed.append((self._recorded_at, since_s if self.fresh_s is None else self.fresh_s))
            self.fresh_s = self._asked_s
            self._asked_s = None
        if position <= (tails[-1].end_position if tails else 0):
            self.fresh_s = self._asked_s = None
        elif self.fresh_s is None:
            self.fresh_s = since_s
        while self._unnamed and self._unnamed[0][0] <= snapshot_index:
            del self._unnamed[0]
