"""Holds the partitions and replicas that are open in a node's data folder, and closes them.

The *image* is this node's view of the cluster metadata. ``opening`` finds the end
of each log, and ``folders`` keeps track of the partitions' folders.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from functools import partial

from walrusmq.protocol.errors import NotLeaderOrFollower
from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.timing.clocks import Clock
from walrusmq.runtime.timing.time_slicer import TimeSlicer
from walrusmq.segments.chain import Chain
from walrusmq.segments.counters import StoreCounters
from walrusmq.segments.folders import PartitionFolders
from walrusmq.segments.follower.consumer_reads import FollowedPartition
from walrusmq.segments.follower.follower_log import FollowerLog
from walrusmq.segments.follower.follower_logs import FollowerLogs
from walrusmq.segments.follower.offers import Offers
from walrusmq.segments.leader.append_queue import AppendQueue
from walrusmq.segments.leader.partition import Partition, RequestRollover
from walrusmq.segments.leader.slow_writes import SlowWrites
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.partition_folder import folder_name, parse_folder_name
from walrusmq.segments.log.producer_snapshots import decode_snapshot
from walrusmq.segments.log.producers import Producers, ProducerTotals
from walrusmq.segments.log_config import Durability, LogConfig
from walrusmq.segments.opening import LogOpener, OpenedLog
from walrusmq.segments.resources import StoreResources
from walrusmq.segments.restarts.clean_stop import CleanStop
from walrusmq.segments.restarts.verdict import Action
from walrusmq.segments.sealed.local_segments import LocalSegment, LocalSegments
from walrusmq.segments.segment import OpenSegment, PartitionKey, SealedSegment


class SegmentStore:
    """Opens, recovers and closes the partitions and replicas in `folder`, the node's data folder.

    No other process uses that folder. The store is called on the event loop's thread.

    - `files` and `clock` give access to the disk and the time.
    - `max_open_files` limits how many logs are open at once.
    - `fsync_interval_ms` is the time between syncs for topics with ``fsync=interval``.
    - `slicer` limits how long queued work may hold the event loop.
    - `paused_s` returns the sum of this process's pauses, as `AwakeClock.paused_s` does.
    """

    def __init__(
        self,
        folder: str,
        files: Files,
        clock: Clock,
        *,
        max_open_files: int | None = None,
        fsync_interval_ms: int = 1000,
        slicer: TimeSlicer | None = None,
        paused_s: Callable[[], float] = lambda: 0.0,
    ) -> None:
        self.folder = folder
        slicer = slicer or TimeSlicer(clock.monotonic)
        self.files = files
        self.counters = StoreCounters()

        self._partitions: dict[PartitionKey, Partition] = {}
        self.slow_writes = SlowWrites(files, self.counters, self._partitions.values())
        self.resources = resources = StoreResources(
            files=files,
            clock=clock,
            max_open_files=max_open_files,
            fsync_interval_ms=fsync_interval_ms,
            slicer=slicer,
            counters=self.counters,
            slow_writes=self.slow_writes,
        )
        self.background = resources.background
        self.appends = AppendQueue(clock.now_ms, self.slow_writes, slicer)

        self.node_id: int | None = None
        """This node's id, which a new node learns only when it joins. While it is None, all segments count as local."""

        self.folders = folders = PartitionFolders(resources, folder)
        self.folder_of = folders.folder_of
        self.names_set_aside = folders.names_set_aside
        self.held = LocalSegments(resources, folders.folder_of)

        self._producer_totals = ProducerTotals()
        self._paused_s = paused_s
        self.offers = Offers(resources)
        self.opener = LogOpener(resources, folders, self.offers, self.holds, self.holds_alone)
        self.followed = FollowerLogs(resources, folders.register_folder)

    @property
    def is_restored(self) -> bool:
        """Whether any log may be older than what clients have seen, as in a backup."""
        return self.opener.verdict.demands(Action.SKIP_OFFSETS)

    def limit_stop(self, seconds: float) -> None:
        """Limit how long the shutdown syncs logs. Any remaining records stay in the journal for the next start."""
        self.resources.commit.journal.limit_flushing(seconds)

    async def stop(self) -> None:
        """Sync everything, record the exact ends for the next start, and release all files and threads."""
        await self.appends.stop()
        resources = self.resources
        self.folders.begin_shutdown()

        for partition in self:
            partition.stop()
            if not partition.log.is_rewound and partition.log.synced_offset < partition.log.end_offset:
                partition.sync_soon()
        for _, follower in self.followed:
            follower.stop()
            await follower.wait_for_writes()
            if follower.log.synced_position < follower.log.position:
                follower.sync_soon()

        if await resources.commit.stop():
            await self._write_clean_shutdown()

        for partition in self:
            partition.leave()
        for key, _ in self.followed:
            self.followed.end(key)
        self.held.close()
        await resources.stop()

    async def _write_clean_shutdown(self) -> None:
        stop = CleanStop(self.resources.clock.now_ms(), self.opener.unopened_points())
        unopened = self.opener.unscanned & self.folders.names
        for key, partition in self._partitions.items():
            stop.add(key, partition.log, partition.producers, partition.saved_state)
        for key, follower in self.followed:
            stop.add(key, follower.log, follower.producers)
        keys = [key for key in map(parse_folder_name, sorted(unopened)) if key and key not in self._partitions]
        folders = [self.folder_of("", *key) for key in keys]
        await self.background.run(partial(stop.write, self.files, self.folder, folders))

    def __iter__(self) -> Iterator[Partition]:
        return iter(self._partitions.values())

    def __len__(self) -> int:
        return len(self._partitions)

    def open_logs(self) -> Iterator[OpenLog]:
        """The logs of the open segments that this node leads or follows."""
        yield from (partition.log for partition in self)
        yield from (follower.log for _, follower in self.followed)

    def get(self, topic_id: bytes, index: int) -> Partition | None:
        return self._partitions.get((topic_id, index))

    def open_partition(
        self,
        topic: str,
        topic_id: bytes,
        index: int,
        config: LogConfig,
        sealed: Sequence[SealedSegment],
        open_segment: OpenSegment,
        log_start_offset: int,
        request_rollover: RequestRollover | None = None,
        scanned: OpenedLog | None = None,
    ) -> Partition:
        """Open a partition with the segments that the image lists, and recover its log if needed. Raises OSError."""
        key = (topic_id, index)
        assert key not in self._partitions, "a partition is opened once"

        producers = Producers(self.resources.producer_expiration_ms, self._producer_totals, self._paused_s)
        log, recovery, _, saved_state, is_missing = self.opener.open(
            topic=topic,
            key=key,
            config=config,
            sealed=sealed,
            segment=open_segment,
            log_start_offset=log_start_offset,
            producers=producers,
            opened=scanned,
        )

        is_suspect = recovery is not None and not recovery.was_clean and config.effective_durability is Durability.NEVER
        chain = Chain(sealed, partial(self.resources.make_sealed_log, log.folder, is_suspect=is_suspect), self.holds)
        partition = self._partitions[key] = Partition(
            resources=self.resources,
            topic=topic,
            topic_id=topic_id,
            index=index,
            config=config,
            chain=chain,
            log=log,
            producers=producers,
            log_start_offset=log_start_offset,
            request_rollover=request_rollover,
            recovery=recovery,
            saved_state=saved_state,
            cannot_load=is_missing,
        )
        return partition

    def holds(self, segment: SealedSegment) -> bool:
        """Whether the segment's files are here."""
        return self.node_id is None or self.node_id in segment.holders

    def holds_alone(self, segment: SealedSegment) -> bool:
        """Whether this node has the segment's only replica, counting the object store too."""
        return self.node_id is None or (segment.holders == (self.node_id,) and not segment.stored_key)

    def found_of(self, topic_ids: Collection[bytes]) -> list[PartitionKey]:
        """The partitions of these topics that are followed here, or are known to have a folder."""
        prefixes = {topic_id.hex() for topic_id in topic_ids}
        names = sorted(name for name in self.folders.names if name.partition("-")[0] in prefixes)
        followed = [key for key, _ in self.followed if key[0] in topic_ids]
        return [*followed, *filter(None, map(parse_folder_name, names))]

    async def accept_offer(
        self,
        topic: str,
        topic_id: bytes,
        index: int,
        segment_id: int,
        first_offset: int,
        producers: bytes,
        files: Files | None = None,
    ) -> None:
        """Store what this node needs to lead or follow a partition's next segment. Raises OSError, struct.error.

        ``files`` writes it in place of the usual file system.
        """
        key = (topic_id, index)
        folder = self.folders.own_folder(topic, topic_id, index)
        in_use = self._partitions.get(key) or self.followed.get(key)
        if in_use is not None:
            log = in_use.log
            folder.is_made |= log.folder.is_made
            # If the journal still holds records of this log, the folder's creation may not be synced yet.
            folder.is_durable |= log.folder.is_durable and not self.resources.commit.journal.has(log)

        await self.offers.accept(key, folder, segment_id, first_offset, producers, files)
        if folder.is_made:
            self.folders.register_folder(topic_id, index)

    def follow(self, topic: str, key: PartitionKey, segment: OpenSegment, config: LogConfig) -> FollowerLog:
        """Create this node's replica of a new segment. The node must not have restarted since the segment opened."""
        return self.followed.begin(key, segment, self.opener.stored_replica(topic, key, (), segment), config)

    def open_followed(
        self,
        topic: str,
        key: PartitionKey,
        config: LogConfig,
        sealed: Sequence[SealedSegment],
        segment: OpenSegment,
        log_start_offset: int,
    ) -> FollowedPartition:
        """Open a partition for the consumers of a follower, without touching any file. The caller closes it."""
        folder = self.folder_of(topic, *key)
        return FollowedPartition(
            resources=self.resources,
            config=config,
            chain=Chain(sealed, partial(self.resources.make_sealed_log, folder), self.holds),
            empty_log=self.resources.make_log(folder, segment),
            log_start_offset=log_start_offset,
            verify=partial(self.verify_replica, key, segment.id),
        )

    async def recover_replica(
        self, topic: str, key: PartitionKey, sealed: Sequence[SealedSegment], segment: OpenSegment, config: LogConfig
    ) -> FollowerLog:
        """Return this node's replica of an open segment, after recovering it if needed.

        The replica may be incomplete or empty. Raises KafkaStorageError.
        """
        assert self.node_id is not None, "only a cluster has replicas"
        if self.followed.get(key) is None and self.offers.has(key, segment.id) and self.node_id in segment.members:
            return self.follow(topic, key, segment, config)
        find = partial(self.opener.stored_replica, topic, key, sealed, segment)
        follower = await self.followed.recover(key, segment, find, config, self.node_id)
        self.opener.clean_points.pop(key, None)  # the replica may change now, so the shutdown no longer vouches for it
        return follower

    def verify_replica(self, key: PartitionKey, segment_id: int) -> None:
        """Verify this node's replica of a replicated open segment, because a reader got bad bytes from it."""
        replica = self._partitions.get(key) or self.followed.get(key)
        if replica is not None and replica.log.segment.id == segment_id and replica.log.segment.is_replicated:
            self.followed.verify(key, replica.log)

    def step_down(self, partition: Partition) -> None:
        """Stop leading a partition that is failing over.

        Its log becomes a follower's replica, which the failover can use.
        """
        key = (partition.topic_id, partition.index)
        log = partition.log
        now_ms = self.resources.clock.now_ms()
        saved_state = partition.saved_state
        snapshot = (
            partition.producers.snapshot(now_ms) if saved_state is None else decode_snapshot(saved_state.producers)
        )

        del self._partitions[key]
        partition.leave(NotLeaderOrFollower)
        self.followed.add(key, log, snapshot, partition.config).stop()

    def end_replica(self, topic: str, key: PartitionKey, segment_id: int) -> None:
        """Close this node's replica of a replicated segment that was sealed, and remove its obsolete files."""
        follower = self.followed.get(key)
        is_tidy = follower is not None and follower.log.position > 0 and follower.log.checkpoint_position == 0
        self.followed.end(key)
        self.opener.clean_points.pop(key, None)
        if folder_name(*key) in self.folders.names and not is_tidy:
            self.followed.tidy_up(self.folder_of(topic, *key), segment_id)

    def release(self, topic_id: bytes, index: int) -> None:
        """Close a partition that another node now leads. The files of its sealed segments stay.

        Files without records are removed, including those that `seal` created for the next segment.
        """
        partition = self._partitions.pop((topic_id, index))
        partition.leave(NotLeaderOrFollower)
        folder = partition.log.folder
        last_id = partition.log.segment.id
        if folder.is_made:
            self.folders.register_folder(topic_id, index)
            unused = [last_id] if self.offers.has((topic_id, index), last_id + 1) else [last_id, last_id + 1]
            self.resources.file_thread(folder).start(f"tidying up {folder.path}", partial(folder.remove_empty, unused))

    async def written_ms(self, held: LocalSegment) -> int:
        """When a sealed segment's file was written. Raises OSError."""
        path = self.folder_of(held.topic, held.topic_id, held.index).log_of(held.segment)
        return await self.resources.searches.run(partial(self.files.modified_ms, path))

    def remove(self, topic_id: bytes, index: int) -> None:
        """Close a partition of a deleted topic at once, and remove its files in the background."""
        name = folder_name(topic_id, index)
        self.followed.end((topic_id, index))
        self.offers.forget((topic_id, index))
        partition = self._partitions.pop((topic_id, index), None)
        if partition is not None:
            partition.leave(is_deleted=True)
            self.appends.resume(partition)
        if name in self.folders.names or (partition is not None and partition.log.folder.is_made):
            self.folders.names.discard(name)
            self.resources.commit.journal.expected.discard(name)
            self.folders.remove(name)

    def set_aside(self, topic_id: bytes, index: int) -> None:
        """Close a partition that has vanished from the image without a deletion, and set its files aside."""
        partition = self._partitions.pop((topic_id, index), None)
        if partition is not None:
            partition.leave()
            self.appends.resume(partition)
            if partition.log.folder.is_made:
                self.folders.set_aside(folder_name(topic_id, index))

    def forget_producers_after(self, expiration_ms: int) -> None:
        """Set how long the sequence numbers of idle producers are kept."""
        self.resources.producer_expiration_ms = expiration_ms
        for partition in self._partitions.values():
            partition.producers.expiration_ms = expiration_ms

    def write_failures(self) -> list[str]:
        """The partitions that can't be written now and why, one line each."""
        return self.resources.refused_writes.describe(self.folder)
