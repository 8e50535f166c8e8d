"""``walrusmq node drain`` while the other nodes refuse to take over."""

import asyncio
import logging
from pathlib import Path

import pytest
from support.nodes.embedded import Wire, create_topic
from support.nodes.embedded_clusters import leading, three_nodes
from support.waiting import until

from walrusmq import Admin
from walrusmq.cli.nodes import drain
from walrusmq.cli.parsing.commands import Failed
from walrusmq.runtime.disk import disk_space


async def test_a_drain_retries_until_its_timeout(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, "walrusmq")
    monkeypatch.setattr(drain, "RETRY_S", 0.01)
    monkeypatch.setattr(disk_space, "FULL_BYTES", 1 << 62)
    async with three_nodes(tmp_path) as nodes, Admin(nodes[0].bootstrap_servers) as admin:
        async with await Wire.to(nodes[0]) as wire:
            await create_topic(wire, "t")
        await until(lambda: all("t" in node.image.topics_by_name for node in nodes))
        node = leading(nodes, "t")
        with pytest.raises(Failed, match="didn't drain in time"):
            await drain.drain(node.node_id, admin, is_cancelled=False, timeout_s=0, as_json=False)
        draining = asyncio.create_task(
            drain.drain(node.node_id, admin, is_cancelled=False, timeout_s=60, as_json=False)
        )
        await until(lambda: caplog.text.count("won't lead the next segment") >= 4)  # both others, twice
        monkeypatch.undo()
        await draining
        await until(lambda: node.led.get("t", 0) is None)
