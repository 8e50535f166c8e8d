"""How the commands and the clients grow with their job: ``python -m benchmarks.tenfold [NAME...]``.

Each job runs in a process of its own, at one and at ten times the groups, members, partitions or records. The figures
are those of that process. Its CPU and memory include Python's start. It needs Linux. A name chooses a dimension, or the
jobs that contain it. ``records:produce`` chooses both.

Left out are the commands whose work doesn't depend on these four, such as ``users``, and those that only ask the
cluster to do something and wait for it, such as ``node drain``.
"""

import asyncio
import contextlib
import json
import os
import resource
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Coroutine, Iterator
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, NamedTuple

from walrusmq import Admin, Consumer, Producer, ShareConsumer, TopicPartition, blocking
from walrusmq.cli import main as run_command
from walrusmq.client.network.connection import Connection
from walrusmq.protocol.messages.describe_log_dirs import DescribeLogDirsRequest
from walrusmq.runtime.text.shell_commands import CLUSTER_COMMANDS
from walrusmq.testing import Broker

VALUE = bytes(range(65, 115)) * 2


class Size(NamedTuple):
    groups: int = 2
    members: int = 1
    partitions: int = 4
    records: int = 1000


SIZES = {"groups": 30, "members": 3, "partitions": 20, "records": 5000}
"""The small size of each dimension."""
COPY = "copy orders --from SOURCE --to TARGET"
JOBS = {
    "groups": [
        "groups list",
        "groups describe job-0",
        "kafka-consumer-groups --bootstrap-server SOURCE --describe --all-groups",
        "doctor",
        COPY,
        "redrive dlq.orders --yes",
        "groups delete ALL_GROUPS --yes",
        "topics delete orders --yes",
    ],
    "members": ["groups list", "groups describe running", "clients", "doctor", "Consumer.join", "ShareConsumer.join"],
    "partitions": [
        "topics list",
        "topics describe orders",
        "kafka-topics --bootstrap-server SOURCE --describe",
        "kafka-get-offsets --bootstrap-server SOURCE --topic orders",
        "state orders --all",
        "nodes",
        "doctor",
        "dump FOLDER",
        "groups list",
        "groups describe job-0",
        "groups skip job-0",
        "groups reset job-1 --to earliest",
        "groups delete-offsets job-1 --topic orders --yes",
        "consume orders",
        "consume orders --last 1",
        "consume orders --group printing",
        "get orders",
        "Consumer.seek",
        "Consumer.read",
        "Consumer.process",
        "Consumer.lag",
        "ShareConsumer.getone",
        "ShareConsumer.getmany",
        "ShareConsumer.process",
        COPY,
        "redrive orders --to quiet",
        "redrive dlq.orders --yes",
        "produce orders --json",
        "Producer.enqueue",
        "Producer.transaction",
        "transactions list --all",
        "transactions describe tenfold",
        "topics alter orders --config retention.ms=30d",
        "rollover orders",
        "balance orders",
        "topics create wide --partitions PARTITIONS",
        "topics delete orders --yes",
    ],
    "records": [
        "groups describe job-0",
        "dump FOLDER --records",
        "consume orders",
        "consume orders --key 1",
        "consume orders --share-group printing --from-beginning",
        "kafka-console-consumer --bootstrap-server SOURCE --topic orders --from-beginning --max-messages RECORDS",
        "Consumer.read",
        "Consumer.process",
        "blocking.Consumer",
        "ShareConsumer.getone",
        "ShareConsumer.getmany",
        "ShareConsumer.process",
        COPY,
        "redrive dlq.orders --yes",
        "groups skip job-0 --partition 0 --offset LAST --wait 0",
        "produce lines",
        "produce new --json",
        "kafka-console-producer --bootstrap-server SOURCE --topic lines",
        "Producer.enqueue",
        "Producer.transaction",
        "blocking.Producer",
    ],
}
"""Those that change the topic come last. `measure` fills in the words in capitals. The commands are `Admin`'s jobs."""
TAKEN_ONE_BY_ONE = 10
"""``getone`` and the blocking producer may make a request for each record, so they take only one in this many."""


async def enqueue(address: str, size: Size) -> None:
    async with Producer(address) as producer:
        for number in range(size.records):
            await producer.enqueue("orders", VALUE, key=b"%d" % number)


async def read(address: str, size: Size) -> None:
    async with Consumer(address, "orders", group="reading") as consumer:
        assert len([None async for _ in consumer.read(until="end")]) == size.records


async def process(address: str, size: Size) -> None:
    async def handle(record: object) -> None:
        """Only the client's own work counts."""

    async with Consumer(address, "orders", group="processing") as consumer:
        await consumer.process(handle, concurrency=8, until="end")


async def seek(address: str, size: Size) -> None:
    async with Consumer(address) as consumer:
        for index in range(size.partitions):
            await consumer.assign([TopicPartition("orders", index)])
            consumer.seek(TopicPartition("orders", index), 1)
            await consumer.getone()


async def measure_lag(address: str, size: Size) -> None:
    async with Consumer(address, "orders") as consumer:
        assert sum((await consumer.lag()).values()) == size.records


async def join(address: str, size: Size, kind: type[Consumer | ShareConsumer]) -> None:
    async with contextlib.AsyncExitStack() as members:
        await asyncio.gather(
            *(members.enter_async_context(kind(address, "quiet", group=kind.__name__)) for _ in range(size.members))
        )


async def share_one(address: str, size: Size) -> None:
    async with ShareConsumer(address, "orders", group="one", auto_offset_reset="earliest") as consumer:
        for _ in range(size.records // TAKEN_ONE_BY_ONE):
            consumer.accept(await consumer.getone())


async def share_many(address: str, size: Size) -> None:
    async with ShareConsumer(address, "orders", group="many", auto_offset_reset="earliest") as consumer:
        left = size.records
        while left:
            for records in (await consumer.getmany(timeout_ms=1000)).values():
                left -= len(records)
                for record in records:
                    consumer.accept(record)


async def share_work(address: str, size: Size) -> None:
    handled = count(1)

    async def handle(record: object) -> None:
        if next(handled) == size.records:
            consumer.stop_processing()

    async with ShareConsumer(address, "orders", group="work", auto_offset_reset="earliest") as consumer:
        await consumer.process(handle, concurrency=100)


async def transact(address: str, size: Size) -> None:
    async with Producer(address, transactional_id="tenfold") as producer, producer.transaction():
        for number in range(size.records):
            await producer.enqueue("orders", VALUE, key=b"%d" % number)


def enqueue_blocking(address: str, size: Size) -> None:
    with blocking.Producer(address) as producer:
        for number in range(size.records // TAKEN_ONE_BY_ONE):
            producer.enqueue("orders", VALUE, key=b"%d" % number)


def read_blocking(address: str, size: Size) -> None:
    with blocking.Consumer(address, "orders") as consumer:
        assert sum(1 for _ in consumer.read(until="end")) == size.records


CLIENT_JOBS: dict[str, Callable[[str, Size], Coroutine[Any, Any, None] | None]] = {
    "Producer.enqueue": enqueue,
    "Producer.transaction": transact,
    "Consumer.read": read,
    "Consumer.process": process,
    "Consumer.seek": seek,
    "Consumer.lag": measure_lag,
    "Consumer.join": partial(join, kind=Consumer),
    "ShareConsumer.join": partial(join, kind=ShareConsumer),
    "ShareConsumer.getone": share_one,
    "ShareConsumer.getmany": share_many,
    "ShareConsumer.process": share_work,
    "blocking.Producer": enqueue_blocking,
    "blocking.Consumer": read_blocking,
}


def count_traffic(figures: Counter[str]) -> None:
    """Count the requests and the received bytes, and note the most CPU that one step of the event loop takes."""
    send = Connection.send
    receive = Connection.buffer_updated
    step = asyncio.Handle._run

    def counted_send(*arguments: Any, **named: Any) -> Any:
        figures["requests"] += 1
        return send(*arguments, **named)

    def counted_receive(connection: Connection, nbytes: int) -> None:
        figures["received kB"] += nbytes / 1000
        receive(connection, nbytes)

    def timed_step(handle: asyncio.Handle) -> None:
        modules = len(sys.modules)
        began_s = time.thread_time()
        step(handle)
        if len(sys.modules) == modules:  # a step that imports doesn't grow with the job
            figures["longest step ms"] = max(figures["longest step ms"], (time.thread_time() - began_s) * 1000)

    Connection.send = counted_send
    Connection.buffer_updated = counted_receive
    asyncio.Handle._run = timed_step


def read_peak_memory_kb() -> int:
    """``getrusage`` would count the parent's memory too."""
    lines = Path("/proc/self/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("VmHWM"))


def run_job(job: str, address: str, size: Size, report: Path) -> None:
    """Run one job in this process."""
    figures: Counter[str] = Counter()
    count_traffic(figures)

    began_s = time.perf_counter()
    if job in CLIENT_JOBS:
        if work := CLIENT_JOBS[job](address, size):
            asyncio.run(work)
    elif status := run_command(job.split() + (["-b", address] if CLUSTER_COMMANDS.match(f"walrusmq {job}") else [])):
        sys.exit(status)

    usage = resource.getrusage(resource.RUSAGE_SELF)
    figures["s"] = time.perf_counter() - began_s
    figures["CPU s"] = usage.ru_utime + usage.ru_stime
    figures["MB"] = read_peak_memory_kb() / 1000
    report.write_text(json.dumps(figures))


async def fill_topics(address: str, size: Size) -> None:
    async with Producer(address, linger_ms=100) as producer:
        for number in range(size.records):
            offset, partition = divmod(number, size.partitions)
            await producer.enqueue("orders", VALUE, key=b"%d" % number, partition=partition)

            if offset % 10 == 0:
                origin = {"topic": "orders", "partition": partition, "offset": offset}
                await producer.enqueue("dlq.orders", headers={f"__dlq.errors.{k}": str(v) for k, v in origin.items()})


@contextlib.contextmanager
def filled_broker(size: Size) -> Iterator[str]:
    """A broker with a topic, a dead letter for each tenth record, groups that are behind, and one that runs."""
    with Broker() as broker, contextlib.ExitStack() as members:
        address = broker.bootstrap_servers
        broker.create_topic("orders", partitions=size.partitions)
        broker.create_topic("quiet", partitions=size.members)

        asyncio.run(fill_topics(address, size))

        with blocking.Admin(address) as admin:
            for group in range(size.groups):
                offsets = {TopicPartition("orders", index): group % 200 for index in range(size.partitions)}
                admin.reset_group(f"job-{group}", offsets)

        for _ in range(size.members):
            members.enter_context(blocking.Consumer(address, "quiet", group="running"))
        yield address


async def find_data_folder(address: str) -> str:
    async with Admin(address) as admin:
        return (await admin.ask(DescribeLogDirsRequest(topics=[]))).results[0].log_dir


def measure(dimension: str, factor: int, jobs: list[str], folder: Path) -> dict[str, dict[str, float]]:
    size = Size()._replace(**{dimension: SIZES[dimension] * factor})
    if dimension == "partitions":
        size = size._replace(records=50 * size.partitions)

    dump = folder / "dump"
    dump.write_text("".join(f'{{"key": "{number}", "value": "tea"}}\n' for number in range(size.records)))

    found = {}
    with filled_broker(size) as address, Broker() as target:
        blanks = {
            "SOURCE": address,
            "TARGET": target.bootstrap_servers,
            "FOLDER": asyncio.run(find_data_folder(address)),
            "ALL_GROUPS": " ".join(f"job-{group}" for group in range(size.groups)),
            "PARTITIONS": size.partitions,
            "RECORDS": size.records,
            "LAST": size.records // size.partitions - 1,
        }

        for job in jobs:
            words = " ".join(str(blanks.get(word, word)) for word in job.split())
            child = [sys.executable, "-m", __spec__.name, "--job", words, address, json.dumps(size), folder / "report"]
            with dump.open() as lines, open(os.devnull, "w") as nowhere:
                done = subprocess.run(
                    child, stdin=lines, stdout=nowhere, stderr=subprocess.PIPE, text=True, check=False
                )
            if done.returncode:
                sys.exit(f"{job} has failed: {done.stderr}")
            found[job] = Counter(json.loads((folder / "report").read_text()))
    return found


def is_chosen(name: str, dimension: str, job: str) -> bool:
    if name in JOBS:
        return name == dimension

    its_dimension, _, part = name.rpartition(":")
    return its_dimension in ("", dimension) and part in job


def main(names: list[str]) -> None:
    columns = {"s": ".1f", "CPU s": ".2f", "MB": ".0f", "requests": ",.0f", "received kB": ",.0f"}
    columns["longest step ms"] = ".0f"
    print(f"| job | grows | {' | '.join(columns)} |")
    print("| --- " * (len(columns) + 2) + "|")

    for dimension, known in JOBS.items():
        jobs = [job for job in known if not names or any(is_chosen(name, dimension, job) for name in names)]
        if not jobs:
            continue

        with tempfile.TemporaryDirectory() as folder:
            small, large = (measure(dimension, factor, jobs, Path(folder)) for factor in (1, 10))
        for job in jobs:
            cells = [f"{small[job][name]:{form}} → {large[job][name]:{form}}" for name, form in columns.items()]
            grows = f"{SIZES[dimension]:,} → {SIZES[dimension] * 10:,} {dimension}"
            print(f"| `{job}` | {grows} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    if sys.argv[1:2] == ["--job"]:
        _, _, words, bootstrap, sizes, path = sys.argv
        run_job(words, bootstrap, Size(*json.loads(sizes)), Path(path))
    else:
        main(sys.argv[1:])
