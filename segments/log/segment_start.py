"""The two files with which a segment begins: its empty log, and its `.producers` file.

Like a batch, they are first written without a sync. Then either the journal keeps a copy, or they are synced. Nothing
may rely on them before that.
"""

from contextlib import suppress

from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.whole_files import read_exactly, write_exactly, write_whole
from walrusmq.segments.log.journal_files import CREATED, OF_PRODUCERS, pack_entry, pack_log_id
from walrusmq.segments.log.partition_folder import LOG, PRODUCERS, PartitionFolder
from walrusmq.segments.log.producer_files import producers_file


class SegmentStart:
    """The first files of one segment. Its methods block, and raise OSError."""

    __slots__ = ("_files", "content", "folder", "folders", "log_id", "log_path", "path")

    def __init__(
        self, files: Files, folder: PartitionFolder, segment_id: int, first_offset: int, producers: bytes
    ) -> None:
        """``producers`` is the encoded producer state at ``first_offset``."""
        self._files = files
        self.folder = folder
        self.log_id = pack_log_id(folder.topic_id, folder.index, segment_id)
        self.log_path = folder.file(segment_id, LOG)
        self.path = folder.file(segment_id, PRODUCERS)
        self.content = producers_file(first_offset, producers)
        self.folders: tuple[str, ...] = (folder.path,)
        """The folders whose entries must be synced: also the parent, if the partition's folder is new."""

    def write(self) -> bool:
        """Write the files. Returns False if that replaces another producer state, which the journal can't record."""
        files = self._files
        files.close(files.open(self.log_path, create=True))

        fd = files.open(self.path, create=True)
        size = None
        try:
            size = files.size(fd)
            if not size or read_exactly(files, fd, size, 0) == self.content:
                write_exactly(files, fd, self.content, 0)
                return True
        except OSError:
            if size == 0:  # the file would prove that the log existed, although nothing will sync the log's name
                files.unlink(self.path)
            raise
        finally:
            files.close(fd)

        write_whole(files, self.path, self.content)
        return False

    def entries(self) -> bytes:
        """The journal's entries, from which a replay makes both files."""
        topic = self.folder.topic.encode()
        producers = pack_entry(self.log_id, CREATED, OF_PRODUCERS, len(self.content)) + self.content
        return producers + pack_entry(self.log_id, CREATED, 0, len(topic)) + topic

    def sync_content(self) -> None:
        """Sync the `.producers` file, unless it has been removed. Its name needs a sync of `folders`."""
        files = self._files
        with suppress(FileNotFoundError):
            fd = files.open(self.path)
            try:
                files.fdatasync(fd)
                return
            except OSError:  # the kernel may have dropped the bytes, so another sync would prove nothing
                pass
            finally:
                files.close(fd)
            write_whole(files, self.path, self.content)

    def sync(self) -> None:
        """Make both files durable without the journal."""
        self.sync_content()
        for folder in self.folders:
            self._files.sync_folder(folder)
