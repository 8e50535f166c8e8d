"""What the commands about nodes, floors, the object store and named configs do to the image."""

import pytest
from support.metadata.image_commands import Applied, create, register, topic_id

from walrusmq.broker.metadata import appliers, commands
from walrusmq.broker.metadata.commands import FEATURE_LEVEL, Loss, NamedValue, ResourceType, SetConfigs, SetFeatureLevel
from walrusmq.broker.metadata.features import Feature
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.refusals import NodeNotRegistered, StaleIncarnation
from walrusmq.broker.metadata.store_claim import BeginTurn, ClaimStore, MissFolder, StoreClaim, StoreLineage
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from walrusmq.protocol.errors import InvalidRequest, OffsetOutOfRange, PolicyViolation

T = topic_id(1)


def cluster(level=FEATURE_LEVEL):
    """Nodes 1 and 2 have the incarnations 1 and 2."""
    return Applied(register(1), register(2), SetFeatureLevel(level=level))


def run_id(number):
    return number.to_bytes(16)


@pytest.mark.parametrize(
    ("previous", "present", "loss", "has_lost"),
    [
        (1, 2, Loss.NONE, (False, False)),
        (9, 1, Loss.NONE, (False, False)),
        (1, 2, Loss.UNSYNCED, (True, False)),
        (1, 2, Loss.ANY, (True, True)),
        (9, 2, Loss.NONE, (True, True)),
    ],
)
def test_a_loss_is_remembered_if_it_is_reported_or_the_folder_is_not_the_last_runs(previous, present, loss, has_lost):
    applied = cluster()
    before = applied.apply(register(1, run_id=run_id(1), previous_run_id=run_id(7)))
    applied.apply(commands.MarkLeaving(node_id=1, is_leaving=True))

    after = applied.apply(register(1, run_id=run_id(present), previous_run_id=run_id(previous), loss=loss))
    applied.apply(register(1, run_id=run_id(3), previous_run_id=run_id(present)))
    node = applied.image.nodes[1]
    assert (node.has_lost(Loss.UNSYNCED, before), node.has_lost(Loss.ANY, before)) == has_lost
    assert (node.has_lost(Loss.UNSYNCED, after), node.is_leaving) == (False, True)


@pytest.mark.parametrize(
    ("level", "lost", "trusted"),
    [
        (Feature.SEGMENT_LOSSES.level, {}, [1]),
        (Feature.SEGMENT_LOSSES.level - 1, {}, [1, 2]),
        (FEATURE_LEVEL, {"segment_id": 2}, [1, 2]),
        (FEATURE_LEVEL, {"partition": 1}, [1, 2]),
        (FEATURE_LEVEL, {"partition": -1}, [1, 2]),
        (FEATURE_LEVEL, {"topic_id": topic_id(9)}, [1, 2]),
    ],
)
def test_a_loss_in_one_segment_ends_the_trust_in_that_replica_only(level, lost, trusted):
    applied = cluster(level)
    partition, other = (applied.apply(create(number, assigned=(1, 2))).partitions[0] for number in (1, 2))

    applied.apply(register(2, lost_segments=[commands.LostSegment(**{"topic_id": T, "segment_id": 1} | lost)]))
    assert [applied.image.trusted_members(each) for each in (partition, other)] == [trusted, [1, 2]]


def test_the_marks_of_a_stop_belong_to_one_live_incarnation():
    applied = cluster()
    node = applied.image.nodes[2]
    for kind in (commands.MarkStopping, commands.MarkUploaded):
        with pytest.raises(StaleIncarnation):
            applied.apply(kind(node_id=2, incarnation=1))
    with pytest.raises(NodeNotRegistered):
        applied.apply(commands.MarkLeaving(node_id=3))
    with pytest.raises(InvalidRequest, match="-1 isn't a valid node id"):
        applied.apply(register(-1))

    for command, marks in [
        (commands.MarkStopping(), (True, False)),
        (commands.MarkUploaded(has_uploaded=True), (True, True)),
        (commands.MarkUploaded(has_uploaded=False), (True, False)),
        (commands.EndSession(), (False, False)),
        (commands.MarkStopping(), (False, False)),
    ]:
        command.node_id = command.incarnation = 2
        applied.apply(command)
        assert (applied.image.is_stopping(2), node.has_uploaded) == marks


@pytest.mark.parametrize("level", [Feature.SIZED_BALANCING.level - 1, Feature.SIZED_BALANCING.level])
def test_balancing_is_due_after_a_change_until_it_is_marked_as_done_for_that_change(level):
    applied = cluster(level)
    partition = applied.apply(create()).partitions[0]

    for command, is_due in [
        (register(3), True),
        (register(3), False),
        (register(3, rack="new"), True),
        (commands.MarkLeaving(node_id=3, is_leaving=True), True),
        (commands.MarkAutomatic(topic_id=T, is_automatic=False), False),
        (commands.MarkAutomatic(topic_id=T, is_automatic=True), True),
        (commands.UnregisterNode(node_id=2, incarnation=2), True),
    ]:
        applied.apply(command)
        index = applied.image.applied_index
        applied.apply(commands.MarkBalanced(since_index=index - 1))
        assert applied.image.pending_balance.since_index == index * (is_due and level == Feature.SIZED_BALANCING.level)

        applied.apply(commands.MarkBalanced(since_index=index))
        assert applied.image.pending_balance.since_index == 0
    assert partition.is_automatic


def test_floors_never_sink_and_reach_the_partitions_that_are_added_later():
    applied = cluster()
    topic = applied.apply(create())
    for floor in (50, 10):
        applied.apply(commands.RaiseFloors(producer_id=floor, leader_epoch=floor + 1, offset=floor + 2))
    with pytest.raises(InvalidRequest):
        applied.apply(commands.RaiseFloors(leader_epoch=-1))
    assert (applied.image.next_producer_id, topic.epoch_floor, topic.offset_floor) == (50, 51, 52)
    assert applied.apply(create(2)).partitions[0].open.leader_epoch == 51

    added = {"topic_id": T, "first_partition": 1, "partitions": [commands.NewPartition(assigned=[2])]}
    with pytest.raises(OffsetOutOfRange):
        applied.apply(commands.CreatePartitions(first_offset=-1, **added))

    applied.apply(commands.CreatePartitions(first_offset=52, copies=2, is_synced=True, is_automatic=True, **added))
    new = topic.partitions[1]
    assert (new.open.first_offset, new.open.leader_epoch, new.log_start_offset) == (52, 51, 0)
    assert (new.copies, new.open.is_synced, new.is_automatic) == (2, True, True)
    assert ClusterImage.restore(applied.image.snapshot()).topics == applied.image.topics


def test_the_claim_of_the_store_changes_only_as_its_commands_expect():
    applied = cluster()
    image = applied.image

    for command, claim in [
        (ClaimStore(owner="us", folder="a", floor=5), ("us", "a", 5, 0)),
        (ClaimStore(owner="them", folder="b", floor=4), ("us", "a", 5, 0)),
        (ClaimStore(replaced_folder="a", floor=6), ("us", "a", 6, 0)),
        (ClaimStore(folder="b", replaced_folder="a"), ("us", "b", 6, 0)),
        (commands.RecordSnapshot(index=99), ("us", "b", 6, 8)),
        (commands.RecordSnapshot(index=7), ("us", "b", 6, 8)),
        (commands.RaiseFloors(keeps_folder=True), ("us", "b", 6, 8)),
        (commands.RaiseFloors(), ("us", "", 6, 8)),
    ]:
        applied.apply(command)
        assert image.store == StoreClaim(*claim), command


def test_turns_count_up_within_a_folder_and_begin_again_in_the_next():
    applied = cluster()
    applied.apply(ClaimStore(folder="a"))
    applied.image.store_lineage = StoreLineage(origins="backup")

    for command, lineage in [
        (BeginTurn(folder="a", turn=2, writer="x"), (0, "", (), "")),
        (BeginTurn(folder="b", turn=1, writer="x"), (0, "", (), "")),
        (BeginTurn(folder="a", turn=1, writer="x"), (1, "x", (), "")),
        (MissFolder(node_id=2), (1, "x", (2,), "")),
        (MissFolder(node_id=9), (1, "x", (2,), "")),
        (MissFolder(node_id=1), (1, "x", (1, 2), "")),
        (BeginTurn(folder="a", turn=2, writer="y"), (2, "y", (), "")),
        (ClaimStore(floor=3), (2, "y", (), "")),
        (commands.RaiseFloors(), (0, "", (), "a")),
        (ClaimStore(folder="b"), (0, "", (), "a")),
        (ClaimStore(folder="c", replaced_folder="b"), (0, "", (), "b")),
    ]:
        applied.apply(command)
        assert applied.image.store_lineage == StoreLineage(*lineage, "backup"), command


@pytest.mark.parametrize(
    ("kind", "table", "limit"),
    [
        (ResourceType.GROUP, "group_configs", "MAX_GROUPS_WITH_CONFIGS"),
        (ResourceType.CLIENT_METRICS, "metrics_configs", "MAX_METRICS_SUBSCRIPTIONS"),
    ],
)
def test_only_so_many_names_have_configs_but_those_can_still_change(monkeypatch, kind, table, limit):
    def setting(name, **values):
        configs = [NamedValue(name=key, value=value) for key, value in values.items()]
        return SetConfigs(resource_type=kind, name=name, configs=configs)

    with pytest.raises(InvalidRequest):
        cluster(Feature.GROUP_CONFIGS.level - 1).apply(setting("first", a="1"))

    monkeypatch.setattr(appliers, limit, 1)
    applied = cluster()
    for command in (setting("first", a="1"), setting("first", b="2"), setting("second", a=None)):
        applied.apply(command)
    with pytest.raises(PolicyViolation, match="at most 1 "):
        applied.apply(setting("second", a="1"))
    assert getattr(applied.image, table) == {"first": {"a": "1", "b": "2"}}

    applied.apply(setting("first", a=None, b=None))
    assert getattr(applied.image, table) == {}


@pytest.mark.parametrize(("old", "new"), [(6, 6), (6, 7), (7, 8)])
def test_the_step_to_balanced_placement_makes_the_coordinators_partitions_automatic(old, new):
    applied = cluster(old)
    for number, name in enumerate([OFFSETS_TOPIC, TRANSACTIONS_TOPIC, "t"], 1):
        command = create(number)
        command.name = name
        applied.apply(command)

    applied.apply(SetFeatureLevel(level=new))
    is_step = old < Feature.BALANCED_PLACEMENT.level <= new
    assert [partition.is_automatic for _, _, partition in applied.image.partitions()] == [is_step, is_step, False]
