"""A node that stops hands its busy groups to another coordinator first."""

from pathlib import Path

import pytest
from support.nodes.embedded import Wire, create_topic
from support.nodes.embedded_clusters import leading, roll, three_nodes
from support.timing.long_leases import LONG_LEASES
from support.waiting import until
from support.wire.group_members import commit, committed, loaded, make_coordinator, stable_member

from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.image import ImageReplaced
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.partitions import rollovers
from walrusmq.broker.stopping import partition_mover, sequence


async def test_a_group_keeps_its_members_and_offsets_when_its_coordinator_stops(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rollovers, "OFFER_TIMEOUT_MS", 10_000)
    monkeypatch.setattr(sequence, "MOVE_ACTIVE_S", 10.0)
    monkeypatch.setattr(partition_mover, "REDIRECT_S", 2.0)

    async with three_nodes(tmp_path, offsets_topic_num_partitions=1, offsets_topic_replication_factor=1) as nodes:
        async with await Wire.to(nodes[0]) as wire:
            await make_coordinator(wire)
            await create_topic(wire, "t")
        first = leading(nodes, OFFSETS_TOPIC)
        async with await Wire.to(first) as wire:
            member = await stable_member(wire, "g")
            assert await commit(wire, "simple", 7) == 0
        await first.stop()
        second = leading([node for node in nodes if node is not first], OFFSETS_TOPIC)
        (partition,) = second.image.topics_by_name[OFFSETS_TOPIC].partitions
        await until(lambda: [facts.holders for facts in partition.sealed] == [(second.node_id,)])
        await loaded(second)
        async with await Wire.to(second) as wire:
            assert await member.heartbeat(wire) == 0
            assert await committed(wire, "simple") == (7, "")
            assert await commit(wire, "simple", 8) == 0


async def test_a_coordinator_reloads_offsets_if_a_snapshot_hides_that_they_left_and_came_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rollovers, "OFFER_TIMEOUT_MS", 10_000)

    async with three_nodes(tmp_path, offsets_topic_num_partitions=1, **LONG_LEASES) as nodes:
        async with await Wire.to(nodes[0]) as wire:
            await make_coordinator(wire)
            await create_topic(wire, "t")
        await until(lambda: all("t" in node.image.topics_by_name for node in nodes))
        first = leading(nodes, OFFSETS_TOPIC)
        second = nodes[first.node_id % 3]
        async with await Wire.to(first) as to_first, await Wire.to(second) as to_second:
            assert await commit(to_first, "g", 7) == 0
            first.image.unsubscribe(first.coordinator._follow)
            await roll(nodes, OFFSETS_TOPIC, second.node_id)
            await loaded(second)
            assert await commit(to_second, "g", 8) == 0
            await roll(nodes, OFFSETS_TOPIC, first.node_id)
            first.image.subscribe(first.coordinator._follow)
            first.coordinator._follow(MetadataChange(first.image.applied_index, ImageReplaced()))
            await loaded(first)
            assert await committed(to_first, "g") == (8, "")


@pytest.mark.parametrize(
    ("partitions", "took_s", "left_s", "plan"),
    [
        (8, 0.01, 5, (0.02, 8)),
        (400, 0.06, 5, (0.04, 8)),
        (400, 0.25, 5, (0, 20)),
        (400, 1, 5, (0, 50)),
        (9, 1, 0, (0, 50)),
    ],
)
def test_moves_rest_while_there_is_time_and_hurry_when_it_is_short(partitions, took_s, left_s, plan) -> None:
    assert partition_mover.plan_round(partitions, took_s, left_s) == pytest.approx(plan)
