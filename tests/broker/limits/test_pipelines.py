"""Deeply pipelined requests: other clients get their turn, and memory stays bounded."""

import asyncio
from collections import Counter
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node
from support.waiting import until
from support.wire.reading import read_all

from walrusmq.broker.server.dispatcher import Dispatcher
from walrusmq.protocol.messages.produce import ProduceRequest
from walrusmq.runtime.timing.clocks import SystemClock
from walrusmq.runtime.timing.time_slicer import SLICE_S
from walrusmq.segments.rollover_reason import RolloverReason

REQUESTS = 300


class SlowedClock(SystemClock):
    """Advances a millisecond on each read, so every request seems to take at least that long."""

    slowed_s = 0.0

    def monotonic(self) -> float:
        self.slowed_s += 0.001
        return super().monotonic() + self.slowed_s


@pytest.mark.parametrize(("acks", "clients"), [(None, 1), (0, 1), (1, 1), (1, 20)])
async def test_pipelined_requests_are_handled_in_short_slices(
    acks: int | None, clients: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    iteration = 0
    handled: Counter[int] = Counter()
    handle = Dispatcher.handle

    def counted(self: Dispatcher, *of_request: Any) -> None:
        handled[iteration] += 1
        handle(self, *of_request)

    loop = asyncio.get_running_loop()

    def tick() -> None:
        nonlocal iteration
        iteration += 1
        loop.call_soon(tick)

    async with AsyncExitStack() as stack:
        node = await stack.enter_async_context(running_node(tmp_path, clock=SlowedClock(), fsync="never"))
        wires = [await stack.enter_async_context(await Wire.to(node)) for _ in range(clients)]
        await create_topic(wires[0], "t")
        monkeypatch.setattr(Dispatcher, "handle", counted)
        tick()
        request: Any = fetch("t", 0) if acks is None else produce("t", batch_of(b"x"), acks=acks)
        for wire in wires:
            wire.writer.write(wire.frame(request, 12) * (REQUESTS // clients))
        for wire in wires if acks != 0 else ():
            for _ in range(REQUESTS // clients):
                await wire.receive(request, 12)
        await until(lambda: sum(handled.values()) == REQUESTS)
    assert max(handled.values()) <= SLICE_S / 0.001 + 2


async def test_an_acks_0_producer_gets_backpressure_during_a_rollover(tmp_path: Path) -> None:
    async with running_node(tmp_path, max_unanswered_requests=20) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        partition = node.led.find("t", 0, -1)
        partition.stop()
        frames = [wire.frame(produce("t", batch_of(b"%d" % n), acks=0), 9) for n in range(REQUESTS)]
        wire.writer.write(b"".join(frames))
        appends = node.store.appends
        await until(lambda: appends.waiting_batches == 20 and bool(node.listener.memory.kept_bytes))
        wire.send(produce("t", batch_of(b"last")), 9)
        node.rollovers.begin(partition, RolloverReason.ENTRIES)
        answer = await wire.receive(ProduceRequest(), 9)
        assert answer.responses[0].partition_responses[0].base_offset == REQUESTS
        assert appends.waiting_batches == appends.waiting_bytes == node.listener.memory.kept_bytes == 0
        assert await read_all(wire, "t") == [*((n, b"%d" % n) for n in range(REQUESTS)), (REQUESTS, b"last")]
