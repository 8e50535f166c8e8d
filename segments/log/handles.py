"""A bounded pool of open files, so that 10,000 partitions work with 1,024 descriptors.

A `LogFile` is a path that is opened on demand. The pool closes the ones that weren't used recently. A pinned file (one
that is being sent or synced) stays open until the last pin is gone, even if the file was unlinked meanwhile. All calls
but `OpenFile.fd` are made on the event loop's thread.
"""

from collections import OrderedDict

from walrusmq.runtime.disk.files import Files


class OpenFile:
    """One descriptor. It closes when the pool has released it and no pin is left."""

    __slots__ = ("_is_dropped", "_pins", "_pool", "fd", "has_failed", "was_used")

    def __init__(self, pool: HandlePool, fd: int) -> None:
        self._pool = pool
        self._pins = 0
        self._is_dropped = False
        self.fd = fd
        """The descriptor; -1 once it is closed."""
        self.has_failed = False
        """Whether sending from this file to a client has failed. The next read reports the error."""
        self.was_used = False
        """Whether the file was used since the pool last searched for a file to close."""

    @property
    def is_pinned(self) -> bool:
        return self._pins > 0

    def pin(self) -> None:
        if not self._pins:
            self._pool.pinned += 1
        self._pins += 1

    def unpin(self) -> None:
        self._pins -= 1
        assert self._pins >= 0, "unpinned more often than pinned"
        if not self._pins:
            self._pool.pinned -= 1
            if self._is_dropped:
                self._pool.dropped -= 1
                self._close()

    def drop(self) -> None:
        """Release the pool's reference."""
        self._is_dropped = True
        if self._pins:
            self._pool.dropped += 1
        else:
            self._close()

    def _close(self) -> None:
        if self.fd >= 0:
            fd = self.fd
            self.fd = -1
            self._pool.files.close(fd)

    def __del__(self) -> None:
        """Close the descriptor even if an error dropped an unsent region without unpinning it."""
        if self._pins:
            self._pool.pinned -= 1
            if self._is_dropped:
                self._pool.dropped -= 1
        self._close()


class LogFile:
    """The path of a segment's file, which is opened through the pool when it is needed."""

    __slots__ = ("_pool", "handle", "path")

    def __init__(self, pool: HandlePool, path: str) -> None:
        self._pool = pool
        self.path = path
        self.handle: OpenFile | None = None
        """The open file, if any. The hot path checks this first."""

    def open(self, *, create: bool = False) -> OpenFile:
        """The open file, opened if need be. Raises OSError (FileNotFoundError unless `create`)."""
        handle = self.handle
        if handle is None:
            return self._pool.open(self, create=create)
        handle.was_used = True
        return handle

    def adopt(self, fd: int) -> None:
        """Use a descriptor of this file that a thread has opened."""
        self.close()
        self._pool.adopt(self, fd)

    @property
    def may_be_pinned(self) -> bool:
        """Whether a read that could be postponed may pin this file. False while many files are pinned."""
        return self._pool.pinned < self._pool.max_pinned

    def close(self) -> None:
        """Release the descriptor; a later `open` gets a new one."""
        self._pool.forget(self)


class HandlePool:
    """The open files of a store, bounded by `max_open_files`. Recently used files stay open."""

    def __init__(self, files: Files, max_open_files: int) -> None:
        assert max_open_files > 0
        self.files = files
        self.max_open_files = max_open_files
        self.max_pinned = max(1, max_open_files // 2)
        """While this many files are pinned, a Fetch response may pin only one more. Syncs are not limited."""
        self.pinned = 0
        """Open files with a pin."""
        self.dropped = 0
        """Pinned files that the pool has released."""
        self._open: OrderedDict[LogFile, OpenFile] = OrderedDict()

    def __len__(self) -> int:
        return len(self._open)

    def open(self, file: LogFile, *, create: bool) -> OpenFile:
        self._make_room()
        return self._add(file, self.files.open(file.path, create=create))

    def adopt(self, file: LogFile, fd: int) -> None:
        """Add a file that is open already."""
        self._make_room()
        self._add(file, fd)

    def _make_room(self) -> None:
        while self._open and len(self._open) + self.dropped >= self.max_open_files:
            self._evict_one()

    def _add(self, file: LogFile, fd: int) -> OpenFile:
        handle = OpenFile(self, fd)
        file.handle = handle
        self._open[file] = handle
        return handle

    def forget(self, file: LogFile) -> None:
        handle = self._open.pop(file, None)
        file.handle = None
        if handle is not None:
            handle.drop()

    def close(self) -> None:
        """Release all files. Pinned ones close with their last pin."""
        for file in list(self._open):
            self.forget(file)

    def _evict_one(self) -> None:
        """Release a file that is neither recently used nor pinned, or else the oldest."""
        for _ in range(2 * len(self._open)):
            file, handle = next(iter(self._open.items()))
            if not (handle.was_used or handle.is_pinned):
                break
            handle.was_used = False
            self._open.move_to_end(file)
        self.forget(next(iter(self._open)))
