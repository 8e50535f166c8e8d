"""A simulated node's segments, kept in memory. Synced data survives a crash, and the rest may.

The broker's real append queue and producer state run on top of them.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from types import SimpleNamespace
from typing import Any

from simulation.disk import Disk
from simulation.events import EventQueue
from simulation.node import SimulatedNode
from simulation.segment_checks import SegmentChecks
from simulation.virtual_loop import VirtualLoop

from walrusmq.protocol.errors import KafkaError, NotLeaderOrFollower
from walrusmq.protocol.records.header import pack_place, parse_header
from walrusmq.runtime.time_slicer import TimeSlicer
from walrusmq.segments.append_queue import AppendQueue
from walrusmq.segments.lease import Lease
from walrusmq.segments.local_segments import BatchRange, LocalSegment
from walrusmq.segments.log.producers import ProducerBatch, Producers, decode_snapshot, encode_snapshot
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.partition import Appended, SegmentStopped
from walrusmq.segments.segment import OpenSegment, SealedSegment, is_taken_over

READ_BATCHES = 20
PLENTY = 1 << 40
LENGTH_OVERHEAD = 12
"""The leading bytes of a batch that its length field doesn't count."""


class SegmentFile:
    """The batches of a segment, each with one record, and the producer state before the first."""

    __slots__ = ("batches", "producers", "synced")

    def __init__(self, producers: bytes) -> None:
        self.batches: list[bytes] = []
        self.synced = 0
        self.producers = producers


class DiskWithSegments(Disk):
    """Segment syncs take as long as other syncs, but never fail."""

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.segments: dict[tuple[int, int], SegmentFile] = {}
        """By partition and segment."""
        self._crashes = 0

    def sync(self, file: SegmentFile, done: Callable[[], None]) -> None:
        """Persist the segment's current content. After a crash, the callback isn't called."""
        count, crashes = len(file.batches), self._crashes

        def synced() -> None:
            if crashes == self._crashes:
                file.synced = count
                done()

        self._events.after(self._round_us(), synced)

    def crash(self) -> None:
        super().crash()
        self._crashes += 1
        for file in self.segments.values():
            if file.synced < len(file.batches):
                del file.batches[self._random.randint(file.synced, len(file.batches)) :]
                file.synced = len(file.batches)


class SimulatedPartition:
    """The partition interface that the broker's code needs, on a simulated disk."""

    def __init__(
        self, store: SimulatedStore, topic: str, topic_id: bytes, index: int, config: LogConfig,
        sealed: Sequence[SealedSegment], opened: OpenSegment,
    ) -> None:  # fmt: skip
        self.topic, self.topic_id, self.index, self.config = topic, topic_id, index, config
        self.store = store
        self.shared = SimpleNamespace(clock=store, clients_now_ms=None)
        self.chain = SimpleNamespace(sealed=list(sealed))
        self.log = SimpleNamespace(segment=opened, is_rewound=False, lacks_file=False)
        self.producers = Producers()
        self.on_full: Callable[[Any, str], Any] | None = None
        self.recovery = None
        self.high_position = 0  # only metrics read it
        self.sealed: SealedSegment | None = None
        self.is_open = True
        self.is_gone = self.takes_directly = self.is_rolling = False
        self.file = store.disk.segments.setdefault((index, opened.id), SegmentFile(encode_snapshot([])))
        self._is_syncing = False
        self._unacknowledged: deque[tuple[int, Callable[[KafkaError | None], None]]] = deque()
        self._recover()

    def __repr__(self) -> str:
        return f"{self.topic}/{self.index}"

    def _recover(self) -> None:
        """Rebuild the producer state from the segment's initial state and its batches."""
        now_ms = self.store.now_ms()
        sealed, opened = self.chain.sealed, self.log.segment
        if is_taken_over(sealed, opened):
            self.producers.await_hand_over(now_ms)
        self.producers.restore(decode_snapshot(self.file.producers))
        for batch in self.file.batches:
            self.producers.observe(parse_header(batch), now_ms)

    @property
    def end_offset(self) -> int:
        """The offset of the next record."""
        first_offset: int = self.log.segment.first_offset
        return first_offset + len(self.file.batches)

    @property
    def high_watermark(self) -> int:
        """The offset after the last synced record."""
        first_offset: int = self.log.segment.first_offset
        return first_offset + self.file.synced

    def append(self, batch: memoryview, now_ms: int, sender: int = 0) -> Appended:
        if not self.is_open:
            raise self.gone() if self.is_gone else SegmentStopped(f"{self} is being sealed")
        return Appended(*self.append_fields(batch, now_ms, sender))

    def append_fields(self, batch: memoryview, now_ms: int, sender: int) -> tuple[int, int, int, bool]:
        """Like a real partition: check the lease, check the producer, then write."""
        if not self.store.lease.is_valid:
            error = NotLeaderOrFollower(f"{self} has no lease")
            self.refuse(batch, error, now_ms)
            raise error
        header = parse_header(batch)
        producer_id, epoch, sequence = header.producer_id, header.producer_epoch, header.base_sequence
        if producer_id >= 0:
            original = self.producers.check(producer_id, epoch, sequence, sequence, now_ms)
            if original is not None:
                end_offset = original.end_offset
                return original.base_offset, end_offset, -1, end_offset <= self.high_watermark
        offset, facts = self.end_offset, self.log.segment
        pack_place(batch, 0, offset, len(batch) - LENGTH_OVERHEAD, facts.leader_epoch)
        self.file.batches.append(bytes(batch))
        self.store.checks.appended(self.store.node_id, self.index, facts)
        if producer_id >= 0:
            produced = ProducerBatch(sequence, sequence, offset, offset + 1, -1)
            self.producers.record(producer_id, epoch, produced, now_ms, sender)
        self._sync()
        if len(self.file.batches) >= 2 * self.config.max_segment_entries:
            self.roll_over()
        return offset, offset + 1, -1, False

    def refuse(self, batch: memoryview, error: KafkaError, now_ms: int) -> None:
        header = parse_header(batch)
        if header.producer_id >= 0:
            self.producers.refuse(header.producer_id, header.producer_epoch, header.base_sequence, error, now_ms)

    def when_acknowledged(self, end_offset: int, callback: Callable[[KafkaError | None], None]) -> None:
        if self.is_gone:
            callback(self.gone())
        elif end_offset <= self.high_watermark:
            callback(None)
        else:
            self._unacknowledged.append((end_offset, callback))

    def _sync(self) -> None:
        if not self._is_syncing:
            self._is_syncing = True
            self.store.disk.sync(self.file, self.store.in_this_life(self._synced))

    def _synced(self) -> None:
        self._is_syncing = False
        while self._unacknowledged and self._unacknowledged[0][0] <= self.high_watermark:
            self._unacknowledged.popleft()[1](None)
        if self.high_watermark < self.end_offset:
            self._sync()
        elif self.is_rolling:
            self.seal(self.count())

    @property
    def is_due(self) -> bool:
        """Whether the open segment is full."""
        return self.is_open and len(self.file.batches) >= self.config.max_segment_entries

    def roll_over(self) -> None:
        """Stop appends, wait until everything is synced, and seal."""
        if self.is_rolling:
            return
        self.is_rolling = True
        self.stop()
        if self.high_watermark == self.end_offset:
            self.seal(self.count())

    def seal(self, counted: SealedSegment) -> None:
        """Save the producer state, and let the broker's code record the seal."""
        if self.sealed is None:
            self.sealed = counted
            producers = encode_snapshot(self.producers.snapshot(self.store.now_ms()))
            self.store.disk.segments[self.index, self.sealed.id + 1] = SegmentFile(producers)
            assert self.on_full is not None
            self.on_full(self, "entries")

    def count(self) -> SealedSegment:
        """The facts of the open segment as it is now."""
        facts = self.log.segment
        return SealedSegment(
            facts.id, facts.leader, facts.leader_epoch, facts.first_offset, self.end_offset, len(self.file.batches),
            -1, -1, facts.members,
        )  # fmt: skip

    def stop(self) -> None:
        self.is_open = self.takes_directly = False

    def open_next(self, opened: OpenSegment, sealed: SealedSegment) -> None:
        assert (sealed.id, sealed.end_offset) == (self.log.segment.id, self.end_offset), "the chain has a gap"
        assert opened.first_offset == sealed.end_offset, "the chain has a gap"
        self.chain.sealed.append(sealed)
        self.log.segment = opened
        self.file = self.store.disk.segments[self.index, opened.id]
        self.sealed = None
        self.is_rolling = False
        self.is_open = True

    def leave(self) -> None:
        """Another node leads now."""
        self.stop()
        self.is_gone = True
        self.producers.clear()
        while self._unacknowledged:
            self._unacknowledged.popleft()[1](self.gone())

    def gone(self) -> KafkaError:
        return NotLeaderOrFollower(f"{self} isn't led by this node any more")

    def check_leader_epoch(self, epoch: int) -> None:
        """Do nothing: simulated clients send no epoch."""

    def move_log_start(self, offset: int) -> None:
        """Nothing expires."""


class SimulatedStore:
    """The store interface that the broker's code needs."""

    folder = ""
    partition: type[SimulatedPartition] = SimulatedPartition

    def __init__(
        self, node: SimulatedNode, loop: VirtualLoop, lease: Lease, events: EventQueue, checks: SegmentChecks
    ) -> None:
        assert isinstance(node.disk, DiskWithSegments)
        self.node_id, self.disk, self.lease, self.checks = node.node_id, node.disk, lease, checks
        self.files = self
        self.partitions: dict[int, SimulatedPartition] = {}
        self._node, self._loop, self._events = node, loop, events
        slicer = TimeSlicer(lambda: 0.0)  # real time must not affect the simulation
        self.appends = AppendQueue(self.now_ms, self, slicer)  # type: ignore[arg-type]

    def now_ms(self) -> int:
        """The wall-clock time, which is the same on all nodes."""
        return self._events.now_us // 1_000

    def in_this_life(self, action: Callable[[], None]) -> Callable[[], None]:
        """Wrap an action so that it runs on the node's loop, unless the node has crashed."""

        def run() -> None:
            with self._loop.running():
                action()

        return self._node.in_this_life(run)

    def later(self, delay_s: float, action: Callable[[], None]) -> None:
        """Run an action on the node's loop after a delay."""
        self._loop.call_later(delay_s, action)

    def is_slow(self) -> bool:
        """Writes only go to memory."""
        return False

    def free_bytes(self, folder: str) -> int:
        return PLENTY

    def open_partition(
        self, topic: str, topic_id: bytes, index: int, config: LogConfig, sealed: Sequence[SealedSegment],
        opened: OpenSegment, log_start_offset: int,
    ) -> SimulatedPartition:  # fmt: skip
        assert index not in self.partitions, "a partition is opened once"
        partition = self.partitions[index] = self.partition(self, topic, topic_id, index, config, sealed, opened)
        return partition

    def release(self, topic_id: bytes, index: int) -> None:
        self.partitions.pop(index).leave()

    def holds(self, facts: SealedSegment) -> bool:
        return self.node_id in facts.members

    def has_files(self, topic_id: bytes, index: int) -> bool:
        return any(key[0] == index for key in self.disk.segments)

    def clear_strays(self, known: Any, deleted: Any) -> None:
        """Do nothing: topics are never deleted."""

    async def take_offer(
        self, topic: str, topic_id: bytes, index: int, segment_id: int, first_offset: int, producers: bytes
    ) -> None:
        self.disk.segments.setdefault((index, segment_id), SegmentFile(producers)).producers = producers

    async def read_held(self, held: LocalSegment, offset: int, max_bytes: int) -> BatchRange:
        return self.read(held.index, held.segment.id, held.segment.first_offset, offset)

    def read(self, index: int, segment_id: int, first_offset: int, offset: int) -> BatchRange:
        """Read some synced batches from a local segment."""
        file = self.disk.segments[index, segment_id]
        begin = offset - first_offset
        batches = file.batches[begin : min(file.synced, begin + READ_BATCHES)]
        return BatchRange(b"".join(batches), offset + len(batches))
