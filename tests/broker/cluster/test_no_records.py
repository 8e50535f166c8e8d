"""A cluster that takes no records says so in ``doctor`` and in its logs, with the way out."""

import asyncio

import pytest
from support.nodes.doctor import doctors_problems
from support.nodes.embedded import settings
from support.nodes.replicated_topic import replicated_topic
from support.waiting import until

from walrusmq.broker.cluster import heartbeats
from walrusmq.broker.monitoring import readiness
from walrusmq.broker.node import Node
from walrusmq.segments.rollover_reason import RolloverReason

pytestmark = pytest.mark.slow


async def test_doctor_finds_a_partition_that_cannot_open_its_next_segment(tmp_path, monkeypatch):
    """All nodes are live and have all replicas, so nothing else shows it."""
    monkeypatch.setattr(readiness, "STUCK_S", 0.05)
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(2, 3, 1)
        await nodes.put(b"before")
        leader, may_record = nodes[2], asyncio.Event()
        record = leader.rollovers._record

        async def record_later(*arguments):
            await may_record.wait()
            await record(*arguments)

        monkeypatch.setattr(leader.rollovers, "_record", record_later)
        rollover = leader.rollovers.begin(leader.led.get("t", 0), RolloverReason.MANUAL)
        await until(lambda: leader.rollovers.count_older(readiness.STUCK_S))
        stuck = "node 2: 1 of its partitions can't open their next segment, and take no records"
        assert stuck in [each.what for each in await doctors_problems(nodes[1])]
        may_record.set()
        await rollover
        assert stuck not in [each.what for each in await doctors_problems(nodes[1])]


async def test_without_a_majority_the_survivor_a_new_node_and_doctor_name_the_way_out(tmp_path, caplog, monkeypatch):
    def has_logged(beginning):
        return any(each.startswith(beginning) and "`walrusmq node recover`" in each for each in caplog.messages)

    monkeypatch.setattr(heartbeats, "NO_CONTROLLER_BEATS", 3)
    async with replicated_topic(tmp_path, lease_ms=2_000) as nodes:
        caplog.clear()
        await nodes.kill(1, 2)
        await until(lambda: has_logged("this node finds no controller"))
        assert any("`walrusmq node recover`" in each.advice for each in await doctors_problems(nodes[3]))
        empty = Node(settings(tmp_path / "empty", join="{}:{}".format(*nodes[3].internal_address)))
        joining = asyncio.create_task(empty.start())
        try:
            await until(lambda: has_logged("can't join the cluster yet"))
        finally:
            joining.cancel()
            await asyncio.wait([joining])
            await empty.stop()


async def test_doctor_finds_a_partition_whose_log_is_gone_since_a_clean_stop(tmp_path):
    async with replicated_topic(tmp_path, 1) as nodes:
        await nodes.create(1)
        await nodes.put(b"before")
        await nodes.pop(1).stop()
        nodes.log_path(1).unlink()
        await nodes.start(1)
        assert [each.what for each in await doctors_problems(nodes[1])] == [
            "node 1: 1 of its partitions can't read their open log, and take no records"
        ]
        assert (await nodes.send(b"refused")).error_code
        assert not nodes[1].monitoring.readiness.reasons()  # it serves its other partitions
