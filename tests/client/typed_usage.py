"""What users' type checkers must infer. mypy and pyright check this file; nothing runs it."""

from typing import assert_type

from walrusmq import Admin, Consumer, Producer, Record, ShareConsumer, ShareRecord, blocking
from walrusmq.client import RecordMetadata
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


async def with_a_request() -> None:
    assert_type(await Admin().ask(MetadataRequest()), MetadataResponse)
    assert_type(blocking.Admin().ask(MetadataRequest()), MetadataResponse)
