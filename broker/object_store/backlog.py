"""Tracks the *backlog*: the records that aren't in the object store yet, and that a restore would therefore lose.

It also keeps the backlog short. An open segment's new records go to the store as a tail, unless the segment is large
enough to be sealed. If a record still isn't safe in time, whatever the reason, its segment is sealed. Any of its
holders can then upload it, and a restore finds it even without a new snapshot.
"""

import logging
from collections.abc import Sequence
from itertools import chain
from math import inf
from operator import itemgetter
from typing import TYPE_CHECKING
from zlib import crc32

from walrusmq.broker.metadata.commands import ForgetTails, RolloverSegment, SetHolders
from walrusmq.broker.metadata.tails import of_segment
from walrusmq.broker.metadata.topics import SCHEMAS_TOPIC, TRANSACTIONS_TOPIC
from walrusmq.broker.object_store.bucket import StoreError
from walrusmq.broker.object_store.snapshot_objects import in_words
from walrusmq.broker.object_store.tails import usable_tails
from walrusmq.broker.repair.segment_names import SegmentName, find_sealed, name_of
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.work.work_queue import WorkQueue
from walrusmq.segments.rollover_reason import RolloverReason

if TYPE_CHECKING:
    from walrusmq.broker.metadata.changes import MetadataChange
    from walrusmq.broker.metadata.tails import Tail
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.object_store.health import Health
    from walrusmq.broker.object_store.rewrites import Rewrites
    from walrusmq.broker.object_store.tails import Tails
    from walrusmq.broker.partition_services import PartitionServices
    from walrusmq.segments.leader.partition import Partition
    from walrusmq.segments.log.open_log import OpenLog
    from walrusmq.segments.sealed.local_segments import LocalSegment
    from walrusmq.segments.segment import PartitionKey

logger = logging.getLogger("walrusmq.store")

SEALED_BYTES = 16 << 20
"""An open segment of this size gets no more tails, which would upload too much twice. It is sealed instead."""
SPREAD = 0.25
"""Each partition's tail is due earlier by up to this share of the interval, so that they aren't all due together."""
GRACE_MS = 60_000
"""The time for uploading a tail and a snapshot, on top of their intervals."""
UPLOAD_MS = 600_000
"""A record is late if it isn't stored this long after its segment should have been sealed."""
CHECKS_PER_TAIL = 4
SHORTEST_CHECK_MS = 20
SEALS_AT_ONCE = 50
TAILS_AT_ONCE = 128
"""How many tails a last upload queues. With more, they would take the time of its snapshot."""
OPERATION = "keep up"  # in reports, this follows "the object store can't"

type DueRecords = dict[Partition, tuple[OpenLog, int]]
"""Each partition's open log, and the position up to which it has to be stored."""


class Backlog:
    """Measures the age of the backlog's oldest record, and has open segments uploaded in time and before a shutdown.

    It counts the cluster's sealed segments, and the open ones that this node leads. Times are monotonic seconds.
    """

    def __init__(
        self, parts: NodeParts, partitions: PartitionServices, tails: Tails, health: Health, rewrites: Rewrites
    ) -> None:
        self._parts = parts
        self._image = parts.image
        self._led = partitions.led
        self._rollovers = partitions.rollovers
        self._tails = tails
        self._health = health
        self._rewrites = rewrites
        self._unwanted = WorkQueue(self._forget_tails, SEALS_AT_ONCE, logger, "forgetting tails")
        self._open: dict[PartitionKey, UploadLag] = {}
        self._sealed_since_s: dict[SegmentName, float] = {}
        self._partitions_since_s: dict[PartitionKey, float] = {}
        """The last check's result. A partition keeps its age if compaction removes segments before their upload."""
        self._checked_s = parts.clock.monotonic()
        self._oldest_s: float | None = None
        self.is_late = False

    async def stop(self) -> None:
        await self._unwanted.stop()

    @property
    def age_s(self) -> float:
        """The age of the oldest record that a restore would lose, as of the last `check`. 0 if there is none."""
        return 0 if self._oldest_s is None else self._parts.clock.monotonic() - self._oldest_s

    async def measure_age_s(self) -> float:
        """Like `age_s`, but it is 0 only if no record has come since the last `check` either."""
        if self._oldest_s is None and await self._has_new_records():
            return self._parts.clock.monotonic() - self._checked_s
        return self.age_s

    async def _has_new_records(self) -> bool:
        slicer = self._parts.slicer
        async for partition in slicer.each(self._led):
            is_behind = self._is_behind(partition, partition.high_position, self._image.store.snapshot_index)
            if is_behind and self._is_stored(partition):
                return True

        async for name in slicer.each(list(self._sealed_since_s)):
            if self._waits(find_sealed(self._image, name)) and not self._rewrites.has_original(name):
                return True
        return False

    @property
    def _tails_ms(self) -> int:
        return self._parts.settings.store_tails_ms

    @property
    def _seal_ms(self) -> int:
        """A segment is sealed once a restore would lose a record of this age. 0 means never."""
        settings = self._parts.settings
        if not self._tails_ms:
            return settings.remote_storage_seal_ms
        return self._tails_ms + settings.remote_snapshot_interval_ms + GRACE_MS

    def check_s(self) -> float:
        monitor_ms = self._parts.settings.monitor_check_ms
        return min(monitor_ms, max(self._tails_ms / CHECKS_PER_TAIL or monitor_ms, SHORTEST_CHECK_MS)) / 1000

    def follow(self, change: MetadataChange) -> None:
        command = change.command
        if isinstance(command, RolloverSegment | SetHolders):
            name = SegmentName(command.topic_id, command.partition, command.segment_id)
            if self._waits(find_sealed(self._image, name)):
                waiting = self._open.get((command.topic_id, command.partition))
                since_s = waiting.oldest_s if waiting and waiting.segment_id == name.segment_id else None
                self._sealed_since_s.setdefault(name, self._parts.clock.monotonic() if since_s is None else since_s)

    def found(self, found: LocalSegment) -> None:
        """Count a sealed segment if it isn't uploaded. Its age is estimated from its newest timestamp.

        A compacted segment's age counts from now, since its records may have been uploaded before the compaction.
        """
        if self._waits(found):
            written_ms = -1 if found.segment.generation else found.segment.max_timestamp
            self._sealed_since_s.setdefault(name_of(found), self._as_monotonic(written_ms))

    def _as_monotonic(self, time_ms: int) -> float:
        """A time that is unknown, or lies ahead, counts as now."""
        clock = self._parts.clock
        return clock.monotonic() - (max(0, clock.now_ms() - time_ms) / 1000 if time_ms >= 0 else 0)

    def _waits(self, current: LocalSegment | None) -> bool:
        if current is None or current.segment.stored_key or not current.segment.size_bytes:
            return False
        topic = self._image.topics.get(current.topic_id)
        return topic is not None and bool(self._led.log_config(topic).is_stored)

    def _is_stored(self, partition: Partition) -> bool:
        """Open segments of internal topics don't count: each snapshot seals them, so its age covers them."""
        return partition.config.relies_on_store and not partition.is_gone and partition.topic_id in self._image.topics

    async def check(self) -> None:
        """Start the uploads and seals that are due, and update `age_s`. Call this every `check_s`."""
        open_since_s = await self._check_open()
        sealed_since_s = await self._check_sealed()
        waiting = chain(open_since_s.items(), sealed_since_s.items())
        key, self._oldest_s = min(waiting, key=itemgetter(1), default=(None, None))

        self.is_late = bool(self._seal_ms) and self.age_s * 1000 > self._seal_ms + UPLOAD_MS
        if self.is_late and key is not None and (topic := self._image.topics.get(key[0])):
            age = in_words(int(self.age_s * 1000))
            why = f"a restore would lose records that are {age} old"
            self._health.failed(OPERATION, StoreError(why), where=f"{topic.name}-{key[1]}")
        else:
            self._health.worked(OPERATION)

    async def _check_open(self) -> dict[PartitionKey, float]:
        """Returns the time of each open segment's oldest record that a restore would lose."""
        now_s = self._parts.clock.monotonic()
        followed = {}
        since_s = {}
        async for partition in self._parts.slicer.each(self._led):
            key = partition.topic_id, partition.index
            if self._is_stored(partition) and partition.log.position:
                followed[key] = waiting = self._follow_open(partition, now_s)
                if waiting.oldest_s is not None:
                    since_s[key] = waiting.oldest_s
            elif partition.config.is_stored is False and not partition.is_gone and self._has_tails(key):
                self._unwanted.add(key)
            elif _has_new_schemas(partition):
                self._rollovers.begin(partition, RolloverReason.AGE)

        self._open = followed
        self._checked_s = now_s
        return since_s

    async def _check_sealed(self) -> dict[PartitionKey, float]:
        """Like `_check_open`, for each partition's sealed segments."""
        since_s = await self._only_unrestorable(self._partitions_since_s)
        async for name in self._parts.slicer.each(list(self._sealed_since_s)):
            key = name.topic_id, name.partition
            if not self._waits(find_sealed(self._image, name)):
                del self._sealed_since_s[name]
            elif self._rewrites.has_original(name):
                self._sealed_since_s[name] = self._checked_s  # nothing is at risk so far
            else:
                since_s[key] = min(since_s.get(key, inf), self._sealed_since_s[name])

        self._partitions_since_s = since_s
        return since_s

    async def _only_unrestorable(self, since_s: dict[PartitionKey, float]) -> dict[PartitionKey, float]:
        keys = self._parts.slicer.each(since_s)
        return {key: since_s[key] async for key in keys if not self._rewrites.is_restorable(key)}

    def _follow_open(self, partition: Partition, now_s: float) -> UploadLag:
        log = partition.log
        key = (partition.topic_id, partition.index)
        tails_s = self._tails_ms / 1000
        tails = usable_tails(self._image, partition)
        recorded = self._image.partition(*key).tails

        waiting = self._open.get(key)
        since_s = self._checked_s
        if waiting is None or waiting.segment_id != log.segment.id:
            # After a restart, the age of the records behind the tails is unknown. Their upload counts as due.
            is_resumed = bool(recorded) and recorded[-1].segment_id == log.segment.id
            waiting = UploadLag(log.segment.id)
            since_s = now_s - tails_s if is_resumed else self._as_monotonic(log.started_ms)

        waiting.update(partition.high_position, tails, self._image.store.snapshot_index, since_s)
        if not partition.is_open:
            return waiting

        if tails and tails[-1].end_position > log.position:
            logger.error("%s has lost records that are in the object store, so its segment is sealed", partition)
            partition.mark_open_log_suspect()
        elif waiting.oldest_s is not None and 0 < self._seal_ms <= (now_s - waiting.oldest_s) * 1000:
            self._rollovers.begin(partition, RolloverReason.AGE)
        elif tails_s and waiting.fresh_s is not None:
            is_broken = len(of_segment(recorded, log.segment.id)) > len(tails)
            self._store_open(partition, waiting, waited_s=inf if is_broken else now_s - waiting.fresh_s)
        return waiting

    def _store_open(self, partition: Partition, waiting: UploadLag, waited_s: float) -> None:
        """Upload an open segment's new records, if they have waited long enough."""
        tails_s = self._tails_ms / 1000
        if partition.log.position >= SEALED_BYTES:
            # A restore finds a sealed segment without a snapshot, so the seal can use the snapshot's time too.
            if waited_s >= tails_s + self._parts.settings.remote_snapshot_interval_ms / 1000:
                self._rollovers.begin(partition, RolloverReason.AGE)
        elif waited_s >= tails_s * (1 - SPREAD * _jitter_of((partition.topic_id, partition.index))):
            waiting.asked(self._parts.clock.monotonic())
            self._tails.store_soon(partition)

    def _has_tails(self, key: PartitionKey) -> bool:
        return key[0] in self._image.topics and bool(self._image.partition(*key).tails)

    async def _forget_tails(self, key: PartitionKey) -> None:
        try:
            await self._parts.proposer.propose_batched(ForgetTails(topic_id=key[0], partition=key[1]))
        except KafkaError as error:
            logger.info("the tails of a topic that isn't stored any more are dropped later: %s", error)

    async def hurry(self) -> list[str]:
        """Start the next tails and seals, the offsets' first. Returns the partitions whose open segments need one."""
        slicer = self._parts.slicer
        behind = [
            partition
            async for partition in slicer.each(self._led)
            if self._is_behind(partition, _written_position(partition), inf)
        ]
        behind.sort(key=lambda partition: not partition.config.is_reserved)

        sealing = sum(not (partition.is_open or self._rollovers.is_stuck(partition)) for partition in behind)
        async for partition in slicer.each(behind):
            if not self._needs_seal(partition):
                if partition.high_position and self._tails.due_count < TAILS_AT_ONCE:
                    self._tails.store_soon(partition)
            elif partition.is_open and sealing < SEALS_AT_ONCE:
                sealing += 1
                self._seal_now(partition)
        return [f"{partition.topic}-{partition.index}" for partition in behind]

    async def acknowledged(self) -> DueRecords:
        """What the open segments have acknowledged by now, for `store_soon`."""
        return {
            partition: (partition.log, partition.high_position)
            async for partition in self._parts.slicer.each(self._led)
            if self._is_stored(partition)
        }

    async def store_soon(self, due: DueRecords) -> DueRecords:
        """Start the tails and seals for these records. Returns those that are neither in a tail nor sealed yet."""
        left = {}
        async for partition, (log, position) in self._parts.slicer.each(due.items()):
            if partition.log is log and self._is_behind(partition, position, inf):
                left[partition] = log, position
                if not self._needs_seal(partition):
                    self._tails.store_soon(partition)
                elif partition.is_open:
                    self._rollovers.begin(partition, RolloverReason.AGE)
        return left

    async def find_unrestorable(self) -> list[str]:
        """The partitions whose open segments have records that no snapshot names, even if not yet acknowledged."""
        return [
            f"{partition.topic}-{partition.index}"
            async for partition in self._parts.slicer.each(self._led)
            if self._is_behind(partition, _written_position(partition), self._image.store.snapshot_index)
        ]

    def _is_behind(self, partition: Partition, position: float, log_index: float) -> bool:
        """Whether the tails that were recorded up to this index of the metadata log end before the position."""
        is_known = not partition.is_gone and partition.topic_id in self._image.topics
        if not (position and is_known and partition.config.is_stored) or partition.topic == TRANSACTIONS_TOPIC:
            return False

        tails = usable_tails(self._image, partition)
        return position > max((tail.end_position for tail in tails if tail.recorded_at <= log_index), default=0)

    def _seal_now(self, partition: Partition) -> None:
        partition.stop()  # so that it doesn't wait for its turn
        next_leader = self._parts.me.node_id if self._parts.lifecycle.is_cluster_stopping() else None
        self._rollovers.begin(partition, RolloverReason.AGE, next_leader)

    def _needs_seal(self, partition: Partition) -> bool:
        """Whether a shutdown seals the open segment, instead of uploading a tail."""
        return partition.config.is_reserved or not self._tails_ms or partition.log.position >= SEALED_BYTES


def _has_new_schemas(partition: Partition) -> bool:
    """These can't wait for a snapshot: a restore also brings back later records, which are unreadable without them."""
    is_due = partition.topic == SCHEMAS_TOPIC and partition.config.is_reserved and partition.config.is_stored
    return bool(is_due and partition.is_open and partition.high_position)


def _written_position(partition: Partition) -> float:
    """How far the log may still be acknowledged if it takes no more batches. That is unknown during a write."""
    return inf if partition.resources.slow_writes.is_writing(partition) else partition.log.position


def _jitter_of(key: PartitionKey) -> float:
    """A number between 0 and 1 that is always the same for a partition."""
    return crc32(key[0] + key[1].to_bytes(4)) / 2**32


class UploadLag:
    """How long the records of one open segment have waited for the store, by periodic calls of `update`.

    A record waits twice: for the upload of a tail, and then for a snapshot that names the tail. Times are monotonic
    seconds, so a wrong clock delays nothing.
    """

    __slots__ = ("_asked_s", "_recorded_at", "_unnamed", "fresh_s", "segment_id")

    def __init__(self, segment_id: int) -> None:
        self.segment_id = segment_id
        self.fresh_s: float | None = None
        """When the oldest record that is in no tail was written."""
        self._asked_s: float | None = None
        """When the next tail was asked for. It will have all earlier records."""
        self._recorded_at = 0
        self._unnamed: list[tuple[int, float]] = []
        """For each tail that no snapshot names yet: its index in the metadata log, and its oldest record's time."""

    @property
    def oldest_s(self) -> float | None:
        """When the oldest record that a restore would lose was written."""
        return self._unnamed[0][1] if self._unnamed else self.fresh_s

    def asked(self, now_s: float) -> None:
        if self._asked_s is None:
            self._asked_s = now_s

    def update(self, position: int, tails: Sequence[Tail], snapshot_index: int, since_s: float) -> None:
        """The log is acknowledged up to ``position``. What is new in it was written at ``since_s`` or later."""
        if tails and tails[-1].recorded_at > self._recorded_at:
            self._recorded_at = tails[-1].recorded_at
            self._unnamed.append((self._recorded_at, since_s if self.fresh_s is None else self.fresh_s))
            self.fresh_s = self._asked_s
            self._asked_s = None
        if position <= (tails[-1].end_position if tails else 0):
            self.fresh_s = self._asked_s = None
        elif self.fresh_s is None:
            self.fresh_s = since_s
        while self._unnamed and self._unnamed[0][0] <= snapshot_index:
            del self._unnamed[0]
