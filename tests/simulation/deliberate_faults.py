"""Nodes with one deliberate bug each, of kinds that real implementations have had. The simulator must catch all."""

from collections.abc import Callable, Sequence
from dataclasses import replace

from simulation.disk import Disk, HardStateStep, Step, Stored
from simulation.events import US_PER_MS
from simulation.raft_member import RaftMember
from simulation.session_member import LEASE_S, MARGIN_S, SessionMember

from walrusmq.broker.cluster.liveness import SessionWatch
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
"""How many entries after a snapshot a faulty driver removes by mistake."""


class DiskThatSyncsVotesLater(Disk):
    """Reports the term and vote as synced immediately, but only writes them later, unless it crashes first."""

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
    """Persists the term, but loses the vote in a crash."""

    def read(self) -> Stored:
        stored = super().read()
        return stored._replace(hard_state=stored.hard_state._replace(vote=NOBODY))


class SnapshotsWithoutTerm(RaftMember):
    """Takes snapshots that omit the term of their last entry."""

    def take_snapshot(self, index: int) -> Snapshot:
        return super().take_snapshot(index)._replace(last_term=0)


class SnapshotsOfThePresentTerm(RaftMember):
    """Writes the node's current term instead of the last entry's term."""

    def take_snapshot(self, index: int) -> Snapshot:
        return super().take_snapshot(index)._replace(last_term=self.core.term)


class SnapshotsOfLaterEntries(RaftMember):
    """Labels a snapshot with a later index than it covers, so the entries in between are lost."""

    def take_snapshot(self, index: int) -> Snapshot:
        snapshot = super().take_snapshot(index)
        last = min(index + CUT_TOO_FAR, self.core.log.persisted_index)
        term = self.core.log.term_at(last)
        assert term is not None
        return snapshot._replace(last_index=last, last_term=term)


class CutsWhatIsTheSame(RaftNode):
    """Truncates its log where a message ends, even without a conflict, so a late message deletes newer entries."""

    def _merge_entries(self, prev: int, entries: tuple[Entry, ...]) -> None:
        super()._merge_entries(prev, entries)
        last = prev + len(entries)
        if entries and last < self.log.last_index:
            self.log.cut_from(last + 1)
            self._saved_index = min(self._saved_index, last)


class AcknowledgesBeforeSync(RaftNode):
    """Acknowledges entries that are only in memory."""

    def ready(self, now_s: float) -> Ready | None:
        ready = super().ready(now_s)
        if ready is None:
            return None
        early = tuple(message for message in ready.messages_after if isinstance(message, AppendResponse))
        late = tuple(message for message in ready.messages_after if not isinstance(message, AppendResponse))
        return replace(ready, messages=ready.messages + early, messages_after=late)


class HeartbeatsWaitForSyncs(RaftNode):
    """Sends no responses during a sync, not even those that promise nothing new."""

    def ready(self, now_s: float) -> Ready | None:
        ready = super().ready(now_s)
        if ready is None:
            return None
        early = tuple(message for message in ready.messages if not isinstance(message, AppendResponse))
        late = tuple(message for message in ready.messages if isinstance(message, AppendResponse))
        return replace(ready, messages=early, messages_after=late + ready.messages_after)


class CountsSnapshotsBeforeTheirSync(RaftNode):
    """Answers heartbeats as if a snapshot that it is still installing were already durable."""

    def _install(self, snapshot: Snapshot) -> None:
        super()._install(snapshot)
        self.log.persisted_index = snapshot.last_index


class NoPreVote(RaftNode):
    """Increments its term whenever it doesn't hear from a leader."""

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
    """Answers reads without confirming that it is still the leader."""

    def read_index(self, read_id: int) -> None:
        self.read_done(read_id, max(self.commit, self._leading().first_index))


class CommitsBeyondTheMatch(RaftNode):
    """Sends followers its full commit index, which they apply even to entries that may not match."""

    def send(self, message: Message) -> None:
        super().send(replace(message, commit=self.commit) if isinstance(message, AppendRequest) else message)

    def _append(self, request: AppendRequest) -> None:
        super()._append(request)
        self.commit = max(self.commit, min(request.commit, self.log.last_index))


class CountsOlderTerms(Leadership):
    """Commits an entry from an earlier term just because a majority has it (figure 8 of the Raft paper)."""

    def advance_commit(self, now_s: float) -> None:
        node = self._node
        voters = node.configuration.voters
        matched = sorted((self.match_index(voter) for voter in voters), reverse=True)
        node.commit = max(node.commit, matched[len(voters) // 2])


class CountsLearners(Leadership):
    """Counts learners towards the majority."""

    def advance_commit(self, now_s: float) -> None:
        node = self._node
        members = [member.node_id for member in node.configuration.members]
        matched = sorted((self.match_index(member) for member in members), reverse=True)
        index = matched[len(node.configuration.voters) // 2]
        if index > node.commit and node.log.term_at(index) == node.term:
            node.commit = index


class SeveralChangesAtOnce(Leadership):
    """Begins a membership change before the previous one is committed."""

    def checked_change(self, change: Change) -> Configuration:
        return self._node.configuration.with_change(change)


class ChangesBeforeItsOwnEntry(Leadership):
    """Begins a change before an entry of its own term is committed, so it may miss another leader's change."""

    def checked_change(self, change: Change) -> Configuration:
        node = self._node
        if node.commit < self.first_index and node.configuration_index <= node.commit:
            return node.configuration.with_change(change)
        return super().checked_change(change)


class LeadsAllAlone(Leadership):
    """Keeps leading even if no follower responds."""

    def _hears_majority(self, now_s: float) -> bool:
        return True


class AnswersHeartbeatsAtOnce(SessionMember):
    """Extends sessions without confirming that it is still the leader."""

    def confirmed_s(self) -> float:
        return float("inf")


class ImpatientController(SessionMember):
    """Declares nodes dead before their leases have expired."""

    def make_watch(self) -> SessionWatch:
        return SessionWatch(LEASE_S / 2, 0.0)


class WatchWithoutGrace(SessionWatch):
    """Relies only on the heartbeats that it received itself, even right after its election."""

    def elected(self, now_s: float) -> None:
        self._elected_s = now_s


class ControllerWithoutGrace(SessionMember):
    """Declares nodes dead that were still in contact with the previous controller."""

    def make_watch(self) -> SessionWatch:
        return WatchWithoutGrace(LEASE_S, MARGIN_S)


def core_with(leadership: type[Leadership]) -> type[RaftNode]:
    """A core that uses the given leader class."""

    class Core(RaftNode):
        def _lead(self, now_s: float, first_index: int) -> None:
            self.role = Role.LEADER
            self.leader = self.node_id
            self._leadership = leadership(self, first_index, now_s)

    return Core
