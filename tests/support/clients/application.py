"""An application that must keep running while its cluster is secured."""

import threading

from confluent_kafka import Consumer, Producer
from support.waiting import PATIENCE_S, eventually


class Application:
    """A stock producer and a stock consumer, which run until `close`."""

    def __init__(self, name: str, connection: dict[str, str], received: set[bytes]) -> None:
        self.sent, self.errors = [], []
        self._name, self._received = name, received
        self._producer = Producer(connection | {"enable.idempotence": True, "log_level": 0})
        self._consumer = Consumer(connection | {"group.id": "shop", "auto.offset.reset": "earliest", "log_level": 0})
        self._consumer.subscribe(["orders"])
        self._is_closing = threading.Event()
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def _run(self) -> None:
        while not self._is_closing.is_set():
            value = f"{self._name} {len(self.sent)}".encode()
            self._producer.produce(
                "orders", value, value, on_delivery=lambda error, _: error and self.errors.append(error)
            )
            self.sent.append(value)
            self._producer.poll(0)
            for message in self._consumer.consume(1000, 0.05):
                if message.error():
                    self.errors.append(message.error())
                else:
                    self._received.add(message.value())

    def check(self) -> None:
        """Wait until all records so far, and a further one, have arrived."""
        count = len(self.sent) + 1
        eventually(lambda: self.errors or len(self._received.intersection(self.sent[:count])) == count)
        assert not self.errors

    def close(self) -> None:
        if not self._is_closing.is_set():
            self._is_closing.set()
            self._thread.join()
            self._consumer.close()
            assert (self._producer.flush(PATIENCE_S), self.errors) == (0, [])
