"""The invariants that must hold at every step. Each check has a name, and raises Violation if it fails.

They are the properties in the Raft paper (figure 3), plus linearizability. Some rules that these depend on are also
checked directly, because a broken rule only causes visible harm in one of many thousand schedules.
"""

from bisect import bisect_right
from collections.abc import Callable
from dataclasses import dataclass

from simulation.disk import Disk
from simulation.image import Image, decode_command
from simulation.raft_member import RaftMember
from simulation.statistics import Statistics
from simulation.violations import Violation

from walrusmq.consensus.entry import KIND_COMMAND, KIND_CONFIGURATION, Entry
from walrusmq.consensus.raft.configuration import Configuration, decode_configuration
from walrusmq.consensus.raft.types import (
    AppendResponse,
    Message,
    Ready,
    Role,
    Snapshot,
    SnapshotResponse,
    VoteRequest,
    VoteResponse,
)

ELECTION_SAFETY = "election safety"
ONE_VOTE = "a node votes once per term"
LEADER_COMPLETENESS = "leader completeness"
LOG_MATCHING = "log matching"
STATE_MACHINE_SAFETY = "state machine safety"
COMMITTED_KEPT = "committed entries are never truncated"
COMMIT_RULE = "a leader counts replicas only for entries of its own term"
COMMIT_MAJORITY = "committed entries are synced on a majority"
PERSIST_FIRST = "nothing is promised before it is synced"
ONE_CHANGE = "one membership change at a time"
SNAPSHOT_FACTS = "a snapshot matches the entries it replaces"
ACKNOWLEDGED_KEPT = "acknowledged commands are never lost"
AT_MOST_ONCE = "a command is applied at most once, and never after a refusal"
LINEARIZABLE = "responses are linearizable"


@dataclass(frozen=True, slots=True)
class Committed:
    """An entry that some node considers committed, and the term in which that first happened."""

    entry: Entry
    in_term: int


@dataclass(slots=True)
class _Known:
    """An entry in some log, by index and term. ``only_at`` is the only node that had it, or None if several did."""

    entry: Entry
    previous_term: int | None
    only_at: int | None


class Checks:
    """Sees every node of a world at every step, and remembers what must never change."""

    def __init__(self, disks: dict[int, Disk], statistics: Statistics) -> None:
        self.committed: dict[int, Committed] = {}
        """The committed entries by index, without gaps."""
        self.acknowledged: dict[str, int] = {}
        """The index of each acknowledged command."""
        self.latest_leader: RaftMember | None = None
        """The leader with the highest term so far."""
        self.disks = disks
        self.make_image: Callable[[], Image] = Image
        self._replayed: list[Image] = []
        self.on_committed: Callable[[Entry], None] = lambda _: None
        """Other checks see each entry when it is committed."""
        self._statistics = statistics
        self._leaders: dict[int, int] = {}
        self._votes: dict[tuple[int, int], int] = {}
        """Whom each node has voted for in each term."""
        self._entries: dict[tuple[int, int], _Known] = {}
        self._commits: dict[int, int] = {}
        self._members: dict[int, Configuration] = {}
        """Each node's view of the commit index and the membership after its last step."""
        self._commands: dict[str, int] = {}
        self._history: dict[str, list[tuple[int, str]]] = {}
        """For each key the indexes at which it was set, and to what."""
        self._refused: set[str] = set()
        self._completed_index = 0
        self._voters: tuple[int, frozenset[int]] | None = None

    def started(self, member: RaftMember) -> None:
        """A node starts from its durable state, with at most a snapshot applied.

        Unsynced entries that a single node lost never existed elsewhere. Any part of a failed write may be on disk.
        """
        self._commits[member.node_id] = member.image.applied_index
        self._members[member.node_id] = member.core.configuration
        if [each.node_id for each in member.core.configuration.members] == [member.node_id]:
            self.forgot(member)

    def forgot(self, member: RaftMember) -> None:
        """A single node continues its term from what is on disk. The entries it dropped never existed elsewhere."""
        own = [place for place, known in self._entries.items() if known.only_at == member.node_id]
        for place in own:
            del self._entries[place]
        log = member.core.log
        previous_term: int | None = None
        for entry in log.entries(log.prev_index + 1, log.last_index):
            self._check_matching(member, entry, previous_term)
            previous_term = entry.term

    def handed_out(self, member: RaftMember, ready: Ready) -> None:
        """New entries must be appended at a valid position."""
        if ready.snapshot is not None:
            self._statistics.snapshots_installed += 1
            self._check_snapshot(member, ready.snapshot)
        if not ready.entries:
            return
        log = member.core.log
        known_commit = self._commits[member.node_id]
        if ready.entries[0].index <= known_commit and ready.snapshot is None:
            raise Violation(
                COMMITTED_KEPT,
                f"node {member.node_id} overwrites entry {ready.entries[0].index}, which it knew was committed",
            )
        previous_term = log.term_at(ready.entries[0].index - 1)
        for entry in ready.entries:
            self._check_matching(member, entry, previous_term)
            previous_term = entry.term
            if entry.kind == KIND_CONFIGURATION and member.core.role is Role.LEADER and entry.term == member.core.term:
                self._check_change(member, entry)

    def sending(self, member: RaftMember, message: Message) -> None:
        """What a message promises must be on stable storage."""
        disk = self.disks[member.node_id]
        hard_state = disk.hard_state
        match message:
            case VoteResponse(is_pre=False, is_granted=True):
                self._check_vote(member.node_id, message.term, message.to)
                is_synced = hard_state.term > message.term or hard_state == (message.term, message.to)
            case VoteRequest(is_pre=False):
                self._check_vote(member.node_id, message.term, member.node_id)
                is_synced = hard_state.term > message.term or hard_state == (message.term, member.node_id)
            case AppendResponse(is_success=True):
                is_synced = hard_state.term >= message.term and disk.last_index >= message.index
            case SnapshotResponse(is_done=True):
                is_synced = hard_state.term >= message.term and disk.last_index >= message.last_index
            case _:
                return
        if not is_synced:
            raise Violation(
                PERSIST_FIRST,
                f"node {member.node_id} sends {message}; it has synced {hard_state} and entry {disk.last_index}",
            )

    def applied(self, member: RaftMember, entry: Entry) -> None:
        """Every node applies the same entry at the same index."""
        committed = self.committed.get(entry.index)
        if committed is None:
            self._note_committed(member, entry)
        elif committed.entry != entry:
            raise Violation(
                STATE_MACHINE_SAFETY,
                f"node {member.node_id} applies {entry}, and another has applied {committed.entry}",
            )

    def restored(self, member: RaftMember, snapshot: Snapshot) -> None:
        """A restored image must equal the result of applying the entries."""
        self._check_image(member.node_id, snapshot.last_index, member.image)

    def snapshot_taken(self, member: RaftMember, snapshot: Snapshot) -> None:
        """A snapshot's metadata must match its content."""
        self._statistics.snapshots_taken += 1
        self._check_snapshot(member, snapshot)

    def settled(self, member: RaftMember) -> None:
        """Check the leader and the committed entries after each step."""
        core = member.core
        if core.role is Role.LEADER:
            self._check_leader(member)
        known = self._commits[member.node_id]
        if core.commit != known:
            self._check_commit(member, known)
            self._commits[member.node_id] = core.commit
        self._members[member.node_id] = core.configuration

    def begin_operation(self) -> int:
        """Begin a client operation. Return the lowest index that its result must reflect."""
        return self._completed_index

    def command_acknowledged(self, command_id: str, index: int, asked_at: int) -> None:
        """An acknowledged command must be committed, after every operation that finished before it began."""
        if command_id in self._refused:
            raise Violation(AT_MOST_ONCE, f"command {command_id} was refused and is acknowledged")
        if self._commands.get(command_id) != index:
            raise Violation(ACKNOWLEDGED_KEPT, f"command {command_id} is acknowledged, but isn't entry {index}")
        if index <= asked_at:
            raise Violation(
                LINEARIZABLE, f"command {command_id} came after {asked_at} was complete, but is entry {index}"
            )
        self.acknowledged[command_id] = index
        self._completed_index = max(self._completed_index, index)

    def command_refused(self, command_id: str) -> None:
        """A command was definitely refused."""
        if command_id in self._commands:
            raise Violation(AT_MOST_ONCE, f"command {command_id} is both applied and refused")
        self._refused.add(command_id)

    def read_answered(self, key: str, value: str | None, index: int, asked_at: int) -> None:
        """A read must see every operation that finished before it began."""
        if index < asked_at:
            raise Violation(
                LINEARIZABLE, f"a read of {key} began after {asked_at} was complete, but is answered as of {index}"
            )
        history = self._history.get(key, [])
        place = bisect_right(history, index, key=lambda written: written[0])
        expected = history[place - 1][1] if place else None
        if value != expected:
            raise Violation(LINEARIZABLE, f"a read of {key} as of {index} gives {value} instead of {expected}")
        self._completed_index = max(self._completed_index, index)

    def check_end(self, member: RaftMember) -> None:
        """At the end, all nodes must have the same state, including every acknowledged command."""
        self._check_image(member.node_id, member.image.applied_index, member.image)
        applied_index = member.image.applied_index
        due = {command_id for command_id, index in self.acknowledged.items() if index <= applied_index}
        missing = due - set(member.image.commands)
        if missing:
            raise Violation(ACKNOWLEDGED_KEPT, f"node {member.node_id} lacks {sorted(missing)}")

    def image_at(self, index: int) -> Image:
        """The image after applying entries up to this one. Valid until the next call, which may reuse it."""
        earlier = [image for image in self._replayed if image.applied_index <= index]
        image = max(earlier, key=lambda each: each.applied_index, default=None)
        if image is None:
            image = self.make_image()
            self._replayed.append(image)
        for at in range(image.applied_index + 1, index + 1):
            entry = self.committed[at].entry
            image.apply(at, decode_command(entry.payload) if entry.kind == KIND_COMMAND else None)
        return image

    def _check_matching(self, member: RaftMember, entry: Entry, previous_term: int | None) -> None:
        """Two logs that have an entry of the same index and term are the same up to there (by induction)."""
        known = self._entries.get((entry.index, entry.term))
        if known is None:
            self._entries[entry.index, entry.term] = _Known(entry, previous_term, member.node_id)
            return
        if known.only_at != member.node_id:
            known.only_at = None
        is_first = previous_term is None or known.previous_term is None
        if known.entry != entry or (not is_first and known.previous_term != previous_term):
            raise Violation(
                LOG_MATCHING,
                f"node {member.node_id} has {entry} after term {previous_term},"
                f" another has {known.entry} after term {known.previous_term}",
            )

    def _check_vote(self, voter: int, term: int, candidate: int) -> None:
        earlier = self._votes.setdefault((voter, term), candidate)
        if earlier != candidate:
            raise Violation(ONE_VOTE, f"node {voter} votes for node {candidate} in term {term}, after node {earlier}")

    def _check_leader(self, member: RaftMember) -> None:
        term = member.core.term
        leader = self._leaders.get(term)
        if leader == member.node_id:
            if self.latest_leader is None or term >= self.latest_leader.core.term:
                self.latest_leader = member
            return
        if leader is not None:
            raise Violation(ELECTION_SAFETY, f"nodes {leader} and {member.node_id} both lead in term {term}")
        self._leaders[term] = member.node_id
        self._statistics.elections += 1
        member.node.note(f"leads in term {term}")
        if self.latest_leader is None or term >= self.latest_leader.core.term:
            self.latest_leader = member
        self._check_completeness(member)

    def _check_completeness(self, member: RaftMember) -> None:
        core = member.core
        for index, committed in self.committed.items():
            if committed.in_term >= core.term or index <= core.log.prev_index:
                continue
            term = core.log.term_at(index)
            if term != committed.entry.term:
                raise Violation(
                    LEADER_COMPLETENESS,
                    f"node {member.node_id} leads in term {core.term} without {committed.entry}: it has {term} there",
                )
        if core.log.prev_index > 0:
            self._check_boundary(member, core.log.prev_index, core.log.prev_term)

    def _check_boundary(self, member: RaftMember, index: int, term: int) -> None:
        committed = self.committed.get(index)
        if committed is None or committed.entry.term != term:
            raise Violation(
                SNAPSHOT_FACTS,
                f"node {member.node_id} has a snapshot of term {term} at {index}, where {committed} is committed",
            )

    def _check_commit(self, member: RaftMember, known: int) -> None:
        core = member.core
        if core.commit < known:
            raise Violation(COMMITTED_KEPT, f"node {member.node_id} takes back entries {core.commit + 1} to {known}")
        if core.role is Role.LEADER and core.configuration.voters != {member.node_id}:
            self._check_counted(member)
        if core.log.prev_index > known:
            self._check_boundary(member, core.log.prev_index, core.log.prev_term)
        for entry in core.log.entries(max(known, core.log.prev_index) + 1, core.commit):
            committed = self.committed.get(entry.index)
            if committed is None:
                self._note_committed(member, entry)
            elif committed.entry != entry:
                raise Violation(
                    STATE_MACHINE_SAFETY,
                    f"node {member.node_id} commits {entry}, and another has committed {committed.entry}",
                )
        if core.log.last_index < core.commit:
            raise Violation(
                STATE_MACHINE_SAFETY,
                f"node {member.node_id} commits up to {core.commit}, but has {core.log.last_index} entries",
            )

    def _check_counted(self, member: RaftMember) -> None:
        core = member.core
        term = core.log.term_at(core.commit)
        if term != core.term:
            raise Violation(
                COMMIT_RULE, f"node {member.node_id} leads in term {core.term} and commits {core.commit} of {term}"
            )
        # within one step, it may have counted the replicas first and then begun a membership change
        if not any(
            self._is_synced_by_majority(configuration.voters, core.commit, term)
            for configuration in (core.configuration, self._members[member.node_id])
        ):
            synced = [node_id for node_id in self.disks if self._has_synced(node_id, core.commit, term)]
            raise Violation(
                COMMIT_MAJORITY,
                f"node {member.node_id} commits {core.commit}; of {sorted(core.configuration.voters)} {synced} have it",
            )

    def _is_synced_by_majority(self, voters: frozenset[int], index: int, term: int) -> bool:
        synced = sum(self._has_synced(voter, index, term) for voter in voters)
        return synced > len(voters) // 2

    def _has_synced(self, node_id: int, index: int, term: int) -> bool:
        disk = self.disks[node_id]
        return disk.snapshot.last_index >= index or disk.term_at(index) == term

    def _note_committed(self, member: RaftMember, entry: Entry) -> None:
        if entry.index != len(self.committed) + 1:
            raise Violation(STATE_MACHINE_SAFETY, f"entry {entry.index} is committed before earlier entries")
        self.committed[entry.index] = Committed(entry, member.core.term)
        self.on_committed(entry)
        self._statistics.committed += 1
        if entry.kind == KIND_COMMAND:
            command_id, key, value = decode_command(entry.payload)
            self._history.setdefault(key, []).append((entry.index, value))
            if command_id in self._commands or command_id in self._refused:
                raise Violation(AT_MOST_ONCE, f"command {command_id} is committed again, or was refused")
            self._commands[command_id] = entry.index
        elif entry.kind == KIND_CONFIGURATION:
            self._check_step(entry, decode_configuration(entry.payload))

    def _check_change(self, member: RaftMember, entry: Entry) -> None:
        """When a leader begins a change, the last one is committed, and so is an entry of the leader's own term."""
        core = member.core
        if core.configuration.voters == {member.node_id}:
            return
        open_changes = [
            other.index
            for other in core.log.entries(core.commit + 1, entry.index - 1)
            if other.kind == KIND_CONFIGURATION
        ]
        if open_changes or core.log.term_at(core.commit) != core.term:
            raise Violation(
                ONE_CHANGE,
                f"node {member.node_id} begins change {entry.index} in term {core.term} with {core.commit} committed,"
                f" of term {core.log.term_at(core.commit)}; open changes: {open_changes}",
            )

    def _check_step(self, entry: Entry, configuration: Configuration) -> None:
        self._statistics.changes += 1
        before, self._voters = self._voters, (entry.index, configuration.voters)
        if before is not None and len(before[1] ^ configuration.voters) > 1 and len(before[1]) > 1:
            raise Violation(ONE_CHANGE, f"entries {before[0]} and {entry.index} differ in more than one voter")

    def _check_snapshot(self, member: RaftMember, snapshot: Snapshot) -> None:
        self._check_boundary(member, snapshot.last_index, snapshot.last_term)
        image = self.make_image()
        image.restore(snapshot.data)
        self._check_image(member.node_id, snapshot.last_index, image)

    def _check_image(self, node_id: int, index: int, image: Image) -> None:
        if image.dump() != self.image_at(index).dump():
            raise Violation(SNAPSHOT_FACTS, f"node {node_id} has an image at {index} that doesn't match its entries")
