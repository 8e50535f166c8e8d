"""All three disks are lost in turn, under load. Nobody does more than start the node again, and wait for /readyz."""

import shutil
from pathlib import Path
from urllib.error import HTTPError

import pytest
from confluent_kafka import Consumer, KafkaError, TopicPartition
from confluent_kafka.admin import NewTopic
from support.clients.confluent import SILENCE_S, committed
from support.clients.steady_producer import SteadyProducer
from support.processes.broker_process import BrokerProcess
from support.processes.clusters import cluster
from support.waiting import eventually

from benchmarks.containers import PARTITIONS, CheckedTraffic

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

SETTINGS = {
    "fsync": "never",  # no power is lost here
    "max.segment.entries": 25,
    "monitor.check.ms": 100,
    "log.cleaner.backoff.ms": 200,
    "replica.rejoin.ms": 200,
    "offsets.topic.num.partitions": 3,
}
GROUPS = ("a", "b", "c")
"""One for each partition of the offsets topic."""
KEYS = 7
RECORDS_PER_STEP = 2
CATCH_UP_S = 150
"""A new node copies each segment so far, while the traffic seals more: the busier the machine, the more there are."""


class Prices(SteadyProducer):
    """Record n has the offset n and the value n. Every tenth has a key of its own, so compaction must keep it."""

    def send_next(self) -> None:
        number = self.sent

        def check(offset: int) -> None:
            assert offset == number

        self.send(b"%d" % number, check, key=self.key_of(number))

    def step(self) -> None:
        enough = self.sent + RECORDS_PER_STEP
        self.send_until(lambda: self.sent >= enough)

    @staticmethod
    def key_of(number: int) -> bytes:
        return b"shared-%d" % (number % KEYS) if number % 10 else b"own-%d" % number


def is_ready(node: BrokerProcess) -> bool:
    try:
        return node.page("/readyz").startswith("ready")
    except HTTPError as refusal:
        refusal.close()
        return False


def stored_prices(bootstrap: str) -> list[int]:
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "none", "enable.partition.eof": True})
    consumer.assign([TopicPartition("prices", 0, 0)])
    numbers = []
    while (message := consumer.poll(SILENCE_S)).error() is None:
        numbers.append(message.offset())
        assert (message.key(), int(message.value())) == (Prices.key_of(numbers[-1]), numbers[-1])
    assert message.error().code() == KafkaError._PARTITION_EOF
    consumer.close()
    return numbers


def test_every_record_and_offset_survives_the_loss_of_each_disk_in_turn(tmp_path: Path) -> None:
    with cluster(tmp_path, 3, settings=SETTINGS) as nodes:
        admin, bootstrap = nodes.admin(1), nodes.bootstrap
        compacted = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01"}
        admin.create_topics([NewTopic("prices", 1, config=compacted)])["prices"].result()
        del admin
        prices = Prices(bootstrap, "prices")
        with CheckedTraffic(bootstrap, "orders", records_per_s=75) as traffic:
            for number, node in nodes.nodes.items():
                prices.send_until(lambda enough=prices.sent + 60: prices.acknowledged >= enough)
                traffic.wait_for_progress(10)
                for group in GROUPS:
                    committed(bootstrap, f"{group}{number}", "orders", PARTITIONS, commit=number)
                prices.step()
                node.kill()
                shutil.rmtree(node.data)
                node.settings["join"] = ",".join(other.internal for other in nodes.nodes.values() if other is not node)
                node.start()
                eventually(lambda node=node: prices.step() or is_ready(node), CATCH_UP_S)
            traffic.wait_for_progress(10)
        prices.finish()

        traffic.read_again()
        assert sum(committed(bootstrap, "orders", "orders", PARTITIONS)) == traffic.sent
        for number in nodes.nodes:
            for group in GROUPS:
                assert committed(bootstrap, f"{group}{number}", "orders", PARTITIONS) == [number] * PARTITIONS
        stored = stored_prices(bootstrap)
        assert stored == sorted(set(stored))
        assert set({Prices.key_of(number): number for number in range(prices.sent)}.values()) <= set(stored)
        assert len(stored) < prices.sent, "nothing was compacted"
        eventually(lambda: set(nodes.metadata(1).brokers) == nodes.voters(1) == {4, 5, 6})
        for node in nodes.nodes.values():  # it may log an error, such as a compaction that has lost its controller
            assert "Traceback" not in node.log_text()
