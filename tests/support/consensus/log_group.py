"""Several metadata logs in one process, with disks in memory and messages that take an iteration of the loop."""

import asyncio
from collections.abc import Callable
from typing import Any, Protocol

from support.consensus.journal import Journal
from support.disks.lossy_disk import LossyDisk
from support.timing.clocks import MAX_TIMER_GAP_S
from support.waiting import until

from walrusmq.consensus.metadata_log import MetadataLog
from walrusmq.consensus.proposals import Place
from walrusmq.consensus.raft.config import RaftConfig
from walrusmq.consensus.raft.configuration import AddLearner, Configuration, PromoteLearners, QuorumMember
from walrusmq.consensus.raft.errors import NotLeader
from walrusmq.consensus.raft.types import Message
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.timing.awake_clock import AwakeClock

FOLDER = "/data/metadata"
FOUNDER = Configuration((QuorumMember(1, "node1", 1, is_voter=True),))
NOBODY_YET = Configuration()


class Machine(Protocol):
    """The state machine interface that a metadata log takes."""

    def apply(self, index: int, term: int, payload: bytes) -> Any: ...
    def snapshot(self) -> bytes: ...
    def restore(self, snapshot: bytes) -> None: ...


class GroupJournal(Journal):
    """A journal whose entries may be of any term."""

    def apply(self, index: int, term: int, payload: bytes) -> bytes:
        return super().apply(index, 1, payload)


class Way:
    """Implements `Peers` for one member: it carries that member's messages to the other members."""

    def __init__(self, group: LogGroup, node_id: int) -> None:
        self._group = group
        self._node_id = node_id

    def send(self, node_id: int, message: Message) -> None:
        if self._group.is_open(self._node_id, node_id):
            asyncio.get_running_loop().call_soon(self._group.deliver, node_id, message)

    async def forward(self, node_id: int, command: bytes, timeout_s: float) -> Place:
        self._group.forwards += 1
        if not self._group.is_open(self._node_id, node_id):
            raise NotLeader
        place = await self._group.logs[node_id].propose_forwarded(command)
        await self._group.before_forward_is_answered()
        return place


class LogGroup:
    """A Raft group, with its members by id. A new member knows no peers; ``grow`` makes it a voter."""

    def __init__(self, *, machine: Callable[[], Machine] | None = None, **settings: Any) -> None:
        """``machine`` creates the state machine at each start, instead of a journal."""
        self.machines: dict[int, Machine] = {}
        self._machine = machine
        self.logs: dict[int, MetadataLog] = {}
        self.journals: dict[int, GroupJournal] = {}
        self.disks: dict[int, LossyDisk] = {}
        self.cut_off: set[int] = set()
        self.forwards = 0
        self.failures: list[BaseException] = []
        self.settings = settings
        self._monotonic = AwakeClock(clocks.steady_s, MAX_TIMER_GAP_S).monotonic  # a pause must not depose the leader

    async def before_forward_is_answered(self) -> None:
        """Tests replace this to delay a response."""

    def is_open(self, sender: int, to: int) -> bool:
        return to in self.logs and sender not in self.cut_off and to not in self.cut_off

    def deliver(self, to: int, message: Message) -> None:
        if self.is_open(message.sender, to):
            self.logs[to].received(message)

    async def start(self, node_id: int) -> MetadataLog:
        """Start a member on its previous disk, or on a new one."""
        disk = self.disks.setdefault(node_id, LossyDisk(node_id))
        if self._machine is not None:
            machine = self._machine()
        else:
            machine = self.journals[node_id] = GroupJournal()
        self.machines[node_id] = machine
        log = MetadataLog(
            FOLDER,
            disk,
            apply=machine.apply,
            take_snapshot=machine.snapshot,
            restore=machine.restore,
            config=RaftConfig(
                node_id=node_id,
                founders=FOUNDER if node_id == 1 else NOBODY_YET,
                heartbeat_s=0.02,
                election_min_s=0.12,
                election_max_s=0.24,
            ),
            peers=Way(self, node_id),
            on_failure=self.failures.append,
            monotonic=self._monotonic,
            **self.settings,
        )
        await log.start()
        self.logs[node_id] = log
        return log

    async def stop(self, node_id: int) -> None:
        await self.logs.pop(node_id).stop()

    async def stop_all(self) -> None:
        for node_id in list(self.logs):
            await self.stop(node_id)

    async def grow(self, *node_ids: int) -> None:
        """Start the given members and make them voters, one after the other."""
        for node_id in node_ids:
            await self.start(node_id)
            leader = await self.leader()
            await leader.change_members(AddLearner(node_id, f"node{node_id}", node_id))
            await until(lambda node_id=node_id: self.logs[node_id].core.configuration.member(node_id) is not None)  # type: ignore[misc]
            await leader.change_members(PromoteLearners((node_id,)))

    async def leader(self) -> MetadataLog:
        """Wait for a leader that is ready to serve, and return it."""
        found: list[MetadataLog] = []

        def is_there() -> bool:
            found[:] = [log for log in self.logs.values() if log.core.may_serve]
            return len(found) == 1

        await until(is_there)
        return found[0]

    def followers(self) -> list[MetadataLog]:
        return [log for log in self.logs.values() if log.core.leadership is None]

    async def agree(self, condition: Callable[[list[bytes]], bool]) -> None:
        """Wait until all running members have applied the same commands, and the commands are as expected."""

        def is_same() -> bool:
            applied = [self.journals[node_id].applied for node_id in self.logs]
            return all(each == applied[0] for each in applied) and condition(applied[0])

        await until(is_same)
