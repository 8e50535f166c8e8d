"""Prepares a data folder of 0.4.0 or earlier, and records that in its ``node.json``."""

from typing import TYPE_CHECKING

from walrusmq.broker.data_folder import DataFolderError
from walrusmq.broker.migrations.old_logs import add_empty_logs, mark_old_gaps
from walrusmq.consensus.reserve import NO_SPACE
from walrusmq.segments.restarts.folder_use import METADATA_FOLDER, USE_FILE
from walrusmq.segments.stamps import STAMP_FILE

if TYPE_CHECKING:
    from walrusmq.broker.data_folder import DataFolder, NodeIdentity
    from walrusmq.runtime.disk.files import Files

#: Files that every release except the first one writes. Their absence identifies a folder of the first release.
LATER_NAMES = (USE_FILE, f"{METADATA_FOLDER}/reserve", f"{METADATA_FOLDER}/{STAMP_FILE}")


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
