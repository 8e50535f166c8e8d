"""Nodes with a fault each, as people have really built them: the simulator must see every one."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

from simulation.disk import Disk, HardStateStep, Step, Stored
from simulation.events import US_PER_MS
from simulation.raft_member import RaftMember
from simulation.session_member import LEASE_S, MARGIN_S, SessionMember

from walrusmq.broker.cluster.sessions import SessionWatch
from walrusmq.consensus.entry import Entry
from walrusmq.consensus.raft.configuration import Change, Configuration
from walrusmq.consensus.raft.leadership import Leadership
from walrusmq.consensus.raft.node import RaftNode
from walrusmq.consensus.raft.types import (
    NOBODY,
    AppendRequest,
    AppendResponse,
    Message,
    Ready,
    Role,
    Snapshot,
    VoteRequest,
)

UNSYNCED_US = 300 * US_PER_MS
CUT_TOO_FAR = 5
"""Entries behind a snapshot that a faulty driver removes with those before it."""


class DiskThatSyncsVotesLater(Disk):
    """Says at once that term and vote are synced; they get to the disk a while later, if it lives."""

    def save(self, steps: Sequence[Step], done: Callable[[bool], None]) -> None:
        rest = []
        for step in steps:
            if isinstance(step, HardStateStep):
                super().save([step], lambda _: None)
            else:
                rest.append(step)
        if rest:
            super().save(rest, done)
        else:
            self._events.after(0, lambda: done(True))


class DiskThatForgetsVotes(Disk):
    """Keeps the term, and loses the vote with the memory."""

    def read(self) -> Stored:
        stored = super().read()
        return stored._replace(hard_state=stored.hard_state._replace(vote=NOBODY))


class SnapshotsWithoutTerm(RaftMember):
    """Takes snapshots that don't say of which term their last entry was."""

    def take_snapshot(self, index: int) -> Snapshot:
        return super().take_snapshot(index)._replace(last_term=0)


class SnapshotsOfThePresentTerm(RaftMember):
    """Writes the node's term where that of the last entry belongs."""

    def take_snapshot(self, index: int) -> Snapshot:
        return super().take_snapshot(index)._replace(last_term=self.core.term)


class SnapshotsOfLaterEntries(RaftMember):
    """Has the log cut where it ends, though the snapshot stands for less: what is behind it is gone for others."""

    def take_snapshot(self, index: int) -> Snapshot:
        snapshot = super().take_snapshot(index)
        last = min(index + CUT_TOO_FAR, self.core.log.persisted_index)
        term = self.core.log.term_at(last)
        assert term is not None
        return snapshot._replace(last_index=last, last_term=term)


class CutsWhatIsTheSame(RaftNode):
    """Ends its log where a message ends, also where nothing differs: a late message takes away what came since."""

    def _take_entries(self, prev: int, entries: tuple[Entry, ...]) -> None:
        super()._take_entries(prev, entries)
        last = prev + len(entries)
        if entries and last < self.log.last_index:
            self.log.cut_from(last + 1)
            self._saved_index = min(self._saved_index, last)


class AcknowledgesBeforeSync(RaftNode):
    """Tells the leader of entries that are in memory alone."""

    def ready(self, now_s: float) -> Ready | None:
        ready = super().ready(now_s)
        if ready is None:
            return None
        early = tuple(message for message in ready.messages_after if isinstance(message, AppendResponse))
        late = tuple(message for message in ready.messages_after if not isinstance(message, AppendResponse))
        return replace(ready, messages=ready.messages + early, messages_after=late)


class HeartbeatsWaitForSyncs(RaftNode):
    """Answers nothing while a sync is under way, not even what promises nothing new."""

    def ready(self, now_s: float) -> Ready | None:
        ready = super().ready(now_s)
        if ready is None:
            return None
        early = tuple(message for message in ready.messages if not isinstance(message, AppendResponse))
        late = tuple(message for message in ready.messages if isinstance(message, AppendResponse))
        return replace(ready, messages=early, messages_after=late + ready.messages_after)


class CountsSnapshotsBeforeTheirSync(RaftNode):
    """Answers heartbeats as if a snapshot that is being installed were there already."""

    def _install(self, snapshot: Snapshot) -> None:
        super()._install(snapshot)
        self.log.persisted_index = snapshot.last_index


class NoPreVote(RaftNode):
    """Raises its term whenever it hears no leader."""

    def _pre_vote(self, now_s: float) -> None:
        self._campaign(now_s)


class VotesForShorterLogs(RaftNode):
    """Gives its vote to whoever asks first."""

    def _vote_requested(self, request: VoteRequest, now_s: float) -> None:
        super()._vote_requested(replace(request, last_term=self.log.last_term + 1), now_s)


class VotesTwice(RaftNode):
    """Gives its vote to everybody who asks."""

    def _vote_requested(self, request: VoteRequest, now_s: float) -> None:
        if not request.is_pre and request.term == self.term and self.role is Role.FOLLOWER:
            self.vote = NOBODY
        super()._vote_requested(request, now_s)


class ReadsWithoutARound(RaftNode):
    """Answers reads because it led a moment ago."""

    def read_index(self, read_id: int) -> None:
        self.read_done(read_id, max(self.commit, self._leading().first_index))


class CommitsBeyondTheMatch(RaftNode):
    """Tells followers how much is committed in all, who take that for all that they have."""

    def send(self, message: Message) -> None:
        super().send(replace(message, commit=self.commit) if isinstance(message, AppendRequest) else message)

    def _append(self, request: AppendRequest) -> None:
        super()._append(request)
        self.commit = max(self.commit, min(request.commit, self.log.last_index))


class CountsOlderTerms(Leadership):
    """Takes an entry of an earlier term for committed because a majority has it (figure 8 of the Raft paper)."""

    def advance_commit(self, now_s: float) -> None:
        node = self._node
        voters = node.configuration.voters
        matched = sorted((self.match_index(voter) for voter in voters), reverse=True)
        node.commit = max(node.commit, matched[len(voters) // 2])


class CountsLearners(Leadership):
    """Takes a member's copy for a voter's."""

    def advance_commit(self, now_s: float) -> None:
        node = self._node
        members = [member.node_id for member in node.configuration.members]
        matched = sorted((self.match_index(member) for member in members), reverse=True)
        index = matched[len(node.configuration.voters) // 2]
        if index > node.commit and node.log.term_at(index) == node.term:
            node.commit = index


class SeveralChangesAtOnce(Leadership):
    """Begins a change of the members before the last one is committed."""

    def checked_change(self, change: Change) -> Configuration:
        return self._node.configuration.changed(change)


class ChangesBeforeItsOwnEntry(Leadership):
    """Begins a change before an entry of its own term is committed, so that it may not know of another's."""

    def checked_change(self, change: Change) -> Configuration:
        node = self._node
        if node.commit < self.first_index and node.configuration_index <= node.commit:
            return node.configuration.changed(change)
        return super().checked_change(change)


class LeadsAllAlone(Leadership):
    """Goes on leading whether anybody answers or not."""

    def _hears_majority(self, now_s: float) -> bool:
        return True


class AnswersHeartbeatsAtOnce(SessionMember):
    """Lengthens sessions because it led a moment ago."""

    def confirmed_s(self) -> float:
        return float("inf")


class ImpatientController(SessionMember):
    """Gives nodes up before their leases have run out."""

    def make_watch(self) -> SessionWatch:
        return SessionWatch(LEASE_S / 2, 0.0)


class WatchWithoutGrace(SessionWatch):
    """Goes by what it has heard itself, also when it has just been elected."""

    def elected(self, now_s: float) -> None:
        self._elected_s = now_s


class ControllerWithoutGrace(SessionMember):
    """Gives up whoever the controller before it had heard."""

    def make_watch(self) -> SessionWatch:
        return WatchWithoutGrace(LEASE_S, MARGIN_S)


def core_with(leadership: type[Leadership]) -> type[RaftNode]:
    """A core that leads in this way."""

    class Core(RaftNode):
        def _lead(self, now_s: float, first_index: int) -> None:
            self.role = Role.LEADER
            self.leader = self.node_id
            self._leadership = leadership(self, first_index, now_s)

    return Core
