"""Wraps our producer in the methods of aiokafka's that FastStream calls."""

import asyncio
from collections.abc import Generator
from typing import Any

from walrusmq.client import Delivery, Producer, RecordMetadata


class Bundle:
    """The messages of one ``publish_batch``."""

    def __init__(self) -> None:
        self.messages: list[dict[str, Any]] = []

    def append(self, *, timestamp: int | None, **message: Any) -> bool:
        self.messages.append({**message, "timestamp_ms": timestamp})
        return True


class ProducerDriver:
    """Publishes messages for FastStream."""

    def __init__(self, producer: Producer[Any, Any]) -> None:
        self._producer = producer
        self._closed = False  # FastStream reads this, and drops the driver when it stops
        self.start = producer.start
        self.stop = producer.close
        self.flush = producer.flush
        self.create_batch = Bundle

    async def send(self, **message: Any) -> Publication:
        return Publication([await self._producer.enqueue(**message)])

    async def send_batch(self, bundle: Bundle, topic: str, *, partition: int | None) -> Publication:
        return Publication(
            [await self._producer.enqueue(topic, partition=partition, **message) for message in bundle.messages]
        )


class Publication(asyncio.Future[RecordMetadata | None]):
    """The outcome of some messages: the first error, or else where the first message is stored.

    Their deliveries count as checked only once the program retrieves it, which it may never do after ``no_confirm``.
    """

    def __init__(self, deliveries: list[Delivery]) -> None:
        super().__init__()
        self._deliveries = deliveries
        self._pending_count = len(deliveries)

        for delivery in deliveries:
            delivery.add_done_callback(self._count_outcome)
        if not deliveries:
            self.set_result(None)

    def _count_outcome(self, _: Delivery) -> None:
        self._pending_count -= 1
        if self._pending_count:
            return
        if self.cancelled():  # as after a timeout: the program knows that it has no confirmation
            self._check_all()
            return

        errors = (delivery.batch.error for delivery in self._deliveries if delivery.batch.error is not None)
        if (error := next(errors, None)) is not None:
            self.set_exception(error)
        else:
            self.set_result(self._deliveries[0].result())

    def _check_all(self) -> None:
        for delivery in self._deliveries:
            delivery.exception()

    def exception(self) -> BaseException | None:
        if (error := super().exception()) is not None:
            self._check_all()
        return error

    def result(self) -> RecordMetadata | None:
        self.exception()
        return super().result()

    def __await__(self) -> Generator[Any, None, RecordMetadata | None]:
        if not self.done():
            yield from super().__await__()
        return self.result()
