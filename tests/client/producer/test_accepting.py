"""How a producer accepts records: each path gives the same record, and the buffer has its limits. In virtual time."""

import asyncio
import logging
import random
from contextlib import suppress

import pytest
from support.clients.offline import block, elapsed_s, in_client_time
from support.external.broker_script import hang_up
from support.external.plain_messages import response
from support.external.scripted_cluster import ADDRESS, ScriptedCluster

from walrusmq.client import BrokerError, BufferFull, Producer, Timeout
from walrusmq.protocol.records.batch import decode_batches
from walrusmq.runtime.timing import clocks


class Log(ScriptedCluster):
    """Keeps the records of each partition."""

    def __init__(self, monkeypatch):
        super().__init__(monkeypatch)
        self.records = [[], []]
        self.answers["Produce"] = self.store

    def store(self, request):
        results = []
        for part in request.topic_data[0].partition_data:
            results.append({"index": part.index, "base_offset": len(self.records[part.index])})
            self.records[part.index] += [record for batch in decode_batches(part.records) for record in batch.records]
        return response("Produce", responses=[{"name": "t", "partition_responses": results}])


@pytest.fixture
def log(monkeypatch):
    return Log(monkeypatch)


@pytest.mark.parametrize("seed", range(3))
@in_client_time
async def test_each_way_of_sending_stores_the_record_where_its_delivery_says_and_with_its_own_time(log, seed):
    chance, sent = random.Random(seed), []
    unusual = {"key": [b"k", "k"], "partition": [1], "timestamp_ms": [0, 2**63 - 1], "headers": [[("h", b"v")]]}
    log.leaders = [1, 2]

    async with Producer(ADDRESS, batch_bytes=900, linger_ms=5 * seed, compression_type=None) as producer:
        for number in range(300):
            fields = {name: chance.choice(values) for name, values in unusual.items() if chance.random() < 0.07}
            value = b"%d" % number * chance.randrange(1, 20)
            expected = {"timestamp_ms": int(clocks.wall_s() * 1000), "headers": [], "key": None} | fields

            if chance.random() < 0.05:
                delivery = producer.send_nowait("t", value.decode(), **fields)
            else:
                delivery = await producer.enqueue("t", value, **fields)
            sent.append((delivery, value, expected))

            if chance.random() < 0.1:
                block(0.001)
            if chance.random() < 0.03:
                await asyncio.sleep(0.01)

    for delivery, value, expected in sent:
        stored = delivery.result()
        record = log.records[stored.partition][stored.offset]
        assert (record.value, record.key, list(record.headers)) == (
            value,
            expected["key"] and b"k",
            expected["headers"],
        )
        assert (record.timestamp, stored.partition) == (
            expected["timestamp_ms"],
            expected.get("partition", stored.partition),
        )
    assert sum(map(len, log.records)) == len(sent)
    assert (
        max(len(part.records) for each in log.requests("Produce") for part in each.request.topic_data[0].partition_data)
        < 1100
    )


@pytest.mark.parametrize(
    ("fields", "kind"),
    [({"partition": -1}, IndexError), ({"partition": 0.0}, IndexError)]
    + [({"timestamp_ms": each}, ValueError) for each in (-1, 2**63, 1.0)],
)
@in_client_time
async def test_a_number_that_fits_no_record_is_refused_by_each_call(log, fields, kind):
    async with Producer(ADDRESS) as producer:
        for call in (producer.send, producer.enqueue, producer.send_nowait):
            with pytest.raises(kind, match=f"{next(iter(fields.values()))}$"):
                await call("t", b"v", **fields)


@in_client_time
async def test_a_full_buffer_has_a_reserve_for_other_partitions_and_holds_a_caller_only_until_the_timeout(log):
    def fill(partition):
        before = len(deliveries)
        with suppress(BufferFull):
            for _ in range(99):
                deliveries.append(producer.send_nowait("t", bytes(1000), partition=partition))
        return len(deliveries) - before

    log.leaders, deliveries = [1, 2], []
    async with Producer(ADDRESS, max_buffer_bytes=20_000, delivery_timeout_ms=5000) as producer:
        await producer.send("t", partition=1)
        log.delays_s["Produce"] = 3
        assert (fill(0), fill(1)) == (20, 0)

        deliveries.append(await producer.enqueue("t", bytes(1000), partition=1))
        assert (elapsed_s(), fill(0), fill(1)) == (pytest.approx(1.05, abs=0.06), 0, 4)

        log.delays_s["Produce"] = 0
        await producer.send("t", bytes(1000), partition=0)
        assert elapsed_s() == 3

        await producer.flush()
        log.silent = {1}
        fill(0)
        with pytest.raises(Timeout, match="the buffer stayed full for 5 s"):
            await producer.enqueue("t", partition=0)
        await asyncio.gather(*deliveries, return_exceptions=True)


@in_client_time
async def test_topics_are_checked_each_minute_and_forgotten_after_five_idle_ones(log):
    async with Producer(ADDRESS) as producer:
        await producer.send("t")
        await asyncio.sleep(399)
        assert [each.at_s for each in log.requests("Metadata") if each.request.topics] == [0, 60, 120, 180, 240, 300]
        assert [each.request.allow_auto_topic_creation for each in log.requests("Metadata")][1:3] == [True, False]

        await producer.send("t")
        assert log.times_s("InitProducerId") == [0, 399]


@in_client_time
async def test_keyless_records_return_to_a_partition_half_a_second_after_they_avoided_it(log):
    async def partitions():
        return {(await producer.send("t", bytes(200))).partition for _ in range(12)}

    log.leaders = [1, -1]
    async with Producer(ADDRESS, batch_bytes=100) as producer:
        await producer.send("t", partition=0)
        assert await partitions() == {0}

        log.leaders = [1, 2]
        await asyncio.sleep(0.49)
        assert await partitions() == {0}
        await asyncio.sleep(0.02)
        assert await partitions() == {0, 1}


@pytest.mark.parametrize(("size", "lookups"), [(2500, 0), (4100, 1)])
@in_client_time
async def test_only_a_large_request_may_be_why_a_broker_hung_up(log, size, lookups):
    log.script("Produce", hang_up, log.store)
    log.answer("DescribeConfigs", response("DescribeConfigs"))
    async with Producer(ADDRESS, compression_type=None) as producer:
        await producer.send("t", bytes(size))

    resources = [each.request.resources[0] for each in log.requests("DescribeConfigs")]
    asked = [(each.resource_type, each.resource_name, each.configuration_keys) for each in resources]
    assert asked == [(4, "1", ["socket.request.max.bytes"])] * lookups


@in_client_time
async def test_a_producer_that_is_dropped_logs_what_is_pending_and_what_has_failed_unseen(log, caplog):
    producer = Producer(ADDRESS, linger_ms=100)
    await producer.start()
    log.topic_error = 29
    producer.send_nowait("t")
    await asyncio.sleep(1)
    log.topic_error = 0
    for _ in range(2):
        producer.send_nowait("t")

    producer.__del__()
    pending, failed = caplog.record_tuples[-2:]
    assert pending[:2] == failed[:2] == ("walrusmq.client", logging.ERROR)
    assert pending[2].startswith("the producer was garbage collected with 2 records undelivered")
    assert "nobody has seen that 1 record failed: topic t: TOPIC_AUTHORIZATION_FAILED" in failed[2]

    with pytest.raises(BrokerError):
        await producer.close()
    assert (len(log.records[0]), caplog.record_tuples[-1]) == (2, failed)


@pytest.mark.parametrize("name", ["key_serializer", "value_serializer"])
@in_client_time
async def test_a_serializer_gets_even_bytes_but_no_none(log, name):
    async with Producer(ADDRESS, **{name: bytes.upper}) as producer:
        for key, value in [(b"k", b"v"), (None, b"v"), (None, b"v"), (b"k", None)]:
            await producer.enqueue("t", value, key)

    key, value = (b"K", b"v") if name == "key_serializer" else (b"k", b"V")
    assert [(each.key, each.value) for each in log.records[0]] == [
        (key, value),
        (None, value),
        (None, value),
        (key, None),
    ]


@pytest.mark.parametrize(("limit", "is_stored"), [("5000", False), ("9000", True), ("-1", True), ("0" * 11, True)])
@in_client_time
async def test_a_record_fails_after_a_hang_up_only_if_the_broker_shows_a_valid_limit_below_its_size(
    log, limit, is_stored
):
    configs = [{"name": "other", "value": "1"}, {"name": "socket.request.max.bytes", "value": limit}]
    log.script("Produce", hang_up, log.store)
    log.answer("DescribeConfigs", response("DescribeConfigs", results=[{"configs": configs}]))
    async with Producer(ADDRESS, compression_type=None) as producer:
        await asyncio.gather(producer.send("t", bytes(6000)), return_exceptions=True)
    assert len(log.records[0]) == is_stored
