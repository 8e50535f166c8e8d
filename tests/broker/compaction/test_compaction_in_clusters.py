"""Compacting a topic whose segments are spread over the nodes: the leader gathers them first."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest
from support.nodes.embedded import Wire, create_topic, running_node
from support.nodes.embedded_clusters import known_to_all, leading, put, roll, three_nodes
from support.timing.long_leases import LONG_LEASES
from support.waiting import until
from support.wire.producing import put_batch
from support.wire.reading import read_compacted

from walrusmq.broker.metadata.commands import DeleteTopic, NamedValue, ResourceType, SetConfigs
from walrusmq.broker.node import Node
from walrusmq.broker.partitions import rollovers
from walrusmq.protocol.records.batch import Record, encode_batch

pytestmark = pytest.mark.medium

SETTINGS: dict[str, Any] = {
    "log_cleaner_backoff_ms": 20,
    "log_cleaner_min_cleanable_ratio": 0,
    "segment_rotation": "off",
    **LONG_LEASES,
}
LEADERS = (1, 2, 3, 1, 2, 1)
"""The leader of each of the topic's segments."""

type Found = list[tuple[int, bytes | None, bytes | None]]
"""Offset, key and value of each record."""


@pytest.fixture(autouse=True)
def _patient_offers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rollovers, "OFFER_TIMEOUT_MS", 10_000)


async def write_replacing_segments(nodes: Sequence[Node]) -> None:
    """Write two records to each segment. One of them replaces a record in the previous segment."""
    async with await Wire.to(nodes[0]) as wire:
        await create_topic(wire, "t")
    await known_to_all(nodes, "t")
    for number, leader in enumerate(LEADERS):
        if leading(nodes, "t").node_id != leader:
            await roll(nodes, "t", leader)
        keys = (b"key-0", b"key-%d" % number)
        records = [Record(place, 1_000, key, b"%d" % number) for place, key in enumerate(keys)]
        async with await Wire.to(leading(nodes, "t")) as wire:
            await put_batch(wire, encode_batch(records))


async def compact(node: Node) -> None:
    configs = [NamedValue(name="cleanup.policy", value="compact")]
    await node.proposer.propose(SetConfigs(resource_type=ResourceType.TOPIC, name="t", configs=configs))


async def read_keyed(node: Node) -> Found:
    async with await Wire.to(node) as wire:
        found = await read_compacted(wire, "t", max_wait_ms=500)
        return [(record.offset, record.key, record.value) for record in found]


def kept(found: Found) -> Found:
    """The last record of each key in the sealed segments, plus both records of the open one."""
    newest = {record[1]: record for record in found[:-2]}
    return sorted(newest.values()) + found[-2:]


def holders(node: Node) -> set[int]:
    return {member for facts in node.image.topics_by_name["t"].partitions[0].sealed for member in facts.holders}


async def test_segments_move_to_the_leader_and_are_compacted_there(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, **SETTINGS) as nodes:
        await write_replacing_segments(nodes)
        before = await read_keyed(leading(nodes, "t"))
        assert len(before) == 12
        await compact(nodes[0])
        await until(lambda: leading(nodes, "t").metrics.compactions > 0)
        assert holders(nodes[0]) == {LEADERS[-1]}
        assert await read_keyed(leading(nodes, "t")) == kept(before)


async def test_compaction_waits_for_a_holder_that_is_down(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async with three_nodes(tmp_path, **SETTINGS) as nodes:
        await write_replacing_segments(nodes)
        one, _, three = nodes
        before = await read_keyed(one)
        await three.stop()
        await until(lambda: not one.image.is_live(3))
        await compact(one)
        await until(lambda: "can't be compacted until node 3 is back" in caplog.text)
        await until(lambda: holders(one) == {1, 3})
        assert one.metrics.compactions == 0
        assert one.internal_address is not None
        join = "{}:{}".format(*one.internal_address)
        async with running_node(tmp_path / "3", join=join, **SETTINGS):
            await until(lambda: one.metrics.compactions > 0)
            assert holders(one) == {1}
            assert await read_keyed(one) == kept(before)
    assert caplog.text.count("can't be compacted until") == 1


async def test_a_compacted_partition_takes_its_segments_along_when_it_is_moved(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, **SETTINGS) as nodes:
        await write_replacing_segments(nodes)
        one, two, three = nodes
        before = await read_keyed(one)
        await compact(one)
        await until(lambda: one.metrics.compactions > 0)
        topic = three.image.topics_by_name["t"]
        await three.services.requested_rollovers.roll_over(topic.id, 0, 2)
        assert topic.partitions[0].open.leader == 2, "the node that was asked knows of the move when it answers"
        await until(lambda: two.metrics.compactions > 0)
        assert holders(two) == {2}
        assert await read_keyed(two) == sorted({record[1]: record for record in before}.values())


async def test_a_round_planned_before_a_partition_left_and_came_back_touches_nothing(tmp_path: Path) -> None:
    async def seal(nodes: Sequence[Node], *keys: bytes) -> None:
        records = [Record(place, 1_000, key, b"value") for place, key in enumerate(keys)]
        async with await Wire.to(nodes[0]) as wire:
            await put_batch(wire, encode_batch(records))
        await roll(nodes, "t", 1)

    async def scenario() -> None:
        async with three_nodes(tmp_path, log_cleaner_backoff_ms=600_000, **LONG_LEASES) as nodes:
            one, two, _ = nodes
            async with await Wire.to(one) as wire:
                topic_id = await create_topic(wire, "t", cleanup_policy="compact", min_cleanable_dirty_ratio="0")
            await until(lambda: all(topic_id in node.image.topics for node in nodes))
            if leading(nodes, "t") is not one:
                await roll(nodes, "t", 1)
            await seal(nodes, b"a", b"a", b"b")
            await one.partitions.cleaner.compact_all()
            await seal(nodes, b"b")
            rounds = one.partitions.cleaner._loaded_rounds()
            compacted = await one.partitions.cleaner._list_compacted_partitions()
            waiting = await rounds.due(*compacted[0])  # as if queued behind a round
            assert waiting is not None
            await one.services.requested_rollovers.roll_over(topic_id, 0, 2)
            await until(lambda: holders(two) == {2})
            await two.partitions.cleaner.compact_all()
            await two.services.requested_rollovers.roll_over(topic_id, 0, 1)
            await until(lambda: holders(one) == {1})
            await rounds.run(waiting)
            assert await read_keyed(one) == [(1, b"a", b"value"), (3, b"b", b"value")]

    await scenario()


async def test_deleting_a_topic_removes_the_segments_that_its_first_leader_still_holds(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, **SETTINGS) as nodes:
        async with await Wire.to(nodes[0]) as wire:
            topic_id = await create_topic(wire, "t")
        await until(lambda: all(topic_id in node.image.topics for node in nodes))
        await put(nodes, "t", b"value")
        first = leading(nodes, "t").node_id
        await roll(nodes, "t", first % 3 + 1)
        (folder,) = (tmp_path / str(first) / "topics").glob("[0-9a-f]*-*")  # not the journal
        await nodes[0].proposer.propose(DeleteTopic(topic_id=topic_id))
        await until(lambda: not folder.exists())
