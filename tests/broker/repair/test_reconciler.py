"""A partition's leader has its sealed segments copied and moved."""

import asyncio
import os
from contextlib import AsyncExitStack

import pytest
from support.disks.crash_disk import CrashDisk
from support.nodes.embedded import Wire, produce, running_node
from support.nodes.embedded_clusters import again, roll, three_nodes
from support.nodes.sealed_replicas import (
    SETTINGS,
    VALUES,
    assign,
    consume,
    content,
    copied,
    create,
    holders,
    log_of,
    logs_of,
    sealed,
    write_segment,
)
from support.processes.broker_process import free_address
from support.waiting import until

from walrusmq.broker.metadata.commands import ALL_NODES, MarkLeaving, NamedValue, ResourceType, SetConfigs
from walrusmq.broker.partitions.partition_sizes import ReplicaSize
from walrusmq.broker.repair import repair_space
from walrusmq.broker.repair.holder_changes import HolderChanges
from walrusmq.protocol.records.batch import Record, encode_batch

pytestmark = pytest.mark.medium


def fourth(tmp_path, one, **given):
    join = "{}:{}".format(*one.internal_address)
    return running_node(tmp_path / "4", join=join, internal_listen=free_address(), **SETTINGS, **given)


async def test_the_replicas_follow_their_number_and_have_the_same_bytes_and_age(tmp_path):
    async with three_nodes(tmp_path, **SETTINGS) as nodes:
        one = nodes[0]
        await create(nodes, max_message_bytes="4000000")
        await write_segment(nodes, [b"small", os.urandom(2_500_000), b"small"])
        async with await Wire.to(one) as wire:
            await wire.ask(produce("t", encode_batch([Record(0, -1, None, b"undated")])), 9)
        await roll(nodes, "t", 1)
        os.utime(log_of(one, sealed(one)[1]), (1000, 1000))
        await copied(nodes, 3)
        for segment in sealed(one):
            assert len({content(log_of(node, segment)) for node in nodes}) == 1
        assert {log_of(node, sealed(one)[1]).stat().st_mtime for node in nodes} == {1000}
        assert nodes[1].metrics.repaired_segments == 2
        assert nodes[1].metrics.repaired_bytes == sum(segment.size_bytes for segment in sealed(one))
        assert log_of(nodes[1]).with_suffix(".index").exists()
        await copied(nodes, 1)
        await until(lambda: sum(len(logs_of(node)) for node in nodes) == 2)
        assert (await consume(one, 4))[2:] == [b"small", b"undated"]


@pytest.mark.slow
async def test_small_segments_share_their_commands(tmp_path):
    async with three_nodes(tmp_path, **SETTINGS) as nodes:
        one = nodes[0]
        await create(nodes)
        for value in VALUES * 4:
            await write_segment(nodes, [value])
        changes, at_once, most = one.partitions.repair().changes, set(), []
        ask = changes.ask

        async def counted(current, *given, **named):
            at_once.add(current)
            most.append(len(at_once))
            try:
                return await ask(current, *given, **named)
            finally:
                at_once.discard(current)

        changes.ask, before = counted, one.image.applied_index
        await copied(nodes, 3)
        assert max(most) >= 16
        assert one.image.applied_index - before < 40


async def test_a_dead_holder_is_replaced_after_the_delay_and_removes_its_replica_when_it_returns(tmp_path):
    async with three_nodes(tmp_path, **SETTINGS) as nodes:
        one, _, three = nodes
        await create(nodes)
        await write_segment(nodes)
        await copied(nodes, 3)
        async with fourth(tmp_path, one) as four:
            await three.stop()
            await until(lambda: not one.image.is_live(3) and not one.partitions.repair().reconciler._scans)
            assert not any(one.partitions.repair().reconciler._repairs)
            assert holders(one) == [{1, 2, 3}]
            delay = [NamedValue(name="repair.delay.ms", value="200")]
            await one.proposer.propose(SetConfigs(resource_type=ResourceType.BROKER, name=ALL_NODES, configs=delay))
            await until(lambda: holders(one) == [{1, 2, 4}])
            assert content(log_of(four)) == content(log_of(one))
            assert logs_of(three)
            async with again(three, **SETTINGS) as three:
                await until(lambda: not logs_of(three))
                assert three.store.names_set_aside() == []


async def test_every_segment_leaves_a_leaving_node_even_an_empty_one(tmp_path):
    async with three_nodes(tmp_path, **SETTINGS) as nodes:
        one, two, _ = nodes
        await create(nodes, leader=2)
        await write_segment(nodes, [], next_leader=2)
        await write_segment(nodes)
        await one.proposer.propose(MarkLeaving(node_id=2, is_leaving=True))
        chain = one.image.topics_by_name["t"].partitions[0].sealed
        await until(lambda: all(2 not in segment.holders for segment in chain) and not logs_of(two))
        assert await consume(one, 10) == VALUES


async def test_a_replica_counts_only_if_it_is_on_the_disk_of_a_node_that_has_not_restarted(tmp_path, monkeypatch):
    disk, ask, restarted = CrashDisk(tmp_path / "4"), HolderChanges.ask, []

    async def lose_the_first_replica(*given, **named):
        answers = await ask(*given, **named)
        if not restarted:
            await four.stop()
            disk.unlink(str(log_of(four)))
            restarted.append(await stack.enter_async_context(again(four, files=disk, **SETTINGS)))
        return answers

    async with three_nodes(tmp_path, **SETTINGS) as nodes, AsyncExitStack() as stack:
        one = nodes[0]
        await create(nodes)
        await write_segment(nodes)
        await copied(nodes, 3)
        four = await stack.enter_async_context(fourth(tmp_path, one, files=disk))
        monkeypatch.setattr(HolderChanges, "ask", lose_the_first_replica)
        await assign(one, 4)
        await until(lambda: holders(one) == [{1, 2, 3, 4}])
        disk.power_off()
        assert restarted[0].store.counters.damaged_replicas == 0
    disk.power_on()
    assert content(log_of(four)) == content(log_of(one))


async def test_a_node_with_a_full_disk_is_passed_over(tmp_path, monkeypatch):
    async with three_nodes(tmp_path, **SETTINGS) as nodes:
        await create(nodes)
        await write_segment(nodes)
        monkeypatch.setattr(nodes[1].store.files, "free_bytes", lambda path: 1000)
        await copied(nodes, 2)
        assert holders(nodes[0]) == [{1, 3}]
        await assign(nodes[0], 3)
        await until(lambda: "node 2: its disk has only 0 MB" in (nodes[0].partitions.repair().reconciler.problem or ""))
        monkeypatch.undo()
        await until(lambda: holders(nodes[0]) == [{1, 2, 3}])


async def test_a_single_node_runs_none_of_it(tmp_path):
    async with running_node(tmp_path) as node:
        await create([node])
        await write_segment([node])
        assert node.partitions.repair.started is None


async def test_repair_leaves_a_share_of_the_disk_unless_a_segment_has_too_few_replicas(tmp_path, monkeypatch):
    monkeypatch.setattr(repair_space, "total_replica_size", lambda *_: asyncio.sleep(0, ReplicaSize(1, 1 << 30)))
    async with three_nodes(tmp_path, **SETTINGS) as nodes:
        await create(nodes)
        await write_segment(nodes)
        for node in nodes[1:]:
            monkeypatch.setattr(node.store.files, "free_bytes", lambda path: 300 << 20)
            monkeypatch.setattr(node.store.files, "total_bytes", lambda path: 2 << 30)
        await assign(nodes[0], 2)
        await until(lambda: "keeps for new records" in (nodes[0].partitions.repair().reconciler.problem or ""))
        assert holders(nodes[0]) == [{1}]
        configs = [NamedValue(name="min.insync.replicas", value="2")]
        await nodes[0].proposer.propose(SetConfigs(resource_type=ResourceType.TOPIC, name="t", configs=configs))
        await until(lambda: len(holders(nodes[0])[0]) == 2)
