"""A real Apache Kafka broker to compare with, set up to be small and to start quickly."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from support.processes.broker_process import free_address

from benchmarks.apache_kafka import KafkaUnavailable, prepare_kafka
from benchmarks.starting import started

JAVA_OPTIONS = ("-Xmx512M", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
PROPERTIES = """
log.cleaner.dedupe.buffer.size=4194304
offsets.topic.num.partitions=3
transaction.state.log.num.partitions=3
share.coordinator.state.topic.num.partitions=3
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
log.retention.ms=-1
group.initial.rebalance.delay.ms=0
"""


@contextmanager
def running_kafka(folder: Path, more_properties: str = "") -> Iterator[str]:
    """Start Kafka and yield its address, or skip the test. Set KAFKA_BOOTSTRAP to use a running broker instead."""
    if not more_properties and (running := os.environ.get("KAFKA_BOOTSTRAP")):
        yield running
        return
    address = free_address()
    try:
        command = prepare_kafka(folder, address, free_address(), JAVA_OPTIONS, PROPERTIES + more_properties)
    except KafkaUnavailable as error:
        pytest.skip(str(error))
    with started(command, address, folder):
        yield address
