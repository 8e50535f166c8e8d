"""A snapshot's pieces come late, twice or from another leader, and the result is still one leader's bytes."""

from dataclasses import replace

import pytest

from walrusmq.consensus.raft.config import MAX_SNAPSHOT_BYTES
from walrusmq.consensus.raft.incoming_snapshot import IncomingSnapshot
from walrusmq.consensus.raft.types import Snapshot, SnapshotPiece

DATA = bytes(range(50))
FIRST = SnapshotPiece(
    sender=1, to=2, term=3, last_index=40, last_term=2, configuration=b"c", offset=0, size=50, data=b"", round=0
)


def test_only_the_next_piece_counts(chance):
    incoming = IncomingSnapshot.of(FIRST)
    while (offset := incoming.size) < len(DATA):
        start = max(0, offset + chance.randint(-1, 1))
        piece = replace(FIRST, offset=start, data=(DATA + b"beyond")[start : start + chance.randint(1, 4)])
        fits = start == offset and start + len(piece.data) <= len(DATA)

        is_complete = incoming.add(piece)
        assert incoming.size == offset + fits * len(piece.data)
        assert is_complete == (incoming.size == len(DATA))

    assert incoming.snapshot() == Snapshot(40, 2, DATA, b"c")


@pytest.mark.parametrize("field", ["sender", "term", "last_index", "size", "offset"])
def test_a_piece_belongs_to_one_leaders_snapshot(field):
    assert IncomingSnapshot.of(FIRST).is_of(replace(FIRST, **{field: 9})) == (field == "offset")


def test_the_size_is_limited():
    assert [IncomingSnapshot.of(replace(FIRST, size=MAX_SNAPSHOT_BYTES + more)) is None for more in (0, 1)] == [
        False,
        True,
    ]
