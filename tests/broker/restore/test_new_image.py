"""Where a restored chain ends, and which transactions are open there."""

import pytest

from walrusmq.broker.metadata.image import PartitionImage
from walrusmq.broker.restore.new_image import keep_stored
from walrusmq.segments.segment import Abort, OpenSegment, OpenTransaction, SealedSegment


def segment(number, key="key", aborts=(), size_bytes=100):
    first = 10 * number
    return SealedSegment(number, 1, 0, first, first + 10, size_bytes, 0, first, (1,), 0, 0, len(aborts), aborts, key)


def cut(sealed, transactions=(), log_start_offset=0):
    opened = OpenSegment(9, 1, 0, 90, (1,), transactions=transactions)
    partition = PartitionImage((1,), log_start_offset, sealed, opened, (1,))
    keep_stored(partition)
    return partition


@pytest.mark.parametrize(
    ("sealed", "log_start_offset", "ids", "end_offset"),
    [
        ([segment(0), segment(1)], 0, [0, 1], 90),
        ([segment(0), segment(1, ""), segment(2)], 0, [0, 2], 90),
        ([segment(0), segment(1, "", size_bytes=0), segment(2), segment(3, "")], 0, [0, 2], 30),
        ([segment(1, "")], 15, [], 15),
        ([], 95, [], 95),
    ],
)
def test_a_chain_ends_with_its_last_stored_segment(sealed, log_start_offset, ids, end_offset):
    partition = cut(sealed, log_start_offset=log_start_offset)
    assert ([each.id for each in partition.sealed], partition.open.first_offset) == (ids, end_offset)


def test_a_transaction_is_open_again_if_its_abort_is_lost():
    lost = [segment(1, "", (Abort(1, 5, 12),)), segment(2, "", aborts=(Abort(2, 3, 22), Abort(1, 14, 23)))]
    partition = cut([segment(0), *lost], (OpenTransaction(3, 0, 4), OpenTransaction(4, 0, 10)))
    assert [(each.producer_id, each.first_offset) for each in partition.open.transactions] == [(2, 3), (3, 4), (1, 5)]
