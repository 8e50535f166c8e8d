"""The broker under test: one that is already running, or a ``walrusmq`` started for the run."""

import contextlib
import itertools
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from urllib.request import urlopen

from confluent_kafka import Consumer, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic
from prometheus_client.parser import text_string_to_metric_families

PATIENCE_S = 30.0
POLL_S = 0.002
SLOW_POLL_S = 0.05
"""For conditions that cost the broker some work."""
LOG_NAME = "broker.log"
#: Only this many partitions of a large topic are measured.
MAX_ASKED_PARTITIONS = 64


@dataclass(slots=True)
class Target:
    """A broker's address, and its process id if CPU and memory are measured."""

    bootstrap: str
    pid: int | None
    other_pids: Sequence[int] = ()
    """The process ids of the other nodes. Their CPU time counts too, and each node has a replica of every topic."""
    tls: Mapping[str, str] = field(default_factory=dict)
    """The settings with which librdkafka reaches its TLS listener, if it has one."""
    admin: AdminClient = field(init=False)
    _numbers: Iterator[int] = field(init=False)

    def __post_init__(self) -> None:
        self.admin = AdminClient({"bootstrap.servers": self.bootstrap, "log_level": 2})
        self._numbers = itertools.count()

    @contextlib.contextmanager
    def topic(self, partitions: int = 1, configs: Mapping[str, str] | None = None) -> Iterator[str]:
        """Create a topic with a replica on each node, wait until it is usable, and delete it afterwards."""
        name = f"benchmark-{time.time_ns():x}-{next(self._numbers)}"
        new = NewTopic(name, partitions, 1 + len(self.other_pids), config=dict(configs or {}))
        self.admin.create_topics([new], request_timeout=PATIENCE_S)[name].result(PATIENCE_S)
        self._wait_led(name, partitions)
        try:
            yield name
        finally:
            self.admin.delete_topics([name], request_timeout=PATIENCE_S)[name].result(PATIENCE_S)

    def _wait_led(self, topic: str, partitions: int) -> None:
        """Poll until the partitions' leaders know the topic. Kafka answers CreateTopics earlier than that."""
        consumer = Consumer({"bootstrap.servers": self.bootstrap, "group.id": "benchmark"})
        deadline = time.monotonic() + PATIENCE_S
        for index in range(min(partitions, MAX_ASKED_PARTITIONS)):
            while True:
                try:
                    consumer.get_watermark_offsets(TopicPartition(topic, index), timeout=PATIENCE_S)
                    break
                except KafkaException:
                    if time.monotonic() > deadline:
                        raise
                    time.sleep(POLL_S)
        consumer.close()


def serve_command(folder: Path, settings: Mapping[str, str]) -> list[str]:
    """The command for a ``walrusmq`` on free ports with its data in ``folder``. It logs only problems."""
    addresses = dict.fromkeys(("listen", "internal.listen", "http.listen"), "127.0.0.1:0")
    places = {"data.dir": str(folder / "data"), "ready.file": str(folder / "ready"), "log.level": "warning"}
    everything = {**places, **addresses, **settings}
    flags = [part for name, value in everything.items() for part in (f"--{name.replace('.', '-')}", value)]
    return [str(Path(sys.executable).with_name("walrusmq")), "serve", *flags]


def spawn(command: Sequence[str], folder: Path) -> subprocess.Popen[bytes]:
    """Start a broker that logs to a file in ``folder``, to keep its output out of the table."""
    with (folder / LOG_NAME).open("ab") as log:
        return subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=log)


def logged(folder: Path) -> str:
    """The log of the brokers that were spawned with ``folder``."""
    return (folder / LOG_NAME).read_text(errors="replace")


@contextlib.contextmanager
def own_broker(settings: Mapping[str, str], prefix: Sequence[str] = ()) -> Iterator[Target]:
    """Start ``walrusmq serve`` in a temporary folder; ``prefix`` goes before the command, as ``taskset -c 0`` would.

    What it logged is shown on standard error at the end.
    """
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        process = spawn([*prefix, *serve_command(folder, settings)], folder)
        try:
            details = wait_ready(process, folder / "ready")
            yield Target(str(details["listen"]), process.pid)
        finally:
            process.terminate()
            process.wait(PATIENCE_S)
            sys.stderr.write(logged(folder))


def metrics_at(address: str, prefix: str = "") -> dict[str, float]:
    """Those of a node's metrics that begin with the prefix, by name. Each is summed over its labels."""
    sums: dict[str, float] = {}
    with urlopen(f"http://{address}/metrics", timeout=PATIENCE_S) as page:
        lines = (line for line in page.read().decode().splitlines(keepends=True) if line.startswith(prefix))
        for family in text_string_to_metric_families("".join(lines)):
            for sample in family.samples:
                sums[sample.name] = sums.get(sample.name, 0) + sample.value
    return sums


def wait_for(is_done: Callable[[], object]) -> None:
    """Raises RuntimeError after `PATIENCE_S`."""
    deadline = time.monotonic() + PATIENCE_S
    while not is_done():
        if time.monotonic() > deadline:
            raise RuntimeError("the broker doesn't finish")
        time.sleep(SLOW_POLL_S)


def wait_ready(process: subprocess.Popen[bytes], ready: Path) -> dict[str, object]:
    """Wait for the ready file, and return its content. Raises SystemExit if it never appears."""
    deadline = time.monotonic() + PATIENCE_S
    while not ready.exists() or not ready.stat().st_size:
        if process.poll() is not None or time.monotonic() > deadline:
            raise SystemExit("walrusmq did not start")
        time.sleep(POLL_S)
    return dict(json.loads(ready.read_text()))
