"""A group of Raft cores whose network, disks and clock are controlled by a scenario.

`World.events` gets a line for each notable event. Every step checks that a term has at most one leader, and that no two
nodes apply different entries at the same index.
"""

from collections import deque
from random import Random

from walrusmq.consensus.entry import KIND_COMMAND, KIND_CONFIGURATION, KIND_NOOP, Entry
from walrusmq.consensus.persistence import PersistQueue
from walrusmq.consensus.raft.config import RaftConfig
from walrusmq.consensus.raft.configuration import Configuration, QuorumMember, encode_configuration
from walrusmq.consensus.raft.log_view import LogView
from walrusmq.consensus.raft.node import RaftNode
from walrusmq.consensus.raft.types import (
    NO_SNAPSHOT,
    NOBODY,
    AppendRequest,
    AppendResponse,
    HardState,
    Message,
    Ready,
    Role,
    Snapshot,
    SnapshotPiece,
    SnapshotResponse,
    VoteRequest,
    VoteResponse,
)

MAX_DELIVERIES = 20_000
"""The limit per scenario line. Cores that exchange messages forever have a bug."""
TICK_S = 0.05
PIECE_BYTES = 8
"""Small, so that a few commands make a snapshot of several pieces."""


class Patience(Random):
    """Replaces randomness: the scenario chooses where in its range a node's election timeout falls."""

    share = 0.0

    def random(self) -> float:
        return self.share


class Disk:
    """The state that survives a node's crash."""

    def __init__(self, hard_state: HardState, entries: list[Entry]) -> None:
        self.hard_state = hard_state
        self.snapshot = NO_SNAPSHOT
        self.prev_index, self.prev_term = 0, 0
        self.entries = entries

    def compact(self, snapshot: Snapshot, prev_index: int, prev_term: int) -> None:
        self.snapshot = snapshot
        self.entries = [entry for entry in self.entries if entry.index > prev_index]
        self.prev_index, self.prev_term = prev_index, prev_term

    def install(self, snapshot: Snapshot) -> None:
        self.snapshot = snapshot
        self.entries = []
        self.prev_index, self.prev_term = snapshot.last_index, snapshot.last_term

    def append(self, entries: list[Entry]) -> None:
        self.entries = [entry for entry in self.entries if entry.index < entries[0].index] + entries


class Machine:
    """A node, which runs while it has a core."""

    def __init__(self, config: RaftConfig, disk: Disk, patience: Patience) -> None:
        self.config, self.disk, self.patience = config, disk, patience
        self.core: RaftNode | None = None
        self.queue = PersistQueue()
        self.is_disk_held = False
        self.state: list[str] = []
        self.seen: tuple[Role, int, int] = (Role.FOLLOWER, 0, NOBODY)


class World:
    """Messages arrive instantly and in order, and disks sync instantly, unless the scenario says otherwise."""

    def __init__(self, voters: list[int], learners: list[int], limits: dict[str, int]) -> None:
        self.now_s = 0.0
        self.events: list[str] = []
        self.tells_messages = False
        self.machines: dict[int, Machine] = {}
        self.cuts: set[tuple[int, int]] = set()
        self.to_lose: dict[str, int] = {}
        self.to_spare: dict[str, int] = {}
        """How many messages of each kind still get through before losses begin."""
        self.is_doubling = False
        self.is_held = False
        self.network: deque[Message] = deque()
        self._limits = limits
        self.acknowledged: list[str] = []
        """Commands that some node has applied."""
        self._leaders: dict[int, int] = {}
        self._applied: dict[int, Entry] = {}
        ids = sorted(voters + learners)
        founders = Configuration(tuple(QuorumMember(each, f"host{each}", 9093, each in voters) for each in ids))
        founding = Entry(1, 1, encode_configuration(founders), KIND_CONFIGURATION)
        for node_id in ids:
            self._add(node_id, Disk(HardState(1), [founding]), Configuration())

    @classmethod
    def alone(cls, limits: dict[str, int], entries: int) -> World:
        """A node that has never heard of others, with a log of term 1 without a configuration."""
        world = cls([], [], limits)
        log = [Entry(index, 1, f"old{index}".encode()) for index in range(1, entries + 1)]
        founder = Configuration((QuorumMember(1, "host1", 9093, is_voter=True),))
        world._add(1, Disk(HardState(1), log), founder)
        return world

    def newcomer(self, node_id: int) -> None:
        """A node with an empty folder, which waits to be made a member."""
        self._add(node_id, Disk(HardState(0), []), Configuration())

    def _add(self, node_id: int, disk: Disk, founders: Configuration) -> None:
        config = RaftConfig(node_id=node_id, founders=founders, **{"piece_bytes": PIECE_BYTES, **self._limits})
        patience = Patience()
        patience.share = min(0.2 * (node_id - 1), 1.0)
        self.machines[node_id] = Machine(config, disk, patience)
        self.start(node_id)

    def core(self, node_id: int) -> RaftNode:
        core = self.machines[node_id].core
        assert core is not None, f"node {node_id} doesn't run"
        return core

    def start(self, node_id: int) -> None:
        machine = self.machines[node_id]
        assert machine.core is None, f"node {node_id} runs already"
        disk = machine.disk
        log = LogView(disk.prev_index, disk.prev_term, disk.entries)
        machine.seen = (Role.FOLLOWER, disk.hard_state.term, NOBODY)
        machine.state = _restored(disk.snapshot)
        machine.queue = PersistQueue()
        machine.core = RaftNode(machine.config, disk.hard_state, disk.snapshot, log, self.now_s, machine.patience)
        self._observe(node_id)

    def crash(self, node_id: int) -> None:
        self.machines[node_id].core = None
        self.machines[node_id].is_disk_held = False

    def compact(self, node_id: int, keep: int) -> None:
        machine, core = self.machines[node_id], self.core(node_id)
        last = core.commit
        data = ",".join(machine.state).encode()
        snapshot = Snapshot(last, core.log.term_at(last) or 0, data, core.encoded_members_at(last))
        core.compact(snapshot, keep_from_index=last - keep + 1)
        machine.disk.compact(snapshot, core.log.prev_index, core.log.prev_term)

    def set_patience(self, node_id: int, share: float) -> None:
        """Set a node's election timeout from now on, between the minimum (0) and the maximum (1)."""
        self.machines[node_id].patience.share = share
        self.core(node_id)._timer.restart(self.now_s)

    def lose_patience(self, node_id: int) -> None:
        """Fire the node's election timeout without ticking any other node."""
        core = self.core(node_id)
        self.now_s = max(self.now_s, core._timer.due_s)
        core.tick(self.now_s)
        self._observe(node_id)

    def wait(self, milliseconds: int) -> None:
        until_s = self.now_s + milliseconds / 1000
        while self.now_s < until_s - 1e-9:
            self.now_s += TICK_S
            for node_id, machine in self.machines.items():
                if machine.core is not None:
                    machine.core.tick(self.now_s)
                    self._observe(node_id)
            self.settle()

    def settle(self) -> None:
        """Run until no node has work to do or messages to send."""
        self._hand_out()
        for _ in range(MAX_DELIVERIES):
            if self.is_held or not self.network:
                return
            self.deliver(self.network.popleft())
            self._hand_out()
        raise AssertionError("the nodes find no rest")

    def deliver(self, message: Message) -> None:
        core = self.machines[message.to].core if message.to in self.machines else None
        if core is not None:
            core.step(message, self.now_s)
            self._observe(message.to)

    def release(self, *, is_backwards: bool) -> None:
        """Deliver the held messages, in order or in reverse."""
        held, self.network = list(self.network), deque()
        self.is_held = False
        self.network.extend(reversed(held) if is_backwards else held)

    def _hand_out(self) -> None:
        for node_id, machine in self.machines.items():
            while machine.core is not None and (ready := machine.core.ready(self.now_s)) is not None:
                self._carry_out(node_id, machine, ready)

    def _carry_out(self, node_id: int, machine: Machine, ready: Ready) -> None:
        for message in ready.messages:
            self._send(message)
        machine.queue.add(ready)
        for entry in ready.committed:
            self._apply(node_id, machine, entry)
        for read in ready.reads:
            outcome = "is given up" if read.read_index is None else f"may be answered at entry {read.read_index}"
            self.events.append(f"{node_id}: read {read.read_id} {outcome}")
        if not machine.is_disk_held:
            self.sync(node_id)

    def sync(self, node_id: int) -> None:
        """Persist the node's pending writes, then send the messages that were waiting for them."""
        machine, core = self.machines[node_id], self.core(node_id)
        gathered = machine.queue.drain()
        if gathered.hard_state is not None:
            machine.disk.hard_state = gathered.hard_state
        if gathered.snapshot is not None:
            machine.disk.install(gathered.snapshot)
            machine.state = _restored(gathered.snapshot)
            self.events.append(f"{node_id} has installed the snapshot up to entry {gathered.snapshot.last_index}")
        if gathered.entries:
            machine.disk.append(gathered.entries)
        for receipt in gathered.receipts:
            core.persisted(receipt, self.now_s)
            self._observe(node_id)
        for message in gathered.messages:
            self._send(message)

    def _send(self, message: Message) -> None:
        kind = kind_of(message)
        fate = ""
        if (message.sender, message.to) in self.cuts:
            fate = " (cut)"
        elif self.to_spare.get(kind, 0) > 0:
            self.to_spare[kind] -= 1
        elif self.to_lose.get(kind, 0) > 0:
            self.to_lose[kind] -= 1
            fate = " (lost)"
        if self.tells_messages:
            self.events.append(f"{message.sender} -> {message.to} {told(message)}{fate}")
        if not fate:
            self.network.extend([message] * (2 if self.is_doubling else 1))

    def _apply(self, node_id: int, machine: Machine, entry: Entry) -> None:
        known = self._applied.setdefault(entry.index, entry)
        assert known == entry, f"node {node_id} applies {entry}, another has applied {known}"
        if entry.kind == KIND_COMMAND:
            machine.state.append(entry.payload.decode())
            self.acknowledged.append(entry.payload.decode())
            self.events.append(f"{node_id} applies {told_entry(entry)}")

    def _observe(self, node_id: int) -> None:
        """Report changes in a node's state."""
        machine, core = self.machines[node_id], self.core(node_id)
        role, term, leader = core.role, core.term, core.leader
        before, machine.seen = machine.seen, (role, term, leader)
        if machine.seen == before:
            return
        if role is Role.LEADER:
            assert self._leaders.setdefault(term, node_id) == node_id, f"two leaders in term {term}"
            self.events.append(f"{node_id} leads in term {term}")
        elif role is Role.PRE_CANDIDATE:
            self.events.append(f"{node_id} asks who would vote for it in term {term + 1}")
        elif role is Role.CANDIDATE:
            self.events.append(f"{node_id} asks for votes in term {term}")
        elif leader != NOBODY:
            self.events.append(f"{node_id} follows {leader} in term {term}")
        elif before[0] is not Role.FOLLOWER:
            self.events.append(f"{node_id} is no {before[0].value} any more, in term {term}")


def _restored(snapshot: Snapshot) -> list[str]:
    return snapshot.data.decode().split(",") if snapshot.data else []


_KINDS = {AppendResponse: "answer", SnapshotPiece: "piece", SnapshotResponse: "piece-answer"}


def kind_of(message: Message) -> str:
    """A message's name in a scenario."""
    match message:
        case VoteRequest(is_pre=is_pre):
            return "pre-vote-request" if is_pre else "vote-request"
        case VoteResponse(is_pre=is_pre):
            return "pre-vote" if is_pre else "vote"
        case AppendRequest(entries=entries):
            return "append" if entries else "heartbeat"
    return _KINDS.get(type(message), "timeout-now")


def told(message: Message) -> str:
    """Format a message for a scenario's output."""
    kind = kind_of(message)
    match message:
        case VoteResponse(is_granted=is_granted):
            return f"{kind} {'yes' if is_granted else 'no'}, term {message.term}"
        case AppendRequest(entries=entries) if entries:
            return f"{kind} {' '.join(told_entry(entry) for entry in entries)}, commit {message.commit}"
        case AppendResponse(is_success=True):
            return f"{kind} has all up to {message.index}"
        case AppendResponse():
            return f"{kind} lacks {message.index}, term {message.term}"
        case SnapshotPiece():
            return f"{kind} {message.offset} of {message.size}"
        case SnapshotResponse():
            return f"{kind} {'done' if message.is_done else message.next_offset}"
    return f"{kind}, term {message.term}"


def told_entry(entry: Entry) -> str:
    """Format an entry as ``index.term:content``."""
    what = {KIND_NOOP: "no-op", KIND_CONFIGURATION: "members"}.get(entry.kind) or entry.payload.decode()
    return f"{entry.index}.{entry.term}:{what}"
