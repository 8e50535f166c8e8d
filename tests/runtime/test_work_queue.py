"""Items are worked through a few at a time."""

from __future__ import annotations

import asyncio
import logging

from support.waiting import until

from walrusmq.runtime.work_queue import WorkQueue

logger = logging.getLogger("walrusmq.test")


async def test_the_lowest_rank_goes_first_and_a_failure_stops_nothing(caplog):
    done = []

    async def work(item):
        done.append(item)
        assert item != "urgent"

    queue = WorkQueue(work, 1, logger, "the work")
    for item, rank in (("first", 1), ("second", 1), ("first", 2), ("urgent", 1), ("urgent", 0)):
        queue.add(item, rank)
    await until(lambda: not queue)
    assert done == ["urgent", "first", "second"]
    assert "the work failed" in caplog.text


async def test_an_item_that_is_added_while_in_work_gets_one_more_turn_afterwards():
    begun, may_end = [], asyncio.Event()

    async def work(item):
        begun.append(item)
        await may_end.wait()

    queue = WorkQueue(work, 2, logger, "the work")
    queue.add("a")
    await until(lambda: begun)
    for item in "aabc":
        queue.add(item)
    await until(lambda: len(begun) > 1)
    assert begun == ["a", "b"]
    may_end.set()
    await until(lambda: not queue)
    assert sorted(begun) == ["a", "a", "b", "c"]
