"""A cluster in containers, and traffic that checks every record. The soak and the container tests share them."""

import threading
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any, Self

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from testcontainers.core.network import Network

from benchmarks.target import metrics_at
from walrusmq.testing import WalrusMQContainer

HTTP_PORT = 9094
PARTITIONS = 3
PATIENCE_S = 90
POLL_S = 0.1
CLUSTER_SETTINGS = {"WALRUS_INTERNAL_LISTEN": "0.0.0.0:9093", "WALRUS_CLUSTER_SECRET": "known only to these nodes"}
#: Clients notice a restarted node quickly, and don't log each failed connection.
CLIENT_SETTINGS = {"reconnect.backoff.max.ms": 200, "topic.metadata.refresh.interval.ms": 2000, "log_level": 2}


def until(condition: Callable[[], object]) -> None:
    """Return once ``condition`` holds. Raises TimeoutError."""
    deadline = time.monotonic() + PATIENCE_S
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"still false after {PATIENCE_S} s: {condition}")
        time.sleep(POLL_S)


def live_nodes(bootstrap: str) -> int:
    """Return how many nodes a client sees, or 0 if the cluster doesn't answer."""
    admin = AdminClient({"bootstrap.servers": bootstrap, **CLIENT_SETTINGS})
    try:
        return len(admin.list_topics(timeout=2).brokers)
    except KafkaException:
        return 0


def http_address(node: WalrusMQContainer) -> str:
    """Where this machine reaches a node that exposes `HTTP_PORT`. The address changes when the node restarts."""
    return f"{node.get_container_host_ip()}:{node.get_exposed_port(HTTP_PORT)}"


def metrics(node: WalrusMQContainer) -> dict[str, float]:
    """The node's metrics by name, each summed over its labels."""
    return metrics_at(http_address(node))


class ContainerCluster(ExitStack):
    """Three nodes in a network of their own, named node-1, node-2 and node-3. Leaving the context removes them."""

    def __init__(self, image: str, settings: Mapping[str, str]) -> None:
        super().__init__()
        self._image = image
        self._settings = {**CLUSTER_SETTINGS, **settings}
        self.network = Network()
        self.nodes: list[WalrusMQContainer] = []

    def __enter__(self) -> Self:
        try:
            self.enter_context(self.network)
            with ThreadPoolExecutor() as threads:
                list(threads.map(lambda node: node.start(PATIENCE_S), [self.new_node() for _ in range(3)]))
            self.wait_for_all()
        except BaseException:
            self.close()
            raise
        return self

    @property
    def bootstrap(self) -> str:
        """Where clients on this machine connect."""
        return ",".join(node.get_bootstrap_server() for node in self.nodes)

    def new_node(self, **volume_options: Any) -> WalrusMQContainer:
        """Create another node without starting it. Its data is in a new volume, which outlives the container."""
        number = len(self.nodes) + 1
        settings = self._settings | {"WALRUS_NODE_ID": str(number), "WALRUS_BOOTSTRAP": f"node-{number}:9092"}
        if number > 1:
            settings["WALRUS_JOIN"] = "node-1:9093"
        node = WalrusMQContainer(
            self._image, env=settings, network=self.network, network_aliases=[f"node-{number}"], read_only=True
        )
        volume = node.get_docker_client().client.volumes.create(driver_opts=volume_options)
        self.callback(volume.remove)
        self.callback(node.stop)
        self.nodes.append(node.with_volume_mapping(volume.name, "/data", "rw").with_exposed_ports(HTTP_PORT))
        return node

    def wait_for_all(self) -> None:
        """Return once every node lists all nodes."""
        until(lambda: all(live_nodes(node.get_bootstrap_server()) == len(self.nodes) for node in self.nodes))


class CheckedTraffic:
    """An idempotent producer writes numbered records to a new topic at a steady rate, and a consumer group reads them.

    Every record must be stored once, in order, at the offset that it was acknowledged with. So record n of a partition
    has offset n. Leaving the context waits for the last record, and raises RuntimeError if any of this didn't hold.
    """

    def __init__(
        self,
        bootstrap: str,
        topic: str,
        *,
        records_per_s: float = 150,
        record_bytes: int = 100,
        configs: Mapping[str, str] | None = None,
    ) -> None:
        self._settings = {"bootstrap.servers": bootstrap, **CLIENT_SETTINGS}
        self._topic = topic
        self._configs = dict(configs or {})
        self._records_per_s = records_per_s
        self._record_bytes = record_bytes
        self._stop_sending = threading.Event()
        self._stop_reading = threading.Event()
        self._threads = ThreadPoolExecutor(2)
        self._acknowledged = [0] * PARTITIONS
        self._read = [0] * PARTITIONS
        self.sent = 0

    def __enter__(self) -> Self:
        admin = AdminClient(self._settings)
        admin.create_topics([NewTopic(self._topic, PARTITIONS, config=self._configs)])[self._topic].result(PATIENCE_S)
        self._sending = self._threads.submit(self._send)
        self._reading = self._threads.submit(self._consume, self._topic, self._read, self._stop_reading.is_set)
        return self

    def __exit__(self, failure: type[BaseException] | None, *_: object) -> None:
        self._stop_sending.set()
        try:
            if failure is None:
                self._sending.result()
                self._wait_for_reader(self._acknowledged)
        finally:
            self._stop_reading.set()
            self._threads.shutdown()
        self._reading.result()

    def wait_for_progress(self, records: int = 50) -> None:
        """Return once the group has read all that was sent so far, and ``records`` more of each partition."""
        self._wait_for_reader([self.sent // PARTITIONS + records] * PARTITIONS)

    def read_again(self) -> None:
        """Check that a new group finds all acknowledged records. Call it after the traffic has ended."""
        read, deadline = [0] * PARTITIONS, time.monotonic() + PATIENCE_S
        self._consume(f"again-{deadline}", read, lambda: read == self._acknowledged or time.monotonic() > deadline)
        if read != self._acknowledged:
            raise RuntimeError(f"read {read} of {self._acknowledged} acknowledged records")

    def _wait_for_reader(self, requested: list[int]) -> None:
        def has_read() -> bool:
            for client in (self._sending, self._reading):
                if client.done():
                    client.result()
            return all(read >= count for read, count in zip(self._read, requested, strict=True))

        try:
            until(has_read)
        except TimeoutError:
            raise RuntimeError(f"stuck: sent {self.sent}, stored {self._acknowledged}, read {self._read}") from None

    def _send(self) -> None:
        producer = Producer({**self._settings, "enable.idempotence": True})
        began_s = time.monotonic()
        while not self._stop_sending.wait(POLL_S):
            while self.sent < (time.monotonic() - began_s) * self._records_per_s:
                offset, partition = divmod(self.sent, PARTITIONS)
                value = self._value(partition, offset)
                producer.produce(self._topic, value, partition=partition, on_delivery=self._delivered)
                self.sent += 1
            producer.poll(0)
        until(lambda: not producer.flush(POLL_S) or self._stop_reading.is_set())

    def _delivered(self, error: KafkaError | None, message: Message) -> None:
        if error is not None:
            raise RuntimeError(f"a record was refused: {error}")
        self._count(message, self._acknowledged)

    def _consume(self, group: str, read: list[int], is_done: Callable[[], bool]) -> None:
        consumer = Consumer({**self._settings, "group.id": group, "auto.offset.reset": "earliest"})
        try:
            consumer.subscribe([self._topic])
            while not is_done():
                for message in consumer.consume(1000, POLL_S):
                    if message.error() is None:
                        self._count(message, read)
                    elif message.error().code() != KafkaError.UNKNOWN_TOPIC_OR_PART:  # a node may lag behind
                        raise RuntimeError(f"the consumer got an error: {message.error()}")
        finally:
            consumer.close()

    def _count(self, message: Message, counts: list[int]) -> None:
        """Count a consumed record. A group may see a record again after a rebalance, but must never skip a record."""
        partition, offset = message.partition(), message.offset()
        if offset is None:  # librdkafka inferred the delivery from a later batch; consumers check the real offset
            offset = counts[partition]
        if offset > counts[partition] or message.value() != self._value(partition, offset):
            found = f"{message.value().strip()!r} at offset {offset}"
            raise RuntimeError(f"expected record {counts[partition]} of partition {partition}, but got {found}")
        counts[partition] = max(counts[partition], offset + 1)

    def _value(self, partition: int, offset: int) -> bytes:
        return (b"%d/%d" % (partition, offset)).ljust(self._record_bytes)
