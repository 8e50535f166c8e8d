"""``walrusmq serve`` as a process: its output, its files and its exit codes."""

import json
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.processes.broker_process import BrokerProcess, installed_command
from support.systems import IS_LINUX
from support.waiting import PATIENCE_S, PROCESS_PATIENCE_S

from walrusmq import __version__
from walrusmq.cli.serve.command import MAX_STOP_S

pytestmark = pytest.mark.slow

#: A fake node whose start or stop misbehaves.
STAND_IN = """
import asyncio, collections, resource, sys, types
from walrusmq.cli import main
from walrusmq.cli.serve import command as serve

Port = collections.namedtuple("Port", "key name address")

class Node:
    node_id, listen_address, http_address, internal_address = 1, ("127.0.0.1", 1), ("127.0.0.1", 2), None
    cluster_id, is_stuck, gateway_address = "c", False, None
    has_unstored_data = False
    addresses, encryption, registry = dict(), types.SimpleNamespace(http=None), types.SimpleNamespace(port=None)
    listener = types.SimpleNamespace(ports=[Port("CLIENT", "listen", listen_address)])
    disk, disconnect_without_lease = types.SimpleNamespace(check_count=0, is_watching=False), None
    image = types.SimpleNamespace(nodes=dict())
    extra_stop_s = 0
    def __init__(self, settings):
        self.has_failed = asyncio.Event()
        self.settings = settings
    async def start(self):
        print("starting", flush=True)
        {start}
    async def drain(self):
        pass
    async def stop(self):
        print("stopping", flush=True)
        {stop}

sys.modules["walrusmq.broker.node"] = types.ModuleType("walrusmq.broker.node")
sys.modules["walrusmq.broker.node"].Node = Node
# a low soft limit, like the default of macOS
resource.setrlimit(resource.RLIMIT_NOFILE, (256, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
serve.MAX_STOP_S = {max_stop_s}
sys.exit(main(["serve", *sys.argv[1:]]))
"""
NEVER_RETURNS = "await asyncio.Event().wait()"


def stand_in(
    *flags: str, start: str = "", stop: str = "", folder: Path | None = None, max_stop_s: float = PATIENCE_S
) -> subprocess.Popen[str]:
    code = STAND_IN.format(start=start, stop=stop, max_stop_s=max_stop_s)
    return subprocess.Popen(
        [sys.executable, "-c", code, *flags], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, cwd=folder
    )


def wait_for_line(process: subprocess.Popen[str], word: str) -> str:
    assert process.stdout is not None
    for line in process.stdout:
        if word in line:
            return line
    raise AssertionError(f"no line with {word!r}")


def end_of(process: subprocess.Popen[str]) -> tuple[int, str]:
    _, errors = process.communicate(timeout=PROCESS_PATIENCE_S)
    return process.returncode, errors


@pytest.fixture
def broker(tmp_path: Path) -> Iterator[BrokerProcess]:
    broker = BrokerProcess(tmp_path, command=installed_command())
    yield broker
    if broker.is_up:
        broker.kill()


def refused(broker: BrokerProcess) -> str:
    """Launch a broker that fails to start, and return its one-line error."""
    broker.launch()
    assert broker.wait_ended() == 1
    assert broker.log_text().count("\n") == 1, broker.log_text()
    assert broker.log_text().startswith("walrusmq serve: ")
    return broker.log_text()


def test_the_ready_line_has_version_address_folder_node_and_overview(broker: BrokerProcess) -> None:
    broker.start()
    broker.page("/readyz")  # the line is printed right after the ready file is written
    assert broker.log_text() == (
        f"walrusmq {__version__} ready on {broker.bootstrap} "
        f"(data in {broker.data}, node 1, overview on http://{broker.http})\n"
    )


def test_it_listens_where_the_ready_file_says(broker: BrokerProcess) -> None:
    broker.start()
    assert set(json.loads((broker.folder / "ready.json").read_text())) == {
        "pid",
        "node_id",
        "listen",
        "internal_listen",
        "http_listen",
        "gateway_listen",
    }
    for address in (broker.bootstrap, broker.http):
        host, port = address.split(":")
        assert int(port) > 0
        socket.create_connection((host, int(port)), PROCESS_PATIENCE_S).close()


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT, signal.SIGHUP])
def test_a_signal_stops_it_cleanly_and_removes_the_ready_file(broker: BrokerProcess, number: signal.Signals) -> None:
    broker.start()
    os.kill(broker.pid, number)
    assert broker.wait_ended() == 0
    assert not (broker.folder / "ready.json").exists()
    assert [line.split("message=")[1] for line in broker.log_text().splitlines()[1:]] == ["stopping", "stopped"]


def test_a_stale_ready_file_is_removed_even_if_the_start_fails(broker: BrokerProcess) -> None:
    broker.start()
    broker.kill()
    assert (broker.folder / "ready.json").exists()
    with socket.create_server(("127.0.0.1", 0)) as holder:
        other = BrokerProcess(broker.folder, {"listen": f"127.0.0.1:{holder.getsockname()[1]}"})
        other.launch()
        assert other.wait_ended() == 1
    assert not (broker.folder / "ready.json").exists()


@pytest.mark.parametrize("name", ["listen", "http.listen", "internal.listen"])
def test_the_error_for_a_port_in_use_names_the_process(tmp_path: Path, name: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as holder:
        address = f"127.0.0.1:{holder.getsockname()[1]}"
        told = refused(BrokerProcess(tmp_path, {name: address}))
    assert f"can't listen on {address} (setting {name}): the port is in use" in told
    if IS_LINUX:
        assert f"by process {os.getpid()} (" in told


def test_the_error_for_a_locked_data_folder_names_the_process(broker: BrokerProcess, tmp_path: Path) -> None:
    broker.start()
    told = refused(BrokerProcess(tmp_path / "second", {"data.dir": str(broker.data)}))
    assert f"{broker.data} is in use by process {broker.pid}" in told


def test_a_data_folder_that_cannot_be_created_gives_a_clear_error(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    assert "Not a directory" in refused(BrokerProcess(tmp_path, {"data.dir": str(tmp_path / "file" / "data")}))


def test_the_node_stops_if_the_ready_file_cannot_be_written(tmp_path: Path) -> None:
    (tmp_path / "run").mkdir()
    process = stand_in("--ready-file", "run/ready.json", start="import os; os.rmdir('run')", folder=tmp_path)
    wait_for_line(process, "stopping")
    code, errors = end_of(process)
    assert code == 1
    assert errors.startswith(f"walrusmq serve: can't write the ready file {tmp_path}/run/ready.json")


def test_a_missing_folder_for_the_ready_file_is_reported_before_the_start(tmp_path: Path) -> None:
    process = stand_in("--ready-file", str(tmp_path / "none" / "ready.json"))
    out, errors = process.communicate(timeout=PROCESS_PATIENCE_S)
    assert (process.returncode, out) == (1, "")
    assert errors == (
        f"walrusmq serve: can't write the ready file {tmp_path}/none/ready.json (setting ready.file): "
        f"there is no folder {tmp_path}/none\n"
    )


def test_a_relative_data_folder_is_shown_as_an_absolute_path(tmp_path: Path) -> None:
    process = stand_in(folder=tmp_path)
    assert f"(data in {tmp_path}/walrus-data, " in wait_for_line(process, "ready on")
    process.send_signal(signal.SIGTERM)
    assert end_of(process)[0] == 0


def test_a_signal_during_the_start_ends_it_with_code_0() -> None:
    process = stand_in(start=NEVER_RETURNS)
    wait_for_line(process, "starting")
    process.send_signal(signal.SIGTERM)
    assert end_of(process) == (0, "")


def test_a_signal_that_a_wrapper_sends_twice_does_not_cut_the_stop_short() -> None:
    patient = "sys.modules['walrusmq.cli.processes.signals'].ECHO_S = 3600"
    echo = "serve.stop_this_process(); await asyncio.sleep(0.5)"
    process = stand_in(start=patient, stop=echo)
    wait_for_line(process, "ready on")
    process.send_signal(signal.SIGTERM)
    assert end_of(process)[0] == 0


@pytest.mark.parametrize(("number", "pause_s"), [(signal.SIGINT, 0), (signal.SIGTERM, 1.1)])
def test_a_second_signal_ends_it_at_once(number: int, pause_s: float) -> None:
    process = stand_in(stop=NEVER_RETURNS)
    wait_for_line(process, "ready on")
    process.send_signal(signal.SIGTERM)
    wait_for_line(process, "stopping")
    time.sleep(pause_s)
    process.send_signal(number)
    code, said = end_of(process)
    assert code == 128 + number, "at the stop's own time limit, the code would be 1"
    assert "a second signal has ended the stop" in said


def test_the_process_exits_even_if_the_stop_blocks_the_event_loop() -> None:
    process = stand_in(stop="import time; time.sleep(60)", max_stop_s=MAX_STOP_S)
    wait_for_line(process, "ready on")
    process.send_signal(signal.SIGTERM)
    code, said = end_of(process)
    assert code == 1
    assert "the stop has used up its 3 s" in said


def test_timeouts_still_work_during_the_stop() -> None:
    stop = "\n".join(
        (
            "try:",
            "            async with asyncio.timeout(0.01): await asyncio.Event().wait()",
            "        except TimeoutError: print('timed out', flush=True)",
        )
    )
    process = stand_in(stop=stop)
    wait_for_line(process, "ready on")
    process.send_signal(signal.SIGTERM)
    wait_for_line(process, "timed out")
    assert end_of(process)[0] == 0


@pytest.mark.parametrize(
    ("start", "told"),
    [
        ("raise ValueError('the metadata is damaged')", "walrusmq serve: can't start: the metadata is damaged\n"),
        ("raise OSError(5, 'Input/output error')", "walrusmq serve: can't start: [Errno 5] Input/output error\n"),
    ],
)
def test_any_startup_error_is_one_line(start: str, told: str) -> None:
    flags = ("--listen", "0", "--http-listen", "0")
    assert end_of(stand_in(*flags, start=start)) == (1, told)


def test_the_debug_level_also_shows_where_a_start_failed() -> None:
    code, errors = end_of(stand_in("--log-level", "debug", "--listen", "0", start="raise ValueError('odd')"))
    assert code == 1
    assert "traceback=" in errors


def test_a_failed_stop_is_reported_with_exit_code_1() -> None:
    process = stand_in(stop="raise OSError(5, 'Input/output error')")
    wait_for_line(process, "ready on")
    process.send_signal(signal.SIGTERM)
    code, errors = end_of(process)
    assert code == 1
    assert "the shutdown failed" in errors
    assert "Input/output error" in errors


def test_the_open_file_limit_is_raised() -> None:
    show = "print('limits', *resource.getrlimit(resource.RLIMIT_NOFILE), flush=True)"
    process = stand_in(start=show)
    soft_limit, hard_limit = wait_for_line(process, "limits").split()[1:]
    process.kill()
    process.wait(PROCESS_PATIENCE_S)
    assert soft_limit == hard_limit or int(soft_limit) >= 10_240
