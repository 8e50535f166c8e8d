"""A segment's index files round-trip, and any damage to them is detected."""

import tempfile
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from walrusmq.runtime.disk.files import OsFiles
from walrusmq.segments.log.index_files import IndexFiles
from walrusmq.segments.log.indexes import INDEX_INTERVAL_BYTES, SegmentIndexes
from walrusmq.segments.log.partition_folder import INDEX, TIMES, PartitionFolder

FIRST_OFFSET = 1000


class Segment:
    """Index files in a folder of their own, for a log of batches of one interval and ten entries each."""

    def __init__(self, parent: Path) -> None:
        self.folder = PartitionFolder(OsFiles(), str(parent), "t", bytes(16), 0)
        Path(self.folder.path).mkdir()
        self.files = IndexFiles(OsFiles(), self.folder, 1)
        self.indexes = SegmentIndexes(FIRST_OFFSET)
        self.batches = 0

    def grow(self, batches: int) -> None:
        for number in range(self.batches, self.batches + batches):
            self.indexes.add_batch(FIRST_OFFSET + 10 * number, number * INDEX_INTERVAL_BYTES, number % 7)
        self.batches += batches

    @property
    def position(self) -> int:
        return self.batches * INDEX_INTERVAL_BYTES

    def write(self) -> None:
        self.files.write(self.files.next_blocks(self.indexes, self.position, FIRST_OFFSET + 10 * self.batches))

    def path(self, suffix: str) -> Path:
        return Path(self.folder.file(1, suffix))

    def load(self, end_position: int | None = None) -> tuple[SegmentIndexes, int]:
        loaded = IndexFiles(OsFiles(), self.folder, 1)
        return loaded.load(FIRST_OFFSET, self.position if end_position is None else end_position)


@pytest.fixture
def segment(tmp_path: Path) -> Segment:
    return Segment(tmp_path)


def columns(indexes: SegmentIndexes) -> list[list[int]]:
    offsets, times = indexes.offsets, indexes.times
    return [list(c) for c in (offsets.relative_offsets, offsets.positions, times.timestamps, times.relative_offsets)]


def test_missing_files_give_empty_indexes(segment: Segment) -> None:
    indexes, covered = segment.load()
    assert covered == 0
    assert columns(indexes) == [[], [], [], []]


def test_blocks_written_one_by_one_load_as_one_index(segment: Segment) -> None:
    for batches in (3, 1, 0, 10):
        segment.grow(batches)
        segment.write()
    indexes, covered = segment.load()
    assert covered == segment.position
    assert columns(indexes) == columns(segment.indexes)
    assert indexes.offsets.next_position == segment.indexes.offsets.next_position


def test_blocks_beyond_the_trusted_end_are_ignored_and_overwritten(segment: Segment) -> None:
    segment.grow(5)
    segment.write()
    trusted = segment.position
    segment.grow(5)
    segment.write()
    again = IndexFiles(OsFiles(), segment.folder, 1)
    indexes, covered = again.load(FIRST_OFFSET, trusted)
    assert covered == trusted
    assert max(indexes.offsets.positions) < trusted
    for number in range(5, 7):
        indexes.add_batch(FIRST_OFFSET + 10 * number, number * INDEX_INTERVAL_BYTES, 1)
    again.write(again.next_blocks(indexes, 7 * INDEX_INTERVAL_BYTES, FIRST_OFFSET + 70))
    found, covered = segment.load(7 * INDEX_INTERVAL_BYTES)
    assert covered == 7 * INDEX_INTERVAL_BYTES
    assert columns(found) == columns(indexes)


@settings(max_examples=150)
@given(st.lists(st.integers(0, 6), max_size=5), st.sampled_from([INDEX, TIMES]), st.data())
def test_a_damaged_file_is_good_up_to_the_damage(blocks: list[int], suffix: str, data: st.DataObject) -> None:
    with tempfile.TemporaryDirectory() as folder:
        segment = Segment(Path(folder))
        for batches in blocks:
            segment.grow(batches)
            segment.write()
        if not blocks:
            return
        content = bytearray(segment.path(suffix).read_bytes())
        at = data.draw(st.integers(0, len(content) - 1))
        if data.draw(st.booleans()):
            content = content[:at]
        else:
            content[at] ^= data.draw(st.integers(1, 255))
        segment.path(suffix).write_bytes(content)
        indexes, covered = segment.load()
        assert covered <= segment.position
        kept = sum(1 for position in segment.indexes.offsets.positions if position < covered)
        assert columns(indexes) == [column[:kept] for column in columns(segment.indexes)]


def test_one_missing_index_file_invalidates_the_other(segment: Segment) -> None:
    segment.grow(8)
    segment.write()
    segment.path(TIMES).unlink()
    indexes, covered = segment.load()
    assert covered == 0
    assert columns(indexes) == [[], [], [], []]
