"""A cut has exactly the wanted records of its batch, or the batch is sent whole."""

import pytest

from walrusmq.broker.shares import batch_cuts
from walrusmq.broker.shares.batch_cuts import BatchCuts
from walrusmq.protocol.records.batch import Record, decode_batch, encode_batch
from walrusmq.protocol.records.compression import Codec
from walrusmq.protocol.records.header import HEADER_BYTES, parse_header, seal_checksum
from walrusmq.protocol.records.record_bytes import pack, unpack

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


@pytest.mark.parametrize(
    ("count", "value_bytes", "wanted", "is_cut"),
    [
        (63, 1, 1, False),
        (64, 1, 1, True),
        (2, 2048, 1, True),
        (64, 1, 32, True),
        (64, 1, 33, False),
        (2, 1 << 20, 1, False),
    ],
)
def test_only_the_smaller_half_of_a_large_batch_is_cut_out(count, value_bytes, wanted, is_cut):
    batch = encode_batch([Record(offset, 5, None, bytes(value_bytes)) for offset in range(count)])
    assert (cut(BatchCuts(), batch, 0, wanted - 1) is not None) == is_cut


def test_the_offsets_of_a_sparse_batch_are_found_a_few_at_a_time(monkeypatch):
    monkeypatch.setattr(batch_cuts, "MAX_SPARSE_RECORDS", 3)
    offsets = [each.offset for each in RECORDS]
    batch = encode_batch(RECORDS, last_offset=1000 + len(RECORDS) + batch_cuts.MAX_UNUSED_OFFSETS)
    header, cuts = parse_header(batch), BatchCuts()
    assert batch_cuts.is_sparse(header)
    assert not batch_cuts.is_sparse(header._replace(record_count=len(RECORDS) + 1))

    for first in [*range(1000, 1010), *range(1390, 1402)]:
        following = [offset for offset in [*offsets, header.last_offset + 1] if offset >= first]
        assert cuts.find_offsets("p", header, lambda: batch, first) == following[:3]
    assert decode_batch(cut(cuts, batch, 1000, header.last_offset)).records == RECORDS


@pytest.mark.parametrize("offsets", [[0, 2, 1], [0, 1, 1], [0, 1, 900]])
def test_a_batch_with_records_out_of_order_is_read_once_and_sent_whole(offsets):
    header, _ = unpack(encode_batch(RECORDS))
    data = [unpack(encode_batch([Record(0, 5, None, b""), Record(offset or 1, 5, None, b"")]))[1] for offset in offsets]
    records = b"".join(bytes(each[7:] if offset else each[:7]) for offset, each in zip(offsets, data, strict=True))
    batch, cuts, reads = bytes(pack(header, records, Codec.NONE)), BatchCuts(), []

    for _ in range(2):
        assert cuts.cut("p", parse_header(batch), lambda: reads.append(1) or batch, 1000, 1005) is None
    assert reads == [1]


def test_a_malformed_batch_never_raises(chance):
    for _ in range(300):
        batch = bytearray(encode_batch(RECORDS[:70]))
        batch[chance.randrange(HEADER_BYTES, len(batch))] = chance.randrange(256)
        assert cut(BatchCuts(), bytes(batch), 1130, 1138) is None or batch == encode_batch(RECORDS[:70])
        seal_checksum(memoryview(batch))
        cut(BatchCuts(), bytes(batch), 1130, 1138)
