"""A coordinator's log in which a batch's length is damaged, so that the batch looks unfinished."""

import pytest
from support.segments.segment_stores import Image, a_partition, a_store, append

from walrusmq.broker.coordination.state_log import _batches
from walrusmq.protocol.errors import CorruptMessage
from walrusmq.protocol.records.batch import Record, encode_batch


async def test_a_piece_without_a_whole_batch_is_damaged_and_not_read_again_for_ever(tmp_path):
    store = a_store(tmp_path)
    partition = a_partition(store, Image())
    append(partition, "value")
    batch = bytearray(encode_batch([Record(0, 1, b"key", b"value")]))
    assert len(list(_batches(partition, 0, bytes(batch)))) == 1
    batch[8] = 0x3C
    with pytest.raises(CorruptMessage, match="no whole batch"):
        list(_batches(partition, 0, bytes(batch)))
    await store.stop()
