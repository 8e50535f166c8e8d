"""Opens the logs that the last run has left, as the verdict on the data folder demands.

A log's end is known if the *clean shutdown file* lists it, or if its segment was offered in this run.
Any other log is scanned. That includes this node's replica of an open segment that a failover is about to seal.
"""

import logging
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from walrusmq.runtime.disk.recovery_table import Verdict, judge
from walrusmq.segments.folders import PartitionFolders
from walrusmq.segments.follower.follower_logs import StoredReplica
from walrusmq.segments.follower.offers import Offers
from walrusmq.segments.log.checkpoint import Points, RecoveryPoint, read_clean_shutdown, remove_clean_shutdown
from walrusmq.segments.log.offset_floors import keep_end_of_short_log
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.partition_folder import LOG, PartitionFolder, parse_folder_name
from walrusmq.segments.log.producers import Producers, Snapshot
from walrusmq.segments.log.recovery import LogRecovery, Recovery
from walrusmq.segments.log_config import Durability, LogConfig
from walrusmq.segments.resources import StoreResources
from walrusmq.segments.restarts.unrecorded import FoundSegments
from walrusmq.segments.restarts.verdict import Action, FolderVerdict
from walrusmq.segments.segment import Holds, OpenSegment, PartitionKey, SealedSegment, is_taken_over
from walrusmq.segments.stamps import Stamp, void_stamp

logger = logging.getLogger("walrusmq.segments")


class OpenedLog(NamedTuple):
    """An open segment's log, whose end is known."""

    log: OpenLog
    recovery: Recovery | None
    """None for a partition that has no files yet."""
    producers: Snapshot | None = None
    """The state at the end of a log that was scanned."""
    saved_state: RecoveryPoint | None = None
    """The recorded end of a log that wasn't scanned. The partition loads the rest when it is first used."""
    is_missing: bool = False


class LogOpener:
    """Knows what the last run has recorded about each log. It is called on the event loop's thread."""

    def __init__(
        self, resources: StoreResources, folders: PartitionFolders, offers: Offers, holds: Holds, holds_alone: Holds
    ) -> None:
        self._resources = resources
        self._files = resources.files
        self._folders = folders
        self._offers = offers
        self._holds = holds
        self._holds_alone = holds_alone
        self._expected = resources.commit.journal.expected
        self.verdict = FolderVerdict()
        self.clean_points: Points = {}
        """The ends that the clean shutdown file has recorded, until each log is opened."""
        self._unsettled_points: Points = {}
        """The ends that an unfinished start must write back: of missing folders, or all of a move not yet confirmed."""
        self.unscanned: set[str] = set()
        """The folders that were here at a start after a crash."""

    def start(self, data_folder: str, verdict: FolderVerdict) -> bool:
        """Replay the journal, and consume the clean shutdown file. Returns whether the journal had lost entries.

        Raises OSError.
        """
        files = self._files
        folders = self._folders
        journal = self._resources.commit.journal
        self.verdict = verdict
        is_clean = not verdict.demands(Action.SCAN)
        is_restored = verdict.demands(Action.SKIP_OFFSETS)

        # A clean shutdown removes the journal. If the clean shutdown file and a journal both exist, a release without a
        # journal has run in between, and the journal is outdated.
        has_lost_journal = journal.start(
            folders.path,
            is_outdated=is_clean,
            is_copy=is_restored,
            on_loss=self._record_lost_journal,
            has_lost_power=verdict.demands(Action.EXPECT_HOLES),
        )

        self.clean_points = {} if is_restored else read_clean_shutdown(files, data_folder)
        for key, point in self.clean_points.items():
            keep_end_of_short_log(files, folders.folder_of("", *key), point)

        folders.list_all()
        missing = {key: point for key, point in self.clean_points.items() if not folders.has(key)}
        self._unsettled_points = (
            read_clean_shutdown(files, data_folder) if verdict.demands(Action.ALLOW_MOVE) else missing
        )

        remove_clean_shutdown(files, data_folder)
        self.unscanned = set() if is_clean else set(folders.names)
        return has_lost_journal

    def _record_lost_journal(self) -> None:
        void_stamp(self._files, self._folders.path, Stamp.LOST_JOURNAL)
        for key in sorted(self._folders.partitions_on_disk()):  # a checkpoint may cover bytes lost with the journal
            self._folders.folder_of("", *key).remove_checkpoints()

    def adopt(self, verdict: FolderVerdict) -> None:
        """Take the final verdict, before any log is opened. Raises OSError."""
        self.verdict = verdict
        if verdict.demands(Action.SKIP_OFFSETS):
            self.clean_points.clear()
            self._expected.forget()
        paths = [f"{self._folders.path}/{name}" for name in sorted(self._folders.names) if parse_folder_name(name)]
        self._expected.add({path: 0 for path in paths if self._expected.synced_bytes(path) is None})
        self._folders.names |= self._resources.commit.journal.postponed_folders()

    def has_files(self, key: PartitionKey) -> bool:
        """Whether the data folder has files for a partition that isn't open yet."""
        return self._folders.has(key) or key in self.clean_points

    def has_end(self, key: PartitionKey, segment: OpenSegment) -> bool:
        """Whether the end of an open segment's log is known without a scan."""
        point = self.clean_points.get(key)
        return (point is not None and point.is_about(segment)) or self._offers.has(key, segment.id)

    def may_have_lost(self, key: PartitionKey, sealed: Sequence[SealedSegment], segment: OpenSegment) -> bool:
        """Whether the open log may be missing or truncated, so that the caller must run `check_size`."""
        had_files = self.has_files(key) or self._had_folder(self._folders.folder_of("", *key), sealed)
        return had_files and not self.has_end(key, segment)

    def check_size(
        self, topic: str, key: PartitionKey, sealed: Sequence[SealedSegment], segment: OpenSegment
    ) -> Callable[[], Verdict]:
        """Return a function for a thread, which checks whether an open log is missing or short. Both raise OSError."""
        folder = self._folders.own_folder(topic, *key)
        if not folder.is_made:
            return partial(judge, None, 0, has_existed=self._had_folder(folder, sealed))
        return self._scan_of(sealed, None, self._resources.make_log(folder, segment), Producers()).check_size

    def settle_losses(self) -> None:
        """Record that startup has handled all missing files, so that they needn't be reported again."""
        self._expected.is_settled = True
        self._unsettled_points = {}

    def unopened_points(self) -> Points:
        """The recorded ends that a shutdown must keep, because they may be the only proof of a loss."""
        return self._unsettled_points | {
            key: point for key, point in self.clean_points.items() if self._folders.has(key)
        }

    def found_segments(self, topic: str, key: PartitionKey) -> FoundSegments:
        """The files of a partition that isn't open yet, to compare with the metadata. Raises OSError."""
        return FoundSegments(self._resources, self._folders.own_folder(topic, *key), self._holds_alone)

    async def scan_ahead(
        self,
        topic: str,
        key: PartitionKey,
        sealed: Sequence[SealedSegment],
        segment: OpenSegment,
        log_start_offset: int,
    ) -> OpenedLog | None:
        """Scan an unreplicated log on a thread, so that `open` doesn't hold up a running node.

        Returns None if there is no such log, or if its end is known. Raises OSError.
        """
        folder = self._folders.own_folder(topic, *key)
        if segment.is_replicated or key in self.clean_points or self.has_end(key, segment) or not folder.is_made:
            return None
        scan = self._scanning(self._resources.make_log(folder, segment), sealed, None, log_start_offset)
        return await self._resources.file_thread(folder).run(scan)

    def open(
        self,
        topic: str,
        key: PartitionKey,
        config: LogConfig,
        sealed: Sequence[SealedSegment],
        segment: OpenSegment,
        log_start_offset: int,
        producers: Producers,
        opened: OpenedLog | None,
    ) -> OpenedLog:
        """Open a log for its leader, unless `scan_ahead` has ``opened`` it, and fill ``producers``. Raises OSError."""
        folder = self._folders.own_folder(topic, *key)
        log = self._resources.make_log(folder, segment)
        offered = self._offers.open(key, folder, segment)

        is_restored = self.verdict.demands(Action.SKIP_OFFSETS) and offered is None
        if is_restored or segment.first_offset > (sealed[-1].end_offset if sealed else log_start_offset):
            producers.restored_offset = segment.first_offset
        if not is_restored and is_taken_over(sealed, segment):
            producers.await_hand_over(self._resources.clock.now_ms())

        if opened is None or opened.log.segment != segment:
            opened = self._find_end(log, sealed, offered or self.clean_points.get(key), log_start_offset)
        log = opened.log
        if opened.recovery is not None and opened.producers is not None:
            self._finish_scan(log, opened.recovery, sealed, config)
            producers.restore(opened.producers)

        log.skip_to(log_start_offset)
        if log.position and not opened.is_missing and segment.id > 1 and not log.folder.had_log(segment.id):
            self._expected.add({log.file.path: 1})  # no other file would reveal the loss of this log

        self._resources.uploaded_ends.pop(log.file.path, None)
        self.clean_points.pop(key, None)
        return opened

    def stored_replica(
        self, topic: str, key: PartitionKey, sealed: Sequence[SealedSegment], segment: OpenSegment
    ) -> StoredReplica:
        """Describe what is here of a replicated segment. Raises OSError."""
        folder = self._folders.own_folder(topic, *key)
        offered = self._offers.open(key, folder, segment)
        point = offered or self.clean_points.get(key)
        has_existed = self._had_folder(folder, ()) or self._synced_bytes(folder, segment, point) > 0
        return StoredReplica(folder, point, partial(self._scan_of, sealed, point), has_existed, offered is not None)

    def _find_end(
        self, log: OpenLog, sealed: Sequence[SealedSegment], point: RecoveryPoint | None, log_start_offset: int
    ) -> OpenedLog:
        is_missing = False
        if point is not None and (log.ends_at(point) or (is_missing := self._is_missing(log, point))):
            log.resume(point)
            return OpenedLog(log, Recovery(was_clean=True), saved_state=point, is_missing=is_missing)
        return self._scanning(log, sealed, point, log_start_offset)() if log.folder.is_made else OpenedLog(log, None)

    def _scanning(
        self, log: OpenLog, sealed: Sequence[SealedSegment], point: RecoveryPoint | None, log_start_offset: int
    ) -> Callable[[], OpenedLog]:
        """Return a function that any thread may call to scan the log."""
        producers = Producers(self._resources.producer_expiration_ms)
        now_ms = self._resources.clock.now_ms()
        scan = self._scan_of(sealed, point, log, producers, log_start_offset)

        def run() -> OpenedLog:
            scan.recover()
            if point is not None and point.is_about(log.segment) and log.end_offset < point.end_offset:
                log.skip_to(point.end_offset)  # the log is an older copy
                scan.recovery.needs_rollover = True
            return OpenedLog(log, scan.recovery, producers.snapshot(now_ms))

        return run

    def _scan_of(
        self,
        sealed: Sequence[SealedSegment],
        point: RecoveryPoint | None,
        log: OpenLog,
        producers: Producers,
        log_start_offset: int = 0,
    ) -> LogRecovery:
        return LogRecovery(
            self._files,
            log,
            producers,
            list(filter(self._holds, sealed)),
            self._resources.clock.now_ms(),
            has_lost_power=self.verdict.demands(Action.EXPECT_HOLES),
            log_start_offset=log_start_offset,
            synced_bytes=self._synced_bytes(log.folder, log.segment, point),
            uploaded_end=self._resources.uploaded_ends.get(log.file.path),
        )

    def _finish_scan(
        self, log: OpenLog, recovery: Recovery, sealed: Sequence[SealedSegment], config: LogConfig
    ) -> None:
        def is_settled(segment: SealedSegment) -> bool:  # beside a salvaged log, there may be one from a backup
            return self._holds_alone(segment) and (config.compaction is not None or not segment.generation)

        log.folder.remove_leftovers(sealed, log.segment.id, is_settled)
        may_have_lost = log.position > 0 and config.effective_durability is not Durability.BATCH
        recovery.needs_rollover |= may_have_lost or recovery.corrupt_bytes > 0 or recovery.verdict.is_loss
        if recovery.scanned_bytes or recovery.rebuilt:
            was_repaired = recovery.cut_bytes or recovery.corrupt_bytes or recovery.rebuilt
            level = logging.WARNING if was_repaired else logging.INFO
            text = "%s (%s) recovered after an unclean stop: ends at offset %d; %s"
            logger.log(level, text, log.file.path, log.folder.topic, log.end_offset, recovery)

    def _synced_bytes(self, folder: PartitionFolder, segment: OpenSegment, point: RecoveryPoint | None) -> int:
        """How much of an open log was synced, as far as files outside its folder tell."""
        at_stop = point.position if point is not None and point.is_about(segment) else 0
        return max(at_stop, self._expected.synced_bytes(folder.file(segment.id, LOG)) or 0)

    def _had_folder(self, folder: PartitionFolder, sealed: Sequence[SealedSegment]) -> bool:
        is_listed = self._expected.synced_bytes(folder.path) is not None
        return is_listed or any(segment.size_bytes and self._holds(segment) for segment in sealed)

    def _is_missing(self, log: OpenLog, point: RecoveryPoint) -> bool:
        """Whether a log has disappeared since the last clean shutdown.

        Its end offset is kept, so consumers' offsets stay valid, and nothing overwrites data that may be restored.
        Operations that need the file fail with an error that names it.
        """
        if not (point.is_about(log.segment) and point.position and self._files.size_of(log.file.path) is None):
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
