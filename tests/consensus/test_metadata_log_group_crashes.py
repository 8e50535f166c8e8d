"""Real logs and drivers under power failures, lost unsynced data and network partitions."""

import asyncio
import contextlib
import itertools
import random
import time

import pytest
from support.consensus.log_group import LogGroup
from support.disks.lossy_disk import PowerLoss
from support.seeds import seeds
from support.waiting import PATIENCE_S

from walrusmq.consensus import metadata_log
from walrusmq.consensus.metadata_log import MetadataLog
from walrusmq.protocol.errors import KafkaError

pytestmark = pytest.mark.slow

ACTS = 60
SYNC_S = 0.003


class Weather:
    """Faults for a disk's calls: syncs are slow, some calls fail, and after a power loss all of them do."""

    def __init__(self, chance: random.Random) -> None:
        self.has_power = True
        self.faults_left = 0
        self._chance = chance

    def __call__(self, name: str) -> None:
        if name == "fdatasync":
            time.sleep(SYNC_S)
        if not self.has_power:
            raise PowerLoss
        if self.faults_left:
            self.faults_left -= 1
            if self._chance.random() < 0.5:
                raise OSError(5, "injected")


class Storm:
    """Faults of one seed, and what was acknowledged meanwhile."""

    def __init__(self, seed: int) -> None:
        self.chance = random.Random(seed)
        self.group = LogGroup(snapshot_every_entries=15, log_file_bytes=600)
        self.proposed = 0
        self.acknowledged: set[bytes] = set()
        self.refused: set[bytes] = set()
        self.waiting: set[asyncio.Task[None]] = set()
        self.weather: dict[int, Weather] = {}

    async def rage(self) -> None:
        group, chance = self.group, self.chance
        await group.start(1)
        await group.grow(2, 3)
        for node_id in group.logs:
            self._begin_weather(node_id)
        for _ in range(ACTS):
            draw = chance.random()
            if draw < 0.70:
                self._propose()
            elif draw < 0.78 and len(group.logs) == 3:
                await self._lose_power(*chance.choice([[1], [2], [3], [1, 2, 3]]))
                if not group.logs:
                    await self._restart()
            elif draw < 0.88:
                await self._restart()
            elif draw < 0.94:
                group.cut_off = {chance.choice([1, 2, 3])} if chance.random() < 0.6 else set()
            else:
                self.weather[chance.choice(list(group.logs))].faults_left = chance.randint(1, 12)
            await asyncio.sleep(chance.choice([0, 0.002, 0.03]))

    async def settle(self) -> None:
        """End the faults. All members must restart, agree, and have each acknowledged command exactly once."""
        group = self.group
        group.cut_off = set()
        await self._restart()
        for weather in self.weather.values():
            weather.faults_left = 0
        await asyncio.gather(*self.waiting)
        for number in itertools.count():  # a leader that was cut off may not know yet that it is deposed
            last = b"last %d" % number
            with contextlib.suppress(metadata_log.ProposalRefused, metadata_log.ProposalUncertain):
                await (await group.leader()).propose(last)
                break
        await group.agree(lambda applied: applied[-1:] == [last])
        applied = group.journals[1].applied
        assert len(set(applied)) == len(applied), "nothing is applied twice"
        assert self.acknowledged <= set(applied), "what was acknowledged is there"
        assert not self.refused & set(applied), "what was refused for certain isn't"
        assert not group.failures

    def _begin_weather(self, node_id: int) -> None:
        self.weather[node_id] = self.group.disks[node_id].before_call = Weather(random.Random(self.chance.random()))

    def _propose(self) -> None:
        self.proposed += 1
        log = self.chance.choice(list(self.group.logs.values()))
        self.waiting.add(asyncio.get_running_loop().create_task(self._await(log, b"%d" % self.proposed)))

    async def _await(self, log: MetadataLog, command: bytes) -> None:
        try:
            await log.propose(command)
        except KafkaError as error:
            if not isinstance(error, metadata_log.ProposalUncertain):
                self.refused.add(command)
        except asyncio.CancelledError:
            return
        else:
            self.acknowledged.add(command)

    async def _lose_power(self, *node_ids: int) -> None:
        """Cut the power to these nodes simultaneously."""
        for node_id in node_ids:
            self.weather[node_id].has_power = False
        for node_id in node_ids:
            await abandon(self.group.logs.pop(node_id))
            self.group.disks[node_id].crash()

    async def _restart(self) -> None:
        for node_id in {1, 2, 3} - self.group.logs.keys():
            await self.group.start(node_id)
            self._begin_weather(node_id)


async def abandon(log: MetadataLog) -> None:
    """Simulate a crash by stopping all of a member's tasks and threads."""
    tasks = [task for task in (log._driver, log._writer._saving_snapshot, *log._forwarding.tasks) if task is not None]
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
    if log._writer._writing is not None:
        await asyncio.wait([log._writer._writing])
        log._writer._writing.exception()
    if log._timer is not None:
        log._timer.cancel()
    log._writer._executor.shutdown()
    log._is_running = False
    log._proposals.fail_from(0, lambda: metadata_log.ProposalUncertain("the member has crashed"))
    log._proposals.refuse_waiting(metadata_log.LogNotRunning("the member has crashed"))


@pytest.mark.parametrize("seed", seeds(3, 8))
async def test_acknowledged_commands_are_applied_once_everywhere_and_refused_ones_nowhere(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(metadata_log, "PROPOSAL_TIMEOUT_S", 2.0)

    storm = Storm(seed)
    async with asyncio.timeout(3 * PATIENCE_S):
        try:
            await storm.rage()
            await storm.settle()
        finally:
            await storm.group.stop_all()
    assert storm.acknowledged
