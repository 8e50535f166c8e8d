"""The epochs, partitions and limits of share sessions, without a node."""

import weakref

import pytest

from walrusmq.broker.metadata.config_changes import MAX_GROUP_ID_LENGTH
from walrusmq.broker.shares.sessions import CLOSING_EPOCH, MAX_EPOCH, MAX_MEMBER_ID_LENGTH, OPENING_EPOCH, Sessions
from walrusmq.protocol.errors import (
    InvalidRequest,
    InvalidShareSessionEpoch,
    ShareSessionLimitReached,
    ShareSessionNotFound,
)

A, B, C, D = ((b"topic", index) for index in range(4))


@pytest.fixture
def sessions(monkeypatch):
    """Room for two sessions, with two partitions each, and three in all."""
    monkeypatch.setattr("walrusmq.broker.shares.sessions.MAX_PARTITIONS_PER_SESSION", 2)
    monkeypatch.setattr("walrusmq.broker.shares.sessions.MAX_PARTITIONS", 3)
    return Sessions(lambda: 2, list)


def fill(sessions, session):
    """Add partitions until one is refused, and return how many the session has."""
    with pytest.raises(ShareSessionLimitReached):  # noqa: PT012
        for key in (A, B, C, D):
            sessions.add(session, key)
    return len(session.partitions)


def test_each_request_needs_the_next_epoch(sessions):
    with pytest.raises(ShareSessionNotFound):
        sessions.advance("g", "m", 1)

    session = sessions.open("g", "m", "connection")
    assert not session.had_errors
    assert sessions.advance("g", "m", 1) is session
    for wrong in (OPENING_EPOCH, 1, 3):
        with pytest.raises(InvalidShareSessionEpoch):
            sessions.advance("g", "m", wrong)

    assert sessions.advance("g", "m", 2) is session
    assert sessions.advance("g", "m", CLOSING_EPOCH) is session


def test_the_last_epoch_is_followed_by_1(sessions):
    session = sessions.open("g", "m", "connection")
    session.epoch = MAX_EPOCH

    sessions.advance("g", "m", MAX_EPOCH)
    assert session.epoch == 1


def test_a_session_that_is_opened_again_starts_afresh_on_its_new_connection(sessions):
    session = sessions.open("g", "m", "old")
    sessions.add(session, A)
    sessions.advance("g", "m", 1)
    session.own.append("acquired")

    assert sessions.open("g", "m", "new") is session
    assert sessions.advance("g", "m", 1) is session
    assert (session.in_turn(), session.own) == ([], ["acquired"])
    assert (sessions.of_connection("old"), sessions.of_connection("new")) == ([], [session])


def test_closing_a_session_makes_room_for_another(sessions):
    first = sessions.open("g", "first", "connection")
    second = sessions.open("g", "second", "connection")
    with pytest.raises(ShareSessionLimitReached):
        sessions.open("g", "third", "connection")

    sessions.close(first)
    sessions.close(first)
    sessions.add(first, A)
    assert (sessions.find("g", "first"), first.in_turn()) == (None, [])

    third = sessions.open("g", "third", "connection")
    assert sessions.of_connection("connection") == [second, third]


def test_partitions_are_limited_for_each_session_and_for_all(sessions):
    first = sessions.open("g", "first", "connection")
    second = sessions.open("g", "second", "connection")
    assert (fill(sessions, first), fill(sessions, second)) == (2, 1)

    sessions.forget(first, D)
    assert fill(sessions, second) == 1

    sessions.forget(first, A)
    assert (fill(sessions, second), fill(sessions, first)) == (2, 1)

    sessions.close(second)
    third = sessions.open("g", "third", "connection")
    assert (fill(sessions, first), fill(sessions, third)) == (2, 1)


def test_partitions_take_turns_at_being_first(sessions):
    session = sessions.open("g", "m", "connection")
    sessions.add(session, A)
    sessions.add(session, B)

    assert [session.in_turn() for _ in range(3)] == [[A, B], [B, A], [A, B]]


def test_ids_are_neither_empty_nor_too_long(sessions):
    group = "g" * MAX_GROUP_ID_LENGTH
    member = "m" * MAX_MEMBER_ID_LENGTH
    for ids in ((None, member), ("", member), (group + "g", member), (group, None), (group, ""), (group, member + "m")):
        with pytest.raises(InvalidRequest):
            sessions.open(*ids, "connection")

    assert sessions.open(group, member, "connection") is sessions.find(group, member)


def test_a_member_id_has_a_session_in_each_group(sessions):
    one, other = (sessions.open(group, "m", "connection") for group in "gh")
    assert (sessions.advance("g", "m", 1), sessions.advance("h", "m", 1)) == (one, other)
    assert one is not other


def test_a_full_node_lets_a_member_open_its_session_again_and_frees_the_partitions(sessions):
    first = sessions.open("g", "first", "old")
    second = sessions.open("g", "second", "old")
    assert (fill(sessions, first), fill(sessions, second)) == (2, 1)

    sessions.open("g", "first", "new")
    assert fill(sessions, second) == 2

    sessions.close(first)
    assert (sessions.of_connection("old"), sessions.of_connection("new")) == ([second], [])


def test_a_partition_that_is_named_again_counts_once(sessions):
    session = sessions.open("g", "m", "connection")
    for key in (A, B, A, B, A):
        sessions.add(session, key)

    assert fill(sessions, sessions.open("g", "other", "connection")) == 1


def test_closing_an_ended_session_spares_its_successor(sessions):
    ended = sessions.open("g", "m", "connection")
    sessions.close(ended)
    successor = sessions.open("g", "m", "connection")

    sessions.close(ended)
    assert sessions.find("g", "m") is successor


def test_a_connection_without_sessions_is_let_go(sessions):
    class Connection:
        pass

    connection = Connection()
    is_kept = weakref.ref(connection)
    sessions.close(sessions.open("g", "m", connection))

    del connection
    assert is_kept() is None
