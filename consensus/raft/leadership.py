"""The leader's role in Raft: it accepts entries, replicates them, and commits them once a majority has them.

A `RaftNode` has a `Leadership` while it leads. ``rounds`` tracks its heartbeat rounds.
"""

from typing import Protocol

from walrusmq.consensus.entry import KIND_NOOP, Entry
from walrusmq.consensus.raft.config import RaftConfig
from walrusmq.consensus.raft.configuration import AddLearner, Change, Configuration
from walrusmq.consensus.raft.errors import ChangeRefused, NotLeader, TooMuchUncommitted
from walrusmq.consensus.raft.log_view import LogView
from walrusmq.consensus.raft.progress import PeerProgress, Stage
from walrusmq.consensus.raft.rounds import Rounds
from walrusmq.consensus.raft.types import (
    NOBODY,
    AppendRequest,
    AppendResponse,
    Message,
    Snapshot,
    SnapshotPiece,
    SnapshotResponse,
    TimeoutNow,
)

IDLE_AFTER_S = 1.0
"""A group is idle once it has had no new entry and no missed heartbeat for this long."""


class Leader(Protocol):
    """The Raft node's interface, as a leadership uses it."""

    config: RaftConfig
    node_id: int
    term: int
    commit: int
    log: LogView
    snapshot: Snapshot

    @property
    def configuration(self) -> Configuration: ...
    @property
    def configuration_index(self) -> int: ...
    def send(self, message: Message) -> None: ...
    def append(self, entry: Entry) -> None: ...
    def read_done(self, read_id: int, index: int | None) -> None: ...
    def follow(self, term: int, leader: int, now_s: float) -> None: ...


class Leadership:
    """The leadership of one node in one term."""

    def __init__(self, node: Leader, first_index: int, now_s: float) -> None:
        """``first_index`` is where the term's entries begin. If that is just past the log's end, a no-op is added."""
        self._node = node
        self.first_index = first_index
        self.rounds = Rounds()
        self._progress: dict[int, PeerProgress] = {}

        self._beat_s = float("-inf")
        self._beat_index = -1
        """The log's last index at the last heartbeat, or -1 after `end_idle`."""
        self._busy_s = now_s
        self.is_idle = False
        """Whether the last heartbeat has told the members that the next one may come later."""

        self._uncommitted_bytes = 0
        self._target = NOBODY
        self._target_until_s = 0.0
        self._began_s = now_s

        self.members_changed()
        if first_index > node.log.last_index:
            self._add(node.config.first_payload, KIND_NOOP)

    def propose(self, payload: bytes, kind: int) -> tuple[int, int]:
        """Add an entry. Raises TooMuchUncommitted, and NotLeader during a leadership transfer."""
        if self._target != NOBODY:
            raise NotLeader(self._target)
        if self._uncommitted_bytes + len(payload) > self._node.config.uncommitted_bytes and self._uncommitted_bytes:
            raise TooMuchUncommitted(f"{self._uncommitted_bytes} bytes are waiting to be committed")
        return self._add(payload, kind)

    def checked_change(self, change: Change) -> Configuration:
        """The members after a change. Raises ChangeRefused if it can't begin now."""
        node = self._node
        if node.commit < self.first_index:
            raise ChangeRefused("the leader hasn't committed an entry of its own term yet")
        if node.configuration_index > node.commit:
            raise ChangeRefused("another membership change is in progress")
        changed = node.configuration.with_change(change)
        if isinstance(change, AddLearner) and not change.host:
            raise ChangeRefused(f"node {change.node_id} has no address")
        return changed

    def members_changed(self) -> None:
        """Start tracking the progress of new members, and stop tracking removed members."""
        node = self._node
        others = {member.node_id for member in node.configuration.members} - {node.node_id}
        for gone in self._progress.keys() - others:
            del self._progress[gone]
        for new in others - self._progress.keys():
            self._progress[new] = PeerProgress(node.log.last_index + 1, self._began_s)

    def read(self, read_id: int) -> None:
        """Answer the read after the next round is confirmed. Raises TooMuchUncommitted."""
        if not self.rounds.add_read(read_id, max(self._node.commit, self.first_index)):
            raise TooMuchUncommitted("too many reads are waiting for a heartbeat round")

    def transfer(self, target: int, now_s: float) -> None:
        """Transfer leadership to another voter. Raises ChangeRefused."""
        if target == self._node.node_id or target not in self._node.configuration.voters:
            raise ChangeRefused(f"node {target} isn't another voter")
        if self._target != NOBODY:
            raise ChangeRefused(f"the leader is already handing over to node {self._target}")
        self._target = target
        self._target_until_s = now_s + self._node.config.election_max_s
        self._transfer_if_ready()

    @property
    def is_transferring(self) -> bool:
        """Whether this node is transferring leadership. It accepts nothing in the meantime."""
        return self._target != NOBODY

    def match_index(self, node_id: int) -> int:
        """The last entry that a member has synced, as far as the leader knows."""
        if node_id == self._node.node_id:
            return self._node.log.persisted_index
        progress = self._progress.get(node_id)
        return progress.match_index if progress is not None else 0

    def heard_s(self, node_id: int) -> float:
        """When a member was last heard from. -inf for a node that isn't a member."""
        progress = self._progress.get(node_id)
        return progress.heard_s if progress is not None else float("-inf")

    def heard_within(self, silence_s: float, now_s: float) -> set[int]:
        """This node, and the members that have been silent for less than ``silence_s``.

        The long pause between an idle group's heartbeats doesn't count as silence, because members only ever answer.
        """
        since_s = now_s - silence_s - (self._node.config.idle_heartbeat_s if self.is_idle else 0.0)
        return {self._node.node_id} | {
            node_id for node_id, progress in self._progress.items() if progress.heard_s > since_s
        }

    def tick(self, now_s: float) -> None:
        """Send heartbeats, step down if a majority is silent, and give up a leadership transfer that takes too long."""
        if not self._hears_majority(now_s):
            self._node.follow(self._node.term, NOBODY, now_s)
            return
        if self._target != NOBODY and now_s >= self._target_until_s:
            self._target = NOBODY
        for to, progress in self._progress.items():
            is_silent = now_s - progress.sent_s >= self._node.config.election_max_s
            if progress.stage is Stage.SNAPSHOT and is_silent:
                self._send_piece(to, progress, now_s)
        if now_s >= (self.idle_until_s or self._beat_s + self._node.config.heartbeat_s):
            self._begin_round(now_s)

    @property
    def idle_until_s(self) -> float | None:
        """When the next heartbeat of an idle group is due. None if the group isn't idle.

        The time is a multiple of the pause, so that the process wakes once for all its timers. The core can't use the
        runtime's ``aligned_delay_s`` for this, because that function reads the event loop's clock and may lengthen a
        pause.
        """
        pause_s = self._node.config.idle_heartbeat_s
        return (self._beat_s // pause_s + 1) * pause_s if self.is_idle and self._is_settled() else None

    def end_idle(self) -> None:
        """End the idle state, so that heartbeats are sent at the normal rate for a while."""
        self._beat_index = -1

    def _is_settled(self) -> bool:
        """Whether all members have the whole log and have answered the last heartbeat, with no new entry since."""
        last_index = self._node.log.last_index
        latest = self.rounds.latest
        if self._target != NOBODY or not self._beat_index == self._node.commit == last_index:
            return False
        return all(
            progress.confirmed_round == latest and progress.match_index == last_index
            for progress in self._progress.values()
        )

    def append_answered(self, response: AppendResponse, now_s: float) -> None:
        """Handle the response to an AppendRequest of this term."""
        if response.index > self._node.log.last_index:
            return  # no member can have entries that this leader doesn't have
        progress = self._record_contact(response.sender, response.round, now_s)
        if progress is None:
            return

        if not response.is_success:
            hint_index = self._node.log.common_index(response.hint_index, response.hint_term)
            if progress.has_forgotten(response.index, response.round):
                progress.start_over(hint_index)
            else:
                progress.record_refusal(response.index, hint_index)
        elif progress.record_match(response.index):
            progress.matched_round = self.rounds.latest
            self.advance_commit(now_s)
            self._transfer_if_ready()

        if response.round > progress.sent_round:
            if progress.stage is Stage.PROBE:
                progress.is_waiting = False
            elif progress.stage is Stage.REPLICATE and progress.match_index < progress.next_index - 1:
                self._check_unacknowledged(response, progress)

        self._confirm_rounds()

    def _check_unacknowledged(self, response: AppendResponse, progress: PeerProgress) -> None:
        """Handle a member that has answered a later heartbeat, but hasn't acknowledged the entries sent before it.

        If its log is too short, the entries were lost, and are sent again. Otherwise they are still being synced, or
        the acknowledgement was lost. The leader then asks for a new acknowledgement.
        """
        prev_index = progress.next_index - 1
        prev_term = self._node.log.term_at(prev_index)
        if response.last_index < prev_index or prev_term is None:
            progress.record_loss()
        else:
            self._send_append(response.sender, progress, prev_index, prev_term)

    def piece_answered(self, response: SnapshotResponse, now_s: float) -> None:
        """Handle the response to a piece of a snapshot."""
        progress = self._record_contact(response.sender, response.round, now_s)
        if progress is None:
            return

        if response.is_done:
            if progress.record_match(response.last_index):
                progress.matched_round = self.rounds.latest
                self.advance_commit(now_s)
        elif progress.stage is Stage.SNAPSHOT and response.last_index == progress.snapshot_index:
            has_come = response.next_offset > progress.snapshot_offset
            progress.snapshot_offset = response.next_offset
            # Without progress, `tick` resends later. Resending here would double the traffic after a duplicate
            # response.
            if has_come:
                self._send_piece(response.sender, progress, now_s)

        self._confirm_rounds()

    def advance_commit(self, now_s: float) -> None:
        """Commit what a majority has synced. Entries of earlier terms don't count by themselves (§5.4.2)."""
        node = self._node
        voters = node.configuration.voters
        matched = sorted((self.match_index(voter) for voter in voters), reverse=True)
        index = matched[len(voters) // 2]
        if index <= node.commit or node.log.term_at(index) != node.term:
            return

        for entry in node.log.entries(node.commit + 1, index):
            if entry.index >= self.first_index:
                self._uncommitted_bytes -= len(entry.payload)
        node.commit = index

        if node.configuration_index <= index and node.node_id not in voters:
            self._send_commit()
            node.follow(node.term, NOBODY, now_s)

    def send(self, now_s: float) -> None:
        """Send the entries that other members lack, as far as allowed now."""
        if self.rounds.is_wanted:
            self._begin_round(now_s)
        # Sync a membership change before sending it. Otherwise a node that was alone until now could lose the change in
        # a crash, and then write a different entry at the same index in the same term.
        if self._node.configuration_index <= self._node.log.persisted_index:
            for to, progress in self._progress.items():
                self._send_entries(to, progress, now_s)
        self._send_commit()

    def _send_entries(self, to: int, progress: PeerProgress, now_s: float) -> None:
        log = self._node.log
        while progress.may_send():
            if progress.stage is Stage.REPLICATE and progress.next_index > log.last_index:
                return

            prev_index = progress.next_index - 1
            prev_term = log.term_at(prev_index)
            if prev_term is None:
                progress.needs_snapshot(self._node.snapshot.last_index)
                self._send_piece(to, progress, now_s)
                return

            entries = log.piece(progress.next_index, self._node.config.message_bytes)
            last_index = prev_index + len(entries)
            self._send_append(to, progress, prev_index, prev_term, entries)
            progress.record_send(last_index, sum(len(entry.payload) for entry in entries), self.rounds.latest)

    def _send_append(
        self, to: int, progress: PeerProgress, prev_index: int, prev_term: int, entries: tuple[Entry, ...] = ()
    ) -> None:
        node = self._node
        commit = min(node.commit, prev_index + len(entries))
        progress.sent_commit = max(progress.sent_commit, commit)
        node.send(
            AppendRequest(
                sender=node.node_id,
                to=to,
                term=node.term,
                prev_index=prev_index,
                prev_term=prev_term,
                commit=commit,
                round=self.rounds.latest,
                entries=entries,
                is_idle=self.is_idle,
            )
        )

    def _send_beat(self, to: int, progress: PeerProgress) -> None:
        """Send a heartbeat that can't be refused.

        It refers to an entry that the follower has, or to the log's start.
        """
        prev_term = self._node.log.term_at(progress.match_index)
        if prev_term is None:
            self._send_append(to, progress, 0, 0)
        else:
            self._send_append(to, progress, progress.match_index, prev_term)

    def _send_piece(self, to: int, progress: PeerProgress, now_s: float) -> None:
        node = self._node
        snapshot = node.snapshot
        if snapshot.last_index != progress.snapshot_index:
            progress.needs_snapshot(snapshot.last_index)
        start = progress.snapshot_offset
        progress.sent_s = now_s

        node.send(
            SnapshotPiece(
                sender=node.node_id,
                to=to,
                term=node.term,
                last_index=snapshot.last_index,
                last_term=snapshot.last_term,
                configuration=snapshot.configuration,
                offset=start,
                size=len(snapshot.data),
                data=snapshot.data[start : start + node.config.piece_bytes],
                round=self.rounds.latest,
            )
        )

    def _send_commit(self) -> None:
        log = self._node.log
        for to, progress in self._progress.items():
            is_behind = progress.sent_commit < min(self._node.commit, progress.match_index)
            # a heartbeat can't refer to a compacted entry: later entries or a snapshot will update the follower
            if is_behind and log.term_at(progress.match_index) is not None:
                self._send_beat(to, progress)

    def _begin_round(self, now_s: float) -> None:
        if not self._is_settled():
            self._busy_s = now_s
        self.is_idle = self._node.config.idle_heartbeat_s > 0 and now_s >= self._busy_s + IDLE_AFTER_S

        self._beat_s = now_s
        self._beat_index = self._node.log.last_index
        self.rounds.begin(now_s)
        for to, progress in self._progress.items():
            self._send_beat(to, progress)
        self._confirm_rounds()

    def _add(self, payload: bytes, kind: int) -> tuple[int, int]:
        node = self._node
        entry = Entry(node.log.last_index + 1, node.term, payload, kind)
        self._uncommitted_bytes += len(payload)
        node.append(entry)
        return entry.index, entry.term

    def _record_contact(self, sender: int, round_: int, now_s: float) -> PeerProgress | None:
        progress = self._progress.get(sender)
        if round_ > self.rounds.latest:
            return None  # a response without a request
        if progress is not None:
            progress.heard_s = now_s
            progress.confirmed_round = max(progress.confirmed_round, round_)
        return progress

    def _hears_majority(self, now_s: float) -> bool:
        voters = self._node.configuration.voters
        return len(voters & self.heard_within(self._node.config.election_max_s, now_s)) > len(voters) // 2

    def _confirm_rounds(self) -> None:
        voters = self._node.configuration.voters
        rounds = sorted(
            (
                self.rounds.latest if voter == self._node.node_id else self._progress[voter].confirmed_round
                for voter in voters
            ),
            reverse=True,
        )
        for read_id, index in self.rounds.confirm(rounds[len(voters) // 2]):
            self._node.read_done(read_id, index)

    def _transfer_if_ready(self) -> None:
        node = self._node
        if self._target != NOBODY and self.match_index(self._target) == node.log.last_index:
            node.send(TimeoutNow(sender=node.node_id, to=self._target, term=node.term))
