"""A snapshot is written and read in small pieces, and any damage is noticed."""

from itertools import chain

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.nodes.restores import decoded_snapshot, encoded_snapshot

from walrusmq.broker.object_store.lineage import Description
from walrusmq.broker.object_store.objects import CorruptObject
from walrusmq.broker.object_store.snapshot_objects import SnapshotDecoder, encode_snapshot
from walrusmq.runtime.timing.time_slicer import run_to_end

KEYS = st.lists(st.lists(st.text("ab/-", min_size=1), max_size=3), max_size=4)


@given(KEYS, st.binary(), st.sampled_from([None, Description("w", "", "", [], {"a": "b"})]), st.integers(23, 60))
def test_a_snapshot_can_be_read_in_pieces_of_any_size(keys, image, description, piece_bytes):
    size_bytes, pieces = run_to_end(encode_snapshot(lambda: keys, image, description))
    data, found = b"".join(pieces), []
    for decoder in (SnapshotDecoder("", found.extend), SnapshotDecoder("")):
        for at in range(0, size_bytes, piece_bytes):
            run_to_end(decoder.feed(data[at : at + piece_bytes]))
        assert decoder.end().description == description
    assert (len(data), decoder.end().image(), found) == (size_bytes, image, list(chain(*keys)))


def test_each_damaged_byte_and_each_cut_is_noticed():
    data = encoded_snapshot(["a", "b"], b"image")
    for at in range(len(data)):
        for damaged in (data[:at], data[:at] + bytes([data[at] ^ 64]) + data[at + 1 :]):
            with pytest.raises(CorruptObject):
                decoded_snapshot(damaged)
