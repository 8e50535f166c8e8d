"""Which records ``consume --until`` keeps."""

from datetime import UTC, datetime

from walrusmq.cli.consume.time_window import TimeWindow
from walrusmq.client import Record, TopicPartition

WHERE = TopicPartition("t", 0)


def window_with(since_s=1):
    """From second 1 up to second 2. Offset 5 is the first that is too new."""
    window = TimeWindow(since_s and datetime.fromtimestamp(since_s, UTC), datetime.fromtimestamp(2, UTC))
    window.first_too_new[WHERE] = 5
    return window


def record_at(offset, time_ms):
    return Record("t", 0, offset, time_ms, None, b"")


def test_a_record_is_judged_by_its_time_or_else_by_its_place():
    records = [record_at(*each) for each in enumerate([0, 999, 1000, 1999, -1, -1, 2000, 1500, 0])]
    assert [record.offset for record in window_with().pick(records)] == [2, 3, 4, 7]
    assert [record.offset for record in window_with(since_s=None).pick(records)] == [0, 1, 2, 3, 4, 7, 8]
