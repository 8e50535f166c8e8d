"""`BulkProducer` is the producer of the commands that load records. It isn't public API."""

from collections.abc import Awaitable
from math import floor
from typing import Any

from walrusmq.client.producer.batch import Delivery
from walrusmq.client.producer.producer import Producer
from walrusmq.protocol.records.batch import Headers
from walrusmq.runtime.timing import clocks


class BulkProducer(Producer):
    """For a caller that checks its records, and has no serializer or tracer."""

    def send_checked(
        self, topic: str, partition: int | None, time_ms: int | None, key: Any, value: Any, headers: Headers
    ) -> Delivery:
        """A faster `send_nowait`."""
        if headers or self._accumulator.allowance_bytes <= 0:
            return self.send_nowait(topic, value, key, partition, time_ms, headers)
        return self._add(
            topic, partition, floor(clocks.wall_s() * 1000.0) if time_ms is None else time_ms, key, value, ()
        )

    @property
    def is_backlogged(self) -> bool:
        """Whether `keep_pace` must follow each record."""
        return self._sender is not None and bool(self._sender.pacer.backlogged)

    def keep_pace(self, delivery: Delivery, *, has_choice: bool) -> Awaitable[None]:
        """See `Pacer.wait`."""
        assert self._sender is not None, "a record was accepted"
        return self._sender.pacer.wait(delivery, has_choice=has_choice)

    async def find_leaders(self, topic: str, timeout_s: float) -> list[int]:
        """The leader of each partition, or -1. The topic is created if the broker allows that."""
        return (await self._cluster.topic(topic, timeout_s, create=True)).leaders
