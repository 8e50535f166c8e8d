"""Where ``consume --until`` stops, and which records it keeps."""

from datetime import UTC, datetime

import pytest

from walrusmq.cli.consume.time_window import LOOK_AHEAD_OFFSETS, TimeWindow
from walrusmq.client import Record, TopicPartition

WHERE = TopicPartition("t", 0)


def window_with(end, since_s=1):
    """From second 1 up to second 2. Offset 5 is the first that is too new."""
    window = TimeWindow(since_s and datetime.fromtimestamp(since_s, UTC), datetime.fromtimestamp(2, UTC))
    window.begin(WHERE, first_too_new=5, end=end)
    return window


def record_at(offset, time_ms):
    return Record("t", 0, offset, time_ms, None, b"")


def test_a_record_is_judged_by_its_time_or_else_by_its_place():
    records = [record_at(*each) for each in enumerate([0, 999, 1000, 1999, -1, -1, 2000, 1500, 0])]
    assert [record.offset for record in window_with(9).pick(records)] == [2, 3, 4, 7]
    assert [record.offset for record in window_with(9, since_s=None).pick(records)] == [0, 1, 2, 3, 4, 7, 8]


@pytest.mark.parametrize(("offset", "time_ms", "is_late"), [(6, 1999, True), (6, 2000, False), (4, 1999, False)])
def test_only_a_latecomer_moves_the_stop_and_raises_doubt(offset, time_ms, is_late):
    window = window_with(10**6)
    window.follow(WHERE, [record_at(offset, time_ms), record_at(7, 9000)], position=8)

    assert window.stops[WHERE] == (8 if is_late else 5) + LOOK_AHEAD_OFFSETS
    assert window.doubtful == [WHERE] * is_late


def test_a_partition_is_read_to_its_end_at_most_and_that_leaves_no_doubt():
    window = window_with(9)
    assert window.stops[WHERE] == 9

    window.follow(WHERE, [record_at(6, 1500)], position=7)
    assert (window.stops[WHERE], window.doubtful) == (9, [])
