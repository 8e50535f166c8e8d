"""With ``join.or.found``, a node founds a cluster only if the nodes in its ``join`` have none."""

import asyncio
import shutil
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from support.nodes.embedded import running_node
from support.processes.broker_process import free_address
from support.waiting import until

from walrusmq.broker.cluster import membership
from walrusmq.broker.node import Node


@pytest.mark.slow
async def test_the_first_node_founds_once_and_waits_for_the_others_after_it_has_lost_its_folder(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(membership, "WARN_AFTER_S", 0)
    addresses = [free_address() for _ in range(3)]

    async def run_all() -> list[tuple[int, str]]:
        """Start the nodes in turn, each after the earlier ones have tried in vain to join. Returns their ids."""
        async with AsyncExitStack() as stack:
            starts: list[asyncio.Task[Node]] = []
            for at, address in enumerate(addresses):
                join = ",".join(other for other in addresses if other != address)
                folder = tmp_path / str(at)
                is_new = not folder.exists()
                caplog.clear()
                node = running_node(folder, internal_listen=address, join=join, join_or_found=at == 0)
                starts.append(asyncio.create_task(stack.enter_async_context(node)))
                if is_new and at < 2:
                    await until(lambda: "can't join the cluster yet" in caplog.text)
                    assert not starts[0].done()
            return [(node.node_id, node.cluster_id) for node in await asyncio.gather(*starts)]

    first = await run_all()
    (cluster_id,) = {cluster_id for _, cluster_id in first}
    assert first[0] == (1, cluster_id)
    assert await run_all() == first
    shutil.rmtree(tmp_path / "0")
    assert await run_all() == [(4, cluster_id), *first[1:]]
