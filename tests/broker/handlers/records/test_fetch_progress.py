"""Detecting consumers that make no progress."""

from walrusmq.broker.handlers.records import fetch_progress
from walrusmq.broker.handlers.records.fetch_progress import FetchProgress

HERE = ("t", 0)


def test_a_consumer_that_keeps_fetching_the_same_offset_is_stuck() -> None:
    progress = FetchProgress()
    assert [progress.is_stuck(HERE, 5) for _ in range(5)] == [False, False, True, False, True]


def test_a_consumer_that_advances_or_rewinds_once_is_not_stuck() -> None:
    progress = FetchProgress()
    assert not any(progress.is_stuck(HERE, offset) for offset in [1, 2, 2, 3, 3, 2, 2, 4])


def test_the_number_of_watched_partitions_is_limited() -> None:
    progress = FetchProgress()
    for index in range(fetch_progress.MAX_WATCHED_PARTITIONS + 1):
        progress.is_stuck(("t", index), 0)
    assert [progress.is_stuck(HERE, 0) for _ in range(3)] == [False, False, True]
