"""Copying a data folder while its node is running, as docs/guides/storage.md#backup-and-disaster-recovery describes."""

import re
import subprocess
import threading
from pathlib import Path

import pytest
from confluent_kafka import KafkaError, Message, Producer
from support.clients.confluent import consume_to_end
from support.clients.topics import make_topic
from support.processes.broker_process import BrokerProcess, StartBroker
from support.waiting import PROCESS_PATIENCE_S, eventually

KEYS = 50
FIRST_ENTRIES = 500
ALWAYS_COMPACTING = {
    "monitor.check.ms": 10,
    "log.cleaner.backoff.ms": 5,
    "log.cleaner.min.cleanable.ratio": 0,
    "max.segment.entries": 50,
    "log.segment.delete.delay.ms": 60_000,  # the default, which a backup relies on
}

pytestmark = pytest.mark.slow


class Writing:
    """A context manager that keeps writing keyed numbers to a compacted topic and a plain one."""

    def __init__(self, broker: BrokerProcess, keyed: str, plain: str) -> None:
        self.last: dict[bytes, int] = {}
        """The last acknowledged number of each key."""
        self.count = 0
        self.has_begun = threading.Event()
        self._producer = Producer({"bootstrap.servers": broker.bootstrap, "linger.ms": 1})
        self._topics = keyed, plain
        self._is_over = threading.Event()
        self._thread = threading.Thread(target=self._run)

    def __enter__(self) -> Writing:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._is_over.set()
        self._thread.join()

    def _run(self) -> None:
        number = 0
        while not self._is_over.is_set():
            for topic in self._topics:
                self._producer.produce(topic, b"%d" % number, b"%d" % (number % KEYS), on_delivery=self._delivered)
            self._producer.poll(0.001)
            number += 1
        assert self._producer.flush(PROCESS_PATIENCE_S) == 0

    def _delivered(self, error: KafkaError | None, message: Message) -> None:
        assert error is None, error
        key, value = message.key(), message.value()
        assert key is not None
        assert value is not None
        if message.topic() == self._topics[0]:
            self.last[key] = int(value)
        else:
            self.count = int(value) + 1
            if self.count == FIRST_ENTRIES:
                self.has_begun.set()


def copy_to(target: Path, *sources: Path) -> None:
    told = subprocess.run(["cp", "-r", *sources, target], capture_output=True, text=True, check=False).stderr
    assert re.sub(r".*(\.new|-\d+\.log).*\n", "", told) == "", "only files that nobody needs may vanish"


def test_a_copy_of_a_running_nodes_folder_has_every_record_acknowledged_before_it(
    start_broker: StartBroker, tmp_path: Path
) -> None:
    broker = start_broker(ALWAYS_COMPACTING)
    keyed, plain = make_topic(broker, cleanup_policy="compact"), make_topic(broker)
    copy = tmp_path / "copy"
    (copy / "data").mkdir(parents=True)
    with Writing(broker, keyed, plain) as writing:
        assert writing.has_begun.wait(PROCESS_PATIENCE_S)
        last, count = dict(writing.last), writing.count
        copy_to(copy / "data", broker.data / "metadata", broker.data / "node.json")
        # these rounds replace segments that the copied metadata lists
        rounds = broker.metric("walrus_compactions_total") + 2
        eventually(lambda: broker.metric("walrus_compactions_total") >= rounds)
        copy_to(copy / "data", broker.data / "topics")
    broker.stop()
    restored = BrokerProcess(copy).start()
    try:
        found = {each.key(): int(each.value() or b"-1") for each in consume_to_end(restored.bootstrap, keyed)}
        assert [key for key, number in last.items() if found.get(key, -1) < number] == []
        assert [int(each.value()) for each in consume_to_end(restored.bootstrap, plain)][:count] == list(range(count))
        errors = [line for line in restored.log_text().splitlines() if "level=error" in line]
        assert [line for line in errors if "the metadata doesn't know" not in line] == []
    finally:
        restored.stop()
