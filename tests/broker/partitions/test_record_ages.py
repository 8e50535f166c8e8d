"""Records stay for ``retention.ms`` after they were written, whatever their timestamps, and wherever they go."""

import pytest
from support.nodes.chains import sealed_of
from support.nodes.embedded import Wire, create_topic, running_node
from support.nodes.embedded_clusters import known_to_all, leading, roll, three_nodes
from support.nodes.replicated_topic import replicated_topic
from support.nodes.restores import QUICK, restored_node, url_of
from support.nodes.sealed_replicas import copied
from support.nodes.tiered import stored
from support.timing.clocks import MovedClock
from support.wire.producing import put_batch

from walrusmq.protocol.records.batch import NO_TIMESTAMP, Record, encode_batch
from walrusmq.runtime.timing import clocks
from walrusmq.testing.state.maintenance import roll_over, seal_expired

DAY_MS = 86_400_000
LAST_MONTH_MS = -30 * DAY_MS


@pytest.fixture
def clock():
    """Files get the real time, so a node that went by them would find its segments a year younger."""
    return MovedClock(clocks.wall_ms() - 365 * DAY_MS)


async def create(node, **configs):
    async with await Wire.to(node) as wire:
        await create_topic(wire, "t", retention_ms=str(DAY_MS), **configs)


async def write(node, *keys, shift_ms=LAST_MONTH_MS):
    timestamp = NO_TIMESTAMP if shift_ms is None else node.clock.now_ms() + shift_ms
    batch = encode_batch([Record(place, timestamp, key, bytes(100)) for place, key in enumerate(keys or [b"key"])])
    async with await Wire.to(node) as wire:
        await put_batch(wire, batch)


async def start_after_retention(leader):
    await seal_expired(leader.services, leader.led.get("t", 0))
    await leader.partitions.retention.apply()
    return leader.image.topics_by_name["t"].partitions[0].log_start_offset


async def starts_around(time_ms, leader, clock):
    """The log's start at that time, and a millisecond later."""
    clock.ms = time_ms
    before = await start_after_retention(leader)
    clock.ms += 1
    return before, await start_after_retention(leader)


@pytest.mark.parametrize(("shift_ms", "kept_ms"), [(LAST_MONTH_MS, DAY_MS), (None, DAY_MS), (60_000, DAY_MS + 60_000)])
@pytest.mark.parametrize("is_sealed", [False, True])
async def test_age_counts_from_the_later_of_timestamp_and_writing(tmp_path, clock, shift_ms, kept_ms, is_sealed):
    async with running_node(tmp_path, clock=clock) as node:
        await create(node)
        await write(node, shift_ms=shift_ms)
        if is_sealed:
            await roll_over(node.services, "t")

        assert await starts_around(clock.ms + kept_ms, node, clock) == (0, 1)


async def test_an_open_segment_keeps_its_age_over_a_restart(tmp_path):
    async with running_node(tmp_path) as node:
        await create(node)
        await write(node)

    clock = MovedClock(clocks.wall_ms() + DAY_MS // 2)
    async with running_node(tmp_path, clock=clock) as node:
        assert await start_after_retention(node) == 0
        clock.ms += DAY_MS
        assert await start_after_retention(node) == 1


async def test_compaction_makes_no_segment_younger(tmp_path, clock):
    written_ms = clock.ms
    async with running_node(tmp_path, clock=clock) as node:
        await create(node, cleanup_policy="compact,delete")
        for keys in ([b"stays", b"replaced"], [b"replaced"]):
            await write(node, *keys)
            await roll_over(node.services, "t")

        clock.ms += DAY_MS // 2
        await node.partitions.cleaner.compact_all()
        assert sealed_of(node, "t")[0].generation > 0

    async with running_node(tmp_path, clock=clock) as node:
        assert await starts_around(written_ms + DAY_MS, node, clock) == (0, 3)


@pytest.mark.medium
async def test_a_new_replica_or_leader_makes_no_segment_younger(tmp_path, clock):
    written_ms = clock.ms
    async with three_nodes(tmp_path, clock=clock, segment_rotation="off") as nodes:
        await create(nodes[0])
        await known_to_all(nodes, "t")
        first = leading(nodes, "t")
        await write(first)
        second = next(node for node in nodes if node is not first)
        await roll(nodes, "t", second.node_id)

        clock.ms += DAY_MS // 2
        await copied(nodes, 3)
        assert await starts_around(written_ms + DAY_MS, leading(nodes, "t"), clock) == (0, 1)


@pytest.mark.medium
async def test_a_failover_keeps_records_with_old_timestamps(tmp_path):
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(1, 2, 3, retention_ms=str(DAY_MS))
        await write(nodes[1])
        await roll(list(nodes.values()), "t", 3)
        await write(nodes[3])

        await nodes.kill(3)
        await nodes.has_members(1, 2)
        assert await start_after_retention(nodes[nodes.partition().open.leader]) == 0


@pytest.mark.medium
@pytest.mark.parametrize("is_sealed", [False, True])
async def test_a_restore_makes_no_segment_younger_or_older(tmp_path, clock, is_sealed):
    written_ms = clock.ms
    async with running_node(tmp_path / "old", clock=clock, remote_storage_url=url_of(tmp_path), **QUICK) as old:
        await create(old)
        await write(old)
        if is_sealed:
            await roll_over(old.services, "t")
            await stored([old])

    clock.ms += DAY_MS // 2
    async with restored_node(tmp_path, clock=clock) as new:
        assert await starts_around(written_ms + DAY_MS, new, clock) == (0, 1)
