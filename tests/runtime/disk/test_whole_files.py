"""Atomic file writes, which the hard state and snapshots are built on."""

import errno
import os

import pytest
from support.disks.lossy_disk import LossyDisk, PowerLoss

from walrusmq.runtime.disk.whole_files import UNFINISHED, read_file, remove_unfinished, write_durably, write_exactly

PATH = "/metadata/thing"


def stop_at_call(disk: LossyDisk, number: int) -> None:
    calls = iter(range(number))

    def before_call(name: str) -> None:
        if next(calls, None) is None:
            raise PowerLoss

    disk.before_call = before_call


@pytest.mark.parametrize("seed", range(10))
def test_a_crash_at_any_call_leaves_the_old_content_or_the_new(seed: int) -> None:
    old, new = b"old" * 1000, b"new" * 2000
    number = 0
    while True:
        disk = LossyDisk(seed)
        write_durably(disk, PATH, old)
        stop_at_call(disk, number)
        try:
            write_durably(disk, PATH, new)
        except PowerLoss:
            disk.crash()
            assert read_file(disk, PATH) in (old, new)
            number += 1
            continue
        disk.crash()
        assert read_file(disk, PATH) == new
        assert number >= 5, "every call was tried"
        return


def test_leftovers_from_an_earlier_attempt_are_overwritten() -> None:
    disk = LossyDisk()
    fd = disk.open(PATH + UNFINISHED, create=True)
    disk.pwrite(fd, b"much longer than what follows", 0)
    write_durably(disk, PATH, b"new")
    assert read_file(disk, PATH) == b"new"


def test_startup_removes_unfinished_files() -> None:
    disk = LossyDisk()
    write_durably(disk, PATH, b"kept")
    disk.open(PATH + UNFINISHED, create=True)
    remove_unfinished(disk, "/metadata")
    assert disk.listdir("/metadata") == ["thing"]


def test_a_failed_write_leaves_neither_a_descriptor_nor_a_file_behind() -> None:
    disk = LossyDisk()
    disk.free_space = 2
    with pytest.raises(OSError, match="No space left"):
        write_durably(disk, PATH, b"new")
    assert not disk.open_files
    assert not disk.names


def test_a_write_that_makes_no_progress_is_an_error() -> None:
    class StuckDisk(LossyDisk):
        def pwrite(self, fd: int, data: bytes | bytearray | memoryview, position: int, /) -> int:
            return 0

    disk = StuckDisk()
    with pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
        write_exactly(disk, disk.open(PATH, create=True), b"x", 0)


def test_short_writes_are_continued() -> None:
    class SlowDisk(LossyDisk):
        def pwrite(self, fd: int, data: bytes | bytearray | memoryview, position: int, /) -> int:
            return super().pwrite(fd, data[:3], position)

    disk = SlowDisk()
    write_durably(disk, PATH, b"0123456789")
    assert read_file(disk, PATH) == b"0123456789"
