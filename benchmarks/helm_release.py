"""A release of the chart in the cluster of ``.ci/with-kubernetes``, and traffic for it. The tests use this too."""

import json
import os
import secrets
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition

from benchmarks import watched_consumer

CHART = Path(__file__).parents[1] / "deploy" / "helm"
HAS_KUBERNETES = "IN_TEST_KUBERNETES" in os.environ
NO_KUBERNETES = "needs its own Kubernetes: run it through .ci/with-kubernetes"
PATIENCE_S = 300
PARTITIONS = 3
RECORDS_PER_S = 20


class CommandFailed(Exception):
    """helm or kubectl has failed. The message is its output."""


def wait_for(condition: Callable[[], object]) -> None:
    """Poll slowly, because most conditions start kubectl. Raises TimeoutError."""
    until_s = time.monotonic() + PATIENCE_S
    while not condition():
        if time.monotonic() > until_s:
            raise TimeoutError(f"the condition is still false after {PATIENCE_S} s")
        time.sleep(1)


class Release:
    """A Helm release. Its ``name`` must contain "walrusmq", so that the chart gives the StatefulSet the same name."""

    def __init__(self, namespace: str, name: str = "walrusmq") -> None:
        self.namespace, self.name = namespace, name
        self.bootstrap = f"{name}.{namespace}.svc:9092"
        self.values: dict[str, Any] = {"image": {"repository": "localhost/walrusmq"}}

    def run(self, program: str, *words: object, stdin: str = "") -> str:
        """Run helm or kubectl in the namespace. Raises CommandFailed."""
        command = [program, "-n", self.namespace, *map(str, words)]
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
        if done.returncode:
            raise CommandFailed(done.stdout + done.stderr)
        return done.stdout

    def kubectl(self, *words: object) -> str:
        return self.run("kubectl", *words)

    def walrusmq(self, *words: object, pod: int = 0) -> str:
        return self.kubectl("exec", f"{self.name}-{pod}", "--", "walrusmq", *words)

    def nodes(self) -> Any:
        return json.loads(self.walrusmq("nodes", "--json"))["nodes"]

    def apply(self, **values: Any) -> str:
        """Install or upgrade the release, adding these values to the earlier values. Returns the chart's notes."""
        given = self.values | values
        notes = self.run("helm", "upgrade", "--install", self.name, CHART, "-f", "-", stdin=json.dumps(given))
        self.values = given
        return notes

    def wait_until_ready(self) -> None:
        """Wait until there is the right number of pods, and all are up to date and ready."""

        def is_ready() -> bool:
            found = json.loads(self.kubectl("get", "statefulset", self.name, "-o", "json"))
            counts = {found["status"].get(each) for each in ("replicas", "readyReplicas", "updatedReplicas")}
            is_current = found["status"].get("observedGeneration") == found["metadata"]["generation"]
            return bool(is_current and counts == {found["spec"]["replicas"]})

        wait_for(is_ready)


@contextmanager
def new_release() -> Iterator[Release]:
    """A release that isn't installed yet, in a new namespace that enforces the strictest Pod Security Standard."""
    assert HAS_KUBERNETES, NO_KUBERNETES
    release = Release(f"test-{secrets.token_hex(3)}")
    release.kubectl("create", "namespace", release.namespace)
    try:
        release.kubectl("label", "namespace", release.namespace, "pod-security.kubernetes.io/enforce=restricted")
        yield release
    finally:
        release.kubectl("delete", "statefulsets,jobs", "--all", "--cascade=orphan")
        release.kubectl("delete", "pods", "--all", "--grace-period=1", "--wait=false")
        release.kubectl("delete", "namespace", release.namespace, "--wait=false")


class Traffic:
    """librdkafka's idempotent producer sends numbers to the topic ``numbers``, and a consumer in a group reads them.

    ``options`` are librdkafka's, for both clients.
    """

    def __init__(self, options: dict[str, Any]) -> None:
        self._options = options | {"log_level": 0}
        self.sent_s: list[float] = []
        self.acknowledged_s: dict[int, float] = {}
        self.consumed_s: dict[int, float] = {}
        self.is_over = threading.Event()

    def produce(self) -> None:
        def delivered(error: Any, record: Any) -> None:
            assert error is None, error
            self.acknowledged_s[int(record.value())] = time.monotonic()

        producer = Producer(self._options | {"enable.idempotence": True})
        while not self.is_over.wait(1 / RECORDS_PER_S):
            number = len(self.sent_s)
            self.sent_s.append(time.monotonic())
            producer.produce("numbers", str(number), partition=number % PARTITIONS, on_delivery=delivered)
            producer.poll(0)
        assert producer.flush(60) == 0

    def consume(self) -> None:
        def received(value: bytes) -> None:
            self.consumed_s.setdefault(int(value), time.monotonic())

        options = self._options | {"group.id": "counter", "auto.offset.reset": "earliest"}
        watched_consumer.consume(options, "numbers", received, self.is_over)

    def wait_for_progress(self) -> int:
        """Wait until all records so far, and a new one in each partition, have been consumed. Returns their count."""
        count = len(self.sent_s) + PARTITIONS
        wait_for(lambda: all(each in self.acknowledged_s and each in self.consumed_s for each in range(count)))
        return count

    def read_all(self) -> list[int]:
        """Read the whole topic, and return the numbers in its records."""
        consumer = Consumer(self._options | {"group.id": "check", "enable.partition.eof": True})
        consumer.assign([TopicPartition("numbers", each, OFFSET_BEGINNING) for each in range(PARTITIONS)])
        numbers, ended = [], set[int | None]()
        while len(ended) < PARTITIONS and (record := consumer.poll(60)) is not None:
            if (error := record.error()) is None:
                numbers.append(int(record.value() or b""))
            elif error.code() == KafkaError._PARTITION_EOF:
                ended.add(record.partition())
        consumer.close()
        return numbers


@contextmanager
def traffic_to(bootstrap: str, options: dict[str, Any] | None = None) -> Iterator[Traffic]:
    """Run `Traffic` in this context, then assert that each record was acknowledged and is stored exactly once."""
    traffic = Traffic({"bootstrap.servers": bootstrap} | (options or {}))
    with ThreadPoolExecutor() as threads:
        clients = [threads.submit(traffic.produce)]
        try:
            wait_for(lambda: traffic.acknowledged_s)
            clients.append(threads.submit(traffic.consume))
            traffic.wait_for_progress()
            yield traffic
            traffic.wait_for_progress()
        finally:
            traffic.is_over.set()
            for client in clients:
                client.result()
    assert sorted(traffic.read_all()) == list(range(len(traffic.sent_s)))
