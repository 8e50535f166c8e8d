"""Commands discover the local cluster automatically."""

import socket
import subprocess
import sys
from pathlib import Path

import pytest
from support.processes.broker_process import free_address

from walrusmq.broker.settings import Settings
from walrusmq.cli.connecting import local_brokers
from walrusmq.cli.connecting.bootstrap import BOOTSTRAP_VARIABLE
from walrusmq.cli.connecting.local_brokers import find, published
from walrusmq.cli.parsing.commands import Failed

FIND_WHEN_READY = """
import os, sys
from walrusmq.cli import main
from walrusmq.cli.connecting import local_brokers

def find_when_ready(event, arguments):
    if event == "os.rename" and str(arguments[1]).endswith("ready.json"):
        print(local_brokers.find(), flush=True)
        os._exit(0)

sys.addaudithook(find_when_ready)
other_ports = ["--internal-listen", "127.0.0.1:0", "--http-listen", "127.0.0.1:0"]
main(["serve", "--listen", sys.argv[1], *other_ports, "--ready-file", "ready.json"])
"""


@pytest.fixture(autouse=True)
def _alone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Hide the other brokers on this machine."""
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    monkeypatch.setattr(local_brokers, "USUAL", free_address())


def address_of(listening: socket.socket) -> str:
    return f"127.0.0.1:{listening.getsockname()[1]}"


def test_the_default_address_is_used_if_no_broker_runs() -> None:
    assert find() == local_brokers.USUAL


def test_the_nodes_of_the_only_cluster_are_found_while_they_run() -> None:
    with socket.create_server(("127.0.0.1", 0)) as one, socket.create_server(("127.0.0.1", 0)) as two:
        with published(address_of(one), "c"), published(address_of(two), "c"):
            assert set(find().split(",")) == {address_of(one), address_of(two)}
        assert find() == local_brokers.USUAL


def test_the_cluster_that_was_started_in_this_folder_wins(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as one, socket.create_server(("127.0.0.1", 0)) as two:
        monkeypatch.setattr(local_brokers, "USUAL", address_of(one))
        with published(address_of(one), "c"):
            monkeypatch.chdir(tmp_path)
            with published(address_of(two), "d"):
                assert find() == address_of(two)


def test_the_default_address_wins_over_a_cluster_from_another_folder(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as one, socket.create_server(("127.0.0.1", 0)) as usual:
        monkeypatch.setattr(local_brokers, "USUAL", address_of(usual))
        with published(address_of(one), "c"):
            monkeypatch.chdir(tmp_path)
            assert find() == address_of(usual)


def test_several_clusters_require_the_bootstrap_option() -> None:
    with socket.create_server(("127.0.0.1", 0)) as one, socket.create_server(("127.0.0.1", 0)) as two:
        first, second = published(address_of(one), "c"), published(address_of(two), "d")
        with first, second, pytest.raises(Failed) as told:
            find()
    assert "2 clusters are running on this machine: choose one with --bootstrap " in str(told.value)


def test_the_note_of_a_killed_broker_is_ignored_and_removed(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as one:
        killed = published(address_of(one), "c")
        killed.__enter__()
    assert find() == local_brokers.USUAL
    assert not list(tmp_path.glob("walrusmq/*"))


def test_an_unwritable_runtime_folder_is_not_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_RUNTIME_DIR", "/nowhere")
    with published("127.0.0.1:1", "c"):
        assert find() == local_brokers.USUAL


def test_a_broker_ignores_the_bootstrap_variable() -> None:
    assert Settings.load({}, {BOOTSTRAP_VARIABLE: "elsewhere:9092"}).sources == {}


@pytest.mark.medium
def test_a_broker_is_found_as_soon_as_its_ready_file_appears(tmp_path: Path) -> None:
    address = free_address()
    command = [sys.executable, "-c", FIND_WHEN_READY, address]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=60, check=False)
    assert done.stdout.strip() == address, done.stderr
