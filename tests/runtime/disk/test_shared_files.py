"""On Windows, a file is refused while another process reads, renames or removes it. Other systems imitate that here."""

import builtins
import errno
import io
import os
import re
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from walrusmq.certificates import _Issuer
from walrusmq.cli.connecting import local_brokers
from walrusmq.cli.dev.node_process import DevNode
from walrusmq.cli.serve.ready_file import JsonFile
from walrusmq.consensus.transport import generated_secret
from walrusmq.runtime.disk import shared_files
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.runtime.disk.whole_files import write_whole
from walrusmq.runtime.system import system
from walrusmq.runtime.text.saved_text import read_text
from walrusmq.runtime.tls import credential_files

ROOT = Path(__file__).parents[3]
FOLDERS = ("walrusmq", "broker", "consensus", "segments", "metrics", "protocol")
RENAMES_OR_REMOVES = re.compile(r"\bos\.(replace|rename|unlink|remove)\b|\.(rename\(|unlink\((\)|missing_ok))")
SECRET = "ab" * 32


class OtherProcess:
    """Has one file to itself until we have paused `pauses_left` times."""

    def __init__(self, monkeypatch):
        self._patch = monkeypatch
        self._path = self._handle = None
        self.pauses_left = 0
        monkeypatch.setattr(shared_files, "time", SimpleNamespace(sleep=self._pause))

    def take(self, path, pauses=3):
        self._path, self.pauses_left = str(path), pauses
        if sys.platform == "win32":
            import _winapi

            self._handle = _winapi.CreateFile(self._path, _winapi.GENERIC_READ, 0, 0, _winapi.OPEN_EXISTING, 0, 0)
            return
        self._patch.setattr(system, "has_exclusive_files", True)
        for module, name in ((builtins, "open"), (io, "open"), (os, "open"), (os, "replace"), (os, "unlink")):
            self._patch.setattr(module, name, self._refusing(getattr(module, name)))

    def release(self):
        if self._handle is not None:
            sys.modules["_winapi"].CloseHandle(self._handle)
        self._path = self._handle = None

    def _refusing(self, call):
        def refusing(*arguments, **named):
            if self._path in map(str, arguments):
                raise PermissionError(errno.EACCES, "in use by another process", self._path)
            return call(*arguments, **named)

        return refusing

    def _pause(self, _):
        self.pauses_left -= 1
        if not self.pauses_left:
            self.release()


@pytest.fixture
def other(monkeypatch):
    process = OtherProcess(monkeypatch)
    yield process
    process.release()


@pytest.mark.parametrize(
    ("name", "content", "read", "expected"),
    [
        ("ready.json", '{"pid": 7}', lambda path: DevNode(path.parent, 1, {}).readiness(), {"pid": 7}),
        ("settings", "a=1\n", read_text, "a=1\n"),
        ("node.pem", "pem", lambda path: credential_files.read_file("setting", str(path)), b"pem"),
        ("cluster.secret", f"{SECRET}\n", lambda path: generated_secret._read(str(path), None), SECRET),
    ],
    ids=["ready file", "user's file", "certificate", "secret"],
)
def test_a_reader_waits_for_a_rename(tmp_path, other, name, content, read, expected):
    path = tmp_path / name
    path.write_bytes(content.encode())
    path.chmod(0o600)
    other.take(path)
    assert read(path) == expected
    assert other.pauses_left == 0


@pytest.mark.parametrize(
    "write",
    [
        lambda path: JsonFile(str(path)).write("new"),
        lambda path: write_whole(OsFiles(), str(path), b"new"),
        lambda path: _Issuer._write(SimpleNamespace(written=[]), path, b"new", 0o600),
        lambda path: generated_secret.GeneratedSecret._store(SimpleNamespace(_folder=path.parent), path.name, b"new"),
    ],
    ids=["ready file", "node's file", "certificate", "secret"],
)
def test_a_writer_waits_for_a_reader(tmp_path, other, write):
    path = tmp_path / "file"
    path.write_text("old")
    other.take(path)
    write(path)
    assert other.pauses_left == 0
    assert "new" in path.read_text()


@pytest.mark.parametrize(
    "remove",
    [
        JsonFile.remove,
        JsonFile.prepare,
        lambda file: OsFiles().unlink(str(file.path)),
        lambda file: OsFiles().remove_tree(str(file.path.parent)),
    ],
    ids=["at the stop", "at the start", "node's file", "node's folder"],
)
def test_a_removal_waits_for_a_reader(tmp_path, other, remove):
    file = JsonFile(str(tmp_path / "ready.json"))
    file.write({})
    other.take(file.path)
    remove(file)
    assert other.pauses_left == 0
    assert not file.path.exists()


def test_a_command_finds_a_broker_whose_note_is_being_renamed(tmp_path, other, monkeypatch):
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    monkeypatch.setattr(local_brokers, "_listens", lambda address: True)
    with local_brokers.published("127.0.0.1:7", "cluster"):
        other.take(tmp_path / "walrusmq" / "7.json")
        assert local_brokers.find() == "127.0.0.1:7"


def test_a_refusal_that_lasts_is_raised(tmp_path, other):
    path = tmp_path / "file"
    path.touch()
    other.take(path, pauses=shared_files.MAX_PAUSES + 1)
    with pytest.raises(PermissionError):
        read_text(path)
    assert other.pauses_left == 1


def test_a_folder_is_refused_at_once(tmp_path, other):
    with pytest.raises((PermissionError, IsADirectoryError)):
        read_text(tmp_path)
    assert other.pauses_left == 0


@pytest.mark.posix("Windows doesn't say whether a refusal will last")
def test_elsewhere_a_refusal_is_raised_at_once(tmp_path, other, monkeypatch):
    other.take(tmp_path / "file")
    monkeypatch.setattr(system, "has_exclusive_files", False)
    with pytest.raises(PermissionError):
        read_text(tmp_path / "file")
    assert other.pauses_left == 3


@pytest.mark.posix("on Windows the tests run against the wheel, without the sources")
def test_nothing_else_renames_or_removes_a_file():
    found = {
        path.resolve().relative_to(ROOT.resolve()).as_posix()
        for folder in FOLDERS
        for path in (ROOT / folder).rglob("*.py")
        if RENAMES_OR_REMOVES.search(path.read_text())
    }
    assert found == {"walrusmq/runtime/disk/shared_files.py"}
