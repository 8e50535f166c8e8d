"""A real Apache Kafka broker to compare with. Maven fetches it."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from support.broker_process import free_address

from walrusmq.client import Admin, ClientError

POM = Path(__file__).with_name("apache-kafka") / "pom.xml"
PROPERTIES = """
process.roles=broker,controller
node.id=1
listeners=PLAINTEXT://{address},CONTROLLER://{controller}
controller.listener.names=CONTROLLER
controller.quorum.voters=1@{controller}
log.dirs={folder}/log
log.cleaner.dedupe.buffer.size=4194304
offsets.topic.replication.factor=1
offsets.topic.num.partitions=3
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
log.retention.ms=-1
group.initial.rebalance.delay.ms=0
"""
CLUSTER_ID = "d2FscnVzbXEtdGVzdHMtMQ"
KAFKA_START_S = 100


@contextmanager
def running_kafka(folder: Path, more_properties: str = "") -> Iterator[str]:
    """Yield its address. Set KAFKA_BOOTSTRAP to use a running one. Skips the test if Kafka isn't available."""
    if not more_properties and (running := os.environ.get("KAFKA_BOOTSTRAP")):
        yield running
        return
    java = ["java", "-Xmx512M", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", _class_path(folder)]
    address, properties = free_address(), folder / "server.properties"
    properties.write_text(
        (PROPERTIES + more_properties).format(address=address, controller=free_address(), folder=folder)
    )
    subprocess.run([*java, "kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", properties], check=True)
    with (folder / "output").open("wb") as log:
        process = subprocess.Popen([*java, "kafka.Kafka", properties], stdout=log, stderr=log)
    try:
        asyncio.run(_answers(address))
        yield address
    finally:
        process.send_signal(signal.SIGKILL)
        process.wait()


def _class_path(folder: Path) -> str:
    if not (shutil.which("java") and shutil.which("mvn")):
        pytest.skip("Apache Kafka needs java and mvn")
    listing = folder / "classpath"
    command = ["mvn", "-q", "-B", "-f", str(POM), f"-Dmdep.outputFile={listing}", "dependency:build-classpath"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        pytest.skip(f"Maven can't fetch Apache Kafka: {done.stdout[:300]}")
    return listing.read_text()


async def _answers(address: str) -> None:
    deadline = time.monotonic() + KAFKA_START_S
    while True:
        try:
            async with Admin(address):
                return
        except ClientError:
            if time.monotonic() > deadline:
                raise
            await asyncio.sleep(0.2)
