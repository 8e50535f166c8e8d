"""Services for the crash test: ``crashing_services.py FUNCTION``. Each reads ``orders`` as the group ``billing``."""

import json
import os
import signal
import subprocess
import sys
import threading
import time
from contextlib import suppress
from functools import cache
from pathlib import Path

from confluent_kafka import Consumer, Producer, ShareConsumer, TopicPartition

CONFIG = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], "log_level": 0}
CAREFUL = {
    "group.id": "billing",
    "enable.auto.commit": False,
    "auto.offset.reset": "earliest",
    "fetch.wait.max.ms": 50,
}
AUTO_COMMIT = {"enable.auto.commit": True, "auto.commit.interval.ms": 200}


def subscribed(settings=None):
    consumer = Consumer(CONFIG | CAREFUL | (settings or {}))
    consumer.subscribe(["orders"])
    return consumer


def records(consumer):
    while True:
        record = consumer.poll(1)
        if record is not None and not record.error():
            yield record


@cache
def producer_for(topic):
    return Producer(CONFIG | {"linger.ms": 0})


def send(record, topic="invoices", timeout_s=-1):
    producer_for(topic).produce(topic, record.value())
    producer_for(topic).flush(timeout_s)


def append(value):
    with open("results.txt", "ab") as file:
        file.write(value + b"\n")


def commit_after(handle, settings=None):
    consumer = subscribed(settings)
    for record in records(consumer):
        handle(record)
        consumer.commit(record, asynchronous=False)


def safe():
    commit_after(send)


def with_new_protocol():
    commit_after(send, {"group.protocol": "consumer"})


def starts_at_the_end():
    commit_after(send, {"auto.offset.reset": "latest"})


def commits_first():
    print("billing has started")
    consumer = subscribed({"group.protocol": "consumer"})
    for record in records(consumer):
        consumer.commit(record, asynchronous=False)
        append(record.value())


def marks_as_seen_first():
    def handle(record):
        mark = Path(record.value().decode())
        if not mark.exists():
            mark.touch()
            send(record)

    commit_after(handle)


def commits_in_finally():
    """It is safe until a signal raises an exception in a batch."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    consumer = subscribed()
    try:
        while True:
            if batch := consumer.consume(100, 0.1):
                for record in batch:
                    producer_for("invoices").produce("invoices", record.value())
                    while producer_for("invoices").flush(0.05):
                        pass
                consumer.commit(asynchronous=False)
    finally:
        consumer.commit(asynchronous=False)


def ignores_signals():
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, signal.SIG_IGN)
    safe()


def has_a_hidden_gap():
    """Half of its time lies between a mark and the result, where no request shows it."""

    def handle(record):
        mark = Path(record.value().decode())
        if not mark.exists():
            time.sleep(0.02)
            mark.touch()
            time.sleep(0.02)
            append(record.value())

    commit_after(handle)


def relies_on_key_order():
    """It ignores an update that is older than its key's newest. The size of a key's file is its version."""

    def handle(record):
        file = Path(record.key().decode())
        file.touch()
        if int(record.value()) > file.stat().st_size:
            send(record)
            os.truncate(file, int(record.value()))

    commit_after(handle)


def in_two_groups():
    """A second group, in a thread, reads the same topic. Each result needs both, and its session outlasts the test."""
    has_read = threading.Event()

    def audit():
        for _ in records(subscribed({"group.id": "audit", "session.timeout.ms": 300_000})):
            has_read.set()

    threading.Thread(target=audit, daemon=True).start()
    time.sleep(0.3)
    commit_after(lambda record: has_read.wait() and send(record))


def with_avro():
    from confluent_kafka.schema_registry import SchemaRegistryClient
    from confluent_kafka.schema_registry.avro import AvroDeserializer

    decode = AvroDeserializer(SchemaRegistryClient({"url": os.environ["SCHEMA_REGISTRY_URL"]}))
    for record in records(subscribed()):
        sys.exit(f"got {decode(record.value(), None)}")


def upserts():
    def handle(record):
        Path("new").write_bytes(record.value() + b"\n")
        os.replace("new", "results.txt")

    commit_after(handle)


def gives_up_on_one_output():
    def handle(record):
        send(record, "audit")
        send(record, timeout_s=1.5)

    commit_after(handle)


def truncates_its_results():
    Path("results.txt").write_bytes(b"")
    commit_after(lambda record: append(record.value()))


def rebuilds_its_results():
    """Once, it starts without its results, and takes 15 seconds to bring them back."""
    results = Path("results.txt")
    mark = Path("rebuilt")
    dropped = []
    if not mark.exists() and len(results.read_bytes().split()) > 20:
        mark.touch()
        dropped = sorted(set(results.read_bytes().split()))
        results.write_bytes(b"")

    def handle(record):
        for value in dropped:
            time.sleep(15 / len(dropped))
            append(value)
        dropped.clear()
        append(record.value())

    commit_after(handle)


def in_transactions():
    consumer = subscribed()
    producer = Producer(CONFIG | {"transactional.id": f"billing-{os.getpid()}"})
    producer.init_transactions()

    while True:
        if batch := consumer.consume(20, 0.1):
            producer.begin_transaction()
            for record in batch:
                producer.produce("invoices", record.value())
            offsets = consumer.position(consumer.assignment())
            producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata())
            producer.commit_transaction()


def in_share_group(timeout_s=-1):
    consumer = ShareConsumer(CONFIG | {"group.id": "billing"})
    consumer.subscribe(["orders"])
    while True:
        for record in consumer.poll(0.1):
            send(record, timeout_s=timeout_s)


def accepts_first():
    in_share_group(timeout_s=0)


def assigned_with_commits():
    consumer = Consumer(CONFIG | CAREFUL)
    consumer.assign([TopicPartition("orders", partition) for partition in range(3)])
    for record in records(consumer):
        append(record.value())
        consumer.commit(record, asynchronous=False)


def from_saved_offsets():
    """A partition's offset is the size of its file."""
    files = [Path(f"offset-{partition}") for partition in range(3)]
    for file in files:
        file.touch()

    consumer = Consumer(CONFIG | CAREFUL)
    consumer.assign([TopicPartition("orders", partition, file.stat().st_size) for partition, file in enumerate(files)])
    return records(consumer)


def save_offset(record):
    os.truncate(f"offset-{record.partition()}", record.offset() + 1)


def with_own_offsets():
    for record in from_saved_offsets():
        send(record)
        save_offset(record)


def saves_its_offset_first():
    for record in from_saved_offsets():
        save_offset(record)
        send(record)


def with_slow_outbox():
    """Input 5 is committed, and gets its result only after many later inputs."""
    outbox = Path("outbox")

    def relay():
        while True:
            time.sleep(4)
            if outbox.exists():
                append(b"5")

    threading.Thread(target=relay, daemon=True).start()
    commit_after(lambda record: outbox.touch() if record.value() == b"5" else append(record.value()))


def filters():
    commit_after(lambda record: int(record.value()) % 2 and append(record.value()))


def writes_two_results():
    commit_after(lambda record: append(record.value() + b"\n" + record.value()))


def writes_nothing():
    commit_after(lambda record: None)


def never_commits():
    for record in records(subscribed()):
        append(record.value())


def with_worker_process():
    subprocess.call([sys.executable, "-P", __file__, "as_worker", str(os.getpid())])


def as_worker():
    """Writes its parent's pid and its own before it reads, because a kill may follow at once."""
    Path("pids").write_text(f"{sys.argv[2]} {os.getpid()}")
    never_commits()


def as_daemon():
    """Like ``docker run``, this only stands for a worker that isn't its descendant."""
    if Path("daemon").exists() or os.fork():
        with suppress(ChildProcessError):
            os.wait()
        input()

    os.setsid()
    if os.fork() == 0:
        Path("daemon").write_text(str(os.getpid()))
        for record in records(subscribed({"heartbeat.interval.ms": 200})):
            append(record.value())


def as_assigned_daemon():
    """Each start adds a worker that no kill reaches. A real crash would lose records."""
    if os.fork():
        os.wait()
        input()

    os.setsid()
    if os.fork() == 0:
        with open(os.environ["PIDS"], "a") as file:
            print(os.getpid(), file=file)
        for record in from_saved_offsets():
            save_offset(record)
            append(record.value())


def insert_into_postgresql(record):
    postgresql().execute("insert into invoices values (%s)", [json.loads(record.value())["id"]])


@cache
def postgresql():
    import psycopg

    return psycopg.connect(os.environ["DATABASE_URL"], autocommit=True)


def postgresql_with_timer():
    for record in records(subscribed(AUTO_COMMIT)):
        insert_into_postgresql(record)


def postgresql_mended():
    commit_after(insert_into_postgresql)


if __name__ == "__main__":
    globals()[sys.argv[1]]()
