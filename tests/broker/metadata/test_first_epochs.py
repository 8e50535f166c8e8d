"""Only a topic whose name has been in use begins above epoch 0."""

from pathlib import Path

import pytest
from support.metadata.image_commands import Applied, create, register, roll, topic_id
from support.nodes.embedded import Wire, create_topic, running_node

from walrusmq.broker.metadata import first_epochs
from walrusmq.broker.metadata.commands import DeleteTopic, SetFeatureLevel
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.segments.rollover_reason import RolloverReason


async def test_only_a_name_that_was_in_use_begins_above_epoch_0(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        deleted = await create_topic(wire, "again")
        await node.rollovers.begin(node.led.get("again", 0), RolloverReason.RECOVERY)
        await node.proposer.propose(DeleteTopic(topic_id=deleted))
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        for name, epoch in (("again", 2), ("other", 0)):
            await create_topic(wire, name)
            assert node.image.topics_by_name[name].partitions[0].open.leader_epoch == epoch


def test_a_forgotten_name_still_begins_above_its_epochs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(first_epochs, "MAX_DELETED_NAMES", 2)
    applied = Applied(register(1), register(2), SetFeatureLevel(level=2), create(1), create(2), create(3))
    seen = applied.apply(roll(applied.image, next_leader=2, next_members=[2])).open.leader_epoch
    for number in (1, 2, 3):
        applied.apply(DeleteTopic(topic_id=topic_id(number)))
    known = ClusterImage.restore(applied.image.snapshot()).first_epochs
    assert list(known.by_name) == ["topic-2", "topic-3"]
    assert known.of("topic-1") > seen


def test_a_snapshot_without_the_deleted_names_keeps_new_topics_above_their_epochs() -> None:
    applied = Applied(register(1), register(2), create(1))
    seen = applied.apply(roll(applied.image, next_leader=2, next_members=[2])).open.leader_epoch
    applied.apply(DeleteTopic(topic_id=topic_id(1)))
    assert ClusterImage.restore(applied.image.snapshot()).first_epochs.of("topic-1") > seen
