"""Whole programs that use our clients, in processes of their own."""

import os
import signal
import subprocess
import sys

import pytest
from support.waiting import eventually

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
