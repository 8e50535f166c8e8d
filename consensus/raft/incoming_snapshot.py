"""A snapshot on its way to this node, piece by piece."""

from walrusmq.consensus.raft.config import MAX_SNAPSHOT_BYTES
from walrusmq.consensus.raft.types import Snapshot, SnapshotPiece


class IncomingSnapshot:
    """A snapshot that is being received. Pieces must come in order. Others are ignored."""

    __slots__ = ("_configuration", "_data", "_last_index", "_last_term", "_source", "_total")

    def __init__(self, piece: SnapshotPiece) -> None:
        self._source = piece.sender, piece.term
        self._last_index = piece.last_index
        self._last_term = piece.last_term
        self._configuration = piece.configuration
        self._total = piece.size
        self._data = bytearray()

    @classmethod
    def of(cls, piece: SnapshotPiece) -> IncomingSnapshot | None:
        """Begin to receive a snapshot. None if it is too large."""
        return cls(piece) if piece.size <= MAX_SNAPSHOT_BYTES else None

    @property
    def size(self) -> int:
        """The bytes received so far. The next piece begins there."""
        return len(self._data)

    def is_of(self, piece: SnapshotPiece) -> bool:
        """Whether a piece belongs to this snapshot. Two leaders' snapshots may have different bytes."""
        known = (self._source, self._last_index, self._total)
        return known == ((piece.sender, piece.term), piece.last_index, piece.size)

    def add(self, piece: SnapshotPiece) -> bool:
        """Add the piece if it is the next in order. Returns whether the snapshot is complete."""
        if piece.offset == len(self._data) and len(self._data) + len(piece.data) <= self._total:
            self._data += piece.data
        return len(self._data) == self._total

    def snapshot(self) -> Snapshot:
        """The complete snapshot."""
        return Snapshot(self._last_index, self._last_term, bytes(self._data), self._configuration)
