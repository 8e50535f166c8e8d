import pytest

from walrusmq.broker.handlers.records.fetch_sessions import (
    EVICT_AFTER_S,
    MAX_EPOCH,
    FetchSessions,
    PartitionKey,
    WantedPartition,
)
from walrusmq.protocol.errors import FetchSessionIdNotFound, InvalidFetchSessionEpoch


def wanted(index: int, offset: int = 0, topic: str = "t") -> WantedPartition:
    return WantedPartition(topic, index, offset, 1 << 20, -1, -1)


def named(*partitions: WantedPartition) -> dict[PartitionKey, WantedPartition]:
    return {(each.topic, each.index): each for each in partitions}


def test_an_incremental_request_changes_adds_and_forgets() -> None:
    sessions = FetchSessions(10)
    session = sessions.create(named(wanted(0), wanted(1)), False, 0.0)
    assert session is not None
    sessions.advance(session.id, 1, named(wanted(0, offset=7), wanted(5)), [("t", 1)], False, 1.0)
    assert list(session.partitions) == [("t", 0), ("t", 5)]
    assert session.partitions["t", 0].fetch_offset == 7


def test_the_last_reported_high_watermark_survives_an_offset_change() -> None:
    sessions = FetchSessions(10)
    session = sessions.create(named(wanted(0)), False, 0.0)
    assert session is not None
    session.partitions["t", 0].sent_high_watermark = 42
    sessions.advance(session.id, 1, named(wanted(0, offset=7)), [], False, 1.0)
    assert session.partitions["t", 0].sent_high_watermark == 42


def test_each_epoch_is_used_once_and_wraps_to_one() -> None:
    sessions = FetchSessions(10)
    session = sessions.create(named(wanted(0)), False, 0.0)
    assert session is not None
    sessions.advance(session.id, 1, named(), [], False, 0.0)
    with pytest.raises(InvalidFetchSessionEpoch):
        sessions.advance(session.id, 1, named(), [], False, 0.0)
    session.next_epoch = MAX_EPOCH
    sessions.advance(session.id, MAX_EPOCH, named(), [], False, 0.0)
    assert session.next_epoch == 1


def test_the_client_with_the_most_sessions_is_evicted_first() -> None:
    sessions = FetchSessions(6)
    greedy = [sessions.create(named(wanted(0)), False, 0.0, "greedy") for _ in range(6)]
    assert sessions.create(named(wanted(0)), False, 1.0, "greedy") is None
    others = [sessions.create(named(wanted(0)), False, 1.0, "other") for _ in range(6)]
    assert [session is not None for session in others] == [True, True, True, False, False, False]
    assert greedy[0] is not None
    with pytest.raises(FetchSessionIdNotFound):
        sessions.advance(greedy[0].id, 1, named(), [], False, 1.0)
    assert len(sessions) == 6


def test_a_full_cache_creates_no_session_until_one_has_been_idle_long_enough() -> None:
    sessions = FetchSessions(1)
    first = sessions.create(named(wanted(0)), False, 0.0)
    assert first is not None
    assert sessions.create(named(wanted(1)), False, EVICT_AFTER_S - 1) is None
    assert sessions.create(named(wanted(1)), False, EVICT_AFTER_S + 1) is not None
    assert len(sessions) == 1


def test_partitions_in_all_sessions_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("walrusmq.broker.handlers.records.fetch_sessions.MAX_CACHED_PARTITIONS", 3)
    sessions = FetchSessions(10)
    assert sessions.create(named(wanted(0), wanted(1)), False, 0.0) is not None
    assert sessions.create(named(wanted(0), wanted(1)), False, 1.0) is None
    assert sessions.create(named(wanted(0)), False, 1.0) is not None
