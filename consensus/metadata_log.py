"""Runs this node's member of the Raft group on the event loop. The broker proposes every metadata change here.

The Raft *core* (``raft``) decides, but has no I/O and no clock. `MetadataLog` is its driver. One task runs a *pass*
whenever something has happened: it gives the core the new messages and proposals, and carries out the core's decisions.

A command goes through these steps:

1. It waits in `Proposals`. On a follower, `Forwarding` sends it to the leader instead.
2. The leader appends it to the log, and sends it to the followers while `LogWriter` syncs it.
3. It is committed once a majority has synced it.
4. Each node's `StateMachine` applies it once that node has synced it too. The proposer then gets the result.
"""

import asyncio
import contextlib
import logging
import random
from collections.abc import Callable, Collection, Generator
from dataclasses import replace
from functools import partial
from typing import Any

from walrusmq.consensus.entry import KIND_NOOP, MAX_COMMAND_BYTES
from walrusmq.consensus.errors import (
    CommandTooLarge,
    EntriesUncertain,
    LogNotRunning,
    Outvoted,
    ProposalRefused,
    ProposalUncertain,
    TooManyProposals,
)
from walrusmq.consensus.forwarding import Forwarding, Peers
from walrusmq.consensus.group_storage import FIRST_TERM, GroupStorage
from walrusmq.consensus.history import LEADER_ID_BYTES, HistoryFile
from walrusmq.consensus.history_guard import HistoryGuard
from walrusmq.consensus.log import LOG_FILE_BYTES
from walrusmq.consensus.log_writer import LogWriter, WriteResult
from walrusmq.consensus.persistence import NOTHING, PersistBatch
from walrusmq.consensus.proposals import Place, Proposal, Proposals, fail
from walrusmq.consensus.raft.config import RaftConfig
from walrusmq.consensus.raft.configuration import Change, Configuration, QuorumMember
from walrusmq.consensus.raft.errors import ChangeRefused, InvalidRaftMessage, NotLeader, TooMuchUncommitted
from walrusmq.consensus.raft.leadership import Leadership
from walrusmq.consensus.raft.log_view import LogView
from walrusmq.consensus.raft.node import RaftNode
from walrusmq.consensus.raft.types import NOBODY, Message, Role, Snapshot
from walrusmq.consensus.raft.validation import fault_in
from walrusmq.consensus.state_machine import Apply, StateMachine
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.timing.time_slicer import Steps, TimeSlicer
from walrusmq.runtime.work.tasks import start_task

logger = logging.getLogger("walrusmq.metadata")

SNAPSHOT_EVERY_ENTRIES = 5_000
"""Startup replays roughly this many entries at most (100 ms), unless the snapshot is large. See `LogWriter`."""
PROPOSAL_TIMEOUT_S = 30.0
"""How long a proposal is tracked. Its caller may give up earlier."""
EXPIRY_EVERY_S = 0.05
MIN_WAIT_S = 0.002
"""The shortest wait for a tick. Without it, a timer that fires slightly early would cause a busy loop."""
MAX_INBOX_MESSAGES = 10_000
"""The limit on queued messages from other members. Raft resends what is dropped."""


def alone(node_id: int = 1) -> RaftConfig:
    """The configuration of a group with a single node."""
    return RaftConfig(node_id=node_id, founders=Configuration((QuorumMember(node_id, "", 0, is_voter=True),)))


class MetadataLog:
    """The metadata log of one node. Use it on one event loop.

    Args:
        folder: The folder for the log, the snapshots, and the term and vote.
        files: The file system.
        apply: Gets the index, term and payload of each committed command. It returns the result, or raises a
            KafkaError to refuse the command. Any other error is fatal.
        take_snapshot: Returns the applied state as bytes. If it works in steps, they may return further steps, during
            which entries are applied again.
        restore: Replaces the applied state with such bytes. Each of these three calls may return a generator instead,
            to work in short steps.
        config: The node's id, the founding members and Raft's timing. The default is a single node.
        peers: Sends messages to the other members.
        on_failure: Called with a fatal error. The node must then stop.
        on_change: Called with the time after each pass, when the leader, the members or the state may have changed.
        monotonic: The clock, in seconds. By default, `clocks.steady_s`.
        slicer: Limits how long applying entries holds the event loop.
        may_snapshot: Says whether the applied state can be written now.
        snapshot_every_entries: The number of small entries between two snapshots of a small state.
        log_file_bytes: The size at which the log begins a new file.
        mark_path: The path of the `SyncMark`, which reveals a folder that has lost synced entries.
        is_copy: Whether the folder is a copy, such as a restored backup, and so is allowed to be outdated.
        is_member_away: Says whether any other member is disconnected. See `HistoryGuard`.
    """

    def __init__(
        self,
        folder: str,
        files: Files,
        *,
        apply: Apply,
        take_snapshot: Callable[[], Any],
        restore: Callable[[bytes], Any],
        config: RaftConfig | None = None,
        peers: Peers | None = None,
        on_failure: Callable[[BaseException], None] | None = None,
        on_change: Callable[[float], None] | None = None,
        monotonic: Callable[[], float] | None = None,
        slicer: TimeSlicer | None = None,
        may_snapshot: Callable[[], bool] = lambda: True,
        snapshot_every_entries: int = SNAPSHOT_EVERY_ENTRIES,
        log_file_bytes: int = LOG_FILE_BYTES,
        mark_path: str | None = None,
        is_copy: bool = False,
        is_member_away: Callable[[], bool] = lambda: False,
    ) -> None:
        self.failure: BaseException | None = None
        """The fatal error, if any. Once it is set, nothing more is proposed or applied."""
        self.is_disk_failing = False
        """Whether the last write has failed. The next successful write clears this."""
        self.core: RaftNode
        """The Raft core, which exists after `start`. Only this class may give it messages, ticks and proposals."""

        self._config = config or alone()
        self._peers = peers

        # A node without founding members will join a cluster, and learns the term from it.
        first_term = FIRST_TERM if self._config.founders.members else 0
        self._storage = GroupStorage(
            folder, files, first_term=first_term, log_file_bytes=log_file_bytes, mark_path=mark_path, is_copy=is_copy
        )
        self.reserve = self._storage.reserve
        """Disk space that is set aside, so that the log can still be written on a full disk."""
        self._is_copy = is_copy
        self._is_member_away = is_member_away
        self._history_file = HistoryFile(folder, self._storage.reserve.files)
        self._guard: HistoryGuard
        """Keeps this node from following, or voting for, one that has lost committed entries. Exists after `start`."""

        self._on_failure = on_failure
        self._on_change = on_change
        self._monotonic = monotonic or clocks.steady_s
        self._proposals = Proposals()
        self._slicer = slicer or TimeSlicer(self._monotonic)
        self._machine = StateMachine(apply, take_snapshot, restore, self._proposals.report_outcome, self._slicer)
        """Its applied index never passes the core's commit index."""

        self._inbox: list[Message] = []
        """The messages for the next pass, in order of arrival. At most `MAX_INBOX_MESSAGES`."""
        self._crashed_leader = NOBODY
        """The node whose crash the next pass reports to the core."""
        self._next_expiry_s = 0.0
        self._wake = asyncio.Event()
        """Set when a pass is needed. It is cleared before the pass, so a wake-up during a pass is never lost."""
        self._may_snapshot = may_snapshot
        self._writer = LogWriter(self._storage, snapshot_every_entries, self._wake.set)

        self._conditions: dict[asyncio.Future[None], Callable[[], bool]] = {}
        """One item for each running call of `wait_until`."""
        self._is_running = False
        """Whether proposals are accepted: from the end of `start` until `stop` or a fatal error."""
        self._driver: asyncio.Task[None] | None = None
        """The only task that runs passes after `start`."""
        self._timer: asyncio.TimerHandle | None = None
        self._forwarding = Forwarding(self._config.node_id, self, peers, self._proposals, self._monotonic)

    @property
    def applied_index(self) -> int:
        """The last entry that was applied."""
        return self._machine.applied_index

    @property
    def sync_count(self) -> int:
        """How often the log has been synced since startup."""
        return self._storage.log.sync_count

    @property
    def term(self) -> int:
        """The current term."""
        return self.core.term

    @property
    def leader(self) -> int:
        """The leader that this node knows, or NOBODY (-1)."""
        return self.core.leader

    @property
    def configuration(self) -> Configuration:
        """The current members, and which of them vote."""
        return self.core.configuration

    @property
    def may_serve(self) -> bool:
        """Whether this node leads, and has committed everything that earlier leaders have."""
        return self.core.may_serve

    @property
    def leadership(self) -> Leadership | None:
        """What the leader knows about its followers. None if this node doesn't lead."""
        return self.core.leadership

    def is_member(self, node_id: int) -> bool:
        """Whether a node is a member, or was one before an uncommitted change."""
        return self.core.is_member(node_id)

    @property
    def is_alone(self) -> bool:
        """Whether this node is the group's only member."""
        core = self.core
        is_settled = core.configuration_index <= core.log.persisted_index
        return core.role is Role.LEADER and len(core.configuration.members) == 1 and is_settled

    @property
    def is_new(self) -> bool:
        """Whether the log has never held anything."""
        return self.core.log.last_index == 0

    async def start(self) -> None:
        """Restore the newest snapshot, apply the committed entries after it, and accept proposals.

        Raises MetadataDamaged, NewerFormat, OSError, and the errors of ``apply`` and ``restore`` for unreadable data.
        """
        assert self._driver is None, "a metadata log is started once"

        try:
            await self._recover()
            while self.failure is None and self.is_alone and self.applied_index < self.core.log.last_index:
                self._run_pass()
                await self._slicer.next()
            if self.failure is not None:
                raise self.failure
        except BaseException:
            self._release()
            raise

        self._is_running = True
        self._driver = start_task(self._drive(), name="metadata log")

    async def stop(self) -> None:
        """Finish the waiting proposals as far as this node can alone. Then stop the threads and close the files."""
        self._is_running = False
        self._wake.set()
        try:
            if self._driver is not None:
                await self._driver
            await self._writer.wait()
        finally:
            self._release()

    async def _recover(self) -> None:
        """Read the folder, restore the newest snapshot, and create the Raft core."""
        recovered = await self._writer.in_thread(self._storage.open)
        snapshot = recovered.snapshot
        if snapshot.last_index:
            self._machine.restore(snapshot)
            while self._machine.has_work:
                self._machine.work()
                await self._slicer.next()
        self._writer.plan_snapshot(snapshot, 0)

        log = LogView(snapshot.last_index, snapshot.last_term, recovered.entries)
        history = await self._writer.in_thread(self._history_file.load, log, self._is_copy)

        # A random id in a leader's first entry tells apart two leaders of one term after a disk was rolled back.
        chance = random.Random()
        config = replace(self._config, first_payload=chance.randbytes(LEADER_ID_BYTES))
        self.core = RaftNode(config, recovered.hard_state, snapshot, log, self._monotonic(), chance)
        self._guard = HistoryGuard(self.core, history, self._history_file, self._is_member_away)

    def _release(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._forwarding.stop()
        self._proposals.refuse_waiting(LogNotRunning("the metadata log has stopped"))
        self._proposals.fail_from(0, lambda: ProposalUncertain("the metadata log has stopped: the outcome is unknown"))
        self._writer.close()

    def propose(self, command: bytes) -> asyncio.Future[Any]:
        """Propose a command to the group, whichever node leads it.

        The future resolves once a majority has the command on stable storage and this node has applied it. It returns
        the result, or raises the KafkaError with which the state machine refused the command.

        It may also raise CommandTooLarge, TooManyProposals, LogNotRunning, NoController or ProposalRefused: the command
        then had no effect. After ProposalUncertain, the outcome is unknown.

        This may be called while another command is being applied. That command finishes first.
        """
        response = asyncio.get_running_loop().create_future()
        refusal = self.refusal(command)
        if refusal is not None:
            response.set_exception(refusal)
        elif not self.propose_if_leader(command, response):
            self._forwarding.send(command, response, self._monotonic() + PROPOSAL_TIMEOUT_S)
        return response

    async def refill_reserve(self) -> None:
        """Give free space back to the disk reserve, if it lacks any. Each new entry does that too."""
        if self.reserve.used_percent and self._is_running:
            await self._writer.in_thread(self.reserve.fill)

    def propose_forwarded(self, command: bytes) -> asyncio.Future[Place]:
        """Queue a command that a follower has forwarded. The future gets the entry's index and term.

        The future doesn't wait for the commit, because the follower learns the outcome from its own log. It fails with
        NotLeader, or with the errors of `propose`.
        """
        response: asyncio.Future[Place] = asyncio.get_running_loop().create_future()
        refusal = self.refusal(command)
        if refusal is not None:
            response.set_exception(refusal)
        elif not self.core.accepts_proposals:
            response.set_exception(NotLeader(self.core.leader))
        else:
            self._add(Proposal(command, response, wants_place=True))
        return response

    def received(self, message: Message) -> None:
        """Handle a message from another node. The caller must check that the sender is a member.

        Raises InvalidRaftMessage for one that no healthy member sends.
        """
        fault = fault_in(message)
        if fault is not None:
            raise InvalidRaftMessage(fault)
        if len(self._inbox) < MAX_INBOX_MESSAGES:
            self._inbox.append(message)
            self._wake.set()

    def leader_has_crashed(self, node_id: int) -> None:
        """Report that the process of ``node_id`` is gone. If that node was the leader, an election begins at once."""
        self._crashed_leader = node_id
        self._wake.set()

    async def change_members(self, change: Change) -> None:
        """Change the members, and wait until the change is committed. Only the leader can do this.

        Raises NotLeader, ChangeRefused, and the errors of `propose`.
        """
        place = self.core.change_members(change)
        response: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self._proposals.await_outcome(place, response, self._monotonic() + PROPOSAL_TIMEOUT_S)
        self._wake.set()
        await response

    async def transfer_leadership(self, among: Collection[int], timeout_s: float) -> None:
        """If this node leads, transfer leadership to a voter ``among`` these, and wait for it to take over.

        Nothing changes if there is no such voter, or none takes over within ``timeout_s``.
        """
        if self._transfer(among, self._monotonic()):
            self._wake.set()
            await self.wait_until(lambda: self.leader not in (NOBODY, self.core.node_id), timeout_s)

    def give_way(self, among: Collection[int]) -> None:
        """Like `transfer_leadership`, but without waiting. A leader calls this when its disk hangs or fails."""
        core = self.core
        now_s = self._monotonic()
        # A leader sends no entries while a membership change is unsynced. No successor could catch up, so it resigns.
        is_change_unsynced = core.configuration_index > core.log.persisted_index
        if core.leadership is not None and is_change_unsynced and len(core.configuration.voters) > 1:
            core.follow(core.term, NOBODY, now_s)
        else:
            self._transfer(among, now_s)
        self._wake.set()

    def end_idle(self) -> None:
        """If this node leads, send heartbeats as often as in a busy group for a while."""
        if self.core.leadership is not None:
            self.core.leadership.end_idle()
            self._wake.set()

    def add_empty_entry(self) -> int | None:
        """If this node leads, append a no-op entry and return its index.

        A follower that syncs the entry has shown that its disk works.
        """
        if (leadership := self.core.leadership) is None or leadership.is_transferring:
            return None
        self._wake.set()
        with contextlib.suppress(TooMuchUncommitted):
            leadership.propose(b"", KIND_NOOP)
        return self.core.log.last_index

    async def wait_until(self, condition: Callable[[], bool], timeout_s: float | None) -> bool:
        """Wait for a condition on the group or the state machine. Returns whether it was met in time.

        It is checked after every change, so it must be quick, and must not raise.
        """
        if condition():
            return True
        met: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._conditions[met] = condition
        self._wake.set()  # an idle group must tick again
        try:
            await asyncio.wait([met], timeout=timeout_s)
        finally:
            del self._conditions[met]
        return met.done() or condition()

    def propose_if_leader(self, command: bytes, answer: asyncio.Future[Any]) -> bool:
        """Queue a command if this node is the leader. Returns whether ``answer`` will get the outcome."""
        if self.core.accepts_proposals:
            self._add(Proposal(command, answer))
            return True
        return False

    def _add(self, proposal: Proposal) -> None:
        try:
            self._proposals.add(proposal)
        except TooManyProposals as error:
            proposal.answer.set_exception(error)
        self._wake.set()

    def refusal(self, command: bytes) -> KafkaError | None:
        """The error for a command that is too large, or for a log that isn't running. Otherwise None."""
        if self.failure is not None:
            return LogNotRunning(f"the metadata log can't be applied any more: {self.failure}")
        if not self._is_running:
            return LogNotRunning("the metadata log isn't running: the node is starting or stopping")
        if len(command) > MAX_COMMAND_BYTES:
            return CommandTooLarge(
                f"a metadata command of {len(command)} bytes is above the {MAX_COMMAND_BYTES} allowed"
            )
        return None

    async def _drive(self) -> None:
        """Run a pass whenever there is something to do."""
        while True:
            self._wake.clear()
            self._run_pass()
            if self.failure is not None or self._is_finished():
                return
            if self._machine.has_work:
                await self._slicer.next(is_urgent=True)  # Raft's heartbeats wait meanwhile
            elif self._wake.is_set():
                await asyncio.sleep(0)  # let others on the event loop run
            else:
                self._set_timer()
                await self._wake.wait()

    def _is_finished(self) -> bool:
        """Whether a requested stop can finish, because nothing is left that this node could do by itself."""
        if self._is_running:
            return False
        if self._writer.is_writing or self._machine.has_work:
            return False
        return self.is_disk_failing or not (self._writer.has_queued or (self._proposals and self.is_alone))

    def _set_timer(self) -> None:
        """Schedule the next tick. A one-node cluster needs none: it only waits for proposals."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if not self.is_alone:
            until_s = None if self._conditions else self.core.idle_until_s
            wait_s = self._config.heartbeat_s / 2 if until_s is None else max(until_s - self._monotonic(), MIN_WAIT_S)
            self._timer = asyncio.get_running_loop().call_later(wait_s, self._wake.set)

    def _run_pass(self) -> None:
        """Give the core everything that has happened, and carry out its decisions. This never waits."""
        now_s = self._monotonic()
        try:
            # A finished write comes first: it may commit entries, and it frees the disk for this pass's proposals.
            if (written := self._writer.pop_written()) is not None:
                self._finish_write(written, now_s)

            for message in filter(self._guard.admits, self._drain_inbox()):
                self.core.step(message, now_s)

            # The messages come before the crash, or the leader's last heartbeat would make it look alive again. They
            # also come before the tick, so that a heartbeat in the inbox prevents an election.
            if self._crashed_leader != NOBODY:
                self.core.leader_has_crashed(self._crashed_leader, now_s)
                self._crashed_leader = NOBODY
            self.core.tick(now_s)
            self._append_proposals()
            self._process_ready(now_s)

            # Applying comes before expiry, so that a proposal gets its result rather than a timeout.
            if now_s >= self._next_expiry_s:
                self._next_expiry_s = now_s + EXPIRY_EVERY_S
                self._proposals.expire(now_s)
            self._snapshot_if_due()

            # The write begins only now, so that one sync covers the whole pass.
            for message in self._writer.start_write(self.core.log, now_s):
                self._send(message)
            if not self.is_alone:
                self._writer.start_maintenance(self._guard, len(self.core.snapshot.data), now_s)

            if self._on_change is not None:
                self._on_change(now_s)
            for met, condition in self._conditions.items():
                if not met.done() and condition():
                    met.set_result(None)
        except Exception as error:
            self._fail(error)

    def _drain_inbox(self) -> list[Message]:
        inbox = self._inbox
        self._inbox = []
        return inbox

    def _append_proposals(self) -> None:
        """Move waiting proposals into the log, or forward them if this node is no longer the leader.

        A leader holds them back during a sync, so that they share the next sync. Forwarding doesn't wait for the disk.
        """
        if not self._proposals.has_waiting or (self._writer.is_writing and self.core.accepts_proposals):
            return

        until_s = self._monotonic() + PROPOSAL_TIMEOUT_S
        for proposal in self._proposals.pop_batch():
            try:
                place = self.core.propose(proposal.payload)
            except NotLeader as error:
                if proposal.wants_place:
                    fail(proposal.answer, error)
                else:
                    self._forwarding.send(proposal.payload, proposal.answer, until_s)
            except TooMuchUncommitted as error:
                fail(proposal.answer, TooManyProposals(str(error)))
            else:
                if not proposal.wants_place:
                    self._proposals.await_outcome(place, proposal.answer, until_s)
                elif not proposal.answer.done():
                    proposal.answer.set_result(place)

    def _process_ready(self, now_s: float) -> None:
        """Carry out the core's decisions: send messages, queue writes, and apply committed entries."""
        while (ready := self.core.ready(now_s)) is not None:
            for message in ready.messages:
                self._send(message)
            self._writer.add(ready)
            self._guard.record(ready)
            self._machine.add(ready.committed)
            # The next pass applies more, so that a long backlog doesn't hold the event loop.
            if ready.committed:
                break
        if self._machine.has_work:
            self._machine.work()
            self._wake.set()

    def _send(self, message: Message) -> None:
        if self._peers is not None:
            self._peers.send(message.to, self._guard.attach_ranges(message))

    def _finish_write(self, written: WriteResult, now_s: float) -> None:
        """Tell the core what is synced, and send the votes and acknowledgements that had to wait for the sync."""
        batch, error = written
        if error is not None:
            self._disk_refused(batch, error, now_s)
            return

        if self.is_disk_failing:
            self.is_disk_failing = False
            logger.warning("the metadata log accepts commands again")

        for receipt in batch.receipts:
            self.core.persisted(receipt, now_s)

        if batch.snapshot is not None:
            self._machine.restore(batch.snapshot)
            # The snapshot doesn't tell which commands it contains, so their proposers get no result.
            self._proposals.fail_up_to(
                batch.snapshot.last_index,
                lambda: ProposalUncertain("a snapshot replaced the command's entry: the outcome is unknown"),
            )
            self._writer.plan_snapshot(batch.snapshot, self._storage.log.written_bytes)

        for message in batch.messages:
            self._send(message)

    def _disk_refused(self, batch: PersistBatch, error: Exception, now_s: float) -> None:
        """Handle a failed write.

        A single node drops its unsynced entries, and fails their proposals. In a cluster, other members may already
        have the entries, so the write is retried.
        """
        cause = error.__cause__ or error
        is_certain = not isinstance(error, EntriesUncertain)
        message = f"{error} ({cause}); " + ("nothing was written" if is_certain else "its outcome is unknown")
        if not self.is_disk_failing:
            self.is_disk_failing = True
            logger.error("%s. Metadata commands fail until the disk works again", message)

        kind = ProposalRefused if is_certain and self.is_alone else ProposalUncertain
        if self.is_alone and batch.snapshot is None:
            first = self.core.log.persisted_index + 1
            self.core.forget_unsynced()
            self._proposals.fail_from(first, lambda: kind(message))
            batch = NOTHING._replace(hard_state=batch.hard_state)
            if not batch.must_persist:
                return

        self._writer.retry_later(batch, now_s)
        self._transfer(self.core.configuration.voters, now_s)  # a leader that can't write would hold up all proposals

    def _transfer(self, among: Collection[int], now_s: float) -> bool:
        """If this node leads, transfer leadership to the voter with the longest log. Returns whether that has begun."""
        leadership = self.core.leadership
        voters = (self.core.configuration.voters & set(among)) - {self.core.node_id}
        if leadership is None or not voters:
            return False
        with contextlib.suppress(ChangeRefused):  # already in progress
            self.core.transfer_leadership(max(voters, key=leadership.match_index), now_s)
        return True

    def _fail(self, error: BaseException) -> None:
        """Stop taking and applying entries, because this node can't follow the log."""
        self.failure = error
        self._is_running = False
        if isinstance(error, Outvoted):
            logger.error("%s", error)
        else:
            logger.critical(
                "the metadata log can't be applied after entry %d: %s", self.applied_index, error, exc_info=error
            )
        self._proposals.fail_from(0, lambda: ProposalUncertain(f"this node can't apply the metadata log: {error}"))
        self._proposals.refuse_waiting(LogNotRunning(f"the metadata log can't be applied any more: {error}"))
        if self._on_failure is not None:
            self._on_failure(error)

    def _snapshot_if_due(self) -> None:
        """Start a snapshot if one is due, unless the state is about to be replaced by a snapshot from the leader."""
        is_due = self._writer.is_snapshot_due(self.applied_index) and self._may_snapshot()
        is_replaced = self.core.snapshot.last_index > self.applied_index
        if not is_due or is_replaced or self._machine.is_busy or self.failure:
            return
        index = self.applied_index
        term = self.core.log.term_at(index)
        assert term is not None, "the last applied entry exists"
        self._machine.take_snapshot(partial(self._snapshot_taken, index, term))
        if self._machine.has_work:
            self._wake.set()

    def _snapshot_taken(self, index: int, term: int, state: bytes | Steps[bytes]) -> None:
        members = self.core.encoded_members_at(index)

        async def finished() -> Snapshot:
            return Snapshot(
                index, term, await self._slicer.run(state) if isinstance(state, Generator) else state, members
            )

        self._writer.save_snapshot(finished, self._compact)

    def _compact(self, snapshot: Snapshot, older_index: int) -> None:
        """Drop old entries from memory. A cluster keeps the entries after the older snapshot, for lagging followers."""
        self.core.compact(snapshot, (snapshot.last_index if self.is_alone else older_index) + 1)
