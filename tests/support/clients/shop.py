"""The traffic of a small shop, to keep a cluster busy: three topics, a producer and two consumer groups."""

import json
import math
import random
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from confluent_kafka import Consumer, Producer

from walrusmq.blocking import Admin

#: Partitions, records per second, and configs.
TOPICS = {
    "clicks": (6, 300, {"retention.ms": "180000"}),
    "orders": (4, 120, {}),
    "stock": (1, 40, {"cleanup.policy": "compact"}),
}
GROUPS = {"analytics": "clicks", "billing": "orders"}
#: Settings for the nodes, so that their upkeep shows within minutes.
SETTINGS = {
    "offsets.topic.num.partitions": 3,
    "log.retention.check.interval.ms": 2000,
    "log.cleaner.backoff.ms": 2000,
    "monitor.check.ms": 500,
}
ROUND_S = 0.2


class Shop:
    """Change ``members`` to start and stop consumers."""

    def __init__(self, bootstrap: str) -> None:
        self.members = dict.fromkeys(GROUPS, 1)
        self.is_closed = threading.Event()
        self._config = {"bootstrap.servers": bootstrap, "log_level": 0}

    def produce(self) -> None:
        producer = Producer(self._config | {"linger.ms": 20})
        while not self.is_closed.wait(ROUND_S):
            tide = 1 + 0.3 * math.sin(time.time() / 45)
            for topic, (partitions, per_s, _) in TOPICS.items():
                weights = range(2, partitions + 2)
                for partition in random.choices(range(partitions), weights, k=round(per_s * tide * ROUND_S)):
                    item = f"item-{random.randrange(200)}"
                    producer.produce(
                        topic, json.dumps({"item": item, "session": random.randbytes(32).hex()}), item, partition
                    )
            producer.poll(0)
        producer.purge()

    def consume(self, group: str) -> None:
        config = self._config | {"group.id": group, "auto.offset.reset": "earliest", "auto.commit.interval.ms": 1000}
        consumers: list[Consumer] = []
        while not self.is_closed.wait(ROUND_S):
            if len(consumers) < self.members[group]:
                consumers.append(Consumer(config))
                consumers[-1].subscribe([GROUPS[group]])
            elif len(consumers) > self.members[group]:
                consumers.pop().close()
            for consumer in consumers:
                consumer.consume(100, 0)
        for consumer in consumers:
            consumer.close()


@contextmanager
def open_shop(bootstrap: str, segment_entries: int) -> Iterator[Shop]:
    """Create the topics, and keep clients running."""
    with Admin(bootstrap) as admin:
        for topic, (partitions, _, configs) in TOPICS.items():
            admin.create_topic(
                topic, partitions=partitions, configs=configs | {"walrus.segment.entries": str(segment_entries)}
            )
    shop = Shop(bootstrap)
    with ThreadPoolExecutor() as threads:
        running = [threads.submit(shop.produce), *(threads.submit(shop.consume, group) for group in GROUPS)]
        try:
            yield shop
        finally:
            shop.is_closed.set()
        for each in running:
            each.result()
