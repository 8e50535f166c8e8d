"""The clients' tracing interface. `walrusmq.opentelemetry` implements it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from typing import Any, Protocol

from walrusmq.client.batch import Delivery
from walrusmq.client.records import Record
from walrusmq.protocol.records.batch import Headers


class Tracer(Protocol):
    """Follows records from a producer to the code that handles them."""

    def send(self, topic: str, headers: Headers, accept: Callable[[Headers], Delivery]) -> Delivery:
        """Call ``accept`` with the headers that the record should have, and return its result."""
        ...

    def receive(self, records: Sequence[Record[Any, Any]], group: str | None) -> None:
        """Called when a consumer returns these records, all from one partition."""
        ...

    def process(self, record: Record[Any, Any], group: str | None) -> AbstractContextManager[object]:
        """Wrap one call of a handler."""
        ...
