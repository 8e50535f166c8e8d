"""The real disk, call by call."""

import errno
import fcntl
import os
import runpy
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import Mock

import pytest

import walrusmq.runtime.disk.files
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.runtime.system import system
from walrusmq.runtime.system.macos import MacOS

files = OsFiles()


def test_a_file_is_only_created_on_request(tmp_path: Path) -> None:
    path = str(tmp_path / "a")
    with pytest.raises(FileNotFoundError):
        files.open(path)
    fd = files.open(path, create=True)
    files.close(fd)
    assert files.exists(path)


def test_positional_writes_and_reads_round_trip(tmp_path: Path) -> None:
    fd = files.open(str(tmp_path / "a"), create=True)
    assert files.pwrite(fd, memoryview(b"walrus"), 10) == 6
    assert files.pread(fd, 100, 10) == b"walrus"
    assert files.pread(fd, 100, 16) == b""
    assert files.size(fd) == 16
    files.fdatasync(fd)
    files.ftruncate(fd, 12)
    assert files.pread(fd, 100, 10) == b"wa"
    files.close(fd)


def test_sizes_are_looked_up_by_path(tmp_path: Path) -> None:
    (tmp_path / "a").write_bytes(b"12345")
    assert files.size_of(str(tmp_path / "a")) == 5
    assert files.size_of(str(tmp_path / "b")) is None


def test_a_rename_replaces_the_target(tmp_path: Path) -> None:
    (tmp_path / "a").write_bytes(b"new")
    (tmp_path / "b").write_bytes(b"old")
    files.replace(str(tmp_path / "a"), str(tmp_path / "b"))
    files.sync_folder(str(tmp_path))
    assert files.listdir(str(tmp_path)) == ["b"]
    assert (tmp_path / "b").read_bytes() == b"new"


def test_mkdir_accepts_an_existing_folder(tmp_path: Path) -> None:
    files.mkdir(str(tmp_path / "f"))
    files.mkdir(str(tmp_path / "f"))
    (tmp_path / "file").touch()
    with pytest.raises(FileExistsError):
        files.mkdir(str(tmp_path / "file"))


def test_removing_a_tree_does_not_follow_symlinks(tmp_path: Path) -> None:
    kept = tmp_path / "kept"
    kept.mkdir()
    (kept / "precious").touch()
    tree = tmp_path / "tree"
    (tree / "inner").mkdir(parents=True)
    (tree / "inner" / "file").touch()
    os.symlink(kept, tree / "link")
    files.remove_tree(str(tree))
    files.remove_tree(str(tree))
    assert not tree.exists()
    assert (kept / "precious").exists()


def test_free_space_is_reported(tmp_path: Path) -> None:
    assert files.free_bytes(str(tmp_path)) > 0


def test_descriptors_are_not_inherited(tmp_path: Path) -> None:
    fd = files.open(str(tmp_path / "a"), create=True)
    assert not os.get_inheritable(fd)
    files.close(fd)


def test_on_macos_files_and_folders_are_synced_past_the_drives_cache(tmp_path, monkeypatch):
    commands = []
    monkeypatch.setattr(fcntl, "fcntl", lambda fd, command: commands.append(command))
    monkeypatch.setattr("walrusmq.runtime.system.system", MacOS())
    on_macos = runpy.run_path(walrusmq.runtime.disk.files.__file__)["OsFiles"]()
    fd = on_macos.open(str(tmp_path / "a"), create=True)
    on_macos.fdatasync(fd)
    on_macos.close(fd)
    on_macos.sync_folder(str(tmp_path))
    assert commands == [51, 51]


def test_on_macos_a_batch_flushes_the_drive_once_and_last_but_delays_no_other_thread(tmp_path, monkeypatch):
    calls, macos = [], MacOS()
    monkeypatch.setattr(fcntl, "fcntl", lambda *_: calls.append("flush"))
    monkeypatch.setattr(os, "fsync", lambda _: calls.append("fsync"))
    with macos.sync_batch(), (tmp_path / "a").open("w") as file, ThreadPoolExecutor() as other:
        other.submit(macos.sync, file.fileno()).result()
        macos.sync(file.fileno())
        macos.sync(file.fileno())
    assert calls == ["flush", "fsync", "fsync", "flush"]


def test_a_folder_needs_no_sync_where_there_is_none_but_a_failed_one_is_raised(tmp_path, monkeypatch):
    monkeypatch.setattr(system, "can_open_folders", True)
    monkeypatch.setattr(system, "sync", Mock(side_effect=[OSError(errno.EINVAL, "none"), OSError(errno.EIO, "failed")]))
    files.sync_folder(str(tmp_path))
    with pytest.raises(OSError, match="failed"):
        files.sync_folder(str(tmp_path))
