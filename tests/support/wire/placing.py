"""Builds placed batches, which name their own offsets."""

from collections.abc import Sequence

from walrusmq.protocol.records.batch import Producer, Record, encode_batch
from walrusmq.protocol.records.compression import Codec
from walrusmq.protocol.records.header import PLACED

TIME_MS = 1_700_000_000_000


def placed_batch(records: Sequence[Record], first: int, end: int, codec: Codec = Codec.NONE) -> bytes:
    """A batch for the offsets from ``first`` to ``end``, as a Produce request has it."""
    batch = encode_batch(
        records, codec=codec, producer=Producer(-1, -1, PLACED), base_offset=first, last_offset=end - 1
    )
    return (~first).to_bytes(8, signed=True) + batch[8:]


def placed(first: int, end: int, *offsets: int, codec: Codec = Codec.NONE) -> bytes:
    """Like `placed_batch`. Each record's value is its offset, and it is dated that many ms after `TIME_MS`."""
    records = [Record(offset, TIME_MS + offset, b"%d" % (offset % 3), b"%d" % offset) for offset in offsets]
    return placed_batch(records, first, end, codec)
