"""Prepares a data folder of 0.4.0 or earlier with its open logs, and records that in its ``node.json``."""

import logging
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from walrusmq.broker.data_folder import DataFolderError
from walrusmq.consensus.reserve import NO_SPACE
from walrusmq.protocol.records.scan import CorruptLog, scan_headers
from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.whole_files import opened
from walrusmq.segments.log.checkpoint import read_clean_shutdown
from walrusmq.segments.log.index_files import IndexFiles
from walrusmq.segments.log.partition_folder import LOG, PartitionFolder, parse_folder_name
from walrusmq.segments.log.producer_files import read_producers
from walrusmq.segments.restarts.folder_use import METADATA_FOLDER, TOPICS_FOLDER, USE_FILE
from walrusmq.segments.stamps import STAMP_FILE

if TYPE_CHECKING:
    from walrusmq.broker.data_folder import DataFolder, NodeIdentity
    from walrusmq.runtime.disk.files import Files

#: Files that every release except the first one writes. Their absence identifies a folder of the first release.
LATER_NAMES = (USE_FILE, f"{METADATA_FOLDER}/reserve", f"{METADATA_FOLDER}/{STAMP_FILE}")

logger = logging.getLogger("walrusmq.segments")


def prepare_folder(folder: DataFolder, files: Files, identity: NodeIdentity) -> None:
    """Call this before any of `LATER_NAMES` is written. It updates the identity. Raises DataFolderError."""
    try:
        if not identity.marks_gaps:
            mark_old_gaps(files, str(folder.path))
            identity.marks_gaps = True
            _keep_unless_full(folder, identity)

        if not identity.has_zero_epochs and _is_of_first_release(folder, files):
            add_empty_logs(files, str(folder.path))
            identity.has_zero_epochs = True
            folder.keep(identity)
    except OSError as error:
        raise DataFolderError(f"can't upgrade the data folder {folder.path}: {error.strerror or error}") from error


def _keep_unless_full(folder: DataFolder, identity: NodeIdentity) -> None:
    """On a full disk, the next start repeats the marking."""
    try:
        folder.keep(identity)
    except DataFolderError as error:
        if getattr(error.__cause__, "errno", None) not in NO_SPACE:
            raise


def _is_of_first_release(folder: DataFolder, files: Files) -> bool:
    metadata = str(folder.path / METADATA_FOLDER)
    is_later = any(files.exists(str(folder.path / name)) for name in LATER_NAMES)
    return not is_later and files.exists(metadata) and bool(files.listdir(metadata))


def add_empty_logs(files: Files, data_folder: str) -> None:
    """Create the log files of empty open segments, in a folder from the first release.

    That release didn't create them, and recovery would now report them as lost. Raises OSError.
    """
    points = read_clean_shutdown(files, data_folder)

    def add(folder: PartitionFolder) -> None:
        point = points.get((folder.topic_id, folder.index))
        last = max(folder.segment_ids(), default=1)
        if not (point and point.position) and folder.had_log(last) and last not in dict(folder.logs()):
            files.close(files.open(folder.file(last, LOG), create=True))
            files.sync_folder(folder.path)

    _in_each_folder(files, data_folder, add, "given an empty log")


def mark_old_gaps(files: Files, data_folder: str) -> None:
    """Mark the last log of each partition, if it has a gap near its end. Raises OSError.

    No checksum covers a batch's offset. So recovery treats a gap before a log's last batch as corruption, unless
    `PartitionFolder.allow_gaps` has marked the log. Releases before 0.5.0 left such gaps when they removed a corrupt
    batch, but wrote no mark.
    """

    def mark(folder: PartitionFolder) -> None:
        for segment_id, generation in sorted(folder.logs())[-1:]:
            if not generation and _has_gap_near_end(files, folder, segment_id):
                folder.allow_gaps(segment_id)

    _in_each_folder(files, data_folder, mark, "checked for gaps in its offsets")


def _in_each_folder(files: Files, data_folder: str, work: Callable[[PartitionFolder], None], done: str) -> None:
    topics = f"{data_folder}/{TOPICS_FOLDER}"
    for key in filter(None, map(parse_folder_name, files.listdir(topics) if files.exists(topics) else ())):
        try:
            work(folder := PartitionFolder(files, topics, "", *key))
        except OSError as error:  # one partition's bad folder must not stop the node
            logger.warning("%s couldn't be %s: %s", folder.path, done, error)


def _has_gap_near_end(files: Files, folder: PartitionFolder, segment_id: int) -> bool:
    """Scan at least the last two batches, by starting at the second-to-last index entry. Raises OSError."""
    with opened(files, folder.file(segment_id, LOG)) as fd:
        size = files.size(fd)
        next_offset = None
        indexed = IndexFiles(files, folder, segment_id).load(0, size)[0].offsets.positions
        start = indexed[-2] if len(indexed) > 1 else 0

        with suppress(CorruptLog):  # recovery deals with a torn or corrupt log
            for position, header in scan_headers(partial(files.pread, fd), start, size):
                offset = header.base_offset
                if next_offset is not None and offset > next_offset:
                    return True

                # Check for a gap before the first batch. The metadata isn't loaded yet, so compare the batch's offset
                # with the segment's first offset in the `.producers` file.
                if not position and offset and read_producers(files, folder, segment_id, offset) is None:
                    return True
                next_offset = header.last_offset + 1
    return False
