"""The setting ``feature.level.max``."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from support.nodes.embedded import running_node
from support.nodes.embedded_clusters import again, put, three_nodes
from support.processes.broker_process import free_address
from support.waiting import until

from walrusmq import Admin
from walrusmq.broker.cluster.errors import FeatureLevelTooLow, JoinRefused
from walrusmq.broker.metadata.commands import FEATURE_LEVEL
from walrusmq.protocol.errors import ErrorCode


async def test_one_node_holds_the_level_back_until_it_starts_without_the_setting(tmp_path: Path) -> None:
    address = free_address()
    async with running_node(tmp_path / "1", internal_listen=address, feature_level_max=2) as one:
        assert one.image.feature_level == 2
    async with (
        running_node(tmp_path / "1", internal_listen=address, feature_level_max=2),
        running_node(tmp_path / "2", join=address) as two,
    ):
        assert two.image.feature_level == 2
    async with running_node(tmp_path / "1", internal_listen=address, feature_level_max=99) as one:
        await until(lambda: one.image.feature_level == FEATURE_LEVEL)


async def test_a_value_below_the_clusters_level_is_refused(tmp_path: Path) -> None:
    address = free_address()
    async with running_node(tmp_path / "1", internal_listen=address):
        with pytest.raises(JoinRefused, match=r"without feature\.level\.max"):
            async with running_node(tmp_path / "2", join=address, feature_level_max=2):
                raise AssertionError("it serves")
    with pytest.raises(FeatureLevelTooLow, match=f"is 2, but the cluster is already at feature level {FEATURE_LEVEL}"):
        async with running_node(tmp_path / "1", feature_level_max=2):
            raise AssertionError("it serves")


@pytest.mark.slow
async def test_a_dead_node_can_be_given_up_in_the_middle_of_an_upgrade(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, feature_level_max=1) as (one, two, three), AsyncExitStack() as stack:
        async with Admin(one.bootstrap_servers) as admin:
            await admin.create_topic("t", partitions=3)
        kept = [each.open.leader for each in one.image.topics_by_name["t"].partitions].index(1)
        await put([one], "t", b"kept", partition=kept)
        await three.stop()
        await until(lambda: not one.image.is_live(3))
        assert "upgrade node 1, 2" in (await one.cluster.remove_node(3, loses_records=True)).message
        await asyncio.gather(one.stop(), two.stop())
        nodes = await asyncio.gather(*(stack.enter_async_context(again(each)) for each in (one, two)))
        await until(lambda: not nodes[0].image.is_live(3))
        assert "--lose-records" in (await nodes[0].cluster.remove_node(3)).message
        assert nodes[0].image.feature_level == 1
        while (outcome := await nodes[0].cluster.remove_node(3, loses_records=True)).code:
            assert outcome.code == ErrorCode.REASSIGNMENT_IN_PROGRESS, outcome
            await asyncio.sleep(0.1)
        assert (nodes[0].image.feature_level, set(nodes[0].image.nodes)) == (FEATURE_LEVEL, {1, 2})
        assert await put(nodes, "t", b"next", partition=kept) == 1
