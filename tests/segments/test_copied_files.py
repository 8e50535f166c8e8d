"""A sealed segment's files are copied in parts, and only become visible when all are complete."""

from __future__ import annotations

from pathlib import Path

import pytest

from walrusmq.runtime.files import OsFiles
from walrusmq.segments.copied_files import PartOutOfOrder, begin_copy, copied_path, finish_copy, read_part, write_part
from walrusmq.segments.log.partition_folder import INDEX, LOG, PartitionFolder

FILES = OsFiles()


@pytest.fixture
def folder(tmp_path: Path) -> PartitionFolder:
    return PartitionFolder(FILES, str(tmp_path), "t", bytes(16), 0)


def write(folder: PartitionFolder, suffix: str, position: int, data: bytes) -> None:
    write_part(FILES, copied_path(folder, 3, 2, suffix), position, data)


def test_a_copy_is_only_visible_once_it_is_finished(folder: PartitionFolder) -> None:
    begin_copy(FILES, folder, 3, 2)
    write(folder, LOG, 0, b"first")
    write(folder, LOG, 5, b"second")
    write(folder, INDEX, 0, b"index")
    assert folder.logs() == []
    finish_copy(FILES, folder, 3, 2)
    assert folder.logs() == [(3, 2)]
    assert read_part(FILES, copied_path(folder, 3, 2, LOG), 0, None) == b"firstsecond"
    assert read_part(FILES, copied_path(folder, 3, 2, LOG), 5, 8) == b"sec"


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
