"""Turns a consumer's keys and values into the user's types."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from walrusmq.client.errors import Unreadable
from walrusmq.client.positions import Position
from walrusmq.client.records import Record
from walrusmq.client.tracing import Tracer

Deserializer = Callable[[bytes], Any]


class Deserializers:
    """The user's functions for keys and values, and the tracer that sees the results."""

    def __init__(
        self, key: Deserializer | None, value: Deserializer | None, tracer: Tracer | None, group: str | None
    ) -> None:
        self._key = key
        self._value = value
        self._tracer = tracer
        self._group = group

    def of_all(self, records: list[Record], position: Position) -> list[Record[Any, Any]]:
        """Deserialize records. One that fails is put back, and raises its error once it is first in line."""
        presented: list[Record[Any, Any]] = []
        try:
            for record in records:
                try:
                    presented.append(self.of_one(record))
                except Unreadable:
                    if not presented:
                        position.unreadable = record.offset
                        raise
                    break
            if self._tracer is not None:
                self._tracer.receive(presented, self._group)
        except BaseException:
            presented = []
            raise
        finally:
            position.take_back(len(records) - len(presented))
        return presented

    def of_one(self, record: Record[Any, Any]) -> Record[Any, Any]:
        """Deserialize a record. Raises Unreadable."""
        topic, partition, offset, timestamp, key, value, headers = record
        try:
            if key is not None and self._key is not None:
                key = self._key(key)
            if value is not None and self._value is not None:
                value = self._value(value)
        except Exception as error:
            raise Unreadable(topic, partition, offset, f"the deserializer raised {error!r}") from error
        return Record(topic, partition, offset, timestamp, key, value, headers)
