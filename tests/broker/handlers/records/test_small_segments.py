"""One Fetch reads several small segments."""

from support.nodes.embedded import Wire, fetch
from support.nodes.embedded_clusters import roll
from support.nodes.replicated_topic import replicated_topic
from support.waiting import until
from support.wire.reading import found_in, only_partition

from walrusmq.segments.leader import partition_reads
from walrusmq.segments.rollover_reason import RolloverReason

SEGMENTS = 12
EVERYTHING = [(offset, b"%02d" % offset) for offset in range(SEGMENTS)]


async def seal_each_value(nodes):
    await nodes.create(1, walrus_rotation="off")
    for _, value in EVERYTHING:
        await nodes.put(value)
        await nodes[1].rollovers.begin(nodes[1].led.get("t", 0), RolloverReason.MANUAL)


async def fetched(nodes, offset, **how):
    async with await Wire.to(nodes.leader) as wire:
        return found_in(only_partition(await wire.ask(fetch("t", offset, **how), 12)))


async def test_a_fetch_gets_as_many_small_segments_as_its_limits_allow(tmp_path, monkeypatch):
    async with replicated_topic(tmp_path, 1) as nodes:
        await seal_each_value(nodes)
        size = nodes.partition().sealed[0].size_bytes
        assert await fetched(nodes, 2) == EVERYTHING[2:]
        assert await fetched(nodes, 0, partition_max_bytes=4 * size - 1) == EVERYTHING[:3]
        assert await fetched(nodes, 0, partition_max_bytes=1) == EVERYTHING[:1]
        monkeypatch.setattr(partition_reads, "MAX_JOINED_SEGMENTS", 5)
        assert await fetched(nodes, 0) == EVERYTHING[:5]
        assert not nodes[1].store.resources.handles.pinned


async def test_a_fetch_ends_before_a_segment_that_cannot_be_read_yet(tmp_path):
    async with replicated_topic(tmp_path, 1) as nodes:
        await seal_each_value(nodes)
        nodes.log_path(1, 4).write_bytes(b"damaged")
        assert await fetched(nodes, 0) == EVERYTHING[:3]


async def test_small_segments_on_another_node_are_read_ahead(tmp_path):
    async with replicated_topic(tmp_path, 2) as nodes:
        await seal_each_value(nodes)
        await roll(list(nodes.values()), "t", 2)
        assert nodes.partition().sealed[0].holders == (1,)
        assert (await fetched(nodes, 0, max_wait_ms=10_000))[0] == EVERYTHING[0]
        await until(lambda: not len(nodes[2].partitions.remote_reads._pending))
        assert await fetched(nodes, 1) == EVERYTHING[1:]
