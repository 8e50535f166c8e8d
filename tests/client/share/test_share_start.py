"""Even with "latest", a new share group gets all that is sent after `ShareConsumer.start`, while leaders change."""

import asyncio
import math
from collections.abc import Awaitable, Callable
from itertools import count
from pathlib import Path

import pytest
from support.nodes.embedded_clusters import leading, put, roll, three_nodes
from support.timing.long_leases import LONG_LEASES
from support.waiting import PATIENCE_S

from walrusmq.client import Acl, Admin, ShareConsumer
from walrusmq.client.share.fetcher import ShareFetcher
from walrusmq.testing import Broker

pytestmark = pytest.mark.slow

LATEST = {"group": "workers", "auto_offset_reset": "latest"}


def before_each_fetch(monkeypatch: pytest.MonkeyPatch, disturb: Callable[[], Awaitable[None]]) -> None:
    fetch = ShareFetcher._fetch

    async def disturbed(*arguments: object) -> None:
        await disturb()
        await fetch(*arguments)

    monkeypatch.setattr(ShareFetcher, "_fetch", disturbed)


@pytest.mark.parametrize("moves", [0, 1, 2, 3])
async def test_nothing_is_missed_if_the_partition_moves_during_the_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, moves: int
) -> None:
    async with three_nodes(tmp_path, **LONG_LEASES) as nodes, Admin(nodes[0].bootstrap_servers) as admin:
        await admin.create_topic("jobs", partitions=1)
        await put(nodes, "jobs", b"old")
        fetches = count()

        async def move() -> None:
            if next(fetches) < moves:
                await roll(nodes, "jobs", leading(nodes, "jobs").node_id % 3 + 1)

        before_each_fetch(monkeypatch, move)
        async with ShareConsumer(nodes[0].bootstrap_servers, "jobs", **LATEST) as consumer:
            await put(nodes, "jobs", b"new")
            async with asyncio.timeout(PATIENCE_S):
                assert (await consumer.getone()).value == b"new"

    assert "may miss" not in caplog.text


async def test_a_partition_without_a_leader_is_named_and_the_others_are_read(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with three_nodes(tmp_path, **LONG_LEASES) as nodes, Admin(nodes[0].bootstrap_servers) as admin:
        for topic, node_id in (("jobs", 1), ("down", 3)):
            await admin.create_topic(topic, partitions=1, replication_factor=1)
            await roll(nodes, topic, node_id)
        await nodes[2].kill()

        consumer = ShareConsumer(nodes[0].bootstrap_servers, "jobs", "down", **LATEST, request_timeout_ms=3000)
        async with asyncio.timeout(PATIENCE_S), consumer:
            assert "share group workers may miss what is sent to down-0 until" in caplog.text

            await put(nodes[:2], "jobs", b"new")
            assert (await consumer.getone()).value == b"new"


async def test_the_start_returns_before_an_outage_would_end_the_consumer(caplog: pytest.LogCaptureFixture) -> None:
    with Broker() as broker:
        broker.create_topic("jobs")
        consumer = ShareConsumer(broker.bootstrap_servers, "jobs", **LATEST, unreachable_timeout_ms=4000)
        with broker.fail("ShareFetch", error="NOT_LEADER_OR_FOLLOWER", times=None):
            async with consumer:
                assert "share group workers may miss what is sent to jobs-0 until" in caplog.text


async def set_start(admin: Admin, start: str) -> None:
    async with admin:
        await admin.alter_group_configs("workers", {"share.auto.offset.reset": start})


async def test_a_group_that_begins_at_the_first_record_waits_for_no_leader(caplog: pytest.LogCaptureFixture) -> None:
    with Broker() as broker:
        broker.send("jobs", b"old")
        await set_start(Admin(broker.bootstrap_servers), "earliest")
        consumer = ShareConsumer(broker.bootstrap_servers, "jobs", group="workers")
        outage = broker.fail("ShareFetch", error="NOT_LEADER_OR_FOLLOWER", times=None)

        async with asyncio.timeout(PATIENCE_S), consumer:
            assert "may miss" not in caplog.text

            broker.send("jobs", b"new")
            outage.cancel()
            assert [(await consumer.getone()).value for _ in range(2)] == [b"old", b"new"]


async def test_a_group_that_looks_further_back_than_the_wait_is_only_warned(caplog: pytest.LogCaptureFixture) -> None:
    with Broker() as broker:
        broker.send("jobs", b"old")
        await set_start(Admin(broker.bootstrap_servers), "by_duration:PT1H")
        consumer = ShareConsumer(broker.bootstrap_servers, "jobs", group="workers", request_timeout_ms=600_000)
        outage = broker.fail("ShareFetch", error="NOT_LEADER_OR_FOLLOWER", times=None)

        async with asyncio.timeout(PATIENCE_S), consumer:
            assert "share group workers may miss what is sent to jobs-0 until" in caplog.text

            outage.cancel()
            assert (await consumer.getone()).value == b"old"


@pytest.mark.parametrize("start", ["latest", "by_duration:PT1S"])
async def test_a_group_that_looks_back_less_waits(start: str, caplog: pytest.LogCaptureFixture) -> None:
    with Broker() as broker:
        broker.create_topic("jobs")
        await set_start(Admin(broker.bootstrap_servers), start)
        consumer = ShareConsumer(broker.bootstrap_servers, "jobs", group="workers")
        broker.fail("ShareFetch", error="NOT_LEADER_OR_FOLLOWER", times=4)

        async with asyncio.timeout(PATIENCE_S), consumer:
            broker.send("jobs", b"new")
            assert (await consumer.getone()).value == b"new"

    assert "may miss" not in caplog.text


async def test_a_worker_that_may_not_read_the_config_waits_and_warns(caplog: pytest.LogCaptureFixture) -> None:
    acls = [*Acl.consumer("ada", topic="jobs", group="workers"), Acl.allow("root", "ALTER_CONFIGS", group="workers")]
    with Broker(users={"root": "a", "ada": "b"}, acls=acls) as broker:
        broker.create_topic("jobs")
        await set_start(Admin(**broker.client_config("walrusmq", "root")), "earliest")
        login = broker.client_config("walrusmq", "ada")
        servers = login.pop("bootstrap_servers")
        consumer = ShareConsumer(servers, "jobs", group="workers", unreachable_timeout_ms=4000, **login)

        with broker.fail("ShareFetch", error="NOT_LEADER_OR_FOLLOWER", times=None):
            async with consumer:
                assert "share group workers may miss what is sent to jobs-0 until" in caplog.text


async def test_a_silent_broker_holds_up_the_lookup_of_the_config_only_until_its_timeout() -> None:
    with Broker() as broker:
        await set_start(Admin(broker.bootstrap_servers), "earliest")
        consumer = ShareConsumer(broker.bootstrap_servers, "jobs", group="workers", request_timeout_ms=600_000)

        async with consumer:
            with broker.pause():
                async with asyncio.timeout(PATIENCE_S):
                    assert await consumer._configs.look_back_s(0.1) == 0

            assert await consumer._configs.look_back_s(PATIENCE_S) == math.inf
