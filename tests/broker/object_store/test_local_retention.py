"""Which stored segments local retention takes off the nodes, and who keeps a copy all the same."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.buckets import MemoryBucket
from support.embedded import running_node
from support.segment_stores import Image, a_partition, a_store, append, roll
from support.tiered import in_memory

from walrusmq.runtime.time_slicer import run_to_end
from walrusmq.segments.log_config import Compaction, Durability, LogConfig

STORED = LogConfig(durability=Durability.NEVER, is_stored=True)


@pytest.fixture
async def retention(tmp_path):
    async with running_node(tmp_path / "node", **in_memory(MemoryBucket())) as node:
        yield node.object_store._retention


@pytest.fixture
async def partition(tmp_path):
    """Five segments of one size, with these timestamps. All but the last are stored."""
    store, image = a_store(tmp_path), Image()
    made = a_partition(store, image, STORED)
    for timestamp in (0, -1, 99, 100, 0):
        append(made, "value", timestamps=[timestamp])
        await roll(made, image)
    for segment in image.sealed[:-1]:
        made.moved(replace(segment, stored_key="key"))
    yield made
    await store.stop()


async def test_a_stored_segment_is_due_by_its_age_or_once_the_later_ones_fill_the_limit(retention, partition):
    def due(**limits):
        partition.config = replace(STORED, **limits)
        return [(each.id, is_certain) for each, is_certain in run_to_end(retention._candidates(partition, 100))]

    size = partition.chain.sealed[0].size_bytes
    assert due(local_retention_bytes=3 * size) == [(1, True), (2, True)]
    assert due(local_retention_bytes=3 * size + 1) == [(1, True)]
    assert due(local_retention_bytes=0) == [(1, True), (2, True), (3, True), (4, True)]
    assert due(local_retention_ms=0) == [(1, True), (2, False), (3, True)]
    assert due() == []


async def test_a_compacted_segment_stays_on_its_leader_and_on_the_others_until_the_leader_has_it(retention, partition):
    def staying(*holders):
        return retention._staying(partition, replace(partition.chain.sealed[0], holders=holders))

    assert staying(1, 2) == (1, 2)
    partition.config = replace(STORED, local_retention_bytes=0)
    assert staying(1, 2) == ()
    partition.config = replace(partition.config, compaction=Compaction())
    assert (staying(2, 1), staying(2, 3)) == ((1,), (2, 3))
