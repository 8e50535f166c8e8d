"""The ends of an open log, and the bytes that a failed write leaves behind them."""

import pytest
from support.consensus.journal import fail, heal
from support.disks.lossy_disk import LossyDisk
from support.segments.histories import a_folder, after_power_loss

from walrusmq.segments.log import open_log
from walrusmq.segments.log.checkpoint import RecoveryPoint
from walrusmq.segments.log.handles import HandlePool, LogFile
from walrusmq.segments.log.offset_floors import keep_end_of_short_log, raise_floor, read_floor
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.segment import OpenSegment, OpenTransaction

OPENED = (OpenTransaction(7, 0, 3),)


@pytest.fixture
def disk():
    return LossyDisk()


def a_log(disk):
    folder = a_folder(disk)
    file = LogFile(HandlePool(disk, 10), folder.file(2, "log"))
    return OpenLog(OpenSegment(2, 1, 0, 10, (1,), transactions=OPENED), folder, file, disk)


def add(log, data, timestamp=0):
    log.write(memoryview(data))
    log.advance(len(data), 1, timestamp)


def ends(log):
    return (log.end_offset, log.synced_offset, log.flush_offset), (log.position, log.synced_position)


def test_a_log_resumes_at_its_recorded_end_as_if_it_had_just_been_synced(disk):
    log = a_log(disk)
    empty_point = log.end_point()
    for timestamp in 9, 5:
        add(log, b"abc", timestamp)
    log.started_ms = 77
    log.transactions.write(8, 0, 11)

    resumed = a_log(disk)
    resumed.resume(log.end_point())

    assert (resumed.end_point(), ends(resumed)) == (log.end_point(), ((12, 12, 12), (6, 6)))
    assert (resumed.synced_max_timestamp, resumed.checkpoint_position, resumed.needs_own_sync) == (9, 6, False)
    assert [resumed.ends_at(point) for point in (log.end_point(), empty_point)] == [True, False]
    assert not resumed.ends_at(RecoveryPoint(3, 10, 12, 6, 9, 77, b""))


def test_an_empty_log_takes_its_open_transactions_from_the_metadata_and_may_skip_offsets(disk):
    log = a_log(disk)
    point = RecoveryPoint(2, 10, 10, 0, -1, -1, b"")
    log.resume(point)
    assert (log.ends_at(point), log.transactions.still_open()) == (True, OPENED)

    for offset in 20, 15:
        log.skip_to(offset)
        assert ends(log) == ((20, 20, 20), (0, 0))


def test_a_rewind_returns_to_the_last_sync_which_has_also_made_the_folder_durable(disk):
    log = a_log(disk)
    for _ in range(3):
        add(log, b"abc")
    assert (len(log.folders_to_sync), log.folder.is_durable) == (2, False)

    log.flush_offset = 13
    log.synced_to(11, 3, 0)
    log.rewind()

    assert ends(log) == ((11, 11, 13), (3, 3))
    assert (log.folders_to_sync, log.folder.is_durable, log.has_leftover) == ((), True, True)


def test_the_copy_for_the_journal_has_all_bytes_since_it_began_or_is_given_up(disk, monkeypatch):
    monkeypatch.setattr(open_log, "MAX_JOURNALED_BYTES", 6)
    log = a_log(disk)
    log.recent = bytearray()
    copies = []

    for data in b"abc", b"def", b"g", b"h":
        add(log, data)
        copies.append(log.recent and bytes(log.recent))
    assert copies == [b"abc", b"abcdef", None, None]

    log.recent = bytearray()
    fail(disk, "pwrite")
    with pytest.raises(OSError, match="injected"):
        add(log, b"i")
    assert (log.recent, log.has_leftover, disk.size_of(log.file.path)) == (None, False, 8)


def test_after_one_failed_sync_the_disk_is_not_asked_again(disk):
    log = a_log(disk)
    add(log, b"abc")
    fail(disk, "fdatasync")

    with pytest.raises(OSError, match="injected") as caught:
        log.sync(log.file.handle.fd)
    log.sync(log.file.handle.fd)

    assert log.sync_error is caught.value


def test_a_floor_only_rises_and_a_failure_to_store_it_is_only_logged(disk, caplog):
    folder = a_folder(disk)
    raise_floor(disk, folder, 2, 0)
    assert (read_floor(disk, folder, 2), after_power_loss(disk)) == (0, {})

    for offset in 20, 15:
        raise_floor(disk, folder, 2, offset)
    fail(disk, "pwrite")
    raise_floor(disk, folder, 2, 30)
    heal(disk)

    assert (read_floor(disk, folder, 2), len(caplog.records)) == (20, 1)


@pytest.mark.parametrize(("size_bytes", "floor"), [(None, 0), (5, 12), (6, 0), (7, 0)])
def test_only_a_log_that_has_shrunk_since_a_clean_stop_gets_its_former_end_as_a_floor(disk, size_bytes, floor):
    log = a_log(disk)
    if size_bytes:
        add(log, bytes(size_bytes))

    keep_end_of_short_log(disk, log.folder, RecoveryPoint(2, 10, 12, 6, 0, 0, b""))

    assert read_floor(disk, log.folder, 2) == floor


def test_a_thread_hands_over_the_new_file_or_its_error_which_fails_one_write(disk):
    log = a_log(disk)
    assert log.lacks_file

    log.file_error = OSError("no folder")
    assert not log.lacks_file
    with pytest.raises(OSError, match="no folder"):
        add(log, b"abc")
    assert log.lacks_file

    folders, fd = log.make_file()
    log.adopt_file(folders, fd)
    assert not log.lacks_file

    add(log, b"abc")
    assert (list(disk.open_files), log.folders_to_sync, log.unsynced_unused) == ([fd], folders, 0)
