"""Whole programs that use our clients, in processes of their own."""

import asyncio
import os
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from support.clients.own import fill
from support.processes.postgresql import postgresql_folder, running_postgresql
from support.seeds import soak_only
from support.waiting import eventually

from walrusmq import blocking

pytestmark = pytest.mark.slow

SERVICE = """
import asyncio, os, signal, time
from walrusmq import Consumer, Producer

async def main(address):
    async def bill(order):
        time.sleep(0.01)
        await asyncio.sleep(0.2)
        await producer.send("invoices", order.value)

    consumer = Consumer(address, "orders", group="billing", auto_commit_interval_ms=200, heartbeat_interval_ms=200)
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, consumer.stop_processing)
    async with Producer(address) as producer, consumer:
        await consumer.process(bill, concurrency=8, order="none")

try:
    asyncio.run(main(os.environ["KAFKA_BOOTSTRAP_SERVERS"]))
except KeyboardInterrupt:
    pass
"""

BULK_INSERT = """
import os, sys, psycopg
from walrusmq import blocking

options = {"group": "billing", "auto_commit_interval_ms": 200, "heartbeat_interval_ms": 200}
consumer = blocking.Consumer(os.environ["KAFKA_BOOTSTRAP_SERVERS"], "orders", **options)
with psycopg.connect(sys.argv[1]) as database, consumer:
    for orders in consumer.batches(50, max_wait_ms=300):
        database.cursor().executemany("insert into orders values (%s)", [[int(order.value)] for order in orders])
        database.commit()
"""

IN_A_THREAD = """
import atexit, os, sys, threading, time
from walrusmq import blocking

address, kind, ending = sys.argv[1:]
is_working, is_pool_closed = threading.Barrier(5), threading.Event()

def handle(record):
    if record.offset < 4:
        is_working.wait()
        time.sleep(0.5)
    assert not is_pool_closed.is_set()
    os.write(1, b"%d:%d " % (record.offset, threading.get_native_id()))

def work():
    with getattr(blocking, kind)(address, "orders", group="g", auto_offset_reset="earliest") as consumer:
        if kind == "Consumer":
            consumer.process(handle, concurrency=4, order="none", dead_letter="dead", until="end")
        else:
            consumer.process(handle, concurrency=4, retry_delay_ms=0, idle_timeout_ms=1000)

thread = threading.Thread(target=work, daemon=ending != "lasting")
thread.start()
if ending == "beside a lasting one":
    threading.Thread(target=thread.join).start()
atexit.register(lambda: (is_pool_closed.set(), thread.join()))
is_working.wait()
"""

STOPPED_BY_A_SIGNAL = """
import os, signal, sys, threading, time
from walrusmq import blocking

address, way = sys.argv[1:]

def handle(record):
    os.write(1, b"%d " % record.offset)
    if record.offset == 10:
        signal.pthread_kill(main_thread, signal.SIGTERM)
    while not any(call.is_ending for call in list(consumer._client._calls.running)):
        time.sleep(0.01)
    if record.offset == 10:
        raise ConnectionError("the pool is closed")

main_thread = threading.get_ident()
with blocking.Consumer(address, "orders", group="g") as consumer:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit() if way == "exit" else consumer.close())
    consumer.process(handle, concurrency=2, dead_letter="dead")
"""

CELERY_APP = """
import sys
from celery import Celery
from walrusmq import blocking

app = Celery(broker="memory://")

@app.task
def order(address):
    producer = blocking.Producer(address, linger_ms=600_000, delivery_timeout_ms=1_200_000)
    producer.start()
    producer.enqueue("orders", b"first")
    producer.flush()
    producer.enqueue("orders", b"last")

order.delay(sys.argv[1])
app.worker_main(["worker", "-c", "1", "--max-tasks-per-child", "1", "--without-mingle", "--without-gossip"])
"""


@pytest.mark.soak
@pytest.mark.timeout(400)
def test_a_service_with_slow_concurrent_handlers_passes_the_crash_test(walrus):
    walrus.create_topic("orders", partitions=3)
    walrus.create_topic("invoices")

    walrus.assert_survives_crashes(
        [sys.executable, "-c", SERVICE],
        group="billing",
        topic="orders",
        record=str,
        results=lambda: [int(invoice.value) for invoice in walrus.records("invoices")],
    )


def test_a_celery_child_delivers_its_records_when_it_is_replaced(walrus):
    walrus.create_topic("orders")
    command = [sys.executable, "-c", CELERY_APP, walrus.bootstrap_servers]

    with subprocess.Popen(command, start_new_session=True) as worker:
        try:
            eventually(lambda: [record.value for record in walrus.records("orders")] == [b"first", b"last"])
        finally:
            os.killpg(worker.pid, signal.SIGKILL)


def output_of(program, *arguments):
    return subprocess.run([sys.executable, "-c", program, *arguments], capture_output=True, text=True, timeout=120)


@pytest.mark.parametrize(
    ("kind", "ending"), [("Consumer", "lasting"), ("ShareConsumer", "lasting"), ("Consumer", "beside a lasting one")]
)
def test_process_in_a_thread_goes_on_after_the_main_thread_has_ended(walrus, kind, ending):
    asyncio.run(fill(walrus.bootstrap_servers, "orders", 60))

    done = output_of(IN_A_THREAD, walrus.bootstrap_servers, kind, ending)

    offsets, threads = zip(*(call.split(":") for call in done.stdout.split()), strict=True)
    assert sorted(map(int, offsets)) == list(range(60)), done.stderr
    assert len(set(threads)) <= 8


def test_process_in_a_daemon_thread_gives_up_nothing_while_the_program_exits(walrus):
    asyncio.run(fill(walrus.bootstrap_servers, "orders", 5000))
    walrus.create_topic("dead")

    done = output_of(IN_A_THREAD, walrus.bootstrap_servers, "Consumer", "daemon")

    assert "the program is exiting" in done.stderr
    assert len(done.stdout.split()) >= 4
    assert walrus.records("dead") == []


@pytest.mark.posix("signals")
@pytest.mark.parametrize("way", ["exit", "close"])
def test_after_a_signal_no_handler_begins_and_no_record_is_given_up(walrus, way):
    asyncio.run(fill(walrus.bootstrap_servers, "orders", 20, 1, lambda number: {"key": str(number == 10)}))
    walrus.create_topic("dead")

    done = output_of(STOPPED_BY_A_SIGNAL, walrus.bootstrap_servers, way)

    assert sorted(done.stdout.split()) == ["0", "10"], done.stderr
    assert walrus.records("dead") == []
    with blocking.Admin(walrus.bootstrap_servers) as admin:
        assert admin.group_offsets("g") == {("orders", 0): 1}
        assert not admin.describe_group("g").members


def run_sql(url, statement, *values):
    with pytest.importorskip("psycopg").connect(f"{url}/postgres") as database:
        cursor = database.execute(statement, values)
        return cursor.description and [row[0] for row in cursor]


@pytest.mark.parametrize("outage_s", [1, *soak_only(60)])
def test_a_service_outlasts_a_stopped_database_without_a_dead_letter(walrus, outage_s, caplog):
    walrus.create_topic("orders", partitions=4)
    walrus.create_topic("dead")
    options = {"dead_letter": "dead", "outage_errors": pytest.importorskip("psycopg").OperationalError}
    sqlalchemy = pytest.importorskip("sqlalchemy")

    def save(order):
        with engine.begin() as database:  # it wraps the driver's errors, and pools its connections
            database.execute(sqlalchemy.text("insert into orders values (:id)"), {"id": int(order.value)})

    with (
        postgresql_folder() as running,
        ThreadPoolExecutor() as threads,
        blocking.Producer(walrus.bootstrap_servers) as producer,
        blocking.Consumer(walrus.bootstrap_servers, "orders", group="g") as consumer,
    ):
        with running() as url:
            run_sql(url, "create table orders (id int)")
            engine = sqlalchemy.create_engine(f"{url}/postgres".replace("postgresql:", "postgresql+psycopg:"))
            service = threads.submit(consumer.process, save, concurrency=4, **options)
            for number in range(50):
                producer.send("orders", str(number), key=str(number))

        for number in range(50, 100):
            producer.send("orders", str(number), key=str(number))
        eventually(lambda: "waits out an outage" in caplog.text)
        time.sleep(outage_s)

        with running():
            eventually(lambda: set(run_sql(url, "select id from orders")) == set(range(100)))
            consumer.stop_processing()
            service.result()
            engine.dispose()

    assert walrus.records("dead") == []


@pytest.mark.soak
@pytest.mark.timeout(400)
def test_a_bulk_insert_passes_the_crash_test(walrus):
    walrus.create_topic("orders", partitions=3)

    with running_postgresql() as url:
        run_sql(url, "create table orders (id int)")
        walrus.assert_survives_crashes(
            [sys.executable, "-c", BULK_INSERT, f"{url}/postgres"],
            group="billing",
            topic="orders",
            record=str,
            results=lambda: run_sql(url, "select id from orders"),
        )
