"""Work is held to its rate."""

import asyncio

from support.waiting import until

from walrusmq.broker.pacing import throttle


async def test_tasks_share_the_rate():
    shared, clock = throttle.Throttle(lambda: 1000), asyncio.get_running_loop().time
    began_s = clock()
    await asyncio.gather(*(shared.spend(10) for _ in range(10)))
    assert clock() - began_s >= 0.1 - throttle.SLACK_S


async def test_a_new_rate_counts_for_work_that_waits(monkeypatch):
    monkeypatch.setattr(throttle, "MAX_SLEEP_S", 0.001)
    rate, asked = 0, []
    waiting = asyncio.create_task(throttle.Throttle(lambda: asked.append(rate) or rate).spend(10**9))
    await until(lambda: len(asked) > 10)
    assert not waiting.done()
    rate = 10**12
    await until(waiting.done)
