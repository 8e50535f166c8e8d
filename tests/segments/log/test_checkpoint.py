"""Checkpoints and the clean shutdown file are either read back intact or ignored."""

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.disks.crash_disk import CrashDisk
from support.segments.segment_stores import TOPIC_ID, StillClock, start_store

from walrusmq.runtime.disk.files import Files, OsFiles
from walrusmq.segments.log.checkpoint import (
    CLEAN_SHUTDOWN_FILE,
    Points,
    RecoveryPoint,
    read_checkpoint,
    read_clean_shutdown,
    write_checkpoint,
    write_clean_shutdown,
)
from walrusmq.segments.log.partition_folder import CHECKPOINT, PartitionFolder
from walrusmq.segments.store import SegmentStore

files = OsFiles()
points = st.builds(
    RecoveryPoint,
    segment_id=st.integers(1, 2**64 - 1),
    first_offset=st.integers(0, 2**63 - 1),
    end_offset=st.integers(0, 2**63 - 1),
    position=st.integers(0, 2**64 - 1),
    max_timestamp=st.integers(-1, 2**63 - 1),
    started_ms=st.integers(-1, 2**63 - 1),
    producers=st.binary(max_size=50),
)
keys = st.tuples(st.binary(min_size=16, max_size=16), st.integers(0, 2**32 - 1))
POINT = RecoveryPoint(3, 100, 120, 4096, 7, 5, b"producers")


def a_folder(parent: Path) -> PartitionFolder:
    folder = PartitionFolder(files, str(parent), "t", TOPIC_ID, 0)
    Path(folder.path).mkdir()
    return folder


def test_a_checkpoint_round_trips(tmp_path: Path) -> None:
    folder = a_folder(tmp_path)
    assert read_checkpoint(files, folder, 3, 100) is None
    write_checkpoint(files, folder, POINT)
    assert read_checkpoint(files, folder, 3, 100) == POINT


def test_a_checkpoint_of_another_segment_is_ignored(tmp_path: Path) -> None:
    folder = a_folder(tmp_path)
    write_checkpoint(files, folder, POINT)
    assert read_checkpoint(files, folder, 3, 101) is None
    assert read_checkpoint(files, folder, 4, 100) is None


def test_a_truncated_checkpoint_is_ignored(tmp_path: Path) -> None:
    folder = a_folder(tmp_path)
    write_checkpoint(files, folder, POINT)
    path = Path(folder.file(3, CHECKPOINT))
    whole = path.read_bytes()
    for size in range(len(whole)):
        path.write_bytes(whole[:size])
        assert read_checkpoint(files, folder, 3, 100) is None


def points_at_start(files: Files, folder: str) -> Points:
    """Start a store, and return the recovery points that it has found. The store isn't shut down."""
    store = SegmentStore(folder, files, StillClock())
    start_store(store)
    return store.opener.clean_points


@given(st.dictionaries(keys, points, max_size=5))
def test_a_clean_shutdown_file_is_read_back_intact(
    tmp_path_factory, found: dict[tuple[bytes, int], RecoveryPoint]
) -> None:  # type: ignore[no-untyped-def]
    folder = tmp_path_factory.mktemp("data")
    write_clean_shutdown(files, str(folder), found)
    assert read_clean_shutdown(files, str(folder)) == found


def test_only_the_first_start_finds_a_clean_shutdown_file(tmp_path: Path) -> None:
    written = {(TOPIC_ID, 0): POINT}
    write_clean_shutdown(files, str(tmp_path), written)

    assert points_at_start(files, str(tmp_path)) == written
    assert not (tmp_path / CLEAN_SHUTDOWN_FILE).exists()
    assert points_at_start(files, str(tmp_path)) == {}


def test_a_truncated_clean_shutdown_file_is_ignored_and_removed(tmp_path: Path) -> None:
    write_clean_shutdown(files, str(tmp_path), {(TOPIC_ID, 0): POINT})
    path = tmp_path / CLEAN_SHUTDOWN_FILE
    whole = path.read_bytes()
    for size in range(len(whole)):
        path.write_bytes(whole[:size])
        assert points_at_start(files, str(tmp_path)) == {}
        assert not path.exists()


@pytest.mark.parametrize("seed", range(8))
def test_a_power_cut_neither_loses_a_clean_shutdown_file_nor_brings_it_back(tmp_path: Path, seed: int) -> None:
    disk, left = CrashDisk(tmp_path, seed), {(TOPIC_ID, 0): POINT}
    write_clean_shutdown(disk, str(tmp_path), left)
    for expected in (left, {}):
        disk.power_on()
        assert points_at_start(disk, str(tmp_path)) == expected
