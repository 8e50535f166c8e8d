"""Each call to the disk is passed on, shows while it runs, and is remembered if the disk has failed it."""

import errno
from unittest.mock import Mock

import pytest

from walrusmq.runtime.disk.disk_space import EXHAUSTED_BYTES, FULL_BYTES, TIGHT_BYTES, DiskSpace
from walrusmq.runtime.disk.watched_files import Failure, WatchedFiles, record_failed_append, unwatched
from walrusmq.runtime.timing import clocks

FD = 7
CALLS = [
    ("close", (FD,), "close", "file", True),
    ("pread", (FD, 1, 2), "pread", "file", False),
    ("pwrite", (FD, b"x", 2), "pwrite", "file", True),
    ("fdatasync", (FD,), "fdatasync", "file", True),
    ("ftruncate", (FD, 1), "ftruncate", "file", True),
    ("size", (FD,), "fstat", "file", False),
    ("size", (FD + 1,), "fstat", "a file", False),
    ("set_modified_ms", ("path", 1), "utime", "path", True),
    ("replace", ("source", "path"), "rename", "path", True),
    *((method, ("path",), "stat", "path", False) for method in ("size_of", "modified_ms", "exists", "folder_id")),
    *((method, ("path",), "statvfs", "path", False) for method in ("free_bytes", "total_bytes")),
    *((method, ("path",), method, "path", method != "listdir") for method in ("unlink", "listdir")),
    ("mkdir", ("path", 0o700), "mkdir", "path", True),
    ("sync_folder", ("path",), "fsync", "path", True),
    ("remove_tree", ("path",), "unlink", "path", True),
]


@pytest.fixture
def files():
    files = WatchedFiles(Mock(open=Mock(return_value=FD)))
    files.open("file.new")
    return files


@pytest.mark.parametrize(("method", "arguments", "name", "path", "is_write"), CALLS)
def test_a_call_shows_while_it_runs_and_a_sync_is_timed(files, monkeypatch, method, arguments, name, path, is_write):
    def run(*arguments):
        seen.append((arguments, [(call.name, call.path, call.checks) for call in files.under_way.values()]))

    seen = []
    monkeypatch.setattr(clocks, "steady_s", iter([10, 12]).__next__)
    setattr(files.unwatched, method, run)
    getattr(files, method)(*arguments)

    assert seen == [(arguments, [] if method == "remove_tree" else [(name, path, 0)])]
    assert (files.under_way, list(files.failures), list(files.recent_syncs_s)) == ({}, [], [2] * ("sync" in name))


@pytest.mark.parametrize(("method", "arguments", "name", "path", "is_write"), CALLS)
def test_a_failure_is_raised_and_remembered_with_its_path(files, method, arguments, name, path, is_write):
    getattr(files.unwatched, method).side_effect = OSError(errno.EIO, "broken")
    with pytest.raises(OSError, match="broken") as raised:
        getattr(files, method)(*arguments)

    assert (list(files.failures), files.under_way) == ([Failure(name, path, "broken", is_write)], {})
    assert raised.value.filename == (path if method == "pread" else None)


@pytest.mark.parametrize(
    ("code", "create", "is_write"),
    [
        (errno.EIO, False, False),
        (errno.EIO, True, True),
        (errno.EROFS, False, True),
        (errno.ENOENT, True, None),
        (None, True, None),
    ],
)
def test_only_the_disks_own_errors_count(files, code, create, is_write):
    files.unwatched.open.side_effect = OSError(code, "why")
    with pytest.raises(OSError, match="why"):
        files.open("path", **{"create": True} if create else {})

    files.unwatched.open.assert_called_with("path", create=create)
    assert [failure.is_write for failure in files.failures] == [is_write] * (is_write is not None)


def test_an_append_past_the_watch_reports_its_own_failure(files):
    disk = files.unwatched
    for each in (files, disk):
        assert unwatched(each) is disk
        record_failed_append(each, "path", OSError(errno.EIO, "broken"))
    assert list(files.failures) == [Failure("pwrite", "path", "broken", True)]


@pytest.mark.parametrize(
    ("limit_bytes", "total_bytes", "levels"),
    [(EXHAUSTED_BYTES, 0, 4), (FULL_BYTES, 0, 3), (TIGHT_BYTES, 1 << 40, 2), (1 << 30, 20 << 30, 1)],
)
def test_each_level_of_a_disks_space_begins_below_its_limit(limit_bytes, total_bytes, levels):
    def count_levels(space):
        return [space.is_low, space.is_tight, space.is_full, space.is_exhausted].count(True)

    space = DiskSpace(limit_bytes, total_bytes)
    assert (count_levels(space), count_levels(space.after(1))) == (levels - 1, levels)


@pytest.mark.parametrize(("held_bytes", "reserve_bytes"), [(10, 10), (1000, 150)])
def test_repairs_leave_a_share_of_the_disk_or_as_much_as_the_node_holds(held_bytes, reserve_bytes):
    space = DiskSpace(FULL_BYTES + reserve_bytes, 1000)
    assert [space.after(size).has_room_for_repair(held_bytes) for size in (0, 1)] == [True, False]
    assert [str(each).split()[4] for each in (space, space.after(1 << 30))] == ["64", "0"]
