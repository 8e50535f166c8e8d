"""Rollovers that fall due together take turns, and a partition stops only when its turn has come."""

import asyncio
from contextlib import AsyncExitStack

from support.nodes.embedded import Wire, batch_of, produce
from support.nodes.replicated_topic import replicated_topic
from support.waiting import until
from support.wire.reading import only_partition

from walrusmq.broker.partitions import rollovers
from walrusmq.broker.partitions.rollovers import CLOSES_AT_ONCE, SPREAD_AT_ONCE
from walrusmq.segments.rollover_reason import RolloverReason


async def test_partitions_that_come_of_age_together_take_records_until_their_turn(tmp_path):
    count = 3 * SPREAD_AT_ONCE
    async with replicated_topic(tmp_path, 1) as nodes:
        await nodes.create(partitions=count)
        node, led = nodes[1], [nodes[1].led.get("t", index) for index in range(count)]
        with nodes.disks[1].held("fdatasync"):
            for partition in led:
                node.rollovers.begin(partition, RolloverReason.AGE)
            await until(lambda: nodes.disks[1].held_calls)
            assert [each.is_open for each in led] == [False] * SPREAD_AT_ONCE + [True] * (count - SPREAD_AT_ONCE)
            node.rollovers.begin(led[-1], RolloverReason.MANUAL)
            assert not led[-1].is_open
        await until(lambda: node.metrics.rollovers == {"age": count - 1, "manual": 1})


async def test_after_a_followers_death_a_waiting_producer_goes_first_and_then_a_recent_one(tmp_path, monkeypatch):
    monkeypatch.setattr(rollovers, "BUSY_S", 3600)
    async with replicated_topic(tmp_path) as nodes, AsyncExitStack() as others:
        await nodes.create(1, 2, 3, partitions=5)
        node, rolled = nodes[1], []
        node.led.moves.note_rack_reader()  # so the follower can't be dropped
        sending = await others.enter_async_context(await Wire.to(node))
        assert only_partition(await sending.ask(produce("t", batch_of(b"x"), partition=4), 9)).error_code == 0
        node.image.subscribe(lambda change: rolled.append(getattr(change.command, "partition", None)))
        for _ in range(CLOSES_AT_ONCE - 1):
            await others.enter_async_context(node.rollovers.slots.hold(0))
        async with node.rollovers.slots.hold(0):
            await nodes.kill(3)
            await until(lambda: len(node.rollovers._running) == 5)
            led = [node.led.get("t", index) for index in range(5)]
            assert all(each.is_open for each in led)
            answer = asyncio.create_task(sending.ask(produce("t", batch_of(b"x"), partition=3), 9))
            await until(lambda: not led[3].is_open)
        assert only_partition(await answer).error_code == 0
        await until(lambda: not node.rollovers._running)
        assert [each for each in rolled if each is not None] == [3, 4, 0, 1, 2]
