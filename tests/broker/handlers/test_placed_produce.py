"""Produce with placed batches, which name their own offsets and may have gaps."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, running_node
from support.nodes.embedded_clusters import known_to_all, roll, three_nodes
from support.nodes.sealed_replicas import SETTINGS, create
from support.nodes.sharing import sharing_node
from support.waiting import until
from support.wire.placing import TIME_MS, placed
from support.wire.producing import put, put_batch, try_put_batch
from support.wire.reading import ask_offset, only_partition
from support.wire.wire_sharer import ACCEPT, RELEASE, Sharer

from walrusmq import Acl
from walrusmq.broker.node import Node
from walrusmq.broker.security.acl_changes import add_acls
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.records.batch import Producer, Record, decode_batches, encode_batch
from walrusmq.protocol.records.compression import Codec
from walrusmq.protocol.records.header import HEADER_BYTES, PLACED, seal_checksum
from walrusmq.segments.counters import RecentSyncs

pytestmark = pytest.mark.medium

LONGEST = 2**31 - 1


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[Node]:
    async with running_node(tmp_path, log_retention_ms=-1) as started:
        yield started


@pytest.fixture
async def wire(node: Node) -> AsyncIterator[Wire]:
    async with await Wire.to(node) as opened:
        yield opened


async def offsets_in(wire: Wire, end: int) -> list[int]:
    found: list[int] = []
    position = 0
    while position < end:
        data = only_partition(await wire.ask(fetch("t", position, max_wait_ms=1000), 12))
        assert not data.error_code
        for batch in decode_batches(data.records):
            found += [record.offset for record in batch.records if batch.header.has_records]
            position = batch.header.last_offset + 1
    return found


@pytest.mark.parametrize(
    "configs", [{}, {"cleanup_policy": "compact"}, {"compression_type": "gzip"}, {"flush_messages": "1"}]
)
async def test_records_get_the_offsets_that_their_batches_name(wire: Wire, configs: dict[str, str]) -> None:
    await create_topic(wire, "t", **configs)

    assert await put_batch(wire, placed(0, 2, 0, 1)) == 0
    assert await put_batch(wire, placed(2, 100)) == 2
    assert await put_batch(wire, placed(100, 200, 105, 150, codec=Codec.LZ4)) == 100
    assert await put(wire, b"ordinary", key=b"k") == 200

    assert await offsets_in(wire, 201) == [0, 1, 105, 150, 200]


async def test_a_batch_is_refused_unless_it_begins_at_the_end(wire: Wire) -> None:
    await create_topic(wire, "t")
    await put_batch(wire, placed(0, 5, 0, 4))

    for batch in (placed(0, 5, 0, 4), placed(4, 6, 5), placed(6, 7, 6), placed(6, 9)):
        result = await try_put_batch(wire, batch)
        assert result.error_code == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
        assert "ends at 5" in result.error_message

    assert await put(wire, b"next") == 5


async def test_other_batches_with_gaps_or_offsets_are_refused_as_by_kafka(wire: Wire) -> None:
    await create_topic(wire, "t")
    gaps = [Record(0, TIME_MS, None, b"a"), Record(2, TIME_MS, None, b"b")]
    marked = Producer(-1, -1, PLACED)

    overfull = bytearray(placed(0, 2, 0, 1))
    overfull[23:27] = bytes(4)  # the last offset delta
    hiding = bytearray(placed(0, 2, 0))
    hiding[HEADER_BYTES - 4 : HEADER_BYTES] = bytes(4)  # the number of records
    for batch in (overfull, hiding):
        seal_checksum(memoryview(batch))

    for batch in (
        encode_batch(gaps),
        encode_batch(gaps, producer=marked),
        encode_batch([], producer=marked),
        encode_batch([Record(1, TIME_MS, None, b"a")], producer=marked),
        placed(0, 1, 0)[:8] + batch_of(b"a")[8:],
        placed(0, 1, 0)[:8] + batch_of(b"a", producer=Producer(7, 0, PLACED))[8:],
        bytes(overfull),
        bytes(hiding),
    ):
        assert (await try_put_batch(wire, batch)).error_code == ErrorCode.INVALID_RECORD

    assert await put_batch(wire, batch_of(b"a", producer=marked, leader_epoch=-2)) == 0


@pytest.mark.parametrize("way", ["to the leader", "through a gateway", "to the former leader"])
async def test_placing_needs_the_right_alter_even_after_ordinary_batches(tmp_path: Path, way: str) -> None:
    async def allow(right: str) -> None:
        await add_acls(nodes[0].proposer, [Acl.allow("ANONYMOUS", right, topic="t")])
        index = nodes[0].image.applied_index
        await until(lambda: all(node.image.applied_index >= index for node in nodes))

    guarded = {"authorizer": "standard", "allow_everyone_if_no_acl_found": "true", "gateway_listen": "127.0.0.1:0"}
    async with three_nodes(tmp_path, **guarded, **SETTINGS) as nodes:
        await create(nodes)
        await allow("write")

        async with await (Wire.through(nodes[2]) if way == "through a gateway" else Wire.to(nodes[0])) as wire:
            for _ in range(3):  # later requests take the fast path
                await put(wire, b"ordinary")
            if way == "to the former leader":
                await roll(nodes, "t", 2)

            refused = await try_put_batch(wire, placed(3, 10, 7))
            assert refused.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED

            await allow("alter")
            assert await put_batch(wire, placed(3, 10, 7)) == 3


async def test_the_metrics_count_records_and_no_gaps(node: Node, wire: Wire) -> None:
    await create_topic(wire, "t", flush_messages="1")
    synced: list[int] = []
    node.store.counters.recent_syncs = RecentSyncs(lambda _, entries: synced.extend(entries))

    for batch in (placed(0, 1000), placed(1000, 1100, 1005, 1050), placed(1100, 1101, 1100), placed(1101, 1200)):
        await put_batch(wire, batch)
    node.led.traffic.count(node.led.get("t", 0))
    node.store.counters.recent_syncs.flush()

    assert node.metrics.entries_appended == node.led.traffic.by_topic["t"].entries == sum(synced) == 3


async def test_a_lookup_by_time_finds_the_record_after_a_gap(wire: Wire) -> None:
    await create_topic(wire, "t")
    for batch in (placed(0, 10, 3), placed(10, 500), placed(500, 600, 510, 590), placed(600, 700)):
        await put_batch(wire, batch)

    for timestamp, offset in ((0, 3), (TIME_MS + 4, 510), (TIME_MS + 511, 590), (TIME_MS + 591, -1), (-3, 590)):
        assert (await ask_offset(wire, timestamp)).offset == offset


async def test_billions_of_offsets_are_skipped_through_a_gateway_while_segments_rotate(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, gateway_listen="127.0.0.1:0", log_retention_ms=-1) as nodes:
        async with await Wire.through(nodes[0]) as wire:
            await create_topic(wire, "t")
            await known_to_all(nodes, "t")

            offsets = [step * (LONGEST + 1) + LONGEST for step in range(4)]
            for offset in offsets:
                await put_batch(wire, placed(offset - LONGEST, offset))
                await put_batch(wire, placed(offset, offset + 1, offset))

            assert await offsets_in(wire, offsets[-1] + 1) == offsets

        await until(lambda: len(nodes[0].image.topics_by_name["t"].partitions[0].sealed) == 4)
        assert len({each.leader for each in nodes[0].image.topics_by_name["t"].partitions[0].sealed}) == 3
        assert sum(each.metrics.entries_appended for each in nodes) == 4


async def test_a_share_group_gets_a_sparse_batch_without_walking_through_its_gaps(tmp_path: Path) -> None:
    offsets = [100_000 * number + 7 for number in range(1, 451)]
    async with sharing_node(tmp_path) as node, await Wire.to(node) as wire, await Sharer.at(node) as sharer:
        await put_batch(wire, placed(0, 10, 1))
        await put_batch(wire, placed(10, 50_000))
        await put_batch(wire, placed(50_000, 46_000_000, *offsets))
        last = await put(wire, b"last")

        assert [offset for offset, value, _ in await sharer.take(1) if value] == [1]
        taken = await sharer.take(len(offsets) + 1)
        assert taken == [*((offset, b"%d" % offset, 1) for offset in offsets), (last, b"last", 1)]
        assert sharer.epoch < 10

        verdicts = [(offset, offset, RELEASE if offset == offsets[300] else ACCEPT) for offset in offsets]
        assert await sharer.acknowledge(*verdicts) == ErrorCode.NONE
        assert await sharer.take(1) == [(offsets[300], b"%d" % offsets[300], 2)]
