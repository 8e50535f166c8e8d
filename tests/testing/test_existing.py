"""After each test, an existing broker is as it was before."""

from __future__ import annotations

import asyncio

import pytest
from confluent_kafka import Consumer
from support.nodes.moving_groups import move, moving_groups
from support.waiting import PATIENCE_S, until

from walrusmq import Admin, Producer
from walrusmq.broker.metadata.topics import TRANSACTIONS_TOPIC
from walrusmq.client import BrokerError
from walrusmq.client.admin import listings
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.testing import Broker
from walrusmq.testing.existing import ExistingBroker


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_an_open_consumer_does_not_stop_the_clean_up(walrus: Broker, protocol: str) -> None:
    walrus.create_topic("earlier")
    config = {"group.id": "billing", "group.protocol": protocol, "auto.offset.reset": "earliest", "log_level": 0}
    consumer = Consumer({"bootstrap.servers": walrus.bootstrap_servers, "enable.auto.commit": False, **config})
    with ExistingBroker(walrus.bootstrap_servers) as existing:
        existing.send("orders", b"42")
        consumer.subscribe(["orders"])
        assert consumer.poll(PATIENCE_S).value() == b"42"
        walrus.fail("JoinGroup", error="COORDINATOR_LOAD_IN_PROGRESS", times=None)
    assert walrus.summary() == "topics and records: earlier (0); groups: none"
    consumer.close()


def test_what_cannot_be_deleted_is_reported_and_tried_again(walrus: Broker, monkeypatch, caplog) -> None:
    delete = Admin.delete_topic

    async def refuse_the_first(admin: Admin, name: str) -> None:
        monkeypatch.setattr(Admin, "delete_topic", delete)
        if name == "first":
            raise BrokerError(ErrorCode.POLICY_VIOLATION, "deleting a topic")
        await delete(admin, name)

    monkeypatch.setattr(Admin, "delete_topic", refuse_the_first)
    with ExistingBroker(walrus.bootstrap_servers) as existing:
        existing.create_topic("first")
        existing.create_topic("second")
    assert "topic 'first' stays" in caplog.text
    with ExistingBroker(walrus.bootstrap_servers) as existing:
        assert existing.summary() == "topics and records: first (0); groups: none"
    assert walrus.summary() == "topics and records: none; groups: none"


@pytest.mark.slow
async def test_a_missing_coordinator_fails_no_test_and_costs_no_earlier_group(tmp_path, monkeypatch, caplog) -> None:
    monkeypatch.setattr(listings, "PATIENCE_S", 0)
    single = {"offsets_topic_replication_factor": 1, "transaction_state_log_replication_factor": 1}
    async with moving_groups(tmp_path, **single) as (nodes, admin):
        async with Producer(nodes[1].bootstrap_servers, transactional_id="x") as producer, producer.transaction():
            await producer.send("t", b"record", partition=0)

        existing = await asyncio.to_thread(ExistingBroker(nodes[1].bootstrap_servers).__enter__)
        await asyncio.to_thread(existing.wait_for_records, "t", 1, timeout=PATIENCE_S)
        await move(nodes, 3)
        await move(nodes, 3, TRANSACTIONS_TOPIC)
        await nodes.kill(3)
        await until(lambda: not any(node.image.is_live(3) for node in nodes.values()))

        assert len(await asyncio.to_thread(existing.records, "t")) == 1
        assert await asyncio.to_thread(existing.lag, "a") == 0
        await asyncio.to_thread(existing.wait_until_caught_up, "a", timeout=PATIENCE_S)

        await admin.create_topic("new", replication_factor=1)
        await asyncio.to_thread(existing.__exit__)
        assert "new" not in await admin.list_topics()
        assert "groups may stay" in caplog.text

        await asyncio.to_thread(existing.__enter__)
        await nodes.start(3)
        assert "b" in await admin.list_groups()
        await asyncio.to_thread(existing.__exit__)
        assert "b" in await admin.list_groups()
