"""The metadata log: runs a member of the Raft group on an event loop, with its disk, its clock and its peers.

The state machine is given as three calls (see ``state_machine``). ``apply(index, term, payload)`` returns a result or
raises the KafkaError by which it refuses a command; any other error means that this node can't follow the log, and must
stop.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import random
import time
from collections.abc import Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from typing import Any, TypeVar

from walrusmq.consensus.entry import KIND_NOOP, MAX_COMMAND_BYTES
from walrusmq.consensus.errors import (
    CommandTooLarge,
    EntriesRefused,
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
from walrusmq.consensus.persistence import NOTHING, PersistBatch, PersistQueue
from walrusmq.consensus.proposals import Place, Proposal, Proposals, fail
from walrusmq.consensus.raft.config import RaftConfig
from walrusmq.consensus.raft.configuration import Change, Configuration, QuorumMember
from walrusmq.consensus.raft.errors import ChangeRefused, NotLeader, TooMuchUncommitted, UnsoundMessage
from walrusmq.consensus.raft.log_view import LogView
from walrusmq.consensus.raft.node import RaftNode
from walrusmq.consensus.raft.types import NOBODY, Message, Role, Snapshot
from walrusmq.consensus.raft.validation import fault_in
from walrusmq.consensus.state_machine import Apply, StateMachine
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.files import Files
from walrusmq.runtime.time_slicer import TimeSlicer

logger = logging.getLogger("walrusmq.metadata")

T = TypeVar("T")

SNAPSHOT_EVERY_ENTRIES = 5_000
"""Startup replays roughly this many entries at most (100 ms), or as many bytes as the snapshot has."""
THREADS = 3
"""One thread each for the log, snapshots and the upkeep of history and reserve, so that none holds up proposals."""
GROW_RESERVE_AFTER_S = 10.0
"""The reserve of a cluster's member grows only after this time, which spares most clusters in tests the write."""
PROPOSAL_TIMEOUT_S = 30.0
"""How long a proposal is tracked. Its caller may give up earlier."""
RETRY_DISK_S = 0.25
"""How long until a failed disk is retried while other nodes wait for it."""
EXPIRY_EVERY_S = 0.05
MIN_WAIT_S = 0.002
"""A timer may fire a little early. The next one then mustn't spin."""
MAX_INBOX_MESSAGES = 10_000
"""The limit on queued messages from other members. Raft resends what is dropped."""


def alone(node_id: int = 1) -> RaftConfig:
    """A group with a single node, which leads it."""
    return RaftConfig(node_id=node_id, founders=Configuration((QuorumMember(node_id, "", 0, is_voter=True),)))


class MetadataLog:
    """The metadata log of one node. Use it on one event loop. Only its files are used by threads."""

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
        monotonic: Callable[[], float] = time.monotonic,
        slicer: TimeSlicer | None = None,
        snapshot_every_entries: int = SNAPSHOT_EVERY_ENTRIES,
        log_file_bytes: int = LOG_FILE_BYTES,
        mark_path: str | None = None,
        is_copy: bool = False,
        is_member_away: Callable[[], bool] = lambda: False,
    ) -> None:
        """``on_failure`` is called once if the state machine can't follow the log any more: the node must stop.

        ``on_change`` is called with the time whenever the group's state changes: members, leader, rounds.
        ``mark_path`` and ``is_copy`` are for `GroupStorage`, and ``is_member_away`` is for `HistoryGuard`.
        """
        self.failure: BaseException | None = None
        """The error that keeps the state machine from following the log."""
        self.is_disk_failing = False
        """Whether the disk failed in the last round. The next proposal retries."""
        self.core: RaftNode
        """The Raft node. It exists after the start. Others may only read its properties."""
        self._config = config or alone()
        self._peers = peers
        first_term = FIRST_TERM if self._config.founders.members else 0
        self._storage = GroupStorage(
            folder, files, first_term=first_term, log_file_bytes=log_file_bytes, mark_path=mark_path, is_copy=is_copy
        )
        self._is_copy = is_copy
        self._is_member_away = is_member_away
        self._history_file = HistoryFile(folder, self._storage.reserve.files)
        self._guard: HistoryGuard
        self._upkeep: asyncio.Future[None] | None = None
        self._grow_reserve_at_s = monotonic() + GROW_RESERVE_AFTER_S
        self._reserved_snapshot_bytes = -1
        self._on_failure = on_failure
        self._on_change = on_change
        self._monotonic = monotonic
        self._snapshot_every_entries = snapshot_every_entries
        self._proposals = Proposals()
        self._slicer = slicer or TimeSlicer(monotonic)
        self._machine = StateMachine(apply, take_snapshot, restore, self._proposals.decided, self._slicer)
        self._inbox: list[Message] = []
        self._crashed_leader = NOBODY
        self._queue = PersistQueue()
        self._persisting: asyncio.Future[None] | None = None
        self._persisted: PersistBatch
        self._next_try_s = 0.0
        self._next_expiry_s = 0.0
        self._wake = asyncio.Event()
        self._conditions: dict[asyncio.Future[None], Callable[[], bool]] = {}
        self._is_running = False
        self._executor: ThreadPoolExecutor | None = None
        self._driver: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._snapshot_writer: asyncio.Task[None] | None = None
        self._snapshot_due_index = 0
        self._snapshot_due_bytes = 0
        self._purge_index = 0
        self._forwarding = Forwarding(self._config.node_id, self, peers, self._proposals, monotonic)

    @property
    def applied_index(self) -> int:
        """The last entry that was applied."""
        return self._machine.applied_index

    @property
    def sync_count(self) -> int:
        """How many rounds of proposals have been synced since the start."""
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

        Raises MetadataDamaged, NewerFormat, OSError, and what ``apply`` or ``restore`` raise for what they can't read.
        """
        assert self._executor is None, "a metadata log is started once"
        self._executor = ThreadPoolExecutor(THREADS, thread_name_prefix="metadata-log")
        try:
            await self._recover()
            while self.failure is None and self.is_alone and self.applied_index < self.core.log.last_index:
                self._turn()
                await self._slicer.next()
            if self.failure is not None:
                raise self.failure
        except BaseException:
            self._release()
            raise
        self._is_running = True
        self._driver = asyncio.get_running_loop().create_task(self._drive(), name="metadata log")

    async def stop(self) -> None:
        """Finish the waiting proposals as far as this node can alone. Then stop the threads and close the files."""
        self._is_running = False
        self._wake.set()
        try:
            if self._driver is not None:
                await self._driver
            if self._snapshot_writer is not None:
                await self._snapshot_writer
            if self._upkeep is not None:
                await asyncio.wait([self._upkeep])
        finally:
            self._release()

    async def _recover(self) -> None:
        recovered = await self._in_thread(self._storage.open)
        snapshot = recovered.snapshot
        if snapshot.last_index:
            self._machine.restore(snapshot)
            while self._machine.has_work:
                self._machine.work()
                await self._slicer.next()
        self._plan_snapshot(snapshot, 0)
        log = LogView(snapshot.last_index, snapshot.last_term, recovered.entries)
        history, chance = await self._in_thread(self._history_file.load, log, self._is_copy), random.Random()
        config = replace(self._config, first_payload=chance.randbytes(LEADER_ID_BYTES))
        self.core = RaftNode(config, recovered.hard_state, snapshot, log, self._monotonic(), chance)
        self._guard = HistoryGuard(self.core, history, self._history_file, self._is_member_away)

    def _release(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._forwarding.stop()
        self._proposals.refuse_waiting(LogNotRunning("the metadata log has stopped"))
        self._proposals.fail_from(0, lambda: ProposalUncertain("the metadata log has stopped: the outcome is unknown"))
        if self._executor is not None:
            self._executor.shutdown()
        self._storage.close()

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

    def propose_forwarded(self, command: bytes) -> asyncio.Future[Place]:
        """Take a forwarded command if this node leads. Returns its place in the log.

        Raises NotLeader, and as `propose`.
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

        Raises UnsoundMessage for one that no healthy member sends.
        """
        fault = fault_in(message)
        if fault is not None:
            raise UnsoundMessage(fault)
        if len(self._inbox) < MAX_INBOX_MESSAGES:
            self._inbox.append(message)
            self._wake.set()

    def leader_has_crashed(self, node_id: int) -> None:
        """Begin an election now if this node was the leader, because its process is gone."""
        self._crashed_leader = node_id
        self._wake.set()

    async def change_members(self, change: Change) -> None:
        """Change the members, and wait until the change is committed. Only the leader can do this.

        Raises NotLeader, ChangeRefused, and as `propose`.
        """
        place = self.core.change_members(change)
        response: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self._proposals.await_outcome(place, response, self._monotonic() + PROPOSAL_TIMEOUT_S)
        self._wake.set()
        await response

    async def hand_over(self, among: Collection[int], timeout_s: float) -> None:
        """If this node leads, transfer leadership to a voter ``among`` these, and wait for it to take over.

        Nothing changes if there is no such voter, or none takes over within ``timeout_s``.
        """
        if self._transfer(among, self._monotonic()):
            self._wake.set()
            await self.wait_until(lambda: self.leader not in (NOBODY, self.core.node_id), timeout_s)

    def give_way(self, among: Collection[int]) -> None:
        """Like `hand_over`, for a leader whose disk is sick. It doesn't wait."""
        core, now_s = self.core, self._monotonic()
        is_change_unsynced = (
            core.configuration_index > core.log.persisted_index
        )  # it sends no entries until that one is synced
        if core.leadership is not None and is_change_unsynced and len(core.configuration.voters) > 1:
            core.follow(core.term, NOBODY, now_s)
        else:
            self._transfer(among, now_s)
        self._wake.set()

    def hurry(self) -> None:
        """If this node leads, send heartbeats as often as in a busy group for a while."""
        if self.core.leadership is not None:
            self.core.leadership.hurry()
            self._wake.set()

    def add_empty_entry(self) -> int | None:
        """If this node leads, send the members an entry to sync, even while its own disk hangs. Returns the index."""
        if (leadership := self.core.leadership) is None or leadership.is_handed_over:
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
        """Take a command from this node, if it leads."""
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
        """Why this node would refuse the command from any sender, or None."""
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
        """Run a turn whenever there is something to do."""
        while True:
            self._wake.clear()
            self._turn()
            if self.failure is not None or self._is_finished():
                await self._last_persist()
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
        if self._persisting is not None or self._machine.has_work:
            return False
        return self.is_disk_failing or not (self._queue or (self._proposals and self.is_alone))

    async def _last_persist(self) -> None:
        if self._persisting is not None:
            await asyncio.wait([self._persisting])

    def _set_timer(self) -> None:
        """Schedule the next tick. A single node needs none: it only waits for proposals."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if not self.is_alone:
            until_s = None if self._conditions else self.core.idle_until_s
            wait_s = self._config.heartbeat_s / 2 if until_s is None else max(until_s - self._monotonic(), MIN_WAIT_S)
            self._timer = asyncio.get_running_loop().call_later(wait_s, self._wake.set)

    def _turn(self) -> None:
        now_s = self._monotonic()
        try:
            self._take_back_persisted(now_s)
            for message in filter(self._guard.admits, self._drain_inbox()):
                self.core.step(message, now_s)
            if self._crashed_leader != NOBODY:  # after its last messages
                self.core.leader_has_crashed(self._crashed_leader, now_s)
                self._crashed_leader = NOBODY
            self.core.tick(now_s)
            self._append_proposals()
            self._pump(now_s)
            if now_s >= self._next_expiry_s:
                self._next_expiry_s = now_s + EXPIRY_EVERY_S
                self._proposals.expire(now_s)
            self._snapshot_if_due()
            self._persist(now_s)
            self._start_upkeep(now_s)
            if self._on_change is not None:
                self._on_change(now_s)
            for met, condition in self._conditions.items():
                if not met.done() and condition():
                    met.set_result(None)
        except Exception as error:
            self._fail(error)

    def _drain_inbox(self) -> list[Message]:
        inbox, self._inbox = self._inbox, []
        return inbox

    def _append_proposals(self) -> None:
        """Proposals that arrive during a sync share the next one. A former leader's don't wait for its disk."""
        if not self._proposals.has_waiting or (self._persisting is not None and self.core.accepts_proposals):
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
                if proposal.wants_place:
                    if not proposal.answer.done():
                        proposal.answer.set_result(place)
                else:
                    self._proposals.await_outcome(place, proposal.answer, until_s)

    def _pump(self, now_s: float) -> None:
        """Do what the Raft core asks for now."""
        while (ready := self.core.ready(now_s)) is not None:
            for message in ready.messages:
                self._send(message)
            self._queue.add(ready)
            self._guard.record(ready)
            self._machine.add(ready.committed)
            if ready.committed:
                break
        if self._machine.has_work:
            self._machine.work()
            self._wake.set()

    def _send(self, message: Message) -> None:
        if self._peers is not None:
            self._peers.send(message.to, self._guard.stamped(message))

    def _persist(self, now_s: float) -> None:
        """Start the next sync with everything that is waiting, unless one is running."""
        if self._persisting is not None or now_s < self._next_try_s or not (self._queue or self._purge_index):
            return
        if self._queue.has_snapshot and self._snapshot_writer is not None:
            return  # installing a snapshot would conflict with the one being written, whose end wakes the driver
        self._persisted = gathered = self._queue.drain()
        purge_index, self._purge_index = self._purge_index, 0
        if not (gathered.must_persist or purge_index):
            for message in gathered.messages:
                self._send(message)
            return
        previous_term = self.core.log.term_at(gathered.entries[0].index - 1) if gathered.entries else 0
        assert self._executor is not None
        self._persisting = asyncio.get_running_loop().run_in_executor(
            self._executor, self._write, gathered, previous_term or 0, purge_index
        )
        self._persisting.add_done_callback(lambda _: self._wake.set())

    def _write(self, gathered: PersistBatch, previous_term: int, purge_index: int) -> None:
        """In a thread. Raises as `GroupStorage.persist`."""
        if purge_index:
            try:
                self._storage.log.purge(purge_index)
            except OSError as error:
                logger.warning("old files of the metadata log couldn't be removed: %s", error)
        if gathered.must_persist:
            self._storage.persist(gathered.hard_state, gathered.snapshot, gathered.entries, previous_term)

    def _start_upkeep(self, now_s: float) -> None:
        """In a cluster, store the history and grow the reserve. No proposal waits for either."""
        if self._upkeep is not None or self.is_alone:
            return
        work, snapshot_bytes = self._guard.next_write(now_s), len(self.core.snapshot.data)
        if work is None and now_s >= self._grow_reserve_at_s and snapshot_bytes > self._reserved_snapshot_bytes:
            work, self._reserved_snapshot_bytes = partial(self._storage.reserve.grow, snapshot_bytes), snapshot_bytes
        if work is not None:
            self._upkeep = asyncio.get_running_loop().run_in_executor(self._executor, work)
            self._upkeep.add_done_callback(self._upkeep_ended)

    def _upkeep_ended(self, upkeep: asyncio.Future[None]) -> None:
        self._upkeep = None
        self._wake.set()
        if isinstance(error := upkeep.exception(), Exception) and self.failure is None:  # it handles the disk's errors
            self._fail(error)

    def _take_back_persisted(self, now_s: float) -> None:
        if self._persisting is None or not self._persisting.done():
            return
        done, self._persisting = self._persisting, None
        gathered = self._persisted
        try:
            done.result()
        except (EntriesRefused, EntriesUncertain, OSError) as error:
            self._disk_refused(gathered, error, now_s)
            return
        if self.is_disk_failing:
            self.is_disk_failing = False
            logger.warning("the metadata log accepts commands again")
        for mark in gathered.marks:
            self.core.persisted(mark, now_s)
        if gathered.snapshot is not None:
            self._machine.restore(gathered.snapshot)
            self._proposals.passed(
                gathered.snapshot.last_index,
                lambda: ProposalUncertain("a snapshot replaced the command's entry: the outcome is unknown"),
            )
            self._plan_snapshot(gathered.snapshot, self._storage.log.written_bytes)
        for message in gathered.messages:
            self._send(message)

    def _disk_refused(self, gathered: PersistBatch, error: Exception, now_s: float) -> None:
        """Report the known outcomes to waiting proposals. The next round retries."""
        cause = error.__cause__ or error
        is_certain = not isinstance(error, EntriesUncertain)
        message = f"{error} ({cause}); " + ("nothing was written" if is_certain else "its outcome is unknown")
        if not self.is_disk_failing:
            self.is_disk_failing = True
            logger.error("%s. Metadata commands fail until the disk works again", message)
        kind = ProposalRefused if is_certain and self.is_alone else ProposalUncertain
        if self.is_alone and gathered.snapshot is None:
            first = self.core.log.persisted_index + 1
            self.core.forget_unsynced()
            self._proposals.fail_from(first, lambda: kind(message))
            gathered = NOTHING._replace(hard_state=gathered.hard_state)
            if not gathered.must_persist:
                return
        self._queue.put_back(gathered)
        self._transfer(self.core.configuration.voters, now_s)  # entries that this node can't write would wait forever
        self._next_try_s = now_s + RETRY_DISK_S
        asyncio.get_running_loop().call_later(RETRY_DISK_S, self._wake.set)

    def _transfer(self, among: Collection[int], now_s: float) -> bool:
        """If this node leads, hand over to the voter with the longest log. Returns whether that has begun."""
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
        """Start a snapshot if one is due."""
        log = self._storage.log
        is_due = self.applied_index >= self._snapshot_due_index and log.written_bytes >= self._snapshot_due_bytes
        is_replaced = self.core.snapshot.last_index > self.applied_index
        if not is_due or is_replaced or self._machine.is_busy or self._snapshot_writer or self.failure:
            return
        index = self.applied_index
        term = self.core.log.term_at(index)
        assert term is not None, "the last applied entry exists"
        self._machine.take_snapshot(partial(self._snapshot_taken, index, term))
        if self._machine.has_work:
            self._wake.set()

    def _snapshot_taken(self, index: int, term: int, data: bytes) -> None:
        snapshot = Snapshot(index, term, data, self.core.encoded_members_at(index))
        self._plan_snapshot(snapshot, self._storage.log.written_bytes)
        self._snapshot_writer = asyncio.get_running_loop().create_task(self._write_snapshot(snapshot))

    def _plan_snapshot(self, last: Snapshot, written_bytes: int) -> None:
        """The next snapshot is due once the log since the last one has enough entries, and is at least as large.

        So the work per command stays the same however large the image grows.
        """
        self._snapshot_due_index = last.last_index + self._snapshot_every_entries
        self._snapshot_due_bytes = written_bytes + len(last.data)

    async def _write_snapshot(self, snapshot: Snapshot) -> None:
        snapshots = self._storage.snapshots
        try:
            await self._in_thread(snapshots.save, snapshot)
            up_to_index = await self._in_thread(snapshots.remove_old)
            self.core.compact(snapshot, (snapshot.last_index if self.is_alone else up_to_index) + 1)
            self._purge_index = up_to_index
        except OSError as error:
            logger.warning("a snapshot of the metadata at entry %d couldn't be written: %s", snapshot.last_index, error)
        finally:
            self._snapshot_writer = None
            self._wake.set()

    async def _in_thread(self, call: Callable[..., T], *arguments: Any) -> T:
        assert self._executor is not None
        return await asyncio.get_running_loop().run_in_executor(self._executor, call, *arguments)
