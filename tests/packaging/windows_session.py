"""A session with the command line on Windows. `.ci/windows` runs it. tests/cli/ covers the same on POSIX."""

import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path
from urllib.request import ProxyHandler, Request, build_opener

import pytest

from walrusmq.runtime.disk import shared_files

WALRUSMQ = (sys.executable, "-m", "walrusmq")
LIMIT_S = 120
#: Joins the console of a process, and presses Ctrl-C there.
CTRL_C = """
import ctypes, sys
kernel = ctypes.windll.kernel32
kernel.FreeConsole()
assert kernel.AttachConsole(int(sys.argv[1])) and kernel.SetConsoleCtrlHandler(None, True)
assert kernel.GenerateConsoleCtrlEvent(0, 0)
"""
#: A node gives up a stop after three seconds, which a busy machine can exceed.
MORE_TIME = f"""
from walrusmq.broker.stopping import sequence
from walrusmq.cli.dev import node_process
from walrusmq.cli.serve import command as serve
sequence.MAX_STOP_S = serve.MAX_STOP_S = node_process.STOP_TIMEOUT_S = node_process.START_TIMEOUT_S = {LIMIT_S}
"""

pytestmark = pytest.mark.timeout(300)


@pytest.fixture
def start(tmp_path, monkeypatch):
    """Starts a command that runs until it is stopped. Returns its process and the content of its ready file."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    Path("sitecustomize.py").write_text(MORE_TIME)
    path = os.pathsep.join(filter(None, (str(tmp_path), os.environ.get("PYTHONPATH"))))
    how = {"env": {**os.environ, "PYTHONPATH": path}, "creationflags": subprocess.CREATE_NO_WINDOW}  # its own console
    processes = []

    def start(*words):
        ready, log = Path(f"ready-{len(processes)}"), Path(f"log-{len(processes)}")
        with log.open("wb") as output:
            command = [*WALRUSMQ, *words, "--ready-file", str(ready)]
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, stderr=output, **how)
        processes.append(process)
        deadline = time.monotonic() + LIMIT_S
        while not ready.exists():
            assert process.poll() is None, log.read_text()
            assert time.monotonic() < deadline, log.read_text()
            time.sleep(0.05)
        return process, json.loads(shared_files.read_bytes(ready))

    yield start
    for process in processes:
        process.kill()
        process.communicate(timeout=LIMIT_S)


def run(*words, text=b""):
    done = subprocess.run([*WALRUSMQ, *words], input=text, capture_output=True, timeout=LIMIT_S, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def ask_registry(ready, path, body=None):
    headers = {"Content-Type": "application/vnd.schemaregistry.v1+json"}
    request = Request(ready["schema_registry_url"] + path, body and json.dumps(body).encode(), headers)
    with build_opener(ProxyHandler({})).open(request, timeout=LIMIT_S) as answer:
        return json.load(answer)


def press_ctrl_c(process):
    subprocess.run([sys.executable, "-c", CTRL_C, str(process.pid)], check=True, timeout=LIMIT_S)
    return process.wait(LIMIT_S)


def test_a_killed_node_keeps_its_records_and_schemas_and_ctrl_c_stops_it(start):
    serve = ("serve", "--listen", "127.0.0.1:0", "--schema-registry-listen", "127.0.0.1:0")
    node, ready = start(*serve)
    schema_id = ask_registry(ready, "/subjects/names-value/versions", {"schema": '"string"'})["id"]
    run("produce", "greetings", text="hello\r\nwälrus\x1a\r\n".encode())  # it finds the node by itself
    node.kill()
    node.wait()
    node, ready = start(*serve)
    assert run("consume", "greetings", "--bootstrap", ready["listen"]) == "hello\nwälrus\x1a\n".encode()
    assert ask_registry(ready, f"/schemas/ids/{schema_id}")["schema"] == '"string"'
    assert press_ctrl_c(node) == 0
    assert Path("log-1").read_text().rstrip().endswith("stopped")


def test_a_cluster_outlives_a_node_and_ctrl_c_stops_the_others(start):
    cluster, nodes = start("dev")
    survivors = ("--bootstrap", ",".join(node["listen"] for node in nodes[:2]))
    run("produce", "orders", "before", *survivors)
    os.kill(nodes[2]["pid"], signal.SIGTERM)  # on Windows, this kills
    run("produce", "orders", "after", *survivors)
    assert sorted(run("consume", "orders", "--max", "2", *survivors).split()) == [b"after", b"before"]
    assert press_ctrl_c(cluster) == 0
    for name in ("node-1", "node-2"):
        assert Path("walrus-dev", name, "node.log").read_text().rstrip().endswith("stopped")
