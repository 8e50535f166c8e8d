"""The time from startup to the first response, and the memory of an idle broker.

Even CPU time varies with the machine, its load and the build of Python. So the *cost* of a start is its CPU time
divided by that of `REFERENCE`. ``pytest -s`` prints the measurements, and ``benchmarks`` measures real seconds.
"""

import os
import subprocess
import sys
import time
from pathlib import Path

import pytest
from confluent_kafka.admin import AdminClient, NewTopic
from support.processes.broker_process import BrokerProcess, free_address, installed_command
from support.waiting import PROCESS_PATIENCE_S
from support.wire.raw_client import RawClient

from walrusmq.protocol.messages.metadata import MetadataRequest

REFERENCE = "import asyncio, click, construct, time; print(time.process_time())"
MAX_COST = 5
IDLE_MB = 60
PARTITIONS = 1000
MAX_COST_WITH_PARTITIONS = 2 * MAX_COST
IDLE_WITH_PARTITIONS_MB = 100
STARTS = 3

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
    """The lowest cost of several starts, and the memory use after the last."""
    times, costs = [], []
    for _ in range(STARTS):
        reference_s = float(subprocess.check_output([sys.executable, "-c", REFERENCE]))
        times.append(first_answer_s(broker, address))
        costs.append(times[-1] / reference_s)
        broker.wait_ready()
        memory_mb = broker.memory_mb()
        assert broker.stop() == 0
    print(f"first answer after {min(times):.3f} s (cost: {min(costs):.1f} to {max(costs):.1f}), {memory_mb:.1f} MB")
    return min(costs), memory_mb


@pytest.mark.usefixtures("children_without_coverage")
def test_an_empty_broker_starts_fast_and_uses_little_memory(tmp_path: Path) -> None:
    address = free_address()
    cost, memory_mb = measure(BrokerProcess(tmp_path, {"listen": address}, installed_command()), address)
    assert cost <= MAX_COST
    assert memory_mb <= IDLE_MB


def test_a_thousand_empty_partitions_cost_little(tmp_path: Path) -> None:
    address = free_address()
    broker = BrokerProcess(tmp_path, {"listen": address}, installed_command()).start()
    admin = AdminClient({"bootstrap.servers": address})
    for future in admin.create_topics([NewTopic("wide", PARTITIONS, 1)], request_timeout=PROCESS_PATIENCE_S).values():
        future.result(PROCESS_PATIENCE_S)
    assert broker.stop() == 0
    cost, memory_mb = measure(broker, address)
    assert cost <= MAX_COST_WITH_PARTITIONS
    assert memory_mb <= IDLE_WITH_PARTITIONS_MB
