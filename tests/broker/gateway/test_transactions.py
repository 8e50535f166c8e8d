"""Transactions through the gateway of a node that neither leads their partitions nor coordinates them."""

import asyncio
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from support.nodes.embedded import Wire, running_node
from support.nodes.replicated_topic import replicated_topic
from support.waiting import PATIENCE_S, until
from support.wire.wire_transactions import Route, WireProducer

from walrusmq.broker.handlers.cluster_view.failover_waits import FailoverWaits
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.api_versions import ApiVersionsRequest
from walrusmq.protocol.messages.describe_transactions import DescribeTransactionsRequest
from walrusmq.protocol.messages.list_transactions import ListTransactionsRequest
from walrusmq.protocol.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestGroup
from walrusmq.protocol.messages.write_txn_markers import (
    WritableTxnMarker,
    WritableTxnMarkerTopic,
    WriteTxnMarkersRequest,
)

SETTINGS = {
    "gateway_listen": "127.0.0.1:0",
    "transaction_state_log_num_partitions": 3,
    "offsets_topic_num_partitions": 3,
}
IDS = ("a", "b", "c")
"""One for each partition of the state topic."""


async def test_each_request_finds_its_coordinator_and_readers_get_the_aborts(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, **SETTINGS) as nodes:
        await nodes.create(2, 3, 1)
        route = Route(nodes.values(), through=nodes[1])
        committed, aborted, stuck = [await WireProducer(route, name, adds=name == "b").init() for name in IDS]
        assert {each.coordinator() for each in (committed, aborted, stuck)} == {1, 2, 3}
        for producer in (aborted, committed, stuck):
            await producer.put("t", producer.transactional_id.encode())
        await committed.end(commits=True)
        await aborted.end(commits=False)
        assert (await route.fetch("t", 0, max_wait_ms=5_000)).last_stable_offset == 2

        async with await Wire.through(nodes[1]) as wire:
            listed = await wire.ask(ListTransactionsRequest(), 2)
            assert sorted(each.transactional_id for each in listed.transaction_states) == list(IDS)
            described = await wire.ask(DescribeTransactionsRequest(transactional_ids=["c", "a", "b"]), 0)
            assert [each.producer_id for each in described.transaction_states] == [stuck.id, committed.id, aborted.id]
            topics = [WritableTxnMarkerTopic(name="t", partition_indexes=[0, 7])]
            marker = WritableTxnMarker(producer_id=stuck.id, producer_epoch=stuck.epoch, topics=topics)
            (result,) = (await wire.ask(WriteTxnMarkersRequest(markers=[marker]), 1)).markers
            assert [each.error_code for each in result.topics[0].partitions] == [
                0,
                ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
            ]
        assert await route.committed("t") == [b"a"]


async def test_an_end_whose_client_has_hung_up_is_dropped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    is_held, may_go_on, has_gone_on = asyncio.Event(), asyncio.Event(), asyncio.Event()

    async def hold(*_: Any) -> None:
        is_held.set()
        await may_go_on.wait()
        has_gone_on.set()

    async with replicated_topic(tmp_path, 1, **SETTINGS) as nodes:
        await nodes.create()
        node, gateway = nodes[1], nodes[1].gateway
        producer = await WireProducer(Route(nodes.values(), through=node)).init()
        await producer.put("t", b"aborted")
        await until(lambda: not gateway.connections)
        # with its links open, only the check of the connection can drop the request
        monkeypatch.setattr(gateway._forwarder, "forget", lambda _: None)
        with monkeypatch.context() as patched:
            patched.setattr(FailoverWaits, "wait_for", hold)
            async with await Wire.through(node) as wire:
                wire.send(producer.ending(commits=True), 3)
                await until(is_held.is_set)
            await until(lambda: not gateway.connections)
            links = len(gateway.upstreams.by_id[1].links)
            may_go_on.set()
            await until(has_gone_on.is_set)
            assert len(gateway.upstreams.by_id[1].links) == links
        await producer.end(commits=False)
        assert await producer.route.committed("t") == []


async def test_an_end_on_a_connection_that_its_producer_has_given_up_is_dropped(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, 1, **SETTINGS) as nodes, await Wire.through(nodes[1]) as old:
        await nodes.create()
        await old.ask(ApiVersionsRequest(), 0)
        producer = await WireProducer(Route(nodes.values(), through=nodes[1])).init()
        await producer.put("t", b"aborted")

        old.send(producer.ending(commits=True), 3)
        assert await old.is_closed_by_peer()
        await producer.end(commits=False)
        assert await producer.route.committed("t") == []


async def test_a_stock_client_commits_records_and_offsets_through_the_gateway(tmp_path: Path) -> None:
    def transact(address: str) -> tuple[list[bytes], int]:
        usual = {"bootstrap.servers": address, "log_level": 0}
        producer, consumer = (
            Producer(usual | {"transactional.id": "b"}),
            Consumer(usual | {"group.id": "c", "enable.auto.commit": False}),
        )
        producer.init_transactions(PATIENCE_S)
        for offset, end in enumerate(
            (producer.commit_transaction, producer.abort_transaction, producer.commit_transaction)
        ):
            producer.begin_transaction()
            producer.produce("t", b"%d" % offset)
            if offset < 2:
                offsets = [TopicPartition("t", 0, offset)]
                producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), PATIENCE_S)
            producer.flush(PATIENCE_S)
            end(PATIENCE_S)
        consumer.assign([TopicPartition("t", 0, 0)])
        values = [message.value() for message in consumer.consume(2, PATIENCE_S)]
        (stored,) = consumer.committed([TopicPartition("t", 0)], PATIENCE_S)
        consumer.close()
        return values, stored.offset

    async with replicated_topic(tmp_path, **SETTINGS) as nodes:
        await nodes.create(2, 3, 1)
        assert await asyncio.to_thread(transact, "{}:{}".format(*nodes[1].gateway_address)) == ([b"0", b"2"], 0)


@pytest.mark.parametrize("version", [7, 9])
async def test_a_librdkafka_consumer_is_disconnected_rather_than_told_of_another_coordinator(tmp_path, version):
    """There is no coordinator before the first FindCoordinator."""
    stable = OffsetFetchRequest(require_stable=True)
    if version == 7:
        stable.group_id = "g"
    else:
        stable.groups = [OffsetFetchRequestGroup(group_id="g")]
    async with running_node(tmp_path, **SETTINGS) as node, await Wire.through(node) as wire:
        response = await wire.ask(stable, version)
        assert (response.groups or [response])[0].error_code == ErrorCode.NOT_COORDINATOR
        await wire.ask(ApiVersionsRequest(client_software_name="librdkafka", client_software_version="2.16.0"), 3)
        wire.send(stable, version)
        assert await wire.is_closed_by_peer()
