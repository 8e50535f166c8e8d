"""Looking up topics: only those who ask for it create one, and each caller gets its own errors."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from walrusmq.client import Admin, BrokerError
from walrusmq.client.network.cluster import Cluster
from walrusmq.protocol.error_codes import ErrorCode


@asynccontextmanager
async def connected(bootstrap: str) -> AsyncIterator[tuple[Cluster, Admin]]:
    async with Admin(bootstrap) as admin:
        yield admin._cluster, admin


async def test_concurrent_refreshes_create_only_the_topics_of_those_who_ask(bootstrap: str, topic: str) -> None:
    async with connected(bootstrap) as (cluster, admin):
        _, errors = await asyncio.gather(cluster.topic(topic, create=True), cluster.refresh([f"{topic}-other"]))
        assert errors == {f"{topic}-other": ErrorCode.UNKNOWN_TOPIC_OR_PARTITION}
        assert [name for name in await admin.list_topics() if name.startswith(topic)] == [topic]


@pytest.mark.parametrize("bad", ["", "a b", "x" * 40_000, "\ud800", None, b"bytes"], ids=lambda bad: ascii(bad)[:9])
async def test_a_bad_name_fails_alone(bootstrap: str, topic: str, bad: str) -> None:
    async with connected(bootstrap) as (cluster, admin):
        await admin.create_topic(topic)
        errors = await asyncio.gather(cluster.refresh([topic], create=True), cluster.refresh([bad], create=True))
        assert errors == [{}, {bad: ErrorCode.INVALID_TOPIC_EXCEPTION}]


async def test_a_refresh_shows_a_deleted_and_a_recreated_topic(bootstrap: str, topic: str) -> None:
    async with connected(bootstrap) as (cluster, _), Admin(bootstrap) as admin:
        await admin.create_topic(topic, partitions=3)
        old = await cluster.topic(topic)
        await admin.delete_topic(topic)
        await admin.create_topic(topic, partitions=1)
        await cluster.refresh([topic])
        new = await cluster.topic(topic)
        assert (len(new.leaders), new.name) == (1, topic)
        assert cluster.metadata.topics[topic].topic_id == new.topic_id != old.topic_id
        await admin.delete_topic(topic)
        while not await cluster.refresh([topic]):  # Kafka's brokers learn of it a moment later
            pass
        with pytest.raises(BrokerError, match="UNKNOWN_TOPIC"):
            await cluster.topic(topic, 0.1)


async def test_only_the_latest_coordinators_are_remembered(bootstrap: str, topic: str, monkeypatch) -> None:
    monkeypatch.setattr("walrusmq.client.network.cluster.MAX_COORDINATORS", 2)
    groups = [f"{topic}-{number}" for number in range(4)]
    async with connected(bootstrap) as (cluster, _):
        found = [await cluster.coordinator(group) for group in groups]
        assert [key for _, key in cluster._coordinators] == groups[2:]
        assert await cluster.coordinator(groups[0]) == found[0]
