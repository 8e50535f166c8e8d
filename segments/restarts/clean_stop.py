"""The last step of a clean shutdown: writing the *clean shutdown file*, which lists where each open log ends.

The file tells the next start that everything was synced, so that it needn't scan the logs.
"""

import dataclasses
import logging
from collections.abc import Callable, Iterable
from functools import partial

from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.whole_files import opened
from walrusmq.segments.log.checkpoint import Points, RecoveryPoint, write_clean_shutdown
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.partition_folder import LOG, PartitionFolder
from walrusmq.segments.log.producer_snapshots import encode_snapshot
from walrusmq.segments.log.producers import Producers
from walrusmq.segments.segment import PartitionKey

logger = logging.getLogger("walrusmq.segments")


class CleanStop:
    """Gathers the logs on the event loop, once they are synced. `write` runs on the file thread."""

    def __init__(self, now_ms: int, unopened: Points) -> None:
        """``unopened`` has the ends that the previous shutdown recorded for the logs that weren't opened since."""
        self._now_ms = now_ms
        self._points = unopened
        self._index_writes: list[Callable[[], None]] = []

    def add(
        self, key: PartitionKey, log: OpenLog, producers: Producers, saved_state: RecoveryPoint | None = None
    ) -> None:
        """Record where an open log ends, if that is certain.

        If the log was never loaded in this run, `saved_state` is its known end, which is recorded unchanged.
        """
        point = saved_state or _final_point(log, producers, self._now_ms)
        self._points.pop(key, None)
        if point is not None:
            self._points[key] = point
            if log.transactions.aborts:
                self._index_writes.append(partial(log.write_aborts, log.position, log.end_offset))
            if saved_state is None and log.index_files.are_behind(log.position):
                blocks = log.index_files.next_blocks(log.indexes, log.position, log.end_offset)
                self._index_writes.append(partial(log.index_files.write, blocks))

    def write(self, files: Files, data_folder: str, unrecovered: Iterable[PartitionFolder]) -> None:
        """Write the indexes, and then the clean shutdown file.

        The ``unrecovered`` folders weren't opened since an earlier crash, so their last logs are synced first.
        """
        try:
            for folder in unrecovered:
                _sync_last_log(files, folder)
            for write in self._index_writes:
                write()
            write_clean_shutdown(files, data_folder, self._points)
        except OSError as error:
            logger.warning("couldn't record where the logs end, so the next start scans them: %s", error)


def _sync_last_log(files: Files, folder: PartitionFolder) -> None:
    for segment_id, generation in sorted(folder.logs() if files.exists(folder.path) else ())[-1:]:
        with opened(files, folder.file(segment_id, LOG, generation)) as fd:
            folder.sync_log(fd, segment_id)
        folder.sync()


def _final_point(log: OpenLog, producers: Producers, now_ms: int) -> RecoveryPoint | None:
    """Return the recovery point for the log's end. None if the log isn't fully synced, or has no folder yet."""
    if log.sync_error or log.is_rewound or log.synced_offset != log.end_offset or not log.folder.is_durable:
        return None
    try:
        if log.has_leftover:
            log.cut_leftover()
    except OSError as error:
        logger.warning("%s couldn't be truncated to its end: %s", log.file.path, error)
        return None
    return dataclasses.replace(log.end_point(), producers=encode_snapshot(producers.snapshot(now_ms)))
