"""A cut has exactly the wanted records of its batch, or the batch is sent whole."""

import pytest

from walrusmq.broker.shares import batch_cuts
from walrusmq.broker.shares.batch_cuts import BatchCuts
from walrusmq.protocol.records.batch import Record, decode_batch, encode_batch
from walrusmq.protocol.records.compression import Codec
from walrusmq.protocol.records.header import HEADER_BYTES, parse_header, seal_checksum

RECORDS = [Record(1000 + 2 * at, 5 + at, b"key", b"%d" % at, (("h", b"v"),)) for at in range(200)]


def cut(cuts, batch, first, last, key="p"):
    return cuts.cut(key, parse_header(batch), lambda: batch, first, last)


@pytest.mark.parametrize("codec", [Codec.NONE, Codec.GZIP])
def test_any_range_of_a_compacted_batch_is_cut_exactly(codec, chance):
    cuts, batch = BatchCuts(), encode_batch(RECORDS, codec=codec, last_offset=1450)
    for _ in range(200):
        first = chance.randrange(1000, 1450)
        last = min(first + chance.randrange(20), 1450)
        found = cut(cuts, batch, first, last)
        assert (found and decode_batch(found).records) == ([it for it in RECORDS if first <= it.offset <= last] or None)


def test_one_fetch_looks_at_few_records_and_few_batches_are_kept(monkeypatch):
    monkeypatch.setattr(batch_cuts, "RECORDS_PER_FETCH", 80)
    monkeypatch.setattr(batch_cuts, "MAX_KEPT_BYTES", 30_000)
    cuts, batch = BatchCuts(), encode_batch(RECORDS)
    for key in range(10):
        assert [cut(cuts, batch, 1398, 1398, key) is None for _ in range(3)] == [True, True, False]
    assert 1 < len(cuts._kept) < 5


def test_a_malformed_batch_never_raises(chance):
    for _ in range(300):
        batch = bytearray(encode_batch(RECORDS[:70]))
        batch[chance.randrange(HEADER_BYTES, len(batch))] = chance.randrange(256)
        assert cut(BatchCuts(), bytes(batch), 1130, 1138) is None or batch == encode_batch(RECORDS[:70])
        seal_checksum(memoryview(batch))
        cut(BatchCuts(), bytes(batch), 1130, 1138)
