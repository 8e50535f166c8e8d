"""Compares a data folder with its own metadata, without a node, and without changing it. ``walrusmq dump`` uses this.

It is stricter than the check of a start (``backup_check``): it knows no retention, and covers sealed segments in a
cluster too.
"""

import shutil
from contextlib import closing, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from walrusmq.broker.data_folder import IDENTITY_NAME, DataFolderError, NodeIdentity, read_identity
from walrusmq.broker.metadata.commands import NewerFeatureLevel
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.snapshot import UnreadableSnapshot
from walrusmq.broker.partitions.inspection import logs_behind_journal
from walrusmq.consensus.entry import KIND_COMMAND
from walrusmq.consensus.errors import MetadataDamaged, NewerFormat
from walrusmq.consensus.group_storage import GroupStorage
from walrusmq.consensus.log_file import LOG_SUFFIX
from walrusmq.consensus.snapshot import SNAPSHOT_SUFFIX
from walrusmq.consensus.storage import FILE_NAME
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.segments.log.partition_folder import PartitionFolder
from walrusmq.segments.restarts.folder_use import METADATA_FOLDER, TOPICS_FOLDER
from walrusmq.segments.restarts.log_ends import LogEnd, read_log_ends
from walrusmq.segments.restarts.missing_logs import BackupFolder
from walrusmq.segments.segment import SealedSegment


def is_data_folder(folder: Path) -> bool:
    """Whether the folder has a node's identity or metadata, and not only its segments."""
    return (folder / IDENTITY_NAME).exists() or (folder / METADATA_FOLDER / FILE_NAME).exists()


def find_losses(folder: Path) -> list[str]:
    """Describe what the folder lacks, or why that can't be told."""
    try:
        return _compare(folder)
    except (OSError, DataFolderError, MetadataDamaged, NewerFormat, NewerFeatureLevel, UnreadableSnapshot) as error:
        return [f"its metadata can't be read: {error}"]


def _compare(folder: Path) -> list[str]:
    files = OsFiles()
    identity = read_identity(files, folder / IDENTITY_NAME)
    if identity is None:
        return [f"{IDENTITY_NAME} is missing"]

    ends = read_log_ends(files, str(folder))
    image = _read_image(folder / METADATA_FOLDER, identity)
    in_journal = {log.parent for log in logs_behind_journal(folder)}

    losses = []
    for topic, index, partition in image.partitions():
        start = partition.log_start_offset
        own = PartitionFolder(files, str((folder / TOPICS_FOLDER).absolute()), topic.name, topic.id, index)
        known: list[SealedSegment | LogEnd] = [
            segment
            for segment in partition.sealed
            if segment.end_offset > start and identity.node_id in segment.holders and not segment.stored_key
        ]
        end = None if Path(own.path) in in_journal else ends.get((topic.id, index))
        if end is not None and end.id >= partition.open.id and end.end_offset > start:
            known.append(end)

        open_id = partition.open.id if len(image.nodes) == 1 else None  # other nodes may have the later segments
        missing = BackupFolder(files, own).find_missing(known, open_id)
        losses += [f"{topic.name}-{index} lacks {what}" for what in missing]
    return losses


def _read_image(metadata: Path, identity: NodeIdentity) -> ClusterImage:
    """Opening the metadata log repairs it, so this opens a copy."""
    if not (metadata / FILE_NAME).exists():
        raise MetadataDamaged(str(metadata / FILE_NAME), "it is missing")

    with TemporaryDirectory() as scratch:
        for path in sorted(metadata.iterdir(), key=lambda path: path.name == FILE_NAME):
            if path.name == FILE_NAME or path.name.endswith((LOG_SUFFIX, SNAPSHOT_SUFFIX)):
                shutil.copyfile(path, Path(scratch, path.name))
        with closing(GroupStorage(scratch, OsFiles())) as storage:
            _, snapshot, entries = storage.open()

    image = ClusterImage.restore(snapshot.data) if snapshot.last_index else ClusterImage()
    image.has_zero_epochs = identity.has_zero_epochs
    for entry in entries:
        if entry.kind == KIND_COMMAND:
            with suppress(KafkaError):  # the node has refused this command too
                image.apply_entry(entry.index, entry.term, entry.payload)
    return image
