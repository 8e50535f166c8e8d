"""How many handlers ``Consumer.process`` keeps busy on a backlog, and in how much memory.

Each backlog has as many lanes as there are workers: keys in one partition, or partitions without keys.
Each handler waits for 50 ms. The consumer runs in a process of its own.
"""

import argparse
import asyncio
import random
import sys
import time
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context

import psutil

from benchmarks.target import own_broker
from walrusmq import Consumer, Producer, Record

HANDLER_S = 0.05
WARM_UP_S = 2.0
VALUE_BYTES = 1000


async def fill(bootstrap: str, topic: str, lanes: str, workers: int, records: int) -> None:
    async with Producer(bootstrap) as producer:
        for number in range(records):
            value = random.randbytes(VALUE_BYTES)
            if lanes == "keys":
                await producer.enqueue(topic, value, key=b"%d" % random.randrange(workers))
            else:
                await producer.enqueue(topic, value, partition=number % workers)


async def measure(bootstrap: str, topic: str, workers: int, seconds: float) -> tuple[float, int]:
    """Return the mean number of running handlers, and the process's memory in bytes."""
    busy_s = 0.0

    async def handle(record: Record) -> None:
        nonlocal busy_s
        began = time.monotonic()
        await asyncio.sleep(HANDLER_S)
        busy_s += max(min(time.monotonic(), end) - max(began, end - seconds), 0)

    async with Consumer(bootstrap, topic) as consumer:
        end = time.monotonic() + WARM_UP_S + seconds
        processing = asyncio.create_task(consumer.process(handle, concurrency=workers))
        await asyncio.sleep(WARM_UP_S + seconds)
        memory_bytes = psutil.Process().memory_info().rss

        consumer.stop_processing()
        await processing
    return busy_s / seconds, memory_bytes


def measure_here(bootstrap: str, topic: str, workers: int, seconds: float) -> tuple[float, int]:
    return asyncio.run(measure(bootstrap, topic, workers, seconds))


def main(arguments: list[str]) -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.handlers", description=__doc__)
    parser.add_argument("--records", type=int, default=250_000, help="the backlog, which is then doubled")
    parser.add_argument("--seconds", type=float, default=4)
    options = parser.parse_args(arguments)

    print("| lanes | workers | backlog MB | busy handlers | memory MB |\n|---|---|---|---|---|")
    for lanes, workers in ("keys", 8), ("keys", 256), ("partitions", 8), ("partitions", 256):
        with own_broker({}) as broker, broker.topic(1 if lanes == "keys" else workers) as topic:
            for fills in 1, 2:
                asyncio.run(fill(broker.bootstrap, topic, lanes, workers, options.records))
                with ProcessPoolExecutor(1, get_context("spawn")) as process:
                    measuring = process.submit(measure_here, broker.bootstrap, topic, workers, options.seconds)
                    busy, memory_bytes = measuring.result()

                backlog_mb = fills * options.records * VALUE_BYTES / 1e6
                print(f"| {lanes} | {workers} | {backlog_mb:.0f} | {busy:.1f} | {memory_bytes / 1e6:.0f} |")


if __name__ == "__main__":
    main(sys.argv[1:])
