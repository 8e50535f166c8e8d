"""When an open log is synced and checkpointed. A segment's leader and its followers go by the same rules."""

from collections.abc import Callable
from functools import partial

from walrusmq.segments.log.checkpoint import RecoveryPoint
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.producers import Producers
from walrusmq.segments.log.segment_start import SegmentStart
from walrusmq.segments.log_config import FOREVER, Durability, LogConfig
from walrusmq.segments.resources import StoreResources
from walrusmq.segments.segment import OpenSegment
from walrusmq.segments.sync.commit import CommitThread
from walrusmq.segments.sync.sync_rounds import SyncDone

type WhenSynced = Callable[[RecoveryPoint, Callable[[], None]], None]
"""Calls back once the log is synced up to a point. It doesn't call back if the sync fails or the log closes first."""


def syncs_each(config: LogConfig, segment: OpenSegment) -> bool:
    """Whether every batch is synced at once.

    A segment that was opened with `is_synced` keeps syncing even if the setting changes, because a failover relies on
    each replica having synced what it acknowledged.
    """
    return segment.is_synced or config.effective_durability is Durability.BATCH


def ever_syncs(config: LogConfig, segment: OpenSegment) -> bool:
    """Whether seals and checkpoints wait for a sync."""
    return segment.is_synced or config.effective_durability is not Durability.NEVER


def sync_later(commit: CommitThread, log: OpenLog, config: LogConfig, done: SyncDone) -> bool:
    """Schedule the sync for an append to a log that doesn't sync every batch.

    Returns False if `flush.messages` was reached, so that the sync starts at once.
    """
    if log.end_offset - log.flush_offset >= config.flush_messages:
        log.flush_offset = log.end_offset
        commit.request(log, done)
        return False
    if config.durability is Durability.INTERVAL:
        commit.request_later(log, done)
    if config.flush_ms != FOREVER:
        commit.request_within(log, done, config.flush_ms)
    return True


async def store_start(resources: StoreResources, start: SegmentStart, prepare: Callable[[], bool]) -> None:
    """Make a segment's first files durable, if possible with a sync that many partitions share. Raises OSError.

    ``prepare`` runs first, on the same thread, and returns whether the files are needed.
    """
    thread = resources.file_thread(start.folder)
    commit = resources.commit

    def write() -> bool:
        """Returns whether the files still have to be made durable."""
        if not prepare():
            return False
        if start.write():
            return True
        sync()
        return False

    def sync() -> None:
        start.sync()
        if len(start.folders) == 1 and commit.journal.has_starts:  # an earlier offer may have made the folder
            start.folder.sync_name()

    if await thread.run(write) and not await commit.keep_start(start):
        await thread.run(sync)


def begin_checkpoint(
    resources: StoreResources,
    log: OpenLog,
    producers: Producers,
    config: LogConfig,
    now_ms: int,
    when_synced: WhenSynced,
) -> None:
    """Capture the log's state now, and write it as a checkpoint once the log is synced this far."""
    log.checkpoint_position = log.position
    if not ever_syncs(config, log.segment):
        return
    point = log.end_point()
    snapshot = producers.snapshot(now_ms)

    def write() -> None:
        assert log.synced_position >= point.position, "a checkpoint vouches only for synced bytes"
        blocks = log.index_files.next_blocks(log.indexes, point.position, point.end_offset)
        work = partial(log.write_checkpoint, blocks, point, snapshot)
        resources.file_thread(log.folder).start(f"a checkpoint of {log.file.path}", work)

    when_synced(point, write)
