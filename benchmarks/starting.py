"""The time from spawning a broker to its first response, and its idle memory."""

import contextlib
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from confluent_kafka.cimpl import NewTopic

from benchmarks.process import cpu_s, resident_mb
from benchmarks.target import PATIENCE_S, Target, logged, serve_command, spawn
from benchmarks.throughput import Figure
from walrusmq.protocol.frames import encode_request
from walrusmq.protocol.messages.metadata import MetadataRequest

METADATA_VERSION = 8
IDLE_S = 5.0
#: Apache Kafka can take this long on a busy machine.
START_TIMEOUT_S = 100.0
#: Below the ephemeral port range.
PORTS = range(19_092, 32_768)


def start_figure(partitions: int) -> Figure:
    """Start on a data folder with this many empty partitions, after a clean shutdown."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (address,) = free_addresses(1)
        command = serve_command(folder, {"listen": address})
        if partitions:
            with started(command, address, folder) as (process, _):
                target = Target(address, process.pid)
                for future in target.admin.create_topics([NewTopic("empty", partitions, 1)]).values():
                    future.result(PATIENCE_S)
                process.terminate()
                process.wait(PATIENCE_S)
        return idle_figure(command, address, folder)


def idle_figure(command: list[str], address: str, folder: Path, idle_s: float = IDLE_S) -> Figure:
    """Start a broker, and leave it idle for a while."""
    with started(command, address, folder) as (process, response_s):
        used_s = cpu_s(process.pid)
        time.sleep(idle_s)
        return {
            "first_answer_ms": response_s * 1000,
            "idle_mb": resident_mb(process.pid),
            "idle_cpu_percent": (cpu_s(process.pid) - used_s) / idle_s * 100,
        }


def free_addresses(count: int) -> list[str]:
    """Addresses with free ports outside the ephemeral range, so that other sockets can't take them first."""
    addresses = []
    for port in PORTS:
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", port))
            addresses.append(f"127.0.0.1:{port}")
        if len(addresses) == count:
            return addresses
    raise RuntimeError(f"fewer than {count} ports from {PORTS.start} on are free")


@contextlib.contextmanager
def started(command: list[str], address: str, folder: Path) -> Iterator[tuple[subprocess.Popen[bytes], float]]:
    """Yield a broker's process, and the seconds until its first response. It is killed afterwards."""
    began = time.perf_counter()
    process = spawn(command, folder)
    try:
        while not _answers(address):
            waited_s = time.perf_counter() - began
            if process.poll() is not None or waited_s > START_TIMEOUT_S:
                raise RuntimeError(f"the broker did not start: {logged(folder).strip()}")
            time.sleep(max(0.001, waited_s / 500))  # constant polling would take CPU from a slow start
        yield process, time.perf_counter() - began
    finally:
        process.kill()
        process.wait()


def _answers(address: str) -> bool:
    """Whether a Metadata request gets an answer."""
    host, port = address.rsplit(":", 1)
    try:
        with socket.create_connection((host, int(port)), START_TIMEOUT_S) as connection:
            connection.sendall(encode_request(MetadataRequest(topics=[]), METADATA_VERSION, 1, "start"))
            return len(connection.recv(4)) == 4
    except ConnectionError:
        return False
