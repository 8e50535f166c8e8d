"""Which nodes write a segment, and what the image demands of a rollover that has several."""

from typing import Any

import pytest
from support.metadata.image_commands import Applied, create, register, roll, topic_id

from walrusmq.broker.metadata.command_encoding import UnreadableCommand, encode_command
from walrusmq.broker.metadata.commands import (
    AUTO_REPLICAS,
    CommandBatch,
    EndSession,
    Loss,
    MarkLeaving,
    NamedValue,
    ResourceType,
    RolloverSegment,
    SetConfigs,
    SetFeatureLevel,
)
from walrusmq.broker.metadata.features import Feature
from walrusmq.broker.metadata.image import ClusterImage, StaleIncarnation, StaleRollover
from walrusmq.broker.metadata.members import confirmations, min_insync
from walrusmq.broker.placement.members import wanted_members
from walrusmq.protocol.errors import InvalidRequest
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.rollover_reason import RolloverReason


def cluster(*racks: str | None) -> Applied:
    nodes = [register(node_id, rack=rack) for node_id, rack in enumerate(racks, 1)]
    return Applied(*nodes, SetFeatureLevel(level=Feature.REPLICATION.level))


def shared(*, is_synced: bool = True) -> Applied:
    applied, command = cluster(None, None, None), create(assigned=(1, 2, 3))
    command.copies, command.is_synced = AUTO_REPLICAS, is_synced
    applied.apply(command)
    return applied


def seal(image: ClusterImage, *nodes: int, **values: Any) -> RolloverSegment:
    confirmed = [confirmations(image)[node_id] for node_id in nodes]
    members = {"members": list(nodes), "next_leader": nodes[0], "next_members": list(nodes)}
    return roll(image, **{**members, "confirmed_by": confirmed, "next_assigned": [], **values})


def end(applied: Applied, node_id: int) -> None:
    applied.apply(EndSession(node_id=node_id, incarnation=applied.image.nodes[node_id].incarnation))


def test_members_follow_the_leader_in_the_ring_with_racks_apart() -> None:
    assert wanted_members(cluster(*[None] * 5).image, 4, 3) == [4, 5, 1]
    assert wanted_members(cluster(*"aabbcc").image, 1, 3) == [1, 3, 5]
    assert wanted_members(cluster(*"aaab").image, 1, 3) == [1, 4, 2]


def test_dead_and_leaving_nodes_are_never_members_and_a_draining_one_only_if_none_can_replace_it() -> None:
    applied = cluster(*[None] * 5)
    end(applied, 2)
    applied.apply(MarkLeaving(node_id=3, is_leaving=True))
    draining = [NamedValue(name="node.draining", value="true")]
    applied.apply(SetConfigs(resource_type=ResourceType.BROKER, name="4", configs=draining))
    assert wanted_members(applied.image, 1, 2, preferred=(2, 3, 4)) == [1, 5]
    assert wanted_members(applied.image, 1, 5) == [1, 5, 4]


@pytest.mark.parametrize(
    ("nodes", "copies", "given", "needed"),
    [(1, 0, None, 1), (2, 0, None, 1), (3, 0, None, 2), (5, 2, None, 1), (3, 0, 1, 1), (1, 3, 2, 1), (5, 0, 9, 3)],
)
def test_min_insync_replicas_follows_the_replicas_that_there_are_nodes_for(
    nodes: int, copies: int, given: int | None, needed: int
) -> None:
    applied, command = cluster(*[None] * nodes), create()
    command.copies = copies
    partition = applied.apply(command).partitions[0]
    assert min_insync(applied.image, partition, LogConfig(min_insync_replicas=given)) == needed


@pytest.mark.parametrize("restarts", [False, True])
def test_only_a_failover_seals_a_fenced_segment_and_only_the_leader_an_unfenced_one(restarts: bool) -> None:
    applied = shared()
    with pytest.raises(StaleRollover):
        applied.apply(seal(applied.image, 2, 3, reason=RolloverReason.LEADER_LOST))
    applied.apply(register(1)) if restarts else end(applied, 1)
    with pytest.raises(StaleRollover):
        applied.apply(seal(applied.image, 2, 3))
    rolled = applied.apply(seal(applied.image, 2, 3, reason=RolloverReason.LEADER_LOST))
    assert (rolled.sealed.holders, rolled.open.members, rolled.open.leader_epoch) == ((2, 3), (2, 3), 1)
    assert applied.image.partition(topic_id(1), 0).assigned == (1, 2, 3)


def test_a_seal_is_refused_unless_each_named_node_has_confirmed_it_in_its_present_incarnation() -> None:
    applied = shared()
    with pytest.raises(InvalidRequest):
        applied.apply(seal(applied.image, 1, 2, members=[1, 2, 3]))
    stale = seal(applied.image, 1, 2, 3)
    applied.apply(register(3))
    with pytest.raises(StaleIncarnation):
        applied.apply(stale)


@pytest.mark.parametrize(
    ("is_synced", "loss", "is_witness"),
    [(True, Loss.UNSYNCED, True), (True, Loss.ANY, False), (False, Loss.NONE, True), (False, Loss.UNSYNCED, False)],
)
def test_a_loss_ends_a_witness_for_good(is_synced: bool, loss: Loss, is_witness: bool) -> None:
    applied = shared(is_synced=is_synced)
    applied.apply(register(2, loss=loss))
    applied.apply(register(2))
    image = ClusterImage.restore(applied.image.snapshot())
    assert (2 in image.trusted_members(image.partition(topic_id(1), 0))) == is_witness


def test_each_command_of_a_batch_is_applied_or_refused_by_itself() -> None:
    applied, seen = shared(), []
    applied.image.subscribe(lambda change: seen.append(type(change.command)))
    commands = [seal(applied.image, 1, 2), seal(applied.image, 1, 3), register(4)]
    outcomes = applied.apply(
        CommandBatch(commands=[encode_command(each, Feature.REPLICATION.level) for each in commands])
    )
    assert [type(each) for each in outcomes[1:]] == [StaleRollover, UnreadableCommand]
    assert (outcomes[0].open.members, seen) == ((1, 2), [RolloverSegment])


def test_the_new_level_gives_replicas_to_the_offsets_topic_and_to_no_other() -> None:
    offsets = create(2)
    offsets.name = "__consumer_offsets"
    image = Applied(register(1), create(1), offsets, SetFeatureLevel(level=Feature.REPLICATION.level)).image
    assert [partition.copies for _, _, partition in image.partitions()] == [1, AUTO_REPLICAS]
