"""A semaphore with ranks."""

import asyncio

from walrusmq.broker.pacing.ranked_slots import RankedSlots


async def test_the_lowest_rank_goes_first_and_cancelled_waiters_lose_no_slot():
    slots, order = RankedSlots(1), []

    async def work(name, rank):
        async with slots.hold(rank):
            order.append(name)

    async with slots.hold(9):
        ranks = {"late": 2, "gone": 0, "chosen and gone": 0, "first": 1, "second": 1}
        tasks = {name: asyncio.create_task(work(name, rank)) for name, rank in ranks.items()}
        await asyncio.sleep(0)
        tasks["gone"].cancel()
    tasks["chosen and gone"].cancel()
    await asyncio.wait(tasks.values())
    await work("afterwards", 0)
    assert order == ["first", "second", "late", "afterwards"]


async def test_a_promoted_task_overtakes_and_gets_only_one_slot():
    slots, order = RankedSlots(1), []

    async def work(name):
        async with slots.hold(5, name):
            order.append(name)

    async with slots.hold(0):
        tasks = [asyncio.create_task(work(name)) for name in "abc"]
        await asyncio.sleep(0)
        slots.promote("c", 1)
        slots.promote("unknown", 1)
    await asyncio.wait(tasks)
    assert order == ["c", "a", "b"]
    assert slots._free == 1
