"""OpenTelemetry spans for the clients. Needs the ``opentelemetry`` extra."""

import copy
from collections.abc import Callable, Generator, Sequence
from contextlib import contextmanager, suppress
from typing import Any, Self

from walrusmq import __version__
from walrusmq._extras import the_extra
from walrusmq.client import Delivery, Record
from walrusmq.client.records import encode_headers
from walrusmq.client.tracing import Acceptance
from walrusmq.protocol.records.batch import Headers

try:
    from opentelemetry import context, propagate, trace
except ModuleNotFoundError as error:
    error.add_note(f"walrusmq.opentelemetry needs {the_extra('opentelemetry')}")
    raise

MAX_LINKS = 128
"""The limit on links in a batch's span. By default, the SDK drops any beyond it."""

type Attributes = dict[str, str | int | bool]


class Tracing:
    """Pass this as ``tracer`` to a producer or a consumer. The trace context travels in the records' headers.

    Spans follow OpenTelemetry's conventions for messaging.

    Args:
        tracer_provider: The provider that gets the spans. The default is OpenTelemetry's global provider.
    """

    def __init__(self, tracer_provider: trace.TracerProvider | None = None) -> None:
        self._tracer = trace.get_tracer("walrusmq", __version__, tracer_provider)
        self._client: Attributes = {}

    def for_client(self, client_id: str, host: str, port: int) -> Self:
        """A copy whose spans name a client and its first bootstrap address. Clients call this."""
        bound = copy.copy(self)
        bound._client = {"messaging.client.id": client_id, "server.address": host, "server.port": port}
        return bound

    def send(self, topic: str, headers: Headers, accept: Callable[[Headers], Delivery]) -> Delivery:
        """Make a ``send`` span, which lasts until the record is stored or has failed. Producers call this.

        If the headers already have a trace context, as from an outbox, they stay as they are, and the span links to it.
        """
        attributes = self._about("send", topic)
        if isinstance(accept, Acceptance):
            attributes |= _content(accept.key, accept.value)

        creator = _creator_of(headers) if headers else trace.INVALID_SPAN_CONTEXT
        kind = trace.SpanKind.CLIENT if creator.is_valid else trace.SpanKind.PRODUCER
        links = [trace.Link(creator)] if creator.is_valid else []
        span = self._tracer.start_span(f"send {topic}", kind=kind, attributes=attributes, links=links)

        try:
            delivery = accept(headers if creator.is_valid else _with_context_of(span, headers))
        except Exception as error:
            _mark_failed(span, error)
            span.end()
            raise
        delivery.add_done_callback(lambda _: _finish(span, delivery))
        return delivery

    def receive(self, records: Sequence[Record[Any, Any]], group: str | None) -> None:
        """Make a ``receive`` span with links to the spans that sent these records. Consumers call this."""
        first = records[0]
        attributes = self._about("receive", first.topic, group)
        if len(records) == 1:
            attributes |= _about_record(first)
        else:
            attributes |= _place(first.partition, -1) | {"messaging.batch.message_count": len(records)}
        senders = [(_creator_of(record.headers), record) for record in records[:MAX_LINKS]]
        links = [trace.Link(sender, _about_record(record)) for sender, record in senders if sender.is_valid]
        name = f"receive {records[0].topic}"
        self._tracer.start_span(name, kind=trace.SpanKind.CLIENT, attributes=attributes, links=links).end()

    @contextmanager
    def process(self, record: Record[Any, Any], group: str | None = None) -> Generator[trace.Span]:
        """A ``process`` span that continues the sender's trace, for a ``with`` block in your own loop.

        ``Consumer.process`` puts one around each call of its handler.
        """
        name = f"process {record.topic}"
        attributes = self._about("process", record.topic, group) | _about_record(record)
        token = context.attach(_context_of(record.headers))  # brings the sender's baggage, too
        try:
            with self._tracer.start_as_current_span(name, kind=trace.SpanKind.CONSUMER, attributes=attributes) as span:
                try:
                    yield span
                except Exception as error:
                    _mark_failed(span, error)
                    raise
        finally:
            context.detach(token)

    def _about(self, operation: str, topic: str, group: str | None = None) -> Attributes:
        attributes = self._client | {
            "messaging.system": "kafka",
            "messaging.operation.name": operation,
            "messaging.operation.type": operation,
            "messaging.destination.name": topic,
        }
        if group is not None:
            attributes["messaging.consumer.group.name"] = group
        return attributes


def _place(partition: int, offset: int) -> Attributes:
    attributes: Attributes = {"messaging.destination.partition.id": str(partition)}
    if offset >= 0:
        attributes["messaging.kafka.offset"] = offset
    return attributes


def _content(key: object, value: object) -> Attributes:
    attributes: Attributes = {"messaging.kafka.message.tombstone": True} if value is None else {}
    if isinstance(key, str | bytes):
        with suppress(UnicodeDecodeError):  # the conventions leave out a key that has no text form
            attributes["messaging.kafka.message.key"] = key if isinstance(key, str) else key.decode()
    return attributes


def _about_record(record: Record[Any, Any]) -> Attributes:
    return _place(record.partition, record.offset) | _content(record.key, record.value)


def _mark_failed(span: trace.Span, error: BaseException) -> None:
    span.set_attribute("error.type", type(error).__name__)
    span.set_status(trace.StatusCode.ERROR, str(error))


def _context_of(headers: Headers) -> context.Context:
    return propagate.extract({name: value.decode(errors="replace") for name, value in headers if value})


def _creator_of(headers: Headers) -> trace.SpanContext:
    """The span that the headers name. It is invalid if they name none."""
    return trace.get_current_span(_context_of(headers)).get_span_context()


def _with_context_of(span: trace.Span, headers: Headers) -> Headers:
    carrier: dict[str, str] = {}
    propagate.inject(carrier, trace.set_span_in_context(span))
    return (*(header for header in headers if header[0] not in carrier), *encode_headers(carrier))


def _finish(span: trace.Span, delivery: Delivery) -> None:
    error = delivery.batch.error  # exception() would count as the user having seen the error
    if error is None:
        sent = delivery.result()
        span.set_attributes(_place(sent.partition, sent.offset))
    else:
        _mark_failed(span, error)
    span.end()
