"""``walrusmq bench``: measure a broker's throughput and latency."""

import asyncio
import json
import os
import sys
from typing import TYPE_CHECKING, Any

import click

from walrusmq.cli.connecting.bootstrap import bootstrap_option
from walrusmq.cli.parsing.commands import command, json_option
from walrusmq.cli.topics.command import delete_scratch
from walrusmq.client.servers import Servers
from walrusmq.runtime.timing import clocks

if TYPE_CHECKING:
    from walrusmq.client import Consumer, Producer

MAX_RECORDS = 100_000_000
MAX_RECORD_BYTES = 1_000_000
ROUND_TRIPS = 500
AT_ONCE = 1_000
"""Records between two updates of the progress bar."""


@command("bench")
@click.option(
    "--records",
    type=click.IntRange(1, MAX_RECORDS),
    default=200_000,
    metavar="N",
    help="The number of records. Default: 200000.",
)
@click.option(
    "--size",
    type=click.IntRange(1, MAX_RECORD_BYTES),
    default=1_000,
    metavar="BYTES",
    help="The size of each record. Default: 1000.",
)
@json_option
@bootstrap_option
async def bench(records: int, size: int, as_json: bool, bootstrap: Servers) -> None:
    """Measure a broker's throughput and latency.

    The records go to a temporary topic. This command is a Python client, so it may be the bottleneck for a fast broker.
    """
    from walrusmq.client import Admin, Consumer, Producer

    topic = f"walrusmq-bench-{os.urandom(4).hex()}"
    async with Admin(bootstrap) as admin:
        await admin.create_topic(topic, partitions=1)
        try:
            async with Producer(bootstrap, compression_type=None) as producer:
                produced_s = await _produce(producer, topic, records, size)
                trips_ms = await _round_trips(producer, topic, size)
            async with Consumer(bootstrap, topic) as consumer:
                consumed_s = await _consume(consumer, records)
        finally:
            await delete_scratch(admin, topic)
    result = {
        "records": records,
        "record_bytes": size,
        "produced_per_s": round(records / produced_s),
        "consumed_per_s": round(records / consumed_s),
        "p50_ms": round(trips_ms[len(trips_ms) // 2], 2),
        "p99_ms": round(trips_ms[len(trips_ms) * 99 // 100], 2),
    }
    click.echo(json.dumps(result) if as_json else _in_words(result))


def _in_words(result: dict[str, Any]) -> str:
    megabytes = result["record_bytes"] / 1_000_000
    return "\n".join(
        (
            f"produce  {result['produced_per_s']:>11,} records/s  {result['produced_per_s'] * megabytes:,.0f} MB/s",
            f"consume  {result['consumed_per_s']:>11,} records/s  {result['consumed_per_s'] * megabytes:,.0f} MB/s",
            f"one by one, acknowledged  p50 {result['p50_ms']} ms, p99 {result['p99_ms']} ms",
        )
    )


def _progress(records: int, label: str) -> Any:
    """A bar on a terminal."""
    return click.progressbar(length=records, label=label, file=sys.stderr, hidden=not sys.stderr.isatty())


async def _produce(producer: Producer, topic: str, records: int, size: int) -> float:
    """Produce the records, and return how many seconds it took."""
    value = os.urandom(size)
    began = clocks.steady_s()
    with _progress(records, "produce") as progress:
        for start in range(0, records, AT_ONCE):
            several = min(AT_ONCE, records - start)
            deliveries = [await producer.enqueue(topic, value) for _ in range(several)]
            progress.update(several)
        await producer.flush()
        await asyncio.gather(*deliveries)
    return clocks.steady_s() - began


async def _round_trips(producer: Producer, topic: str, size: int) -> list[float]:
    """Send records one at a time, and return their sorted latencies in ms."""
    value = os.urandom(size)
    trips_ms = []
    for _ in range(ROUND_TRIPS):
        began = clocks.steady_s()
        await producer.send(topic, value)
        trips_ms.append((clocks.steady_s() - began) * 1000)
    return sorted(trips_ms)


async def _consume(consumer: Consumer, records: int) -> float:
    """Consume the records, and return how many seconds it took."""
    began = clocks.steady_s()
    left = records
    with _progress(records, "consume") as progress:
        async for batch in consumer.batches():
            progress.update(len(batch))
            left -= len(batch)
            if left <= 0:
                break
    return clocks.steady_s() - began
