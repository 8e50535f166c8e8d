"""The setting ``feature.level.max``."""

from pathlib import Path

import pytest
from support.nodes.embedded import running_node, settings
from support.processes.broker_process import free_address
from support.waiting import until

from walrusmq.broker.cluster.errors import FeatureLevelTooLow, JoinRefused
from walrusmq.broker.metadata.commands import FEATURE_LEVEL
from walrusmq.broker.settings import SettingError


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


def test_a_value_that_held_an_old_cluster_is_to_be_removed(tmp_path: Path) -> None:
    with pytest.raises(SettingError, match="remove a lower one"):
        settings(tmp_path, feature_level_max=6)


async def test_a_value_below_the_clusters_level_is_refused(tmp_path: Path) -> None:
    address = free_address()
    async with running_node(tmp_path / "1", internal_listen=address):
        with pytest.raises(JoinRefused, match=r"without feature\.level\.max"):
            async with running_node(tmp_path / "2", join=address, feature_level_max=10):
                raise AssertionError("it serves")
    with pytest.raises(FeatureLevelTooLow, match=f"is 10, but the cluster is already at feature level {FEATURE_LEVEL}"):
        async with running_node(tmp_path / "1", feature_level_max=10):
            raise AssertionError("it serves")
