"""The journal of a store: when it is used, its limits, its failures, and what a replay must leave alone."""

import asyncio
import errno
import os
import shutil
import threading
import tracemalloc
from contextlib import contextmanager
from pathlib import Path

import pytest
from support.disks.crash_disk import CrashDisk
from support.segments.journaled import Journaled
from support.segments.segment_stores import (
    TOPIC_ID,
    Image,
    a_partition,
    a_store,
    acknowledged,
    append,
    removals_done,
    start_store,
)
from support.waiting import until

from walrusmq.protocol.errors import KafkaStorageError
from walrusmq.protocol.records.batch import Record, encode_batch
from walrusmq.runtime.disk.whole_files import read_file
from walrusmq.segments.log import journal_files
from walrusmq.segments.log.checkpoint import CLEAN_SHUTDOWN_FILE
from walrusmq.segments.log.open_log import MAX_JOURNALED_BYTES
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.restarts.verdict import Finding
from walrusmq.segments.segment import OpenSegment
from walrusmq.segments.store import SegmentStore
from walrusmq.segments.sync import commit, journal


@pytest.fixture
async def node(tmp_path):
    (tmp_path / "data").mkdir()
    node = Journaled(tmp_path / "data").start()
    yield node
    await node.kill()


async def survives_a_power_loss(node):
    await node.cut_power()
    node.start().check()


def syncs(node):
    """The syncs since the last call."""
    made = node.disk.calls.count("fdatasync") + node.disk.calls.count("sync_folder")
    node.disk.calls.clear()
    return made


def path_of(node, index):
    return Path(node[index].log.file.path)


@pytest.mark.parametrize("partitions", [2, 70])
async def test_a_round_takes_one_sync_however_many_partitions_it_has_and_however_new_they_are(node, partitions):
    await node.write(100, 101)
    syncs(node)
    for _ in range(3):
        assert await node.write(*range(partitions)) == [None] * partitions
        assert syncs(node) == 1
    await survives_a_power_loss(node)


async def test_the_journal_reads_a_log_only_for_bytes_that_it_has_not_seen(node):
    await node.write(0, 1)
    node.disk.fail("pread", times=100)
    syncs(node)
    await node.write(0, 1, 0)
    assert syncs(node) == 1
    await node.write(0, 2)  # the new log can't be read, so its file and its two folders are synced
    assert syncs(node) == 1 + 3
    await survives_a_power_loss(node)


async def test_requests_that_gather_during_a_sync_keep_their_order(node):
    await node.write(0, 1)
    with node.disk.held("fdatasync"):
        for number in range(5):
            ends = [append(node[index], f"{number}").end_offset for index in (0, 1)]
            await node.store.background.drained()
    for index in (0, 1):
        assert await acknowledged(node[index], ends[index]) is None
        node.acknowledged[index] += [b"0", b"1", b"2", b"3", b"4"]
    await survives_a_power_loss(node)


async def test_a_lone_partition_and_large_batches_need_no_journal(node):
    await node.write(0)
    await node.write(0, 1, size=MAX_JOURNALED_BYTES)
    assert node.journal_sizes() == []
    await survives_a_power_loss(node)


@pytest.mark.posix("on Windows, each write copies its bytes once more for ctypes")
async def test_a_round_is_copied_only_once_on_its_way_to_the_file(tmp_path):
    store = a_store(tmp_path)
    data = bytes(100_000)
    appended = [(a_partition(store, Image(), index=index).log, 0, data, ()) for index in range(50)]

    tracemalloc.start()
    try:
        assert store.resources.commit.journal.append(appended)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    assert peak_bytes < 1.2 * len(appended) * len(data)
    await store.stop()


async def test_logs_that_the_pool_has_closed_use_the_journal_too(tmp_path, monkeypatch):
    monkeypatch.setattr(commit, "MAX_PINNED", 1)
    monkeypatch.setattr(commit, "MAX_RECENT_BYTES", 1)
    node = Journaled(tmp_path, max_open_files=2).start()
    await node.write(*range(10))
    syncs(node)
    await node.write(*range(10))
    assert syncs(node) == 1
    await survives_a_power_loss(node)
    await node.kill()


async def test_a_failed_flush_of_the_drive_counts_as_a_failed_sync_of_each_log_that_shared_it(node, monkeypatch):
    @contextmanager
    def failing_batch():
        yield
        raise OSError(errno.EIO, "the drive has lost its cache")

    await node.write(0, 1)
    flush = node.store.resources.commit.journal.flush
    with monkeypatch.context() as patch:
        patch.setattr(journal.system, "sync_batch", failing_batch)
        with pytest.raises(OSError, match="lost its cache"):
            flush()
    for index in (0, 1):
        path_of(node, index).write_bytes(bytes(node[index].log.position))
    flush()
    await node.kill()
    node.start().check()


async def test_a_clean_stop_leaves_everything_in_the_logs_and_no_journal(node):
    await node.write(*range(40))
    await node.store.stop()
    assert node.journal_sizes() == []
    await survives_a_power_loss(node)
    assert node[0].recovery.was_clean


async def test_a_stop_with_unsynced_appends_to_many_logs_is_clean(node):
    await node.write(*range(40))
    for index in range(40):
        append(node[index], b"last")

    await node.store.stop()

    node.start()
    assert node[0].recovery.was_clean
    assert [node.stored(index)[-1] for index in range(40)] == [b"last"] * 40


async def test_the_logs_are_synced_some_time_after_the_last_append(node, monkeypatch):
    monkeypatch.setattr(commit, "FLUSH_S", 0.01)
    await node.write(0, 1)
    await until(lambda: node.store.resources.commit.journal.is_empty)
    await node.cut_power()
    for path in node.folder.glob("topics/journal-*"):
        path.unlink()
    node.start().check()


@pytest.mark.parametrize("can_flush", [True, False])
async def test_the_journal_stays_within_its_limit(node, monkeypatch, can_flush):
    monkeypatch.setattr(journal_files, "GROWTH_BYTES", 1000)
    monkeypatch.setattr(journal, "MAX_FILE_BYTES", 8000)
    monkeypatch.setattr(journal, "FLUSH_BYTES", 4000 if can_flush else 10**9)
    for _ in range(40):
        assert await node.write(0, 1) == [None, None]
    assert len(node.journal_sizes()) == 1 + can_flush
    assert max(node.journal_sizes()) <= 9000
    await survives_a_power_loss(node)


async def test_a_nearly_full_disk_is_left_to_the_logs(node):
    node.disk.room = 2000
    assert await node.write(0, 1) == [None, None]
    assert node.journal_sizes() == []
    node.disk.room = None
    await node.write(0, 1)
    node.disk.room = 2000
    await node.flush()
    assert node.journal_sizes() == [journal_files.SHRUNK_BYTES]
    await survives_a_power_loss(node)


@pytest.mark.parametrize("is_first", [True, False])
@pytest.mark.parametrize(("call", "error"), [("pwrite", errno.ENOSPC), ("fdatasync", errno.EIO)])
async def test_producers_do_not_notice_a_journal_that_fails(node, caplog, call, error, is_first):
    if not is_first:
        await node.write(0, 1, 2)
    node.disk.fail(call, error, path="topics/journal-", times=3)
    for _ in range(4):
        assert await node.write(0, 1) == [None, None]
    assert caplog.text.count("each log is synced by itself") == 1
    await survives_a_power_loss(node)


@pytest.mark.parametrize("failures", [1, 100])
@pytest.mark.parametrize("when", ["flush", "large batch", "seal", "stop"])
async def test_a_failed_sync_of_a_log_loses_nothing_that_the_journal_has_acknowledged(node, when, failures):
    await node.write(0, 1)
    await node.write(0, 1)
    path, whole = path_of(node, 0), path_of(node, 0).read_bytes()
    node.disk.fail("fdatasync", path=str(path), times=failures)
    if when == "flush" and failures > 1:
        with pytest.raises(OSError, match="Input/output"):
            await node.flush()
    elif when == "flush":
        await node.flush()
        assert await node.write(0) != [None], "a log whose sync has failed takes nothing more"
    elif when == "large batch":
        assert await node.write(0, size=MAX_JOURNALED_BYTES) != [None]
    elif when == "seal":
        await node.roll(0)
    else:
        await node.store.stop()
        await node.store.stop()
        assert (node.folder / CLEAN_SHUTDOWN_FILE).exists() == (failures == 1)
    assert node.store.counters.failed_syncs == 1
    await survives_a_power_loss(node)
    assert path.read_bytes().startswith(whole)


async def test_a_batch_that_the_disk_refused_is_not_replayed(node):
    await node.write(0, 1)
    node.disk.fail("pwrite", errno.ENOSPC, path=".log")
    with pytest.raises(KafkaStorageError, match="none of the batch was stored"):
        await node.write(0)
    await node.write(0, 1)
    await survives_a_power_loss(node)
    assert node.stored(0) == node.acknowledged[0]


@pytest.mark.parametrize("change", ["removed", "cut", "replaced"])
async def test_a_replay_leaves_a_sealed_file_alone(node, change):
    await node.write(0, 1)
    path = await node.roll(0)
    await node.kill()
    content = {"removed": None, "cut": path.read_bytes()[:10], "replaced": b"other bytes"}[change]
    path.unlink() if content is None else path.write_bytes(content)
    node.start()
    assert (path.read_bytes() if path.exists() else None) == content


async def test_a_replay_does_not_create_an_older_log_that_is_missing(node):
    await node.write(0)
    await node.write(0, 1)
    path = path_of(node, 0)
    await node.kill()
    path.unlink()
    node.start()
    assert not path.exists()
    assert node[0].recovery.verdict.is_loss


@pytest.mark.parametrize("has_flushed", [True, False])
async def test_a_deleted_topic_stays_deleted(node, monkeypatch, has_flushed):
    await node.write(0, 1)
    if not has_flushed:
        monkeypatch.setattr(commit.CommitThread, "_flush", lambda self: None)
    for index in (0, 1):
        node.store.remove(TOPIC_ID, index)
    await removals_done(node.store)
    if has_flushed:
        await until(lambda: node.store.resources.commit.journal.is_empty)
    await node.kill()
    node.start()
    assert node.store.folders.names != has_flushed
    node.store.folders.clear_strays(known=(), deleted_topics=[TOPIC_ID])
    await removals_done(node.store)
    assert list((node.folder / "topics").iterdir()) == []
    assert node.store.counters.failed_syncs == 0


async def test_a_folder_is_synced_before_it_is_set_aside(node, monkeypatch):
    await node.write(0, 1)
    monkeypatch.setattr(commit.CommitThread, "_flush", lambda self: None)  # it may come after the move
    synced = []
    monkeypatch.setattr(node.disk, "fdatasync", lambda fd: synced.append(node.disk._paths[fd]))
    path = str(path_of(node, 0))
    node.store.set_aside(TOPIC_ID, 0)
    assert list(map(os.path.normpath, synced)) == [path]


@pytest.mark.parametrize("first", ["journal", "logs"])
async def test_a_backup_of_a_running_node_has_no_holes_whatever_it_copies_first(node, tmp_path, first):
    def copy(what):
        if what == "journal":
            (tmp_path / "copy/topics").mkdir(parents=True, exist_ok=True)
            for path in node.folder.glob("topics/journal-*"):
                shutil.copy(path, tmp_path / "copy/topics")
        else:
            ignore = shutil.ignore_patterns("journal-*")
            shutil.copytree(node.folder / "topics", tmp_path / "copy/topics", ignore=ignore, dirs_exist_ok=True)

    await node.write(0, 1)
    copy(first)
    before = {index: list(values) for index, values in node.acknowledged.items()}
    await node.write(0, 1)
    await node.flush()
    await node.roll(1)
    await node.write(0, 1)
    copy("logs" if first == "journal" else "journal")

    restored = Journaled(tmp_path / "copy", CrashDisk(tmp_path / "copy")).start(is_restored=True)
    sizes = [path.stat().st_size for path in sorted(tmp_path.glob("copy/topics/*/*.log"))]
    one = sizes[0] if first == "logs" else sizes[0] // 3
    assert sizes == ([one, one, one] if first == "logs" else [3 * one, 2 * one, one])
    restored.acknowledged = before
    restored.check()
    await restored.kill()


@pytest.mark.parametrize("is_restored", [False, True])
async def test_a_journal_that_an_earlier_release_has_ignored_is_void_unless_it_was_restored(node, is_restored):
    await node.write(0, 1)
    path = path_of(node, 0)
    whole = path.read_bytes()
    await node.kill()
    path.write_bytes(b"written since")
    (node.folder / CLEAN_SHUTDOWN_FILE).touch()
    start_store(SegmentStore(str(node.folder), node.disk, node.store.resources.clock), is_restored=is_restored)
    assert path.read_bytes() == (whole if is_restored else b"written since")
    assert node.journal_sizes() == []


@pytest.mark.posix("it expects POSIX's form of a path or of an error")
async def test_a_log_that_cannot_be_replayed_closes_only_its_partition_and_the_next_start_replays_it(node, caplog):
    await node.write(0, 1)
    path = path_of(node, 0)
    await node.cut_power()
    node.disk.fail("pwrite", errno.EACCES, path=str(path), times=3)
    node.start()
    for _ in range(2):
        with pytest.raises(OSError, match=f"the journal has records for {path}.*Permission denied"):
            node[0]
        await node.store.background.drained()
    assert caplog.text.count("Permission denied") == 1
    assert node.stored(1) == node.acknowledged[1]
    assert await node.write(1, 2) == [None, None]
    sealed = await node.roll(1)
    await node.store.stop()
    sealed.write_bytes(b"other bytes")
    node.start().check()
    assert sealed.read_bytes() == b"other bytes"


@pytest.mark.parametrize("error", [errno.ENOSPC, errno.EIO])
@pytest.mark.parametrize("does_journal_fail", [False, True])
async def test_a_replay_that_has_failed_is_finished_on_a_thread_once_the_disk_works(node, error, does_journal_fail):
    await node.write(0, 1)
    path = path_of(node, 0)
    await node.cut_power()
    for failing in (path, *(node.folder.glob("topics/journal-*") if does_journal_fail else ())):
        node.disk.fail("pwrite", error, path=str(failing))
    node.start()
    with node.disk.held("pwrite"):
        for index in (0, 1) if does_journal_fail else (0,):
            with pytest.raises(OSError, match="the journal has records"):
                node[index]
    await node.store.background.drained()
    node.check()
    sealed = await node.roll(0)
    await node.store.stop()
    sealed.write_bytes(b"other bytes")
    node.start().check()
    assert sealed.read_bytes() == b"other bytes"


@pytest.mark.parametrize("damage", ["cut", "flipped", "foreign"])
async def test_a_damaged_journal_is_replayed_up_to_the_damage(node, damage):
    await node.write(0, 1)
    await node.write(0, 1)
    await node.cut_power()
    (path,) = node.folder.glob("topics/journal-*")
    whole = path.read_bytes()
    at = whole.index(node.acknowledged[0][1])
    path.write_bytes({"cut": whole[:at], "flipped": whole[:at] + b"?" + whole[at + 1 :], "foreign": b"?" * 999}[damage])
    node.start()
    assert node.stored(0) == node.acknowledged[0][: damage != "foreign"]


@pytest.mark.parametrize("content", [bytes(28), b"WQj1".ljust(28, b"\1"), bytes(4096)])
async def test_a_torn_frame_in_a_file_that_0_12_0_has_shrunk_is_no_damage(node, content):
    await node.write(0, 1)
    await node.flush()
    await node.cut_power()

    (node.folder / "segments.expected").write_bytes(b"journal-1 1\n")
    (node.folder / "topics" / "journal-1").write_bytes(content)

    assert Finding.LOST_JOURNAL not in node.start().store.opener.verdict
    node.check()


async def test_frames_of_an_earlier_use_of_a_file_are_not_replayed(node):
    await node.write(0, 1)
    await node.flush()
    await node.write(0, 1)
    await node.write(0, 1)
    await node.flush()
    path = await node.roll(0)
    await node.write(1, 2)
    await node.flush()
    await node.write(1, 2)  # it ends where the second frame of the earlier use begins
    await node.kill()
    path.write_bytes(changed := bytes(path.stat().st_size))
    node.start()
    assert path.read_bytes() == changed


async def test_a_crash_while_a_file_is_cleared_is_no_damage(node, caplog):
    for cut in (0, 16, 600):
        for _ in range(2):  # each file gets two frames
            await node.flush()
            await node.write(0, 1)
            await node.write(0, 1)
        node.disk.chance.randint = lambda low, high, cut=cut: min(cut, high)
        node.disk.fail("pwrite", path="journal-")
        with pytest.raises(OSError, match="journal-"):
            await node.flush()
        await node.kill()
        node.start().check()
        assert "damaged" not in caplog.text


async def follow(node, *indexes):
    """Followers that have acknowledged two batches each, and their bytes."""
    node.store.node_id = 2
    segment = OpenSegment(1, 1, 0, 0, (1, 2), is_synced=True)
    followers = [node.store.follow("t", (TOPIC_ID, index), segment, LogConfig()) for index in indexes]
    batches = [
        encode_batch([Record(offset, 0, None, b"value")], base_offset=offset, leader_epoch=0) for offset in range(2)
    ]
    for data in batches:
        with node.disk.held("fdatasync"):
            for follower in followers:
                follower.append(follower.received_position, data)
            for follower in followers:
                await follower.wait_for_writes()
        syncs(node)
        await until(lambda: all(follower.is_stored for follower in followers))
    return followers, b"".join(batches)


async def test_followers_share_the_journal_and_keep_what_they_acknowledged(node):
    followers, whole = await follow(node, *range(5))
    assert all(node.store.resources.commit.journal.has(follower.log) for follower in followers)
    await survives_a_power_loss(node)
    assert [read_file(node.disk, follower.log.file.path) for follower in followers] == [whole] * 5


async def test_a_follower_confirms_a_segment_only_once_its_own_file_is_synced(node):
    (follower, _), whole = await follow(node, 0, 1)
    await follower.finish(len(whole))
    assert not node.store.resources.commit.journal.has(follower.log)
    await node.cut_power()
    for path in node.folder.glob("topics/journal-*"):
        path.unlink()
    assert read_file(node.disk, follower.log.file.path) == whole


async def test_a_follower_reports_a_sync_that_fails_after_the_journal_has_acknowledged(node):
    (follower, _), whole = await follow(node, 0, 1)
    reports = []
    follower.on_failed_sync = lambda: reports.append("failed")
    node.disk.fail("fdatasync", path=follower.log.file.path)
    await node.flush()
    with pytest.raises(KafkaStorageError, match="has failed"):
        await follower.finish(len(whole))
    await until(lambda: reports)


@pytest.mark.parametrize("flushes", [1, 2], ids=["journal-0 is newer", "journal-1 is newer"])
async def test_the_older_file_is_replayed_first(node, flushes):
    for _ in range(flushes - 1):
        await node.write(0, 1)
        await node.flush()
    await node.write(0, 1)
    node.disk.fail("open", path=".log", times=1)
    with pytest.raises(OSError, match="Input/output"):
        await node.flush()  # the files have changed places, and the older one keeps its frames
    sealed = await node.roll(0)
    await node.kill()
    sealed.write_bytes(b"compacted since")
    node.start()
    assert sealed.read_bytes() == b"compacted since"


async def test_a_bad_last_frame_is_damage_if_the_other_file_has_later_ones(node, caplog):
    for _ in range(2):
        await node.write(0, 1)
    node.disk.fail("open", path=".log", times=1)
    with pytest.raises(OSError, match="Input/output"):
        await node.flush()
    await node.write(0, 1)
    await node.cut_power()
    older = node.folder / "topics" / "journal-1"
    older.write_bytes(older.read_bytes().replace(node.acknowledged[0][1], b"?" * len(node.acknowledged[0][1])))
    assert Finding.LOST_JOURNAL in node.start().store.opener.verdict
    assert "journal-1 is damaged" in caplog.text


def test_no_other_error_hides_a_failed_flush_of_the_drive(monkeypatch):
    @contextmanager
    def failing_batch():
        yield
        raise OSError(errno.EIO, "the drive has lost its cache")

    both_threads = threading.Barrier(2)

    def sync(number):
        both_threads.wait()
        if number == 0:
            raise OSError(errno.EMFILE, "too many open files")

    monkeypatch.setattr(journal.system, "sync_batch", failing_batch)
    monkeypatch.setattr(journal.system, "max_sync_threads", 2)
    with pytest.raises(OSError, match="lost its cache"):
        journal.in_parallel(sync, range(2), per_thread=1)


async def test_a_damaged_journal_is_kept_as_it_was_found(node):
    for _ in range(2):
        await node.write(0, 1)
    await node.cut_power()
    (path,) = node.folder.glob("topics/journal-*")
    path.write_bytes(damaged := path.read_bytes().replace(node.acknowledged[0][0], bytes(300)))

    (kept,) = node.start().store.names_set_aside()

    assert (node.folder / kept).read_bytes() == damaged


@pytest.mark.parametrize("failures", [0, 1])
async def test_a_flush_that_fails_is_logged_and_repeated(virtual_time, node, caplog, failures):
    await node.write(0, 1)
    node.disk.fail("open", errno.EMFILE, path=".log", times=failures)
    kept = node.store.resources.commit.journal

    await asyncio.sleep(commit.FLUSH_S + 1)
    assert (kept.is_empty, len(caplog.records)) == (not failures, failures)

    await asyncio.sleep(commit.FLUSH_S)
    assert kept.is_empty
