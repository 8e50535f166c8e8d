"""Waits and pauses, and how the kit's errors look in a report."""

import asyncio
from time import perf_counter
from unittest.mock import Mock

import anyio
import confluent_kafka
import pytest
from support.timing.long_leases import LONG_LEASES

from walrusmq import Producer
from walrusmq.protocol.records.compression import MAX_UNPACKED_BYTES
from walrusmq.testing import Broker, Cluster
from walrusmq.testing.polling import MAX_PAUSE_S, POLL_S, Polling


async def test_awaited_waits_let_the_tests_own_tasks_run(walrus: Broker) -> None:
    async with Producer(walrus.bootstrap_servers) as producer:
        producer.send_nowait("orders", b"1")
        assert [each.value for each in await walrus.wait_for_records_async("orders")] == [b"1"]
        delivery = producer.send_nowait("orders", b"2")
        assert await walrus.wait_for_async(delivery.done) is True
    answers = iter([None, 0, "yes"])
    assert await walrus.wait_for_async(lambda: asyncio.sleep(0, next(answers))) == "yes"
    with pytest.raises(AssertionError, match=r"gave LookupError: there is no group.*orders \(2\)"):
        await walrus.wait_for_async(lambda: walrus.lag("nobody"), timeout=0.01)


def test_a_coroutine_is_not_taken_for_a_true_value(walrus: Broker) -> None:
    with pytest.raises(TypeError, match="wait_for_async"):
        walrus.wait_for(lambda: asyncio.sleep(0))


@pytest.mark.parametrize("timeout", [0.01, float("nan")])
def test_a_pause_ends_with_its_block_and_a_wait_in_it_times_out(walrus: Broker, timeout: float) -> None:
    with pytest.raises(AssertionError, match=r"still waiting.*is paused"), walrus.pause():
        walrus.wait_for(bool, timeout=timeout)
    assert walrus.records("orders") == []


def test_a_report_shows_none_of_the_kits_frames(walrus: Broker) -> None:
    for call in (lambda: walrus.rebalance("nobody"), lambda: walrus.create_topic("?"), lambda: walrus.lag("nobody")):
        with pytest.raises(Exception, match=r"nobody|\?") as raised:
            call()
        assert {str(frame.path) for frame in raised.traceback.filter(raised)} == {__file__}


def test_a_cluster_starts_and_stops_without_warnings() -> None:
    with Cluster(**LONG_LEASES) as cluster:
        cluster.send("orders", b"1")
    assert cluster.log == ""


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_the_awaitable_calls_work_on_both_of_anyios_backends(backend: str) -> None:
    async def scenario() -> None:
        async with Cluster(nodes=1) as cluster:
            cluster.send("orders", b"1")
            await cluster.wait_for_copies_async()
            assert await cluster.wait_for_async(lambda: cluster.wait_for_records_async("orders"))
            with pytest.raises(AssertionError, match="it hasn't returned"):
                await cluster.wait_for_async(anyio.sleep_forever, timeout=0.01)
        with anyio.CancelScope() as scope:
            async with Broker() as broker:
                scope.cancel()
        with pytest.raises(RuntimeError, match="isn't running"):
            broker.summary()

    anyio.run(scenario, backend=backend)


def test_a_wait_for_records_reads_none_until_there_are_enough(walrus: Broker, monkeypatch: pytest.MonkeyPatch) -> None:
    walrus.send("orders", b"1")
    records = Mock(wraps=walrus.records)
    monkeypatch.setattr(walrus, "records", records)

    with pytest.raises(AssertionError, match=r"had 1 of 2 records after 0.2 s: \[b'1'\]"):
        walrus.wait_for_records("orders", 2, timeout=0.2)
    assert records.call_count == 1


def test_a_wait_pauses_much_longer_than_its_condition_has_kept_the_broker_busy(walrus: Broker) -> None:
    walrus.create_topic("orders")
    durations_s = []

    def send() -> None:
        began_s = perf_counter()
        walrus.send("orders", b"1")
        durations_s.append(perf_counter() - began_s)

    with pytest.raises(AssertionError, match="still waiting"):
        walrus.wait_for(send, timeout=0.5)
    assert sum(durations_s[:-2]) < 0.1  # the deadline cuts the last pause short


def test_only_the_brokers_share_of_a_look_lengthens_the_pause() -> None:
    costs_s = iter([0, 0, 0, 0.01, 0, 60])
    polling = Polling(100, costs_s.__next__)

    pauses_s = []
    for _ in range(3):
        with polling.looking():
            pass
        pauses_s.append(polling.pause_s)
    assert pauses_s == [POLL_S, pytest.approx(0.1), MAX_PAUSE_S]


def test_a_timeout_cuts_long_values(walrus: Broker) -> None:
    walrus.send("photos", bytes(500_000))

    with pytest.raises(AssertionError, match=r"\[b'\\x00.*\.\.\.\]; topics") as too_few:
        walrus.wait_for_records("photos", 2, timeout=0.01)
    with pytest.raises(AssertionError, match=r"KeyError.*\.\.\.; topics") as not_met:
        walrus.wait_for(lambda: {}[bytes(500_000)], timeout=0.01)
    assert len(str(too_few.value)) + len(str(not_met.value)) < 4000


def test_a_record_is_read_however_much_it_unpacks_to(walrus: Broker) -> None:
    value = bytes(MAX_UNPACKED_BYTES + 1)
    walrus.create_topic("large")
    config = {"bootstrap.servers": walrus.bootstrap_servers, "compression.type": "zstd", "message.max.bytes": 10**8}
    producer = confluent_kafka.Producer(config)
    producer.produce("large", value)
    producer.flush()

    assert [len(record.value) for record in walrus.records("large")] == [len(value)]
