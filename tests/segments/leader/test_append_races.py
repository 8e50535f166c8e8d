"""Random events while threads check, unpack and write batches, with crashes. A seed replays its history exactly."""

import asyncio
import random
from dataclasses import replace
from pathlib import Path

import pytest
from support.disks.crash_disk import CrashDisk
from support.seeds import seeds
from support.segments.producer_model import LARGE_BYTES, ProducerModel
from support.segments.segment_stores import NOW_MS, TOPIC_ID, Image, a_partition, a_store
from support.segments.stepped_threads import SteppedThreads

from walrusmq.protocol.records.compression import Codec
from walrusmq.segments.leader import append_queue, slow_writes
from walrusmq.segments.leader.chain_changes import move_log_start
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.leader.sealing import SegmentGone, seal
from walrusmq.segments.lease import ENDLESS
from walrusmq.segments.log_config import Durability, LogConfig, TimestampType
from walrusmq.segments.rollover_reason import RolloverReason

pytestmark = pytest.mark.slow

LIVES = 4
STEPS = 120
EVENTS = ["send"] * 12 + ["wait"] * 6 + ["slow", "lease", "roll", "config", "timeout", "full", "trim", "fault", "drop"]
USUAL = LogConfig(max_segment_entries=8)
CHANGES = [{}, {"codec": Codec.GZIP}, {"max_message_bytes": 200}, {"timestamp_type": TimestampType.LOG_APPEND_TIME}]
INTERVAL = {"durability": Durability.INTERVAL}
FLUSHED = {"durability": Durability.NEVER, "flush_ms": 10, "flush_messages": 3}


class _History:
    def __init__(self, folder: Path, seed: int, patch: pytest.MonkeyPatch) -> None:
        self.folder, self.chance, self.disk = folder, random.Random(seed), CrashDisk(folder, seed)
        self.threads = SteppedThreads(patch, self.chance)
        self.changes = CHANGES + [[], [INTERVAL] * 4, [], [INTERVAL, FLUSHED] * 2][seed % 4]
        # a topic with flush settings doesn't promise that its sealed segments survive a power loss
        self.ends = ["stop", "kill", "kill" if FLUSHED in self.changes else "power"]
        self.images, self.led = {0: Image(), 1: Image()}, [0, 1]
        self.model = ProducerModel(self.chance, self.disk)
        self.rollovers: dict[tuple[Partition, int], asyncio.Task[None]] = {}

    async def live(self, steps: int) -> None:
        self.store = store = a_store(self.folder, self.disk, max_open_files=1, fsync_interval_ms=10)
        for index in self.images:
            self.model.check(self._open(index))
        for _ in range(steps):
            self._act(store.get(TOPIC_ID, self.chance.choice(self.led)))
            if self.chance.random() < 0.7:
                await self.threads.step()
        end = self.chance.choice(self.ends)
        if end != "stop":
            self.disk.power_off()
        stopping = asyncio.ensure_future(store.stop())
        await self.threads.until(lambda: all(each.done() for each in (stopping, *self.rollovers.values())), "the stop")
        await asyncio.gather(stopping, *self.rollovers.values())
        assert all(each.outcomes == 1 for each in self.model.attempts), "every append has exactly one outcome"
        assert (store.appends.waiting_batches, store.appends.waiting_bytes, store.resources.handles.pinned) == (0, 0, 0)
        for attempt in self.model.attempts:
            if (end == "power" or store.counters.failed_syncs) and not attempt.is_synced:
                attempt.acknowledged_offset = None
        self.disk.heal()
        (self.disk.power_on if end == "power" else self.disk.restart_process)()

    def _open(self, index: int) -> Partition:
        partition = a_partition(self.store, self.images[index], USUAL, index=index)
        partition.request_rollover = self._begin_rollover
        if index % 2:  # a gap in the sequence numbers then waits to be filled
            partition.producers.await_hand_over(NOW_MS)
        return partition

    def _replace(self, index: int) -> None:
        new = self.led[self.led.index(index)] = max(self.images) + 1
        self.images[new] = Image()
        self._open(new)

    def _act(self, partition: Partition) -> None:
        chance, store, index = self.chance, self.store, partition.index
        match chance.choice(EVENTS):
            case "send":
                self.model.send(store.appends, partition)
            case "slow":
                store.slow_writes.report_slow(partition, 1.0)
                store.slow_writes._is_slow = chance.random() < 0.7
            case "lease":
                store.resources.lease.valid_until_s = chance.choice([0.0, ENDLESS, ENDLESS, ENDLESS])
            case "roll":
                self._begin_rollover(partition, RolloverReason.MANUAL)
            case "config":
                partition.config = replace(USUAL, **chance.choice(self.changes))
            case "timeout" if queued := [each for each in self.model.attempts if each.waiting and not each.outcomes]:
                chance.choice(queued).waiting.withdraw()
            case "full":
                self.disk.room = chance.choice([chance.randrange(300), None, None, None])
            case "trim" if chance.random() < 0.3:
                self.images[index].move_log_start(chance.randint(0, partition.log.synced_offset))
                move_log_start(partition, self.images[index].log_start_offset)
            case "fault" if chance.random() < 0.5:
                self.disk.fail(chance.choice(["fdatasync", "fdatasync", "ftruncate", "open"]), path=".log")
            case "drop" if chance.random() < 0.1:
                store.remove(TOPIC_ID, index)
                self._replace(index)
                del self.images[index]

    def _begin_rollover(self, partition: Partition, reason: str) -> None:
        if (key := (partition, partition.log.segment.id)) not in self.rollovers:
            partition.stop()
            self.rollovers[key] = asyncio.ensure_future(self._roll(partition))

    async def _roll(self, partition: Partition) -> None:
        """Like `Rollovers`: recording the seal takes a while, and may fail."""
        appends, index = self.store.appends, partition.index
        try:
            sealed = await seal(partition)
        except SegmentGone:
            return
        await asyncio.sleep(self.chance.choice([0, 0.02]))
        while not partition.is_gone and (self.disk.is_off or self.chance.random() < 0.2):
            appends.refuse(partition, "the rollover can't be recorded")
            await asyncio.sleep(0.02)
        if partition.is_gone:
            return
        self.images[index].roll(sealed)
        if self.chance.random() < 0.9:
            partition.open_next(self.images[index].open, sealed)
            appends.resume(partition)
            return
        self.store.release(TOPIC_ID, index)
        for each in appends.hand_over(partition):
            each.done(partition.gone_error())
        self._replace(index)


@pytest.mark.parametrize("seed", seeds(20, 3000, 687, 1220, 1855))
async def test_appends_keep_their_promises(tmp_path: Path, seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(append_queue, "MAX_INLINE_BYTES", LARGE_BYTES)
    monkeypatch.setattr(append_queue, "MAX_WAITING_BATCHES_PER_PARTITION", 8)
    monkeypatch.setattr(slow_writes, "RECOVERY_S", 3600)
    history = _History(tmp_path, seed, monkeypatch)
    for _ in range(LIVES):
        await history.live(history.chance.randint(1, STEPS))
    await history.live(0)
