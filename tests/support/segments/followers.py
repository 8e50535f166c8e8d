"""A store that follows one partition, without a node."""

import asyncio
from collections.abc import Callable
from pathlib import Path

from support.disks.crash_disk import CrashDisk
from support.segments.segment_stores import TOPIC_ID, a_store

from walrusmq.protocol.errors import KafkaError
from walrusmq.segments.follower.follower_log import FollowerLog
from walrusmq.segments.log_config import Durability, LogConfig
from walrusmq.segments.resources import NodeCallbacks
from walrusmq.segments.segment import OpenSegment
from walrusmq.segments.store import SegmentStore
from walrusmq.segments.sync.commit import settles

KEY = TOPIC_ID, 0
SEGMENT = OpenSegment(1, 1, 0, 0, (1, 2), is_synced=True)


class Follower:
    """Node 2, through restarts."""

    def __init__(self, folder: Path, seed: int = 0, segment: OpenSegment = SEGMENT) -> None:
        self.folder, self.disk, self.segment = folder, CrashDisk(folder, seed), segment
        self.config = LogConfig() if segment.is_synced else LogConfig(durability=Durability.NEVER)
        self.losses: list[int] = []
        """The log's size whenever a loss was reported."""
        self.named: list[object] = []
        """What each report was about: a segment, or None for all replicas."""
        self.failed_syncs = 0
        self.store = self._started()

    def _started(self) -> SegmentStore:
        async def report_loss(only: object) -> None:
            self.losses.append(self.path.stat().st_size if self.path.exists() else 0)
            self.named.append(only)

        def on_failed_sync() -> None:
            self.failed_syncs += 1

        callbacks = NodeCallbacks(report_loss=report_loss, on_failed_sync=on_failed_sync)
        store = a_store(self.folder, self.disk, callbacks=callbacks)
        store.node_id = 2
        return store

    @property
    def path(self) -> Path:
        return self.folder / "topics" / f"{TOPIC_ID.hex()}-0" / f"{self.segment.id:010}.log"

    def follow(self) -> FollowerLog:
        return self.store.follow("t", KEY, self.segment, self.config)

    async def crash(self, *, loses_power: bool = False, meanwhile: Callable[[], object] = lambda: None) -> None:
        self.disk.power_off()
        await self.store.stop()
        self.disk.power_on() if loses_power else self.disk.restart_process()
        meanwhile()
        self.store = self._started()

    async def restart(self, *, meanwhile: Callable[[], object] = lambda: None) -> None:
        await self.store.stop()
        meanwhile()
        self.store = self._started()

    async def recovered(self) -> FollowerLog:
        return await self.store.recover_replica("t", KEY, [], self.segment, self.config)


async def take(replica: FollowerLog, *batches: bytes) -> KafkaError | None:
    for batch in batches:
        replica.append(replica.received_position, batch)
    if replica.failure is not None or replica.is_stored:
        return replica.failure
    stored: asyncio.Future[KafkaError | None] = asyncio.get_running_loop().create_future()
    replica.when_stored(settles(stored))
    return await stored
