"""`RaftNode`, the core of Raft for one member: elections, and the follower's side of replication.

It has no I/O. A *driver*, such as `MetadataLog`, calls it and carries out each `Ready` that it returns. The leader's
side is in ``leadership``. "Thesis" means Ongaro's *Consensus: Bridging Theory and Practice* (2014).
"""

from dataclasses import replace
from random import Random
from typing import Any

from walrusmq.consensus.entry import KIND_COMMAND, KIND_CONFIGURATION, Entry
from walrusmq.consensus.raft.config import MAX_APPLIED_AT_ONCE, RaftConfig
from walrusmq.consensus.raft.configuration import Change, Configuration, decode_configuration, encode_configuration
from walrusmq.consensus.raft.election_timer import ElectionTimer
from walrusmq.consensus.raft.errors import NotLeader, RaftViolation
from walrusmq.consensus.raft.incoming_snapshot import IncomingSnapshot
from walrusmq.consensus.raft.leadership import Leadership
from walrusmq.consensus.raft.log_view import LogView
from walrusmq.consensus.raft.types import (
    NOBODY,
    AppendRequest,
    AppendResponse,
    HardState,
    Message,
    ReadDone,
    Ready,
    Receipt,
    Role,
    Snapshot,
    SnapshotPiece,
    SnapshotResponse,
    Status,
    TimeoutNow,
    VoteRequest,
    VoteResponse,
    without_promises_from,
)

MAX_TERM_STEP = 1 << 32
"""A message is ignored if it is more than this many terms ahead, so that a faulty member can't overflow the term."""


class RaftNode:
    """Call `step`, `tick`, `propose` and the like, then `ready` until it returns None."""

    def __init__(
        self,
        config: RaftConfig,
        hard_state: HardState,
        snapshot: Snapshot,
        log: LogView,
        now_s: float,
        random: Random,
    ) -> None:
        """``log`` must reach back to the snapshot. ``random`` is only used for election times."""
        assert log.prev_index <= snapshot.last_index <= log.last_index, "there is a gap between snapshot and log"
        self.config = config
        self.node_id = config.node_id
        self.log = log
        self.snapshot = snapshot

        self.term, self.vote = hard_state
        self.role = Role.FOLLOWER
        self.elections = 0
        """How often this node has stood for election."""
        self.leader = NOBODY
        self.commit = snapshot.last_index

        self._configurations = [(snapshot.last_index, _configuration_in(snapshot, config))]
        self._record_configurations(log.entries(snapshot.last_index + 1, log.last_index))

        self._leadership: Leadership | None = None
        self._votes: set[int] = set()
        self._refusals: set[int] = set()
        self._ballots: set[int] | None = None
        """The votes for this node in this term, or None unless it has stood and knows no winner.

        They outlast the election timeout, because a voter with a slow disk answers late.
        """

        self._leader_heard_s = float("-inf")
        self._timer = ElectionTimer(config, random)
        self._incoming: IncomingSnapshot | None = None

        self._saved_hard_state = hard_state
        self._synced_hard_state = hard_state
        self._saved_index = log.last_index
        """The last entry that was handed out to be persisted."""
        self._installed: Snapshot | None = None
        self._applied_index = snapshot.last_index
        """The last committed entry that was handed out."""

        self._messages: list[Message] = []
        self._messages_after: list[Message] = []
        self._reads: list[ReadDone] = []

        self._timer.restart(now_s)
        self._begin_alone(now_s)

    @property
    def configuration(self) -> Configuration:
        """The current members. A change takes effect with its entry, committed or not (thesis §4.1)."""
        return self._configurations[-1][1]

    @property
    def configuration_index(self) -> int:
        """The index of the entry with these members."""
        return self._configurations[-1][0]

    def is_member(self, node_id: int) -> bool:
        """Whether a node is a member, or was one before an uncommitted change."""
        return (self.configuration.member(node_id) or self.configuration_at(self.commit).member(node_id)) is not None

    def configuration_at(self, index: int) -> Configuration:
        """The members after this entry, for a snapshot."""
        return next(members for at, members in reversed(self._configurations) if at <= index)

    def encoded_members_at(self, index: int) -> bytes:
        """Like `configuration_at`, but encoded for a snapshot. Empty if the group has never had a second member."""
        at, members = next((at, members) for at, members in reversed(self._configurations) if at <= index)
        return self.snapshot.configuration if at == self.snapshot.last_index else encode_configuration(members)

    def forget_unsynced(self) -> None:
        """Drop the unsynced entries after a disk error. Only valid if this node is the sole member.

        No other node has these entries, and none of them was acknowledged.
        """
        assert len(self.configuration.members) == 1, "other members may have these entries"
        self.log.cut_from(self.log.persisted_index + 1)
        self._saved_index = self.log.last_index

    @property
    def status(self) -> Status:
        """The group as this node sees it."""
        return Status(self.role, self.term, self.leader, self.commit, self.log.last_index, self.configuration)

    @property
    def leadership(self) -> Leadership | None:
        """The leader state. None if this node doesn't lead."""
        return self._leadership

    @property
    def accepts_proposals(self) -> bool:
        """Whether this node leads, and isn't transferring leadership."""
        return self._leadership is not None and not self._leadership.is_transferring

    @property
    def may_serve(self) -> bool:
        """Whether this node leads, and has committed everything that earlier leaders have."""
        return self._leadership is not None and self.commit >= self._leadership.first_index

    @property
    def quorum_confirmed_s(self) -> float:
        """The start of the last round that a majority confirmed. -inf if this node doesn't lead."""
        return float("-inf") if self._leadership is None else self._leadership.rounds.confirmed_began_s

    def propose(self, payload: bytes) -> tuple[int, int]:
        """Add a command to the log. Returns its index and term, which identify the outcome.

        Raises NotLeader, TooMuchUncommitted.
        """
        return self._leading().propose(payload, KIND_COMMAND)

    def change_members(self, change: Change) -> tuple[int, int]:
        """Change the members. Returns index and term like `propose`. Raises NotLeader, ChangeRefused."""
        leadership = self._leading()
        changed = leadership.checked_change(change)
        if len(self.configuration.members) == 1:
            # A single node doesn't store its vote. Make the next Ready store it, because a second member is coming.
            self._saved_hard_state = HardState(self.term)
        place = leadership.propose(encode_configuration(changed), KIND_CONFIGURATION)
        leadership.members_changed()
        return place

    def read_index(self, read_id: int) -> None:
        """Ask for the index that must be applied for an up-to-date read. `Ready.reads` has the answer.

        Raises NotLeader, TooMuchUncommitted.
        """
        self._leading().read(read_id)

    def transfer_leadership(self, target: int, now_s: float) -> None:
        """Transfer leadership to another voter. It is brought up to date, then it starts an election.

        Proposals are refused until it leads, or for an election timeout. Raises NotLeader, ChangeRefused.
        """
        self._leading().transfer(target, now_s)

    def compact(self, snapshot: Snapshot, keep_from_index: int) -> None:
        """Drop entries before ``keep_from_index``, now that a synced snapshot covers them."""
        assert snapshot.last_index <= self._applied_index, "a snapshot only has applied entries"
        if snapshot.last_index <= self.snapshot.last_index:
            return
        self.snapshot = snapshot
        last = min(keep_from_index - 1, snapshot.last_index)
        if last > self.log.prev_index:
            self.log.compact(last)
        while len(self._configurations) > 1 and self._configurations[1][0] <= snapshot.last_index:
            del self._configurations[0]
        if self._configurations[0][0] < snapshot.last_index:
            self._configurations[0] = snapshot.last_index, self._configurations[0][1]

    @property
    def idle_until_s(self) -> float | None:
        """The time until which this node needs no `tick` if nothing else happens. None if it needs regular ticks."""
        if self._leadership is not None:
            return self._leadership.idle_until_s
        return None if self.leader == NOBODY else self._timer.due_s

    def tick(self, now_s: float) -> None:
        """Report the time. Call this a few times in each heartbeat interval, but see `idle_until_s`."""
        if self._leadership is not None:
            self._leadership.tick(now_s)
        elif now_s >= self._timer.due_s:
            self._timer.postpone(now_s)
            self.leader = NOBODY
            if self._may_campaign() and not self._is_storing_vote:
                self._pre_vote(now_s)

    def leader_has_crashed(self, leader: int, now_s: float) -> None:
        """Stop waiting for this leader. If that is a mistake, the voters who still hear it refuse the pre-vote."""
        if leader != self.leader or self._leadership is not None:
            return

        self.leader = NOBODY
        self._leader_heard_s = float("-inf")
        voters = sorted(self.configuration.voters - {leader})
        if self.node_id in voters:
            self._timer.stagger(voters.index(self.node_id), len(voters), now_s)

    def step(self, message: Message, now_s: float) -> None:
        """Handle a message. Messages may come in any order, repeatedly, and from anybody."""
        if message.to != self.node_id or message.term > self.term + MAX_TERM_STEP:
            return
        if isinstance(message, VoteRequest):
            self._vote_requested(message, now_s)
            return

        is_leaders = isinstance(message, AppendRequest | SnapshotPiece | TimeoutNow)
        if is_leaders and not self._may_lead(message.sender, now_s):
            return

        is_promise = isinstance(message, VoteResponse) and message.is_pre and message.is_granted
        if message.term > self.term and not is_promise:
            self.follow(message.term, message.sender if is_leaders else NOBODY, now_s)
        elif message.term < self.term:
            self._reject_stale(message)
            return

        match message:
            case VoteResponse():
                self._vote_came(message, now_s)
            case AppendRequest():
                self._heard_leader(message.sender, now_s, is_idle=message.is_idle)
                self._append(message)
            case SnapshotPiece():
                self._heard_leader(message.sender, now_s)
                self._receive_piece(message)
            case TimeoutNow():
                if self.node_id in self.configuration.voters and self._leadership is None:
                    self._campaign(now_s, is_transfer=True)
            case AppendResponse():
                if self._leadership is not None:
                    self._leadership.append_answered(message, now_s)
            case SnapshotResponse():
                if self._leadership is not None:
                    self._leadership.piece_answered(message, now_s)

    def ready(self, now_s: float) -> Ready | None:
        """The work that has accumulated since the last call, or None if there is none.

        A driver sends ``messages``, then persists hard state, snapshot and entries, in that order and one Ready after
        another. Once they are synced, it calls `persisted` and sends ``messages_after``. A Ready with nothing to
        persist still waits for the earlier ones. An installed snapshot is restored into the state machine once it is
        synced, and before any later ``committed`` is applied.
        """
        if self._leadership is not None:
            self._leadership.send(now_s)

        hard_state = HardState(self.term, self.vote)
        new_hard_state = hard_state if hard_state != self._saved_hard_state else None
        self._saved_hard_state = hard_state

        snapshot = self._installed
        self._installed = None
        entries = tuple(self.log.entries(self._saved_index + 1, self.log.last_index))
        self._saved_index = self.log.last_index

        ready = Ready(
            messages=tuple(self._messages),
            hard_state=new_hard_state,
            snapshot=snapshot,
            entries=entries,
            messages_after=tuple(self._messages_after),
            committed=self._next_committed(),
            reads=tuple(self._reads),
        )
        self._messages.clear()
        self._messages_after.clear()
        self._reads.clear()

        if ready.must_persist or ready.messages or ready.messages_after or ready.committed or ready.reads:
            return ready
        return None

    def persisted(self, receipt: Receipt, now_s: float) -> None:
        """Report that a Ready was persisted and synced. Call this in the order of the Readies."""
        if receipt.hard_state is not None:
            self._synced_hard_state = receipt.hard_state
        if receipt.last_index and self.log.term_at(receipt.last_index) == receipt.last_term:
            self.log.persisted_index = max(self.log.persisted_index, receipt.last_index)
        if receipt.hard_state == (self.term, self.node_id):
            self._count_ballot(self.node_id, now_s)
        if self._leadership is not None:
            self._leadership.advance_commit(now_s)

    def _next_committed(self) -> tuple[Entry, ...]:
        last = min(self.commit, self.log.persisted_index, self._applied_index + MAX_APPLIED_AT_ONCE)
        if last <= self._applied_index:
            return ()
        committed = tuple(self.log.entries(self._applied_index + 1, last))
        self._applied_index = last
        return committed

    def send(self, message: Message) -> None:
        """Send a message at once."""
        self._messages.append(message)

    def append(self, entry: Entry) -> None:
        """Append a new entry as the leader."""
        self.log.append((entry,))
        if entry.kind == KIND_CONFIGURATION:
            self._record_configurations((entry,))

    def read_done(self, read_id: int, index: int | None) -> None:
        """Answer a read."""
        self._reads.append(ReadDone(read_id, index))

    def follow(self, term: int, leader: int, now_s: float) -> None:
        """Become a follower in this term."""
        if term > self.term:
            self.term = term
            self.vote = NOBODY
            self._ballots = None

        if self._leadership is not None:
            for read_id in self._leadership.rounds.give_up():
                self.read_done(read_id, None)
            self._leadership = None

        self.role = Role.FOLLOWER
        self.leader = leader
        self._votes.clear()
        self._refusals.clear()

        self._timer.restart(now_s)
        if self.configuration.voters == {self.node_id}:  # nobody else can lead: there is nobody to wait for
            self._timer.due_s = now_s

    def _begin_alone(self, now_s: float) -> None:
        """The only voter becomes the leader without an election.

        If no other node has ever been a member, nobody else can have led in this term or hold its entries. So the term
        can stay, and startup needs no write.
        """
        if self.configuration.voters != {self.node_id}:
            return
        has_had_others = self.snapshot.configuration or self.configuration_index > self.snapshot.last_index
        if has_had_others or self.configuration.learners or self.vote not in (NOBODY, self.node_id):
            self._campaign(now_s)
            return
        self.vote = self.node_id
        # There is no need to save the vote: there are no peers.
        self._saved_hard_state = self._synced_hard_state = HardState(self.term, self.vote)
        self.commit = self.log.last_index
        self._lead(now_s, self.log.last_index)

    def _may_lead(self, node_id: int, now_s: float) -> bool:
        """Whether to accept another node as a leader or candidate.

        Normally only voters are accepted. But this node may have missed a learner's promotion, so it accepts any node
        while it has no leader. A sole voter never does, because no promotion can happen without it.
        """
        voters = self.configuration.voters
        if node_id in voters or node_id == self.leader:
            return True
        return voters != {self.node_id} and not self._hears_leader(now_s)

    def _hears_leader(self, now_s: float) -> bool:
        """Whether this node leads, or has heard from the leader within the shortest election time."""
        return self._leadership is not None or now_s < self._leader_heard_s + self.config.election_min_s

    @property
    def _is_storing_vote(self) -> bool:
        """Whether this node's term or vote isn't synced yet. It then neither begins nor supports another election.

        So an election lasts as long as its disks need, and no timeout cuts it short. A disk that hangs blocks nothing:
        an election that needs this node's pre-vote would need its synced vote too.
        """
        return self._synced_hard_state != (self.term, self.vote)

    def _may_campaign(self) -> bool:
        """Whether this node may start an election.

        Voters may. So may a former voter, until it knows that the change is committed. It might be the only node with
        that entry: no other could win then, and nothing would ever be committed (thesis §4.2.2). A node's own vote
        counts only if it is still a voter.
        """
        if self.node_id in self.configuration.voters:
            return True
        return self.configuration_index > self.commit and self.node_id in self._configurations[-2][1].voters

    def _pre_vote(self, now_s: float) -> None:
        """Ask whether this node could win an election, before it raises its term (pre-vote, thesis §9.6)."""
        self.role = Role.PRE_CANDIDATE
        self._votes = {self.node_id}
        self._refusals.clear()
        for voter in self.configuration.voters - {self.node_id}:
            self.send(self._vote_request(voter, self.term + 1, is_pre=True))
        self._count_votes(now_s)

    def _campaign(self, now_s: float, *, is_transfer: bool = False) -> None:
        self.term += 1
        self.vote = self.node_id
        self.role = Role.CANDIDATE
        self.elections += 1
        self.leader = NOBODY
        self._ballots = set()
        self._refusals.clear()
        self._timer.restart(now_s)
        for voter in self.configuration.voters - {self.node_id}:
            self._messages_after.append(self._vote_request(voter, self.term, is_transfer=is_transfer))

    def _vote_request(self, voter: int, term: int, *, is_pre: bool = False, is_transfer: bool = False) -> VoteRequest:
        return VoteRequest(
            sender=self.node_id,
            to=voter,
            term=term,
            last_index=self.log.last_index,
            last_term=self.log.last_term,
            is_pre=is_pre,
            is_transfer=is_transfer,
        )

    def _vote_requested(self, request: VoteRequest, now_s: float) -> None:
        is_disturbing = not request.is_transfer and self._hears_leader(now_s)
        is_protected = is_disturbing or not self._may_lead(request.sender, now_s)
        is_new_enough = (request.last_term, request.last_index) >= (self.log.last_term, self.log.last_index)

        if request.is_pre:
            is_granted = request.term > self.term and is_new_enough and not (is_protected or self._is_storing_vote)
            if self._timer.is_staggered(now_s):
                is_granted = is_granted and self._gives_way(request, now_s)
                # The refused candidate knows of the crash too, so it would grant this node's pre-vote now.
                if not is_granted:
                    self._timer.due_s = now_s
            self.send(self._vote_response(request, is_granted, request.term if is_granted else self.term))
            return

        if request.term > self.term:
            if is_protected:
                return
            self.follow(request.term, NOBODY, now_s)

        is_granted = request.term == self.term and self.vote in (NOBODY, request.sender) and is_new_enough
        if is_granted:
            self.vote = request.sender
            self._timer.restart(now_s)
        self._messages_after.append(self._vote_response(request, is_granted, self.term))

    def _gives_way(self, request: VoteRequest, now_s: float) -> bool:
        """Whether to yield to a rival in staggered elections. The longer log wins, and then the lower node id."""
        is_level = (request.last_term, request.last_index) == (self.log.last_term, self.log.last_index)
        if self.role is Role.PRE_CANDIDATE and is_level and self.node_id < request.sender:
            return False
        self.role = Role.FOLLOWER
        self._timer.postpone(now_s)
        return True

    def _vote_response(self, request: VoteRequest, is_granted: bool, term: int) -> VoteResponse:
        return VoteResponse(
            sender=self.node_id, to=request.sender, term=term, is_pre=request.is_pre, is_granted=is_granted
        )

    def _vote_came(self, response: VoteResponse, now_s: float) -> None:
        if response.is_granted and not response.is_pre:
            self._count_ballot(response.sender, now_s)
            return
        requested = Role.PRE_CANDIDATE if response.is_pre else Role.CANDIDATE
        if self.role is not requested or response.sender not in self.configuration.voters:
            return
        if response.is_granted and response.term != self.term + 1:
            return

        if response.is_granted:
            self._votes.add(response.sender)
        else:
            self._refusals.add(response.sender)
        self._count_votes(now_s)

    def _count_votes(self, now_s: float) -> None:
        if self.role is Role.PRE_CANDIDATE and self._is_majority(self._votes):
            self._campaign(now_s)
        elif self._is_majority(self._refusals):
            self.follow(self.term, NOBODY, now_s)

    def _count_ballot(self, voter: int, now_s: float) -> None:
        if self._ballots is not None:
            self._ballots.add(voter)
            if self._is_majority(self._ballots):
                self._lead(now_s, self.log.last_index + 1)

    def _is_majority(self, node_ids: set[int]) -> bool:
        voters = self.configuration.voters
        return len(node_ids & voters) > len(voters) // 2

    def _lead(self, now_s: float, first_index: int) -> None:
        self._ballots = None
        self.role = Role.LEADER
        self.leader = self.node_id
        self._leadership = Leadership(self, first_index, now_s)

    def _reject_stale(self, message: Message) -> None:
        """Tell a leader of an earlier term that it has been replaced."""
        if isinstance(message, AppendRequest | SnapshotPiece):
            self.send(self._append_response(message.sender, False, 0, message.round))

    def _heard_leader(self, leader: int, now_s: float, *, is_idle: bool = False) -> None:
        if self._leadership is not None:
            raise RaftViolation(f"nodes {self.node_id} and {leader} both lead in term {self.term}")
        if self.role is not Role.FOLLOWER:
            self.follow(self.term, leader, now_s)

        self.leader = leader
        self._ballots = None
        self._leader_heard_s = now_s
        self._timer.restart(now_s, is_idle=is_idle)

    def _append(self, request: AppendRequest) -> None:
        prev = request.prev_index
        entries = request.entries
        if prev < self.log.prev_index:  # everything up to here is committed, and so identical
            entries = entries[self.log.prev_index - prev :]
            prev = self.log.prev_index
        elif self.log.term_at(prev) != request.prev_term:
            hint = self.log.common_index(prev, request.prev_term)
            refusal = self._append_response(request.sender, False, request.prev_index, request.round)
            self.send(replace(refusal, hint_index=hint, hint_term=self.log.term_at(hint) or 0))
            return

        self._merge_entries(prev, entries)
        last = prev + len(entries)
        self.commit = max(self.commit, min(request.commit, last))
        response = self._append_response(request.sender, True, min(last, self.log.last_index), request.round)

        # Answer a heartbeat even while the disk stalls, since it refers only to synced entries. A stalled disk mustn't
        # make the leader step down or sessions expire.
        if self.log.persisted_index >= last and self._synced_hard_state.term == self.term:
            self.send(response)
        else:
            self._messages_after.append(response)

    def _merge_entries(self, prev: int, entries: tuple[Entry, ...]) -> None:
        """Append the missing entries. Entries that differ, and all after them, are replaced."""
        new = 0
        while new < len(entries) and self.log.term_at(prev + 1 + new) == entries[new].term:
            new += 1
        if new == len(entries):
            return

        first = prev + 1 + new
        if first <= self.log.last_index:
            if first <= self.commit:
                raise RaftViolation(f"entry {first} is committed, and node {self.leader} would replace it")
            self.log.cut_from(first)
            self._messages_after = without_promises_from(first, self._messages_after)
            self._saved_index = min(self._saved_index, first - 1)
            while self._configurations[-1][0] >= first:
                del self._configurations[-1]

        self.log.append(entries[new:])
        self._record_configurations(entries[new:])

    def _append_response(self, to: int, is_success: bool, index: int, round_: int) -> AppendResponse:
        return AppendResponse(
            sender=self.node_id,
            to=to,
            term=self.term,
            is_success=is_success,
            index=index,
            last_index=self.log.last_index,
            round=round_,
        )

    def _record_configurations(self, entries: Any) -> None:
        for entry in entries:
            if entry.kind == KIND_CONFIGURATION:
                self._configurations.append((entry.index, decode_configuration(entry.payload)))

    def _receive_piece(self, piece: SnapshotPiece) -> None:
        if piece.last_index <= self.commit:  # perhaps it has just been installed, and isn't synced yet
            self._incoming = None
            self._messages_after.append(self._piece_response(piece, 0, is_done=True))
            return

        if self.log.term_at(piece.last_index) == piece.last_term:  # nothing is missing here
            self._incoming = None
            self.commit = piece.last_index
            self._messages_after.append(self._piece_response(piece, 0, is_done=True))
            return

        if self._incoming is None or not self._incoming.is_of(piece):
            self._incoming = IncomingSnapshot.of(piece)
        incoming = self._incoming
        if incoming is None or not incoming.add(piece):
            self.send(self._piece_response(piece, 0 if incoming is None else incoming.size, is_done=False))
            return

        self._incoming = None
        self._install(incoming.snapshot())
        self._messages_after.append(self._piece_response(piece, 0, is_done=True))

    def _install(self, snapshot: Snapshot) -> None:
        self.log.restart(snapshot.last_index, snapshot.last_term)
        self._messages_after = without_promises_from(0, self._messages_after)
        self.snapshot = self._installed = snapshot
        self.commit = self._applied_index = self._saved_index = snapshot.last_index
        self._configurations = [(snapshot.last_index, _configuration_in(snapshot, self.config))]

    def _piece_response(self, piece: SnapshotPiece, next_offset: int, *, is_done: bool) -> SnapshotResponse:
        return SnapshotResponse(
            sender=self.node_id,
            to=piece.sender,
            term=self.term,
            last_index=piece.last_index,
            next_offset=next_offset,
            is_done=is_done,
            round=piece.round,
        )

    def _leading(self) -> Leadership:
        if self._leadership is None:
            raise NotLeader(self.leader)
        return self._leadership


def _configuration_in(snapshot: Snapshot, config: RaftConfig) -> Configuration:
    return decode_configuration(snapshot.configuration) if snapshot.configuration else config.founders
