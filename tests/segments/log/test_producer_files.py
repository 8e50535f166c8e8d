"""A segment's producer state file, and how it is rebuilt from earlier segments."""

import logging
import os
from pathlib import Path

import pytest
from support.consensus.journal import fail, heal
from support.disks.lossy_disk import LossyDisk
from support.segments.histories import a_folder
from support.segments.segment_stores import NOW_MS, Image, a_partition, a_store, append, roll

from walrusmq.protocol.records.batch import Producer
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.log.handles import HandlePool, LogFile
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.partition_folder import PRODUCERS, PartitionFolder
from walrusmq.segments.log.producer_files import (
    load_producers,
    observe_log,
    read_producers,
    save_producers,
    write_producers,
)
from walrusmq.segments.log.producers import ProducerBatch, Producers, ProducerSnapshot
from walrusmq.segments.log_config import Durability, LogConfig
from walrusmq.segments.segment import OpenSegment
from walrusmq.segments.store import SegmentStore

NEVER = LogConfig(durability=Durability.NEVER)
SNAPSHOT = [ProducerSnapshot(7, 0, NOW_MS, (ProducerBatch(0, 2, 40, 43, 9), ProducerBatch(3, 3, 43, 44, 9)), sender=8)]


def test_a_producer_file_is_only_valid_for_the_same_first_offset(tmp_path: Path) -> None:
    folder = PartitionFolder(OsFiles(), str(tmp_path), "t", bytes(16), 0)
    Path(folder.path).mkdir()
    assert read_producers(OsFiles(), folder, 2, 44) is None
    write_producers(OsFiles(), folder, 2, 44, SNAPSHOT)
    assert read_producers(OsFiles(), folder, 2, 44) == SNAPSHOT
    assert read_producers(OsFiles(), folder, 2, 45) is None, "left by a seal that wasn't recorded"
    os.truncate(folder.file(2, PRODUCERS), 30)
    assert read_producers(OsFiles(), folder, 2, 44) is None


async def a_chain_of_three(folder: Path) -> tuple[SegmentStore, Partition, Image, list[object]]:
    """Three sealed segments with two producers' batches, and the state at each next segment's first offset."""
    image = Image()
    store = a_store(folder)
    partition = a_partition(store, image, NEVER)
    states: list[object] = []
    for number in range(3):
        append(partition, "a", producer=Producer(7, 0, number))
        append(partition, "b", "c", producer=Producer(8, number, 0))
        await roll(partition, image)
        states.append(partition.producers.snapshot(NOW_MS))
    return store, partition, image, states


@pytest.mark.parametrize("lost", [[4], [4, 3], [4, 3, 2]])
async def test_a_lost_file_is_rebuilt_from_earlier_segments(tmp_path: Path, lost: list[int]) -> None:
    store, partition, image, states = await a_chain_of_three(tmp_path)
    folder, files = partition.log.folder, partition.resources.files
    for segment_id in lost:
        files.unlink(folder.file(segment_id, PRODUCERS))
    producers = Producers()
    assert load_producers(files, partition.log, image.sealed, producers, NOW_MS)
    assert producers.snapshot(NOW_MS) == states[-1]
    assert read_producers(files, folder, 4, image.open.first_offset) == states[-1], "and written again"
    await store.stop()


@pytest.mark.parametrize("damage", ["removed", "zeros"])
@pytest.mark.posix("on Windows a deleted file keeps its name until it is closed")
async def test_an_unreadable_segment_is_skipped_with_a_logged_error(
    tmp_path: Path, damage: str, caplog: pytest.LogCaptureFixture
) -> None:
    store, partition, image, _ = await a_chain_of_three(tmp_path)
    folder, files = partition.log.folder, partition.resources.files
    files.unlink(folder.file(4, PRODUCERS))
    path = folder.file(3, "log")
    if damage == "removed":
        files.unlink(path)
    else:
        os.truncate(path, 0)
        os.truncate(path, image.sealed[2].size_bytes)
    producers = Producers()
    with caplog.at_level(logging.ERROR, logger="walrusmq.segments"):
        assert load_producers(files, partition.log, image.sealed, producers, NOW_MS)
    assert "0000000003.log" in caplog.text
    assert len(producers) == 2
    await store.stop()


def test_state_that_the_disk_refuses_stays_in_memory_until_it_is_saved_durably() -> None:
    disk = LossyDisk()
    folder = a_folder(disk)
    log = OpenLog(OpenSegment(2, 1, 0, 10, (1,)), folder, LogFile(HandlePool(disk, 1), folder.file(2, "log")), disk)
    producers = Producers()
    producers.restore([ProducerSnapshot(7, 0, 0, ())])
    observe_log(disk, log.file.path, log.place(), producers, 0)  # an empty log needs no file
    snapshot = producers.snapshot(0)

    fail(disk, "pwrite")
    save_producers(disk, log, snapshot)
    assert log.unwritten_producers == snapshot

    heal(disk)
    save_producers(disk, log, snapshot)
    disk.crash()
    assert (log.unwritten_producers, read_producers(disk, folder, 2, 10)) == (None, snapshot)
