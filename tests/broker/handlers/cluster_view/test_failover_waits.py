"""Metadata is held back while a failover is under way, and only then."""

import asyncio
from typing import Any

import pytest
from support.metadata.handler_fakes import FakeContext, FakeNode

from walrusmq.broker.handlers.api_versions import api_versions
from walrusmq.broker.handlers.cluster_view import failover_waits, listed_nodes
from walrusmq.broker.handlers.metadata import metadata
from walrusmq.broker.metadata.commands import CreateTopic, EndSession, NewPartition, RolloverSegment
from walrusmq.broker.metadata.members import confirmations
from walrusmq.protocol.errors import CoordinatorLoadInProgress
from walrusmq.protocol.messages.api_versions import ApiVersionsRequest
from walrusmq.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from walrusmq.segments.rollover_reason import RolloverReason


def with_topics() -> FakeNode:
    node = FakeNode()
    node.join(2, CLIENT=("two", 2000))
    for name, assigned in (("led", [2, 1]), ("followed", [1, 2]), ("single", [2])):
        partitions = [NewPartition(assigned=assigned)]
        node.apply(
            CreateTopic(topic_id=name.encode().ljust(16), name=name, partitions=partitions, copies=len(assigned))
        )
    return node


async def leader(node: FakeNode, name: str) -> int:
    context: Any = FakeContext(node, 12)
    response = await metadata(MetadataRequest(topics=[MetadataRequestTopic(name=name)]), context)
    return response.topics[0].partitions[0].leader_id


async def test_an_answer_waits_from_the_crash_until_the_new_leader_is_known(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(failover_waits, "MAX_WAIT_S", 1000)
    monkeypatch.setattr(listed_nodes, "LISTED_S", 1000)
    node = with_topics()
    node.disconnected.add(2)
    early = asyncio.create_task(leader(node, "led"))
    assert await asyncio.create_task(leader(node, "followed")) == 1
    node.apply(EndSession(node_id=2, incarnation=node.image.nodes[2].incarnation))
    late = asyncio.create_task(leader(node, "led"))
    assert await asyncio.create_task(leader(node, "single")) == -1
    node.apply(
        RolloverSegment(
            topic_id=b"led".ljust(16), segment_id=1, leader=2, reason=RolloverReason.LEADER_LOST, next_leader=1,
            next_members=[1], confirmed_by=list(confirmations(node.image).values()),
        )
    )  # fmt: skip
    assert (await early, await late) == (1, 1)
    assert [node.view.listed.dead_nodes([name.ljust(16)], False) for name in (b"led", b"followed")] == [[2], []]


async def test_a_lasting_outage_is_reported_and_delays_no_later_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(failover_waits, "MAX_WAIT_S", 0.02)
    node = with_topics()
    node.join(2)
    assert await leader(node, "led") == -1
    assert not node.failovers.is_under_way(node.image.topics_by_name["led"].partitions[0])


@pytest.mark.parametrize("is_dead", [False, True])
async def test_a_listing_is_refused_only_while_a_failover_is_fresh(virtual_time, is_dead: bool) -> None:
    node = with_topics()
    waits = failover_waits.FailoverWaits(node.image, lambda _: True, node.slicer, asyncio.get_running_loop().time)
    if is_dead:
        node.apply(EndSession(node_id=2, incarnation=node.image.nodes[2].incarnation))

    refused = []
    for moment in ("at once", "just in time", "later"):
        for name in ("led", "followed", "single", "unknown"):
            try:
                waits.check_listable(name)
            except CoordinatorLoadInProgress:
                refused.append((name, moment))
        await asyncio.sleep(0.9 * failover_waits.REFUSE_LISTINGS_S)

    assert refused == [("led", "at once"), ("led", "just in time")] * is_dead


async def test_librdkafka_sees_a_dead_node_for_a_while_once_there_are_transactions(monkeypatch) -> None:
    async def brokers(name: str, version: str) -> list[int]:
        context: Any = FakeContext(node, 3)
        api_versions(ApiVersionsRequest(client_software_name=name, client_software_version=version), context)
        return [broker.node_id for broker in (await metadata(MetadataRequest(topics=[]), context)).brokers]

    node, confluent = with_topics(), ("confluent-kafka-python", "2.16.0-rdkafka-2.16.0")
    node.apply(EndSession(node_id=2, incarnation=node.image.nodes[2].incarnation))
    assert await brokers(*confluent) == [1]
    node.apply(CreateTopic(topic_id=b"t" * 16, name="__transaction_state", partitions=[NewPartition(assigned=[1])]))
    assert (await brokers(*confluent), await brokers("apache-kafka-java", "4.4.0")) == ([1, 2], [1])
    monkeypatch.setattr(listed_nodes, "LISTED_WITH_TRANSACTIONS_S", 0)
    assert await brokers(*confluent) == [1]


async def test_a_node_without_a_lease_vanishes_for_librdkafka_only_after_a_while(monkeypatch) -> None:
    async def brokers() -> list[int]:
        response = await metadata(MetadataRequest(topics=[MetadataRequestTopic(name="followed")]), context)
        return [broker.node_id for broker in response.brokers]

    node = with_topics()
    context: Any = FakeContext(node, 12)
    context.connection.is_librdkafka, node.store.resources.lease.is_valid = True, False
    assert await brokers() == [2]
    node.apply(CreateTopic(topic_id=b"t" * 16, name="__transaction_state", partitions=[NewPartition(assigned=[2])]))
    assert await brokers() == [1, 2]
    monkeypatch.setattr(listed_nodes, "LISTED_S", 0)
    assert await brokers() == [2]
