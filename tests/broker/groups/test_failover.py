"""Groups whose partition of ``__consumer_offsets`` has several copies, and changes its leader."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from support.copied_topic import copied_topic
from support.embedded import Wire
from support.embedded_clusters import known_to_all
from support.group_members import commit, committed, fetch_error, loaded, make_coordinator, stable_member
from support.waiting import until

from walrusmq.broker.coordination.state_log import state_partition
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest

pytestmark = pytest.mark.slow

SETTINGS = {"offsets_topic_num_partitions": 3, "group_initial_rebalance_delay_ms": 0}


async def test_a_member_keeps_its_generation_and_offsets_when_its_coordinator_is_killed(tmp_path: Path) -> None:
    async with copied_topic(tmp_path, **SETTINGS) as nodes, await Wire.to(nodes[1]) as asking:
        await nodes.create()
        await make_coordinator(asking)
        await known_to_all(list(nodes.values()), OFFSETS_TOPIC)
        group = next(each for each in "abcdef" if state_partition(nodes[1].image, OFFSETS_TOPIC, each).open.leader == 3)
        async with await Wire.to(nodes[3]) as wire:
            member = await stable_member(wire, group, session_timeout_ms=60_000)
            named = {"member_id": member.member_id, "generation_id_or_member_epoch": member.generation}
            assert await commit(wire, group, 5, group_instance_id="i", **named) == 0
        await nodes.kill(3)
        await until(
            lambda: all(state_partition(each.image, OFFSETS_TOPIC, group).open.leader != 3 for each in nodes.values())
        )
        (found,) = (await asking.ask(FindCoordinatorRequest(coordinator_keys=[group]), 4)).coordinators
        await loaded(nodes[found.node_id])
        async with await Wire.to(nodes[found.node_id]) as wire:
            assert (await member.heartbeat(wire), await committed(wire, group)) == (0, (5, ""))
            assert await commit(wire, group, 6, group_instance_id="i", **named) == 0


async def test_a_load_that_a_later_one_has_replaced_serves_nothing(tmp_path: Path) -> None:
    async with copied_topic(tmp_path, count=1, **SETTINGS) as nodes, await Wire.to(nodes[1]) as wire:
        await nodes.create()
        await make_coordinator(wire)
        assert await commit(wire, "g", 5) == 0
        shards, turns = nodes[1].coordinator.shards, asyncio.Queue()
        read = shards.log.read

        async def held_read(index, offset, end_offset):
            if index == shards.log.index_of("g") and end_offset is None:
                turns.put_nowait(turn := asyncio.Event())
                await turn.wait()
            async for record in read(index, offset, end_offset):
                yield record

        shards.log.read = held_read
        shards._follow_leadership(lambda old, new: False)
        first = await turns.get()
        shards._follow_leadership(lambda old, new: False)
        first.set()
        second = await turns.get()
        assert await fetch_error(wire, "g") == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        second.set()
        await loaded(nodes[1])
        assert await committed(wire, "g") == (5, "")
