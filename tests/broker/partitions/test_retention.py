"""Retention and compaction where only a file tells a segment's age, wherever that is, and around broken ones."""

import asyncio
import os
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import pytest
from support.nodes.chains import sealed_of
from support.nodes.embedded import Wire, create_topic, running_node
from support.nodes.embedded_clusters import known_to_all, leading, roll, three_nodes
from support.nodes.older_segments import store_no_times_of_writing
from support.waiting import until
from support.wire.producing import put_batch
from support.wire.reading import read_compacted

from walrusmq.broker.metadata.commands import NamedValue, ResourceType, SetConfigs
from walrusmq.broker.partitions import retention
from walrusmq.protocol.records.batch import NO_TIMESTAMP, Record, encode_batch
from walrusmq.segments.rollover_reason import RolloverReason
from walrusmq.testing.state.maintenance import roll_over, seal_expired

DAY_MS = 86_400_000


@pytest.fixture(autouse=True)
def older_segments(monkeypatch):
    store_no_times_of_writing(monkeypatch)


async def put_undated(node, *keys, topic="t"):
    batch = encode_batch([Record(place, NO_TIMESTAMP, key, bytes(100)) for place, key in enumerate(keys or [b"key"])])
    async with await Wire.to(node) as wire:
        await put_batch(wire, batch, topic)


async def create(node, topic="t", **configs):
    async with await Wire.to(node) as wire:
        await create_topic(wire, topic, **{"retention_ms": str(DAY_MS), **configs})


async def configure(node, name, value):
    configs = [NamedValue(name=name, value=value)]
    await node.proposer.propose(SetConfigs(resource_type=ResourceType.TOPIC, name="t", configs=configs))


def log_of(node, segment_id, topic="t"):
    folder = Path(node.store.folder, "topics", f"{node.image.topics_by_name[topic].id.hex()}-0")
    return folder / f"{segment_id:010}.log"


def age(path, days=30):
    written_s = path.stat().st_mtime - days * DAY_MS / 1000
    os.utime(path, (written_s, written_s))


async def start_after_retention(node, topic="t"):
    for each in node.led:
        await seal_expired(node.services, each)
    await node.partitions.retention.apply()
    return node.image.topics_by_name[topic].partitions[0].log_start_offset


@asynccontextmanager
async def spread(folder):
    """Three nodes. Each holds one sealed segment with one record, in their order, and the last one leads."""
    async with three_nodes(folder) as nodes:
        await create(nodes[0])
        await known_to_all(nodes, "t")
        first = leading(nodes, "t")
        holders = [first, *(node for node in nodes if node is not first)]
        for holder, following in zip(holders, [*holders[1:], holders[-1]], strict=True):
            await put_undated(holder)
            await roll(nodes, "t", following.node_id)
        yield holders


async def test_segments_on_other_nodes_expire_by_the_age_of_their_files_and_by_size(tmp_path):
    async with spread(tmp_path) as (first, _, leader):
        assert await start_after_retention(leader) == 0
        age(log_of(first, 1))
        assert await start_after_retention(leader) == 1
        await configure(leader, "retention.bytes", "100")
        assert await start_after_retention(leader) == 2


@pytest.mark.parametrize("trouble", ["file lost", "holder down"])
async def test_a_segment_of_unknown_age_expires_with_the_next_one(tmp_path, trouble):
    async with spread(tmp_path) as (first, second, leader):
        if trouble == "file lost":
            log_of(first, 1).unlink()
        else:
            await first.stop()
        assert await start_after_retention(leader) == 0
        age(log_of(second, 2))
        assert await start_after_retention(leader) == 2


async def test_a_segment_keeps_its_age_when_it_moves(tmp_path):
    async with spread(tmp_path) as (first, _, leader):
        age(log_of(first, 1))
        await configure(leader, "cleanup.policy", "compact")
        await until(lambda: all(facts.holders == (leader.node_id,) for facts in sealed_of(leader, "t")))
        await configure(leader, "cleanup.policy", "delete")
        assert await start_after_retention(leader) == 1


async def test_a_segment_keeps_its_age_when_it_is_compacted(tmp_path):
    async with running_node(tmp_path) as node:
        await create(node, cleanup_policy="compact,delete")
        for keys in ([b"stays", b"replaced"], [b"replaced"]):
            await put_undated(node, *keys)
            await roll_over(node.services, "t")
        age(log_of(node, 1))
        await node.partitions.cleaner.compact_all()
        assert sealed_of(node, "t")[0].generation > 0
        assert await start_after_retention(node) == 2


async def test_an_open_segment_expires_by_the_age_of_its_file(tmp_path):
    async with running_node(tmp_path) as node:
        await create(node)
        await put_undated(node)
        assert await start_after_retention(node) == 0
        age(log_of(node, 1))
        assert await start_after_retention(node) == 1


async def test_the_minimum_compaction_lag_goes_by_the_age_of_the_file(tmp_path):
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create(node, cleanup_policy="compact", min_compaction_lag_ms=str(DAY_MS))
        await put_undated(node, b"key", b"key")
        await roll_over(node.services, "t")
        await node.partitions.cleaner.compact_all()
        assert len(await read_compacted(wire, "t")) == 2
        age(log_of(node, 1))
        await node.partitions.cleaner.compact_all()
        assert len(await read_compacted(wire, "t")) == 1


@pytest.mark.traceback
async def test_a_partition_that_fails_does_not_end_the_check(tmp_path, monkeypatch, caplog):
    written_ms = retention.written_ms

    async def failing(partition, facts):
        if partition.topic == "broken":
            raise RuntimeError("a defect")
        return await written_ms(partition, facts)

    monkeypatch.setattr(retention, "written_ms", failing)
    async with running_node(tmp_path) as node:
        for topic in ("broken", "t"):
            await create(node, topic)
            await put_undated(node, topic=topic)
            await roll_over(node.services, topic)
        age(log_of(node, 1))
        assert await start_after_retention(node) == 1
    assert "broken-0" in caplog.text


async def test_segments_are_sealed_while_retention_waits_and_a_new_limit_stops_it(tmp_path, monkeypatch):
    is_asked, answer = asyncio.Event(), asyncio.Event()

    async def slow(partition, facts):
        is_asked.set()
        await answer.wait()
        return 0

    monkeypatch.setattr(retention, "written_ms", slow)
    async with running_node(tmp_path, monitor_check_ms=2, log_retention_check_interval_ms=2) as node:
        await create(node, walrus_segment_entries="1")
        await put_undated(node)
        await until(is_asked.is_set)
        await put_undated(node)
        await until(lambda: len(sealed_of(node, "t")) == 2)
        await configure(node, "retention.ms", "-1")
        answer.set()
        assert await start_after_retention(node) == 0
        assert await start_after_retention(node) == 0


async def test_a_limit_that_is_lifted_during_a_check_deletes_nothing(tmp_path, monkeypatch):
    async def lift_the_limit(partition, segment):
        await configure(node, "retention.ms", "-1")
        return 0

    async with running_node(tmp_path) as node:
        await create(node)
        await put_undated(node)
        await roll_over(node.services, "t")
        monkeypatch.setattr(retention, "written_ms", lift_the_limit)
        assert await start_after_retention(node) == 0


@pytest.mark.parametrize(("limit_ms", "is_sealed"), [(-1, False), (0, True), (DAY_MS, True), (3 * DAY_MS, False)])
async def test_retention_seals_an_open_segment_only_past_its_limit(tmp_path, monkeypatch, limit_ms, is_sealed):
    async with running_node(tmp_path) as node:
        reasons = set()
        monkeypatch.setattr(node.partitions.retention._rollovers, "begin", lambda _, reason: reasons.add(reason))
        await create(node, retention_ms=str(limit_ms))
        await put_undated(node)
        age(log_of(node, 1), days=2)
        await node.partitions.retention.apply()
        assert reasons == ({RolloverReason.AGE} if is_sealed else set())


@pytest.mark.parametrize("is_stored", [False, True])
async def test_local_retention_seals_an_open_segment_only_in_a_stored_topic(tmp_path, monkeypatch, is_stored):
    async with running_node(tmp_path) as node:
        reasons = set()
        monkeypatch.setattr(node.partitions.retention._rollovers, "begin", lambda _, reason: reasons.add(reason))
        await create(node, retention_ms="-1")
        await put_undated(node)
        age(log_of(node, 1), days=2)
        partition = node.led.get("t", 0)
        partition.config = replace(partition.config, is_stored=is_stored, local_retention_ms=DAY_MS)
        await node.partitions.retention.apply()
        assert reasons == ({RolloverReason.AGE} if is_stored else set())
