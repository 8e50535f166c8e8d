"""What an object store bills for a month: ``python -m benchmarks.store_bill``.

One node with a folder store runs each load for some hours, with all intervals shortened in proportion. Its requests and
bytes are counted, and scaled to 30 days. A partition's row has only the requests for its segments and tails.
"""

import argparse
import asyncio
import math
import random
import re
import tempfile
import time
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import NamedTuple

from benchmarks.report import machine
from walrusmq.broker.bucket_interface import Bucket, ListedObject
from walrusmq.broker.node import Node
from walrusmq.broker.object_store import availability
from walrusmq.broker.object_store.bucket import PART_BYTES, open_bucket
from walrusmq.broker.settings import Settings
from walrusmq.client import Admin, Producer
from walrusmq.runtime.disk.files import Buffer

TOPIC = "billed"
MONTH_MINUTES = 30 * 24 * 60
WRITES_PER_MINUTE = 3
LISTED_PER_REQUEST = 1_000
RECORD_BYTES = 100_000
CHECK_S = availability.CHECK_S
INTERVALS_MS = {
    "remote.storage.upload.ms": 240_000,
    "remote.snapshot.interval.ms": 300_000,
    "remote.storage.delete.delay.ms": 3_600_000,
    "log.cleaner.backoff.ms": 15_000,
    "log.segment.delete.delay.ms": 60_000,
    "monitor.check.ms": 10_000,
}
PORTS = dict.fromkeys(("listen", "http.listen", "internal.listen"), "127.0.0.1:0")
REQUESTS = ("PUT", "LIST", "GET")


class Load(NamedTuple):
    name: str
    minutes: int
    speed: int
    """How much faster than real time it runs."""
    partitions: int = 1
    bytes_per_s: int = 0
    table_keys: int = 0
    """If set, the topic is compacted, and each write replaces one of this many keys."""


LOADS = (
    Load("a node without records", minutes=30, speed=30),
    Load("a quiet partition, 1 KB/s", minutes=290, speed=240, partitions=4, bytes_per_s=1_000),
    Load("a busy partition, 100 KB/s", minutes=57, speed=20, bytes_per_s=100_000),
    Load("a table of 12 MB, 1 KB changed every 20 s", minutes=60, speed=30, bytes_per_s=50, table_keys=12_000),
)


class CountingBucket:
    """Counts the requests that S3 would get. HEAD counts as GET, since it costs the same. Deletions are free."""

    def __init__(self, bucket: Bucket, counted: str) -> None:
        """Only the keys that match the pattern ``counted`` count."""
        self._counted = re.compile(counted)
        self._bucket = bucket
        self.counts: Counter[str] = Counter()

    def _count(self, key: str, **counts: int) -> None:
        if self._counted.search(key):
            self.counts.update(counts)

    async def get(self, key: str, start: int = 0, end: int | None = None) -> Buffer:
        self._count(key, GET=1)
        data = await self._bucket.get(key, start, end)
        self._count(key, down=len(data))
        return data

    async def size_of(self, key: str) -> int:
        self._count(key, GET=1)
        return await self._bucket.size_of(key)

    async def put(self, key: str, data: Buffer) -> None:
        self._count(key, PUT=1, up=len(data))
        await self._bucket.put(key, data)

    async def put_parts(self, key: str, parts: AsyncIterator[Buffer]) -> None:
        await self._bucket.put_parts(key, parts)
        size_bytes = await self._bucket.size_of(key)
        self._count(key, PUT=2 + math.ceil(size_bytes / PART_BYTES), up=size_bytes)  # two begin and end the upload

    async def create(self, key: str, data: bytes) -> bool:
        self._count(key, PUT=1, up=len(data))
        return await self._bucket.create(key, data)

    async def delete(self, keys: Sequence[str]) -> None:
        await self._bucket.delete(keys)

    async def list(self, prefix: str) -> AsyncIterator[Sequence[ListedObject]]:
        count = 0
        async for listed in self._bucket.list(prefix):
            count += len(listed)
            yield listed
        self._count(prefix, LIST=1 + count // LISTED_PER_REQUEST)

    async def folders(self) -> Sequence[str]:
        self._count("", LIST=1)
        return await self._bucket.folders()

    async def close(self) -> None:
        await self._bucket.close()


async def create_topic(node: Node, producer: Producer, load: Load) -> None:
    """A table is filled, and uploaded as one segment."""
    async with Admin(node.bootstrap_servers) as admin:
        if not load.table_keys:
            await admin.create_topic(TOPIC, partitions=load.partitions)
            return

        await admin.create_topic(TOPIC, partitions=1, configs={"cleanup.policy": "compact"})
        for key in range(load.table_keys):
            await producer.enqueue(TOPIC, random.randbytes(1_000), key=b"%d" % key)
        await producer.flush()
        await admin.alter_configs(TOPIC, {"max.compaction.lag.ms": str(10_000 // load.speed)})

    while not node.metrics.compactions:  # noqa: ASYNC110
        await asyncio.sleep(0.05)


async def write(producer: Producer, load: Load) -> None:
    began_s = time.monotonic()
    write_bytes = load.bytes_per_s * 60 // WRITES_PER_MINUTE
    value = random.randbytes(min(write_bytes, RECORD_BYTES))

    for number in range(1, load.minutes * WRITES_PER_MINUTE + 1):
        key = b"%d" % random.randrange(load.table_keys) if load.table_keys else None
        for index in range(load.partitions):
            for _ in range(math.ceil(write_bytes / RECORD_BYTES)):
                await producer.enqueue(TOPIC, value, key=key, partition=index)
        await asyncio.sleep(began_s + number * 60 / WRITES_PER_MINUTE / load.speed - time.monotonic())
    await producer.flush()


async def measure(load: Load, folder: Path) -> dict[str, float]:
    """The counts for one partition and a month."""
    url = (folder / "bucket").as_uri()
    intervals = {name: interval_ms // load.speed for name, interval_ms in INTERVALS_MS.items()}
    settings = Settings.load({"data.dir": str(folder / "data"), "remote.storage.url": url, **PORTS, **intervals})
    availability.CHECK_S = CHECK_S / load.speed  # it has no setting

    bucket = CountingBucket(open_bucket(url, settings), "/(segments|tails)/" if load.bytes_per_s else "")
    node = Node(settings, bucket=bucket)
    await node.start()
    try:
        async with Producer(node.bootstrap_servers) as producer:
            await create_topic(node, producer, load)
            bucket.counts.clear()
            await write(producer, load)

        factor = MONTH_MINUTES / load.minutes / load.partitions
        return {what: bucket.counts[what] * factor for what in (*REQUESTS, "up", "down")}
    finally:
        await node.stop()


def row_of(load: Load) -> str:
    with tempfile.TemporaryDirectory() as folder:
        counts = asyncio.run(measure(load, Path(folder)))

    sizes = load.bytes_per_s * 60 * MONTH_MINUTES, counts["up"], counts["down"]
    cells = [load.name, *(f"{round(counts[what], -2):,.0f}" for what in REQUESTS)]
    cells += [f"{size_bytes / 1e9:.1f}" for size_bytes in sizes]
    return f"| {' | '.join(cells)} |"


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.store_bill", description=__doc__)
    parser.add_argument("--only", default="", metavar="WORD", help="only the loads with this word in their names")
    parser.add_argument("--minutes", type=int, help="the length of each load, in the shortened time")
    arguments = parser.parse_args()

    print(machine(), end="\n\n")
    print("| in 30 days | PUT | LIST | GET | GB written | GB uploaded | GB downloaded |")
    print("| --- " * 7 + "|")
    for load in LOADS:
        if arguments.only in load.name:
            print(row_of(load._replace(minutes=arguments.minutes or load.minutes)), flush=True)


if __name__ == "__main__":
    main()
