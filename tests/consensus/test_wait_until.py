"""Waiting for a condition on the metadata log."""

import asyncio

from support.consensus.log_group import LogGroup


async def test_a_wait_ends_with_its_condition_or_its_timeout_and_leaves_nothing_behind() -> None:
    group = LogGroup()
    log = await group.start(1)
    try:
        wanted = log.applied_index + 1
        assert not await log.wait_until(lambda: log.applied_index >= wanted, 0.01)
        met = asyncio.create_task(log.wait_until(lambda: log.applied_index >= wanted, None))
        never = asyncio.create_task(log.wait_until(lambda: False, None))
        await log.propose(b"a")
        assert await asyncio.wait_for(met, 10)
        assert never.cancel()
        await asyncio.wait([never])
        assert not log._conditions
    finally:
        await group.stop_all()
