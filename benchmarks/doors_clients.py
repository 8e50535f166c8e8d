"""Compare each way into our Python clients with what a team would pick instead: ``python -m benchmarks.doors_clients``.

A figure is the CPU time of this process for each record, from a client's start to its close, with all its threads. The
two sides take turns, and the least of the runs counts. The rows of the slow link show the elapsed time instead.
"""

import argparse
import asyncio
import contextlib
import gc
import json
import multiprocessing
import random
import socket
import statistics
import sys
import time
import uuid
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, NamedTuple

import confluent_kafka
from faststream.kafka import KafkaBroker
from opentelemetry import propagate, trace
from opentelemetry.sdk.trace import TracerProvider

from benchmarks.report import machine
from benchmarks.target import PATIENCE_S, Target, own_broker
from walrusmq import ShareConsumer, blocking
from walrusmq.faststream import WalrusBroker
from walrusmq.opentelemetry import Tracing

PARTITIONS = 4
ROUND_TRIP_S = 0.03
LINK_READ_BYTES = 1 << 20
TRICKLE_PAUSE_S = 0.004
POLL_EVERY = 1000
WORDS = ["paid", "refund", "warehouse", "überweisung", "retry", "timeout", "customer", "basket", "shipped", "north"]


class Load(NamedTuple):
    """The records of one run, and a new topic. For a reading client, the topic has them already."""

    bootstrap: str
    topic: str
    records: list[tuple[bytes, bytes]]

    def confluent(self, **settings: object) -> dict[str, Any]:
        named = {name.replace("_", "."): value for name, value in settings.items()}
        return {"bootstrap.servers": self.bootstrap, "log_level": 0, **named}


type Work = Callable[[Load], Any]
"""It may be async. If it returns seconds, they are its figure."""


class Door(NamedTuple):
    """One row of the table, for small and for large records."""

    ours: Work
    theirs: Work
    peer: str = "confluent-kafka"
    share: float = 1.0
    """The part of ``--records`` that it gets."""
    reads: bool = False
    is_remote: bool = False


def new_name() -> str:
    return f"benchmark-{uuid.uuid4().hex}"


def events(count: int, words: range) -> list[tuple[bytes, bytes]]:
    """JSON of varying length. Keys differ in length too, and a few of them are frequent."""

    def event(number: int) -> tuple[bytes, bytes]:
        text = [f"{random.choice(WORDS)}-{random.randrange(10**4)}" for _ in range(random.choice(words))]
        key = b"account-%d" % (random.paretovariate(0.2) % 10**7)
        return key, json.dumps({"number": number, "text": " ".join(text)}).encode()

    return [event(number) for number in range(count)]


def their_producer(load: Load, **settings: object) -> confluent_kafka.Producer:
    return confluent_kafka.Producer(load.confluent(enable_idempotence=True, compression_type="lz4", **settings))


def their_consumer(load: Load, **settings: object) -> confluent_kafka.Consumer:
    consumer = confluent_kafka.Consumer(load.confluent(group_id=new_name(), auto_offset_reset="earliest", **settings))
    consumer.subscribe([load.topic])
    return consumer


def enqueue(load: Load, **options: Any) -> None:
    with blocking.Producer(load.bootstrap, **options) as producer:
        for key, value in load.records:
            producer.enqueue(load.topic, value, key)


def enqueue_with_callbacks(load: Load) -> None:
    errors = []
    with blocking.Producer(load.bootstrap) as producer:
        for key, value in load.records:
            producer.enqueue(load.topic, value, key).add_done_callback(lambda done: errors.append(done.exception()))
    assert errors == [None] * len(load.records)


def their_produce(load: Load, **options: Any) -> None:
    producer = their_producer(load)
    for start in range(0, len(load.records), POLL_EVERY):
        for key, value in load.records[start : start + POLL_EVERY]:
            producer.produce(load.topic, value, key, **options)
        producer.poll(0)
    assert not producer.flush(PATIENCE_S)


def their_produce_with_callbacks(load: Load) -> None:
    errors = []
    their_produce(load, on_delivery=lambda error, _: errors.append(error))
    assert errors == [None] * len(load.records)


def loop(load: Load) -> None:
    with blocking.Consumer(load.bootstrap, load.topic, group=new_name()) as consumer:
        assert len([len(record.value or b"") for record in consumer.read(until="end")]) == len(load.records)


def process(load: Load, **options: Any) -> None:
    sizes: list[int] = []
    with blocking.Consumer(load.bootstrap, load.topic, group=new_name(), **options) as consumer:
        consumer.process(lambda record: sizes.append(len(record.value or b"")), until="end")
    assert len(sizes) == len(load.records)


def their_loop(load: Load, handle: Callable[[Any], object] = lambda message: len(message.value())) -> None:
    with contextlib.closing(their_consumer(load)) as consumer:
        left = len(load.records)
        while left:
            if (message := consumer.poll(1)) is not None:
                handle(message)
                left -= 1


def share_loop(load: Load) -> None:
    with blocking.ShareConsumer(load.bootstrap, load.topic, group=new_name(), auto_offset_reset="earliest") as worker:
        for _, job in zip(load.records, worker, strict=False):
            worker.accept(job)


def share_batches(load: Load) -> None:
    with blocking.ShareConsumer(load.bootstrap, load.topic, group=new_name(), auto_offset_reset="earliest") as worker:
        left = len(load.records)
        for jobs in worker.batches(500):
            for job in jobs:
                worker.accept(job)
            if not (left := left - len(jobs)):
                return


def share_process(load: Load) -> None:
    def handle(job: Any) -> None:
        sizes.append(len(job.value))
        if len(sizes) == len(load.records):
            worker.stop_processing()

    sizes: list[int] = []
    with blocking.ShareConsumer(load.bootstrap, load.topic, group=new_name(), auto_offset_reset="earliest") as worker:
        worker.process(handle)


async def share_process_async(load: Load) -> None:
    async def handle(job: Any) -> None:
        sizes.append(len(job.value))
        if len(sizes) == len(load.records):
            worker.stop_processing()

    sizes: list[int] = []
    async with ShareConsumer(load.bootstrap, load.topic, group=new_name(), auto_offset_reset="earliest") as worker:
        await worker.process(handle)


def their_share_loop(load: Load) -> None:
    settings = load.confluent(group_id=new_name(), share_acknowledgement_mode="explicit")
    with contextlib.closing(confluent_kafka.ShareConsumer(settings)) as worker:
        worker.subscribe([load.topic])
        left = len(load.records)
        while left:
            for message in worker.poll(1):
                len(message.value() or b"")
                worker.acknowledge(message, confluent_kafka.AcknowledgeType.ACCEPT)
                left -= 1
        worker.commit_sync()


async def publish(kind: type[KafkaBroker], load: Load, *, no_confirm: Any) -> None:
    async with kind(load.bootstrap, acks="all", compression_type="lz4", logger=None) as broker:
        for key, value in load.records:
            await broker.publish(value, load.topic, key=key, no_confirm=no_confirm)


async def subscribe(kind: type[KafkaBroker], load: Load, *, batch: Any) -> None:
    broker = kind(load.bootstrap, logger=None)
    has_all = asyncio.Event()
    left = len(load.records)

    async def handle(body: Any) -> None:
        nonlocal left
        left -= len(body) if batch else 1
        if not left:
            has_all.set()

    broker.subscriber(load.topic, group_id=new_name(), auto_offset_reset="earliest", batch=batch)(handle)
    async with broker:
        await broker.start()
        await has_all.wait()


def traced_enqueue(load: Load) -> None:
    enqueue(load, tracer=Tracing(TracerProvider(shutdown_on_exit=False)))


def traced_process(load: Load) -> None:
    process(load, tracer=Tracing(TracerProvider(shutdown_on_exit=False)))


def span_attributes(operation: str, load: Load) -> dict[str, str]:
    names = {"system": "kafka", "operation.name": operation, "destination.name": load.topic}
    return {f"messaging.{name}": value for name, value in names.items()}


def their_traced_produce(load: Load) -> None:
    """A span for each record, whose context travels in the headers."""
    tracer = TracerProvider(shutdown_on_exit=False).get_tracer("benchmark")
    producer = their_producer(load)
    attributes = span_attributes("send", load)
    for key, value in load.records:
        with tracer.start_as_current_span(f"send {load.topic}", kind=trace.SpanKind.PRODUCER, attributes=attributes):
            headers: dict[str, Any] = {}
            propagate.inject(headers)
            producer.produce(load.topic, value, key, headers=headers)
    assert not producer.flush(PATIENCE_S)


def their_traced_loop(load: Load) -> None:
    def handle(message: Any) -> None:
        sender = propagate.extract({name: value.decode() for name, value in message.headers() or ()})
        about = attributes | {"messaging.kafka.offset": message.offset()}
        with tracer.start_as_current_span(f"process {load.topic}", sender, trace.SpanKind.CONSUMER, about):
            len(message.value())

    tracer = TracerProvider(shutdown_on_exit=False).get_tracer("benchmark")
    attributes: dict[str, Any] = span_attributes("process", load)
    their_loop(load, handle)


def transform(size: int, load: Load) -> None:
    """Read, write and commit ``size`` records in each transaction. The results go to the end of the same topic."""
    with (
        blocking.Consumer(load.bootstrap, load.topic, group=new_name(), enable_auto_commit=False) as consumer,
        blocking.Producer(load.bootstrap, transactional_id=new_name()) as producer,
    ):
        left = len(load.records)
        for records in consumer.batches(size):
            with producer.transaction(consumer):
                for record in records:
                    producer.enqueue(load.topic, record.value, record.key)
            if (left := left - len(records)) <= 0:
                return


def their_transform(size: int, load: Load) -> None:
    producer = their_producer(load, transactional_id=new_name())
    producer.init_transactions(PATIENCE_S)
    with contextlib.closing(their_consumer(load, enable_auto_commit=False)) as consumer:
        left = len(load.records)
        while left > 0:
            if messages := consumer.consume(min(size, left), 1):
                producer.begin_transaction()
                for message in messages:
                    producer.produce(load.topic, message.value(), message.key())
                positions = consumer.position(consumer.assignment())
                producer.send_offsets_to_transaction(positions, consumer.consumer_group_metadata(), PATIENCE_S)
                producer.commit_transaction(PATIENCE_S)
                left -= len(messages)


def remote_bulk(load: Load) -> float:
    with blocking.Producer(load.bootstrap) as producer:
        producer.send(load.topic, b"first")
        began_s = time.perf_counter()
        for key, value in load.records:
            producer.enqueue(load.topic, value, key)
        producer.flush()
        return (time.perf_counter() - began_s) / len(load.records)


def their_remote_bulk(load: Load) -> float:
    producer = their_producer(load, queue_buffering_max_messages=len(load.records) + 1)
    producer.produce(load.topic, b"first")
    producer.flush(PATIENCE_S)

    began_s = time.perf_counter()
    for key, value in load.records:
        producer.produce(load.topic, value, key)
    assert not producer.flush(PATIENCE_S)
    return (time.perf_counter() - began_s) / len(load.records)


def remote_trickle(load: Load) -> float:
    """The median time until a record is acknowledged."""

    def note(sent_s: float, _: object) -> None:
        waits_s.append(time.perf_counter() - sent_s)

    waits_s: list[float] = []
    with blocking.Producer(load.bootstrap) as producer:
        producer.send(load.topic, b"first")
        for key, value in load.records:
            noting = partial(note, time.perf_counter())
            producer.enqueue(load.topic, value, key).add_done_callback(noting)
            time.sleep(TRICKLE_PAUSE_S)
    return statistics.median(waits_s)


def their_remote_trickle(load: Load) -> float:
    waits_s: list[Any] = []
    producer = their_producer(load)
    producer.produce(load.topic, b"first")
    producer.flush(PATIENCE_S)

    for key, value in load.records:
        producer.produce(load.topic, value, key, on_delivery=lambda _, message: waits_s.append(message.latency()))
        next_s = time.perf_counter() + TRICKLE_PAUSE_S
        while (left_s := next_s - time.perf_counter()) > 0:  # a latency lasts until its callback runs
            producer.poll(left_s)
    assert not producer.flush(PATIENCE_S)
    return float(statistics.median(waits_s))


def faststream_door(work: Callable[..., Any], share: float, **options: bool) -> Door:
    ours, theirs = (partial(work, kind, **options) for kind in (WalrusBroker, KafkaBroker))
    return Door(ours, theirs, "KafkaBroker", share, reads=work is subscribe)


DOORS = {
    "blocking enqueue": Door(enqueue, their_produce),
    "blocking enqueue, with callbacks": Door(enqueue_with_callbacks, their_produce_with_callbacks),
    "blocking loop": Door(loop, their_loop, reads=True),
    "blocking process": Door(process, their_loop, reads=True),
    "share, blocking loop": Door(share_loop, their_share_loop, share=0.5, reads=True),
    "share, blocking batches": Door(share_batches, their_share_loop, share=0.5, reads=True),
    "share, blocking process": Door(share_process, their_share_loop, share=0.5, reads=True),
    "share, asyncio process": Door(share_process_async, their_share_loop, share=0.5, reads=True),
    "faststream publish": faststream_door(publish, 0.05, no_confirm=False),
    "faststream publish, no_confirm": faststream_door(publish, 0.25, no_confirm=True),
    "faststream subscriber": faststream_door(subscribe, 0.25, batch=False),
    "faststream subscriber, batches": faststream_door(subscribe, 0.5, batch=True),
    "tracing, blocking enqueue": Door(traced_enqueue, their_traced_produce, share=0.25),
    "tracing, blocking process": Door(traced_process, their_traced_loop, share=0.25, reads=True),
    "transactions of 1 record": Door(partial(transform, 1), partial(their_transform, 1), share=0.01, reads=True),
    "transactions of 200": Door(partial(transform, 200), partial(their_transform, 200), share=0.5, reads=True),
    "link of 30 ms, time for each record": Door(remote_bulk, their_remote_bulk, share=4, is_remote=True),
    "link of 30 ms, wait at 250 records/s": Door(remote_trickle, their_remote_trickle, share=0.02, is_remote=True),
}
SIZES = {"small": (range(2, 30), 1.0), "large": (range(300, 1200), 0.2)}
"""The words in a value, and the part of the records that a size gets. Values have about 250 bytes, or 10 kB."""


async def delay_bytes(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """One direction of the link. Its bandwidth has no limit."""
    under_way: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()

    async def deliver() -> None:
        while True:
            due_s, data = await under_way.get()
            await asyncio.sleep(due_s - time.perf_counter())
            if not data:
                return writer.close()
            writer.write(data)

    delivering = asyncio.create_task(deliver())
    with contextlib.suppress(ConnectionError):
        while data := await reader.read(LINK_READ_BYTES):
            under_way.put_nowait((time.perf_counter() + ROUND_TRIP_S / 2, data))
    under_way.put_nowait((0, b""))
    await delivering


def serve_link(listener: socket.socket, address: str) -> None:
    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        host, _, port = address.rpartition(":")
        far_reader, far_writer = await asyncio.open_connection(host, int(port), limit=LINK_READ_BYTES)
        await asyncio.gather(delay_bytes(reader, far_writer), delay_bytes(far_reader, writer))

    async def serve() -> None:
        await (await asyncio.start_server(relay, sock=listener, limit=LINK_READ_BYTES)).serve_forever()

    asyncio.run(serve())


@contextlib.contextmanager
def remote_broker() -> Iterator[Target]:
    """A broker that clients only reach through the slow link, which has a process of its own."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        with own_broker({"advertised.listener": address, "fsync": "never"}) as broker:
            link = multiprocessing.get_context("spawn").Process(target=serve_link, args=(listener, broker.bootstrap))
            link.start()
            try:
                yield Target(address, None)
            finally:
                link.kill()


def measure_us(door: Door, work: Work, broker: Target, records: list[tuple[bytes, bytes]]) -> float:
    with broker.topic(1 if door.is_remote else PARTITIONS) as topic:
        load = Load(broker.bootstrap, topic, records)
        if door.reads:
            their_produce(load)

        began_s = time.process_time()
        result = work(load)
        if asyncio.iscoroutine(result):
            result = asyncio.run(result)
        return float(result or (time.process_time() - began_s) / len(records)) * 1e6


def print_row(name: str, door: Door, broker: Target, records: list[tuple[bytes, bytes]], runs: int) -> None:
    turns = [[measure_us(door, work, broker, records) for work in (door.ours, door.theirs)] for _ in range(runs)]
    ours, theirs = map(min, zip(*turns, strict=True))
    print(f"| {name} | {ours:,.1f} | {theirs:,.1f} | {door.peer} | {ours / theirs:.2f} |", flush=True)


def main(arguments: list[str]) -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.doors_clients", description=__doc__)
    parser.add_argument("doors", nargs="*", help="only the rows whose names begin so")
    parser.add_argument("--records", type=int, default=40_000, help="slow doors and large records get a part of them")
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args(arguments)

    chosen = {name: door for name, door in DOORS.items() if name.startswith(tuple(options.doors) or "")}
    if not chosen:
        parser.error(f"the rows are: {'; '.join(DOORS)}")

    random.seed(options.seed)
    inputs = {size: events(int(options.records * part), words) for size, (words, part) in SIZES.items()}
    gc.freeze()  # keeps the garbage collection of the input out of the clients' times

    print(f"{machine()}, {time.strftime('%Y-%m-%d')}, least of {options.runs}\n")
    print("| door | ours, µs | theirs, µs | peer | ratio |\n|---|---:|---:|---|---:|")
    with own_broker({"fsync": "never"}) as near, remote_broker() as far:
        for name, door in chosen.items():
            for size, records in inputs.items():
                repeated = records * int(door.share + 1)
                own = repeated[: max(int(len(records) * door.share), 1)]
                print_row(f"{name}, {size}", door, far if door.is_remote else near, own, options.runs)


if __name__ == "__main__":
    main(sys.argv[1:])
