"""A leader that has proposed its successor may be the last to learn that the cluster has agreed."""

import asyncio
from pathlib import Path
from typing import Any

import pytest
from support.nodes.embedded import Wire, fetch
from support.nodes.embedded_clusters import leading, put, three_nodes
from support.waiting import until
from support.wire.reading import listed

from walrusmq.broker.handlers.list_offsets import EARLIEST, LATEST, MAX_TIMESTAMP
from walrusmq.broker.metadata.commands import RolloverSegment
from walrusmq.broker.metadata.proposer import Proposer
from walrusmq.broker.partitions import rollovers
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.create_topics import CreatableTopic, CreateTopicsRequest
from walrusmq.segments.rollover_reason import RolloverReason


async def fetch_error(wire: Wire, offset: int) -> int:
    code: int = (await wire.ask(fetch("t", offset), 11)).responses[0].partitions[0].error_code
    return code


@pytest.mark.slow
@pytest.mark.parametrize(("copies", "moves"), [(1, True), (3, True), (1, False)])
async def test_a_leader_names_no_end_once_it_has_proposed_another_leader(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, copies: int, moves: bool
) -> None:
    is_proposed, is_applied = asyncio.Event(), asyncio.Event()
    propose = Proposer.propose_batched

    async def slowly(proposer: Proposer, command: Any) -> Any:
        if isinstance(command, RolloverSegment):
            is_proposed.set()
            await is_applied.wait()
        return await propose(proposer, command)

    monkeypatch.setattr(rollovers, "OFFER_TIMEOUT_MS", 10_000)
    async with three_nodes(tmp_path) as nodes, await Wire.to(nodes[0]) as admin:
        topic = CreatableTopic(name="t", num_partitions=1, replication_factor=copies)
        await admin.ask(CreateTopicsRequest(topics=[topic], timeout_ms=10_000), 7)
        await until(lambda: all("t" in node.image.topics_by_name for node in nodes))
        await put(nodes, "t", b"a", b"b")
        leader = leading(nodes, "t")
        following = next(node for node in nodes if node is not leader) if moves else leader
        monkeypatch.setattr(Proposer, "propose_batched", slowly)
        rollover = leader.rollovers.begin(leader.led.find("t", 0, -1), RolloverReason.MANUAL, following.node_id)
        await until(is_proposed.is_set)
        async with await Wire.to(leader) as wire:
            ends = [await listed(wire, timestamp) for timestamp in (LATEST, MAX_TIMESTAMP, EARLIEST)]
            codes = [await fetch_error(wire, offset) for offset in (0, 3)]
        is_applied.set()
        await rollover

        elsewhere = ErrorCode.NOT_LEADER_OR_FOLLOWER
        assert ends == ([(elsewhere, -1), (elsewhere, -1), (0, 0)] if moves else [(0, 2), (0, 0), (0, 0)])
        assert codes == [0, elsewhere if moves else ErrorCode.OFFSET_OUT_OF_RANGE]
        await until(lambda: following.led.get("t", 0) is not None)
        async with await Wire.to(following) as wire:
            assert await listed(wire, LATEST) == (0, 2)
