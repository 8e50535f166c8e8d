"""The time from startup to the first response, and the memory of an idle broker.

The targets assume a dedicated core, so the tests allow ``LENIENCE`` times as long. ``pytest -s`` prints the
measurements, and ``benchmarks`` measures them properly.
"""

from __future__ import annotations

import os
import sys
import time
from pathlib import Path

import pytest
from confluent_kafka.admin import AdminClient, NewTopic
from support.broker_process import BrokerProcess, free_address, installed_command
from support.raw_client import RawClient
from support.waiting import PROCESS_PATIENCE_S

from walrusmq.protocol.messages.metadata import MetadataRequest

FIRST_ANSWER_S = 0.3
IDLE_MB = 60
PARTITIONS = 1000
FIRST_ANSWER_WITH_PARTITIONS_S = 1.5
IDLE_WITH_PARTITIONS_MB = 100
LENIENCE = 3
STARTS = 5

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")]


def first_answer_s(broker: BrokerProcess, address: str) -> float:
    """CPU seconds from spawn to the first Metadata response that lists a broker. Startup is mostly CPU-bound."""
    began = time.monotonic()
    broker.launch()
    while True:
        try:
            with RawClient(address) as client:
                assert client.ask(MetadataRequest(topics=[]), 8).brokers
                return cpu_s(broker.pid)
        except ConnectionError:
            assert time.monotonic() < began + PROCESS_PATIENCE_S, broker.log_text()
            time.sleep(0.001)


def cpu_s(pid: int) -> float:
    """The total CPU time of a process, from /proc."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def measure(broker: BrokerProcess, address: str) -> tuple[float, float]:
    """The best time to first response over several starts, and the memory use after the last."""
    times = []
    for _ in range(STARTS):
        times.append(first_answer_s(broker, address))
        broker.wait_ready()
        memory_mb = broker.memory_mb()
        assert broker.stop() == 0
    print(f"first answer after {min(times):.3f} s (of {STARTS}: {max(times):.3f} s at the most), {memory_mb:.1f} MB")
    return min(times), memory_mb


def test_an_empty_broker_starts_fast_and_uses_little_memory(tmp_path: Path) -> None:
    address = free_address()
    answer_s, memory_mb = measure(BrokerProcess(tmp_path, {"listen": address}, installed_command()), address)
    assert answer_s <= LENIENCE * FIRST_ANSWER_S
    assert memory_mb <= IDLE_MB


def test_a_thousand_empty_partitions_cost_little(tmp_path: Path) -> None:
    address = free_address()
    broker = BrokerProcess(tmp_path, {"listen": address}, installed_command()).start()
    admin = AdminClient({"bootstrap.servers": address})
    for future in admin.create_topics([NewTopic("wide", PARTITIONS, 1)], request_timeout=PROCESS_PATIENCE_S).values():
        future.result(PROCESS_PATIENCE_S)
    assert broker.stop() == 0
    answer_s, memory_mb = measure(broker, address)
    assert answer_s <= LENIENCE * FIRST_ANSWER_WITH_PARTITIONS_S
    assert memory_mb <= IDLE_WITH_PARTITIONS_MB
