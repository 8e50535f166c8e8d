"""A node with a sick disk steps aside while a majority is healthy, says so everywhere, and comes back."""

import asyncio
import errno
import json
from contextlib import ExitStack, suppress
from pathlib import Path
from unittest.mock import patch

import pytest
from support.disks.sick_disk import HANGS, SYNCS, WRITES, sick
from support.nodes.doctor import doctors_problems
from support.nodes.embedded import Wire
from support.nodes.replicated_topic import Nodes, replicated_topic
from support.waiting import PATIENCE_S, until

from walrusmq.broker.node import Node
from walrusmq.cli.doctor.command import diagnose
from walrusmq.client.servers import Servers
from walrusmq.protocol.messages.api_versions import ApiVersionsRequest
from walrusmq.protocol.messages.describe_cluster import DescribeClusterRequest, FaultyPart

pytestmark = pytest.mark.slow

QUICK = {"disk_timeout_ms": 1_000, "replica_rejoin_ms": 100}


async def put_somehow(nodes: Nodes, value: bytes) -> int:
    """Retry as a producer does. An attempt may be stored without an answer."""
    async with asyncio.timeout(3 * PATIENCE_S):
        while True:
            with suppress(ConnectionError, asyncio.IncompleteReadError, TimeoutError):
                if not (outcome := await nodes.send(value)).error_code:
                    return int(outcome.base_offset)
            await asyncio.sleep(0.05)


async def http_get(node: Node, path: str, until_bytes: bytes | None = None) -> str:
    reader, writer = await asyncio.open_connection(*node.http_address, limit=1 << 22)
    try:
        writer.write(f"GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n".encode())
        async with asyncio.timeout(PATIENCE_S):
            return (await (reader.readuntil(until_bytes) if until_bytes else reader.read())).decode()
    finally:
        writer.close()


@pytest.mark.parametrize(
    ("node_id", "calls", "error", "path", "call"),
    [
        pytest.param(1, SYNCS, HANGS, "", "f", id="the controller's syncs hang"),
        pytest.param(2, WRITES, errno.EROFS, "", "", id="the leader is read-only"),
        pytest.param(3, SYNCS, HANGS, "/topics", "f", id="a follower's topics hang", marks=pytest.mark.soak),
        pytest.param(1, WRITES, errno.EIO, "/topics", "", id="the controller's topics fail", marks=pytest.mark.soak),
    ],
)
async def test_a_sick_node_steps_aside_says_so_and_comes_back(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, node_id: int, calls: tuple[str, ...], error: int, path: str,
    call: str,
) -> None:  # fmt: skip
    async with replicated_topic(tmp_path, **QUICK) as nodes:
        await nodes.create(2, 3, 1)
        first = await nodes.put(b"before")
        patient, healthy = nodes[node_id], nodes[node_id % 3 + 1]
        named = f"the disk of {tmp_path / str(node_id)} is failing: {call}"
        async with await Wire.to(patient) as client:
            with sick(nodes.disks[node_id], calls, error, path):
                second = await put_somehow(nodes, b"meanwhile")
                assert await client.is_closed_by_peer()
                await until(lambda: not healthy.image.is_live(node_id))
                async with await Wire.to(patient) as newcomer:
                    assert await newcomer.is_closed_by_peer()
                assert healthy.log.leader != node_id
                readiness = await http_get(patient, "/readyz")
                assert " 503 " in readiness
                assert named in readiness
                assert named in caplog.text
                metrics = (await http_get(patient, "/metrics")).splitlines()
                (metric,) = (line for line in metrics if line.startswith("walrus_disk_sick{"))
                assert float(metric.split()[-1]) == 1
                assert f'call="{call}' in metric
                (found,) = await doctors_problems(healthy)
                assert f"node {node_id} has stepped aside: {named}" in found.what
                async with await Wire.to(healthy) as asker:
                    cluster = await asker.ask(DescribeClusterRequest(include_details=True), 1)
                assert [node.node_id for node in cluster.details if node.faulty_part == FaultyPart.DISK] == [node_id]
                await http_get(healthy, "/live", json.dumps(f"has stepped aside: {named}")[1:-1].encode())
        await until(lambda: not patient.monitoring.readiness.reasons())
        await nodes.has_members(1, 2, 3)
        async with await Wire.to(patient) as client:
            assert (await client.ask(ApiVersionsRequest(), 0)).error_code == 0
        values = await nodes.read()
        assert (values[first], values[second]) == (b"before", b"meanwhile")


async def test_no_node_steps_aside_while_all_disks_hang(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, **QUICK) as nodes:
        await nodes.create(2, 3, 1)
        before = [(each.id, each.incarnation) for each in nodes[1].image.live_nodes]
        with ExitStack() as stack:
            for disk in nodes.disks.values():
                stack.enter_context(sick(disk, SYNCS, HANGS))
            await nodes[2].disk.examine()  # the others don't know yet that theirs hang too
            await until(lambda: all(node.disk.fault for node in nodes.values()))
            assert len(await doctors_problems(nodes[1])) == 3
        await until(lambda: not any(node.disk.fault for node in nodes.values()))
        await nodes.put(b"after")
        assert [(each.id, each.incarnation) for each in nodes[1].image.live_nodes] == before


async def test_a_single_node_reports_its_sick_disk_and_keeps_its_clients(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, 1, **QUICK) as nodes:
        await nodes.create(1)
        await nodes.put(b"before")
        reasons = nodes[1].monitoring.readiness.reasons
        with sick(nodes.disks[1], WRITES, errno.EROFS):
            assert (await nodes.send(b"refused")).error_code
            await until(lambda: any("is failing: pwrite of" in each for each in reasons()))
            assert await nodes.read() == {0: b"before"}
        await until(lambda: not reasons())
        assert await nodes.put(b"after") == 1


async def test_doctor_finds_a_sick_disk_that_nobody_has_used_yet(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, 1, **QUICK) as nodes:
        with sick(nodes.disks[1], SYNCS, errno.EIO, "/metadata"):
            (found,) = await doctors_problems(nodes[1])
            assert "is failing: fdatasync of" in found.what


@pytest.mark.parametrize("count", [1, 2])
async def test_doctor_and_a_metric_name_the_node_with_a_slow_disk(tmp_path: Path, count: int) -> None:
    async with replicated_topic(tmp_path, count) as nodes:
        slow = nodes[count]
        with patch.object(type(slow.disk), "usual_sync_s", property(lambda disk: 0.4 * (disk is slow.disk))):
            found = [
                each.what for each in await diagnose(Servers(nodes[1].bootstrap_servers)) if "slow disk" in each.what
            ]
            assert found == [f"node {count} has a slow disk: a sync takes 400 ms"]
            assert "walrus_disk_sync_seconds 0.4" in await http_get(slow, "/metrics")


async def test_the_log_names_topics_with_one_replica(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async with replicated_topic(tmp_path, 2, monitor_check_ms=50) as nodes:
        await nodes.create(1)
        await nodes.start(3)
        await until(lambda: "have only one replica (1, such as t)" in caplog.text)


@pytest.mark.parametrize("is_disk", [True, False])
async def test_a_slow_stop_blames_the_disk_only_if_a_call_hangs(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, is_disk: bool
) -> None:
    async with replicated_topic(tmp_path, 1, **QUICK) as nodes:
        node, may_end = nodes[1], asyncio.Event()
        with ExitStack() as stack:
            if is_disk:
                stack.enter_context(sick(nodes.disks[1], SYNCS, HANGS))
                await node.disk.examine()
            else:
                node._opened.push_async_callback(may_end.wait)
            stack.enter_context(patch("walrusmq.broker.stopping.sequence.MAX_STOP_S", 0.3))
            await node.stop()
            assert node.is_stuck
        may_end.set()
    assert ("no call to the disk hangs" in caplog.text) != is_disk
    assert ("the disk has blocked the shutdown" in caplog.text) == is_disk
