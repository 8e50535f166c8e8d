"""How a voter, a candidate and a follower treat single messages, especially late and stray ones."""

from typing import Any

import pytest
from support.consensus.raft_driver import RaftDriver, members, members_entry

from walrusmq.consensus.entry import Entry
from walrusmq.consensus.raft.config import MAX_SNAPSHOT_BYTES
from walrusmq.consensus.raft.configuration import (
    AddLearner,
    encode_configuration,
)
from walrusmq.consensus.raft.errors import RaftViolation
from walrusmq.consensus.raft.node import MAX_TERM_STEP
from walrusmq.consensus.raft.types import (
    NOBODY,
    AppendRequest,
    AppendResponse,
    HardState,
    Role,
    Snapshot,
    SnapshotPiece,
    SnapshotResponse,
    TimeoutNow,
    VoteRequest,
    VoteResponse,
)

FIRST = Entry(1, 1, b"first")
SECOND = Entry(2, 1, b"second")


@pytest.mark.parametrize("fields", [{"to": 3, "term": 2}, {"term": MAX_TERM_STEP + 2}])
def test_a_message_for_another_node_or_from_an_absurd_term_is_ignored(fields: dict[str, int]) -> None:
    driver = RaftDriver()

    assert not driver.exchange(AppendRequest, 2, **fields)
    assert driver.node.term == 1


@pytest.mark.parametrize("voters", [(1,), (1, 2, 3)])
def test_a_learner_cannot_displace_a_live_leader_or_a_sole_voter(voters: tuple[int, ...]) -> None:
    driver = RaftDriver(founders=members(*voters, learners=(4,)))
    if 2 in voters:
        driver.receive(AppendRequest, 2)
    before = driver.node.status

    driver.receive(AppendRequest, 4, term=5)
    driver.receive(VoteRequest, 4, term=5, is_transfer=True)

    assert driver.node.status == before


@pytest.mark.parametrize(
    "fields", [{"term": 0}, {"last_index": 0}, {"last_index": 5, "last_term": 0}, {"term": 1, "is_pre": True}]
)
def test_a_candidate_with_an_old_term_or_an_older_log_gets_no_vote(fields: dict[str, Any]) -> None:
    driver = RaftDriver(FIRST)
    fields = {"term": 2, "last_index": 1, "last_term": 1, **fields}

    (response,) = driver.exchange(VoteRequest, 2, **fields)

    assert not response.is_granted
    assert driver.node.vote == NOBODY


def test_a_voter_without_entries_compares_a_candidate_with_its_snapshot() -> None:
    driver = RaftDriver(snapshot=Snapshot(9, 1, b""))

    (response,) = driver.exchange(VoteRequest, 2, term=2, last_index=8, last_term=1)

    assert not response.is_granted


@pytest.mark.parametrize("kind", [VoteRequest, TimeoutNow, SnapshotPiece])
def test_voting_standing_and_receiving_a_snapshot_restart_the_election_timeout(kind: type) -> None:
    driver = RaftDriver()
    driver.now_s = 10.0

    driver.exchange(kind, 2)

    assert not driver.after(0.5)


def test_a_leader_ignores_candidates_and_a_report_of_its_own_crash() -> None:
    driver = RaftDriver()
    driver.elect()

    driver.receive(VoteRequest, 2, term=5, last_index=9, last_term=4)
    driver.receive(TimeoutNow, 2)
    driver.node.leader_has_crashed(1, driver.now_s)

    assert (driver.node.role, driver.node.term, driver.node.leader) == (Role.LEADER, 2, 1)


def test_a_learner_refuses_a_leadership_transfer() -> None:
    driver = RaftDriver(founders=members(2, 3, learners=(1,)))

    assert not driver.exchange(TimeoutNow, 2)


@pytest.mark.parametrize("reason", ["crash", "silence", "transfer"])
def test_a_follower_stops_naming_a_leader_that_is_gone(reason: str) -> None:
    driver = RaftDriver()
    driver.exchange(AppendRequest, 2)
    driver.node.leader_has_crashed(3, driver.now_s)
    assert driver.node.leader == 2

    if reason == "crash":
        driver.node.leader_has_crashed(2, driver.now_s)
    elif reason == "silence":
        driver.after(2)
    else:
        driver.exchange(TimeoutNow, 2)

    assert driver.node.leader == NOBODY
    assert not driver.node.may_serve
    assert not driver.node.accepts_proposals


@pytest.mark.parametrize(("last_index", "is_granted"), [(0, False), (1, True)])
def test_after_a_crash_a_voter_waits_for_a_good_candidate_and_overtakes_a_bad_one(last_index, is_granted) -> None:
    driver = RaftDriver(FIRST, founders=members(0, 1, 2, 3, 4))
    driver.exchange(AppendRequest, 2)
    driver.node.leader_has_crashed(2, driver.now_s)

    (response,) = driver.exchange(VoteRequest, 3, term=2, is_pre=True, last_index=last_index, last_term=1)

    assert response.is_granted is is_granted
    if is_granted:
        assert not driver.after(0.19)
    assert driver.after(0.02)


def test_a_new_leader_ends_the_haste_after_a_crash() -> None:
    driver = RaftDriver()
    driver.exchange(AppendRequest, 2)
    driver.node.leader_has_crashed(2, driver.now_s)
    driver.exchange(AppendRequest, 3, term=2)

    driver.exchange(VoteRequest, 2, term=3, is_pre=True)

    assert not driver.after(0.5)


def test_a_refused_pre_vote_teaches_a_later_term() -> None:
    driver = RaftDriver()
    driver.after(2)

    driver.receive(VoteResponse, 2, term=7, is_pre=True, is_granted=False)

    assert (driver.node.role, driver.node.term) == (Role.FOLLOWER, 7)


def test_a_pre_vote_counts_only_for_the_next_term() -> None:
    driver = RaftDriver()
    driver.after(2)

    driver.receive(VoteResponse, 2, term=1, is_pre=True)

    assert driver.node.role is Role.PRE_CANDIDATE


def test_only_a_majority_of_refusals_in_one_attempt_ends_it() -> None:
    driver = RaftDriver()
    for voter in (2, 3):
        driver.after(2)
        driver.receive(VoteResponse, voter, is_pre=True, is_granted=False)
        assert driver.node.role is Role.PRE_CANDIDATE

    driver.exchange(VoteResponse, 2, term=2, is_pre=True)
    driver.receive(VoteResponse, 3, is_pre=True, is_granted=False)
    driver.receive(VoteResponse, 2, is_granted=False)
    assert driver.node.role is Role.CANDIDATE

    driver.receive(VoteResponse, 3, is_granted=False)
    assert driver.node.role is Role.FOLLOWER


@pytest.mark.parametrize(("kind", "term"), [(AppendRequest, 2), (VoteRequest, 3), (VoteResponse, 3)])
def test_a_vote_counts_for_nothing_once_there_is_a_leader_or_a_later_term(kind: type, term: int) -> None:
    driver = RaftDriver()
    driver.exchange(TimeoutNow, 2)
    driver.exchange(kind, 2, term=term)

    driver.exchange(VoteResponse, 3)

    assert driver.node.role is Role.FOLLOWER


def test_each_election_is_counted() -> None:
    driver = RaftDriver()

    for _ in range(2):
        driver.exchange(TimeoutNow, 2)

    assert driver.node.elections == 2


def test_a_second_leader_in_a_term_is_a_violation() -> None:
    driver = RaftDriver()
    driver.elect()

    with pytest.raises(RaftViolation, match="both lead"):
        driver.receive(AppendRequest, 2)


def test_replacing_a_committed_entry_is_a_violation() -> None:
    driver = RaftDriver()
    driver.exchange(AppendRequest, 2, entries=(FIRST,), commit=1)

    with pytest.raises(RaftViolation, match="is committed"):
        driver.receive(AppendRequest, 3, term=2, entries=(Entry(1, 2, b"other"),))


def test_the_first_heartbeat_of_a_term_is_answered_after_the_term_is_synced() -> None:
    driver = RaftDriver()

    driver.receive(AppendRequest, 2, term=2)

    ready = driver.node.ready(0.0)
    assert (len(ready.messages), len(ready.messages_after)) == (0, 1)
    assert ready.receipt == (0, 0, HardState(2))


def test_the_sync_of_a_replaced_entry_does_not_count_for_its_replacement() -> None:
    driver = RaftDriver()
    driver.receive(AppendRequest, 2, entries=(FIRST,))
    slow = driver.node.ready(0.0)
    driver.receive(AppendRequest, 3, term=2, entries=(Entry(1, 2, b"other"),), commit=1)

    driver.node.persisted(slow.receipt, 0.0)

    assert not driver.node.ready(0.0).committed


def test_replacing_an_entry_withdraws_only_its_own_acknowledgement() -> None:
    driver = RaftDriver()
    driver.receive(VoteRequest, 2)
    driver.receive(AppendRequest, 2, entries=(FIRST,))
    driver.receive(AppendRequest, 2, entries=(FIRST, SECOND))

    vote, *acknowledgements = driver.exchange(AppendRequest, 3, term=2, entries=(FIRST, Entry(2, 2, b"other")))

    assert vote.is_granted
    assert [(each.to, each.index) for each in acknowledgements] == [(2, 1), (3, 2)]


def test_a_snapshot_replaces_the_log_the_members_and_unsent_acknowledgements() -> None:
    driver = RaftDriver()
    driver.receive(AppendRequest, 2, entries=(FIRST,))

    driver.receive(SnapshotPiece, 2, configuration=encode_configuration(members(1, 2)))

    ready = driver.node.ready(0.0)
    assert ready.must_persist
    assert ready.receipt == (9, 1, None)
    assert [type(each) for each in ready.messages_after] == [SnapshotResponse]
    assert (driver.node.commit, driver.node.configuration) == (9, members(1, 2))


def test_a_snapshot_of_known_entries_commits_them_and_keeps_the_later_ones() -> None:
    driver = RaftDriver(FIRST, SECOND)

    (response,) = driver.exchange(SnapshotPiece, 2, last_index=1)

    assert response.is_done
    assert (driver.node.commit, driver.node.log.last_index) == (1, 2)


@pytest.mark.parametrize("size", [1, MAX_SNAPSHOT_BYTES + 1])
def test_a_piece_beyond_the_announced_size_or_the_limit_is_not_kept(size: int) -> None:
    (response,) = RaftDriver().exchange(SnapshotPiece, 2, size=size, data=b"xy")

    assert (response.is_done, response.next_offset) == (False, 0)


def test_a_change_of_members_can_be_undone_after_a_compaction() -> None:
    driver = RaftDriver()
    driver.exchange(AppendRequest, 2, entries=(FIRST, members_entry(2, 1, 2)), commit=1)
    driver.node.compact(Snapshot(1, 1, b""), 2)

    driver.exchange(AppendRequest, 2, term=2, entries=(FIRST, Entry(2, 2, b"other")))

    assert driver.node.configuration == members(1, 2, 3)


@pytest.mark.parametrize("last_index", [8, 9])
def test_a_slow_compaction_does_not_replace_an_installed_snapshot(last_index: int) -> None:
    driver = RaftDriver()
    driver.exchange(SnapshotPiece, 2)

    driver.node.compact(Snapshot(last_index, 1, b"own"), 1)

    assert driver.node.snapshot.data == b"x"


def test_a_node_is_a_member_from_the_entry_that_adds_it_until_its_removal_is_committed() -> None:
    driver = RaftDriver()
    entries = (members_entry(1, 1, 2, 3, 4), members_entry(2, 1, 2, 3))

    for count, commit, is_member in ((1, 0, True), (2, 1, True), (2, 2, False)):
        driver.exchange(AppendRequest, 2, entries=entries[:count], commit=commit)
        assert driver.node.is_member(4) is is_member


@pytest.mark.parametrize(
    "trace",
    [
        {"vote": 2},
        {"founders": members(1, learners=(2,))},
        {"snapshot": Snapshot(1, 1, b"", encode_configuration(members(1)))},
    ],
)
def test_a_sole_voter_that_has_known_others_begins_a_new_term(trace: dict[str, Any]) -> None:
    driver = RaftDriver(**{"founders": members(1), **trace})

    driver.flush()

    assert (driver.node.role, driver.node.term) == (Role.LEADER, 2)


def test_a_deposed_sole_voter_leads_again_at_once() -> None:
    driver = RaftDriver(founders=members(1, learners=(2,)))
    driver.exchange(AppendResponse, 2, term=5)

    driver.after(0)

    assert (driver.node.role, driver.node.term) == (Role.LEADER, 6)


def test_a_lone_node_stores_its_vote_only_when_a_second_member_comes() -> None:
    node = RaftDriver(founders=members(1)).node
    assert node.ready(0.0) is None

    node.change_members(AddLearner(2, "host", 1))

    assert node.ready(0.0).hard_state == HardState(1, vote=1)


def test_no_snapshot_of_a_lone_node_lists_members() -> None:
    driver = RaftDriver(FIRST, SECOND, founders=members(1))
    driver.flush()

    driver.node.compact(Snapshot(1, 1, b""), 2)

    assert driver.node.encoded_members_at(2) == b""


def test_a_lone_node_reuses_the_index_of_an_entry_that_it_could_not_sync() -> None:
    node = RaftDriver(FIRST, founders=members(1)).node
    node.propose(b"lost")
    node.propose(b"also lost")
    node.ready(0.0)

    node.forget_unsynced()
    node.propose(b"second")

    assert node.ready(0.0).entries == (SECOND,)


def test_all_entries_after_a_slowly_synced_snapshot_are_applied() -> None:
    driver = RaftDriver()
    entries = (SECOND, Entry(3, 1, b"third"))
    driver.receive(SnapshotPiece, 2, last_index=1)
    driver.receive(AppendRequest, 2, prev_index=1, prev_term=1, entries=entries, commit=3)
    slow = driver.node.ready(0.0)
    assert not slow.committed

    driver.node.persisted(slow.receipt, 0.0)

    assert driver.node.ready(0.0).committed == entries


def test_a_candidate_that_gives_up_does_not_vote_again_in_its_term() -> None:
    driver = RaftDriver()
    driver.exchange(TimeoutNow, 2)
    for voter in (2, 3):
        driver.exchange(VoteResponse, voter, is_granted=False)

    (response,) = driver.exchange(VoteRequest, 3)

    assert not response.is_granted


def test_a_leader_of_an_earlier_term_gets_a_refusal() -> None:
    (response,) = RaftDriver().exchange(AppendRequest, 2, term=0)

    assert (response.term, response.is_success, response.index) == (1, False, 0)


def test_a_follower_of_an_idle_leader_sleeps_into_the_second_half_of_the_election_time() -> None:
    driver = RaftDriver(election_min_s=10, election_max_s=20)
    assert driver.node.idle_until_s is None

    for _ in range(10):
        driver.receive(AppendRequest, 2, is_idle=True)
        assert 15 <= driver.node.idle_until_s <= 20


@pytest.mark.parametrize(("voters", "is_at_once"), [((0, 1, 2), True), ((0, 1, 2, 3), False)])
def test_after_a_crash_the_second_voter_waits_its_turn_unless_only_two_are_left(voters, is_at_once) -> None:
    driver = RaftDriver(founders=members(*voters))
    driver.exchange(AppendRequest, 2)

    driver.node.leader_has_crashed(2, driver.now_s)

    assert bool(driver.after(0)) is is_at_once


def test_entries_that_overlap_the_snapshot_are_appended_from_its_end() -> None:
    driver = RaftDriver(snapshot=Snapshot(2, 1, b""))
    third = Entry(3, 1, b"third")

    driver.receive(AppendRequest, 2, prev_index=1, prev_term=1, entries=(SECOND, third))

    assert driver.node.ready(0.0).entries == (third,)


def test_exactly_the_replacements_of_stored_entries_are_written() -> None:
    driver = RaftDriver(FIRST, SECOND)
    other = Entry(2, 2, b"other")

    driver.receive(AppendRequest, 2, term=2, entries=(FIRST, other))

    assert driver.node.ready(0.0).entries == (other,)


def test_a_snapshot_that_ends_with_a_change_lists_the_new_members() -> None:
    change = members_entry(2, 1, 2)

    assert RaftDriver(FIRST, change).node.encoded_members_at(2) == change.payload
