"""A small team's load: keyed records at a steady rate over many partitions, while consumer groups read them.

The clients are confluent-kafka with its defaults. A record's delay runs from when it was due until a consumer has it,
so a broker that slows down its producer doesn't look better for that.
"""

import os
import struct
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from threading import Semaphore
from typing import NamedTuple

from confluent_kafka import Consumer, Producer

from benchmarks.process import Meter
from benchmarks.target import PATIENCE_S, Target
from benchmarks.throughput import Figure

RECORD_BYTES = 1000
#: The first seconds aren't counted: the partitions get their files then.
SETTLE_S = 2.0
MEASURED_S = 6.0
POLL_S = 0.5
_DUE = struct.Struct("d")


class Everyday(NamedTuple):
    """One producer sends ``rate_per_s`` records to ``partitions``, and each of ``groups`` has one consumer."""

    partitions: int
    rate_per_s: int
    groups: int

    def __str__(self) -> str:
        readers = "1 group" if self.groups == 1 else f"{self.groups} groups"
        return f"{self.rate_per_s:,} records/s, {self.partitions:,} partitions, {readers}"

    def measure(self, target: Target, scale: float) -> Figure:
        """The broker's CPU for each record, and the delays. Raises RuntimeError unless each group gets every record."""
        skipped, counted = (max(1, round(self.rate_per_s * seconds * scale)) for seconds in (SETTLE_S, MEASURED_S))
        assigned, meter = Semaphore(0), Meter(target.pid, *target.other_pids)
        with target.topic(self.partitions) as topic, ThreadPoolExecutor(self.groups) as threads:
            readers = [
                threads.submit(_delays_s, target, topic, f"{topic}-{number}", skipped + counted, assigned)
                for number in range(self.groups)
            ]
            if not all(assigned.acquire(timeout=PATIENCE_S) for _ in readers):
                raise RuntimeError("a consumer got no partitions")
            producer = Producer({"bootstrap.servers": target.bootstrap})
            producer.list_topics(topic, PATIENCE_S)
            self._send(producer, topic, range(skipped))
            meter.start()
            self._send(producer, topic, range(skipped, skipped + counted))
            usage = meter.stop()
            delays_s = sorted(delay for reader in readers for delay in reader.result()[skipped:])
        return {
            "broker_cpu_us_per_record": None if usage.broker_s is None else usage.broker_s / counted * 1e6,
            "delay_p50_ms": delays_s[len(delays_s) // 2] * 1000,
            "delay_p99_ms": delays_s[len(delays_s) * 99 // 100] * 1000,
        }

    def _send(self, producer: Producer, topic: str, keys: range) -> None:
        padding, began_s = os.urandom(RECORD_BYTES - _DUE.size), time.monotonic()
        for number, key in enumerate(keys):
            due_s = began_s + number / self.rate_per_s
            if (wait_s := due_s - time.monotonic()) > 0:
                time.sleep(wait_s)
            producer.produce(topic, _DUE.pack(due_s) + padding, key=b"%d" % key)
            producer.poll(0)
        if producer.flush(PATIENCE_S):
            raise RuntimeError("not every record was acknowledged")


def _delays_s(target: Target, topic: str, group: str, count: int, assigned: Semaphore) -> list[float]:
    """Read ``count`` records, and return their delays in the order of their keys."""
    delays_s: dict[int, float] = {}
    settings = {"bootstrap.servers": target.bootstrap, "group.id": group, "auto.offset.reset": "earliest"}
    with closing(Consumer(settings)) as consumer:
        consumer.subscribe([topic], on_assign=lambda *_: assigned.release())
        last_s = time.monotonic()
        while len(delays_s) < count:
            record = consumer.poll(POLL_S)
            if record is not None and record.error() is None:
                last_s = time.monotonic()
                delays_s[int(record.key() or b"")] = last_s - _DUE.unpack_from(record.value() or b"")[0]
            elif time.monotonic() > last_s + PATIENCE_S:
                raise RuntimeError(f"a group got {len(delays_s)} of {count} records")
    return [delays_s[key] for key in range(count)]
