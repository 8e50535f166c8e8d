"""Which messages carry a member's history, whom it refuses to follow, and when its history reaches the disk."""

from dataclasses import replace

import pytest
from support.consensus.journal import FOLDER, fail, heal
from support.consensus.raft_driver import DEFAULTS, RaftDriver, members
from support.disks.lossy_disk import LossyDisk

from walrusmq.consensus.entry import KIND_NOOP, Entry
from walrusmq.consensus.errors import Outvoted
from walrusmq.consensus.history import History, HistoryFile, TermRange, decode_ranges, encode_ranges
from walrusmq.consensus.history_guard import SYNC_EVERY_S, HistoryGuard
from walrusmq.consensus.raft.types import AppendRequest, AppendResponse, SnapshotPiece, TimeoutNow, VoteRequest

ENTRIES = Entry(1, 1, b"mine", KIND_NOOP), Entry(2, 1, b"command")
OWN = TermRange(1, 1, 2, b"mine")
FOREIGN = TermRange(1, 1, 2, b"else")


def message(kind, term=1, *ranges, to=1):
    fields = {**DEFAULTS[kind], "history": encode_ranges(ranges)} if ranges else DEFAULTS[kind]
    return kind(sender=3 - to, to=to, term=term, **fields)


class Member(RaftDriver):
    """Node 1 behind its guard. It has applied `ENTRIES`."""

    def __init__(self, **settings):
        super().__init__(*ENTRIES, **settings)
        self.disk = LossyDisk()
        self.disk.mkdir(FOLDER)
        self.file = HistoryFile(FOLDER, self.disk)
        self.history = History([OWN])
        self.is_member_away = False
        self.guard = HistoryGuard(self.node, self.history, self.file, lambda: self.is_member_away)

    def record(self, *, is_synced=True):
        while ready := self.node.ready(self.now_s):
            self.guard.record(ready)
            if is_synced:
                self.node.persisted(ready.receipt, self.now_s)

    def commit_next(self):
        log = self.node.log
        entry = Entry(log.last_index + 1, self.node.term, b"command")
        previous_term = log.term_at(log.last_index)
        self.receive(
            AppendRequest, 2, prev_index=log.last_index, prev_term=previous_term, entries=(entry,), commit=entry.index
        )
        self.record()

    def store(self, now_s):
        """Do what is due, and return how it ends: "nothing", "written" or "synced"."""
        write = self.guard.next_write(now_s)
        if write is None:
            return "nothing"

        calls, before_call = [], self.disk.before_call
        self.disk.before_call = lambda name: (calls.append(name), before_call(name))
        write()
        self.disk.before_call = before_call
        return "synced" if "fdatasync" in calls else "written"

    def stored_index(self):
        return self.file.load(self.node.log, is_copy=False).latest.last_index


def test_ranges_go_with_votes_and_snapshots_and_with_entries_until_a_follower_has_accepted_some():
    def attached(kind, term=None):
        sent = member.guard.attach_ranges(message(kind, term or member.node.term, to=2))
        return decode_ranges(getattr(sent, "history", b""))

    member = Member(first_payload=b"next")
    assert attached(VoteRequest, term=2) == [OWN]

    expected = [OWN]
    for index in 3, 4:
        member.elect()
        term = member.node.term
        expected.append(TermRange(term, index, index, b"next"))
        assert attached(AppendRequest) == attached(SnapshotPiece) == expected
        assert attached(AppendRequest, term - 1) == attached(AppendResponse) == attached(TimeoutNow) == []

        member.acknowledge(index, 2)
        assert (attached(AppendRequest), attached(SnapshotPiece)) == ([], expected)
        member.exchange(AppendRequest, 2, term=term + 1)


def test_a_candidate_that_lacks_a_committed_entry_is_ignored():
    guard = Member().guard

    assert guard.admits(message(VoteRequest, 2))
    assert guard.admits(message(VoteRequest, 2, OWN))
    assert not guard.admits(message(VoteRequest, 2, FOREIGN))


@pytest.mark.parametrize("kind", [AppendRequest, SnapshotPiece])
def test_only_a_current_leader_that_lacks_a_committed_entry_outvotes_a_member(kind):
    guard = Member().guard
    for harmless in message(kind, 1), message(kind, 1, OWN), message(kind, 0, FOREIGN), message(TimeoutNow):
        assert guard.admits(harmless)

    for term in 1, 2:
        with pytest.raises(Outvoted, match="node 2"):
            guard.admits(message(kind, term, FOREIGN))

    assert Member(founders=members(1, learners=(2,))).guard.admits(message(kind, 9, FOREIGN))


@pytest.mark.parametrize(("told_in", "learned"), [(3, TermRange(3, 5, 9, b"them")), (2, TermRange(3, 9, 9))])
def test_a_snapshot_brings_the_ranges_that_its_own_leader_has_sent(told_in, learned):
    member = Member()
    member.guard.admits(message(AppendRequest, told_in, OWN, TermRange(3, 5, 12, b"them")))

    member.node.step(replace(message(SnapshotPiece, 3), last_term=3), 0.0)
    member.record()

    assert member.history.latest == learned


def test_each_change_is_written_at_once_and_synced_after_a_pause_unless_a_member_is_away():
    member = Member()
    assert member.store(0) == "nothing"

    member.commit_next()
    assert (member.store(0), member.store(9), member.stored_index()) == ("synced", "nothing", 3)

    member.commit_next()
    assert (member.store(SYNC_EVERY_S / 2), member.stored_index()) == ("written", 4)
    assert [member.store(times * SYNC_EVERY_S) for times in (0.9, 1, 5)] == ["nothing", "synced", "nothing"]

    member.is_member_away = True
    member.commit_next()
    assert member.store(SYNC_EVERY_S) == "synced"


def test_a_failing_disk_is_retried_at_the_usual_pace_and_logged_once_for_each_outage(caplog):
    member = Member()
    member.is_member_away = True

    for outage in 1, 2:
        began_s = 10 * outage * SYNC_EVERY_S
        member.commit_next()
        fail(member.disk, "fdatasync")
        attempts = [member.store(began_s + times * SYNC_EVERY_S) for times in (0, 0.5, 1)]
        assert (attempts, len(caplog.records)) == (["synced", "nothing", "synced"], outage)

        heal(member.disk)
        assert [member.store(began_s + times * SYNC_EVERY_S) for times in (2, 3)] == ["synced", "nothing"]


def test_nothing_is_stored_until_the_current_term_and_a_snapshot_are_on_the_disk():
    member = Member()
    member.commit_next()
    member.exchange(AppendRequest, 2, term=2)
    assert member.store(0) == "nothing"

    member.receive(SnapshotPiece, 2, last_term=2)
    ready = member.node.ready(0.0)
    member.guard.record(ready)
    assert member.store(0) == "nothing"

    member.node.persisted(ready.receipt, 0.0)
    assert (member.store(0), member.stored_index()) == ("synced", 9)
