"""A sealed segment's files are copied in parts, and only become visible when all are complete."""

from __future__ import annotations

from contextlib import suppress
from itertools import count
from pathlib import Path

import pytest
from support.crash_disk import CrashDisk, PowerIsOff

from walrusmq.runtime.files import OsFiles
from walrusmq.segments.copied_files import PartOutOfOrder, begin_copy, copied_path, finish_copy, read_part, write_part
from walrusmq.segments.log.partition_folder import INDEX, LOG, PartitionFolder

FILES = OsFiles()


@pytest.fixture
def folder(tmp_path: Path) -> PartitionFolder:
    return PartitionFolder(FILES, str(tmp_path), "t", bytes(16), 0)


def write(folder: PartitionFolder, suffix: str, position: int, data: bytes) -> None:
    write_part(FILES, copied_path(folder, 3, 2, suffix), position, data)


@pytest.mark.parametrize("seed", range(8))
def test_a_power_cut_leaves_a_whole_copy_or_no_log_and_a_finished_copy_stays(tmp_path: Path, seed: int) -> None:
    for calls in count(1):
        root = tmp_path / str(calls)
        root.mkdir()
        disk = CrashDisk(root, seed)
        folder = PartitionFolder(disk, str(root), "t", bytes(16), 0)
        log, index = (copied_path(folder, 3, 2, suffix) for suffix in (LOG, INDEX))
        disk.power_off(after_calls=calls)
        with suppress(PowerIsOff):
            begin_copy(disk, folder, 3, 2)
            write_part(disk, log, 0, b"first")
            write_part(disk, log, 5, b"second")
            write_part(disk, index, 0, b"index")
            assert read_part(disk, log, 0, None) == b""
            finish_copy(disk, folder, 3, 2)
        is_finished = not disk.is_off
        assert Path(index).exists() or not read_part(FILES, log, 0, None), "the log is renamed last"
        disk.power_on()
        assert read_part(FILES, log, 0, None) in (b"", b"firstsecond")
        if is_finished:
            break
    assert folder.logs() == [(3, 2)]
    assert [read_part(FILES, path, 0, None) for path in (log, index)] == [b"firstsecond", b"index"]
    assert read_part(FILES, log, 5, 8) == b"sec"


def test_an_interrupted_copy_does_not_affect_the_next(folder: PartitionFolder) -> None:
    begin_copy(FILES, folder, 3, 2)
    write(folder, LOG, 0, b"first")
    write(folder, INDEX, 0, b"old")
    with pytest.raises(PartOutOfOrder, match="has 5 bytes, not 7"):
        write(folder, LOG, 7, b"second")
    begin_copy(FILES, folder, 3, 2)
    write(folder, LOG, 0, b"new")
    finish_copy(FILES, folder, 3, 2)
    assert read_part(FILES, copied_path(folder, 3, 2, LOG), 0, None) == b"new"
    assert read_part(FILES, copied_path(folder, 3, 2, INDEX), 0, None) == b""
