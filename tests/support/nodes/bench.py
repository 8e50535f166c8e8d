"""A bench for one component of a node, in virtual time. The test plays its neighbours and the rest of the cluster.

The node's basic parts are real, but the metadata log commits at once. The bench keeps a *diary*: the lines that the
node has logged and what the neighbours have noted, each with its time. A test compares that with what should happen.
"""

import asyncio
import logging
import math
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.metadata.image_commands import create, register, roll, topic_id
from support.nodes.embedded import settings
from support.timing.virtual_time import VirtualTime

from walrusmq.broker.assembly.components import build_parts
from walrusmq.broker.metadata.commands import (
    FEATURE_LEVEL,
    EndSession,
    MarkStopping,
    NamedValue,
    RemoveNode,
    ResourceType,
    SetConfigs,
    SetFeatureLevel,
)
from walrusmq.broker.metadata.image import PartitionImage, TopicImage
from walrusmq.broker.metadata.members import DRAINING, confirmations
from walrusmq.consensus.raft.configuration import Change, Configuration, QuorumMember
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.runtime.timing.clocks import SystemClock


class PlayedLog:
    """The metadata log, its Raft core and its leadership in one. Node 1 leads, and hears from all but the `silent`."""

    def __init__(self, bench: Bench, me: int, nodes: int) -> None:
        self._bench = bench
        self.core = self.log = self
        self.node_id = me
        self.leader = self.term = 1
        self.first_index = self.configuration_index = 0
        self.commit = self.persisted_index = 500
        self.is_ready = True
        self.quorum_confirmed_s = math.inf
        self.config = SimpleNamespace(election_min_s=0.5, election_max_s=1.0, idle_heartbeat_s=1.0)
        self.reserve = SimpleNamespace(used_percent=0)
        self.set_members(range(1, nodes + 1))

        self.silent: dict[int, float] = {}
        """For how many seconds."""
        self.behind: dict[int, int] = {}
        """By how many entries."""
        self.end_idle = bench.noting("end idle")
        self.give_way = bench.noting("give way to")
        self.leader_has_crashed = bench.noting("depose")
        self.transfer_leadership = bench.noting("transfer to", 0.12)

    def set_members(self, voters: Iterable[int], learners: Iterable[int] = ()) -> None:
        roles = dict.fromkeys(voters, True) | dict.fromkeys(learners, False)
        members = (QuorumMember(each, f"node-{each}", 9093, is_voter) for each, is_voter in sorted(roles.items()))
        self.configuration = Configuration(tuple(members))

    @property
    def is_alone(self) -> bool:
        return len(self.configuration.members) == 1

    @property
    def applied_index(self) -> int:
        return self._bench.image.applied_index

    @property
    def leadership(self) -> PlayedLog | None:
        return self if self.leader == self.node_id else None

    @property
    def may_serve(self) -> bool:
        return self.is_ready and self.leader == self.node_id

    def is_member(self, node_id: int) -> bool:
        return self.configuration.member(node_id) is not None

    def configuration_at(self, index: int) -> Configuration:
        return self.configuration

    def heard_s(self, node_id: int) -> float:
        return self._bench.parts.awake.monotonic() - self.silent.get(node_id, 0)

    def heard_within(self, seconds: float, now_s: float) -> set[int]:
        return {each.node_id for each in self.configuration.members if self.heard_s(each.node_id) >= now_s - seconds}

    def match_index(self, node_id: int) -> int:
        return self.commit - self.behind.get(node_id, 0)

    def add_empty_entry(self) -> int:
        self._bench.note("empty entry")
        self.commit += 1
        return self.commit

    async def change_members(self, change: Change) -> None:
        await self._bench.commit(str(change))
        self.configuration = self.configuration.with_change(change)

    async def wait_until(self, holds: Callable[[], object], timeout_s: float | None) -> bool:
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while not holds():  # noqa: ASYNC110
                    await asyncio.sleep(1 / 64)
        return bool(holds())


class Bench(logging.Handler):
    """Call `build` first."""

    def __init__(self, time: VirtualTime, folder: Path) -> None:
        super().__init__(logging.INFO)
        self.time = time
        self.folder = folder
        self.proposed: list[Any] = []
        self.refusals: list[Exception] = []
        """What the next proposals raise."""
        self.commit_s = 0.0
        self.timers: list[asyncio.TimerHandle] = []
        self._diary: list[str] = []
        self._began_s = 0.0

    def build(self, nodes: int = 3, *, me: int = 1, level: int = FEATURE_LEVEL, racks: str = "", **given: Any) -> Bench:
        """Nodes 1 to ``nodes`` are live voters, and this one serves. ``given`` are its settings."""
        self.log = PlayedLog(self, me, nodes)
        proposer = SimpleNamespace(
            log=self.log,
            propose=self.propose,
            propose_batched=self.propose,
            others_have_applied=self.noting("others have applied", 0),
            shares=SimpleNamespace(),
        )

        self.parts = build_parts(settings(self.folder, **given), OsFiles(), SystemClock())._replace(proposer=proposer)
        self.image = self.parts.image
        self.lifecycle = self.parts.lifecycle
        self.lifecycle.is_serving = True
        self.parts.me.node_id = me

        self._racks = racks
        self.register(1)
        if level > self.image.feature_level:
            self.apply(SetFeatureLevel(level=level))
        for node_id in range(2, nodes + 1):
            self.register(node_id)
        return self

    def note(self, text: str) -> None:
        self._diary.append(f"{round(self.time.elapsed_s - self._began_s, 3):g} {text}")

    def noting(self, text: str, takes_s: float | None = None, result: Any = None) -> Any:
        """A neighbour's method, which notes its call and its arguments. With ``takes_s``, it is asynchronous."""

        def call(*arguments: Any, **named: Any) -> Any:
            shown = [f"{round(each, 3):g}" if isinstance(each, float) else str(each) for each in arguments]
            self.note(" ".join([text, *shown, *(f"{name}={value}" for name, value in named.items())]))
            return result

        async def call_slowly(*arguments: Any, **named: Any) -> Any:
            return await asyncio.sleep(takes_s, call(*arguments, **named))

        return call if takes_s is None else call_slowly

    def emit(self, record: logging.LogRecord) -> None:
        self.note(f"{record.levelname} {record.getMessage()}")

    def diary(self) -> list[str]:
        """What has happened since the last call, with the seconds since then."""
        diary, self._diary = self._diary, []
        self._began_s = self.time.elapsed_s
        return diary

    async def after(self, seconds: float) -> list[str]:
        """Wait, and return the diary."""
        await asyncio.sleep(seconds)
        return self.diary()

    async def during(self, work: Any) -> list[str]:
        """Await the work, and return the diary. Its last line has the result."""
        result = await work
        self.note("done" if result is None else f"done: {result}")
        return self.diary()

    def at(self, seconds: float, action: Any, *arguments: Any) -> None:
        """Do something later, unless the test is over by then."""
        self.timers.append(asyncio.get_running_loop().call_later(seconds, action, *arguments))

    async def propose(self, command: Any) -> Any:
        self.proposed.append(command)
        await self.commit(f"propose {type(command).__name__}")
        return self.apply(command)

    async def commit(self, text: str) -> None:
        self.note(text)
        await asyncio.sleep(self.commit_s)
        if self.refusals:
            raise self.refusals.pop(0)

    def apply(self, command: Any) -> Any:
        return self.image.apply(self.image.applied_index + 1, command)

    def register(self, node_id: int, **values: Any) -> None:
        """Start a node, for the first time or again."""
        incarnation = self.apply(register(node_id, rack=self._racks[node_id - 1 : node_id] or None, **values))
        if node_id == self.parts.me.node_id:
            self.parts.me.incarnation = incarnation

    def kill(self, node_id: int) -> None:
        self.apply(EndSession(node_id=node_id, incarnation=self.image.nodes[node_id].incarnation))

    def remove(self, node_id: int) -> None:
        heirs = sorted(self.image.nodes)
        self.apply(RemoveNode(node_id=node_id, incarnation=self.image.nodes[node_id].incarnation, heirs=heirs))

    def mark_stopping(self, node_id: int) -> None:
        self.apply(MarkStopping(node_id=node_id, incarnation=self.image.nodes[node_id].incarnation))

    def mark_draining(self, node_id: int, value: str | None = "true") -> None:
        configs = [NamedValue(name=DRAINING, value=value)]
        self.apply(SetConfigs(resource_type=ResourceType.BROKER, name=str(node_id), configs=configs))

    def create(self, name: str, *assigned: int, partitions: int = 1, **configs: str) -> TopicImage:
        """The topics' ids count from 1. Replicated segments are synced."""
        command = create(len(self.image.topics) + len(self.image.deleted_topics) + 1, partitions, assigned, **configs)
        command.name = name
        command.copies = len(assigned)
        command.is_synced = len(assigned) > 1
        return self.apply(command)

    def partition(self, name: str, index: int = 0) -> PartitionImage:
        return self.image.topics_by_name[name].partitions[index]

    def roll(self, name: str, *next_members: int, index: int = 0, entries: int = 100, **values: Any) -> Any:
        """Seal the open segment. The next has the same members, unless others are given."""
        number = int.from_bytes(self.image.topics_by_name[name].id)
        partition = self.image.partition(topic_id(number), index)
        members = list(next_members or partition.open.members)
        usual = {
            "members": self.image.current_members(partition),
            "next_leader": members[0],
            "next_members": members,
            "next_is_synced": len(members) > 1,
            "confirmed_by": list(confirmations(self.image).values()),
        }
        return self.apply(roll(self.image, number, index, entries, **usual | values))


def untimed(diary: list[str]) -> list[str]:
    return [line.partition(" ")[2] for line in diary]


@pytest.fixture
def bench(virtual_time: VirtualTime, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> Iterator[Bench]:
    caplog.set_level(logging.INFO, "walrusmq")
    bench = Bench(virtual_time, tmp_path)
    logging.getLogger("walrusmq").addHandler(bench)
    yield bench

    for timer in bench.timers:
        timer.cancel()
    logging.getLogger("walrusmq").removeHandler(bench)
