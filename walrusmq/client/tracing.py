"""The clients' tracing interface. `walrusmq.opentelemetry` implements it."""

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Any, Protocol

from walrusmq.client.producer.batch import Delivery
from walrusmq.client.records import Record
from walrusmq.protocol.records.batch import Headers


@dataclass(slots=True)
class Acceptance:
    """The ``accept`` that a producer passes to `Tracer.send`. It also shows the record's key and value."""

    add: Callable[[Headers], Delivery]
    key: bytes | None
    value: bytes | None

    def __call__(self, headers: Headers) -> Delivery:
        return self.add(headers)


def for_client(tracer: Tracer | None, client_id: str, server: tuple[str, int]) -> Tracer | None:
    """The tracer that one client should use."""
    bind = getattr(tracer, "for_client", None)
    return tracer if bind is None else bind(client_id, *server)


class Tracer(Protocol):
    """Follows records from a producer to the code that handles them.

    If it also has a method ``for_client(client_id, host, port)``, each client uses the tracer which that returns.
    """

    def send(self, topic: str, headers: Headers, accept: Callable[[Headers], Delivery]) -> Delivery:
        """Call ``accept`` with the headers that the record should have, and return its result."""
        ...

    def receive(self, records: Sequence[Record[Any, Any]], group: str | None) -> None:
        """Called when a consumer returns these records, all from one partition."""
        ...

    def process(self, record: Record[Any, Any], group: str | None) -> AbstractContextManager[object]:
        """Wrap one call of a handler."""
        ...
