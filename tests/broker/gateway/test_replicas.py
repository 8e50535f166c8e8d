"""The gateway shows one replica of each partition. No tool may lose the others by believing that."""

import asyncio
import json
from pathlib import Path

import pytest
from support.nodes.embedded import Wire
from support.nodes.embedded_clusters import three_nodes
from support.timing.long_leases import LONG_LEASES

from walrusmq.cli import main
from walrusmq.client import Admin
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.alter_partition_reassignments import (
    AlterPartitionReassignmentsRequest,
    ReassignablePartition,
    ReassignablePartitionResponse,
    ReassignableTopic,
)


async def reassign(wire: Wire, topic: str, nodes: list[int]) -> ReassignablePartitionResponse:
    wanted = ReassignableTopic(name=topic, partitions=[ReassignablePartition(partition_index=0, replicas=nodes)])
    response = await wire.ask(AlterPartitionReassignmentsRequest(topics=[wanted], timeout_ms=60_000), 0)
    return response.responses[0].partitions[0]


async def test_a_plan_from_the_gateways_view_drops_no_replica(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async with three_nodes(tmp_path, gateway_listen=0, fsync="never", **LONG_LEASES) as (node, _, _):
        gateway = "{}:{}".format(*node.gateway_address)
        async with Admin(gateway) as admin, await Wire.through(node) as through, await Wire.to(node) as direct:
            for name, replicas in (("three", 3), ("one", 1), ("two", 3), ("direct", 3), ("asked", 3)):
                await admin.create_topic(name, partitions=1, replication_factor=replicas)
            (shown,) = await admin.describe_topics("three")
            assert shown.partitions[0].replicas == (1,)

            for nodes in ([1], [2]):
                refused = await reassign(through, "three", nodes)
                assert refused.error_code == ErrorCode.INVALID_REPLICA_ASSIGNMENT
                assert "a node's own port" in refused.error_message

            assert not (await reassign(through, "one", [2])).error_code
            assert not (await reassign(through, "two", [1, 2])).error_code
            assert not (await reassign(direct, "direct", [1])).error_code
        alter = ["topics", "alter", "asked", "--replicas", "1", "-b", gateway]
        assert await asyncio.to_thread(main, alter) == 0

        copies = {name: topic.partitions[0].copies for name, topic in node.services.image.topics_by_name.items()}
        assert copies == {"three": 3, "one": 1, "two": 2, "direct": 1, "asked": 1}

        capsys.readouterr()
        assert await asyncio.to_thread(main, ["topics", "describe", "three", "one", "--json", "-b", gateway]) == 0
        three, one = (topic["partitions"][0] for topic in json.loads(capsys.readouterr().out))
        assert sorted(three["replicas"]) == [1, 2, 3]
        assert (one["leader"], one["replicas"]) == (2, [2])
