"""Only the runtime knows the system. Windows' rules for files can be tried on Linux."""

import importlib.util
import os
import re
import shutil
import subprocess
import sys
import threading
from pathlib import Path

import pytest
from support.disks.strict_files import UNSAFE_NAME, StrictFiles

from walrusmq.broker.partitions.inspection import logs_in
from walrusmq.cli.connecting.client_properties import read_client_properties
from walrusmq.cli.serve.blocked_loop import what_blocks
from walrusmq.consensus.transport.generated_secret import GeneratedSecret
from walrusmq.kafka_images.settings.given import KafkaSetup
from walrusmq.runtime.disk.disk_health import DiskHealth
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.runtime.system import system
from walrusmq.segments.log.partition_folder import folder_name
from walrusmq.segments.stamps import Stamp, read_stamp, stamp
from walrusmq.testing.nodes.local_broker import LocalBroker

ROOT = Path(__file__).parents[3]
FOLDERS = ("walrusmq", "broker", "consensus", "segments", "metrics", "protocol")
KNOWS_THE_SYSTEM = re.compile(
    r"\b(sys\.platform|os\.name|os\.uname|platform\.system|os\.(pread|pwrite|statvfs|fchmod|gete?uid|O_CLOEXEC))\b"
    r"|^\s*(import|from) (fcntl|pwd|grp|resource|termios|tty|msvcrt|winreg)\b"
)
AWKWARD_TOPICS = ("con", "NUL.txt", "com1", "a.", "a", "A", "...", "x" * 249)


@pytest.mark.posix("on Windows the tests run against the wheel, without the sources")
def test_only_the_runtime_asks_which_system_it_is_on() -> None:
    knowing = {
        path.resolve().relative_to(ROOT.resolve())
        for folder in FOLDERS
        for path in (ROOT / folder).rglob("*.py")
        if any(map(KNOWS_THE_SYSTEM.search, path.read_text().splitlines()))
    }
    assert Path("walrusmq/runtime/system/__init__.py") in knowing
    assert not [path for path in knowing if not path.is_relative_to("walrusmq/runtime/system")]


def test_names_on_the_disk_are_safe_whatever_a_topic_is_called() -> None:
    with LocalBroker() as broker:
        for topic in AWKWARD_TOPICS:
            broker.send(topic, topic.encode())
        broker.restart()
        for topic in AWKWARD_TOPICS:
            assert [record.value for record in broker.records(topic)] == [topic.encode()]
        paths = list(Path(broker._host.folder.name).rglob("*"))
    assert len([path for path in paths if path.match("topics/*/*.log")]) >= len(AWKWARD_TOPICS)
    assert not [path for path in paths if UNSAFE_NAME.fullmatch(path.name) or path.name in AWKWARD_TOPICS]
    assert len({str(path).lower() for path in paths}) == len(paths)


@pytest.mark.parametrize("name", ["con", "Aux.log", "lpt1", "a.", "a ", "a:b", "a?", "TAKEN"])
def test_the_strict_files_refuse_a_name(tmp_path: Path, name: str) -> None:
    files = StrictFiles(OsFiles())
    files.mkdir(f"{tmp_path}/taken")
    files.mkdir(f"{tmp_path}/console")
    for make in (files.mkdir, lambda path: files.open(path, create=True)):
        with pytest.raises(PermissionError, match="Windows refuses"):
            make(f"{tmp_path}/{name}")


@pytest.mark.parametrize("deed", ["replace it", "rename its folder", "use its name again"])
def test_the_strict_files_refuse_a_deed_only_while_a_file_is_open(tmp_path: Path, deed: str) -> None:
    files, folder = StrictFiles(OsFiles()), f"{tmp_path}/folder"
    files.mkdir(folder)
    files.close(files.open(f"{folder}/other", create=True))
    fd = files.open(f"{folder}/file.new", create=True)
    files.replace(f"{folder}/file.new", f"{folder}/file")
    if deed == "use its name again":
        files.unlink(f"{folder}/file")
    do = {
        "replace it": lambda: files.replace(f"{folder}/other", f"{folder}/file"),
        "rename its folder": lambda: files.replace(folder, f"{folder}.aside"),
        "use its name again": lambda: files.close(files.open(f"{folder}/file", create=True)),
    }[deed]
    with pytest.raises(PermissionError, match="Windows refuses"):
        do()
    files.close(fd)
    do()


def test_a_stamp_holds_where_a_rename_changes_the_creation_time(tmp_path: Path) -> None:
    class TimesByName(OsFiles):
        def folder_id(self, path: str, /) -> int:
            return len(path) << 64 | os.stat(path).st_ino % 2**64

    (tmp_path / "a").mkdir()
    stamp(TimesByName(), f"{tmp_path}/a")
    shutil.copytree(tmp_path / "a", tmp_path / "b")
    assert [read_stamp(TimesByName(), f"{tmp_path}/{name}") for name in "ab"] == [Stamp.OWN, Stamp.FOREIGN]


def test_the_companion_files_of_macos_are_no_logs(tmp_path: Path) -> None:
    (folder := tmp_path / folder_name(bytes(16), 0)).mkdir()
    for name in ("1.log", "._1.log"):
        (folder / name).touch()
    assert logs_in(tmp_path) == [folder / "1.log"]


@pytest.mark.parametrize(
    ("path", "warnings"), [(r"C:\kafka\data", 1), (r".\data", 1), (r"C:\\kafka\\data", 0), ("C:/kafka/data", 0)]
)
def test_a_path_that_loses_its_backslashes_gets_a_warning(tmp_path, capsys, path, warnings) -> None:
    (file := tmp_path / "properties").write_text(f"ssl.truststore.location={path}\n")
    setup = KafkaSetup({}, lambda _: True)
    setup.read_file(str(file))
    read_client_properties(str(file))
    assert len(setup.warnings) == capsys.readouterr().err.count("loses its backslashes") == warnings


def test_a_slow_import_is_not_blamed_on_the_data_disk(tmp_path: Path) -> None:
    (file := tmp_path / "slow.py").write_text("said = ask()")
    spec = importlib.util.spec_from_file_location("slow", file)
    disk, module = DiskHealth(OsFiles(), str(tmp_path), (), lambda: 3), importlib.util.module_from_spec(spec)
    module.ask = lambda: what_blocks(disk, threading.get_ident(), 3)
    spec.loader.exec_module(module)
    assert "imports a module" in module.said
    assert str(tmp_path) in module.ask()


def test_the_boot_id_is_the_same_in_another_process() -> None:
    program = "from walrusmq.runtime.system import system; print(system.boot_id())"
    assert subprocess.check_output([sys.executable, "-c", program], text=True).split() == [OsFiles().boot_id()]


def test_a_node_says_so_if_its_file_system_cannot_keep_a_secret(tmp_path, monkeypatch, caplog) -> None:
    GeneratedSecret(str(tmp_path), is_protected=True)
    assert not caplog.text
    monkeypatch.setattr(system, "is_private", lambda _: False)
    GeneratedSecret(str(tmp_path), is_protected=True)
    assert "set cluster.secret" in caplog.text
