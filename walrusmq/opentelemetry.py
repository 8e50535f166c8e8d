"""OpenTelemetry spans for the clients. Needs the extra ``opentelemetry``."""

from __future__ import annotations

from collections.abc import Callable, Generator, Sequence
from contextlib import contextmanager
from typing import Any

from walrusmq import __version__
from walrusmq.client import Delivery, Record
from walrusmq.client.records import encode_headers
from walrusmq.protocol.records.batch import Headers

try:
    from opentelemetry import context, propagate, trace
except ModuleNotFoundError as error:
    error.add_note('walrusmq.opentelemetry needs an extra. In a clone of WalrusMQ: pip install ".[opentelemetry]"')
    raise

MAX_LINKS = 128
"""The limit on links in a batch's span. By default, the SDK drops any beyond it."""


class Tracing:
    """Pass this as ``tracer`` to a producer or a consumer. The trace context travels in the records' headers.

    Spans follow OpenTelemetry's conventions for messaging. They go to the global provider, unless you pass another.
    """

    def __init__(self, tracer_provider: trace.TracerProvider | None = None) -> None:
        self._tracer = trace.get_tracer("walrusmq", __version__, tracer_provider)

    def send(self, topic: str, headers: Headers, accept: Callable[[Headers], Delivery]) -> Delivery:
        """Make a ``send`` span, which lasts until the record is stored or has failed. Producers call this."""
        span = self._tracer.start_span(f"send {topic}", kind=trace.SpanKind.PRODUCER, attributes=_about("send", topic))
        carrier: dict[str, str] = {}
        propagate.inject(carrier, trace.set_span_in_context(span))
        delivery = accept((*(each for each in headers if each[0] not in carrier), *encode_headers(carrier)))
        delivery.add_done_callback(lambda _: _finish(span, delivery))
        return delivery

    def receive(self, records: Sequence[Record[Any, Any]], group: str | None) -> None:
        """Make a ``receive`` span with links to the spans that sent these records. Consumers call this."""
        senders = [trace.get_current_span(_context_of(each)).get_span_context() for each in records[:MAX_LINKS]]
        attributes = _about_record("receive", records[0], group) | {"messaging.batch.message_count": len(records)}
        links = [trace.Link(each) for each in senders if each.is_valid]
        name = f"receive {records[0].topic}"
        self._tracer.start_span(name, kind=trace.SpanKind.CLIENT, attributes=attributes, links=links).end()

    @contextmanager
    def process(self, record: Record[Any, Any], group: str | None = None) -> Generator[trace.Span]:
        """A ``process`` span that continues the sender's trace, for a ``with`` block in your own loop.

        ``Consumer.process`` puts one around each call of its handler.
        """
        name, attributes = f"process {record.topic}", _about_record("process", record, group)
        token = context.attach(_context_of(record))  # brings the sender's baggage, too
        try:
            with self._tracer.start_as_current_span(name, kind=trace.SpanKind.CONSUMER, attributes=attributes) as span:
                yield span
        finally:
            context.detach(token)


def _about(operation: str, topic: str) -> dict[str, str | int]:
    return {
        "messaging.system": "kafka",
        "messaging.operation.name": operation,
        "messaging.operation.type": operation,
        "messaging.destination.name": topic,
    }


def _place(partition: int, offset: int) -> dict[str, str | int]:
    return {"messaging.destination.partition.id": str(partition), "messaging.kafka.offset": offset}


def _about_record(operation: str, record: Record[Any, Any], group: str | None) -> dict[str, str | int]:
    attributes = _about(operation, record.topic) | _place(record.partition, record.offset)
    if group is not None:
        attributes["messaging.consumer.group.name"] = group
    return attributes


def _context_of(record: Record[Any, Any]) -> context.Context:
    return propagate.extract({name: value.decode(errors="replace") for name, value in record.headers if value})


def _finish(span: trace.Span, delivery: Delivery) -> None:
    error = delivery.batch.error  # exception() would count as the user having seen it
    if error is None:
        sent = delivery.result()
        span.set_attributes(_place(sent.partition, sent.offset))
    else:
        span.set_attribute("error.type", type(error).__name__)
        span.set_status(trace.StatusCode.ERROR, str(error))
    span.end()
