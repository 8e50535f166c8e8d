"""Runs a distributed worker of Kafka Connect, and other programs that a test waits for."""

import json
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from support.processes.broker_process import free_address

#: A worker takes a few seconds to start, then waits for the killed worker's session to expire.
WORKER_START_S = 90.0
POLL_S = 0.2
INTERNAL = ("connect-configs", "connect-offsets", "connect-status")
CONNECTOR = "connectors/lines"


class Worker:
    """A client of a worker's REST API."""

    def __init__(self, address: str) -> None:
        self._address = f"http://{address}/"

    def ask(self, path: str, body: Any = None) -> Any:
        """GET the path, or PUT ``body`` to it. Return None on an HTTP or connection error."""
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self._address + path, data, {"Content-Type": "application/json"})
        request.method = "GET" if data is None else "PUT"
        try:
            with urllib.request.urlopen(request, timeout=WORKER_START_S) as answer:
                return json.load(answer)
        except urllib.error.HTTPError, ConnectionError:
            return None
        except urllib.error.URLError as error:
            if isinstance(error.reason, ConnectionError):
                return None
            raise

    def states(self) -> set[str]:
        """The states of the connector and its tasks."""
        found = self.ask(f"{CONNECTOR}/status")
        return {found["connector"]["state"], *(task["state"] for task in found["tasks"])} if found else set()

    def position(self) -> int:
        """The connector's committed position in its file, in bytes."""
        found = self.ask(f"{CONNECTOR}/offsets") or {"offsets": []}
        return max((each["offset"]["position"] for each in found["offsets"]), default=0)


@contextmanager
def a_worker(command: Sequence[str], bootstrap: str, folder: Path, more: dict[str, str]) -> Iterator[Worker]:
    """Run a worker, and kill it on exit."""
    address = free_address()
    settings = {
        "bootstrap.servers": bootstrap,
        "group.id": "connect",
        "session.timeout.ms": 6000,
        "heartbeat.interval.ms": 1000,
        "scheduled.rebalance.max.delay.ms": 0,
        "offset.flush.interval.ms": 200,
        "listeners": f"http://{address}",
        "plugin.discovery": "service_load",  # by default, the worker scans every class of every jar
        "config.storage.topic": INTERNAL[0],
        "offset.storage.topic": INTERNAL[1],
        "status.storage.topic": INTERNAL[2],
        **{f"{kind}.storage.replication.factor": 1 for kind in ("config", "offset", "status")},
        **{f"{side}.converter": "org.apache.kafka.connect.storage.StringConverter" for side in ("key", "value")},
        **more,
    }
    with running([*command, write_properties(folder, settings)], folder):
        yield Worker(address)


def write_properties(folder: Path, settings: dict[str, object]) -> str:
    properties = folder / "worker.properties"
    properties.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    return str(properties)


@contextmanager
def running(command: Sequence[str], folder: Path) -> Iterator[None]:
    """Run a program whose log `wait_for` shows, and kill it on exit."""
    with (folder / "worker.log").open("ab") as log:
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    try:
        yield
    finally:
        process.kill()
        process.wait(WORKER_START_S)


def wait_for(is_so: Callable[[], object], folder: Path) -> None:
    deadline = time.monotonic() + WORKER_START_S
    while not is_so():
        assert time.monotonic() < deadline, (folder / "worker.log").read_text()[-5000:]
        time.sleep(POLL_S)
