"""Retention, compaction, repair and the object store, on logs whose placed batches have left gaps."""

from collections.abc import Sequence
from pathlib import Path

import pytest
from support.metadata.image_check import check_image
from support.nodes.embedded import Wire, running_node
from support.nodes.embedded_clusters import leading, put, roll, three_nodes
from support.nodes.replicated_topic import replicated_topic
from support.nodes.restores import QUICK, next_snapshot, restored_node, url_of
from support.nodes.sealed_replicas import SETTINGS, content, copied, create, flip, holders, log_of, sealed
from support.nodes.tiered import configure, in_folder, only_stored
from support.timing.clocks import MovedClock
from support.waiting import until
from support.wire.placing import TIME_MS, placed
from support.wire.producing import put_batch
from support.wire.reading import ask_offset, read_compacted

from walrusmq.broker.node import Node
from walrusmq.protocol.records.header import HEADER_BYTES
from walrusmq.segments.sealed import merging

pytestmark = pytest.mark.medium

SPAN = 1000
"""How many offsets `with_gaps` covers."""
BY_HAND = {"log_cleaner_backoff_ms": 10**7, "scrub_bytes_per_second": 0}


def with_gaps(first: int = 0) -> list[bytes]:
    """Batches that begin and end with an empty one. Their records are those of `offsets_from`."""
    offsets = offsets_from(first)
    return [
        placed(first, first + 100),
        placed(first + 100, first + 200, *offsets[:2]),
        placed(first + 200, first + 500),
        placed(first + 500, first + 600, *offsets[2:]),
        placed(first + 600, first + SPAN),
    ]


def offsets_from(*firsts: int) -> list[int]:
    return [first + delta for first in firsts for delta in (105, 150, 502, 590)]


async def place(nodes: Sequence[Node], *batches: bytes) -> None:
    async with await Wire.to(leading(nodes, "t")) as wire:
        for batch in batches:
            await put_batch(wire, batch)


async def offsets_on(node: Node, start: int = 0) -> list[int]:
    """The records' offsets, which their values confirm."""
    async with await Wire.to(node) as wire:
        records = await read_compacted(wire, "t", offset=start, max_wait_ms=200)

    assert [record.value for record in records] == [b"%d" % record.offset for record in records]
    return [record.offset for record in records]


async def found_by_time(node: Node, offset: int) -> int:
    """The first record that is dated no earlier than one at this offset would be."""
    async with await Wire.to(node) as wire:
        found = await ask_offset(wire, TIME_MS + offset)

    assert not found.error_code
    return found.offset


async def test_retention_counts_from_when_records_or_a_gap_were_placed(tmp_path: Path) -> None:
    clock = MovedClock(1_800_000_000_000)
    quick = {"log_retention_check_interval_ms": 20, "monitor_check_ms": 20}
    async with running_node(tmp_path, clock=clock, **quick, **SETTINGS) as node:
        await create([node])
        for batches in (with_gaps(), [placed(SPAN, 2 * SPAN)]):
            await place([node], *batches)
            await roll([node], "t", 1)
            clock.ms += 2_000_000
        await place([node], *with_gaps(2 * SPAN))
        partition = node.led.get("t", 0)

        await configure(node, retention_ms="3600000")
        await until(lambda: partition.log_start_offset == SPAN)
        assert await offsets_on(node, SPAN) == offsets_from(2 * SPAN)

        clock.ms += 3_600_001
        await until(lambda: partition.log_start_offset == 3 * SPAN)
        assert await put([node], "t", b"next") == 3 * SPAN


async def test_compaction_and_a_merge_keep_each_keys_last_record_at_its_offset(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(merging, "MIN_PIECES", 3)
    async with replicated_topic(tmp_path, **BY_HAND) as nodes:
        members = list(nodes.values())
        await nodes.create(1, 2, 3, cleanup_policy="compact")
        await place(members, *with_gaps())
        await roll(members, "t", 1)

        kept = [SPAN + 2, 2 * SPAN + 2, 3 * SPAN + 2]  # one for each key
        segments = [placed(offset - 2, offset - 2 + SPAN, offset) for offset in kept]
        for batch in (*segments, placed(4 * SPAN, 5 * SPAN)):
            await place(members, batch)
            await roll(members, "t", 1)

        await nodes.leader.partitions.cleaner.compact_all()
        assert nodes.leader.metrics.merged_segments
        assert await offsets_on(nodes.leader) == kept
        check_image(nodes.leader.image)

        await roll(members, "t", 2)
        assert await offsets_on(nodes.leader) == kept
        assert await found_by_time(nodes.leader, kept[0] + 1) == kept[1]
        assert await nodes.put(b"next", key=b"k") == 5 * SPAN


async def test_a_follower_takes_over_an_open_segment_and_its_leader_comes_back(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, log_retention_ms=-1) as nodes:
        await nodes.create(2, 1, 3)
        await place(list(nodes.values()), *with_gaps())

        await nodes.kill(2)
        await nodes.start(2)
        await until(lambda: len(sealed(nodes[1])) == 1)
        await nodes.has_members(1, 2, 3)

        assert await offsets_on(nodes.leader) == offsets_from(0)
        assert await nodes.put(b"next") == SPAN


async def test_replicas_are_made_and_mended(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, scrub_bytes_per_second=1 << 35, **SETTINGS) as nodes:
        one, two, _ = nodes
        await create(nodes)
        await place(nodes, *with_gaps())
        await roll(nodes, "t", 1)
        await copied(nodes, 3)
        version = sealed(two)[0].version

        flip(log_of(two), HEADER_BYTES - 1)
        await until(lambda: sealed(two)[0].version == version + 2)
        assert (content(log_of(two)), holders(two)) == (content(log_of(one)), [{1, 2, 3}])

        await roll(nodes, "t", 2)
        assert await offsets_on(two) == offsets_from(0)


async def test_damage_to_the_only_replica_costs_only_the_records_of_that_batch(tmp_path: Path) -> None:
    async with running_node(tmp_path, scrub_bytes_per_second=1 << 35, **SETTINGS) as node:
        await create([node])
        await place([node], *with_gaps())
        await roll([node], "t", 1)

        flip(log_of(node), 2 * HEADER_BYTES + 5)
        await until(node.store.names_set_aside)
        await until(lambda: not node.partitions.repair().inventory._findings)
        assert await offsets_on(node) == offsets_from(0)[2:]


async def test_the_object_store_serves_records_and_times(tmp_path: Path) -> None:
    async with running_node(tmp_path / "node", **in_folder(tmp_path / "bucket")) as node:
        await create([node])
        for batches in (with_gaps(), [placed(SPAN, 2 * SPAN)], with_gaps(2 * SPAN)):
            await place([node], *batches)
            await roll([node], "t", 1)

        await configure(node, local_retention_ms="0")
        await only_stored([node])
        assert await offsets_on(node) == offsets_from(0, 2 * SPAN)
        assert await offsets_on(node, 300) == offsets_from(0, 2 * SPAN)[2:]
        assert await offsets_on(node, 700) == offsets_from(2 * SPAN)
        assert [await found_by_time(node, offset) for offset in (151, 591)] == [502, 2 * SPAN + 105]


async def test_a_restore_has_the_offsets_of_a_segment_that_stayed_open(tmp_path: Path) -> None:
    def stored_end() -> int:
        tails = old.image.topics_by_name["t"].partitions[0].tails
        return tails[-1].end_offset if tails else 0

    settings = {"remote_storage_url": url_of(tmp_path), "remote_storage_upload_ms": 20, "monitor_check_ms": 20}
    async with running_node(tmp_path / "old", **QUICK, **settings) as old:
        await create([old])
        for batch in with_gaps():
            await place([old], batch)
            await until(lambda: stored_end() == old.led.get("t", 0).log_end_offset)
        await next_snapshot(old)
        await old.kill()

    async with restored_node(tmp_path) as new:
        assert await offsets_on(new) == offsets_from(0)
        assert await put([new], "t", b"next") > SPAN
