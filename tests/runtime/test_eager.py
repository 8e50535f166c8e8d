"""An eager coroutine needs a task only if it waits, and then behaves like any other."""

import asyncio

import pytest
from support.waiting import until

from walrusmq.runtime.eager import eager, enter_task


async def outside_tasks(function):
    """Call a function as the event loop calls a protocol."""
    results = []
    asyncio.get_running_loop().call_soon(lambda: results.append(function()))
    await until(lambda: results)
    return results[0]


@eager
async def answer():
    return 42


async def test_a_coroutine_that_does_not_wait_returns_its_result_at_once():
    assert await outside_tasks(answer) == 42


async def test_inside_a_task_nothing_starts_early():
    assert await answer() == 42


@pytest.mark.parametrize("is_early", [True, False])
async def test_the_rest_gets_results_and_errors_whenever_they_come(is_early):
    first, second = asyncio.Future(), asyncio.Future()

    @eager
    async def work():
        with pytest.raises(KeyError):
            await first
        return await second

    task = asyncio.create_task(await outside_tasks(work))
    if not is_early:
        await asyncio.sleep(0)
    first.set_exception(KeyError())
    second.set_result(7)
    assert await task == 7


async def test_a_timeout_works_once_the_coroutine_has_entered_its_task():
    @eager
    async def work():
        await enter_task()
        async with asyncio.timeout(0):
            await asyncio.Future()

    task = asyncio.create_task(await outside_tasks(work))
    with pytest.raises(TimeoutError):
        await task
