from types import SimpleNamespace

import pytest
from opentelemetry import baggage
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import SpanKind, StatusCode

from walrusmq import blocking
from walrusmq.client import BrokerError, Consumer, Producer
from walrusmq.opentelemetry import Tracing


def recording() -> tuple[TracerProvider, InMemorySpanExporter]:
    provider, exporter = TracerProvider(), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    return provider, exporter


def test_one_trace_spans_the_sender_and_the_handler(bootstrap: str, topic: str) -> None:
    """The blocking clients run the asyncio ones, and have to carry the context across threads too."""
    provider, exporter = recording()
    ours = provider.get_tracer("test")
    with blocking.Producer(bootstrap, tracer=Tracing(provider)) as producer, ours.start_as_current_span("request"):
        producer.send(topic, b"x", headers={"traceparent": "stale", "binary": b"\xff", "null": None})
    with blocking.Consumer(bootstrap, topic, group=topic, tracer=Tracing(provider)) as consumer:
        consumer.process(lambda _: ours.start_span("query").end(), until="end")
    spans = {span.name: span for span in exporter.get_finished_spans()}
    chain = [spans[name] for name in ("request", f"send {topic}", f"process {topic}", "query")]
    assert [span.parent.span_id for span in chain[1:]] == [span.context.span_id for span in chain[:-1]]
    assert chain[1].attributes["messaging.kafka.offset"] == 0
    assert chain[2].attributes["messaging.consumer.group.name"] == topic


async def test_a_record_keeps_its_own_trace_context_and_the_send_span_links_to_it(bootstrap: str, topic: str) -> None:
    provider, exporter = recording()
    headers = (("traceparent", b"00-%032x-%016x-01" % (7, 8)), ("tracestate", b"shop=1"))
    async with Producer(bootstrap, tracer=Tracing(provider)) as relay:
        await relay.send(topic, b"x", headers=headers)

    async with Consumer(bootstrap, topic) as consumer:
        assert (await consumer.getone()).headers == headers

    (span,) = exporter.get_finished_spans()
    assert (span.kind, [(link.context.trace_id, link.context.span_id) for link in span.links]) == (
        SpanKind.CLIENT,
        [(7, 8)],
    )


async def test_a_batch_links_to_the_spans_that_sent_it(bootstrap: str, topic: str) -> None:
    provider, exporter = recording()
    async with Producer(bootstrap, tracer=Tracing(provider)) as producer:
        for _ in range(3):
            producer.send_nowait(topic, b"x")
    async with Consumer(bootstrap, topic, tracer=Tracing(provider)) as consumer:
        await anext(consumer.batches())
    *sends, receive = exporter.get_finished_spans()
    assert len(sends) == receive.attributes["messaging.batch.message_count"] == 3
    assert "messaging.kafka.offset" not in receive.attributes
    assert [link.context.span_id for link in receive.links] == [span.context.span_id for span in sends]


async def test_a_lost_record_marks_its_span_and_still_raises(bootstrap: str) -> None:
    provider, exporter = recording()
    with pytest.raises(BrokerError):
        async with Producer(bootstrap, tracer=Tracing(provider)) as producer:
            producer.send_nowait("no/slashes", b"x")
    (span,) = exporter.get_finished_spans()
    assert (span.status.status_code, span.attributes["error.type"]) == (StatusCode.ERROR, "BrokerError")


async def test_spans_have_the_attributes_of_the_conventions(bootstrap: str, topic: str) -> None:
    provider, exporter = recording()
    async with Producer(bootstrap, tracer=Tracing(provider), client_id="shop", acks=0) as producer:
        for _ in range(2):
            await producer.send(topic, None, key=b"k")
    async with Consumer(bootstrap, topic, tracer=Tracing(provider), client_id="shop") as consumer:
        await consumer.getone()
        with pytest.raises(ZeroDivisionError):
            await consumer.process(lambda _: 1 / 0)
    spans = {span.name.split()[0]: span.attributes for span in exporter.get_finished_spans()}
    assert spans.keys() == {"send", "receive", "process"}
    for attributes in spans.values():
        assert bootstrap.startswith(f"{attributes['server.address']}:{attributes['server.port']}")
        assert attributes["messaging.client.id"] == "shop"
        assert attributes["messaging.kafka.message.key"] == "k"
        assert attributes["messaging.kafka.message.tombstone"] is True
        assert "messaging.batch.message_count" not in attributes
    assert "messaging.kafka.offset" not in spans["send"]
    assert spans["process"]["error.type"] == "ZeroDivisionError"


def test_a_record_that_is_refused_at_once_ends_its_span_as_failed() -> None:
    def refuse(headers):
        sent_headers.extend(headers)
        raise ValueError("too large")

    provider, exporter = recording()
    sent_headers = []
    with pytest.raises(ValueError, match="too large"):
        Tracing(provider).send("t", (("own", b"1"), ("traceparent", b"stale")), refuse)

    (span,) = exporter.get_finished_spans()
    assert (span.name, span.kind, span.status.description) == ("send t", SpanKind.PRODUCER, "too large")
    assert dict(span.attributes) == about("send") | {"error.type": "ValueError"}
    assert [name for name, _ in sent_headers] == ["own", "traceparent"]
    assert f"{span.context.span_id:016x}".encode() in sent_headers[1][1]


def about(operation):
    names = {"messaging.operation.name": operation, "messaging.operation.type": operation}
    return names | {"messaging.system": "kafka", "messaging.destination.name": "t"}


def record(offset=0, key=None, headers=()):
    return SimpleNamespace(topic="t", partition=2, offset=offset, key=key, value=b"", headers=headers)


TRACED = (("traceparent", f"00-{1:032x}-{7:016x}-01".encode()), ("baggage", b"user=ada"))
PARTITION = {"messaging.destination.partition.id": "2"}


@pytest.mark.parametrize(("key", "shown"), [("k", "k"), (b"k", "k"), (b"\xff", None), (7, None), (None, None)])
def test_a_single_record_is_described_and_its_baggage_lasts_for_its_block(key, shown) -> None:
    provider, exporter = recording()
    tracing = Tracing(provider)
    tracing.for_client("another", "host", 1)

    tracing.receive([record(key=key, headers=TRACED)], None)
    with tracing.process(record(key=key, headers=TRACED), "g") as current:
        assert baggage.get_baggage("user") == "ada"
    assert baggage.get_baggage("user") is None

    described = PARTITION | {"messaging.kafka.offset": 0} | ({"messaging.kafka.message.key": shown} if shown else {})
    assert [(span.name, span.kind, dict(span.attributes)) for span in exporter.get_finished_spans()] == [
        ("receive t", SpanKind.CLIENT, about("receive") | described),
        ("process t", SpanKind.CONSUMER, about("process") | described | {"messaging.consumer.group.name": "g"}),
    ]
    assert current.parent.span_id == 7


def test_a_batch_links_only_to_the_traced_ones_of_its_first_records() -> None:
    provider, exporter = recording()
    Tracing(provider).receive([record(), *(record(offset, headers=TRACED) for offset in range(1, 130))], None)

    (span,) = exporter.get_finished_spans()
    assert dict(span.attributes) == about("receive") | PARTITION | {"messaging.batch.message_count": 130}
    assert [link.attributes["messaging.kafka.offset"] for link in span.links] == list(range(1, 128))
