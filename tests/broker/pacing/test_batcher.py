import asyncio

import pytest
from support.waiting import until

from walrusmq.broker.pacing.batcher import MAX_IN_FLIGHT, Batcher, NodeBatcher
from walrusmq.runtime.work.tasks import end_task


class Receiver:
    def __init__(self) -> None:
        self.batches: list[list[int]] = []
        self.may_answer = asyncio.Event()
        self.cancelled = 0

    async def send(self, items: list[int]) -> list[int]:
        self.batches.append(items)
        try:
            await self.may_answer.wait()
        except asyncio.CancelledError:
            self.cancelled += 1
            raise
        return [100 // item for item in items]


async def test_calls_share_batches_and_each_gets_its_own_outcome_or_its_batchs_error() -> None:
    receiver = Receiver()
    receiver.may_answer.set()
    batcher = Batcher(receiver.send, 2)
    first, second, *failed = await asyncio.gather(*map(batcher.call, (1, 2, 0, 4)), return_exceptions=True)
    assert (first, second, receiver.batches) == (100, 50, [[1, 2], [0, 4]])
    assert all(isinstance(each, ZeroDivisionError) for each in failed)


async def test_calls_gather_while_too_many_batches_are_under_way() -> None:
    receiver = Receiver()
    batcher, calls = Batcher(receiver.send, 100), []
    for item in range(1, 11):
        calls.append(asyncio.create_task(batcher.call(item)))
        for _ in range(3):
            await asyncio.sleep(0)
    receiver.may_answer.set()
    await asyncio.gather(*calls)
    assert list(map(len, receiver.batches)) == [1] * MAX_IN_FLIGHT + [10 - MAX_IN_FLIGHT]


async def test_a_batch_ends_only_when_its_last_caller_has_left() -> None:
    receiver = Receiver()
    batcher = Batcher(receiver.send, 100)
    calls = [asyncio.create_task(batcher.call(item)) for item in (1, 2)]
    await until(lambda: receiver.batches)
    for call in calls:
        assert not receiver.cancelled
        call.cancel()
        with pytest.raises(asyncio.CancelledError):
            await call
    await until(lambda: receiver.cancelled)


async def test_each_node_gets_its_own_batches_and_a_silent_one_holds_up_no_other() -> None:
    sent: list[tuple[int, list[str]]] = []

    async def send(node_id: int, items: list[str]) -> list[str]:
        sent.append((node_id, items))
        if node_id == 1:
            await asyncio.Event().wait()
        return [item.upper() for item in items]

    batcher = NodeBatcher(send, max_items=10, max_in_flight=1)
    silent = asyncio.create_task(batcher.call(1, "a"))
    assert await asyncio.gather(batcher.call(2, "b"), batcher.call(2, "c")) == ["B", "C"]
    assert sent == [(1, ["a"]), (2, ["b", "c"])]
    await end_task(silent)
