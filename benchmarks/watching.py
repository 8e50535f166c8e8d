"""The cost of monitoring a node with 2,000 partitions: ``python -m benchmarks.watching``.

All partitions get records between two samples, and a consumer group is behind in all of them.
"""

import asyncio
import tempfile
import time
from collections.abc import Awaitable, Callable
from statistics import mean

from walrusmq import Admin
from walrusmq.broker.node import Node
from walrusmq.broker.settings import Settings
from walrusmq.protocol.records.batch import Record, encode_batch

TOPICS = [f"topic-{number}" for number in range(20)]
PARTITIONS = 100
ROUNDS = 10
SCRAPE_INTERVAL_S = 15


async def measure(node: Node) -> None:
    def write() -> None:
        """Write in one iteration of the event loop, so that the next sample finds all partitions changed."""
        now_ms = node.clock.now_ms()
        batch = encode_batch([Record(0, now_ms, None, b"x")])
        for topic in TOPICS:
            for index in range(PARTITIONS):
                node.led.find(topic, index, -1).append(memoryview(bytearray(batch)), now_ms)

    async def cpu_s(look: Callable[[], Awaitable[object]]) -> float:
        """The mean CPU time of a sample. The first is left out, since it imports code."""
        taken = []
        for _ in range(ROUNDS + 1):
            write()
            began = time.process_time()
            await look()
            taken.append(time.process_time() - began)
        return mean(taken[1:])

    async def get(path: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        reader, writer = await asyncio.open_connection(*node.http_address, limit=1 << 24)
        writer.write(f"GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n".encode())
        assert b" 200 " in await reader.readline()
        return reader, writer

    async def scrape() -> None:
        for path in ("/metrics", "/metrics/kafka"):
            reader, writer = await get(path)
            await reader.read()
            writer.close()

    scrape_s = await cpu_s(scrape)
    print(f"a scrape of both pages: {scrape_s * 1000:.0f} ms, or {scrape_s / SCRAPE_INTERVAL_S:.2%} of a core")
    idle_s = await cpu_s(lambda: asyncio.sleep(1))
    events, viewer = await get("/live")
    watched_s = await cpu_s(lambda: events.readuntil(b"\n\n"))
    viewer.close()
    print(f"an open page: {watched_s - idle_s:.2%} of a core, against {idle_s:.2%} without it")


async def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        ports = dict.fromkeys(("listen", "internal.listen", "http.listen"), "127.0.0.1:0")
        async with (
            Node(Settings.load(ports | {"data.dir": folder, "fsync": "never"})) as node,
            Admin(node.bootstrap_servers) as admin,
        ):
            for topic in TOPICS:
                await admin.create_topic(topic, partitions=PARTITIONS)
            await admin.reset_group("behind", "earliest", *TOPICS)
            await measure(node)
        while node.is_stuck:  # syncing 2,000 logs may take longer than a stop waits
            await node.stop()


if __name__ == "__main__":
    asyncio.run(main())
