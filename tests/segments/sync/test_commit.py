"""The commit thread by itself: what it syncs, in which order, and how it stops."""

import asyncio
import errno
import threading
from functools import partial
from pathlib import Path

import pytest
from support.disks.crash_disk import CrashDisk
from support.segments.segment_stores import TOPIC_ID, a_partition, append, batch
from support.waiting import until

from walrusmq.protocol.errors import KafkaError, KafkaStorageError
from walrusmq.runtime.timing.time_slicer import TimeSlicer
from walrusmq.segments.counters import RecentSyncs, StoreCounters
from walrusmq.segments.log.handles import HandlePool, LogFile
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.partition_folder import LOG, PartitionFolder
from walrusmq.segments.segment import OpenSegment
from walrusmq.segments.sync import commit
from walrusmq.segments.sync.commit import Acknowledgements, CommitThread, LogSync


class Bench:
    """Some logs and a commit thread, without partitions."""

    def __init__(self, folder: Path, interval_ms: int = 1000, max_open_files: int = 100) -> None:
        self.disk = CrashDisk(folder)
        self.pool = HandlePool(self.disk, max_open_files)
        self.counters = StoreCounters()
        self.commit = CommitThread(self.disk, interval_ms, self.counters, TimeSlicer())
        self.folder = folder
        self.done: list[tuple[str, int, OSError | None]] = []
        self._names: dict[OpenLog, str] = {}
        self._reported = asyncio.Event()

    def log(self, name: str) -> OpenLog:
        folder = PartitionFolder(self.disk, str(self.folder), "t", TOPIC_ID, len(self._names))
        log = OpenLog(OpenSegment(1, 1, 0, 0, (1,)), folder, LogFile(self.pool, folder.file(1, LOG)), self.disk)
        self._names[log] = name
        return log

    def write(self, log: OpenLog) -> None:
        data = memoryview(batch("x"))
        log.write(data)
        log.advance(len(data), 1, 0)

    def report(self, sync: LogSync) -> None:
        self.done.append((self._names[sync.log], sync.end_offset, sync.error))
        self._reported.set()

    async def until(self, count: int) -> None:
        async with asyncio.timeout(20):
            while len(self.done) < count:
                self._reported.clear()
                await self._reported.wait()


async def test_no_thread_before_the_first_sync_and_none_after_the_stop(tmp_path: Path) -> None:
    threads = set(threading.enumerate())  # those of earlier tests may end meanwhile
    bench = Bench(tmp_path)
    log = bench.log("a")
    bench.write(log)
    assert set(threading.enumerate()) <= threads
    bench.commit.request(log, bench.report)
    await bench.until(1)
    assert len(set(threading.enumerate()) - threads) == 1
    await bench.commit.stop()
    await bench.commit.stop()
    bench.commit.request(log, bench.report)  # as by a seal that is still under way
    await asyncio.sleep(0)
    assert set(threading.enumerate()) <= threads
    bench.pool.close()


async def test_a_sync_covers_what_was_written_before_it_began_and_no_more(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    log = bench.log("a")
    bench.write(log)
    with bench.disk.held("fdatasync"):
        bench.commit.request(log, bench.report)
        await until(lambda: bench.disk.held_calls)
        bench.write(log)
        bench.write(log)
    await bench.until(1)
    assert bench.done == [("a", 1, None)]
    bench.commit.request(log, bench.report)
    await bench.until(2)
    assert bench.done[1] == ("a", 3, None)
    await bench.commit.stop()
    bench.pool.close()


async def test_urgent_syncs_run_before_interval_syncs(virtual_time, tmp_path: Path) -> None:
    bench = Bench(tmp_path, interval_ms=1)
    dirty = [bench.log(f"dirty {number}") for number in range(5)]
    urgent = bench.log("urgent")
    for log in [*dirty, urgent]:
        bench.write(log)
    with bench.disk.held("fdatasync"):
        for log in dirty:
            bench.commit.request_later(log, bench.report)
        await until(lambda: bench.disk.held_calls)
        bench.commit.request(urgent, bench.report)
        await asyncio.sleep(0.02)
    await bench.until(6)
    assert [name for name, _, _ in bench.done].index("urgent") <= 1
    await bench.commit.stop()
    bench.pool.close()


async def test_a_log_whose_sync_failed_is_never_synced_again(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    broken, whole = bench.log("broken"), bench.log("whole")
    for log in (broken, whole):
        bench.write(log)
    bench.disk.fail("fdatasync", errno.EIO, path=broken.file.path)
    for _ in range(2):
        bench.commit.request(broken, bench.report)
        bench.commit.request(whole, bench.report)
        await bench.until(2)
        assert [(name, error is None) for name, _, error in bench.done] == [("broken", False), ("whole", True)]
        bench.done.clear()
    assert bench.disk.calls.count("fdatasync") == 1 + 2
    assert bench.counters.failed_syncs == 1
    await bench.commit.stop()
    bench.pool.close()


async def test_a_folder_that_cannot_be_synced_fails_the_sync(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    log = bench.log("a")
    bench.write(log)
    bench.disk.fail("sync_folder", errno.EIO)
    bench.commit.request(log, bench.report)
    await bench.until(1)
    assert bench.done[0][2] is not None
    await bench.commit.stop()
    bench.pool.close()


async def test_files_that_had_to_be_closed_are_synced_by_their_path(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(commit, "MAX_PINNED", 2)
    bench = Bench(tmp_path, max_open_files=3)
    logs = [bench.log(str(number)) for number in range(20)]
    for log in logs:
        bench.write(log)
        bench.commit.request(log, bench.report)
    await bench.until(20)
    assert {error for _, _, error in bench.done} == {None}
    assert bench.disk.calls.count("fdatasync") == 20
    await bench.commit.stop()
    bench.pool.close()


async def test_a_file_closed_during_its_sync_stays_open_until_it_ends(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    log = bench.log("a")
    bench.write(log)
    with bench.disk.held("fdatasync"):
        bench.commit.request(log, bench.report)
        await until(lambda: bench.disk.held_calls)
        handle = log.file.handle
        assert handle is not None
        log.file.close()
        assert handle.fd >= 0
    await bench.until(1)
    assert bench.done == [("a", 1, None)]
    assert handle.fd == -1
    await bench.commit.stop()


@pytest.mark.traceback
async def test_an_unexpected_exception_is_reported_as_a_failed_sync(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    bench = Bench(tmp_path)
    log = bench.log("a")
    bench.write(log)

    def broken(fd: int) -> None:
        raise ZeroDivisionError("a fault of ours")

    bench.disk.fdatasync = broken  # type: ignore[assignment,method-assign]
    bench.commit.request(log, bench.report)
    await bench.until(1)
    assert "ZeroDivisionError: a fault of ours" in str(bench.done[0][2])
    assert "failed unexpectedly" in caplog.text
    await bench.commit.stop()
    bench.pool.close()


async def test_a_forgotten_log_is_not_synced(virtual_time, tmp_path: Path) -> None:
    bench = Bench(tmp_path, interval_ms=1)
    log = bench.log("a")
    bench.write(log)
    bench.commit.request(log, bench.report)
    bench.commit.request_later(log, bench.report)
    bench.commit.request_within(log, bench.report, 1)
    bench.commit.forget(log)
    await asyncio.sleep(0.01)
    await bench.commit.stop()
    assert bench.done == []
    bench.pool.close()


def test_callbacks_run_in_order_up_to_the_synced_offset() -> None:
    waiting = Acknowledgements()
    called: list[tuple[int, KafkaError | None]] = []
    waiting.release(100)
    for end_offset in (3, 5, 5, 9):
        waiting.add(end_offset, lambda error, end=end_offset: called.append((end, error)))  # type: ignore[misc]
    waiting.release(2)
    assert called == []
    waiting.release(5)
    assert called == [(3, None), (5, None), (5, None)]
    assert len(waiting) == 1


def test_a_failure_is_delivered_once_to_every_waiter() -> None:
    waiting = Acknowledgements()
    errors: list[KafkaError | None] = []
    waiting.add(3, errors.append)
    waiting.add(5, errors.append)
    error = KafkaStorageError("broken")
    waiting.fail(error)
    waiting.fail(error)
    waiting.release(10)
    assert errors == [error, error]
    assert len(waiting) == 0


def test_a_callback_may_register_another() -> None:
    waiting = Acknowledgements()
    called: list[int] = []

    def again(number: int, error: KafkaError | None) -> None:
        called.append(number)
        if number < 3:
            waiting.add(number + 1, partial(again, number + 1))

    waiting.add(1, partial(again, 1))
    waiting.release(2)
    assert called == [1, 2]
    waiting.release(3)
    assert called == [1, 2, 3]


async def test_a_late_sync_makes_no_file_in_a_folder_that_is_being_removed(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    log = bench.log("a")
    bench.write(log)
    log.file.close()
    bench.disk.unlink(log.file.path)
    before = set(bench.disk.listdir(log.folder.path))
    bench.commit.request(log, bench.report)
    await bench.until(1)
    await bench.commit.stop()
    bench.pool.close()
    assert isinstance(bench.done[0][2], FileNotFoundError)
    assert set(bench.disk.listdir(log.folder.path)) == before


async def test_the_metrics_get_each_sync_once_with_the_records_that_it_has_made_durable(virtual_time, store, disk):
    def fdatasync(fd: int) -> None:
        virtual_time.block(0.25)
        CrashDisk.fdatasync(disk, fd)

    disk.fdatasync = fdatasync
    recent = store.counters.recent_syncs = RecentSyncs(lambda seconds, entries: None)
    first, second = (a_partition(store, index=index) for index in range(2))

    append(first, *"abc")
    await asyncio.sleep(1)
    assert (recent.seconds, recent.entries) == ([0.25], [3])

    for _ in range(2):  # the first round creates the journal
        append(first, *"abcd")
        first.log.unsynced_unused = 3
        append(second, *"ab")
        await asyncio.sleep(2)
    assert (recent.entries, recent.seconds[-1], first.log.unsynced_unused) == ([3, 3, 3], 0.25, 0)


async def test_lazy_syncs_come_at_their_deadlines_counted_from_the_first_request(virtual_time, tmp_path: Path) -> None:
    bench = Bench(tmp_path, interval_ms=3000)
    periodic, flushed = bench.log("periodic"), bench.log("flushed")
    synced_at = {}

    for second in range(8):
        for log in periodic, flushed:
            bench.write(log)
        bench.commit.request_later(periodic, bench.report)
        bench.commit.request_within(flushed, bench.report, 2000)
        await asyncio.sleep(1.001)
        synced_at[second + 1] = [name for name, _, _ in bench.done]
        bench.done.clear()

    await bench.commit.stop()
    bench.pool.close()
    assert [second for second, names in synced_at.items() for name in names if name == "periodic"] == [3, 6]
    assert [second for second, names in synced_at.items() for name in names if name == "flushed"] == [2, 4, 6, 8]


async def test_a_file_is_synced_for_its_seal_only_if_it_lacks_something_and_the_thread_still_runs(tmp_path) -> None:
    bench = Bench(tmp_path)
    empty, written, late = (bench.log(name) for name in "abc")
    for log in written, late:
        bench.write(log)

    assert (await bench.commit.sync_file(empty), bench.counters.syncs) == (None, 0)
    assert (await bench.commit.sync_file(written), bench.counters.syncs) == (None, 1)

    await bench.commit.stop()
    assert (await bench.commit.sync_file(late)).errno == errno.ESHUTDOWN
    bench.pool.close()
