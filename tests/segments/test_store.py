"""A store with many partitions: startup, shutdown, restarts, resource use and cleanup."""

import asyncio
import logging
import os
import shutil
import threading
from pathlib import Path

import pytest
from support.disks.crash_disk import CrashDisk
from support.disks.open_files import WatchedFiles
from support.segments.appends import refusal, send
from support.segments.neighbours import Followers
from support.segments.segment_stores import (
    NOW_MS,
    TOPIC_ID,
    Image,
    StillClock,
    a_partition,
    a_store,
    acknowledged,
    append,
    append_durably,
    read_all,
    roll,
    start_store,
    values,
)
from support.waiting import until

from walrusmq.protocol.errors import NotLeaderOrFollower, UnknownTopicOrPartition
from walrusmq.protocol.records.batch import Producer
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.runtime.system import system
from walrusmq.segments import folders
from walrusmq.segments.leader.chain_changes import move_log_start
from walrusmq.segments.leader.sealing import seal
from walrusmq.segments.log.producer_snapshots import encode_snapshot
from walrusmq.segments.log_config import Durability, LogConfig
from walrusmq.segments.segment import OpenSegment, SealedSegment
from walrusmq.segments.store import SegmentStore

NEVER = LogConfig(durability=Durability.NEVER)


class QuickFiles(WatchedFiles):
    """Real files without syncs, so that thousands can be written. Counts reads."""

    def __init__(self) -> None:
        super().__init__()
        self.reads = 0

    def pread(self, fd: int, size: int, position: int, /) -> bytes:  # type: ignore[override]
        self.reads += 1
        return OsFiles.pread(fd, size, position)

    def fdatasync(self, fd: int, /) -> None:  # type: ignore[override]
        assert fd in self.open_now

    def sync_folder(self, path: str, /) -> None:
        pass


@pytest.mark.parametrize("ending", ["stop", "kill", "power"])
async def test_records_survive_twenty_restarts(tmp_path: Path, ending: str) -> None:
    disk = CrashDisk(tmp_path, seed=3)
    image = Image()
    expected: list[bytes] = []
    for lifecycle in range(20):
        store = a_store(tmp_path, disk)
        partition = a_partition(store, image)
        assert values(read_all(partition)) == expected
        assert (partition.log_end_offset, partition.high_watermark) == (len(expected), len(expected))
        if lifecycle:
            repeat = append(partition, expected[-1], producer=Producer(7, 0, len(expected) - 1))
            assert repeat.base_offset == len(expected) - 1
        for _ in range(lifecycle % 3):
            value = b"%d" % len(expected)
            await append_durably(partition, value, producer=Producer(7, 0, len(expected)))
            expected.append(value)
        if not expected:
            await append_durably(partition, b"0", producer=Producer(7, 0, 0))
            expected.append(b"0")
        if lifecycle % 4 == 3:
            await roll(partition, image)
        if ending != "stop":
            disk.power_off()
        await store.stop()
        if ending == "kill":
            disk.restart_process()
        elif ending == "power":
            disk.power_on()


async def test_after_a_clean_stop_a_start_reads_no_log(tmp_path: Path) -> None:
    files = QuickFiles()
    store = a_store(tmp_path, files)
    for index in range(50):
        append(a_partition(store, config=NEVER, index=index), "x" * 5000)
    await store.stop()
    assert not files.open_now
    files.reads = 0
    store = a_store(tmp_path, files)
    partitions = [a_partition(store, config=NEVER, index=index) for index in range(50)]
    assert files.reads == 3, "the clean shutdown file, and twice the folder's last use"
    assert all(p.recovery is not None and p.recovery.was_clean and p.log_end_offset == 1 for p in partitions)
    assert not (tmp_path / "segments.clean").exists()
    for partition in partitions:
        assert len(read_all(partition)) == 1
        assert append(partition, "y").base_offset == 1
    await store.stop()


async def test_a_log_that_changed_after_a_clean_stop_is_scanned(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store)
    await append_durably(partition, "a")
    await append_durably(partition, "b")
    path, size = partition.log.file.path, partition.log.position
    await store.stop()
    os.truncate(path, size - 1)
    store = a_store(tmp_path)
    partition = a_partition(store)
    assert partition.recovery is not None
    assert not partition.recovery.was_clean
    assert values(read_all(partition)) == [b"a"]
    await store.stop()


async def test_a_partition_that_nobody_touched_stays_clean(tmp_path: Path) -> None:
    image = Image()
    store = a_store(tmp_path)
    partition = a_partition(store, image)
    await append_durably(partition, "a", producer=Producer(7, 0, 0))
    await roll(partition, image)
    await store.stop()
    for _ in range(3):
        store = a_store(tmp_path)
        partition = a_partition(store, image)
        assert partition.recovery is not None
        assert partition.recovery.was_clean
        await store.stop()
    store = a_store(tmp_path)
    partition = a_partition(store, image)
    assert append(partition, "a", producer=Producer(7, 0, 0)).base_offset == 0
    await store.stop()


async def test_a_hundred_starts_and_stops_leave_nothing_behind(tmp_path: Path) -> None:
    threads, descriptors = set(threading.enumerate()), len(os.listdir("/dev/fd"))
    image = Image()
    for _ in range(100):
        store = a_store(tmp_path)
        partition = a_partition(store, image)
        await append_durably(partition, "x")
        read_all(partition)
        partition.stop()
        await seal(partition)
        await store.stop()
        assert set(threading.enumerate()) <= threads
    assert len(os.listdir("/dev/fd")) <= descriptors
    assert len(asyncio.all_tasks()) == 1


async def test_several_stores_can_run_in_one_process(tmp_path: Path) -> None:
    stores = []
    for number in range(4):
        folder = tmp_path / str(number)
        folder.mkdir()
        stores.append(a_store(folder))
    for number, store in enumerate(stores):
        await append_durably(a_partition(store), str(number))
    for number, store in enumerate(stores):
        partition = store.get(TOPIC_ID, 0)
        assert partition is not None
        assert values(read_all(partition)) == [b"%d" % number]
        await store.stop()


@pytest.mark.slow
async def test_ten_thousand_partitions_work_with_64_handles(tmp_path: Path) -> None:
    files = QuickFiles()
    store = a_store(tmp_path, files, max_open_files=64)
    partitions = [a_partition(store, index=index) for index in range(10_000)]
    for _ in range(2):
        for partition in partitions:
            append(partition, "x")
        for partition in partitions:
            assert await acknowledged(partition, partition.log_end_offset) is None
    for partition in partitions[::37]:
        assert values(read_all(partition)) == [b"x", b"x"]
    assert files.most_open_on_loop <= 64 + 2, "a new log is opened before the pool makes room for it"
    assert files.most_open <= 64 + 2 * system.max_sync_threads + 8, (
        "each thread has one at a time, and the journal has two"
    )
    await store.stop()
    assert not files.open_now
    store = a_store(tmp_path, files, max_open_files=64)
    partitions = [a_partition(store, index=index) for index in range(10_000)]
    assert all(partition.high_watermark == 2 for partition in partitions)
    await store.stop()


async def test_empty_partitions_need_no_files(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    for index in range(1000):
        a_partition(store, index=index)
    assert len(store) == 1000
    await store.stop()
    assert os.listdir(tmp_path / "topics") == []


async def test_removing_a_partition_deletes_its_folder(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    for index in range(3):
        await append_durably(a_partition(store, index=index), "x")
    store.remove(TOPIC_ID, 1)
    store.remove(TOPIC_ID, 1)
    assert store.get(TOPIC_ID, 1) is None
    await store.stop()
    assert sorted(os.listdir(tmp_path / "topics")) == [f"{TOPIC_ID.hex()}-0", f"{TOPIC_ID.hex()}-2"]


@pytest.mark.posix("on Windows a deleted file keeps its name until it is closed")
async def test_a_topic_can_be_removed_during_a_sync(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    with disk.held("fdatasync"):
        append(partition, "x")
        await until(lambda: disk.held_calls)
        store.remove(TOPIC_ID, 0)
    other = a_partition(store, index=1)
    await append_durably(other, "y")
    await store.stop()
    assert os.listdir(tmp_path / "topics") == [f"{TOPIC_ID.hex()}-1"]


async def test_folders_of_deleted_topics_are_removed_and_unknown_ones_are_set_aside(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    store = a_store(tmp_path)
    for index in range(3):
        await append_durably(a_partition(store, index=index), "x")
    await store.stop()
    deleted = f"{bytes(16).hex()}-0"
    (tmp_path / "topics" / f"{TOPIC_ID.hex()}-2").rename(tmp_path / "topics" / deleted)
    (tmp_path / "topics" / "somebody's").mkdir()
    store = a_store(tmp_path)
    a_partition(store, index=1)
    with caplog.at_level(logging.INFO, logger="walrusmq.segments"):
        store.folders.clear_strays({(TOPIC_ID, 1)}, {bytes(16)})
    assert f"{deleted}: its topic was deleted" in caplog.text
    assert store.names_set_aside() == [f"topics/set-aside/{TOPIC_ID.hex()}-0"]
    await store.stop()
    assert sorted(os.listdir(tmp_path / "topics")) == [f"{TOPIC_ID.hex()}-1", "set-aside", "somebody's"]


@pytest.mark.parametrize("meanwhile", ["untouched", "moved back", "deleted"])
async def test_a_folder_that_was_set_aside_is_restored_once_its_topic_is_known_again(
    tmp_path: Path, meanwhile: str, caplog: pytest.LogCaptureFixture
) -> None:
    store = a_store(tmp_path)
    await append_durably(a_partition(store), "x")
    await store.stop()
    store = a_store(tmp_path)
    store.folders.clear_strays(set(), set())
    await store.stop()
    store = a_store(tmp_path)
    (aside,) = (tmp_path / "topics" / "set-aside").iterdir()
    if meanwhile == "moved back":
        aside.rename(tmp_path / "topics" / aside.name)
    elif meanwhile == "deleted":
        shutil.rmtree(aside)
    assert values(read_all(a_partition(store))) == ([] if meanwhile == "deleted" else [b"x"])
    assert ("has been deleted" in caplog.text) == (meanwhile == "deleted")
    assert store.names_set_aside() == []
    await store.stop()


async def test_the_topic_name_is_stored_in_its_folder(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    await append_durably(a_partition(store), "x")
    await store.stop()
    assert (tmp_path / "topics" / f"{TOPIC_ID.hex()}-0" / "topic").read_text() == "t"


async def test_a_kill_right_after_a_start_loses_nothing(tmp_path: Path) -> None:
    """The clean shutdown file is gone, and nothing was written since."""
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    await append_durably(a_partition(store), "a")
    await store.stop()
    for _ in range(2):
        store = a_store(tmp_path, disk)
        a_partition(store)
        disk.power_off()
        await store.stop()
        disk.power_on()
    store = a_store(tmp_path, disk)
    assert values(read_all(a_partition(store))) == [b"a"]
    await store.stop()


async def test_a_stop_waits_for_syncs_and_acknowledges_pending_appends(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store)
    answers: list[object] = []
    for _ in range(3):
        partition.when_acknowledged(append(partition, "x").end_offset, answers.append)
    await store.stop()
    assert answers == [None, None, None]


async def test_a_clean_shutdown_file_that_contradicts_the_metadata_is_ignored(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    image = Image()
    partition = a_partition(store, image)
    await append_durably(partition, "a")
    await store.stop()
    image.open = OpenSegment(2, 1, 0, 1, (1,))
    store = SegmentStore(str(tmp_path), OsFiles(), StillClock())
    start_store(store)
    partition = a_partition(store, image)
    assert partition.recovery is not None
    assert not partition.recovery.was_clean
    assert partition.log_end_offset == 1
    await store.stop()


async def test_a_log_that_is_shorter_than_at_the_clean_stop_reuses_no_offset(tmp_path: Path) -> None:
    data, older = tmp_path / "data", tmp_path / "older"
    data.mkdir()
    store = a_store(data)
    partition = a_partition(store)
    await append_durably(partition, "x")
    shutil.copytree(partition.log.folder.path, older)
    await append_durably(partition, "y")
    await store.stop()
    shutil.copytree(older, partition.log.folder.path, dirs_exist_ok=True)
    store = a_store(data)
    partition = a_partition(store)
    assert partition.recovery is not None
    assert (partition.log_end_offset, partition.recovery.needs_rollover) == (2, True)
    await store.stop()


async def test_releasing_a_partition_keeps_only_segments_with_records(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store)
    await append_durably(partition, "x")
    partition.stop()
    await seal(partition)
    folder = tmp_path / "topics" / f"{TOPIC_ID.hex()}-0"
    assert (folder / "0000000002.log").exists()
    store.release(TOPIC_ID, 0)
    await store.stop()
    assert {path.name for path in folder.iterdir()} == {"0000000001.log", "topic"}


@pytest.mark.parametrize(
    ("node_id", "holders", "stored_key", "holds", "alone"),
    [
        (None, (2, 3), "key", True, True),
        (1, (1,), "", True, True),
        (1, (1,), "key", True, False),
        (1, (2, 1), "", True, False),
        (1, (2,), "", False, False),
    ],
)
async def test_a_store_knows_whether_it_has_a_segment_and_whether_anybody_else_has(
    store, node_id, holders, stored_key, holds, alone
) -> None:
    store.node_id = node_id
    segment = SealedSegment(1, 1, 0, 0, 10, 700, 5, 0, holders, stored_key=stored_key)

    assert (store.holds(segment), store.holds_alone(segment)) == (holds, alone)


@pytest.mark.parametrize("was_restarted", [False, True])
async def test_a_leader_that_steps_down_becomes_a_stopped_follower_with_its_producers(tmp_path, was_restarted) -> None:
    store = a_store(tmp_path)
    partition = Followers(store, Durability.BATCH).partition
    append(partition, "a", producer=Producer(7, 0, 0))
    if was_restarted:
        await store.stop()
        store = a_store(tmp_path)
        partition = Followers(store, Durability.BATCH).partition

    store.step_down(partition)

    replica = store.followed.get((TOPIC_ID, 0))
    assert (store.get(TOPIC_ID, 0), type(partition.gone_error())) == (None, NotLeaderOrFollower)
    assert (replica.is_stopped, replica.log.end_offset, replica.producers.knows(7, NOW_MS)) == (True, 1, True)
    assert (store.found_of([TOPIC_ID])[0], store.found_of([bytes(16)])) == ((TOPIC_ID, 0), [])

    store.remove(TOPIC_ID, 0)
    assert store.found_of([TOPIC_ID]) == []
    await store.stop()
    assert os.listdir(tmp_path / "topics") == []


async def test_a_released_partition_keeps_the_files_of_a_segment_that_it_has_agreed_to_follow(virtual_time, store):
    partition = a_partition(store)
    await append_durably(partition, "x", producer=Producer(7, 0, 0))
    await store.accept_offer("t", TOPIC_ID, 0, 2, 1, encode_snapshot(partition.producers.snapshot(NOW_MS)))

    store.release(TOPIC_ID, 0)
    await asyncio.sleep(1)

    assert store.files.exists(partition.log.folder.file(2, "producers"))


async def test_a_released_partition_is_found_again_with_its_records(store) -> None:
    await append_durably(a_partition(store), "x")
    a_partition(store, index=1)

    for index in range(2):
        store.release(TOPIC_ID, index)

    assert store.found_of([TOPIC_ID]) == [(TOPIC_ID, 0)]
    assert values(read_all(a_partition(store))) == [b"x"]


async def test_a_partition_that_vanishes_is_set_aside_only_if_it_has_files(store) -> None:
    await append_durably(a_partition(store), "x")
    empty = a_partition(store, index=1)
    empty.stop()
    waiting = send(store, empty, "y")
    await asyncio.sleep(0)

    for index in range(3):
        store.set_aside(TOPIC_ID, index)

    assert isinstance(await refusal(waiting), UnknownTopicOrPartition)
    assert (len(store), store.names_set_aside()) == (0, [f"topics/set-aside/{TOPIC_ID.hex()}-0"])


async def test_a_new_expiry_of_producers_applies_to_open_partitions_and_later_ones(store) -> None:
    partitions = [a_partition(store)]
    store.forget_producers_after(1000)
    partitions.append(a_partition(store, index=1))

    for partition in partitions:
        append(partition, "x", producer=Producer(7, 0, 0))
        assert [partition.producers.knows(7, NOW_MS + later_ms) for later_ms in (999, 1000)] == [True, False]


async def test_a_stop_without_time_leaves_a_deleted_topics_folder_to_the_next_start(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(folders, "STOP_REMOVALS_S", 0)
    store = a_store(tmp_path)
    await append_durably(a_partition(store), "x")

    store.remove(TOPIC_ID, 0)
    await store.stop()

    assert os.listdir(tmp_path / "topics") == [f"{TOPIC_ID.hex()}-0"]


async def test_a_stop_does_not_wait_for_the_delay_of_a_removal(tmp_path) -> None:
    threads = set(threading.enumerate())
    store, image = a_store(tmp_path), Image()
    partition = a_partition(store, image)
    append(partition, "x")
    sealed = await roll(partition, image)
    move_log_start(partition, 1)

    await store.stop()

    assert not store.files.exists(partition.log.folder.log_of(sealed))
    assert set(threading.enumerate()) <= threads


async def test_pending_syncs_keep_only_a_limited_number_of_files_open(tmp_path, disk, monkeypatch) -> None:
    monkeypatch.setattr("walrusmq.segments.sync.commit.MAX_PINNED", 2)
    store = a_store(tmp_path, disk, max_open_files=4)
    partitions = [a_partition(store, index=index) for index in range(6)]

    with disk.held("fdatasync"):
        for partition in partitions:
            append(partition, "x")
        await until(lambda: disk.held_calls)
        assert (len(store.resources.handles), store.resources.handles.pinned) == (4, 2)

    assert [await acknowledged(partition, 1) for partition in partitions] == [None] * 6
    await store.stop()
