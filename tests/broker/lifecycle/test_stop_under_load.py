"""A graceful stop under load loses no acknowledged record and truncates no response."""

import asyncio
import logging
from pathlib import Path

import pytest
from support.nodes.chains import check_chain
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node, settings
from support.waiting import PATIENCE_S, until
from support.wire.reading import found_in, only_partition, read_all

from walrusmq.broker.node import Node
from walrusmq.broker.stopping import sequence
from walrusmq.protocol.error_codes import ErrorCode

STOPS = 5
PRODUCERS = 16
CONSUMERS = 4
WINDOW = 8
ENTRIES_BEFORE_STOP = 500


class _Load:
    """The records that were acknowledged to producers or seen by consumers."""

    def __init__(self) -> None:
        self.acknowledged: dict[int, bytes] = {}
        self.seen: dict[int, bytes | None] = {}
        self.count = 0
        self.cut_answers = 0

    async def write(self, node: Node) -> None:
        async with await Wire.to(node) as wire:
            try:
                while True:
                    await self._write_some(wire)
            except ConnectionError:
                return
            except asyncio.IncompleteReadError as end:
                self.cut_answers += bool(end.partial)

    async def _write_some(self, wire: Wire) -> None:
        values = []
        for _ in range(WINDOW):
            self.count += 1
            values.append(b"%d" % self.count)
            wire.send(produce("t", batch_of(values[-1])), 9)
        for value in values:
            part = only_partition(await wire.receive(produce("t", None), 9))
            if part.error_code == 0:
                assert part.base_offset not in self.acknowledged
                self.acknowledged[part.base_offset] = value
            else:
                assert part.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER, "the only error allowed during a stop"

    async def read(self, node: Node) -> None:
        async with await Wire.to(node) as wire:
            try:
                while True:
                    request = fetch("t", len(self.seen), max_wait_ms=1000)
                    self.seen |= dict(found_in(only_partition(await wire.ask(request, 12))))
            except ConnectionError:
                return
            except asyncio.IncompleteReadError as end:
                self.cut_answers += bool(end.partial)


@pytest.mark.slow
async def test_stops_under_load_lose_nothing(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sequence, "STOP_GRACE_S", PATIENCE_S)
    monkeypatch.setattr(sequence, "ROLLOVERS_GRACE_S", PATIENCE_S)
    load = _Load()
    for _ in range(STOPS):
        node = Node(settings(tmp_path, monitor_check_ms=2))
        await node.start()
        if "t" not in node.image.topics_by_name:
            async with await Wire.to(node) as wire:
                await create_topic(wire, "t", walrus_segment_entries="20")
        clients = [asyncio.create_task(load.write(node)) for _ in range(PRODUCERS)]
        clients += [asyncio.create_task(load.read(node)) for _ in range(CONSUMERS)]
        await until(lambda: node.metrics.entries_appended > ENTRIES_BEFORE_STOP)  # noqa: B023
        await node.stop()
        assert not node.is_stuck
        await asyncio.gather(*clients)
        assert all(partition.is_gone for partition in node.led)
    assert load.cut_answers == 0
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        found = await read_all(wire, "t")
        check_chain(node, "t", found)
        assert load.acknowledged.items() <= dict(found).items()
        assert load.seen.items() <= dict(found).items()
        assert len({value for _, value in found}) == len(found)
    ours = [record for record in caplog.records if record.name.startswith("walrusmq")]
    assert [record.getMessage() for record in ours if record.levelno >= logging.WARNING] == []
