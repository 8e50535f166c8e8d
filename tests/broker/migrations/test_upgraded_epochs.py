"""Two releases read the commands of feature level 1 differently. The epochs that clients got from either stay valid."""

import json
from pathlib import Path

import pytest
from support.nodes.embedded import Wire, running_node
from support.releases.released_folders import expectation, unpack
from support.timing.clocks import MovedClock
from support.waiting import until
from support.wire.reading import only_partition

from walrusmq.broker.metadata.commands import FEATURE_LEVEL
from walrusmq.broker.migrations.old_folders import LATER_NAMES
from walrusmq.broker.node import Node
from walrusmq.protocol.messages.offset_for_leader_epoch import (
    OffsetForLeaderEpochRequest,
    OffsetForLeaderPartition,
    OffsetForLeaderTopic,
)

RECORD = "level-1/epochs"
SEGMENTS = 12
"""Enough for the epochs of the two releases to overlap."""


def epoch_of(node: Node) -> int:
    return node.image.topics_by_name["t"].partitions[0].open.leader_epoch


async def end_of(wire: Wire, epoch: int) -> int:
    asked = OffsetForLeaderPartition(partition=0, current_leader_epoch=-1, leader_epoch=epoch)
    request = OffsetForLeaderEpochRequest(replica_id=-1, topics=[OffsetForLeaderTopic(topic="t", partitions=[asked])])
    return only_partition(await wire.ask(request, 4)).end_offset


def unpack_level_1(folder: Path, *, has_zero_epochs: bool) -> list[int]:
    """The folder has one record in each epoch of a topic that was created after a deletion. Returns their epochs."""
    name = "first" if has_zero_epochs else "second"
    unpack(RECORD, name, folder)
    return expectation(RECORD)["epochs"][name]


def running(folder: Path, **given):
    return running_node(folder, clock=MovedClock(expectation(RECORD)["now_ms"]), **given)


@pytest.mark.parametrize("releases", ["first", "second", "first, then second"])
async def test_each_epoch_ends_where_it_did_before_the_upgrade(tmp_path: Path, releases: str) -> None:
    epochs = unpack_level_1(tmp_path, has_zero_epochs=releases != "second")
    if releases == "first":
        for name in LATER_NAMES:
            (tmp_path / name).unlink(missing_ok=True)
    for _ in range(2):
        async with running(tmp_path) as node, await Wire.to(node) as wire:
            assert node.image.feature_level == FEATURE_LEVEL
            assert [await end_of(wire, epoch) for epoch in epochs] == list(range(1, SEGMENTS + 1))
            assert epoch_of(node) > epochs[-1] if releases == "first, then second" else epoch_of(node) == epochs[-1]


async def test_a_node_that_joins_reads_the_log_like_the_others(tmp_path: Path) -> None:
    epochs = unpack_level_1(tmp_path / "1", has_zero_epochs=True)
    for name in LATER_NAMES:
        (tmp_path / "1" / name).unlink(missing_ok=True)
    async with (
        running(tmp_path / "1") as one,
        running(tmp_path / "2", join="{}:{}".format(*one.internal_address)) as two,
    ):
        await until(lambda: "t" in two.image.topics_by_name)
        assert epoch_of(two) == epochs[-1]
    assert json.loads((tmp_path / "2/node.json").read_text())["has_zero_epochs"]
