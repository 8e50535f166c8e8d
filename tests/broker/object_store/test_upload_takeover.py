"""A holder waits for those before it, as long as they get on."""

from walrusmq.broker.object_store.upload_takeover import SLOW_BYTES_PER_S, TAKEOVER_DELAY_S, Rank, UploadTakeover
from walrusmq.runtime.timing.time_slicer import run_to_end

SECOND, THIRD, LARGE = Rank((1,), 0), Rank((1, 2), 0), Rank((1,), 1000 * SLOW_BYTES_PER_S)


def watching(ranks):
    stand_ins = UploadTakeover()
    for name, rank in ranks.items():
        stand_ins.watch(name, rank, 0)
    return lambda patiences: run_to_end(stand_ins.overdue(ranks.get, patiences * TAKEOVER_DELAY_S))


def test_later_holders_and_larger_segments_wait_longer():
    overdue = watching({"a": SECOND, "b": THIRD, "c": LARGE})
    assert [overdue(at) for at in (0.9, 1, 2, 99)] == [[], ["a"], ["a", "b"], ["a", "b", "c"]]


def test_a_backlog_that_moves_is_left_alone_but_a_segment_that_was_passed_over_is_not():
    ranks = {"passed over": SECOND, "stored": SECOND, "behind it": SECOND, "with other holders": Rank((4,), 0)}
    overdue = watching(ranks)
    del ranks["stored"]
    assert overdue(1) == ["passed over", "with other holders"]
    assert "behind it" in overdue(2)
