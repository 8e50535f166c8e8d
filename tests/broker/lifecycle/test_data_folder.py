"""The data folder: its lock, its identity, and the errors when it can't be used."""

import json
import os
import re
import shutil
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from support.processes.broker_process import installed_command
from support.waiting import PATIENCE_S

from walrusmq.broker.data_folder import (
    LOCK_NAME,
    DataFolder,
    DataFolderError,
    FolderFormatError,
    FolderInUse,
    ForeignFolder,
    IdentityMismatch,
    NodeIdentity,
    new_cluster_id,
)
from walrusmq.runtime.disk.files import OsFiles

CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qg"
OTHER_CLUSTER_ID = "AAAAAAAAAAAAAAAAAAAAAA"

HOLD = """
import sys
from walrusmq.broker.data_folder import DataFolder
from walrusmq.runtime.disk.files import OsFiles
DataFolder(sys.argv[1], OsFiles()).open(None, None)
print("held", flush=True)
sys.stdin.read()
"""


class RecordingFiles(OsFiles):
    """The real disk, with its calls recorded. ``fails`` names a call that raises."""

    def __init__(self, fails: str | None = None) -> None:
        self.calls: list[str] = []
        for name in ("open", "pwrite", "fdatasync", "replace", "sync_folder"):
            setattr(self, name, self._recorded(name, getattr(OsFiles, name), fails == name))

    def _recorded(self, name: str, function: Any, fails: bool) -> Any:
        bound = function.__get__(self) if name in ("open", "sync_folder") else function

        def call(*arguments: Any, **keywords: Any) -> Any:
            self.calls.append(name)
            if fails:
                raise OSError(28, "No space left on device")
            return bound(*arguments, **keywords)

        return call


def opened(path: Path, node_id: int | None = None, cluster_id: str | None = None) -> NodeIdentity:
    """Open and close a folder, and return its identity."""
    folder = DataFolder(str(path), OsFiles())
    try:
        return folder.open(node_id, cluster_id)
    finally:
        folder.close()


def test_a_new_folder_is_made_and_belongs_to_node_1_of_a_new_cluster(tmp_path: Path) -> None:
    identity = opened(tmp_path / "a" / "b")
    assert identity.node_id == 1
    assert re.fullmatch(r"[A-Za-z0-9_][A-Za-z0-9_-]{21}", identity.cluster_id)
    assert opened(tmp_path / "a" / "c").cluster_id != identity.cluster_id


def test_a_new_folder_takes_the_ids_that_are_given(tmp_path: Path) -> None:
    assert opened(tmp_path / "data", 7, CLUSTER_ID) == NodeIdentity(7, CLUSTER_ID)


def test_stored_ids_are_used_if_the_given_ones_are_absent_or_equal(tmp_path: Path) -> None:
    opened(tmp_path, 7, CLUSTER_ID)
    assert opened(tmp_path) == NodeIdentity(7, CLUSTER_ID)
    assert opened(tmp_path, 7, CLUSTER_ID) == NodeIdentity(7, CLUSTER_ID)


@pytest.mark.parametrize(
    ("given", "setting", "values"),
    [
        ((8, None), "node.id", ("7", "8")),
        ((None, OTHER_CLUSTER_ID), "cluster.id", (CLUSTER_ID, OTHER_CLUSTER_ID)),
    ],
)
def test_an_id_mismatch_shows_both_values_and_both_fixes(
    tmp_path: Path, given: tuple[int | None, str | None], setting: str, values: tuple[str, str]
) -> None:
    opened(tmp_path, 7, CLUSTER_ID)
    with pytest.raises(IdentityMismatch) as caught:
        opened(tmp_path, *given)
    message = str(caught.value)
    assert all(value in message for value in (*values, setting, str(tmp_path)))
    assert f"leave {setting} out" in message
    assert "another data.dir" in message
    assert opened(tmp_path) == NodeIdentity(7, CLUSTER_ID)


def test_node_json_has_the_node_id_cluster_id_and_format(tmp_path: Path) -> None:
    opened(tmp_path, 7, CLUSTER_ID)
    stored = json.loads((tmp_path / "node.json").read_text())
    assert stored.pop("checksum") == 2943410282, "later releases must compute the same"
    assert stored == {"format_version": 1, "node_id": 7, "cluster_id": CLUSTER_ID, "marks_gaps": True}


def test_node_json_is_synced_before_it_is_renamed(tmp_path: Path) -> None:
    files = RecordingFiles()
    folder = DataFolder(str(tmp_path / "data"), files)
    folder.open(None, None)
    folder.close()
    assert files.calls == ["open", "pwrite", "fdatasync", "replace", "sync_folder", "sync_folder"]
    assert not (tmp_path / "data" / "node.json.new").exists()


@pytest.mark.parametrize("call", ["open", "pwrite", "fdatasync", "replace"])
def test_a_folder_still_opens_after_writing_node_json_failed(tmp_path: Path, call: str) -> None:
    folder = DataFolder(str(tmp_path), RecordingFiles(fails=call))
    with pytest.raises(DataFolderError, match="No space left on device"):
        folder.open(None, CLUSTER_ID)
    assert opened(tmp_path, 3).node_id == 3


@pytest.mark.parametrize("length", range(0, 60, 7))
def test_a_leftover_temporary_node_json_is_overwritten(tmp_path: Path, length: int) -> None:
    (tmp_path / "node.json.new").write_bytes(b"x" * length)
    assert opened(tmp_path, 3, CLUSTER_ID) == NodeIdentity(3, CLUSTER_ID)
    assert opened(tmp_path) == NodeIdentity(3, CLUSTER_ID)


@pytest.mark.parametrize(
    "content", ["", "{", "[]", "7", "{}", '{"format_version": 1}', '{"format_version": 1, "node_id": "1"}', "\xff"]
)
def test_a_damaged_node_json_is_reported(tmp_path: Path, content: str) -> None:
    (tmp_path / "node.json").write_text(content, encoding="latin-1")
    with pytest.raises(FolderFormatError, match=r"node\.json is damaged"):
        opened(tmp_path)


def test_a_newer_format_is_refused_whatever_else_it_holds(tmp_path: Path) -> None:
    (tmp_path / "node.json").write_text('{"format_version": 2, "id": "new"}')
    with pytest.raises(FolderFormatError, match="format 2, written by a newer WalrusMQ"):
        opened(tmp_path)


@pytest.mark.parametrize("name", ["metadata", "topics"])
def test_data_without_node_json_is_not_mistaken_for_a_new_folder(tmp_path: Path, name: str) -> None:
    (tmp_path / name).mkdir()
    with pytest.raises(FolderFormatError, match=r"no node\.json"):
        opened(tmp_path)


@pytest.mark.parametrize("name", ["lost+found", ".snapshot", "lock", "node.json.new"])
def test_a_folder_with_only_system_files_or_leftovers_counts_as_new(tmp_path: Path, name: str) -> None:
    (tmp_path / name).mkdir() if name == "lost+found" else (tmp_path / name).write_text("")
    assert opened(tmp_path).node_id == 1


def test_a_folder_with_unrelated_files_is_rejected_and_left_untouched(tmp_path: Path) -> None:
    (tmp_path / "thesis.txt").write_text("")
    with pytest.raises(ForeignFolder, match=r"isn't empty \(it holds thesis\.txt\).*new or empty folder as data\.dir"):
        opened(tmp_path)
    assert os.listdir(tmp_path) == ["thesis.txt"]


def test_unrelated_files_in_an_existing_data_folder_are_ignored(tmp_path: Path) -> None:
    opened(tmp_path, 7)
    (tmp_path / "notes.txt").write_text("")
    assert opened(tmp_path).node_id == 7


def test_a_second_node_in_the_same_process_is_locked_out(tmp_path: Path) -> None:
    (tmp_path / LOCK_NAME).write_text("1234567890123\n")  # a longer process id than ours
    first, second = DataFolder(str(tmp_path), OsFiles()), DataFolder(str(tmp_path), OsFiles())
    first.open(None, None)
    with pytest.raises(FolderInUse, match="in use by this very process"):
        second.open(None, None)
    first.close()
    second.open(None, None)
    second.close()


def test_a_second_process_is_locked_out_and_told_the_holders_pid(tmp_path: Path) -> None:
    with subprocess.Popen(
        [sys.executable, "-c", HOLD, str(tmp_path)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as holder:
        assert holder.stdout is not None
        assert holder.stdout.readline() == "held\n"
        with pytest.raises(FolderInUse, match=f"{re.escape(str(tmp_path))} is in use by process {holder.pid}:"):
            opened(tmp_path)
        holder.kill()
        holder.wait(30)
    assert opened(tmp_path).node_id == 1


@pytest.mark.posix("it counts descriptors")
def test_closing_releases_every_descriptor_even_after_an_error(tmp_path: Path) -> None:
    opened(tmp_path, 7, CLUSTER_ID)
    before = os.listdir("/dev/fd")
    for _ in range(3):
        with pytest.raises(IdentityMismatch):
            opened(tmp_path, 8)
        opened(tmp_path)
    assert len(os.listdir("/dev/fd")) == len(before)


def test_a_path_that_is_a_file_gives_a_clear_error(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(DataFolderError, match=r"file: it is a file, not a folder \(setting data\.dir"):
        opened(tmp_path / "file")


@pytest.mark.posix("a folder has no mode there")
def test_a_read_only_folder_gives_a_clear_error(tmp_path: Path) -> None:
    command = [*installed_command(), "serve", "--data-dir", str(tmp_path), "--listen", "127.0.0.1:0"]
    if os.geteuid() == 0:
        setpriv = shutil.which("setpriv") or pytest.skip("needs setpriv, because root may write anywhere")
        command = [setpriv, "--bounding-set=-dac_override", "--inh-caps=-dac_override", *command]
    tmp_path.chmod(0o500)

    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S, check=False)

    assert done.returncode == 1
    assert "Permission denied" in done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.posix("it asks pwd for the name")
def test_the_error_for_an_unusable_folder_names_the_user(tmp_path: Path) -> None:
    import pwd

    with pytest.raises(DataFolderError, match=f"user {pwd.getpwuid(os.geteuid()).pw_name} must be able to write"):
        DataFolder(str(tmp_path), RecordingFiles(fails="pwrite")).open(None, None)


def test_a_relative_path_is_made_absolute(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    folder = DataFolder("./data", OsFiles())
    assert folder.path == tmp_path / "data"


def test_cluster_ids_never_look_like_a_flag() -> None:
    assert not any(new_cluster_id().startswith("-") for _ in range(2000))


def test_no_flipped_bit_gives_a_folder_another_identity(tmp_path: Path) -> None:
    folder, path = DataFolder(str(tmp_path), OsFiles()), tmp_path / "node.json"
    identity = folder.open(2, None)
    folder.close()
    intact = path.read_bytes()
    for position, byte in enumerate(intact):
        path.write_bytes(intact[:position] + bytes([byte ^ 1]) + intact[position + 1 :])
        with suppress(FolderFormatError):
            assert folder.open(None, None) == identity
        folder.close()


def test_all_of_an_identity_outlasts_a_restart(tmp_path: Path) -> None:
    identity = NodeIdentity(
        4, CLUSTER_ID, True, True, replaces=(2, 17), given_node_id=2, restored_from="s3://b/c", lost_nodes=(2, 3)
    )
    for is_first in (True, False):
        folder = DataFolder(str(tmp_path), OsFiles())
        found = folder.open(None, None, may_found=False)
        if is_first:
            folder.keep(identity)
        folder.close()

    assert found == identity
