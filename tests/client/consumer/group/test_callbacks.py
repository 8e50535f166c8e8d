"""Which code counts as part of a rebalance listener."""

import asyncio

from walrusmq.client.consumer.group.membership import Listeners


async def test_a_task_belongs_to_the_listener_that_started_it_only_until_that_returns():
    listeners = Listeners(None, None, None, timeout_s=60)
    is_running = asyncio.Event()
    has_returned = asyncio.Event()
    seen = {}
    tasks = []

    async def look(name, when):
        await when.wait()
        seen[name] = listeners.is_calling

    async def listener(partitions):
        tasks.append(asyncio.create_task(look("its task, afterwards", has_returned)))
        is_running.set()
        await asyncio.gather(bystander, look("its task", is_running))

    bystander = asyncio.create_task(look("another task", is_running))
    await listeners.call(listener, frozenset())
    has_returned.set()
    await asyncio.gather(*tasks)

    assert seen == {"its task": True, "another task": False, "its task, afterwards": False}
