"""Turns a consumer's keys and values into the user's types."""

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Hashable, Sequence
from contextlib import AbstractContextManager
from typing import Any

from walrusmq.client.consumer.positions import Position
from walrusmq.client.errors import ClientError, SchemaUnavailable, Unreadable
from walrusmq.client.network.backoff import RequestBackoff
from walrusmq.client.records import Record
from walrusmq.client.tracing import Tracer
from walrusmq.runtime.timing import clocks

MAX_BATCH_S = 0.5
"""A batch ends once its deserializers have run for this long, because no heartbeat is sent meanwhile."""

type Deserializer = Callable[[bytes], Any]
type HeaderPairs = Sequence[tuple[str, bytes | None]]


class LoadingDeserializer(ABC):
    """A deserializer that may have to fetch a schema. The consumer awaits `load` before it deserializes."""

    @abstractmethod
    def missing(self, data: bytes, headers: HeaderPairs = (), *, is_key: bool = False) -> Hashable | None:
        """The id of the schema that must be loaded for this key or value, or None."""

    @abstractmethod
    async def load(self, missing: Any) -> None:
        """Fetch a schema that `missing` named, or remember that it doesn't exist. Raises ClientError or ImportError."""

    @abstractmethod
    def __call__(self, data: bytes, headers: HeaderPairs = (), *, is_key: bool = False) -> Any:
        """Deserialize. This needs no I/O once the schema is loaded."""


class Deserializers:
    """The user's functions for keys and values, and the tracer that sees the results."""

    def __init__(
        self,
        key: Deserializer | None,
        value: Deserializer | None,
        tracer: Tracer | None,
        group: str | None,
        unreachable_timeout_ms: int | None,
    ) -> None:
        self._key = key
        self._value = value
        self._tracer = tracer
        self._group = group
        self._loading_key = key if isinstance(key, LoadingDeserializer) else None
        self._loading_value = value if isinstance(value, LoadingDeserializer) else None
        self.is_loading = self._loading_key is not None or self._loading_value is not None
        self._timeout_s = math.inf if unreachable_timeout_ms is None else unreachable_timeout_ms / 1000
        self._outage: RequestBackoff | None = None
        self.lock: AbstractContextManager[object] | None = None
        """A blocking consumer sets this, so that the user's functions needn't be safe for threads."""

    def _find_missing_schema(self, record: Record) -> tuple[LoadingDeserializer, Hashable] | None:
        for deserializer, data, is_key in (
            (self._loading_key, record.key, True),
            (self._loading_value, record.value, False),
        ):
            if deserializer is not None and data is not None:
                missing = deserializer.missing(data, record.headers, is_key=is_key)
                if missing is not None:
                    return deserializer, missing
        return None

    def lacks_schema(self, record: Record) -> bool:
        """Whether `try_to_load` must be called before this record can be deserialized."""
        return self.is_loading and self._find_missing_schema(record) is not None

    async def try_to_load(self, record: Record) -> bool:
        """Load a record's schemas. After a retriable error, pause and return False. Raises SchemaUnavailable."""
        try:
            for _ in ("key", "value"):
                if (found := self._find_missing_schema(record)) is not None:
                    deserializer, schema = found
                    await deserializer.load(schema)
                    self._outage = None
        except (ClientError, ImportError) as error:
            failure = SchemaUnavailable(f"{record.topic}-{record.partition} at offset {record.offset}: {error}")
            failure.__cause__ = error
            if not isinstance(error, ClientError) or not error.is_retriable:
                raise failure from error

            self._outage = self._outage or RequestBackoff(self._timeout_s)
            try:
                await self._outage.wait("waiting for a schema", failure)
            except SchemaUnavailable:
                self._outage = None
                raise
            return False
        return True

    async def load(self, record: Record, check: Callable[[], object]) -> None:
        """Retry until the record's schemas are loaded. ``check`` raises if the consumer has been closed."""
        while not await self.try_to_load(record):
            check()

    def of_all(self, records: list[Record], position: Position) -> list[Record[Any, Any]]:
        """Like `present`, for records that a position has just handed out. It gets the rest back."""
        presented: list[Record[Any, Any]] = []
        try:
            presented = self.present(records)
        except Unreadable as error:
            position.unreadable = error.offset
            raise
        finally:
            position.put_back(len(records) - len(presented))
        return presented

    def present(self, records: list[Record]) -> list[Record[Any, Any]]:
        """Deserialize records until one fails, one needs an unloaded schema or the time is up.

        If the very first record fails, its error is raised. If the first record needs a schema, the result is empty,
        and the caller must call `try_to_load`.
        """
        presented: list[Record[Any, Any]] = []
        deadline = clocks.steady_s() + MAX_BATCH_S
        for record in records:
            if presented and clocks.steady_s() > deadline:
                break
            if self.is_loading and self._find_missing_schema(record) is not None:
                break
            try:
                presented.append(self.of_one(record))
            except Unreadable, SchemaUnavailable:
                if not presented:
                    raise
                break

        if self._tracer is not None and presented:
            self._tracer.receive(presented, self._group)
        return presented

    def of_one(self, record: Record[Any, Any]) -> Record[Any, Any]:
        """Deserialize a record. Raises Unreadable and SchemaUnavailable."""
        if self._key is None and self._value is None:
            return record
        if self.lock is None:
            return self._convert(record)
        with self.lock:
            return self._convert(record)

    def _convert(self, record: Record[Any, Any]) -> Record[Any, Any]:
        topic, partition, offset, timestamp, key, value, headers = record
        try:
            if key is not None and self._key is not None:
                key = self._loading_key(key, headers, is_key=True) if self._loading_key else self._key(key)
            if value is not None and self._value is not None:
                value = self._loading_value(value, headers) if self._loading_value else self._value(value)
        except SchemaUnavailable:  # The user's function has called a SchemaDeserializer.
            raise
        except Exception as error:
            raise Unreadable(topic, partition, offset, f"the deserializer raised {error!r}", record) from error
        return tuple.__new__(Record, (topic, partition, offset, timestamp, key, value, headers))
