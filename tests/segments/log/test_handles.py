"""The pool limits the number of open files, and pinned files stay open."""

import gc
from pathlib import Path

import pytest
from support.disks.open_files import WatchedFiles

from walrusmq.segments.log.handles import HandlePool, LogFile


@pytest.fixture
def files() -> WatchedFiles:
    return WatchedFiles()


def some_files(pool: HandlePool, folder: Path, count: int) -> list[LogFile]:
    return [LogFile(pool, str(folder / str(number))) for number in range(count)]


def test_open_files_never_exceed_the_limit(files: WatchedFiles, tmp_path: Path) -> None:
    pool = HandlePool(files, 3)
    for file in some_files(pool, tmp_path, 10):
        file.open(create=True)
        assert len(files.open_now) <= 3
    assert len(pool) == 3


def test_a_file_that_is_open_is_not_opened_again(files: WatchedFiles, tmp_path: Path) -> None:
    (file,) = some_files(HandlePool(files, 3), tmp_path, 1)
    assert file.open(create=True) is file.open()
    assert file.handle is file.open()


def test_a_frequently_used_file_is_not_evicted(files: WatchedFiles, tmp_path: Path) -> None:
    pool = HandlePool(files, 4)
    used, *others = some_files(pool, tmp_path, 40)
    handle = used.open(create=True)
    for file in others:
        used.open()
        file.open(create=True)
    assert used.handle is handle


def test_a_pinned_file_stays_open_until_its_last_pin_is_gone(files: WatchedFiles, tmp_path: Path) -> None:
    pool = HandlePool(files, 1)
    first, second = some_files(pool, tmp_path, 2)
    handle = first.open(create=True)
    handle.pin()
    handle.pin()
    second.open(create=True)
    assert first.handle is None
    assert handle.fd in files.open_now
    handle.unpin()
    assert handle.fd in files.open_now
    handle.unpin()
    assert len(files.open_now) == 1


def test_pinned_files_count_even_when_the_pool_has_let_go_of_them(files: WatchedFiles, tmp_path: Path) -> None:
    pool = HandlePool(files, 4)
    pinned = [file.open(create=True) for file in some_files(pool, tmp_path, 2)]
    for handle in pinned:
        handle.pin()
    pool.close()
    others = [LogFile(pool, str(tmp_path / f"other-{number}")) for number in range(10)]
    for file in others:
        file.open(create=True)
        assert len(files.open_now) <= 4
    for handle in pinned:
        handle.unpin()
    for file in others:
        file.open()
    assert len(pool) == 4


def test_unpinned_files_are_evicted_first(files: WatchedFiles, tmp_path: Path) -> None:
    pool = HandlePool(files, 3)
    pinned, *others = some_files(pool, tmp_path, 10)
    handle = pinned.open(create=True)
    handle.pin()
    for file in others:
        file.open(create=True)
    assert pinned.handle is handle


def test_optional_pins_may_use_half_of_the_pool(files: WatchedFiles, tmp_path: Path) -> None:
    first, second, third, _ = some_files(HandlePool(files, 4), tmp_path, 4)
    handles = [file.open(create=True) for file in (first, second)]
    for handle in handles:
        assert third.may_be_pinned
        handle.pin()
    assert not third.may_be_pinned
    handles[0].pin()
    handles[0].unpin()
    assert not third.may_be_pinned, "a file counts once"
    handles[0].unpin()
    assert third.may_be_pinned


def test_a_garbage_collected_pin_does_not_count(files: WatchedFiles, tmp_path: Path) -> None:
    pool = HandlePool(files, 1)
    first, second = some_files(pool, tmp_path, 2)
    first.open(create=True).pin()
    first.close()
    gc.collect()
    assert second.may_be_pinned
    second.open(create=True)
    assert len(pool) == 1


def test_an_unlinked_file_can_be_read_as_long_as_it_is_pinned(files: WatchedFiles, tmp_path: Path) -> None:
    (file,) = some_files(HandlePool(files, 1), tmp_path, 1)
    handle = file.open(create=True)
    files.pwrite(handle.fd, b"still here", 0)
    handle.pin()
    files.unlink(file.path)
    file.close()
    assert files.pread(handle.fd, 100, 0) == b"still here"
    handle.unpin()
    assert not files.open_now


def test_a_file_reopens_after_it_was_closed(files: WatchedFiles, tmp_path: Path) -> None:
    (file,) = some_files(HandlePool(files, 1), tmp_path, 1)
    file.open(create=True)
    file.close()
    assert not files.open_now
    assert file.open().fd in files.open_now


def test_a_closed_pool_leaves_nothing_open(files: WatchedFiles, tmp_path: Path) -> None:
    pool = HandlePool(files, 8)
    for file in some_files(pool, tmp_path, 5):
        file.open(create=True)
    pool.close()
    assert not files.open_now
    assert len(pool) == 0


def test_an_abandoned_pinned_handle_does_not_leak(files: WatchedFiles, tmp_path: Path) -> None:
    (file,) = some_files(HandlePool(files, 1), tmp_path, 1)
    file.open(create=True).pin()
    file.close()
    gc.collect()
    assert not files.open_now


def test_a_file_that_cannot_be_opened_changes_nothing(files: WatchedFiles, tmp_path: Path) -> None:
    pool = HandlePool(files, 1)
    with pytest.raises(FileNotFoundError):
        LogFile(pool, str(tmp_path / "missing")).open()
    assert len(pool) == 0
