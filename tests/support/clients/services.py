"""A service for the test kit's checks: it reads ``orders`` with confluent-kafka, in a thread."""

import threading
from contextlib import contextmanager

from confluent_kafka import Consumer, Producer, ShareConsumer

#: Commits at once, so that no test waits for a timer.
AUTO_COMMIT = {"enable.auto.commit": True, "auto.commit.interval.ms": 50}


class Service:
    """Calls ``handle`` with itself and each record."""

    def __init__(self, broker, handle, consumer, producer, is_shared):
        config = {"bootstrap.servers": broker.bootstrap_servers, "log_level": 0}
        quick = {} if is_shared else {"enable.auto.commit": False, "heartbeat.interval.ms": 100}
        if consumer.get("group.protocol") == "consumer":
            del quick["heartbeat.interval.ms"]
        self.config = config | {"group.id": "billing"} | quick | consumer
        self.producer = Producer(config | {"retry.backoff.max.ms": 100} | producer)
        self.got = []
        self.is_over = threading.Event()
        self._handle, self._is_shared = handle, is_shared

    def run(self):
        self.consumer = (ShareConsumer if self._is_shared else Consumer)(self.config)
        self.consumer.subscribe(["orders"])
        try:
            while not self.is_over.is_set():
                for record in self.consumer.poll(0.02) if self._is_shared else self.consumer.consume(1, 0.02):
                    if not record.error():
                        self.got.append(record.value())
                        self._handle(self, record)
        finally:
            self.consumer.close()

    def write(self, record, topic="invoices"):
        """Send a record's value, and return an event that is set once the broker has answered."""
        answered = threading.Event()
        self.producer.produce(topic, record.value(), on_delivery=lambda *_: answered.set())
        return answered

    def wait_for(self, answered):
        while not answered.is_set() and not self.is_over.is_set():
            self.producer.poll(0.02)

    def commit(self, record):
        self.consumer.commit(record, asynchronous=False)


@contextmanager
def running_service(broker, handle=Service.commit, consumer=None, producer=None, *, is_shared=False):
    service = Service(broker, handle, consumer or {}, producer or {}, is_shared)
    thread = threading.Thread(target=service.run)
    thread.start()
    try:
        yield service
    finally:
        service.is_over.set()
        thread.join()
        service.producer.purge()
