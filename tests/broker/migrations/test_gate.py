"""A recorded cluster of 0.2.0, which had no replicas, is upgraded by starting today's nodes on its folders."""

import asyncio
import shutil
from contextlib import asynccontextmanager

import pytest
from support.nodes.embedded import settings
from support.processes.broker_process import free_address
from support.releases.released_folders import expectation, make_original, unpack
from support.timing.clocks import MovedClock
from support.waiting import until

from walrusmq.broker.metadata.commands import FEATURE_LEVEL
from walrusmq.broker.node import Node
from walrusmq.client import Admin, Consumer

pytestmark = pytest.mark.slow

RECORD = "level-1/cluster"
NODE_IDS = (1, 2, 3)


class OldCluster:
    def __init__(self, folder):
        self.folder = folder
        self.nodes = {}
        self.starts = {}
        self._addresses = {node_id: free_address() for node_id in NODE_IDS}

    def launch(self, *node_ids, **given):
        for node_id in node_ids:
            own = {"internal.listen": self._addresses[node_id], "join": ",".join(self._addresses.values()), **given}
            node = Node(settings(self.folder / str(node_id), **own), clock=MovedClock(expectation(RECORD)["now_ms"]))
            self.nodes[node_id] = node
            self.starts[node_id] = asyncio.create_task(node.start())

    async def ready(self):
        await asyncio.gather(*self.starts.values())

    async def stop(self, node_id):
        start = self.starts.pop(node_id)
        start.cancel()
        await asyncio.wait([start])
        await self.nodes.pop(node_id).stop()

    async def check_whole(self):
        await self.ready()
        assert {node.image.feature_level for node in self.nodes.values()} == {FEATURE_LEVEL}

        servers = "{}:{}".format(*self.nodes[1].listen_address)
        for topic, records in expectation(RECORD)["records"].items():
            async with Consumer(servers, topic) as consumer:
                found = [
                    (each.partition, each.offset, each.value.decode()) async for each in consumer.read(until="end")
                ]
            assert ["{}/{}: {}".format(*each) for each in sorted(found)] == records

        async with Admin(servers) as admin:
            for group, offsets in expectation(RECORD)["groups"].items():
                assert list((await admin.group_offsets(group)).values()) == offsets


@asynccontextmanager
async def old_cluster(folder, name=None):
    """Without the name of a recording, the folders are there already."""
    for node_id in NODE_IDS if name else ():
        unpack(RECORD, f"{name}/{node_id}", folder / str(node_id))

    cluster = OldCluster(folder)
    try:
        yield cluster
    finally:
        await asyncio.gather(*map(cluster.stop, list(cluster.nodes)))


def records_in(folder):
    return {path: path.read_bytes() for path in folder.glob("*/topics/*/*.log")}


@pytest.mark.parametrize("name", ["killed", "stopped"])
async def test_the_cluster_opens_whole(tmp_path, name):
    async with old_cluster(tmp_path, name) as cluster:
        cluster.launch(*NODE_IDS)
        await cluster.check_whole()


@pytest.mark.parametrize(("first", "missing"), [((1, 2), "node 3,"), ((2,), "nodes 1, 3,")])
async def test_the_others_name_a_missing_node_and_delete_nothing_meanwhile(tmp_path, caplog, first, missing):
    async with old_cluster(tmp_path, "stopped") as cluster:
        before = records_in(tmp_path)
        cluster.launch(*first, log_retention_ms=1, log_retention_check_interval_ms=50)
        await until(lambda: f"the upgrade waits for {missing}" in caplog.text)
        assert ("--upgrade-without" if len(first) == 2 else "walrusmq node recover") in caplog.text
        assert not any(start.done() for start in cluster.starts.values())
        assert records_in(tmp_path) == before

        cluster.launch(*set(NODE_IDS) - set(first))
        await cluster.check_whole()


async def test_the_upgrade_goes_on_without_a_named_node_which_can_return_with_its_records(tmp_path, caplog):
    async with old_cluster(tmp_path, "stopped") as cluster:
        cluster.launch(1)
        cluster.launch(2, upgrade_without="3")
        await cluster.ready()
        assert "the upgrade goes on without node 3" in caplog.text
        assert "has the only copy of records of" in caplog.text

        cluster.launch(3)
        await cluster.check_whole()


@pytest.mark.timeout(300)
async def test_the_cluster_opens_whole_after_a_kill_at_each_step(tmp_path):
    """A step is a change of the last entry that any node has applied."""
    kills = {}
    async with old_cluster(tmp_path / "running", "killed") as cluster:
        cluster.launch(*NODE_IDS)
        while not any(start.done() for start in cluster.starts.values()):
            step = max(node.image.applied_index for node in cluster.nodes.values())
            if step not in kills:
                ignored = shutil.ignore_patterns("reserve", "*.tmp")
                kills[step] = shutil.copytree(cluster.folder, tmp_path / str(step), ignore=ignored)
            await asyncio.sleep(0)
    assert len(kills) > 3

    for folder in kills.values():
        for node_id in NODE_IDS:
            make_original(folder / str(node_id))
        async with old_cluster(folder) as cluster:
            cluster.launch(*NODE_IDS)
            await cluster.check_whole()
