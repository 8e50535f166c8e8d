"""What users' type checkers must infer. mypy and pyright check this file; nothing runs it."""

from dataclasses import dataclass
from typing import Any, assert_type

from walrusmq import Admin, Consumer, Producer, Record, ShareConsumer, ShareRecord, blocking
from walrusmq.client import RecordMetadata, SchemaDeserializer, SchemaSerializer
from walrusmq.protocol.messages.metadata import MetadataRequest, MetadataResponse


def as_text(number: int) -> str:
    return str(number)


async def handle(record: Record[bytes, int]) -> None: ...


async def with_asyncio() -> None:
    async with Producer() as plain, Producer(value_serializer=as_text) as typed:
        assert_type(await plain.send("t", "text", key=b"bytes"), RecordMetadata)
        assert_type(await typed.send_nowait("t", 1), RecordMetadata)
        await plain.send("t", 1)  # type: ignore[arg-type]
        await typed.send("t", "text")  # type: ignore[arg-type]
    async with Consumer() as raw, Consumer(value_deserializer=int) as numbers:
        assert_type((await raw.getone()).value, bytes | None)
        async for record in numbers:
            assert_type(record, Record[bytes, int])
        await numbers.process(handle)
        await raw.process(handle)  # type: ignore[arg-type]


def without_asyncio() -> None:
    with blocking.Producer("localhost", linger_ms=5) as producer:
        assert_type(producer.enqueue("t", b"x").result(), RecordMetadata)
    with blocking.Consumer("localhost", "t") as raw, blocking.Consumer[bytes, int](value_deserializer=int) as numbers:
        assert_type(raw.getone().value, bytes | None)
        assert_type(numbers.getone().value, int | None)
    blocking.Admin(no_such_setting=1)  # type: ignore[call-arg]


async def with_a_queue() -> None:
    async with ShareConsumer("localhost", "t", group="g", value_deserializer=int) as numbers:
        async for job in numbers:
            assert_type(job, ShareRecord[bytes, int])
            assert_type((job.value, job.delivery_count), tuple[int | None, int])
            numbers.accept(job)
        await numbers.process(handle)
        numbers.accept(Record("t", 0, 0, 0, b"", 1))  # type: ignore[arg-type]
    with blocking.ShareConsumer("localhost", "t", group="g") as raw:
        assert_type(raw.getone().value, bytes | None)
        raw.reject(raw.getone())
    ShareConsumer("localhost", "t")  # type: ignore[call-arg]


@dataclass
class Paid:
    id: int


@dataclass
class Shipped:
    id: int


type Event = Paid | Shipped


async def with_classes() -> None:
    async with Producer(value_serializer=SchemaSerializer("url", Paid | Shipped)) as producer:
        await producer.send("t", Paid(1))
    assert_type(SchemaSerializer("url", Event)(Paid(1), "t"), bytes)

    async with Consumer("localhost", "t", value_deserializer=SchemaDeserializer("url", into=Paid | Shipped)) as events:
        async for record in events:
            assert_type(record.value, Paid | Shipped | None)
    with blocking.Consumer[bytes, Event](value_deserializer=SchemaDeserializer("url", into=Event)) as stated:
        assert_type(stated.getone().value, Paid | Shipped | None)
    assert_type(SchemaDeserializer("url", into=Event)(b""), Paid | Shipped)

    assert_type(await SchemaDeserializer("url", into=Paid).decode(b""), Paid)
    assert_type(SchemaDeserializer("url", into=as_text)(b""), str)
    assert_type(SchemaDeserializer("url")(b""), Any)


async def with_a_request() -> None:
    assert_type(await Admin().ask(MetadataRequest()), MetadataResponse)
    assert_type(blocking.Admin().ask(MetadataRequest()), MetadataResponse)
