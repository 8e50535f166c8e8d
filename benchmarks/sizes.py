"""The memory, open files and disk space of a node, for docs/guides/production.md: ``python -m benchmarks.sizes``.

Three nodes run with the default settings, so each has a replica of every partition. Each step adds to the load of the
steps before it. A figure is the largest among the three nodes. This needs Linux, because it reads ``/proc``.
"""

import argparse
import contextlib
import os
import resource
import socket
import struct
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from confluent_kafka.cimpl import NewTopic

from benchmarks.local_cluster import LocalNode, local_cluster
from benchmarks.process import BYTES_PER_MB
from benchmarks.report import machine

RECORD_BYTES = 1000
SETTLING_S = 5
PATIENCE_S = 240
"""This limit is generous, so that sizes can be measured on a busy machine too."""
BLOCK_BYTES = 512
"""The unit of ``st_blocks``."""
API_VERSIONS_FRAME = struct.pack(">ihhih", 10, 18, 0, 1, -1)
"""The smallest request: its size, API key, version, correlation id and a null client id."""


def write_and_read(node: LocalNode, topic: str, partitions: int, records: int) -> None:
    """Spread records evenly over the partitions of a topic, and read as many back."""
    config = {"bootstrap.servers": node.target.bootstrap}
    producer = Producer({**config, "enable.idempotence": True, "queue.buffering.max.messages": 0, "linger.ms": 100})
    value = os.urandom(RECORD_BYTES)
    for number in range(records):
        producer.produce(topic, value, partition=number % partitions)
    if producer.flush(PATIENCE_S):
        raise RuntimeError(f"{topic} hasn't accepted all records")
    with contextlib.closing(Consumer({**config, "group.id": "unused", "fetch.queue.backoff.ms": 10})) as consumer:
        consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in range(partitions)])
        for _ in range(records):
            message = consumer.poll(PATIENCE_S)
            if message is None or message.error():
                raise RuntimeError(f"{topic} hasn't returned all records")


def steps(node: LocalNode) -> Iterator[str]:
    """Add load through this node, and yield the name of each step once it is done."""
    yield "no topics"
    for topic, partitions, total in (("first", 100, 100), ("second", 900, 1000)):
        node.create([NewTopic(topic, partitions)])
        write_and_read(node, topic, partitions, records=partitions)
        yield f"{total:,} partitions, with one record each"
    host, _, port = node.target.bootstrap.rpartition(":")
    with contextlib.ExitStack() as connections:
        for _ in range(1000):
            connection = connections.enter_context(socket.create_connection((host, int(port)), PATIENCE_S))
            connection.sendall(API_VERSIONS_FRAME)
            if not connection.recv(4096):
                raise RuntimeError("the node has closed a connection")
        yield "and 1,000 idle connections"
        write_and_read(node, "first", 100, records=500_000)
        yield "and 500 MB written and read at full speed"


def sizes(node: LocalNode) -> tuple[float, float, float]:
    """The node's peak resident memory in MB, its open files and sockets, and its allocated disk space in MB."""
    process = Path(f"/proc/{node.pid}")
    peak_kib = int((process / "status").read_text().partition("VmHWM:")[2].split()[0])
    blocks = 0
    for path in node.folder.rglob("*"):
        with contextlib.suppress(FileNotFoundError):  # the node has renamed a temporary file
            blocks += path.stat().st_blocks
    return peak_kib * 1024 / BYTES_PER_MB, len(list((process / "fd").iterdir())), blocks * BLOCK_BYTES / BYTES_PER_MB


def main(arguments: Sequence[str] | None = None) -> None:
    argparse.ArgumentParser(description=__doc__).parse_args(arguments)
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    sys.stdout.write(f"{machine()}\n\n| load | peak memory, MB | open files | disk, MB |\n|---|---:|---:|---:|\n")
    with local_cluster() as nodes:
        for name in steps(nodes[0]):
            time.sleep(SETTLING_S)
            largest = (max(figures) for figures in zip(*map(sizes, nodes), strict=True))
            sys.stdout.write(f"| {name} | {' | '.join(f'{figure:,.0f}' for figure in largest)} |\n")
            sys.stdout.flush()


if __name__ == "__main__":
    main()
