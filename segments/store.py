"""Opens, recovers and closes all partitions in a node's data folder.

The *image* is this node's view of the cluster metadata. A *copy* is a replica of a segment. The *clean marker* is the
file in which a clean shutdown lists the end of each log. To *set aside* files is to move them to a folder for the
operator, instead of deleting them.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Container, Iterator, Sequence
from functools import partial
from typing import NamedTuple

from walrusmq.protocol.errors import NotLeaderOrFollower
from walrusmq.runtime.clock import Clock, perf_counter
from walrusmq.runtime.files import Files
from walrusmq.runtime.recovery_table import Verdict, judge
from walrusmq.runtime.time_slicer import TimeSlicer
from walrusmq.segments.chain import Chain
from walrusmq.segments.counters import StoreCounters
from walrusmq.segments.follower.follower_log import FollowerLog
from walrusmq.segments.follower.follower_logs import FollowerCallbacks, FollowerLogs, StoredCopy
from walrusmq.segments.follower.offers import Offers
from walrusmq.segments.leader.append_queue import AppendQueue, AskAboutEarlier
from walrusmq.segments.leader.partition import Partition, RequestRollover
from walrusmq.segments.leader.queued_batches import TicketSource
from walrusmq.segments.leader.slow_writes import SlowWrites
from walrusmq.segments.log.checkpoint import MARKER_FILE, Points, RecoveryPoint, read_marker, remove_marker
from walrusmq.segments.log.journal_files import JOURNAL_FILES
from walrusmq.segments.log.offset_floors import keep_end_of_short_log
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.partition_folder import LOG, PartitionFolder, folder_name, parse_folder_name
from walrusmq.segments.log.producer_snapshots import decode_snapshot
from walrusmq.segments.log.producers import DEFAULT_EXPIRATION_MS, Producers, ProducerTotals, Snapshot
from walrusmq.segments.log.recovery import LogRecovery, Recovery
from walrusmq.segments.log.sealed_log import ReportDamage, SealedLog
from walrusmq.segments.log.set_aside import SET_ASIDE, names_set_aside, set_aside
from walrusmq.segments.log_config import Durability, LogConfig
from walrusmq.segments.resources import RemoteReader, StoreResources
from walrusmq.segments.restarts.clean_stop import CleanStop
from walrusmq.segments.restarts.folder_use import RUN_FILES, TOPICS_FOLDER, may_have_lost_power
from walrusmq.segments.restarts.unrecorded import FoundSegments
from walrusmq.segments.sealed.local_segments import BatchRange, LocalSegment, LocalSegments
from walrusmq.segments.segment import OpenSegment, PartitionKey, SealedSegment, is_taken_over
from walrusmq.segments.stamps import STAMP_FILES, mark_as_copy

logger = logging.getLogger("walrusmq.segments")

STOP_REMOVALS_S = 0.5
"""The time limit for removing deleted topics' folders at shutdown. The rest are removed at the next startup."""


class NodeCallbacks(NamedTuple):
    """The calls that a store makes to the layers above it. The defaults suit a store that runs without a node."""

    tickets: Callable[[], TicketSource] | None = None
    """Returns the object that asks coordinators whether a transaction may open in a partition."""
    ask_about_earlier: AskAboutEarlier | None = None
    remote_reader: Callable[[], RemoteReader] | None = None
    """Returns the reader for sealed segments of which this node has no copy."""
    mender: ReportDamage | None = None
    """Requests the repair of a damaged sealed log."""
    follower: FollowerCallbacks = FollowerCallbacks()


WITHOUT_NODE = NodeCallbacks()


class ScannedLog(NamedTuple):
    """An open log that `SegmentStore.scan_ahead` has recovered."""

    log: OpenLog
    producers: Snapshot
    recovery: Recovery


class SegmentStore:
    """Opens, recovers and closes the partitions and copies in `folder`, the node's data folder.

    No other process uses that folder. The store is called on the event loop's thread.

    - `files` and `clock` give access to the disk and the time.
    - `max_open_files` limits how many logs are open at once.
    - `fsync_interval_ms` is the time between syncs for topics with ``fsync=interval``.
    - `producer_id_expiration_ms` is how long an idle producer is remembered.
    - `slicer` limits how long queued work may hold the event loop.
    - `clients_now_ms` is described at `StoreResources.clients_now_ms`.
    - `paused_s` returns the sum of this process's pauses, as `AwakeClock.paused_s` does.
    - `callbacks` connects the store to the rest of the node.
    """

    def __init__(
        self,
        folder: str,
        files: Files,
        clock: Clock,
        *,
        max_open_files: int | None = None,
        fsync_interval_ms: int = 1000,
        producer_id_expiration_ms: int = DEFAULT_EXPIRATION_MS,
        slicer: TimeSlicer | None = None,
        clients_now_ms: Callable[[], int] | None = None,
        paused_s: Callable[[], float] = lambda: 0.0,
        callbacks: NodeCallbacks = WITHOUT_NODE,
    ) -> None:
        self.folder = folder
        slicer = slicer or TimeSlicer(clock.monotonic)
        self.files, self.counters = files, StoreCounters()
        self._partitions: dict[PartitionKey, Partition] = {}
        self.slow_writes = SlowWrites(files, self.counters, self._partitions.values())
        self.resources = resources = StoreResources(
            files, clock, max_open_files, fsync_interval_ms, slicer, counters=self.counters,
            slow_writes=self.slow_writes, remote_reader=callbacks.remote_reader, mender=callbacks.mender,
            clients_now_ms=clients_now_ms,
        )  # fmt: skip
        self.background = resources.background
        self.appends = AppendQueue(
            clock.now_ms,
            self.slow_writes,
            slicer,
            ask_about_earlier=callbacks.ask_about_earlier,
            tickets=callbacks.tickets,
        )
        self.held = LocalSegments(files, resources.searches)
        self.node_id: int | None = None
        """This node's id. While it is None, all segments count as local."""
        self._topics_folder = f"{folder}/{TOPICS_FOLDER}"
        self._unwritten_marks: set[str] = set()
        self._producer_id_expiration_ms = producer_id_expiration_ms
        self._producer_totals = ProducerTotals()
        self._paused_s = paused_s
        self._offers = Offers(resources)
        self.followed = FollowerLogs(
            resources,
            lambda key: self._found.add(folder_name(*key)),
            lambda: self._producer_id_expiration_ms,
            callbacks.follower,
        )
        self._has_lost_power = True
        self.is_restored = False
        self.has_lost_journal = False
        """Whether the journal was damaged or missing at startup. If so, the folder is treated like a backup."""
        self._expected = resources.commit.journal.expected
        self._found: set[str] = set()
        self._found_after_crash: set[str] = set()
        self._was_set_aside: set[str] = set()
        self._clean_points: Points = {}
        self._removes_until_s = float("inf")

    def set_node_id(self, node_id: int) -> None:
        """Tell the store its node's id. A new node learns the id only when it joins, after the store is built."""
        self.node_id = node_id

    def start(self, *, is_restored: bool = False) -> None:
        """Replay the journal, consume the clean marker, and list the partitions' folders.

        With `is_restored`, the folder comes from a backup, and the marker is ignored. Raises OSError.
        """
        self.files.mkdir(self._topics_folder)
        self.files.sync_folder(self.folder)
        # A clean shutdown removes the journal. If the clean marker and a journal both exist, a release without a
        # journal has run in between, and the journal is outdated.
        was_clean = self.files.exists(f"{self.folder}/{MARKER_FILE}") and not is_restored
        self._has_lost_power = may_have_lost_power(self.files, self.folder)
        self.resources.commit.journal.start(
            self._topics_folder, is_outdated=was_clean, is_copy=is_restored, has_lost_power=self._has_lost_power,
            on_loss=self._handle_journal_loss,
        )  # fmt: skip
        self._clean_points = read_marker(self.files, self.folder)
        for key, point in () if is_restored else self._clean_points.items():
            keep_end_of_short_log(self.files, self.folder_of("", *key), point)
        remove_marker(self.files, self.folder)
        others = {SET_ASIDE, *STAMP_FILES, *RUN_FILES, *JOURNAL_FILES}
        self._found = set(self.files.listdir(self._topics_folder)) - others
        self._found_after_crash = set() if was_clean else set(self._found)
        self._was_set_aside = set(names_set_aside(self.files, self._topics_folder))
        if is_restored or self.has_lost_journal:
            self.treat_as_restored()
        if self._found:
            self.files.sync_folder(self._topics_folder)
        folders = [f"{self._topics_folder}/{name}" for name in sorted(self._found) if parse_folder_name(name)]
        self._expected.add({path: 0 for path in folders if self._expected.synced_bytes(path) is None})
        self._found |= self.resources.commit.journal.postponed_folders()

    def _handle_journal_loss(self) -> None:
        """Mark the topics folder as restored from a backup, because any log may have lost its last records."""
        self.has_lost_journal = True
        mark_as_copy(self.files, self._topics_folder)
        for key in sorted(self.partitions_on_disk()):  # a checkpoint may cover bytes lost with the journal
            self.folder_of("", *key).remove_checkpoints()

    def treat_as_restored(self) -> None:
        """Ignore the state saved at the last shutdown. No partition may be open yet. Raises OSError."""
        self.is_restored = True
        self._clean_points.clear()
        self._expected.forget()

    @property
    def has_folders(self) -> bool:
        """Whether the data folder held partitions at startup."""
        return bool(self._found)

    def limit_stop(self, seconds: float) -> None:
        """Limit how long the shutdown syncs logs. Any remaining records stay in the journal for the next start."""
        self.resources.commit.journal.limit_flushing(seconds)

    async def stop(self) -> None:
        """Sync everything, record the exact ends for the next start, and release all files and threads."""
        await self.appends.stop()
        resources = self.resources
        self._removes_until_s = perf_counter() + STOP_REMOVALS_S
        resources.removals.hurry()
        for partition in self:
            partition.stop()
            if not partition.log.is_rewound and partition.log.synced_offset < partition.log.end_offset:
                partition.sync_soon()
        for _, follower in self.followed:
            follower.stop()
            await follower.written()
            if follower.log.synced_position < follower.log.position:
                follower.sync_soon()
        if await resources.commit.stop():
            await self._leave_marker()
        for partition in self:
            partition.leave()
        for key, _ in self.followed:
            self.followed.end(key)
        self.held.close()
        await resources.stop()

    async def _leave_marker(self) -> None:
        stop, unopened = CleanStop(self.resources.clock.now_ms()), self._found_after_crash & self._found
        for key, partition in self._partitions.items():
            stop.add(key, partition.log, partition.producers, partition.unloaded)
        for key, follower in self.followed:
            stop.add(key, follower.log, follower.producers)
        keys = [key for key in map(parse_folder_name, sorted(unopened)) if key and key not in self._partitions]
        folders = [self.folder_of("", *key) for key in keys]
        await self.background.run(partial(stop.write, self.files, self.folder, folders))

    def __iter__(self) -> Iterator[Partition]:
        return iter(self._partitions.values())

    def __len__(self) -> int:
        return len(self._partitions)

    def get(self, topic_id: bytes, index: int) -> Partition | None:
        return self._partitions.get((topic_id, index))

    def has_files(self, topic_id: bytes, index: int) -> bool:
        """Whether the data folder has files for a partition that isn't open yet."""
        name = folder_name(topic_id, index)
        return name in self._found or name in self._was_set_aside or (topic_id, index) in self._clean_points

    async def scan_ahead(
        self, topic: str, key: PartitionKey, sealed: Sequence[SealedSegment], segment: OpenSegment,
        log_start_offset: int,
    ) -> ScannedLog | None:  # fmt: skip
        """Recover an unreplicated log on a thread, so that `open_partition` doesn't hold up a running node.

        Returns None if there is no such log, or if its end is known. Raises OSError.
        """
        folder = self.own_folder(topic, *key)
        has_end = key in self._clean_points or self._offers.has(key, segment.id)
        if segment.is_replicated or has_end or not folder.is_made:
            return None
        log, producers = self.resources.make_log(folder, segment), Producers(self._producer_id_expiration_ms)
        scan = self._scan_of(log, producers, sealed, None, log_start_offset)
        await self.resources.file_thread(folder).run(scan.recover)
        return ScannedLog(log, producers.snapshot(self.resources.clock.now_ms()), scan.recovery)

    def open_partition(
        self,
        topic: str,
        topic_id: bytes,
        index: int,
        config: LogConfig,
        sealed: Sequence[SealedSegment],
        open_segment: OpenSegment,
        log_start_offset: int,
        on_full: RequestRollover | None = None,
        scanned: ScannedLog | None = None,
    ) -> Partition:
        """Open a partition with the segments that the image lists, and recover its log if needed. Raises OSError."""
        key = (topic_id, index)
        assert key not in self._partitions, "a partition is opened once"
        folder = self.own_folder(topic, topic_id, index)
        log = self.resources.make_log(folder, open_segment)
        producers = Producers(self._producer_id_expiration_ms, self._producer_totals, self._paused_s)
        offered = self._offers.open(key, folder, open_segment)
        is_restored = self.is_restored and offered is None
        if is_restored or open_segment.first_offset > (sealed[-1].end_offset if sealed else log_start_offset):
            producers.restored_offset = open_segment.first_offset
        if not is_restored and is_taken_over(sealed, open_segment):
            producers.await_hand_over(self.resources.clock.now_ms())
        point = offered or self._clean_points.get(key)
        recovery, is_missing = None, False
        if scanned is not None and scanned.log.segment == open_segment:
            log, folder, recovery, point = scanned.log, scanned.log.folder, scanned.recovery, None
            self._finish_recovery(log, recovery, sealed, config)
            producers.restore(scanned.producers)
        elif point is not None and (log.ends_at(point) or (is_missing := self._is_missing(log, point))):
            log.resume(point)
            recovery = Recovery(was_clean=True)
        elif folder.is_made:
            recovery = self._recover(log, producers, sealed, config, point, log_start_offset)
            if point is not None and point.is_about(open_segment) and log.end_offset < point.end_offset:
                log.skip_to(point.end_offset)  # the log is an older copy
                recovery.needs_rollover = True
            point = None
        log.skip_to(log_start_offset)
        is_suspect = recovery is not None and not recovery.was_clean and config.effective_durability is Durability.NEVER
        if log.position and not is_missing and open_segment.id > 1 and not folder.had_log(open_segment.id):
            self._expected.add({log.file.path: 1})  # no other file would reveal the loss of this log
        chain = Chain(sealed, partial(self.resources.make_sealed_log, folder, is_suspect=is_suspect), self.holds)
        partition = Partition(
            self.resources, topic, topic_id, index, config, chain, log, producers, log_start_offset,
            on_full=on_full, recovery=recovery, unloaded=point, cannot_load=is_missing,
        )  # fmt: skip
        self._partitions[key] = partition
        self._clean_points.pop(key, None)
        return partition

    def may_have_unrecorded(self, topic_id: bytes, index: int, segment: OpenSegment, *, is_compacted: bool) -> bool:
        """Whether the folder may have logs that the metadata lacks.

        After a clean shutdown, only a compacted topic can have such logs.
        """
        point = self._clean_points.get((topic_id, index))
        was_clean = (point is not None and point.is_about(segment)) or self._offers.has((topic_id, index), segment.id)
        return self.has_files(topic_id, index) and (is_compacted or not was_clean)

    def may_have_lost(self, key: PartitionKey, sealed: Sequence[SealedSegment], segment: OpenSegment) -> bool:
        """Whether the open log may be missing or truncated, so that the caller must run `check_open_log`."""
        point = self._clean_points.get(key)
        if (point is not None and point.is_about(segment)) or self._offers.has(key, segment.id):
            return False
        return self.has_files(*key) or self._had_folder(self.folder_of("", *key), sealed)

    def check_open_log(
        self, topic: str, key: PartitionKey, sealed: Sequence[SealedSegment], segment: OpenSegment
    ) -> Callable[[], Verdict]:
        """Return a function that checks whether an open log is missing or truncated.

        Run that function on a thread. This call and the function may raise OSError.
        """
        folder = self.own_folder(topic, *key)
        if not folder.is_made:
            return partial(judge, None, 0, has_existed=self._had_folder(folder, sealed))
        return self._scan_of(self.resources.make_log(folder, segment), Producers(), sealed).check_size

    def settle_losses(self) -> None:
        """Record that startup has handled all missing files, so that they needn't be reported again."""
        self._expected.is_settled = True

    def _had_folder(self, folder: PartitionFolder, sealed: Sequence[SealedSegment]) -> bool:
        if self._expected.synced_bytes(folder.path) is not None:
            return True
        return any(segment.size_bytes and self.holds(segment) for segment in sealed)

    def found_segments(self, topic: str, topic_id: bytes, index: int) -> FoundSegments:
        """The files of a partition that isn't open yet, to compare with the metadata. Raises OSError."""
        folder, resources = self.own_folder(topic, topic_id, index), self.resources
        return FoundSegments(self.files, resources.handles, folder, resources.clock.now_ms(), self.holds_alone)

    def folder_of(self, topic: str, topic_id: bytes, index: int) -> PartitionFolder:
        """Where a partition's files are, or would be."""
        return PartitionFolder(self.files, self._topics_folder, topic, topic_id, index, self._unwritten_marks)

    def own_folder(self, topic: str, topic_id: bytes, index: int) -> PartitionFolder:
        """Like `folder_of`, but prepare the folder for use, and move it back if it was set aside. Raises OSError."""
        folder = self.folder_of(topic, topic_id, index)
        self.resources.commit.journal.require_replay(folder, self.resources.file_thread(folder))
        name = folder_name(topic_id, index)
        if name in self._was_set_aside and name not in self._found:
            self._restore_set_aside(name, topic)
        folder.is_made = folder.is_durable = name in self._found
        return folder

    def holds(self, segment: SealedSegment) -> bool:
        """Whether the segment's files are here."""
        return self.node_id is None or self.node_id in segment.holders

    def holds_alone(self, segment: SealedSegment) -> bool:
        """Whether this node has the segment's only copy, counting the object store too."""
        return self.node_id is None or (segment.holders == (self.node_id,) and not segment.stored_key)

    def register_folder(self, topic_id: bytes, index: int) -> None:
        """Record that the caller has created the partition's folder."""
        self._found.add(folder_name(topic_id, index))

    def found_of(self, topic_ids: Collection[bytes]) -> list[PartitionKey]:
        """The partitions of these topics that are followed here, or are known to have a folder."""
        prefixes = {topic_id.hex() for topic_id in topic_ids}
        names = sorted(name for name in self._found if name.partition("-")[0] in prefixes)
        followed = [key for key, _ in self.followed if key[0] in topic_ids]
        return [*followed, *filter(None, map(parse_folder_name, names))]

    def partitions_on_disk(self) -> set[PartitionKey]:
        """List the partitions that have a folder. Any thread may call this. Raises OSError."""
        return set(filter(None, map(parse_folder_name, self.files.listdir(self._topics_folder))))

    async def accept_offer(
        self, topic: str, topic_id: bytes, index: int, segment_id: int, first_offset: int, producers: bytes
    ) -> None:
        """Store what this node needs to lead or follow a partition's next segment. Raises OSError, struct.error."""
        key, folder = (topic_id, index), self.own_folder(topic, topic_id, index)
        in_use = self._partitions.get(key) or self.followed.get(key)
        if in_use is not None:
            log = in_use.log
            folder.is_made |= log.folder.is_made
            # If the journal still holds records of this log, the folder's creation may not be synced yet.
            folder.is_durable |= log.folder.is_durable and not self.resources.commit.journal.has(log)
        await self._offers.accept(key, folder, segment_id, first_offset, producers)
        if folder.is_made:
            self._found.add(folder_name(topic_id, index))

    def was_offered(self, topic_id: bytes, index: int, segment_id: int) -> bool:
        """Whether this node has accepted that segment, and hasn't opened it yet."""
        return self._offers.has((topic_id, index), segment_id)

    def follow(self, topic: str, key: PartitionKey, segment: OpenSegment, config: LogConfig) -> FollowerLog:
        """Create this node's copy of a new segment. The node must not have restarted since the segment opened."""
        return self.followed.begin(key, segment, self._stored_copy(topic, key, (), segment), config)

    async def recover_copy(
        self, topic: str, key: PartitionKey, sealed: Sequence[SealedSegment], segment: OpenSegment, config: LogConfig
    ) -> FollowerLog:
        """Return this node's copy of an open segment, after recovering it if needed.

        The copy may be incomplete or empty. Raises KafkaStorageError.
        """
        assert self.node_id is not None, "only a cluster has copies"
        if self.followed.get(key) is None and self._offers.has(key, segment.id) and self.node_id in segment.members:
            return self.follow(topic, key, segment, config)
        find = partial(self._stored_copy, topic, key, sealed, segment)
        follower = await self.followed.recover(key, segment, find, config, self.node_id)
        self._clean_points.pop(key, None)  # the copy may change now, so the shutdown no longer vouches for it
        return follower

    def _stored_copy(
        self, topic: str, key: PartitionKey, sealed: Sequence[SealedSegment], segment: OpenSegment
    ) -> StoredCopy:
        folder = self.own_folder(topic, *key)
        offered = self._offers.open(key, folder, segment)
        point, held = offered or self._clean_points.get(key), list(filter(self.holds, sealed))
        synced_bytes = self._synced_bytes(folder, segment, point)
        had_folder = self._expected.synced_bytes(folder.path) is not None
        return StoredCopy(folder, point, held, self._has_lost_power, synced_bytes, had_folder, offered is not None)

    def _synced_bytes(self, folder: PartitionFolder, segment: OpenSegment, point: RecoveryPoint | None) -> int:
        """How much of an open log was synced, as far as files outside its folder tell."""
        at_stop = point.position if point is not None and point.is_about(segment) else 0
        return max(at_stop, self._expected.synced_bytes(folder.file(segment.id, LOG)) or 0)

    def verify_copy(self, key: PartitionKey, segment_id: int) -> None:
        """Verify this node's copy of a replicated open segment, because another node got bad bytes from it."""
        copy = self._partitions.get(key) or self.followed.get(key)
        if copy is not None and copy.log.segment.id == segment_id and copy.log.segment.is_replicated:
            self.followed.verify(key, copy.log)

    def step_down(self, partition: Partition) -> None:
        """Stop leading a partition that is failing over.

        Its log becomes a follower's copy, which the failover can use.
        """
        key, log, now_ms = (partition.topic_id, partition.index), partition.log, self.resources.clock.now_ms()
        unloaded = partition.unloaded
        snapshot = partition.producers.snapshot(now_ms) if unloaded is None else decode_snapshot(unloaded.producers)
        del self._partitions[key]
        partition.leave(NotLeaderOrFollower)
        self.followed.add(key, log, snapshot, partition.config).stop()

    def end_copy(self, topic: str, key: PartitionKey, segment_id: int) -> None:
        """Close this node's copy of a replicated segment that was sealed, and remove its obsolete files."""
        follower = self.followed.get(key)
        is_tidy = follower is not None and follower.log.position > follower.log.checkpoint_position == 0
        self.followed.end(key)
        self._clean_points.pop(key, None)
        if folder_name(*key) in self._found and not is_tidy:
            self.followed.tidy_up(self.folder_of(topic, *key), segment_id)

    def release(self, topic_id: bytes, index: int) -> None:
        """Close a partition that another node now leads. The files of its sealed segments stay.

        Files without records are removed, including those that `seal` created for the next segment.
        """
        partition = self._partitions.pop((topic_id, index))
        partition.leave(NotLeaderOrFollower)
        folder, last_id = partition.log.folder, partition.log.segment.id
        if folder.is_made:
            self._found.add(folder_name(topic_id, index))
            unused = [last_id] if self._offers.has((topic_id, index), last_id + 1) else [last_id, last_id + 1]
            self.resources.file_thread(folder).start(f"tidying up {folder.path}", partial(folder.remove_empty, unused))

    async def read_held(self, held: LocalSegment, offset: int, max_bytes: int) -> BatchRange:
        """Read a sealed segment on behalf of the partition's leader. Raises as `LocalSegments.read`."""
        return await self.held.read(held.key, partial(self._make_held_log, held), offset, max_bytes)

    async def search_held(self, held: LocalSegment, timestamp: int, start_offset: int) -> tuple[int, int] | None:
        """Search a sealed segment by timestamp, on behalf of the partition's leader. Raises as `search_sealed`."""
        return await self.held.first_since(held.key, partial(self._make_held_log, held), timestamp, start_offset)

    async def written_ms(self, held: LocalSegment) -> int:
        """When a sealed segment's file was written. Raises OSError."""
        path = self._folder(held).file(held.segment.id, LOG, held.segment.generation)
        return await self.resources.searches.run(partial(self.files.modified_ms, path))

    def remove(self, topic_id: bytes, index: int) -> None:
        """Close a partition of a deleted topic at once, and remove its files in the background."""
        name = folder_name(topic_id, index)
        self.followed.end((topic_id, index))
        self._offers.forget((topic_id, index))
        partition = self._partitions.pop((topic_id, index), None)
        if partition is not None:
            partition.leave(is_deleted=True)
            self.appends.resume(partition)
        if name in self._found or (partition is not None and partition.log.folder.is_made):
            self._found.discard(name)
            self._expected.discard(name)
            path = f"{self._topics_folder}/{name}"
            self.resources.removals.add(f"removing {path}", partial(self._remove_deleted, path))

    def set_aside(self, topic_id: bytes, index: int) -> None:
        """Close a partition that has vanished from the image without a deletion, and set its files aside."""
        partition = self._partitions.pop((topic_id, index), None)
        if partition is not None:
            partition.leave()
            self.appends.resume(partition)
            if partition.log.folder.is_made:
                self._set_aside(folder_name(topic_id, index))

    def clear_strays(self, known: Container[PartitionKey], deleted_topics: Container[bytes]) -> None:
        """Deal with the folders of partitions that the cluster image doesn't know.

        The folders of deleted topics are removed in the background. All other folders are set aside, because the image
        may be older than they are. That happens when `metadata/` was restored from a backup.
        """
        for name in sorted(self._found):
            key = parse_folder_name(name)
            if key is None or key in known:
                continue
            if key[0] in deleted_topics:
                path = f"{self._topics_folder}/{name}"
                logger.info("removing %s: its topic was deleted", path)
                self.resources.removals.add(f"removing {path}", partial(self._remove_deleted, path))
            else:
                self._set_aside(name)

    def names_set_aside(self) -> list[str]:
        """The files that were set aside, as paths below the data folder. Raises OSError."""
        return [f"{TOPICS_FOLDER}/{SET_ASIDE}/{name}" for name in names_set_aside(self.files, self._topics_folder)]

    def forget_producers_after(self, expiration_ms: int) -> None:
        """Set how long the sequence numbers of idle producers are kept."""
        self._producer_id_expiration_ms = expiration_ms
        for partition in self._partitions.values():
            partition.producers.expiration_ms = expiration_ms

    def write_failures(self) -> list[str]:
        """The partitions that can't be written now and why, one line each."""
        return self.resources.refused_writes.describe(self.folder)

    def _remove_deleted(self, path: str) -> None:
        """Remove a deleted topic's folder, unless the shutdown has used up `STOP_REMOVALS_S`. Runs on a thread."""
        if perf_counter() < self._removes_until_s:
            self.files.remove_tree(path)

    def _folder(self, held: LocalSegment) -> PartitionFolder:
        return self.folder_of(held.topic, held.topic_id, held.index)

    def _make_held_log(self, held: LocalSegment) -> SealedLog:
        return self.resources.make_sealed_log(self._folder(held), held.segment)

    def _set_aside(self, name: str) -> None:
        self.resources.commit.journal.sync_folder(f"{self._topics_folder}/{name}")
        path = set_aside(self.files, self._topics_folder, name)
        self._found.discard(name)
        self._was_set_aside.discard(name)
        logger.error(
            "the metadata doesn't know the topic of %s/%s: its records are kept in %s. If metadata/ is an older copy,"
            " put the latest one back and start again; if nobody needs the topic, delete that folder",
            self._topics_folder,
            name,
            path,
        )

    def _restore_set_aside(self, name: str, topic: str) -> None:
        """Move a set-aside folder back, because the image knows its partition again. Raises OSError."""
        aside, path = f"{self._topics_folder}/{SET_ASIDE}/{name}", f"{self._topics_folder}/{name}"
        try:
            self.files.replace(aside, path)
        except FileNotFoundError:
            if not self.files.exists(path):  # an operator, or an attempt whose sync failed, may have moved it back
                self._was_set_aside.discard(name)
                logger.error("the metadata knows topic %s again, but its folder %s has been deleted", topic, aside)
                return
        self.files.sync_folder(self._topics_folder)
        self._found.add(name)
        logger.warning(
            "the metadata knows topic %s again: its folder %s is back from where it was set aside", topic, name
        )

    def _is_missing(self, log: OpenLog, point: RecoveryPoint) -> bool:
        """Whether a log has disappeared since the last clean shutdown.

        Its end offset is kept, so consumers' offsets stay valid, and nothing overwrites data that may be restored.
        Operations that need the file fail with an error that names it.
        """
        if not (point.is_about(log.segment) and point.position and self.files.size_of(log.file.path) is None):
            return False
        logger.error(
            "%s (%s) is gone, along with its entries from offset %d to %d: put it back and start again, or delete the"
            " topic; until then it can't be written or read there",
            log.file.path,
            log.folder.topic,
            point.first_offset,
            point.end_offset - 1,
        )
        return True

    def _scan_of(
        self, log: OpenLog, producers: Producers, sealed: Sequence[SealedSegment], point: RecoveryPoint | None = None,
        log_start_offset: int = 0,
    ) -> LogRecovery:  # fmt: skip
        return LogRecovery(
            self.files, log, producers, list(filter(self.holds, sealed)), self.resources.clock.now_ms(),
            has_lost_power=self._has_lost_power, synced_bytes=self._synced_bytes(log.folder, log.segment, point),
            log_start_offset=log_start_offset,
        )  # fmt: skip

    def _recover(
        self, log: OpenLog, producers: Producers, sealed: Sequence[SealedSegment], config: LogConfig,
        point: RecoveryPoint | None, log_start_offset: int,
    ) -> Recovery:  # fmt: skip
        scan = self._scan_of(log, producers, sealed, point, log_start_offset)
        try:
            scan.recover()
            self._finish_recovery(log, scan.recovery, sealed, config)
        except OSError:
            producers.clear()  # they count towards the node's limit, and the next attempt finds them again
            raise
        return scan.recovery

    def _finish_recovery(
        self, log: OpenLog, recovery: Recovery, sealed: Sequence[SealedSegment], config: LogConfig
    ) -> None:
        def is_settled(segment: SealedSegment) -> bool:  # beside a salvaged log, there may be one from a backup
            return self.holds_alone(segment) and (config.compaction is not None or not segment.generation)

        log.folder.remove_leftovers(sealed, log.segment.id, is_settled)
        may_have_lost = log.position > 0 and config.effective_durability is not Durability.BATCH
        recovery.needs_rollover = may_have_lost or recovery.damaged_bytes > 0 or recovery.has_lost
        if recovery.scanned_bytes or recovery.rebuilt:
            logger.log(
                logging.WARNING if recovery.cut_bytes or recovery.damaged_bytes or recovery.rebuilt else logging.INFO,
                "%s (%s) recovered after an unclean stop: ends at offset %d; %s",
                log.file.path,
                log.folder.topic,
                log.end_offset,
                recovery,
            )
