"""Groups whose partition of ``__consumer_offsets`` has several replicas, and changes its leader."""

import asyncio
from pathlib import Path

import pytest
from support.nodes.embedded import Wire
from support.nodes.embedded_clusters import known_to_all
from support.nodes.replicated_topic import replicated_topic
from support.waiting import until
from support.wire.group_members import commit, committed, fetch_error, loaded, make_coordinator, stable_member

from walrusmq.broker.coordination.state_log import state_partition
from walrusmq.broker.handlers.cluster_view import failover_waits
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from walrusmq.broker.replication.failover import Failover
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.list_groups import ListGroupsRequest
from walrusmq.protocol.messages.list_transactions import ListTransactionsRequest

pytestmark = pytest.mark.slow

SETTINGS = {"offsets_topic_num_partitions": 3, "group_initial_rebalance_delay_ms": 0}


async def test_a_member_keeps_its_generation_and_offsets_when_its_coordinator_is_killed(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, **SETTINGS) as nodes, await Wire.to(nodes[1]) as asking:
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


async def test_listings_are_refused_during_a_failover_but_not_during_a_lasting_outage(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    may_fail_over, try_closing = asyncio.Event(), Failover._try_closing

    async def held(*arguments):
        await may_fail_over.wait()
        return await try_closing(*arguments)

    async def errors(node) -> set[int]:
        async with await Wire.to(node) as wire:
            return {(await wire.ask(each, 1)).error_code for each in (ListGroupsRequest(), ListTransactionsRequest())}

    def have_leaders(node, topic: str) -> bool:
        return all(map(node.image.has_leader, node.image.topics_by_name[topic].partitions))

    monkeypatch.setattr(Failover, "_try_closing", held)
    monkeypatch.setattr(failover_waits, "REFUSE_LISTINGS_S", 1000)
    async with replicated_topic(tmp_path, transaction_state_log_num_partitions=3, **SETTINGS) as nodes:
        node, topics = nodes[1], (OFFSETS_TOPIC, TRANSACTIONS_TOPIC)
        coordinators = node.services.groups(), node.services.transactions()
        for coordinator, topic in zip(coordinators, topics, strict=True):
            await coordinator.leader_for("any")
            await known_to_all(list(nodes.values()), topic)
        await nodes.kill(3)
        await until(lambda: not any(have_leaders(node, topic) for topic in topics))
        await until(lambda: not any(each.is_loading for each in coordinators))
        assert await errors(node) == {ErrorCode.COORDINATOR_LOAD_IN_PROGRESS}
        with monkeypatch.context() as later:
            later.setattr(failover_waits, "REFUSE_LISTINGS_S", 0)
            assert await errors(node) == {ErrorCode.NONE}
        may_fail_over.set()
        await until(lambda: all(have_leaders(node, topic) for topic in topics))
        await until(lambda: not any(each.is_loading for each in coordinators))
        assert await errors(node) == {ErrorCode.NONE}


async def test_a_load_that_a_later_one_has_replaced_serves_nothing(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, count=1, **SETTINGS) as nodes, await Wire.to(nodes[1]) as wire:
        await nodes.create()
        await make_coordinator(wire)
        assert await commit(wire, "g", 5) == 0
        shards, gates = nodes[1].coordinator.shards, asyncio.Queue()
        read = shards.log.read

        async def held_read(index, offset, end_offset):
            if index == shards.log.index_of("g") and end_offset is None:
                gates.put_nowait(gate := asyncio.Event())
                await gate.wait()
            async for record in read(index, offset, end_offset):
                yield record

        shards.log.read = held_read
        shards._follow_leadership(lambda old, new: False)
        first = await gates.get()
        shards._follow_leadership(lambda old, new: False)
        first.set()
        second = await gates.get()
        assert await fetch_error(wire, "g") == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        second.set()
        await loaded(nodes[1])
        assert await committed(wire, "g") == (5, "")
