"""A sealed segment's files come part by part, and count only when all of them are there."""

from __future__ import annotations

from pathlib import Path

import pytest

from walrusmq.segments.copied_files import PartOutOfOrder, begin_copy, copied_path, finish_copy, read_part, write_part
from walrusmq.segments.files import OsFiles
from walrusmq.segments.log.partition_folder import INDEX, LOG, PartitionFolder

FILES = OsFiles()


@pytest.fixture
def folder(tmp_path: Path) -> PartitionFolder:
    return PartitionFolder(FILES, str(tmp_path), "t", bytes(16), 0)


def write(folder: PartitionFolder, suffix: str, position: int, data: bytes) -> None:
    write_part(FILES, copied_path(folder, 3, 2, suffix), position, data)


def test_a_copy_counts_when_it_is_whole(folder: PartitionFolder) -> None:
    begin_copy(FILES, folder, 3, 2)
    write(folder, LOG, 0, b"first")
    write(folder, LOG, 5, b"second")
    write(folder, INDEX, 0, b"index")
    assert folder.logs() == []
    finish_copy(FILES, folder, 3, 2)
    assert folder.logs() == [(3, 2)]
    assert read_part(FILES, copied_path(folder, 3, 2, LOG), 0, None) == b"firstsecond"
    assert read_part(FILES, copied_path(folder, 3, 2, LOG), 5, 8) == b"sec"


def test_a_copy_that_was_cut_off_leaves_nothing_to_the_next_one(folder: PartitionFolder) -> None:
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
