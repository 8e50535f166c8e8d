"""The setting ``feature.level.max``."""

from __future__ import annotations

from pathlib import Path

import pytest
from support.nodes.embedded import running_node
from support.processes.broker_process import free_address
from support.waiting import until

from walrusmq.broker.cluster.errors import FeatureLevelTooLow, JoinRefused
from walrusmq.broker.metadata.commands import FEATURE_LEVEL


async def test_one_node_holds_the_level_back_until_it_starts_without_the_setting(tmp_path: Path) -> None:
    address = free_address()
    async with running_node(tmp_path / "1", internal_listen=address, feature_level_max=10) as one:
        assert one.image.feature_level == 10
    async with (
        running_node(tmp_path / "1", internal_listen=address, feature_level_max=10),
        running_node(tmp_path / "2", join=address) as two,
    ):
        assert two.image.feature_level == 10
    async with running_node(tmp_path / "1", internal_listen=address, feature_level_max=99) as one:
        await until(lambda: one.image.feature_level == FEATURE_LEVEL)


async def test_a_value_below_the_clusters_level_is_refused(tmp_path: Path) -> None:
    address = free_address()
    async with running_node(tmp_path / "1", internal_listen=address):
        with pytest.raises(JoinRefused, match=r"without feature\.level\.max"):
            async with running_node(tmp_path / "2", join=address, feature_level_max=10):
                raise AssertionError("it serves")
    with pytest.raises(FeatureLevelTooLow, match=f"is 10, but the cluster is already at feature level {FEATURE_LEVEL}"):
        async with running_node(tmp_path / "1", feature_level_max=10):
            raise AssertionError("it serves")
