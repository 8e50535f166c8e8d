import asyncio
import random
from pathlib import Path

import pytest
import uvloop
from support.clients.own import read_records
from support.processes.broker_process import BrokerProcess

from walrusmq.client import Admin, BrokerError, BufferFull, ClientError, Closed, Consumer, Producer, Record
from walrusmq.client.producer import routes, sender


async def test_headers_and_nulls_survive_a_round_trip(bootstrap: str, topic: str) -> None:
    headers = [("a", b"1"), ("a", None), ("", b""), ("b", "ü")]
    async with Producer(bootstrap) as producer:
        await producer.send(topic, None, key=b"", headers=headers, timestamp_ms=1_700_000_000_000)
        await producer.send(topic, b"", key=None)
    first, second = await read_records(bootstrap, topic)
    assert first[3:] == (1_700_000_000_000, b"", None, (("a", b"1"), ("a", None), ("", b""), ("b", "ü".encode())))
    assert second[4:] == (None, b"", ())


async def test_records_of_a_partition_keep_the_order_of_the_calls(bootstrap: str, topic: str) -> None:
    async with Admin(bootstrap) as admin:
        await admin.create_topic(topic, partitions=1)
    async with Producer(bootstrap, batch_bytes=2000) as producer:
        deliveries = [
            producer.send_nowait(topic, str(number), key=None if number % 3 else b"k") for number in range(5000)
        ]
        sent = await asyncio.gather(*deliveries)
    assert [each.offset for each in sent] == list(range(5000))
    assert [int(record.value or b"") for record in await read_records(bootstrap, topic)] == list(range(5000))


@pytest.mark.slow
@pytest.mark.parametrize("count", [200_000, pytest.param(1_000_000, marks=pytest.mark.repetition)])
async def test_many_records_stay_in_order_with_a_small_buffer(bootstrap: str, topic: str, count: int) -> None:
    largest = seen = 0
    async with Producer(bootstrap, max_buffer_bytes=500_000, linger_ms=10_000) as producer:
        for number in range(count):
            await producer.enqueue(topic, b"%d" % number)
            largest = max(largest, producer._accumulator.size_bytes)
    assert 500_000 <= largest < 500_100
    async with Consumer(bootstrap, topic) as consumer:
        async for record in consumer.read(until="end"):
            assert record.value == b"%d" % seen
            seen += 1
    assert seen == count


async def test_send_nowait_raises_when_the_buffer_is_full(bootstrap: str, topic: str) -> None:
    async with Producer(bootstrap, max_buffer_bytes=1000) as producer:
        for _ in range(9):
            producer.send_nowait(topic, b"x" * 100)
        with pytest.raises(BufferFull, match="enqueue"):
            producer.send_nowait(topic, b"x" * 100)


async def test_batches_that_are_too_large_for_the_topic_are_split(bootstrap: str, topic: str) -> None:
    async with Admin(bootstrap) as admin:
        await admin.create_topic(topic, partitions=1, configs={"max.message.bytes": "2000"})
    async with Producer(bootstrap, compression_type=None) as producer:
        deliveries = [producer.send_nowait(topic, b"%d" % number + b"x" * 50) for number in range(500)]
        assert [each.offset for each in await asyncio.gather(*deliveries)] == list(range(500))
        with pytest.raises(BrokerError, match="MESSAGE_TOO_LARGE"):
            await producer.send(topic, b"x" * 3000)
        assert (await producer.send(topic, b"after")).offset == 500


async def test_records_after_a_refused_one_are_stored(bootstrap: str, topic: str) -> None:
    async with Admin(bootstrap) as admin:
        await admin.create_topic(topic, partitions=1, configs={"max.message.bytes": "2000"})
    async with Producer(bootstrap) as producer:
        for number in range(3):
            assert (await producer.send(topic, b"%d" % number)).offset == number
            with pytest.raises(BrokerError, match="MESSAGE_TOO_LARGE"):
                await producer.send(topic, random.randbytes(3000))
    assert [record.value for record in await read_records(bootstrap, topic)] == [b"0", b"1", b"2"]


async def test_a_record_for_an_unknown_topic_fails_in_time_if_the_broker_is_gone(tmp_path: Path, topic: str) -> None:
    broker = BrokerProcess(tmp_path).start()
    async with Producer(broker.bootstrap, delivery_timeout_ms=300) as producer:
        broker.kill()
        with pytest.raises(ClientError):
            await producer.send(topic, b"x")


async def test_a_partition_that_does_not_exist_is_refused(bootstrap: str, topic: str) -> None:
    async with Producer(bootstrap) as producer:
        await producer.send(topic, b"x", partition=0)
        with pytest.raises(IndexError, match=f"{topic} has no partition 7"):
            await producer.send(topic, b"x", partition=7)


async def test_a_topic_name_that_is_not_allowed_is_refused_at_once(bootstrap: str) -> None:
    async with Producer(bootstrap) as producer:
        with pytest.raises(BrokerError, match="INVALID_TOPIC"):
            await producer.send("no/slashes", b"x")


@pytest.mark.parametrize("acks", [0, 1, "all"])
async def test_each_level_of_acks_delivers(bootstrap: str, topic: str, acks: int | str) -> None:
    async with Producer(bootstrap, acks=acks) as producer:
        sent = await producer.send(topic, b"x")
        assert sent.offset == (0 if acks else -1)
    async with Consumer(bootstrap, topic) as consumer:
        assert (await consumer.getone()).value == b"x"


async def test_a_closed_producer_says_so(bootstrap: str, topic: str) -> None:
    producer = Producer(bootstrap)
    with pytest.raises(Closed, match="isn't started"):
        await producer.send(topic)
    async with producer:
        pass
    with pytest.raises(Closed, match="is closed"):
        await producer.send(topic)


async def test_invalid_settings_give_clear_errors() -> None:
    with pytest.raises(ValueError, match="one of none, gzip, snappy, lz4, zstd"):
        Producer("localhost", compression_type="zip")
    with pytest.raises(ValueError, match='"all", 1 or 0'):
        Producer("localhost", acks=2)
    with pytest.raises(ValueError, match="isn't an address"):
        Producer("localhost:port")


async def test_a_producer_discovers_new_partitions(bootstrap: str, topic: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(routes, "METADATA_AGE_S", 0.05)
    async with Admin(bootstrap) as admin, Producer(bootstrap) as producer:
        await admin.create_topic(topic, partitions=1)
        await producer.send(topic, b"x")
        await admin.add_partitions(topic, 2)
        async with asyncio.timeout(10):
            while (await producer.send(topic, b"x")).partition == 0:
                pass


async def test_closing_raises_for_a_lost_record_that_nobody_waited_for(bootstrap: str) -> None:
    with pytest.raises(BrokerError, match="INVALID_TOPIC"):
        async with Producer(bootstrap) as producer:
            await producer.enqueue("no/slashes", b"x")


async def test_a_flush_ends_while_another_task_keeps_sending(bootstrap: str, topic: str) -> None:
    async with Producer(bootstrap) as producer:
        first = producer.send_nowait(topic, b"first")
        flushing = asyncio.create_task(producer.flush())
        while not flushing.done():
            await producer.enqueue(topic, b"later")
            await asyncio.sleep(0)
        assert first.result().offset == 0


@pytest.mark.parametrize(
    "wrong", [{"timestamp_ms": 1.5}, {"timestamp_ms": 2**70}, {"headers": {1: b""}}, {"key": 7}, {"topic": b"bytes"}]
)
async def test_an_invalid_record_is_rejected_without_affecting_others(bootstrap: str, topic: str, wrong: dict) -> None:
    async with Producer(bootstrap) as producer:
        good = producer.send_nowait(topic, b"good")
        with pytest.raises((TypeError, ValueError)):
            producer.send_nowait(**{"topic": topic, **wrong})
        assert (await good).offset == 0


async def test_records_without_a_key_stick_to_one_partition_for_each_batch(bootstrap: str, topic: str) -> None:
    async with Admin(bootstrap) as admin, Producer(bootstrap, batch_bytes=1300) as producer:
        await admin.create_topic(topic, partitions=3)
        sent = await asyncio.gather(*[producer.send_nowait(topic, bytes(100)) for _ in range(1000)])
    assert all(len({each.partition for each in sent[at : at + 10]}) == 1 for at in range(0, 1000, 10))
    assert {each.partition for each in sent} == {0, 1, 2}


@pytest.mark.traceback
async def test_a_crash_in_the_background_raises_in_the_caller(
    bootstrap: str, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sender.Sender, "_read_answer", lambda *_: 1 / 0)
    async with Producer(bootstrap) as producer:
        for _ in range(2):
            with pytest.raises(ZeroDivisionError):
                await producer.send(topic, b"x")

    with pytest.raises(ZeroDivisionError):  # closing doesn't hide the cause
        await producer.flush()


def test_the_clients_work_with_uvloop(bootstrap: str, topic: str) -> None:
    async def send_and_read() -> list[Record]:
        async with Producer(bootstrap) as producer:
            await producer.send(topic, b"x")
        return await read_records(bootstrap, topic)

    assert [record.value for record in uvloop.run(send_and_read())] == [b"x"]


async def test_each_delivery_of_a_mixed_stream_names_its_own_record(bootstrap: str, topic: str) -> None:
    """Runs of bare values end at keys, headers, full batches and new milliseconds. The broker makes us split them."""
    chance = random.Random(1)
    async with Admin(bootstrap) as admin, Producer(bootstrap, compression_type=None, batch_bytes=30_000) as producer:
        await admin.create_topic(topic, partitions=2, configs={"max.message.bytes": "5000"})
        deliveries = {b"first": producer.send_nowait(topic, b"first")}
        await producer.flush()
        for number in range(5000):
            (how,) = chance.choices([{}, {"key": b"k"}, {"headers": {"h": "1"}}, {"partition": 1}], [100, 1, 1, 1])
            deliveries[b"%d" % number] = await producer.enqueue(topic, b"%d" % number, **how)
    assert {record.value: record[:4] for record in await read_records(bootstrap, topic)} == {
        value: delivery.result() for value, delivery in deliveries.items()
    }


async def test_partitions_that_wait_for_a_busy_connection_keep_their_order(
    bootstrap: str, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sender, "MAX_IN_FLIGHT", 1)
    monkeypatch.setattr(sender, "MAX_PASS_BATCHES", 2)
    async with Admin(bootstrap) as admin, Producer(bootstrap, batch_bytes=200, max_buffer_bytes=3000) as producer:
        await admin.create_topic(topic, partitions=10)
        deliveries = [await producer.enqueue(topic, b"x", partition=number % 10) for number in range(500)]
    assert [each.result().offset for each in deliveries] == [number // 10 for number in range(500)]
