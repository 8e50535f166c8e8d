"""A distributed Kafka Connect worker: it keeps configs, offsets and states in compacted topics, and forms a group."""

from __future__ import annotations

import json
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka.admin import AdminClient, ConfigResource, ResourceType
from interop.compat.programs import Client, NotHere, Workshop
from support.clients.confluent import consume_values, end_offset
from support.processes.broker_process import BrokerProcess, StartBroker, free_address

#: A worker takes a few seconds to start, then waits for the killed worker's session to expire.
WORKER_START_S = 90.0
POLL_S = 0.2
CONNECT = Client("Kafka Connect", lambda: "as in build.sh", "connect", "connect")
INTERNAL = ("connect-configs", "connect-offsets", "connect-status")
CONNECTOR = "connectors/lines"

pytestmark = [pytest.mark.slow, pytest.mark.soak, pytest.mark.timeout(800)]


@pytest.fixture
def command(workshop: Workshop) -> list[str]:
    """The command that runs a worker."""
    try:
        return workshop.command(CONNECT)
    except NotHere as reason:
        pytest.skip(str(reason))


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
        except (urllib.error.HTTPError, ConnectionError):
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
def a_worker(command: Sequence[str], broker: BrokerProcess, folder: Path, more: dict[str, str]) -> Iterator[Worker]:
    """Run a worker, and kill it on exit."""
    address = free_address()
    settings = {
        "bootstrap.servers": broker.bootstrap,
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
    properties = folder / "worker.properties"
    properties.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    with (folder / "worker.log").open("ab") as log:
        process = subprocess.Popen([*command, str(properties)], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    try:
        yield Worker(address)
    finally:
        process.kill()
        process.wait(WORKER_START_S)


def wait_for(is_so: Callable[[], object], folder: Path) -> None:
    deadline = time.monotonic() + WORKER_START_S
    while not is_so():
        assert time.monotonic() < deadline, (folder / "worker.log").read_text()[-5000:]
        time.sleep(POLL_S)


@pytest.mark.parametrize("exactly_once", ["disabled", "enabled"])
def test_a_killed_worker_resumes_where_it_left_off(
    start_broker: StartBroker, command: list[str], tmp_path: Path, exactly_once: str
) -> None:
    """A file source; the broker is restarted too."""
    broker, more = start_broker(), {"exactly.once.source.support": exactly_once}
    file = tmp_path / "lines.txt"
    file.write_text("one\ntwo\nthree\n")
    config = {
        "connector.class": "org.apache.kafka.connect.file.FileStreamSourceConnector",
        "tasks.max": "1",
        "file": str(file),
        "topic": "lines",
    }
    with a_worker(command, broker, tmp_path, more) as worker:
        wait_for(lambda: worker.ask(f"{CONNECTOR}/config", config), tmp_path)
        wait_for(lambda: worker.position() == file.stat().st_size, tmp_path)
        assert consume_values(broker.bootstrap, "lines", 3) == [b"one", b"two", b"three"]
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    for resource, described in admin.describe_configs(
        [ConfigResource(ResourceType.TOPIC, topic) for topic in INTERNAL]
    ).items():
        assert described.result(WORKER_START_S)["cleanup.policy"].value == "compact", resource
    broker.kill()
    broker.start()
    with file.open("a") as lines:
        lines.write("four\n")
    with a_worker(command, broker, tmp_path, more) as worker:
        wait_for(lambda: worker.position() == file.stat().st_size, tmp_path)
        wait_for(lambda: worker.states() == {"RUNNING"}, tmp_path)
    assert exactly_once == "enabled" or end_offset(broker.bootstrap, "lines") == 4, "none twice"
    assert consume_values(broker.bootstrap, "lines", 4) == [b"one", b"two", b"three", b"four"]
