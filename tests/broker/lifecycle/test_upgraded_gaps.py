"""Releases before 0.5.0 left gaps in the offsets of open logs, without the mark that tells such a gap from damage."""

import asyncio
import json
from pathlib import Path

import pytest
from support.nodes.embedded import running_node
from support.nodes.embedded_clusters import put
from support.nodes.sealed_replicas import content, create

from walrusmq.segments.log.checkpoint import CLEAN_SHUTDOWN_FILE


@pytest.mark.parametrize("is_old", [True, False], ids=["an earlier release", "this release"])
@pytest.mark.parametrize("batches", [2, 3])
async def test_a_gap_before_the_last_batch_is_kept_only_if_an_earlier_release_left_it(
    tmp_path: Path, batches: int, is_old: bool
) -> None:
    async with running_node(tmp_path) as node:
        await create([node])
        for _ in range(batches):
            await put([node], "t", b"value")
        log = Path(node.led.get("t", 0).log.file.path)
    whole = content(log)
    size = len(whole) // batches
    with_gap = whole[: -2 * size] + whole[-size:]
    await asyncio.to_thread(log.write_bytes, with_gap)
    if is_old:
        identity = json.loads((tmp_path / "node.json").read_text())
        old = {key: identity[key] for key in ("format_version", "node_id", "cluster_id")}
        (tmp_path / "node.json").write_text(json.dumps(old))
    for _ in range(2):
        (tmp_path / CLEAN_SHUTDOWN_FILE).unlink()
        async with running_node(tmp_path) as node:
            assert len(node.store.names_set_aside()) == (0 if is_old else 1)
        assert (content(log) == with_gap) == is_old
