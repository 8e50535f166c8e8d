"""What a leader commits, confirms and sends after single responses."""

from typing import Any

import pytest
from support.consensus.raft_driver import RaftDriver, members

from walrusmq.consensus.entry import Entry
from walrusmq.consensus.raft.configuration import (
    MAX_MEMBERS,
    AddLearner,
    PromoteLearners,
    RemoveMember,
)
from walrusmq.consensus.raft.errors import ChangeRefused, TooMuchUncommitted
from walrusmq.consensus.raft.progress import MAX_IN_FLIGHT_MESSAGES
from walrusmq.consensus.raft.types import (
    AppendResponse,
    Message,
    Role,
    Snapshot,
    SnapshotPiece,
    SnapshotResponse,
)


def leading(*entries: Entry, **settings: Any) -> RaftDriver:
    driver = RaftDriver(*entries, **settings)
    driver.elect()
    return driver


def sending_a_snapshot() -> RaftDriver:
    """A leader that has sent the first of three pieces to node 2."""
    driver = leading(snapshot=Snapshot(9, 1, b"abc"), piece_bytes=1)
    sent = driver.exchange(AppendResponse, 2, is_success=False, index=9)
    assert pieces_in(sent) == [b"a"]
    return driver


def pieces_in(messages: list[Message]) -> list[bytes]:
    return [each.data for each in messages if isinstance(each, SnapshotPiece)]


def idling() -> RaftDriver:
    """A leader whose group has become idle, a second after its first heartbeat."""
    driver = leading(idle_heartbeat_s=0.5)
    for _ in range(5):
        assert driver.node.idle_until_s is None
        driver.after(0.25)
        driver.acknowledge(1, 2, 3)
    assert driver.node.idle_until_s == 1.5
    return driver


def test_a_majority_commits_an_entry_of_an_earlier_term_only_with_one_of_this_term() -> None:
    driver = leading(Entry(1, 1, b"old"))

    driver.acknowledge(1, 2, 3)
    assert driver.node.commit == 0

    driver.acknowledge(2, 2)
    assert driver.node.commit == 2


def test_promoting_a_lagging_learner_does_not_lower_the_commit_index() -> None:
    driver = leading(founders=members(1, 2, 3, learners=(4,)))
    driver.node.propose(b"x")
    driver.acknowledge(1, 3, 4)
    driver.acknowledge(2, 2)

    driver.node.change_members(PromoteLearners((4,)))
    driver.flush()

    assert driver.node.commit == 2


def test_a_leader_that_removes_itself_leads_until_that_is_committed() -> None:
    driver = leading()
    driver.acknowledge(1, 2, 3)
    driver.node.propose(b"x")
    driver.node.change_members(RemoveMember(1))

    driver.acknowledge(2, 2, 3)
    assert driver.node.role is Role.LEADER

    driver.acknowledge(3, 2, 3)
    assert driver.node.role is Role.FOLLOWER


def test_half_of_the_voters_neither_commit_nor_confirm_a_read() -> None:
    driver = leading(founders=members(1, 2, 3, 4))
    driver.node.read_index(7)
    driver.flush()

    driver.acknowledge(1, 2)
    assert (driver.node.commit, driver.reads) == (0, [])

    driver.acknowledge(1, 3)
    assert (driver.node.commit, driver.reads) == (1, [(7, 1)])


@pytest.mark.parametrize(
    ("kind", "sender", "fields"),
    [
        (AppendResponse, 2, {"index": 2}),
        (AppendResponse, 2, {"index": 1, "round": 1}),
        (AppendResponse, 4, {"index": 1}),
        (SnapshotResponse, 4, {"last_index": 1, "is_done": True}),
    ],
)
def test_a_response_to_something_that_was_never_sent_is_ignored(
    kind: type, sender: int, fields: dict[str, Any]
) -> None:
    driver = leading()

    assert not driver.exchange(kind, sender, **fields)
    assert driver.node.commit == 0


def test_an_entry_above_the_limit_is_accepted_if_no_other_waits() -> None:
    node = leading(uncommitted_bytes=1).node

    assert node.propose(b"large") == (2, 2)


def test_waiting_reads_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("walrusmq.consensus.raft.rounds.MAX_WAITING_READS", 1)
    node = leading().node
    node.read_index(1)

    with pytest.raises(TooMuchUncommitted):
        node.read_index(2)


@pytest.mark.parametrize(
    ("count", "change", "reason"),
    [
        (3, AddLearner(99, "", 1), "no address"),
        (MAX_MEMBERS, AddLearner(99, "host", 1), "at most"),
        (4, PromoteLearners((3, 4)), "one learner at a time"),
    ],
)
def test_an_unsafe_change_of_members_is_refused(count: int, change: Any, reason: str) -> None:
    driver = leading(founders=members(1, 2, learners=tuple(range(3, count + 1))))
    driver.acknowledge(1, 2)

    with pytest.raises(ChangeRefused, match=reason):
        driver.node.change_members(change)


def test_a_transfer_blocks_proposals_for_an_election_timeout() -> None:
    driver = leading(election_max_s=1.0)
    driver.node.transfer_leadership(3, driver.now_s)

    driver.after(0.75)
    assert not driver.node.accepts_proposals

    driver.acknowledge(1, 2)
    driver.after(0.25)
    assert driver.node.accepts_proposals


def test_a_leader_that_steps_down_sends_no_last_heartbeat() -> None:
    driver = leading()

    assert not driver.after(2)
    assert driver.node.role is Role.FOLLOWER


@pytest.mark.parametrize(("heard", "role"), [(2, Role.LEADER), (4, Role.FOLLOWER)], ids=["a voter", "a learner"])
def test_only_voters_keep_a_leader_from_stepping_down(heard: int, role: Role) -> None:
    driver = leading(founders=members(1, 2, 3, learners=(4,)), election_max_s=1.0)
    driver.after(0.75)
    driver.acknowledge(1, heard)

    driver.after(0.75)

    assert driver.node.role is role


def test_an_idle_leader_skips_heartbeats_only_while_all_answer() -> None:
    driver = idling()
    assert not driver.after(0.125)
    assert driver.after(0.125)

    driver.acknowledge(1, 2)

    assert [each.is_idle for each in driver.after(0.125)] == [False, False]


@pytest.mark.parametrize("work", ["entry", "transfer", "wish"])
def test_work_ends_the_idle_state_at_once(work: str) -> None:
    driver = idling()

    if work == "entry":
        driver.node.propose(b"x")
        driver.acknowledge(2, 2, 3)
    elif work == "transfer":
        driver.node.transfer_leadership(2, driver.now_s)
    else:
        driver.node.leadership.end_idle()

    assert driver.node.idle_until_s is None


def test_a_group_with_a_lagging_member_is_not_idle() -> None:
    driver = leading(idle_heartbeat_s=0.5)

    for _ in range(8):
        driver.after(0.25)
        driver.acknowledge(1, 2)
        driver.acknowledge(0, 3)

    assert driver.node.idle_until_s is None


@pytest.mark.parametrize(("kind", "fields"), [(AppendResponse, {"index": 9}), (SnapshotResponse, {"is_done": True})])
def test_a_refusal_that_an_acknowledgement_has_overtaken_does_not_undo_it(kind: type, fields: dict[str, Any]) -> None:
    driver = sending_a_snapshot()
    driver.after(0)
    driver.exchange(kind, 2, round=1, **fields)

    assert not driver.exchange(AppendResponse, 2, is_success=False, index=9, round=1)
    assert driver.node.leadership.match_index(2) == 9


def test_only_an_answer_about_the_current_transfer_brings_the_next_piece() -> None:
    driver = sending_a_snapshot()
    assert not driver.exchange(SnapshotResponse, 2, last_index=8, next_offset=1)
    assert not driver.exchange(AppendResponse, 2, is_success=False, index=9)

    driver.exchange(SnapshotResponse, 2, is_done=True)

    assert not driver.exchange(SnapshotResponse, 2, next_offset=1)


def test_a_piece_is_resent_an_election_timeout_after_it_was_sent() -> None:
    driver = sending_a_snapshot()
    driver.after(1)
    driver.exchange(SnapshotResponse, 2, next_offset=1)
    assert not pieces_in(driver.after(1))

    driver.acknowledge(10, 3)

    assert pieces_in(driver.after(0.25)) == [b"b"]


def test_a_newer_snapshot_is_sent_from_its_beginning() -> None:
    driver = sending_a_snapshot()
    driver.acknowledge(10, 3)
    driver.node.compact(Snapshot(10, 2, b"xyz"), 11)

    sent = driver.exchange(SnapshotResponse, 2, next_offset=1)

    assert pieces_in(sent) == [b"x"]


def test_a_member_that_has_lost_the_snapshot_gets_all_of_it_again() -> None:
    driver = sending_a_snapshot()
    driver.exchange(SnapshotResponse, 2, next_offset=2)
    driver.exchange(SnapshotResponse, 2, is_done=True)
    driver.after(0)

    sent = driver.exchange(AppendResponse, 2, is_success=False, index=9, round=1)

    assert pieces_in(sent) == [b"a"]


def test_a_member_gets_a_snapshot_if_its_unacknowledged_entries_were_compacted() -> None:
    driver = leading()
    driver.acknowledge(1, 2, 3)
    for _ in range(MAX_IN_FLIGHT_MESSAGES + 1):
        index, term = driver.node.propose(b"x")
        driver.flush()
    driver.acknowledge(index, 3)
    driver.node.compact(Snapshot(index, term, b"state"), index + 1)
    driver.after(0)

    sent = driver.exchange(AppendResponse, 2, last_index=index - 1, round=1)

    assert pieces_in(sent) == [b"state"]


def test_the_answer_to_a_piece_confirms_a_read() -> None:
    driver = sending_a_snapshot()
    driver.node.read_index(7)
    driver.flush()

    driver.exchange(SnapshotResponse, 2, round=1)

    assert driver.reads == [(7, 10)]


def test_the_answer_to_a_heartbeat_does_not_restart_a_snapshot() -> None:
    driver = leading(snapshot=Snapshot(9, 1, b"abc"), piece_bytes=1)
    driver.exchange(AppendResponse, 2, is_success=False, index=9, hint_index=5, hint_term=1)
    driver.after(0)

    assert not driver.exchange(AppendResponse, 2, last_index=5, round=1)


def test_a_commit_frees_exactly_the_bytes_of_its_entries() -> None:
    driver = leading(uncommitted_bytes=10, first_payload=b"ab")
    for payload in (b"cd", b"ef", b"ghij"):
        driver.node.propose(payload)
    driver.flush()

    for index in (1, 3):
        driver.acknowledge(index, 2)
    driver.node.propose(bytes(6))

    with pytest.raises(TooMuchUncommitted):
        driver.node.propose(b"x")


def test_a_leader_knows_when_it_has_heard_a_member_and_nothing_of_a_stranger() -> None:
    driver = leading(idle_heartbeat_s=0.5)
    leadership = driver.node.leadership
    driver.after(0.25)

    driver.acknowledge(1, 2)

    assert (leadership.heard_s(2), leadership.heard_within(0.25, driver.now_s)) == (0.25, {1, 2})
    assert (leadership.heard_s(4), leadership.match_index(4)) == (float("-inf"), 0)


def test_the_pause_of_an_idle_group_is_not_silence() -> None:
    driver = idling()

    assert driver.node.leadership.heard_within(0.25, driver.now_s + 0.5) == {1, 2, 3}


def test_entries_that_a_member_is_still_syncing_are_not_sent_again() -> None:
    driver = leading()
    driver.acknowledge(1, 2)
    driver.node.propose(b"x")
    driver.flush()
    driver.after(0)

    (request,) = driver.exchange(AppendResponse, 2, index=1, last_index=2, round=1)

    assert (request.prev_index, request.entries) == (2, ())


def test_a_repeated_answer_brings_no_second_piece() -> None:
    driver = sending_a_snapshot()

    assert driver.exchange(SnapshotResponse, 2, next_offset=1)
    assert not driver.exchange(SnapshotResponse, 2, next_offset=1)


def test_a_lost_first_probe_is_repeated_after_the_first_heartbeat() -> None:
    driver = leading(Entry(1, 1, b"old"))
    driver.after(0)

    (request,) = driver.exchange(AppendResponse, 2, last_index=1, round=1)

    assert [entry.index for entry in request.entries] == [2]


def test_a_member_learns_of_the_first_commit_at_once() -> None:
    (request,) = leading().exchange(AppendResponse, 2, index=1, last_index=1)

    assert request.commit == 1
