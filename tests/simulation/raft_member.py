"""A node's real Raft core, with a driver that takes the same steps in the same order as a real one.

Messages that need no sync are sent immediately. The pending hard state, snapshot and entries are synced together. Only
then is the core notified and the other messages sent. Committed entries are applied in order, and their callers get a
response.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from random import Random
from typing import Any, Protocol

from simulation.describe import describe
from simulation.disk import EntriesStep, HardStateStep, PurgeStep, RestartLogStep, SnapshotStep, Step
from simulation.events import US_PER_MS
from simulation.image import Command, Image, decode_command
from simulation.node import SimulatedNode

from walrusmq.consensus.entry import KIND_COMMAND, Entry
from walrusmq.consensus.persistence import PersistBatch, PersistQueue
from walrusmq.consensus.raft.config import RaftConfig
from walrusmq.consensus.raft.configuration import Change
from walrusmq.consensus.raft.errors import ChangeRefused, NotLeader, TooMuchUncommitted
from walrusmq.consensus.raft.log_view import LogView
from walrusmq.consensus.raft.node import RaftNode
from walrusmq.consensus.raft.types import NOBODY, Message, Ready, Role, Snapshot

CHANNEL = "raft"
SNAPSHOT_EVERY_ENTRIES = 40
KEPT_ENTRIES = 12
"""Entries that a compaction leaves for followers that are a little behind."""
MAX_WAITING = 1_000
"""Proposals that wait for a sync to end: clients have one at a time."""
RETRY_US = 50 * US_PER_MS
"""How long a driver waits after a failed sync before it retries the write."""


@dataclass(frozen=True, slots=True)
class Acknowledged:
    """The command is committed and applied."""

    index: int


@dataclass(frozen=True, slots=True)
class ReadAnswer:
    """The value of a key after the entry at ``index``."""

    index: int
    value: str | None


@dataclass(frozen=True, slots=True)
class Refused:
    """The request definitely had no effect. ``leader`` is the node to ask, or NOBODY if unknown."""

    leader: int = NOBODY


type Answer = Callable[[Any], None]


class Observer(Protocol):
    """Watches the members, and raises Violation if something is wrong."""

    def started(self, member: RaftMember) -> None:
        """A member has been built from its disk."""

    def handed_out(self, member: RaftMember, ready: Ready) -> None:
        """The core has handed out work."""

    def forgot(self, member: RaftMember) -> None:
        """A single member has dropped the entries that its disk failed to write."""

    def sending(self, member: RaftMember, message: Message) -> None:
        """A message goes out now."""

    def applied(self, member: RaftMember, entry: Entry) -> None:
        """An entry has been applied."""

    def restored(self, member: RaftMember, snapshot: Snapshot) -> None:
        """The image was replaced by a snapshot."""

    def snapshot_taken(self, member: RaftMember, snapshot: Snapshot) -> None:
        """A snapshot of the image was taken."""

    def settled(self, member: RaftMember) -> None:
        """The member has finished handling an event."""


@dataclass(slots=True)
class _Proposal:
    term: int
    answer: Answer


class RaftMember:
    """A node's Raft core, from one start until the next crash."""

    channel = CHANNEL
    image_type: type[Image] = Image

    def __init__(
        self, node: SimulatedNode, config: RaftConfig, observer: Observer, core: type[RaftNode] = RaftNode
    ) -> None:
        self.node = node
        self.node_id = node.node_id
        self.image = self.image_type()
        stored = node.disk.read()
        if stored.snapshot.last_index:
            self.image.restore(stored.snapshot.data)
        log = LogView(stored.snapshot.last_index, stored.snapshot.last_term, stored.entries)
        election_random = Random(node.random.getrandbits(64))
        self.core = core(config, stored.hard_state, stored.snapshot, log, self._now_s(), election_random)
        self.on_applied: Callable[[int, Command], None] = _ignore_command
        """Other parts of the node follow the image."""
        self.on_restored: Callable[[Image], None] = _ignore_image
        self._observer = observer
        self._queue = PersistQueue()
        self._writing: PersistBatch | None = None
        self._is_waiting_for_disk = False
        self._is_taking_snapshot = False
        self._waiting: list[tuple[Command, Answer]] = []
        self._proposals: dict[int, _Proposal] = {}
        self._reads: dict[int, tuple[str, Answer]] = {}
        self._confirmed_reads: list[tuple[int, str, Answer]] = []
        self._read_count = 0
        observer.started(self)

    def propose(self, command: Command, answer: Answer) -> None:
        """Propose a command. The answer is Acknowledged or Refused, or never comes."""
        assert len(self._waiting) < MAX_WAITING, "clients ask without end"
        self._waiting.append((command, answer))

    def change_members(self, change: Change, answer: Answer) -> None:
        """Propose a membership change. Answers like `propose`."""
        self._take(lambda: self.core.change_members(change), answer)

    def transfer_leadership(self, target: int, answer: Answer) -> None:
        """Transfer the leadership to another node. Only a refusal is answered."""
        try:
            self.core.transfer_leadership(target, self._now_s())
        except (NotLeader, ChangeRefused) as error:
            answer(Refused(getattr(error, "leader", NOBODY)))

    def read(self, key: str, answer: Answer) -> None:
        """Read the acknowledged state. The answer is ReadAnswer or Refused, or never comes."""
        self._read_count += 1
        try:
            self.core.read_index(self._read_count)
        except (NotLeader, TooMuchUncommitted) as error:
            answer(Refused(getattr(error, "leader", NOBODY)))
            return
        self._reads[self._read_count] = key, answer

    def _take(self, ask: Callable[[], tuple[int, int]], answer: Answer) -> None:
        try:
            index, term = ask()
        except (NotLeader, TooMuchUncommitted, ChangeRefused) as error:
            answer(Refused(getattr(error, "leader", NOBODY)))
            return
        earlier = self._proposals.pop(index, None)
        if earlier is not None:  # this node has led, lost the entry, and leads again
            earlier.answer(Refused())
        self._proposals[index] = _Proposal(term, answer)

    def receive(self, body: Message) -> None:
        """Handle a message from another core."""
        self.node.note(f"gets {describe(body)}")
        self.core.step(body, self._now_s())

    def tick(self) -> None:
        """Handle a clock tick."""
        self.core.tick(self._now_s())

    def settle(self) -> None:
        """Carry out what the core hands out, until there is nothing left."""
        self._append_proposals()
        while (ready := self.core.ready(self._now_s())) is not None:
            self._observer.handed_out(self, ready)
            self._send(ready.messages)
            self._queue.add(ready)
            self._apply(ready.committed)
            self._take_reads(ready)
        self._begin_writing()
        self._begin_snapshot()
        self._observer.settled(self)

    def _now_s(self) -> float:
        return self.node.clock.now_s()

    def _send(self, messages: Iterable[Message]) -> None:
        for message in messages:
            self._observer.sending(self, message)
            self.node.send(message.to, CHANNEL, message)

    def _append_proposals(self) -> None:
        """Proposals that arrived during one sync share the next."""
        if self._writing is not None:
            return
        waiting, self._waiting = self._waiting, []
        for command, answer in waiting:
            self._take(partial(self.core.propose, command.encode()), answer)

    def _begin_writing(self) -> None:
        """Write one round at a time. Work that arrives meanwhile shares the next round."""
        if self._writing is not None or not self._queue or self._is_waiting_for_disk:
            return
        gathered = self._queue.drain()
        if not gathered.must_persist:
            self._send(gathered.messages)
            return
        self._writing = gathered
        alive = self.node.in_this_life
        self.node.disk.save(_steps(gathered), lambda is_synced: alive(lambda: self._wrote(is_synced))())

    def _wrote(self, is_synced: bool) -> None:
        written, self._writing = self._writing, None
        assert written is not None
        if not is_synced:
            self._disk_refused(written)
            return
        for receipt in written.receipts:
            self.core.persisted(receipt, self._now_s())
        if written.snapshot is not None:
            self._restore(written.snapshot)
        self._send(written.messages)

    def _disk_refused(self, gathered: PersistBatch) -> None:
        """Retry the write later. A single node drops the entries instead, and leaves their outcome unknown."""
        self.node.note("couldn't sync")
        if self._is_alone() and gathered.hard_state is None:
            self.core.forget_unsynced()
            self._observer.forgot(self)
            self._drop_proposals(lambda index: index > self.core.log.persisted_index)
            return
        self._queue.put_back(gathered)
        self._is_waiting_for_disk = True
        self.node.after(RETRY_US, self._try_disk_again)

    def _try_disk_again(self) -> None:
        self._is_waiting_for_disk = False

    def _is_alone(self) -> bool:
        core = self.core
        is_settled = core.configuration_index <= core.log.persisted_index
        return core.role is Role.LEADER and len(core.configuration.members) == 1 and is_settled

    def _drop_proposals(self, is_dropped: Callable[[int], bool]) -> None:
        """The affected proposals get no answer, because their outcome is unknown."""
        for index in [index for index in self._proposals if is_dropped(index)]:
            del self._proposals[index]

    def _restore(self, snapshot: Snapshot) -> None:
        self.node.note(f"restores the snapshot at {snapshot.last_index}")
        self.image.restore(snapshot.data)
        self._drop_proposals(lambda index: index <= snapshot.last_index)
        self._observer.restored(self, snapshot)
        self.on_restored(self.image)

    def _apply(self, committed: tuple[Entry, ...]) -> None:
        for entry in committed:
            command = decode_command(entry.payload) if entry.kind == KIND_COMMAND else None
            self.image.apply(entry.index, command)
            self._observer.applied(self, entry)
            if command is not None:
                self.on_applied(entry.index, command)
            proposal = self._proposals.pop(entry.index, None)
            if proposal is not None:
                proposal.answer(Acknowledged(entry.index) if proposal.term == entry.term else Refused())
        self._answer_reads()

    def _take_reads(self, ready: Ready) -> None:
        for done in ready.reads:
            key, answer = self._reads.pop(done.read_id)
            if done.read_index is None:
                answer(Refused())
            else:
                self._confirmed_reads.append((done.read_index, key, answer))
        self._answer_reads()

    def _answer_reads(self) -> None:
        if not self._confirmed_reads:
            return
        applied_index = self.image.applied_index
        waiting = self._confirmed_reads
        self._confirmed_reads = [read for read in waiting if read[0] > applied_index]
        for read_index, key, answer in waiting:
            if read_index <= applied_index:
                answer(ReadAnswer(applied_index, self.image.values.get(key)))

    def _begin_snapshot(self) -> None:
        """Write a snapshot in parallel with the log, as a separate thread would."""
        index = self.image.applied_index
        if self._is_taking_snapshot or index < self.core.snapshot.last_index + SNAPSHOT_EVERY_ENTRIES:
            return
        self._is_taking_snapshot = True
        snapshot = self.take_snapshot(index)
        self._observer.snapshot_taken(self, snapshot)
        self._save_snapshot(snapshot)

    def take_snapshot(self, index: int) -> Snapshot:
        """A snapshot of the current image, covering all entries up to ``index``."""
        term = self.core.log.term_at(index)
        assert term is not None, "the last applied entry is in the log"
        return Snapshot(index, term, self.image.dump(), self.core.encoded_members_at(index))

    def _save_snapshot(self, snapshot: Snapshot) -> None:
        alive = self.node.in_this_life
        self.node.disk.save(
            [SnapshotStep(snapshot)], lambda is_synced: alive(lambda: self._saved_snapshot(snapshot, is_synced))()
        )

    def _saved_snapshot(self, snapshot: Snapshot, is_synced: bool) -> None:
        self._is_taking_snapshot = False
        if not is_synced:
            return
        self.node.note(f"has a snapshot at {snapshot.last_index}")
        self.core.compact(snapshot, self.keep_from(snapshot))
        purged = self.core.log.prev_index
        self.node.disk.save([PurgeStep(min(purged, snapshot.last_index))], lambda _: None)

    def keep_from(self, snapshot: Snapshot) -> int:
        """The first entry that a compaction leaves."""
        return snapshot.last_index - KEPT_ENTRIES + 1


def _ignore_command(index: int, command: Command) -> None:
    """The default callback, which does nothing."""


def _ignore_image(image: Image) -> None:
    """The default callback, which does nothing."""


def _steps(gathered: PersistBatch) -> list[Step]:
    """The steps to persist, ordered so that no stored entry has a later term than the stored hard state."""
    steps: list[Step] = []
    if gathered.hard_state is not None:
        steps.append(HardStateStep(gathered.hard_state))
    if gathered.snapshot is not None:
        steps += [SnapshotStep(gathered.snapshot), RestartLogStep(gathered.snapshot.last_index)]
    if gathered.entries:
        steps.append(EntriesStep(tuple(gathered.entries)))
    return steps
