"""``walrusmq dev`` as a process: one command starts a cluster, which survives a restart.

The demo's tests are here too. They take the same ports, and the tests of one file never run at the same time.
"""

import contextlib
import json
import os
import pty
import re
import shlex
import signal
import socket
import subprocess
import sys
import termios
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka.admin import AdminClient, NewTopic
from support import waiting
from support.clients.confluent import produce
from support.clients.samples import Sample
from support.nodes.embedded import running_node
from support.processes.broker_process import free_port
from support.processes.pages import snippets
from support.seeds import soak_only
from support.waiting import PROCESS_PATIENCE_S, eventually

from walrusmq.cli import main
from walrusmq.cli.dev import command as dev_command
from walrusmq.cli.dev.demo.traffic import Traffic
from walrusmq.cli.dev.node_process import DevNode, NodeEnded
from walrusmq.cli.dev.stored_addresses import FIRST_PORT, DevAddresses, choose_ports
from walrusmq.cli.parsing.commands import Failed

DEV = [sys.executable, "-m", "walrusmq", "dev"]

pytestmark = pytest.mark.timeout(300)


@contextmanager
def dev(folder: Path, *words: str) -> Iterator[tuple[subprocess.Popen[str], list[dict[str, Any]]]]:
    """The running command, and what its ready file says."""
    ready_file = folder / "ready.json"
    command = [*DEV, "--data-dir", str(folder / "cluster"), "--ready-file", str(ready_file), *words]
    process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    try:
        until = time.monotonic() + 3 * PROCESS_PATIENCE_S  # its nodes start one after the other
        while not ready_file.exists():
            assert process.poll() is None, process.communicate()[0]
            assert time.monotonic() < until
            time.sleep(0.02)
        yield process, json.loads(ready_file.read_text())
    finally:
        if process.poll() is None:
            process.send_signal(signal.SIGINT)
        process.wait(PROCESS_PATIENCE_S)


def until_brokers(admin: AdminClient, node_ids: list[int]) -> None:
    """Wait until the metadata lists exactly these nodes."""
    until = time.monotonic() + PROCESS_PATIENCE_S
    while sorted(admin.list_topics(timeout=10).brokers) != node_ids:
        assert time.monotonic() < until
        time.sleep(0.1)


@pytest.mark.slow
def test_three_nodes_serve_stop_cleanly_and_restart(tmp_path: Path) -> None:
    with dev(tmp_path) as (process, facts):
        assert [each["node_id"] for each in facts] == [1, 2, 3]
        admin = AdminClient({"bootstrap.servers": facts[1]["listen"]})
        assert sorted(admin.list_topics(timeout=10).brokers) == [1, 2, 3]
        admin.create_topics([NewTopic("t", 3, 1)])["t"].result(20)
        process.send_signal(signal.SIGTERM)
        said = process.communicate(timeout=PROCESS_PATIENCE_S)[0]
        assert process.returncode == 0
        assert f"bootstrap.servers={','.join(each['listen'] for each in facts)}" in said
        assert max(len(line) for line in said.splitlines() if "127.0.0.1" in line) <= 80
        assert not (tmp_path / "ready.json").exists()
        assert all(not Path(f"/proc/{each['pid']}").exists() for each in facts)
    with dev(tmp_path) as (_, again):
        assert [each["listen"] for each in again] == [each["listen"] for each in facts]
        known = AdminClient({"bootstrap.servers": again[2]["listen"]}).list_topics(timeout=10).topics["t"]
        assert sorted(partition.leader for partition in known.partitions.values()) == [1, 2, 3]


@pytest.mark.slow
def test_a_single_node_accepts_topics_with_the_copies_of_production(tmp_path: Path) -> None:
    with dev(tmp_path, "--nodes", "1", "--port", str(free_port())) as (_, (node,)):
        admin = AdminClient({"bootstrap.servers": node["listen"]})
        admin.create_topics([NewTopic("orders", 1, 3, config={"min.insync.replicas": "2"})])["orders"].result()
        assert produce(node["listen"], "orders", [Sample(None, b"42", ())]) == [0]


@pytest.mark.medium
def test_starting_a_running_cluster_again_is_an_error(tmp_path: Path) -> None:
    with dev(tmp_path, "--nodes", "1"):
        command = [*DEV, "--data-dir", str(tmp_path / "cluster")]
        second = subprocess.run(command, capture_output=True, text=True, timeout=PROCESS_PATIENCE_S, check=False)
    assert second.returncode == 1
    assert second.stderr == (
        f"walrusmq dev: the cluster in {tmp_path / 'cluster'} is already running; --data-dir starts another\n"
    )


@pytest.mark.medium
def test_the_command_fails_with_the_cause_when_its_only_node_dies(tmp_path: Path) -> None:
    with dev(tmp_path, "--nodes", "1") as (process, facts):
        subprocess.run(["kill", "-KILL", str(facts[0]["pid"])], check=True)
        said = process.communicate(timeout=PROCESS_PATIENCE_S)[0]
        assert process.returncode == 1
        assert "walrusmq dev: node 1 was killed by SIGKILL" in said
        assert "Traceback" not in said


@pytest.mark.soak
@pytest.mark.slow
@pytest.mark.parametrize("is_noticed", [*soak_only(True), False], ids=["while it runs", "at the next start"])
def test_a_removed_node_is_replaced_at_a_later_start(tmp_path: Path, is_noticed: bool) -> None:
    with dev(tmp_path) as (process, facts):
        words = ["node", "remove", "3", "--bootstrap", facts[0]["listen"]]
        done = subprocess.run(
            [sys.executable, "-m", "walrusmq", *words], capture_output=True, text=True, timeout=60, check=False
        )
        assert (done.returncode, done.stderr) == (0, "")
        until = time.monotonic() + PROCESS_PATIENCE_S
        while is_noticed and len(json.loads((tmp_path / "ready.json").read_text())) == 3:
            assert time.monotonic() < until
            time.sleep(0.02)
        process.send_signal(signal.SIGHUP)  # as when the terminal is closed
        said = process.communicate(timeout=PROCESS_PATIENCE_S)[0]
        assert process.returncode == 0
        assert not is_noticed or "node 3 was removed from the cluster; the others keep running\n" in said
    with dev(tmp_path) as (_, again):
        assert {each["node_id"] for each in again} - {4} == {1, 2}
    with dev(tmp_path) as (_, again):
        assert [each["node_id"] for each in again] == [1, 2, 4]
        until_brokers(AdminClient({"bootstrap.servers": again[2]["listen"]}), [1, 2, 4])


@pytest.mark.slow
def test_the_cluster_survives_a_killed_node_which_can_be_restarted(tmp_path: Path) -> None:
    with dev(tmp_path) as (process, facts):
        os.kill(facts[0]["pid"], signal.SIGKILL)
        assert process.stdout is not None
        lines = iter(process.stdout)
        told = next(line for line in lines if "was killed by" in line)
        assert told.startswith("node 1 was killed by SIGKILL; the others keep running. Start it again: walrusmq serve ")
        assert not (tmp_path / "ready.json").exists(), "it only exists while all nodes are up"
        admin = AdminClient({"bootstrap.servers": facts[1]["listen"]})
        until_brokers(admin, [2, 3])  # or the client would keep asking the killed controller
        admin.create_topics([NewTopic("t", 1, 1)])["t"].result(20)
        words = shlex.split(told.partition("Start it again: walrusmq ")[2])
        again = subprocess.Popen([sys.executable, "-m", "walrusmq", *words])
        try:
            until_brokers(admin, [1, 2, 3])
            process.send_signal(signal.SIGINT)
            assert process.wait(PROCESS_PATIENCE_S) == 0
            assert again.wait(PROCESS_PATIENCE_S) == 0, "it stops with the others"
        finally:
            again.kill()
            again.wait()
    late = subprocess.run(again.args, capture_output=True, text=True, timeout=PROCESS_PATIENCE_S, check=False)
    assert (late.returncode, "isn't running: `walrusmq dev` starts all" in late.stderr) == (1, True)


@pytest.mark.parametrize("content", ["", "[]", '{"1": {"listen": 5}}', "[" * 100_000], ids=range(4))
def test_a_damaged_list_of_addresses_is_reported(tmp_path: Path, content: str) -> None:
    (tmp_path / "addresses.json").write_text(content)
    with pytest.raises(Failed, match=r"addresses\.json is damaged"):
        DevAddresses(tmp_path)


def test_new_nodes_get_ports_a_hundred_apart_and_skip_those_in_use() -> None:
    first = free_port()
    chosen = choose_ports(first, {first + 101})
    assert next(chosen)["listen"] == f"127.0.0.1:{first}"
    assert next(chosen) == {
        "listen": f"127.0.0.1:{first + 200}",
        "internal_listen": f"127.0.0.1:{first + 201}",
        "http_listen": f"127.0.0.1:{first + 202}",
    }
    with socket.socket() as holder:
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # closed connections may linger on the port
        with contextlib.suppress(OSError):  # already in use, which works too
            holder.bind(("127.0.0.1", FIRST_PORT + 1))
            holder.listen()
        assert next(choose_ports(None, set()))["listen"] != f"127.0.0.1:{FIRST_PORT}"


@pytest.mark.slow
def test_a_new_node_whose_port_was_taken_meanwhile_moves_on_unless_the_user_chose_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    anywhere = dict.fromkeys(("listen", "internal_listen", "http_listen"), "127.0.0.1:0")
    monkeypatch.setattr(dev_command, "choose_ports", lambda *_: iter([anywhere]))
    with socket.create_server(("127.0.0.1", 0)) as holder:
        port = holder.getsockname()[1]
        node = DevNode(tmp_path / "node-1", 1, anywhere | {"http_listen": f"127.0.0.1:{port}"})
        try:
            with pytest.raises(NodeEnded, match=r"in use.*; choose other ports with --port$"):
                dev_command._start([node], DevAddresses(tmp_path), port)
            (details,) = dev_command._start([node], DevAddresses(tmp_path), None)
        finally:
            node.ask_to_stop()
            node.wait_stopped()
    assert DevAddresses(tmp_path).present[1]["http_listen"] == details["http_listen"] != f"127.0.0.1:{port}"


@pytest.mark.parametrize("count", ["0", "10", "x"])
def test_an_invalid_node_count_is_a_usage_error(count: str) -> None:
    done = subprocess.run(
        [*DEV, "--nodes", count], capture_output=True, text=True, timeout=PROCESS_PATIENCE_S, check=False
    )
    assert done.returncode == 2
    assert "invalid value for '--nodes'" in done.stderr


@pytest.mark.slow
async def test_the_nodes_shut_down_when_the_command_is_killed(tmp_path: Path) -> None:
    with dev(tmp_path, "--nodes", "1", "--json") as (process, facts):
        assert process.stdout is not None
        assert json.loads(process.stdout.readline()) == facts
        process.kill()
        log = tmp_path / "cluster" / "node-1" / "node.log"
        await waiting.until(lambda: "message=stopping" in log.read_text())


#: Makes its input its controlling terminal, as a shell would.
ON_A_TERMINAL = "import os, sys, walrusmq.cli as cli; os.close(os.open(os.ttyname(0), os.O_RDWR)); sys.exit(cli.main())"


class Demo:
    def __init__(self, process: subprocess.Popen[bytes], folder: Path) -> None:
        self.process = process
        self.folder = folder

    @property
    def said(self) -> str:
        return (self.folder / "output").read_text()

    @property
    def pids(self) -> list[int]:
        return [int(pid) for pid in re.findall(r"\(pid (\d+)", self.said)]

    def until(self, pattern: str) -> re.Match[str]:
        with contextlib.suppress(AssertionError, TimeoutError):
            eventually(lambda: re.search(pattern, self.said) or self.process.poll() is not None, 3 * PROCESS_PATIENCE_S)
        found = re.search(pattern, self.said)
        assert found, self.said
        return found

    def assert_nothing_is_left(self) -> None:
        assert self.process.wait(2 * PROCESS_PATIENCE_S) == 0, self.said
        assert self.said.endswith("none missing. Removing the cluster\n")
        assert not [pid for pid in self.pids if Path(f"/proc/{pid}").exists()]
        assert [each for each in self.folder.rglob("*") if each.is_file()] == [self.folder / "output"]


@contextlib.contextmanager
def running_demo(folder: Path, stdin: Any, *program: str) -> Iterator[Demo]:
    with (folder / "output").open("wb") as output:
        process = subprocess.Popen(
            [sys.executable, *program, "dev", "--demo", "--ready-file", "ready.json"],
            cwd=folder,
            env={**os.environ, "TMPDIR": str(folder), "XDG_RUNTIME_DIR": ""},
            stdin=stdin,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
    try:
        yield Demo(process, folder)
    finally:
        process.kill()
        process.wait()


def shapes(text: str) -> set[str]:
    return {re.sub(r"\d[\d,]*", "N", line) for line in text.splitlines() if not line.startswith("$")}


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_in_the_demo_a_key_kills_a_node_and_brings_it_back_as_the_readme_shows(tmp_path: Path) -> None:
    keyboard, terminal = pty.openpty()
    usual_mode = termios.tcgetattr(terminal)
    with open(keyboard, "wb", 0) as keys, open(terminal), running_demo(tmp_path, terminal, "-c", ON_A_TERMINAL) as demo:
        leader = demo.until(r"opens on node (\d), after node")[1]
        # By the time of the key, that node may lead nothing. Then it gets another chance.
        for attempt in range(1, 10):
            keys.write(leader.encode())
            demo.until(rf"(?s)(killed node.*){{{attempt}}}")
            assert not (tmp_path / "ready.json").exists()
            demo.until(rf"(?s)(killed node.*){{{attempt}}}opens on node")
            keys.write(leader.encode())
            demo.until(rf"(?s)(has 3 copies again.*none missing.*){{{attempt}}}")
            if "takes over" in demo.said:
                break
        assert demo.pids[-1] in [each["pid"] for each in json.loads((tmp_path / "ready.json").read_text())]
        keys.write(b"\x03")
        demo.assert_nothing_is_left()
        assert termios.tcgetattr(terminal) == usual_mode
    (shown,) = (each for each in snippets("README.md", "console") if "--demo" in each)
    assert shapes(shown) <= shapes(demo.said)


@pytest.mark.soak
@pytest.mark.timeout(400)
def test_without_a_terminal_the_demo_restarts_a_killed_node_and_stops_without_a_majority(tmp_path: Path) -> None:
    with running_demo(tmp_path, subprocess.PIPE, "-m", "walrusmq") as demo:
        demo.until("after node")
        os.kill(demo.pids[0], signal.SIGKILL)
        demo.until("(?s)node 1 was killed by SIGKILL.*node 1 is back.*repaired")
        assert demo.process.stdin is not None
        with demo.process.stdin as lines:
            lines.write(b"not 1\n2\n3\n")
        demo.until("no majority is left")
        assert "killed node 1" not in demo.said
        demo.process.terminate()
        demo.assert_nothing_is_left()


async def test_the_demo_says_so_if_its_topic_was_deleted(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node:
        traffic = Traffic(node.bootstrap_servers)
        await traffic.producer.start()
        with pytest.raises(Failed, match="orders, which was deleted"):
            await traffic.produce(1)
        with pytest.raises(IndexError):  # for the records that nobody has waited for
            await traffic.producer.close()


@pytest.mark.parametrize("words", ["--nodes 2", "--data-dir mine"])
def test_options_that_do_not_fit_the_demo_are_refused(words: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["dev", "--demo", *words.split()]) == 2
    assert capsys.readouterr().err.startswith("walrusmq dev: --demo ")
