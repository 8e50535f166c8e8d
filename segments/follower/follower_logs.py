"""Creates, recovers and closes this node's replicas of the open segments that other nodes lead.

A failover relies on the replicas of a segment's members. So a member that finds its replica corrupt
reports a possible loss to the cluster before it truncates the file. If it knew the log's end, from memory or from a
clean shutdown, the report names only that segment. If it had to scan for the end, the report covers all its replicas:
whatever corrupt this log may have shortened others, and no scan would notice that.
"""

import logging
from collections.abc import Callable, Iterator
from functools import partial
from typing import NamedTuple

from walrusmq.protocol.errors import KafkaStorageError
from walrusmq.protocol.records.scan import CorruptLog
from walrusmq.runtime.work.tasks import SharedWork
from walrusmq.segments.follower.follower_log import FollowerLog
from walrusmq.segments.log.checkpoint import RecoveryPoint
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.partition_folder import CHECKPOINT, PartitionFolder
from walrusmq.segments.log.producer_files import observe_log
from walrusmq.segments.log.producer_snapshots import decode_snapshot
from walrusmq.segments.log.producers import Producers, ProducerTotals, Snapshot
from walrusmq.segments.log.recovery import LogRecovery
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.resources import StoreResources
from walrusmq.segments.sealed.replica_files import is_intact
from walrusmq.segments.segment import OpenSegment, PartitionKey

logger = logging.getLogger("walrusmq.segments")

MAX_SINGLE_REPORTS = 100
"""How many replicas a start reports one by one. Each report makes the node register again, which delays failovers."""


class StoredReplica(NamedTuple):
    """The facts that the store provides for opening or recovering a replica."""

    folder: PartitionFolder
    point: RecoveryPoint | None
    """The log's exact end, if a clean shutdown saved it, or if the segment is new (see ``offers``)."""
    scan_of: Callable[[OpenLog, Producers], LogRecovery]
    has_existed: bool
    """Whether files outside the partition's folder prove that there was one."""
    is_offered: bool = False


type FindReplica = Callable[[], StoredReplica]
"""Describes a replica that has to be recovered. Raises OSError."""


class FollowerLogs:
    """A store's `FollowerLog`s, one for each partition. A replica that was never written has no object and no file."""

    def __init__(self, resources: StoreResources, register_folder: Callable[[bytes, int], None]) -> None:
        """``register_folder`` tells the store that a partition has a folder now."""
        self._resources = resources
        self._register_folder = register_folder
        self._logs: dict[PartitionKey, FollowerLog] = {}
        self._totals = ProducerTotals()
        self._recoveries = SharedWork()
        self._recovering: dict[PartitionKey, int] = {}

        self._corrupt: dict[PartitionKey, int] = {}
        """The segments whose replicas were closed as corrupt. Their next recovery scans them from the start."""
        self._scanned: dict[PartitionKey, int] = {}
        """The segments whose replicas have no other proof of their ends than a scan."""

        self._report_count = 0
        self._has_reported_all = False
        self.get = self._logs.get

    def __iter__(self) -> Iterator[tuple[PartitionKey, FollowerLog]]:
        return iter(list(self._logs.items()))

    async def stop(self) -> None:
        """Cancel the recoveries in progress."""
        await self._recoveries.end()

    def add(self, key: PartitionKey, log: OpenLog, snapshot: Snapshot, config: LogConfig) -> FollowerLog:
        """Continue a log whose end and producer state are known."""
        assert key not in self._logs, "a partition has one open segment"
        producers = Producers(self._resources.producer_expiration_ms, self._totals)
        producers.restore(snapshot)
        follower = self._logs[key] = FollowerLog(
            self._resources, log, producers, config, self._resources.callbacks.on_failed_sync
        )
        return follower

    def begin(self, key: PartitionKey, segment: OpenSegment, stored: StoredReplica, config: LogConfig) -> FollowerLog:
        """Begin a replica that this node has never written to."""
        snapshot = [] if stored.point is None else decode_snapshot(stored.point.producers)
        log = self._resources.make_log(stored.folder, segment)
        # an offer with producers has created the file, and synced its name
        log.has_file = bool(snapshot) and stored.is_offered
        return self.add(key, log, snapshot, config)

    async def recover(
        self, key: PartitionKey, segment: OpenSegment, find: FindReplica, config: LogConfig, node_id: int
    ) -> FollowerLog:
        """Open a replica from whatever is on the disk, unless that has been done. Raises KafkaStorageError.

        A replica with known corruption is refused, until `verify` has had it truncated to its intact batches.
        """
        follower = self._logs.get(key)
        if follower is None:
            work = partial(self._recover, key, segment, find, config, is_member=node_id in segment.members)
            self._recovering[key] = segment.id
            follower = await self._recoveries.outcome((key, segment.id), work)
        if follower.log.is_corrupt:
            self.verify(key, follower.log)
            raise KafkaStorageError("its replica is damaged, and is being checked")
        return follower

    async def _recover(
        self, key: PartitionKey, segment: OpenSegment, find: FindReplica, config: LogConfig, *, is_member: bool
    ) -> FollowerLog:
        resources = self._resources
        producers = Producers(self._resources.producer_expiration_ms)

        try:
            stored = find()
            thread = resources.file_thread(stored.folder)
            log = resources.make_log(stored.folder, segment)
            now_ms = resources.clock.now_ms()
            scan = stored.scan_of(log, producers)

            is_corrupt = self._corrupt.get(key) == segment.id
            has_end = stored.point is not None and stored.point.is_about(segment)
            if not (has_end or is_corrupt):
                self._scanned[key] = segment.id

            if stored.point is not None and not is_corrupt and await thread.run(partial(log.ends_at, stored.point)):
                await thread.run(partial(scan.trust, stored.point))
            elif stored.folder.is_made:
                await thread.run(stored.folder.make_again)
                is_doubted = await thread.run(partial(scan.scan_prefix, from_start=is_corrupt)) or is_corrupt
                is_doubted |= has_end

                # Report before truncating. Otherwise a crash in between would leave no evidence of the loss.
                if is_doubted and is_member and not is_corrupt:
                    await self._report_old(key, log)
                self._check_open(key, segment)
                await thread.run(partial(scan.cut_to_prefix, is_kept=is_doubted))
            elif is_member and stored.has_existed:
                await self._report_old(key, log)
        except OSError as error:
            raise KafkaStorageError(f"its replica can't be read: {error}") from error

        self._check_open(key, segment)
        del self._recovering[key]
        self._corrupt.pop(key, None)
        follower = self.add(key, log, producers.snapshot(now_ms), config)
        follower.stop()
        return follower

    async def producers_at_end(self, key: PartitionKey, log: OpenLog, at_start: Snapshot) -> Snapshot:
        """Compute the producer state at a replica's end from that at its start. Raises KafkaStorageError."""
        resources = self._resources
        producers = Producers(self._resources.producer_expiration_ms)
        producers.restore(at_start)
        now_ms = resources.clock.now_ms()

        try:
            await resources.searches.run(
                partial(observe_log, resources.files, log.file.path, log.place(), producers, now_ms)
            )
        except (CorruptLog, OSError) as error:
            self.verify(key, log)
            raise KafkaStorageError(f"its replica can't be read: {error}") from error
        return producers.snapshot(now_ms)

    async def _report_old(self, key: PartitionKey, log: OpenLog) -> None:
        """Report a log from before the node started, unless an earlier report has covered all of those."""
        logger.error("%s (%s) is damaged or missing: other replicas replace it", log.file.path, log.folder.topic)
        self._report_count += 1
        if not self._has_reported_all:
            await self._report(key, log.segment.id, may_name=self._report_count <= MAX_SINGLE_REPORTS)

    async def _report(self, key: PartitionKey, segment_id: int, *, may_name: bool = True) -> None:
        only = (*key, segment_id) if may_name and self._scanned.get(key) != segment_id else None
        await self._resources.callbacks.report_loss(only)
        self._has_reported_all |= only is None

    def verify(self, key: PartitionKey, log: OpenLog) -> None:
        """Scan a log in the background.

        If it is corrupt, report a loss, and close a follower's replica so that it is recovered from disk.
        """
        self._recoveries.task((key, log.segment.id, "verify"), partial(self._verify, key, log))

    async def _verify(self, key: PartitionKey, log: OpenLog) -> None:
        resources = self._resources
        segment = log.segment
        check = partial(is_intact, resources.files, log.file.path, log.place())
        try:
            log.is_corrupt = not await resources.searches.run(check)
            if not log.is_corrupt:
                return

            logger.error("%s (%s) is damaged or missing: other replicas replace it", log.file.path, log.folder.topic)
            await self._report(key, segment.id)
            if (follower := self._logs.get(key)) is not None and follower.log is log:
                await follower.wait_for_writes()
                # Sync the file itself, so that no journal replay writes to it after it has been truncated.
                await resources.commit.sync_file(log)
                await resources.file_thread(log.folder).run(partial(log.folder.remove_file, segment.id, CHECKPOINT))

            if follower is not None and follower.log is log and self._logs.get(key) is follower:
                self.end(key)
                self._corrupt[key] = segment.id
        except OSError as error:
            logger.warning("%s (%s) can't be verified: %s", log.file.path, log.folder.topic, error)

    def _check_open(self, key: PartitionKey, segment: OpenSegment) -> None:
        if self._recovering.get(key) != segment.id or key in self._logs:
            raise KafkaStorageError(f"segment {segment.id} isn't open any more")

    def end(self, key: PartitionKey) -> None:
        """Close a partition's replica, because its segment was sealed or deleted, or the node is shutting down."""
        self._recovering.pop(key, None)
        self._scanned.pop(key, None)
        self._corrupt.pop(key, None)
        follower = self._logs.pop(key, None)
        if follower is None:
            return
        follower.close()
        folder = follower.log.folder
        if folder.is_made:
            self._register_folder(*key)
        if folder.is_made and not folder.is_durable:  # from now on, the store assumes that the folder is durable
            self._resources.file_thread(folder).start(f"syncing the name of {folder.path}", folder.sync_name)

    def tidy_up(self, folder: PartitionFolder, segment_id: int) -> None:
        """Remove a sealed segment's checkpoint. If its log is empty, remove all of its files."""

        def remove() -> None:
            folder.remove_file(segment_id, CHECKPOINT)
            folder.remove_empty([segment_id])

        self._resources.file_thread(folder).start(f"tidying up {folder.path}", remove)
