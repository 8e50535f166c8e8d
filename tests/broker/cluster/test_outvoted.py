"""A node whose cluster has gone back in time keeps the forgotten records, and says how to get them back."""

import asyncio
import shutil
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from click.testing import CliRunner
from support.nodes.embedded_clusters import again, put, three_nodes

from walrusmq.broker.metadata.commands import CreateTopic, NewPartition
from walrusmq.cli.produce.record_dumps import DumpReader
from walrusmq.cli.storage.dump import dump
from walrusmq.consensus.errors import Outvoted
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.segments.restarts.folder_use import FolderStamps

pytestmark = pytest.mark.slow


async def start_together(stack: AsyncExitStack, *stopped):
    return await asyncio.gather(*(stack.enter_async_context(again(node)) for node in stopped))


async def test_the_intact_node_exports_what_was_forgotten_and_complains_until_that_is_deleted(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as (intact, away, rolled_back):
        pass
    shutil.copytree(tmp_path / "3", tmp_path / "snapshot")
    async with AsyncExitStack() as stack:
        pair = await start_together(stack, intact, rolled_back)
        topic = CreateTopic(topic_id=bytes([1] * 16), name="t", partitions=[NewPartition(assigned=[1])])
        await pair[0].proposer.propose(topic)
        await put(pair, "t", b"forgotten", b"\xff")
    shutil.rmtree(tmp_path / "3")
    (tmp_path / "snapshot").rename(tmp_path / "3")
    FolderStamps(OsFiles(), str(tmp_path / "3")).renew()  # a disk's snapshot doesn't look like a copy
    async with AsyncExitStack() as stack:
        await start_together(stack, away, rolled_back)
        with pytest.raises(Outvoted):
            await start_together(stack, intact)
        (node,) = await start_together(stack, intact)
        kept = tmp_path / "1" / "topics" / "set-aside" / "outvoted"
        assert any(str(kept) in line for line in node.services.diagnostics.problems())
        assert node.services.diagnostics.count_set_aside() == 0, "doctor would advise emptying the folder"
        lines = CliRunner().invoke(dump, [str(kept), "--export"]).stdout_bytes.splitlines()
        assert [DumpReader(None).parse(line).value for line in lines] == [b"forgotten", b"\xff"]
        shutil.rmtree(kept)
        assert not node.monitoring.readiness.describe_outvoted()
        assert not node.store.names_set_aside()
