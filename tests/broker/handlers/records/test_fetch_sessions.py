from contextlib import nullcontext

import pytest
from support.metadata.subscriptions import subscription_of, wanted

from walrusmq.broker.handlers.records import fetch_sessions
from walrusmq.broker.handlers.records.fetch_sessions import EVICT_AFTER_S, MAX_EPOCH, FetchSessions, KeptSubscriptions
from walrusmq.protocol.errors import FetchSessionIdNotFound, FetchSessionTopicIdError, InvalidFetchSessionEpoch
from walrusmq.protocol.messages.fetch import EpochEndOffset, PartitionData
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


def of_size(count):
    return subscription_of(*map(wanted, range(count)))


@pytest.mark.parametrize(
    ("change", "error", "is_closed"),
    [
        ({"principal": "User:other"}, FetchSessionIdNotFound, False),
        ({"uses_topic_ids": True}, FetchSessionTopicIdError, False),
        ({"changed": [wanted(1), wanted(2)]}, None, False),
        ({"changed": [wanted(1), wanted(2), wanted(3)]}, FetchSessionIdNotFound, True),
        ({"changed": [wanted(0, topic="x" * 1000)]}, FetchSessionIdNotFound, True),
        ({"forgotten": [("t", 0)]}, None, True),
    ],
    ids=["another user", "ids", "at the limit", "too large", "an illegal name", "empty"],
)
def test_a_session_outlasts_a_strangers_mistake_but_not_growing_too_large_or_empty(
    monkeypatch, change, error, is_closed
):
    monkeypatch.setattr(fetch_sessions, "MAX_CACHED_PARTITIONS", 3)
    sessions = FetchSessions(10)
    session = sessions.create(of_size(1), False, 0.0, "host", "User:ada")
    usual = {"changed": [], "forgotten": [], "uses_topic_ids": False, "now_s": 0.0, "principal": "User:ada"}

    with pytest.raises(error) if error else nullcontext():
        assert run_to_end(sessions.advance(session.id, 1, **usual | change)) is (None if is_closed else session)

    assert (sessions.belongs_to(session.id, "User:ada"), sessions.belongs_to(session.id, "")) == (not is_closed, False)
    assert (sessions.create(of_size(3), False, 0.0, "host") is not None) == is_closed


def test_two_requests_at_once_end_their_session():
    sessions = FetchSessions(10)
    session = sessions.create(of_size(1), False, 0.0)
    slow = sessions.advance(session.id, 1, [wanted(1), wanted(2)], [], False, 0.0)
    next(slow)

    with pytest.raises(FetchSessionIdNotFound, match="still in use"):
        run_to_end(sessions.advance(session.id, 1, [], [], False, 0.0))
    with pytest.raises(FetchSessionIdNotFound, match="closed meanwhile"):
        run_to_end(slow)
    assert len(sessions) == 0


@pytest.mark.parametrize(("idle_s", "size", "left"), [(-1, 1, 5), (0, 1, 3), (0, 5, 1)])
def test_a_new_session_evicts_two_idle_ones_or_as_many_as_it_needs(monkeypatch, idle_s, size, left):
    monkeypatch.setattr(fetch_sessions, "MAX_CACHED_PARTITIONS", 6)
    sessions = FetchSessions(10)
    old = [sessions.create(of_size(1), False, 1000.0) for _ in range(5)]

    assert sessions.create(of_size(size), False, 1000.0 + EVICT_AFTER_S + idle_s) is not None

    assert [session for session in old if sessions.find(session.id)] == old[-left:]


@pytest.mark.parametrize(("max_sessions", "size", "fits"), [(0, 1, False), (1, 3, True), (1, 4, False)])
def test_an_empty_cache_has_its_limits_too(monkeypatch, max_sessions, size, fits):
    monkeypatch.setattr(fetch_sessions, "MAX_CACHED_PARTITIONS", 3)

    assert (FetchSessions(max_sessions).create(of_size(size), False, 0.0) is not None) == fits


@pytest.mark.parametrize(("size", "evicts"), [(2, True), (3, False)])
def test_a_session_is_evicted_only_for_a_client_that_would_hold_less(size, evicts):
    sessions = FetchSessions(2)
    small, large = sessions.create(of_size(1), False, 0.0, "small"), sessions.create(of_size(3), False, 0.0, "large")

    new = sessions.create(of_size(size), False, 0.0, "new")

    assert (sessions.find(small.id), sessions.find(large.id) is None, new is not None) == (small, evicts, evicts)


@pytest.mark.parametrize(
    ("fields", "is_full", "reports"),
    [
        ({}, False, [False, False]),
        ({}, True, [True, False]),
        ({"high_watermark": 6}, False, [True, True]),
        ({"log_start_offset": 1}, False, [True, True]),
        ({"error_code": 1}, False, [True, True]),
        ({"records": b"batch"}, False, [True, False]),
        ({"records": b"batch"}, True, [True, False]),
        ({"diverging_epoch": EpochEndOffset(epoch=0)}, False, [True, False]),
        ({"preferred_read_replica": 0}, False, [True, False]),
    ],
)
def test_a_session_reports_only_news_and_serves_a_partition_with_records_last_next_time(fields, is_full, reports):
    """Each result is followed by the state that the client knew before."""
    session = FetchSessions(1).create(of_size(2), False, 0.0)
    first, second = session.subscription.in_order()
    known = {"high_watermark": 5, "log_start_offset": 0}
    session.must_report(first, PartitionData(**known), True)

    found = [session.must_report(first, PartitionData(**known | fields), is_full)]
    found.append(session.must_report(first, PartitionData(**known), False))

    assert found == reports
    assert session.subscription.in_order()[0] is (second if "records" in fields and not is_full else first)


def test_kept_subscriptions_are_limited_by_their_partitions_and_the_oldest_go_first(monkeypatch):
    monkeypatch.setattr(fetch_sessions, "MAX_KEPT_PARTITIONS", 4)
    kept, counts = KeptSubscriptions(), []

    for connection_id, size in [(1, 4), (1, 1), (2, 1), (3, 2), (4, 0), (5, 5), (6, 2)]:
        kept.keep(connection_id, of_size(size))
        counts.append(len(kept))
    kept.keep(7, subscription_of(wanted(0, topic="x" * 1000)))

    assert counts == [1, 1, 2, 3, 3, 3, 2]
    assert [connection_id for connection_id in range(8) if kept.pop(connection_id)] == [3, 6]
