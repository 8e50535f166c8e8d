"""/readyz waits for a restarted node's replicas, and for nothing else."""

import asyncio
import shutil

import pytest
from support.metadata.made_up_images import image_with
from support.nodes.embedded_clusters import again, leading, put, roll, three_nodes
from support.nodes.live_events import get
from support.waiting import until

from walrusmq import Admin
from walrusmq.broker.monitoring import catching_up
from walrusmq.broker.repair.inventory import Inventory
from walrusmq.runtime.timing.time_slicer import run_to_end
from walrusmq.segments.log_config import LogConfig

NEVER_MS = 3_600_000


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        pytest.param({"sealed": [(1, 2, 3)]}, (0, 0), id="it has everything"),
        pytest.param({"members": (1, 2), "sealed": [(1, 2), (1, 2, 3), (2, 1)]}, (1, 2), id="it has missed some"),
        pytest.param({"restarted": [3]}, (1, 0), id="its membership has ended"),
        pytest.param({"members": (3, 1, 2), "restarted": [3]}, (1, 0), id="its segment awaits a failover"),
        pytest.param({"members": (3,), "copies": 1, "restarted": [3]}, (0, 0), id="one replica"),
        pytest.param({"members": (1, 2, 4), "sealed": [(1, 2, 4)], "nodes": 4}, (0, 0), id="others have the replicas"),
        pytest.param({"members": (1, 3), "sealed": [(1, 3)], "dead": [2]}, (0, 0), id="a dead node lacks them"),
        pytest.param({"sealed": [(2,)], "dead": [2]}, (0, 0), id="a dead node has the only replica"),
        pytest.param({"members": (1, 2), "sealed": [(2,)], "dead": [1], "wiped": [2]}, (0, 0), id="no witness is live"),
        pytest.param({"sealed": [(1, 4, 5)], "nodes": 5, "dead": [4, 5]}, (0, 0), id="it would replace dead nodes"),
        pytest.param({"members": (1, 2), "leaving": [3]}, (0, 0), id="it is leaving"),
    ],
)
def test_what_node_3_waits_for(facts, expected):
    lacking = run_to_end(catching_up.lacking_on(3, image_with(**facts), lambda _: LogConfig()))
    assert (lacking.open_segments, lacking.sealed_segments) == expected


def chain(node):
    return node.image.topics_by_name["t"].partitions[0]


async def seal_one_segment(nodes):
    async with Admin(nodes[0].bootstrap_servers) as admin:
        await admin.create_topic("t", configs={"retention.ms": "-1"})
    await until(lambda: all("t" in node.image.topics_by_name for node in nodes))
    await put(nodes, "t", b"x")
    await roll(nodes, "t", 1)


async def without(node, others):
    await node.stop()
    await until(lambda: all(node.node_id not in chain(each).open.members for each in others))


@pytest.mark.slow
@pytest.mark.parametrize("loses_files", [False, True])
async def test_a_restarted_node_is_ready_once_it_has_its_replicas_and_then_stays_ready(tmp_path, loses_files):
    async with three_nodes(tmp_path, replica_rejoin_ms=500) as (one, two, three):
        await seal_one_segment([one, two, three])
        await without(three, [one, two])
        await put([one, two], "t", b"missed")
        await roll([one, two], "t", leading([one, two], "t").node_id)
        if loses_files:
            shutil.rmtree(tmp_path / "3" / "topics")
        async with again(three) as three:
            assert three.monitoring.readiness.unready()
            assert not three.monitoring.readiness.reasons()
            await until(lambda: not three.monitoring.readiness.unready())
            assert 3 in three.image.current_members(chain(three))
            written = [segment for segment in chain(three).sealed if segment.size_bytes]
            assert [3 in segment.holders for segment in written] == [True, True]
            sizes = [path.stat().st_size for path in (tmp_path / "3" / "topics").glob("*-0/*.log")]
            assert sum(sizes) == sum(segment.size_bytes for segment in written)
            await without(two, [one, three])
            assert [(await get(node, "/readyz"))[0] for node in (one, three)] == [200, 200]


@pytest.mark.slow
async def test_a_node_says_what_it_waits_for_and_gives_up_without_progress(tmp_path, monkeypatch, caplog):
    waiting = "waiting to be an in-sync replica of 1 partition"
    async with three_nodes(tmp_path, replica_rejoin_ms=NEVER_MS) as (one, two, three):
        await seal_one_segment([one, two, three])
        await without(three, [one, two])
        async with again(three, replica_rejoin_ms=0) as three:
            await until(lambda: three.monitoring.readiness.unready() == [waiting])
            assert (await get(three, "/readyz"))[::2] == (503, f"{waiting}\n")
            assert {"walrus_ready 1.0", "walrus_catching_up 1.0"} <= set((await get(three, "/metrics"))[2].splitlines())
            monkeypatch.setattr(catching_up, "NO_PROGRESS_TIMEOUT_S", 0)
            await until(lambda: not three.monitoring.readiness.unready())
            assert (await get(three, "/readyz"))[::2] == (200, f"ready\nwarning: it is still {waiting}\n")
    assert "this node now counts as ready, but it has made no progress" in caplog.text


@pytest.mark.slow
async def test_two_nodes_get_ready_while_the_third_stays_down(tmp_path):
    async with three_nodes(tmp_path, replica_rejoin_ms=NEVER_MS) as nodes:
        await seal_one_segment(nodes)
        await without(nodes[2], nodes[:2])
        await nodes[1].stop()
        async with again(nodes[1]) as two:
            await until(lambda: not two.monitoring.readiness.unready() and not nodes[0].monitoring.readiness.unready())
            assert sorted(two.image.current_members(chain(two))) == [1, 2]


@pytest.mark.slow
async def test_a_node_that_has_lost_its_files_waits_although_the_metadata_names_it(tmp_path, monkeypatch):
    may_list, list_all = asyncio.Event(), Inventory._list_all

    async def list_later(*arguments):
        await may_list.wait()
        await list_all(*arguments)

    async with three_nodes(tmp_path, replica_rejoin_ms=0) as (one, two, three):
        await seal_one_segment([one, two, three])
        await without(three, [one, two])
        shutil.rmtree(tmp_path / "3" / "topics")
        monkeypatch.setattr(Inventory, "_list_all", list_later)
        async with again(three, segment_copy_bytes_per_second=1) as three:
            unready = three.monitoring.readiness.unready
            await until(lambda: 3 in three.image.current_members(chain(three)) and len(unready()) <= 1)
            assert unready() == [catching_up.CHECKING]
            may_list.set()
            await until(lambda: unready() == ["waiting for copies of 1 sealed segment (0.0 MB)"])


@pytest.mark.parametrize(
    ("facts", "awaited"),
    [
        ({"members": (1, 2), "dead": [1, 2]}, "node 1 and node 2"),
        ({"members": (1,), "copies": 1, "dead": [1]}, "node 1"),
        ({"members": (1, 2, 3), "dead": [1]}, None),
        ({"members": (3, 1, 2), "dead": [1, 2]}, None),
    ],
)
def test_only_partitions_without_a_leader_make_an_outage(facts, awaited):
    lacking = run_to_end(catching_up.lacking_on(3, image_with(partitions=2, **facts), lambda _: LogConfig()))
    line = f"the cluster waits for {awaited}, which may have the newest records of 2 partitions without a leader"
    assert lacking.describe_outage() == (line if awaited else "")
