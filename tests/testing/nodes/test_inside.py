"""A test can inspect the broker, and trigger work that would normally take days."""

import asyncio
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from statistics import median

import pytest
from aiokafka import AIOKafkaConsumer
from confluent_kafka import Consumer, Producer, ShareConsumer
from support.clients.confluent import produce_values
from support.clients.kit import values_in
from support.waiting import PATIENCE_S

from walrusmq import blocking
from walrusmq.client import TopicPartition
from walrusmq.protocol.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from walrusmq.testing import Broker, Record
from walrusmq.testing.existing import ExistingBroker

RESETS = 20


def produce_keyed(broker: Broker, topic: str, *records: tuple[str | None, str]) -> None:
    producer = Producer({"bootstrap.servers": broker.bootstrap_servers})
    for key, value in records:
        producer.produce(topic, value, key=key)
    assert producer.flush(PATIENCE_S) == 0


@contextmanager
def consumer(broker: Broker, group: str = "billing") -> Iterator[Consumer]:
    """A member of a group that has read the first order."""
    config = {"bootstrap.servers": broker.bootstrap_servers, "group.id": group, "auto.offset.reset": "earliest"}
    member = Consumer({**config, "enable.auto.commit": False, "heartbeat.interval.ms": 100})
    member.subscribe(["orders"])
    assert member.poll(PATIENCE_S) is not None
    yield member
    member.close()


def test_a_group_shows_its_members_offsets_and_lag(walrus: Broker) -> None:
    produce_values(walrus.bootstrap_servers, "orders", ["1", "2", "3"])
    with consumer(walrus) as member:
        assert walrus.lag("billing") == 3
        member.commit(asynchronous=False)
        group = walrus.groups["billing"]
        assert (group.state, group.offsets, walrus.lag("billing")) == ("Stable", {("orders", 0): 1}, 2)
        assert [each.partitions for each in group.members] == [(("orders", 0),)]
    group = walrus.groups["billing"]
    assert (group.state, group.members, walrus.lag("billing")) == ("Empty", (), 2)


def test_the_lag_of_an_unknown_group_is_an_error(walrus: Broker) -> None:
    produce_values(walrus.bootstrap_servers, "orders", ["1"])
    with consumer(walrus), pytest.raises(LookupError, match="no group 'biling'; there are: billing"):
        walrus.lag("biling")


@pytest.mark.parametrize("disturb", ["expire_session", "rebalance"])
def test_a_consumer_rejoins_after_an_expired_session_or_a_rebalance(walrus: Broker, disturb: str) -> None:
    produce_values(walrus.bootstrap_servers, "orders", ["1", "2"])
    with consumer(walrus) as member:
        revoked = threading.Event()
        member.subscribe(["orders"], on_revoke=lambda *_: revoked.set(), on_lost=lambda *_: revoked.set())
        (before,) = walrus.groups["billing"].members
        if disturb == "expire_session":
            walrus.expire_session(before)
        else:
            walrus.rebalance("billing")
        walrus.wait_for(lambda: member.poll(0.01) is None and revoked.is_set(), timeout=PATIENCE_S)
        walrus.wait_for(
            lambda: member.poll(0.01) is None and walrus.groups["billing"].state == "Stable", timeout=PATIENCE_S
        )
        (after,) = walrus.groups["billing"].members
        assert (after.id == before.id) is (disturb == "rebalance")


@pytest.mark.walrus(assert_faults_used=False)
def test_send_stores_a_record_despite_injected_faults(walrus: Broker) -> None:
    walrus.fail("Produce", error="UNKNOWN_SERVER_ERROR")
    walrus.create_topic("orders", partitions=2)
    sent = walrus.send("orders", "1", key="k", headers={"a": b"b"}, partition=1, timestamp_ms=1_700_000_000_000)
    assert (sent.topic, sent.partition, sent.offset) == ("orders", 1, 0)
    assert walrus.records("orders") == [
        Record("orders", 1, 0, 1_700_000_000_000, b"k", b"1", (("a", b"b"),)),
    ]


def test_wait_for_records_returns_when_they_arrive(walrus: Broker) -> None:
    sender = threading.Timer(0.05, produce_values, (walrus.bootstrap_servers, "orders", ["1", "2"]))
    sender.start()
    assert [record.value for record in walrus.wait_for_records("orders", 2)] == [b"1", b"2"]
    sender.join()


def test_a_wait_that_times_out_shows_the_brokers_state(walrus: Broker) -> None:
    produce_values(walrus.bootstrap_servers, "order", ["1"])
    produce_values(walrus.bootstrap_servers, "orders", ["2"])
    with pytest.raises(AssertionError) as records:
        walrus.wait_for_records("orders", 2, timeout=0.01)
    assert str(records.value) == (
        "'orders' had 1 of 2 records after 0.01 s: [b'2']; topics and records: order (1), orders (1); groups: none"
    )
    with pytest.raises(AssertionError, match="gave LookupError: there is no group 'billing'") as condition:
        walrus.wait_for(lambda: walrus.lag("billing") == 0, timeout=0.01)
    assert isinstance(condition.value.__cause__, LookupError)


async def test_a_coroutine_waits_in_a_thread(walrus: Broker) -> None:
    produce_values(walrus.bootstrap_servers, "orders", ["1"])
    async with AIOKafkaConsumer(
        "orders", bootstrap_servers=walrus.bootstrap_servers, group_id="billing", auto_offset_reset="earliest"
    ) as member:
        await asyncio.wait_for(member.getone(), PATIENCE_S)
        await member.commit()
        await asyncio.to_thread(walrus.wait_for, lambda: walrus.lag("billing") == 0)
    with pytest.raises(AssertionError, match=r"in a coroutine, await its form that ends in _async"):
        walrus.wait_for_records("orders", 2, timeout=0.01)


def test_retention_deletes_records_after_the_clock_advances(walrus: Broker) -> None:
    walrus.create_topic("orders", retention_ms=7 * 24 * 3600 * 1000)
    produce_values(walrus.bootstrap_servers, "orders", ["old"])
    walrus.apply_retention()
    assert values_in(walrus, "orders") == [b"old"]
    walrus.clock.advance(days=8)
    walrus.apply_retention()
    assert values_in(walrus, "orders") == []
    with pytest.raises(ValueError, match="only moves forward"):
        walrus.clock.advance(days=-1)


def test_compaction_keeps_the_last_value_of_each_key(walrus: Broker) -> None:
    walrus.create_topic("prices", cleanup_policy="compact")
    produce_keyed(walrus, "prices", ("a", "1"), ("b", "1"), ("a", "2"))
    produce_keyed(walrus, "prices", ("a", "3"))
    walrus.compact()
    assert [(record.key, record.value, record.offset) for record in walrus.records("prices")] == [
        (b"b", b"1", 1), (b"a", b"3", 3)
    ]  # fmt: skip


def test_records_are_readable_across_a_rollover(walrus: Broker) -> None:
    produce_values(walrus.bootstrap_servers, "orders", ["1"])
    walrus.roll_over("orders")
    produce_values(walrus.bootstrap_servers, "orders", ["2"])
    assert values_in(walrus, "orders") == [b"1", b"2"]
    with blocking.Admin(walrus.bootstrap_servers) as admin:
        assert [segment.first_offset for segment in admin.describe_segments("orders")] == [0, 1]


def test_after_a_reset_a_shared_broker_is_as_good_as_new() -> None:
    """Its clients stay connected, since an application may share them between tests."""
    with Broker(assert_faults_used=False) as shared:
        producer = Producer({"bootstrap.servers": shared.bootstrap_servers, "enable.idempotence": True})
        for test in range(RESETS):
            producer.produce("orders", str(test))
            assert producer.flush(PATIENCE_S) == 0
            assert values_in(shared, "orders") == [str(test).encode()]
            shared.fail("OffsetFetch", error="UNKNOWN_SERVER_ERROR")
            shared.reset()
            assert shared.records("orders") == []
        produce_values(shared.bootstrap_servers, "orders", ["1"])
        with consumer(shared) as member:
            member.commit(asynchronous=False)
            shared.reset()
            assert shared.groups == {}


@pytest.mark.medium
@pytest.mark.parametrize("protocol", ["consumer", "share"])
def test_a_running_consumer_joins_again_after_a_reset(walrus: Broker, protocol: str) -> None:
    config = {"bootstrap.servers": walrus.bootstrap_servers, "group.id": "billing", "log_level": 0}
    member = ShareConsumer(config) if protocol == "share" else Consumer(config | {"group.protocol": protocol})
    walrus.create_topic("orders")
    member.subscribe(["orders"])

    def has_partitions() -> bool:
        member.poll(0.05)
        return any(each.partitions for group in walrus.groups.values() for each in group.members)

    for _ in range(2):
        walrus.wait_for(has_partitions, timeout=PATIENCE_S)
        walrus.reset()
        walrus.create_topic("orders")
    member.close()


@pytest.mark.slow
@pytest.mark.soak
def test_no_record_leaks_between_two_hundred_tests_on_one_broker(walrus: Broker) -> None:
    costs_s = []
    for test in range(200):
        walrus.create_topic("orders")
        walrus.send("orders", str(test))
        assert values_in(walrus, "orders") == [str(test).encode()]
        began_s = time.process_time()
        walrus.reset()
        costs_s.append(time.process_time() - began_s)
    assert median(costs_s) < 0.02


def test_deleted_records_are_no_lag(walrus: Broker) -> None:
    produce_values(walrus.bootstrap_servers, "orders", ["1", "2", "3", "4"])
    topic = DeleteRecordsTopic(name="orders", partitions=[DeleteRecordsPartition(offset=3)])
    with blocking.Admin(walrus.bootstrap_servers) as admin, ExistingBroker(walrus.bootstrap_servers) as existing:
        admin.reset_group("billing", {TopicPartition("orders", 0): 1})
        admin.ask(DeleteRecordsRequest(topics=[topic], timeout_ms=PATIENCE_S * 1000))
        assert (values_in(walrus, "orders"), walrus.lag("billing"), existing.lag("billing")) == ([b"4"], 1, 1)
