"""The clients follow partitions whose segments travel from node to node, without a metadata request for each."""

import asyncio
from pathlib import Path

import pytest
from support.clients.own import fill
from support.nodes.embedded_clusters import leading, roll, three_nodes
from support.timing.long_leases import LONG_LEASES

from walrusmq.client import Admin, Consumer, Producer
from walrusmq.client.network.cluster import Cluster

pytestmark = pytest.mark.slow

RECORDS = 5_000
SEGMENT_ENTRIES = "500"


async def test_records_stay_in_order_while_their_partition_travels(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    refreshes: list[object] = []
    refresh = Cluster.refresh

    async def counted(self: Cluster, topics: object, **how: bool) -> dict[str, int]:
        refreshes.append(self)
        return await refresh(self, topics, **how)

    monkeypatch.setattr(Cluster, "refresh", counted)
    async with three_nodes(tmp_path) as nodes:
        bootstrap = ",".join(node.bootstrap_servers for node in nodes)
        async with Admin(bootstrap) as admin:
            await admin.create_topic("t", partitions=1, configs={"walrus.segment.entries": SEGMENT_ENTRIES})

            async def read() -> list[int]:
                seen: list[int] = []
                async with Consumer(bootstrap, "t", group="g") as consumer:
                    async for record in consumer:
                        seen.append(int(record.value or b""))
                        if len(seen) == RECORDS:
                            break
                return seen

            reading = asyncio.create_task(read())
            async with Producer(bootstrap, batch_bytes=5_000) as producer:
                await producer.send("t", b"0")
                refreshes.clear()
                deliveries = [await producer.enqueue("t", b"%d" % number) for number in range(1, RECORDS)]
                assert [(await each).offset for each in deliveries] == list(range(1, RECORDS))
            assert await reading == list(range(RECORDS))
            (topic,) = await admin.describe_topics("t")
            assert topic.partitions[0].leader_epoch >= 3
        assert refreshes.count(producer._cluster) < topic.partitions[0].leader_epoch  # 0, unless a node stalls


@pytest.mark.parametrize("acks", ["all", 1])
async def test_quiet_clients_go_to_the_new_leader_too(tmp_path: Path, acks: str | int) -> None:
    async with three_nodes(tmp_path, **LONG_LEASES) as nodes:
        bootstrap = nodes[0].bootstrap_servers
        await fill(bootstrap, "t", records=0)
        async with Producer(bootstrap, acks=acks) as producer, Consumer(bootstrap, "t") as consumer:
            await producer.send("t", b"before")
            await consumer.getone()

            former = leading(nodes, "t")
            await roll(nodes, "t", to=former.node_id % 3 + 1)
            for _ in range(5):
                await producer.send("t", b"after")
                await consumer.getone()

        assert former.metrics.forwarded["Produce",] <= 1
        assert former.metrics.forwarded["Fetch",] == 0
