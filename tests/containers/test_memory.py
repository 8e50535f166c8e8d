"""A node stays under the memory ceilings that docs/reference/deployment.md states."""

import time
from statistics import fmean

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition

from benchmarks.containers import PATIENCE_S, CheckedTraffic
from walrusmq.testing import WalrusMQContainer

QUIET_CEILING_MB = 64
BUSY_CEILING_MB = 128
READINGS = 60


def memory_mb(node: WalrusMQContainer, field: str = "VmHWM") -> float:
    """The broker's resident memory: by default, its peak."""
    return int(node.exec(["grep", field, "/proc/1/status"]).output.split()[1]) * 1024 / 1e6


@pytest.mark.soak
def test_a_backlog_of_a_gigabyte_in_a_thousand_partitions_is_written_and_read_in_little_memory(image: str) -> None:
    partitions, records, value = 1000, 10_000, bytes(100_000)
    with WalrusMQContainer(image, env={"WALRUS_NUM_PARTITIONS": str(partitions)}) as kafka:
        assert memory_mb(kafka) < QUIET_CEILING_MB
        producer = Producer({"bootstrap.servers": kafka.get_bootstrap_server()})
        for _ in range(records // partitions):
            for partition in range(partitions):
                producer.produce("backlog", value, partition=partition)
            assert producer.flush(PATIENCE_S) == 0
        consumer = Consumer(
            {"bootstrap.servers": kafka.get_bootstrap_server(), "group.id": "none", "fetch.queue.backoff.ms": 10}
        )
        consumer.assign([TopicPartition("backlog", partition, OFFSET_BEGINNING) for partition in range(partitions)])
        assert sum(consumer.poll(PATIENCE_S).value() == value for _ in range(records)) == records
        consumer.close()
        print(f"at most {memory_mb(kafka):.0f} MB")
        assert memory_mb(kafka) < BUSY_CEILING_MB


@pytest.mark.soak
@pytest.mark.timeout(4000)
@pytest.mark.parametrize("duration_s", [120, pytest.param(3600, marks=pytest.mark.repetition)])
def test_memory_stays_flat_when_idle_and_at_one_record_per_second(image: str, duration_s: int) -> None:
    with (
        WalrusMQContainer(image) as idle,
        WalrusMQContainer(image) as used,
        CheckedTraffic(used.get_bootstrap_server(), "trickle", records_per_s=1),
    ):
        readings = []
        for _ in range(READINGS):
            time.sleep(duration_s / READINGS)
            readings.append([memory_mb(node, "VmRSS") for node in (idle, used)])
            print(readings[-1])
        assert max(memory_mb(idle), memory_mb(used)) < QUIET_CEILING_MB
    for samples in zip(*readings, strict=True):
        assert fmean(samples[-10:]) < fmean(samples[10:20]) + 1
