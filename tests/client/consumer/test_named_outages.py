"""What ``process`` reads, holds and says while handlers raise its ``outage_errors``, in virtual time."""

import asyncio
import math

import pytest
from support.clients.offline import OfflineConsumer, elapsed_s, in_client_time

SUSPICION = "is probably a bad record"


class Database:
    def __init__(self, refuses):
        self.refuses = refuses
        self.refused = set()
        self.stored = set()

    async def insert(self, record):
        await asyncio.sleep(0.002)
        if self.refuses(record):
            self.refused.add((record.partition, record.offset))
            raise ConnectionRefusedError
        self.stored.add((record.partition, record.offset))

    async def serve(self, consumer, duration_s, **rules):
        rules = {"concurrency": 64, "order": "none", "outage_errors": ConnectionError} | rules
        asyncio.get_running_loop().call_later(duration_s, consumer.stop_processing)
        await consumer.process(self.insert, **rules)


def with_backlog(partitions, values, **fields):
    consumer = OfflineConsumer(partitions)
    for partition in range(partitions):
        consumer.receive(values, partition, **fields)
    return consumer


@in_client_time
async def test_while_all_attempts_fail_hardly_any_large_record_is_read(monkeypatch):
    monkeypatch.setattr("walrusmq.client.consumer.dispatcher.OUTAGE_BYTES", 64 * 2_000)
    database = Database(lambda record: True)
    await database.serve(with_backlog(12, ["x" * 2_000] * 100), 20)

    assert len(database.refused) <= 2 * 64 + 12 * 4


@in_client_time
async def test_after_an_outage_all_partitions_go_on_within_a_pause():
    database = Database(lambda record: elapsed_s() < 20)
    consumer = with_backlog(12, "x" * 100)
    await database.serve(consumer, 25.1)

    assert consumer.handled() == [100] * 12


@pytest.mark.parametrize("rules", [{}, {"outage_errors": (), "retries": 99}])
@pytest.mark.parametrize("place", ["value", "headers"])
@in_client_time
async def test_failed_records_count_towards_the_read_ahead_even_if_others_succeed(monkeypatch, place, rules):
    monkeypatch.setattr("walrusmq.client.consumer.dispatcher.MAX_WAITING_BYTES", 200_000)
    if place == "value":
        consumer = with_backlog(4, ["x" * 10_000] * 100)
    else:
        consumer = with_backlog(4, "x" * 100, headers=[("scan", bytes(10_000))])
    database = Database(lambda record: record.offset % 2)
    await database.serve(consumer, 60, concurrency=32, **rules)

    assert 20 <= len(database.refused) <= 2 * 20 + 32


@in_client_time
async def test_large_failed_records_dont_hold_up_a_partition_with_small_ones(monkeypatch):
    monkeypatch.setattr("walrusmq.client.consumer.dispatcher.MAX_WAITING_BYTES", 20_000)
    consumer = OfflineConsumer(2)
    consumer.receive(["x" * 10_000] * 10)
    asyncio.get_running_loop().call_later(1, consumer.receive, "x" * 100, 1)
    database = Database(lambda record: not record.partition or not record.offset)
    await database.serve(consumer, 2)

    assert len(database.stored) == 99


@pytest.mark.parametrize(("refused_first", "limit_s"), [(1, 0.1), (31, 0.5)])
@in_client_time
async def test_other_tenants_get_through_even_if_one_tenants_records_come_first(refused_first, limit_s):
    consumer = with_backlog(4, "a" * refused_first)
    for partition in range(4):
        asyncio.get_running_loop().call_later(0.05, consumer.receive, "b" * 50, partition)
    database = Database(lambda record: record.value == b"a")
    await database.serve(consumer, limit_s, concurrency=32)

    assert len(database.stored) == 200


@in_client_time
async def test_a_record_that_fails_while_others_succeed_is_named_with_the_remedy(caplog):
    consumer = with_backlog(1, "x" * 200)
    await Database(lambda record: record.offset == 10).serve(consumer, 40)

    first, _ = (line for line in caplog.messages if SUSPICION in line)
    assert first.startswith("t-0 at offset 10 ")
    assert "To skip it" in first
    assert consumer.handled() == [10]


@pytest.mark.parametrize("end_s", [0.5, 10, math.inf])
@in_client_time
async def test_a_real_outage_casts_suspicion_on_no_record(caplog, end_s):
    await Database(lambda record: 0.005 < elapsed_s() < end_s).serve(with_backlog(6, "x" * 200), 40)

    assert "waits out an outage" in caplog.text
    assert SUSPICION not in caplog.text


@pytest.mark.parametrize("concurrency", [1, 8])
@pytest.mark.parametrize("way", ["from", "in a group from", "directly", "in a group"])
@in_client_time
async def test_the_log_says_if_only_its_cause_makes_an_error_an_outage(caplog, concurrency, way):
    async def handle(record):
        error = ConnectionRefusedError()
        if way.endswith("from"):
            error = ValueError("a bad hook")
            error.__cause__ = ConnectionRefusedError()
        raise ExceptionGroup("tasks", [error]) if "group" in way else error

    consumer = with_backlog(1, "x" * 20)
    asyncio.get_running_loop().call_later(20, consumer.stop_processing)
    await consumer.process(handle, concurrency=concurrency, order="none", outage_errors=ConnectionError)

    assert sum("`raise ... from None`" in line for line in caplog.messages) == way.endswith("from")
