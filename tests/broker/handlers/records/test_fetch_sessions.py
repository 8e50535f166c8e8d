import pytest
from support.metadata.subscriptions import subscription_of, wanted

from walrusmq.broker.handlers.records.fetch_sessions import EVICT_AFTER_S, MAX_EPOCH, FetchSessions
from walrusmq.protocol.errors import FetchSessionIdNotFound, InvalidFetchSessionEpoch
from walrusmq.runtime.timing.time_slicer import run_to_end


def test_an_incremental_request_changes_adds_and_forgets() -> None:
    sessions = FetchSessions(10)
    session = sessions.create(subscription_of(wanted(0), wanted(1)), False, 0.0)
    assert session is not None
    run_to_end(sessions.advance(session.id, 1, [wanted(0, offset=7), wanted(5)], [("t", 1)], False, 1.0))
    assert list(session.subscription.partitions) == [("t", 0), ("t", 5)]
    assert session.subscription.partitions["t", 0].fetch_offset == 7


def test_the_last_reported_high_watermark_survives_an_offset_change() -> None:
    sessions = FetchSessions(10)
    session = sessions.create(subscription_of(wanted(0)), False, 0.0)
    assert session is not None
    session.subscription.partitions["t", 0].sent_high_watermark = 42
    run_to_end(sessions.advance(session.id, 1, [wanted(0, offset=7)], [], False, 1.0))
    assert session.subscription.partitions["t", 0].sent_high_watermark == 42


def test_each_epoch_is_used_once_and_wraps_to_one() -> None:
    sessions = FetchSessions(10)
    session = sessions.create(subscription_of(wanted(0)), False, 0.0)
    assert session is not None
    run_to_end(sessions.advance(session.id, 1, [], [], False, 0.0))
    with pytest.raises(InvalidFetchSessionEpoch):
        run_to_end(sessions.advance(session.id, 1, [], [], False, 0.0))
    session.next_epoch = MAX_EPOCH
    run_to_end(sessions.advance(session.id, MAX_EPOCH, [], [], False, 0.0))
    assert session.next_epoch == 1


def test_the_client_with_the_most_sessions_is_evicted_first() -> None:
    sessions = FetchSessions(6)
    greedy = [sessions.create(subscription_of(wanted(0)), False, 0.0, "greedy") for _ in range(6)]
    assert sessions.create(subscription_of(wanted(0)), False, 1.0, "greedy") is None
    others = [sessions.create(subscription_of(wanted(0)), False, 1.0, "other") for _ in range(6)]
    assert [session is not None for session in others] == [True, True, True, False, False, False]
    assert greedy[0] is not None
    with pytest.raises(FetchSessionIdNotFound):
        run_to_end(sessions.advance(greedy[0].id, 1, [], [], False, 1.0))
    assert len(sessions) == 6


def test_a_full_cache_creates_no_session_until_one_has_been_idle_long_enough() -> None:
    sessions = FetchSessions(1)
    first = sessions.create(subscription_of(wanted(0)), False, 0.0)
    assert first is not None
    assert sessions.create(subscription_of(wanted(1)), False, EVICT_AFTER_S - 1) is None
    assert sessions.create(subscription_of(wanted(1)), False, EVICT_AFTER_S + 1) is not None
    assert len(sessions) == 1


def test_partitions_in_all_sessions_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("walrusmq.broker.handlers.records.fetch_sessions.MAX_CACHED_PARTITIONS", 3)
    sessions = FetchSessions(10)
    assert sessions.create(subscription_of(wanted(0), wanted(1)), False, 0.0) is not None
    assert sessions.create(subscription_of(wanted(0), wanted(1)), False, 1.0) is None
    assert sessions.create(subscription_of(wanted(0)), False, 1.0) is not None


def test_abandoned_sessions_do_not_pile_up() -> None:
    sessions = FetchSessions(1000)
    living, *_ = [sessions.create(subscription_of(wanted(0)), False, 0.0) for _ in range(10)]
    for epoch in range(1, 20):
        now_s = epoch * (EVICT_AFTER_S + 1)
        run_to_end(sessions.advance(living.id, epoch, [], [], False, now_s))
        assert sessions.create(subscription_of(wanted(0)), False, now_s) is not None
    assert len(sessions) == 2
