"""The open files, threads and counters that all partitions of a `SegmentStore` use."""

from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple, Protocol

from walrusmq.protocol.frames import FileRegion
from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.timing.clocks import Clock
from walrusmq.runtime.timing.time_slicer import TimeSlicer
from walrusmq.runtime.work.background import Background, BackgroundPool
from walrusmq.segments.counters import StoreCounters
from walrusmq.segments.full_disk import RefusedWrites
from walrusmq.segments.lease import Lease
from walrusmq.segments.log.checkpoint import RecoveryPoint
from walrusmq.segments.log.handles import HandlePool, LogFile
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.partition_folder import LOG, PartitionFolder
from walrusmq.segments.log.producers import DEFAULT_EXPIRATION_MS
from walrusmq.segments.log.sealed_log import IndexCache, ReportCorruption, SealedLog
from walrusmq.segments.log.verification import ReadVerifier
from walrusmq.segments.removals import Removals
from walrusmq.segments.segment import OpenSegment, SealedSegment
from walrusmq.segments.sync.commit import CommitThread

DEFAULT_OPEN_FILES = 512
"""The default: half of the usual limit of 1,024."""
FILE_THREADS = 8
"""The number of threads for file operations.

A failover creates many files at once, but more threads would slow down the syncs that producers wait for.
"""


class SlowWriting(Protocol):
    """The part of `SlowWrites` that a partition uses. That class is in a higher layer."""

    def report_slow(self, partition: Any, seconds: float) -> None: ...

    def report_thread_write(self, partition: Any, size_bytes: int, seconds: float) -> None: ...

    def is_slow(self) -> bool: ...

    def is_writing(self, partition: Any) -> bool: ...

    async def settle(self, partition: Any) -> None: ...


class RemoteReader(Protocol):
    """Reads sealed segments that other nodes hold, or the object store."""

    def read(
        self, partition: Any, segment: SealedSegment, offset: int, max_bytes: int, minimum_one: bool
    ) -> FileRegion | bytes | None:
        """Read whole batches, starting at `offset`. Returns `reading.NOTHING_HERE` if the segment has none there.

        The result is usually bytes. It can be a pinned file region only if the whole segment is below the last stable
        offset, and has no abort markers.

        Returns None while the batches are being fetched. The partition's watchers are notified when that ends. Raises
        KafkaStorageError if the segment can't be reached.
        """

    async def first_since(
        self, partition: Any, segment: SealedSegment, timestamp: int, start_offset: int
    ) -> tuple[int, int] | None:
        """Return the timestamp and offset of the first record at or after `timestamp` (ms), starting at `start_offset`.

        Raises KafkaStorageError.
        """

    async def written_ms(self, partition: Any, segment: SealedSegment) -> int:
        """When the segment's file was written. Raises KafkaStorageError."""


async def _report_nowhere(only: object) -> None:
    """Do nothing: a store without a node has no cluster to tell."""


class NodeCallbacks(NamedTuple):
    """The calls that a store makes to the layers above it. The defaults suit a store that runs without a node."""

    remote_reader: RemoteReader | None = None
    on_corruption: ReportCorruption = lambda *_: False
    """Requests the repair of a corrupt sealed log."""
    report_loss: Callable[[tuple[bytes, int, int] | None], Awaitable[None]] = _report_nowhere
    """Tells the cluster that this node may have lost acknowledged records: see `Cluster.report_loss`."""
    on_failed_sync: Callable[[], object] | None = None
    """Called once for each follower's log whose sync fails."""


class StoreResources:
    """The files, threads, lease and counters that all partitions of a store use. Called on the event loop."""

    def __init__(
        self,
        files: Files,
        clock: Clock,
        max_open_files: int | None,
        fsync_interval_ms: int,
        slicer: TimeSlicer,
        *,
        counters: StoreCounters,
        slow_writes: SlowWriting,
    ) -> None:
        self.files = files
        self.clock = clock
        self.clients_now_ms: Callable[[], int] | None = None
        """A second clock against which record timestamps are accepted.

        A node sets it for the test kit, because tests may freeze their clients' time.
        """
        self.callbacks = NodeCallbacks()
        """A node replaces these, once it has built the components that need the store."""
        self.lease = Lease(clock.monotonic)
        """The right to append to any partition."""
        self.counters = counters
        self.producer_expiration_ms = DEFAULT_EXPIRATION_MS
        """How long an idle producer is remembered."""

        self.handles = HandlePool(files, max_open_files or DEFAULT_OPEN_FILES)
        self.commit = CommitThread(files, fsync_interval_ms, self.counters, slicer)
        self.background = BackgroundPool("walrus-files", FILE_THREADS)
        """The threads for work that appends wait for, such as creating files. Searches and removals run elsewhere."""
        self.searches = Background("walrus-searches")
        self.verifier = ReadVerifier(files, self.searches)
        self.removals = Removals(self.background)

        self.uploaded_ends: dict[str, RecoveryPoint] = {}
        """By path, how much of each unreplicated open log the object store had at the start. See `LogRecovery`."""
        self.salvaged_logs: set[str] = set()
        """The paths of corrupt logs whose salvage is being recorded. They are set aside then, and not removed."""

        self.index_cache = IndexCache()
        self.slow_writes = slow_writes
        self.is_checking_unreadable = False
        """Whether a stuck consumer's batch is being checked."""
        self.refused_writes = RefusedWrites(files, self.counters)

    @property
    def elsewhere(self) -> RemoteReader:
        """The reader for sealed segments of which this node has no replica."""
        assert self.callbacks.remote_reader is not None, "a store without a node holds all of its segments"
        return self.callbacks.remote_reader

    def file_thread(self, folder: PartitionFolder) -> Background:
        """The thread that does a partition's work on files, in order."""
        return self.background.of(folder.topic_id[-1] + folder.index)

    @property
    def disk_progress(self) -> int:
        """A number that grows as long as the disk gets work done."""
        return self.counters.syncs + self.background.finished

    def make_log(self, folder: PartitionFolder, segment: OpenSegment, generation: int = 0) -> OpenLog:
        """Create an empty log for an open segment, without touching any file."""
        return OpenLog(segment, folder, LogFile(self.handles, folder.file(segment.id, LOG, generation)), self.files)

    def make_sealed_log(
        self, folder: PartitionFolder, segment: SealedSegment, *, is_suspect: bool = False
    ) -> SealedLog:
        """The log of a sealed segment; no file is touched."""
        file = LogFile(self.handles, folder.file(segment.id, LOG, segment.generation))
        return SealedLog(
            segment,
            file,
            folder,
            self.files,
            self.index_cache,
            self.file_thread(folder),
            self.report_corruption,
            must_verify=is_suspect,
        )

    def report_corruption(self, folder: PartitionFolder, segment: SealedSegment, why: str) -> bool:
        """Report a missing or corrupt sealed log. Returns True if it will be repaired, so that readers should wait."""
        return self.callbacks.on_corruption(folder, segment, why)

    async def stop(self) -> None:
        """Stop the threads once their work is done, and close all files. Call this after `commit.stop`."""
        await self.searches.stop()
        await self.background.stop()
        await self.removals.stop()
        self.handles.close()
