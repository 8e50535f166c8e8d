"""Once a job's topics, groups, users and connections are gone, the nodes hold nothing more than before it."""

import asyncio
from itertools import pairwise

import pytest
from support.nodes.census import count_items
from support.nodes.embedded_clusters import three_nodes
from support.nodes.live_events import get

from walrusmq import Admin, Consumer, Producer, ShareConsumer

pytestmark = pytest.mark.medium

MIN_JOBS = 4
#: Tables by node grow too, until the jobs' random placement has filled them. A leak outlasts that.
MAX_JOBS = 12
EXPIRY_MS = 10_000
SETTLING_S = 70
SETTINGS = {
    "offsets_topic_num_partitions": 1,
    "transaction_state_log_num_partitions": 1,
    "transactional_id_expiration_ms": EXPIRY_MS,
    "transaction_remove_expired_transaction_cleanup_interval_ms": EXPIRY_MS,
    "producer_id_expiration_ms": EXPIRY_MS,
    "log_retention_check_interval_ms": EXPIRY_MS,
    "log_cleaner_backoff_ms": 1000,
}

#: What nodes keep on purpose. Each has a limit, which takes years to reach.
REMEMBERED = {
    "ClusterImage.deleted_topics",
    "ExpectedFiles._deleted",
    "FirstEpochs.by_name",
    "History.last",
    "Listener.one_record_connections",
    "LogView._entries",
    "Rebalances._empty",
    "TopicChanges._names",
}
#: An abandoned fetch session stays until a new one on its node evicts it.
SESSIONS = {
    "ClientActivity.reads",
    "FetchSessions._sessions",
    *(f"Subscription.{name}" for name in ("_due", "_ranks", "partitions")),
}


async def run_job(node, name):
    servers = node.bootstrap_servers
    async with Admin(servers) as admin:
        await admin.create_topic(name, partitions=2, configs={"walrus.segment.entries": "2"})
        await admin.create_topic(f"{name}-table", configs={"walrus.segment.entries": "2", "cleanup.policy": "compact"})
        await admin.set_user(name, "a password")

        async with Producer(servers) as producer:
            for number in range(6):
                await producer.send(name, b"plain", partition=number % 2)
                await producer.send(f"{name}-table", b"new", key=b"key")
                await producer.flush()

        async with Producer(servers, transactional_id=name) as producer, producer.transaction():
            await producer.send(name, b"committed")

        for protocol in ("classic", "consumer"):
            group = f"{name}-{protocol}"
            async with Consumer(servers, name, group=group, group_protocol=protocol) as consumer:
                assert len([record async for record in consumer.read(until="end")]) == 7
                await consumer.commit()
            await admin.delete_group(group)

        async with ShareConsumer(servers, name, group=f"{name}-share", auto_offset_reset="earliest") as consumer:
            consumer.accept(await consumer.getone())

        for path in ("/metrics", "/metrics/kafka"):
            assert (await get(node, path))[0] == 200

        await admin.delete_group(f"{name}-share")
        await admin.alter_group_configs(
            f"{name}-share", dict.fromkeys(["share.auto.offset.reset", "share.isolation.level"])
        )
        await admin.delete_user(name)
        await admin.delete_topic(name)
        await admin.delete_topic(f"{name}-table")


@pytest.mark.soak
async def test_no_collection_grows_with_each_job(virtual_time, tmp_path):
    counts = []
    async with three_nodes(tmp_path, **SETTINGS) as nodes:
        for number in range(1, MAX_JOBS + 1):
            await run_job(nodes[0], f"job-{number}")
            await asyncio.sleep(SETTLING_S)
            counts.append(count_items(*nodes))

            growing = {place for place in counts[-1] if all(old[place] < new[place] for old, new in pairwise(counts))}
            if number >= MIN_JOBS and growing <= REMEMBERED | SESSIONS:
                break

    assert "ClusterImage.deleted_topics" in growing
    assert growing <= REMEMBERED | SESSIONS
