"""The leader's file of an open segment loses bytes while the node runs."""

import asyncio
import os
from contextlib import suppress
from pathlib import Path

import pytest
from support.nodes.embedded import Wire, fetch
from support.nodes.embedded_clusters import roll
from support.nodes.replicated_topic import replicated_topic
from support.waiting import PATIENCE_S, until
from support.wire.reading import found_in, only_partition


@pytest.mark.medium
@pytest.mark.parametrize("value_bytes", [1000, 100_000])
@pytest.mark.parametrize(("assigned", "offsets"), [((2, 3, 1), [0, 1, 2]), ((2,), [0])])
async def test_a_consumer_gets_what_is_left_of_a_log_that_was_cut_short(
    tmp_path: Path, assigned: tuple[int, ...], offsets: list[int], value_bytes: int
) -> None:
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(*assigned)
        for _ in range(3):
            await nodes.put(b"x" * value_bytes)
        os.truncate(nodes.log_path(2), value_bytes * 3 // 2)
        found = []
        async with asyncio.timeout(PATIENCE_S):
            while not found:
                async with await Wire.to(nodes.leader) as wire:
                    with suppress(asyncio.IncompleteReadError, ConnectionError):
                        found = found_in(only_partition(await wire.ask(fetch("t", 0, max_wait_ms=100), 12)))
        assert [offset for offset, _ in found] == offsets


async def test_a_leader_gets_a_deleted_log_back_once_it_is_sealed(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(2, 3, 1)
        await nodes.put(b"kept")
        path = nodes.log_path(2)
        data = path.read_bytes()
        path.unlink()
        await roll(list(nodes.values()), "t", 2)
        await until(lambda: path.exists() and path.read_bytes() == data)
