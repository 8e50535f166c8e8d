"""Waiting for other nodes to apply an entry: waiters share one request per node, and every wait has a limit."""

import asyncio
import logging

import pytest
from support.waiting import PATIENCE_S

from walrusmq.broker.cluster import applied_everywhere
from walrusmq.broker.cluster.applied_everywhere import AppliedElsewhere, AppliedHere
from walrusmq.consensus.transport.errors import ConnectionLost, PeerUnreachable
from walrusmq.protocol.messages.internal.await_applied import AwaitAppliedRequest, AwaitAppliedResponse
from walrusmq.runtime.work.tasks import Tasks


@pytest.fixture(autouse=True)
def _no_wait_ends_by_itself(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(applied_everywhere, "TIMEOUT_MS", 60_000)


class Others:
    """Nodes that answer when a test lets them."""

    def __init__(self) -> None:
        self.asked: list[tuple[int, int]] = []
        self.answers: list[asyncio.Future[AwaitAppliedResponse]] = []
        self.elsewhere = AppliedElsewhere(self.ask, Tasks(logging.getLogger("test")))

    async def ask(self, node_id: int, request: AwaitAppliedRequest, timeout_ms: float) -> AwaitAppliedResponse:
        self.asked.append((node_id, request.index))
        answer: asyncio.Future[AwaitAppliedResponse] = asyncio.get_running_loop().create_future()
        self.answers.append(answer)
        return await answer

    def waiting(self, index: int, *nodes: int) -> asyncio.Task[None]:
        return asyncio.create_task(self.elsewhere.wait_for_entry(index, list(nodes)))

    def is_at(self, applied_index: int) -> None:
        self.answers.pop(0).set_result(AwaitAppliedResponse(applied_index=applied_index))


async def a_few_iterations() -> None:
    for _ in range(5):
        await asyncio.sleep(0)


async def test_an_entry_is_awaited_on_every_node() -> None:
    others = Others()
    wait = others.waiting(7, 2, 3)
    await a_few_iterations()
    assert others.asked == [(2, 7), (3, 7)]
    others.is_at(7)
    await a_few_iterations()
    assert not wait.done()
    others.is_at(9)
    await asyncio.wait_for(wait, PATIENCE_S)
    await asyncio.wait_for(others.waiting(9, 3), PATIENCE_S)
    assert len(others.asked) == 2, "a known index needs no request"


async def test_waiters_share_one_request_per_node() -> None:
    others = Others()
    first = others.waiting(1, 2)
    await a_few_iterations()
    later = [others.waiting(index, 2) for index in range(2, 100)]
    await a_few_iterations()
    assert others.asked == [(2, 1)]
    others.is_at(1)
    await a_few_iterations()
    assert first.done()
    assert others.asked == [(2, 1), (2, 99)]
    others.is_at(99)
    await asyncio.wait_for(asyncio.gather(*later), PATIENCE_S)


@pytest.mark.parametrize("error", [PeerUnreachable("gone"), ConnectionLost("gone")])
async def test_an_unreachable_node_is_skipped_and_asked_again_next_time(error: Exception) -> None:
    others = Others()
    known = others.waiting(1, 2)
    await a_few_iterations()
    others.is_at(1)
    await asyncio.wait_for(known, PATIENCE_S)
    waits = [others.waiting(5, 2), others.waiting(6, 2)]
    await a_few_iterations()
    others.answers.pop().set_exception(error)
    await asyncio.wait_for(asyncio.gather(*waits), PATIENCE_S)
    others.waiting(1, 2)
    await a_few_iterations()
    assert others.asked[-1] == (2, 1), "it may have restarted"


async def test_the_wait_for_a_lagging_or_silent_node_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(applied_everywhere, "TIMEOUT_MS", 50)

    others = Others()
    lagging, silent = others.waiting(5, 2), others.waiting(5, 3)
    await a_few_iterations()
    others.is_at(4)
    await a_few_iterations()
    assert lagging.done()
    assert not silent.done()
    await asyncio.wait_for(silent, PATIENCE_S)
    again = others.waiting(6, 3)
    await a_few_iterations()
    assert others.asked == [(2, 5), (3, 5)], "one request at a time"
    await asyncio.wait_for(again, PATIENCE_S)


async def test_others_are_answered_once_the_entry_is_applied() -> None:
    here = AppliedHere()
    here.on_change(3)
    assert (await here.answer(AwaitAppliedRequest(index=3, timeout_ms=500))).applied_index == 3
    waits = [asyncio.create_task(here.answer(AwaitAppliedRequest(index=index, timeout_ms=60_000))) for index in (6, 4)]
    await a_few_iterations()
    here.on_change(5)
    assert (await asyncio.wait_for(waits[1], PATIENCE_S)).applied_index == 5
    assert not waits[0].done()
    here.on_change(6)
    assert (await asyncio.wait_for(waits[0], PATIENCE_S)).applied_index == 6


@pytest.mark.parametrize("timeout_ms", [20, 0, -1])
async def test_other_nodes_get_a_response_when_their_timeout_expires(timeout_ms: int) -> None:
    here = AppliedHere()
    answer = await asyncio.wait_for(here.answer(AwaitAppliedRequest(index=1, timeout_ms=timeout_ms)), PATIENCE_S)
    assert answer.applied_index == 0
    here.on_change(1)


async def test_the_number_of_waiting_requests_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(applied_everywhere, "MAX_WAITING", 2)

    here = AppliedHere()
    request = AwaitAppliedRequest(index=1, timeout_ms=60_000)
    waits = [asyncio.create_task(here.answer(request)) for _ in range(3)]
    await a_few_iterations()
    assert [wait.done() for wait in waits] == [False, False, True]
    here.on_change(1)
    await asyncio.gather(*waits)
