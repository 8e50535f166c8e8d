import asyncio
import sys
from pathlib import Path

import confluent_kafka
import pytest
from support.clients.own import delete, fill
from support.processes.broker_process import BrokerProcess

from walrusmq.client import Admin, BrokerError, Consumer, Producer, TopicPartition, Unreadable
from walrusmq.protocol.records.compression import CodecMissing


async def fill_dated(bootstrap: str, topic: str, records: int, partitions: int = 1) -> None:
    """Produce the numbers from 0, round-robin across the partitions, with timestamps from 1000 ms."""
    await fill(bootstrap, topic, records, partitions, lambda n: {"timestamp_ms": 1000 + n}, batch_bytes=1000)


async def test_reading_until_the_end_stops_there(bootstrap: str, topic: str) -> None:
    await fill_dated(bootstrap, topic, 1000, partitions=3)
    async with Consumer(bootstrap, topic) as consumer, Producer(bootstrap) as producer:
        seen = []
        async for record in consumer.read(until="end"):
            seen.append(int(record.value or b""))
            await producer.send(topic, b"-1") if len(seen) < 5 else None
        assert sorted(seen) == list(range(1000))
        assert sum((await consumer.lag()).values()) == 4


async def test_an_empty_topic_has_nothing_to_read(bootstrap: str, topic: str) -> None:
    await fill_dated(bootstrap, topic, 0)
    async with Consumer(bootstrap, topic) as consumer:
        assert [record async for record in consumer.read(until="end")] == []


async def test_reading_starts_at_the_requested_position(bootstrap: str, topic: str) -> None:
    await fill_dated(bootstrap, topic, 100)
    async with Consumer(bootstrap, topic, auto_offset_reset=1042) as consumer:
        assert (await consumer.getone()).offset == 42
        await consumer.seek_to("earliest")
        assert (await consumer.getone()).offset == 0
        consumer.seek(TopicPartition(topic, 0), 99)
        assert (await consumer.getone()).offset == 99
    async with Consumer(bootstrap, topic, auto_offset_reset="latest") as consumer, Producer(bootstrap) as producer:
        await producer.send(topic, b"new")
        assert (await consumer.getone()).value == b"new"


async def test_reading_resumes_with_the_next_record_after_a_break(bootstrap: str, topic: str) -> None:
    await fill_dated(bootstrap, topic, 500)
    async with Consumer(bootstrap, topic) as consumer:
        async for record in consumer:
            if record.offset == 7:
                break
        assert (await consumer.getone()).offset == 8
        async for records in consumer.batches(max_records=5):
            assert [record.offset for record in records] == [9, 10, 11, 12, 13]
            break
        assert consumer.position(TopicPartition(topic, 0)) == 14


async def test_seeking_in_the_loop_takes_effect_at_once(bootstrap: str, topic: str) -> None:
    await fill_dated(bootstrap, topic, 100)
    seen = []
    async with Consumer(bootstrap, topic) as consumer:
        async for record in consumer:
            seen.append(record.offset)
            if record.offset == 3:
                consumer.seek(TopicPartition(topic, 0), 98)
            if record.offset == 99:
                break
    assert seen == [0, 1, 2, 3, 98, 99]


async def test_a_paused_partition_returns_no_records(bootstrap: str, topic: str) -> None:
    await fill_dated(bootstrap, topic, 100, partitions=2)
    async with Consumer(bootstrap, topic) as consumer:
        await consumer.getone()
        consumer.pause(TopicPartition(topic, 0))
        assert {record.partition async for record in consumer.read(until="end")} == {1}
        consumer.resume()
        assert {record.partition async for record in consumer.read(until="end")} == {0}


async def test_an_out_of_range_offset_resets_to_the_earliest_or_raises(bootstrap: str, topic: str) -> None:
    await fill_dated(bootstrap, topic, 10)
    async with Consumer(bootstrap, topic) as consumer:
        consumer.seek(TopicPartition(topic, 0), 5000)
        assert (await consumer.getone()).offset == 0
    async with Consumer(bootstrap, topic, auto_offset_reset="error") as consumer:
        consumer.seek(TopicPartition(topic, 0), 5000)
        with pytest.raises(BrokerError, match=f"{topic}-0 at offset 5000: OFFSET_OUT_OF_RANGE"):
            await consumer.getone()
        await consumer.seek_to("earliest")
        assert (await consumer.getone()).offset == 0


async def test_a_consumer_waits_for_new_records_without_missing_any(bootstrap: str, topic: str) -> None:
    await fill_dated(bootstrap, topic, 0, partitions=3)

    async def read() -> list[int]:
        async with Consumer(bootstrap, topic) as consumer:
            seen = []
            async for record in consumer:
                seen.append(int(record.value or b""))
                if len(seen) == 50:
                    break
        return seen

    reading = asyncio.create_task(read())
    async with Producer(bootstrap) as producer:
        for number in range(50):
            await producer.send(topic, b"%d" % number, partition=number % 3)
    assert sorted(await reading) == list(range(50))


async def test_the_error_for_an_invalid_topic_names_it(bootstrap: str) -> None:
    with pytest.raises(BrokerError, match="topic not/allowed: INVALID_TOPIC"):
        async with Consumer(bootstrap, "not/allowed"):
            pass


async def test_the_error_for_a_missing_codec_says_what_to_install(
    bootstrap: str, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with Producer(bootstrap) as producer:
        await producer.send(topic, b"x")
    async with Producer(bootstrap, compression_type="snappy") as producer:
        await producer.send(topic, b"x" * 1000)
    monkeypatch.setitem(sys.modules, "cramjam", None)
    async with Consumer(bootstrap, topic) as consumer:
        await consumer.getone()
        with pytest.raises(Unreadable, match=rf'{topic}-0 at offset 1: snappy needs .* pip install "cramjam'):
            await consumer.getone()
    with pytest.raises(CodecMissing, match="snappy needs"):
        Producer(bootstrap, compression_type="snappy")


async def test_concurrent_requests_all_succeed_while_the_connection_opens(bootstrap: str) -> None:
    async with Admin(bootstrap) as admin:
        for connection in admin._cluster._connections.values():
            connection.close()
        assert len(await asyncio.gather(*(admin.list_topics() for _ in range(10)))) == 10


async def test_a_recreated_topic_is_read_from_the_start(bootstrap: str, topic: str) -> None:
    await fill_dated(bootstrap, topic, 5)
    async with Consumer(bootstrap, topic) as consumer, Admin(bootstrap) as admin:
        assert [(await consumer.getone()).offset for _ in range(5)] == [0, 1, 2, 3, 4]
        consumer.pause()
        await delete(admin, topic)
        await fill_dated(bootstrap, topic, 10)
        consumer.resume()
        assert (await consumer.getone()).offset == 0


@pytest.mark.medium
async def test_a_broker_without_codecs_still_serves_compressed_batches(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "cramjam.py").write_text("raise ImportError('not installed')")
    broker = BrokerProcess(tmp_path, environment={"PYTHONPATH": str(tmp_path)}).start()
    codecs = ["gzip", "zstd", "lz4", "snappy"]
    try:
        await fill_dated(broker.bootstrap, "t", 0)
        for codec in codecs:
            producer = confluent_kafka.Producer({"bootstrap.servers": broker.bootstrap, "compression.type": codec})
            producer.list_topics("t", 30)
            producer.produce("t", codec * 500)
            assert producer.flush(30) == 0
        async with Consumer(broker.bootstrap, "t", value_deserializer=bytes.decode) as consumer:
            assert [record.value async for record in consumer.read(until="end")] == [each * 500 for each in codecs]
            monkeypatch.setitem(sys.modules, "cramjam", None)
            consumer.seek(TopicPartition("t", 0), 3)
            with pytest.raises(Unreadable, match=r"t-0 at offset 3: snappy needs .*cramjam"):
                await consumer.getone()
    finally:
        broker.kill()


async def test_a_record_that_cannot_be_deserialized_is_never_skipped_automatically(bootstrap: str, topic: str) -> None:
    async with Producer(bootstrap, value_serializer=str) as producer:
        for value in (1, None, "three", 4):
            producer.send_nowait(topic, value)
    where = TopicPartition(topic, 0)
    async with Consumer(bootstrap, topic, group=topic, value_deserializer=int) as consumer:
        assert [record.value for record in await anext(consumer.batches())] == [1, None]
        await consumer.commit()
        for read in (consumer.getone, lambda: anext(aiter(consumer)), lambda: anext(consumer.read(until="end"))):
            with pytest.raises(Unreadable, match="at offset 2: the deserializer raised ValueError"):
                await read()
        await consumer.commit()
        assert await consumer.committed(where) == 2
        consumer.seek(where, 3)
        assert [record.value for record in (await consumer.getmany(timeout_ms=30_000))[where]] == [4]
        assert await consumer.getmany(timeout_ms=10) == {}


async def test_reading_until_the_end_stops_when_its_partitions_are_unassigned(bootstrap: str, topic: str) -> None:
    await fill_dated(bootstrap, topic, 10)
    async with Consumer(bootstrap, topic) as consumer:
        async for record in consumer.read(until="end"):
            assert record.offset == 0
            await consumer.assign([])
