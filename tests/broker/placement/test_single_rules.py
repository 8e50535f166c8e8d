"""The single rules behind the plans: room on disks, pools, heirs, next members, new partitions and the survey."""

from collections import Counter
from dataclasses import replace

import pytest
from support.metadata.image_commands import topic_id

from walrusmq.broker.metadata.commands import MarkBalanced, MarkLeaving, NewPartition
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.placement import balance, relief
from walrusmq.broker.placement.balance import Balance, Move, Plan
from walrusmq.broker.placement.disks import Disk, Disks
from walrusmq.broker.placement.holdings import Holdings, fixed_partitions
from walrusmq.broker.placement.layout import layout_of
from walrusmq.broker.placement.members import (
    Change,
    members_without_move,
    new_assignment,
    wanted_change,
    wanted_members,
    with_replicas,
)
from walrusmq.broker.placement.new_partitions import (
    check_replicas,
    checked_nodes,
    new_partition,
    places_of_more_partitions,
    places_of_new_topic,
)
from walrusmq.broker.placement.pools import bytes_under_way, collect_pools
from walrusmq.broker.placement.relief import plan_inheritance, plan_relief
from walrusmq.broker.placement.replica_loads import SMALL_BYTES, Assignment, is_uneven, size_classes
from walrusmq.broker.placement.survey import survey
from walrusmq.broker.settings.topic_configs import log_config
from walrusmq.protocol.errors import InvalidReplicaAssignment, InvalidReplicationFactor
from walrusmq.runtime.disk.disk_space import FULL_BYTES, DiskSpace
from walrusmq.runtime.timing.time_slicer import run_to_end
from walrusmq.segments.rollover_reason import RolloverReason

GB = 1 << 30
COMPACTED, PINNED = {"cleanup_policy": "compact"}, {"walrus_rotation": "off"}


def disk(used, held=None):
    """In hundredths of its size, which are gigabytes."""
    return Disk(DiskSpace(total_bytes=100 * GB, free_bytes=int((100 - used) * GB)), int((held or used) * GB))


def disks(*used):
    return Disks({node_id: disk(each) for node_id, each in enumerate(used, 1)}, open_bytes={})


def create(bench, name, *nodes, partitions=1, is_automatic=True, sealed=(), **configs):
    """``sealed`` has the holders and the size of each segment of the first partition."""
    topic = bench.create(name, *nodes, partitions=partitions, **configs)
    for holders, size_bytes in sealed:
        bench.roll(name, *holders, entries=0)
        bench.roll(name, *nodes, size_bytes=size_bytes)
    for partition in topic.partitions:
        partition.is_automatic = is_automatic
    return topic.partitions[0]


def config_of(bench):
    return lambda topic: log_config(topic.configs, bench.parts.settings)


def change_nodes(bench, changes):
    """Each word is a node's id and its fate: dead, stopping, leaving or draining."""
    for word in changes.split():
        node_id, fate = int(word[0]), word[1:]
        if fate == "leaving":
            bench.apply(MarkLeaving(node_id=node_id, is_leaving=True))
        else:
            {"dead": bench.kill, "stopping": bench.mark_stopping, "draining": bench.mark_draining}[fate](node_id)


@pytest.mark.parametrize(
    ("used", "held", "room_gb", "fills", "relieves"),
    [
        (10.5, None, 59, False, False),
        (69.5, None, 0, False, False),
        (74.9, None, 0, False, False),
        (75.1, None, 0, False, True),
        (79.9, None, 0, False, True),
        (80.1, None, 0, True, True),
        (80.1, 30.2, 0, True, True),
        (99, None, None, True, True),
    ],
)
def test_a_disk_takes_data_up_to_70_percent_and_gives_it_up_from_80_to_75(used, held, room_gb, fills, relieves):
    reports = Disks({1: disk(used, held)})
    assert max((size for size in range(100) if reports.has_room(1, size * GB)), default=None) == room_gb
    assert (reports.filling(), reports.filling([1])) == ({1} if fills else set(), {1} if relieves else set())
    assert (reports.is_relieved(1), reports.has_room(2, 500 * GB)) == (not relieves, True)


def test_a_disk_that_others_fill_is_judged_only_by_its_free_bytes_and_what_leaves_makes_no_room():
    reports = Disks({1: disk(80.1, 30), 2: disk(60), 3: disk(60)})
    assert (reports.filling([1]), reports.has_room(1, GB), reports.has_room(1, 20 * GB)) == (set(), True, False)

    reports.move([2, 3, 9], [1, 3, 8], 5 * GB)
    shares = [(each.peak_share(), each.final_share) for each in reports.by_node.values()]
    assert shares == [pytest.approx(each) for each in [(0.851, 0.851), (0.6, 0.55), (0.6, 0.6)]]


@pytest.mark.parametrize(
    ("used", "candidates", "taker"),
    [((20, 10), [2, 3, 4, 5, 6], 5), ((10, 20), [4, 5], 4), ((65.5, 64.5), [4, 5], 5), ((65.5, 99), [3, 4, 5], None)],
)
def test_a_replica_goes_to_the_emptiest_disk_that_keeps_its_racks(bench, used, candidates, taker):
    layout = layout_of(bench.build(6, racks="abbacc").image)
    assert disks(90, 0, 0, *used).taker(layout, (1, 2), 1, 5 * GB, candidates) == taker


def test_an_assignment_counts_only_its_last_plan():
    partition, reports = Assignment(b"", 0, (1, 2), (1, 2), size_bytes=10, leader_bytes=3), disks(1, 1, 1, 1)
    for nodes, moves, copied_bytes, arriving, leaving in [
        ((3, 4), True, 23, [0, 0, 13, 10], [13, 10, 0, 0]),
        ((2, 1), True, 3, [0, 3, 0, 0], [3, 0, 0, 0]),
        ((1, 3), True, 10, [0, 0, 10, 0], [0, 10, 0, 0]),
        ([1, 2], False, 0, [0] * 4, [0] * 4),
    ]:
        partition.plan(nodes, reports)
        assert (partition.moves, partition.copied_bytes) == (moves, copied_bytes)
        assert [each.arriving_bytes for each in reports.by_node.values()] == arriving
        assert [each.leaving_bytes for each in reports.by_node.values()] == leaving


def test_size_classes_span_a_factor_of_four_and_all_small_partitions_share_one():
    sizes = [0, 1, SMALL_BYTES, SMALL_BYTES + 1, GB // 4 - 1, GB // 4, GB]
    partitions = [Assignment(b"", at, (), (), size // 2, size - size // 2) for at, size in enumerate(sizes)]

    def classes(some):
        return [[each.index for each in size_class] for size_class in run_to_end(size_classes(some))]

    assert classes(partitions) == [[5, 6], [4], [2, 3], [0, 1]]
    assert classes(partitions[:3]) == [[0, 1, 2]]


@pytest.mark.parametrize(("counts", "is_off"), [((3, 0), False), ((4, 0), True), ((110, 90), False), ((89, 111), True)])
def test_a_node_is_off_its_share_by_more_than_one_and_a_half_partitions_and_a_tenth(bench, counts, is_off):
    assert is_uneven(layout_of(bench.build(2).image), Counter({(1,): counts[0], (2,): counts[1]})) == is_off


def pools_of(bench, reports, kept=()):
    return run_to_end(collect_pools(bench.image, bench.parts.settings, reports, kept))


def test_which_partitions_the_balancer_may_move(bench):
    bench.build()
    for number, (is_automatic, configs) in enumerate([(1, {}), (0, {}), (1, COMPACTED), (0, COMPACTED), (1, PINNED)]):
        create(bench, f"t{number}", 1, is_automatic=is_automatic, **configs)
    create(bench, OFFSETS_TOPIC, 1)
    create(bench, "reassigned", 2).former_assigned = (3,)

    pools = pools_of(bench, disks()).by_name
    pooled = {name: [each.topic_id[-1] for each in pool] for name, pool in pools.items()}
    assert pooled == {
        "rotating": [1, 2],
        "compacted": [3],
        OFFSETS_TOPIC: [6],
    }
    assert [key[0][-1] for key in run_to_end(fixed_partitions(bench.image, bench.parts.settings, 1))] == [3, 4, 5, 6]


@pytest.mark.parametrize(
    ("changes", "reporting", "stuck"),
    [("", 4, ""), ("", 0, "c"), ("1draining", 4, "rc"), ("2dead", 4, "c"), ("4dead", 4, "")],
)
def test_a_pool_knows_what_a_move_costs_and_what_is_under_way(bench, changes, reporting, stuck):
    bench.build(4)
    create(bench, "r", 1, 2, sealed=[((3, 4), 1000)])
    create(bench, "c", 1, 2, sealed=[((1, 2), 100), ((1, 3), 20)], **COMPACTED)
    change_nodes(bench, changes)
    reports = disks(*[10] * reporting)
    reports.open_bytes = {(topic_id(1), 0): 5, (topic_id(2), 0): 7}

    pools = pools_of(bench, reports, {(topic_id(1), 0)})

    copying = frozenset() if changes == "2dead" else frozenset({2})
    assert list(pools) == [
        Assignment(topic_id(1), 0, (1, 2), (1, 2), 0, 0, 5, is_stuck="r" in stuck, keeps_leader=True),
        Assignment(topic_id(2), 0, (1, 2), (1, 2), 128, 0, 7, copying, is_stuck="c" in stuck),
    ]
    assert pools.moving_bytes == 20 * len(copying)
    if reporting:
        assert (reports.by_node[2].arriving_bytes, reports.by_node[3].leaving_bytes) == (pools.moving_bytes,) * 2


@pytest.mark.parametrize(
    ("changes", "limits", "moved"),
    [
        ("", {}, [(8, 3), (4, 4), (2, 3)]),
        ("", {"MAX_REPLICA_MOVES": 2}, [(8, 3), (4, 4)]),
        ("", {"MAX_REPLICA_BYTES": 2 * GB}, [(8, 3)]),
        ("2dead", {}, [(8, 3), (2, 4)]),
    ],
)
def test_the_newest_sealed_segments_leave_a_filling_disk_until_it_is_relieved(
    bench, monkeypatch, changes, limits, moved
):
    for name, value in ({"MAX_REPLICA_BYTES": 99 * GB} | limits).items():
        monkeypatch.setattr(relief, name, value)
    segments = [((1,), 2 * GB), ((1, 2), 2 * GB), ((2,), 2 * GB), ((1,), 2 * GB)]
    create(bench.build(4), "r", 2, sealed=segments)
    change_nodes(bench, changes)
    reports = disks(80.5, 60, 10, 11)

    moves = run_to_end(plan_relief(bench.image, pools_of(bench, reports), reports, {1}, {1, 3, 4}))

    assert moves == [(topic_id(1), 0, segment_id, 2 * GB, 1, target, False) for segment_id, target in moved]


@pytest.mark.parametrize(("kept", "planned"), [((), [1, 3, 3, 1, 2]), ((3,), [3, 3, 1, 1, 2])])
def test_the_largest_partitions_leave_a_disk_that_has_no_sealed_segments_to_give(bench, kept, planned):
    bench.build()
    for name, node_id, size_gb in [("a", 1, 3), ("b", 1, 4), ("c", 1, 5), ("empty", 1, 0), ("other", 2, 9)]:
        create(bench, name, node_id, sealed=[((node_id,), size_gb * GB)] * bool(size_gb), **COMPACTED)
    reports = disks(81, 50, 10)
    pools = pools_of(bench, reports, {(topic_id(number), 0) for number in kept})

    assert run_to_end(plan_relief(bench.image, pools, reports, {1}, {1, 2, 3})) == []
    assert [partition.planned[0] for partition in pools] == planned


@pytest.mark.parametrize(("sealed_gb", "moved"), [(41, 2), (65, 4), (81, 0)])
def test_without_reports_the_open_segments_share_what_a_node_holds_beside_its_sealed_ones(bench, sealed_gb, moved):
    create(bench.build(2), "r", 1, partitions=9)
    create(bench, "pinned", 1, sealed=[((1,), sealed_gb * GB), ((2,), GB)], **PINNED)
    reports = Disks({1: disk(81), 2: disk(1)})
    pools = pools_of(bench, reports)

    run_to_end(plan_relief(bench.image, pools, reports, {1}, {1, 2}))
    assert sum(partition.planned == (2,) for partition in pools) == moved


@pytest.mark.parametrize(
    ("racks", "holders", "changes", "heir_used", "moved"),
    [
        ("", [1, 2, 2, 1, 1, 2], "", 0, [(12, 2), (10, 1)]),
        ("aba", [1, 1, 1, 1, 2, 2], "", 0, [(8, 1), (6, 1)]),
        ("", [1, 1, 2, 1, 1, 2], "2leaving", 0, [(10, 1), (8, 1)]),
        ("", [1, 2, 2, 1, 1, 2], "", 69.5, []),
    ],
)
def test_a_replacement_node_is_brought_level_with_its_rack(bench, racks, holders, changes, heir_used, moved):
    create(bench.build(racks=racks), "r", 1, sealed=[((node_id,), GB) for node_id in holders])
    change_nodes(bench, changes)
    reports = disks(10, 10, heir_used)

    moves = run_to_end(plan_inheritance(bench.image, pools_of(bench, reports), reports, 3))

    assert moves == [(topic_id(1), 0, segment_id, GB, source, 3, True) for segment_id, source in moved]
    assert reports.by_node[3].arriving_bytes == GB * len(moved)
    assert run_to_end(plan_inheritance(bench.image, pools_of(bench, reports), reports, 9)) is None


def holdings_of(bench, reports):
    holdings = Holdings(bench.parts.settings, reports)
    run_to_end(holdings.count(bench.image))
    return holdings


def test_the_emptiest_nodes_with_room_come_first(bench):
    bench.build(6)
    create(bench, "r", 1, partitions=3, sealed=[((2,), 30)])
    create(bench, "c", 3, sealed=[((2,), 20)], **COMPACTED)
    create(bench, "open", 4, partitions=2)
    reports = disks(1, 1, 1, 1, 99, 98)
    reports.open_bytes = {(topic_id(3), 1): 25}
    holdings = holdings_of(bench, reports)

    assert [holdings.emptiest_first(range(1, 7), size) for size in (1, 0)] == [[1, 3, 4, 2, 6, 5], [2, 3, 4, 1, 6, 5]]
    holdings.add([1], 70 * GB)
    assert holdings.emptiest_first(range(1, 7), 1) == [3, 4, 2, 1, 6, 5]


@pytest.mark.parametrize(
    ("configs", "racks", "changes", "stand_in_bytes", "assigned"),
    [
        (COMPACTED, "", "", 0, [[2, 4], [2, 3]]),
        (PINNED, "", "", 0, [[4, 2], [3, 2]]),
        (COMPACTED, "", "", 100, [[2, 4], [2, 3]]),
        (COMPACTED, "", "", 101, [[2, 3], [2, 4]]),
        (COMPACTED, "abab", "", 0, [[2, 3], [2, 3]]),
        (COMPACTED, "abab", "3dead", 0, [None, None]),
        (COMPACTED, "", "3dead 4draining", 0, [None, None]),
    ],
)
def test_who_inherits_a_leaving_nodes_partitions(bench, configs, racks, changes, stand_in_bytes, assigned):
    bench.build(4, racks=racks)
    create(bench, "a", 1, 2, sealed=[((1, 2), 100), ((2, 3), stand_in_bytes)], **configs)
    create(bench, "b", 1, 2, sealed=[((1, 2), 100)], **configs)
    create(bench, "load", 3, sealed=[((3,), 50)])
    change_nodes(bench, changes)
    holdings = holdings_of(bench, disks())

    commands = [holdings.hand_over(bench.image, (topic_id(number), 0), 1) for number in (1, 2, 3, 9)]

    assert [command and command.assigned for command in commands] == [*assigned, None, None]


@pytest.mark.parametrize(
    ("changes", "options", "members"),
    [
        ("", {}, [2, 3, 4]),
        ("", {"preferred": [5, 2, 1, 3]}, [2, 5, 1]),
        ("", {"present": [1]}, [2, 1, 3]),
        ("3dead 4stopping", {"preferred": [3, 4]}, [2, 5, 1]),
        ("3draining", {"passed_over": [4], "preferred": [3, 4]}, [2, 5, 1]),
        ("3draining 4leaving 5dead", {}, [2, 1, 3]),
        ("1dead 3dead 4dead", {}, [2, 5]),
    ],
)
def test_the_members_of_a_next_segment(bench, changes, options, members):
    change_nodes(bench.build(5), changes)
    assert wanted_members(bench.image, 2, 3, **options) == members


@pytest.mark.parametrize(
    ("members", "changes", "unproven", "configs", "change"),
    [
        ([1, 2, 3], "", [2], {}, None),
        ([1, 2, 3], "2restarts", [], {}, ("REPLICA_LOST", None)),
        ([1], "", [2, 3, 4], {"min_insync_replicas": "2"}, ("REPLICA_GAINED", None)),
        ([1], "1stopping", [], {"min_insync_replicas": "2"}, None),
        ([1, 2], "", [3], {}, ("REPLICA_GAINED", None)),
        ([1, 2], "", [3, 4], {}, None),
        ([1, 2], "2stopping", [3, 4], {"min_insync_replicas": "2"}, ("REPLICA_GAINED", None)),
        ([1, 2, 4], "", [], {}, ("REASSIGNED", None)),
        ([1, 2, 4], "", [3], {}, None),
        ([1, 2], "2stopping 3dead 4dead", [], {"min_insync_replicas": "2"}, None),
        ([1, 2, 3], "1leaving", [], {}, ("LEAVING", None)),
        ([4, 2, 3], "1draining", [], {}, ("REASSIGNED", 2)),
        ([1, 2, 3], "unsynced", [], {}, ("REASSIGNED", None)),
    ],
)
def test_why_an_open_segment_is_sealed(bench, members, changes, unproven, configs, change):
    partition = create(bench.build(4), "t", 1, 2, 3, **configs)
    bench.roll("t", *members, next_is_synced=len(members) > 1 and changes != "unsynced")
    partition.assigned = (1, 2, 3)
    if changes == "2restarts":
        bench.register(2)
    elif changes != "unsynced":
        change_nodes(bench, changes)

    found = wanted_change(bench.image, partition, config_of(bench)(bench.image.topic("t")), set(unproven))

    assert (found and (found.reason.name, found.next_leader)) == change
    assert bool(found and found.needs_another_leader) == (change in [("LEAVING", None), ("REASSIGNED", 2)])


@pytest.mark.parametrize(
    ("change", "leader", "rotates", "assigned"),
    [
        (Change(RolloverReason.REASSIGNED, 4, [4, 9, 4, 1, 2]), 4, True, [4, 1]),
        (Change(RolloverReason.REASSIGNED, 4, [4, 1]), 3, True, [3, 4]),
        (Change(RolloverReason.ENTRIES), 3, False, []),
        (Change(RolloverReason.MANUAL), 3, False, [3, 1]),
        (Change(RolloverReason.MANUAL), 2, False, [2, 1]),
        (Change(RolloverReason.MANUAL), 1, False, []),
    ],
)
def test_the_assignment_after_a_rollover(bench, change, leader, rotates, assigned):
    partition = create(bench.build(4), "t", 1, 2)
    assert new_assignment(bench.image, partition, change, leader, rotates=rotates, draw=0) == assigned


@pytest.mark.parametrize(("changes", "factor", "assigned"), [("", 3, []), ("", 2, [3, 1]), ("3dead", 1, [1])])
def test_fewer_replicas_stay_on_the_live_members(bench, changes, factor, assigned):
    create(bench.build(), "t", 1, 2, 3)
    bench.roll("t", 3, 1, 2)
    change_nodes(bench, changes)
    command = with_replicas(bench.image, topic_id(1), 0, factor)
    assert (command.copies, command.assigned) == (factor, assigned)


@pytest.mark.parametrize(
    ("changes", "led", "leaders", "more"),
    [
        ("", {1: 1, 3: 1}, [2, 3, 1, 2], [3, 1]),
        ("", {2: 1}, [3, 1, 2, 3], [3, 1]),
        ("2draining", {3: 1}, [1, 3, 1, 3], [3, 1]),
        ("1draining 2draining 3dead", {1: 1}, [2, 1, 2, 1], [1, 2]),
    ],
)
def test_new_partitions_go_round_the_willing_nodes_from_the_idlest(bench, changes, led, leaders, more):
    topic = bench.build().create("t", 2)
    change_nodes(bench, changes)
    counts = Counter(led)

    placed = run_to_end(places_of_new_topic(bench.image, counts, (1).to_bytes(4) + bytes(12), 1, 4))

    assert ([each.assigned for each in placed], counts) == (
        [[each] for each in leaders],
        Counter(led) + Counter(leaders),
    )
    assert [each.assigned[0] for each in run_to_end(places_of_more_partitions(bench.image, topic, 2))] == more


def test_requested_replicas_and_nodes_are_checked_and_only_live_ones_write_first(bench):
    image, settings = bench.build(allow_fewer_replicas=False).image, bench.parts.settings
    check_replicas(image, settings, 3)
    with pytest.raises(InvalidReplicationFactor, match="only 3 broker"):
        check_replicas(image, settings, 4)

    assert checked_nodes((3, 1), image) == [3, 1]
    for nodes, why in [([], "empty"), ([1, 2, 2], "broker 2 more than once"), ([1, 7], "broker 7, but")]:
        with pytest.raises(InvalidReplicaAssignment, match=why):
            checked_nodes(nodes, image)

    for node_id, members in [(3, []), (1, [2]), (2, [1])]:
        bench.kill(node_id)
        assert new_partition(image, [1, 2]) == NewPartition(assigned=[1, 2], members=members)
    with pytest.raises(InvalidReplicationFactor, match="no node of the cluster is live"):
        run_to_end(places_of_new_topic(image, Counter(), topic_id(1), 1, 1))


@pytest.mark.parametrize(
    ("assignments", "uneven"),
    [
        ({(1,): 14, (2,): 10, (3,): 6}, []),
        ({(1,): 15, (2,): 8, (3,): 7}, [("ordinary", True, {1: 15, 2: 8, 3: 7})]),
        ({(1, 2): 5, (1, 3): 5, (2, 3): 10, (3, 1): 5, (3, 2): 5}, []),
        ({(1, 2): 10, (2, 1): 10, (3, 1): 10}, [("ordinary", False, {1: 30, 2: 20, 3: 10})]),
    ],
)
def test_far_off_is_more_than_two_fifths_of_a_share_of_leaders_or_replicas(bench, assignments, uneven):
    bench.build()
    for nodes, count in assignments.items():
        create(bench, f"t{nodes}", *nodes, partitions=count)
    assert run_to_end(survey(bench.image, config_of(bench))).uneven == uneven


def test_a_survey_finds_crowded_topics_stand_ins_and_what_is_to_move(bench):
    bench.build(4, racks="aabb")
    create(bench, "rotating", 1, 2, sealed=[((3, 4), 100), ((1, 3), 1000), ((1,), 1000)], min_insync_replicas="2")
    create(bench, "pinned", 3, 4, **PINNED)
    create(bench, "by hand", 1, 2, is_automatic=False, **COMPACTED)
    create(bench, "automatic", 1, 2, **COMPACTED)
    create(bench, "moved", 1, 3, sealed=[((1, 4), 20), ((1,), 1000)], **COMPACTED)
    bench.roll("moved", 1, 4, entries=0)
    bench.partition("moved").assigned = (1, 3)

    found = run_to_end(survey(bench.image, config_of(bench)))

    assert (found.written, found.most_min_insync) == ({1: 4, 2: 3, 3: 1, 4: 2}, 2)
    assert (found.moving_bytes, found.returning_partitions, sorted(found.only_in_rack.values())) == (120, 1, [2, 3])
    crowded = found.crowded_rotating, found.crowded_pinned, found.misplaced_by_hand
    assert list(map(list, crowded)) == [["rotating"], ["pinned"], ["by hand"]]


@pytest.mark.parametrize(
    ("name", "options", "count", "changes", "pool", "is_misplaced"),
    [
        ("t", {}, 4, "", None, False),
        ("t", {"is_automatic": False}, 5, "", "ordinary", False),
        ("t", {}, 5, "2draining", None, False),
        ("t", COMPACTED, 5, "", "compacted", False),
        ("t", COMPACTED | {"is_automatic": False}, 5, "", None, True),
        ("t", COMPACTED | {"is_automatic": False}, 3, "", None, False),
        ("t", PINNED, 5, "", None, False),
        (OFFSETS_TOPIC, COMPACTED, 5, "", "internal", False),
    ],
)
def test_a_survey_names_the_pools_in_which_a_node_is_far_off(bench, name, options, count, changes, pool, is_misplaced):
    create(bench.build(2), name, 1, partitions=count, **options)
    change_nodes(bench, changes)

    found = run_to_end(survey(bench.image, config_of(bench)))

    assert found.uneven == [(pool, True, {1: count, 2: 0})] * bool(pool)
    assert list(found.misplaced_by_hand) == [name] * is_misplaced


@pytest.mark.parametrize(("unproven", "next_leader"), [(set(), 2), ({2}, None)])
def test_a_reassignment_hands_the_lead_to_its_first_node_once_that_is_proven(bench, unproven, next_leader):
    partition = create(bench.build(), "t", 1, 3)
    partition.assign((2, 1), 2, is_reassignment=True)

    found = wanted_change(bench.image, partition, config_of(bench)(bench.image.topic("t")), unproven)

    assert found == (next_leader and Change(RolloverReason.REASSIGNED, next_leader))


@pytest.mark.parametrize(
    ("holders", "changes", "moving_bytes"),
    [((1, 2), "", 100), ((1, 3), "", 0), ((1, 2), "3dead 4draining", 0), ((1, 2, 3), "", 0)],
)
def test_a_segment_counts_as_moving_only_if_a_willing_node_would_add_a_rack(bench, holders, changes, moving_bytes):
    create(bench.build(4, racks="aabb"), "t", 1, 3, sealed=[(holders, 100)]).assigned = (1, 3)
    change_nodes(bench, changes)

    assert run_to_end(survey(bench.image, config_of(bench))).moving_bytes == moving_bytes


@pytest.mark.parametrize(
    ("free_bytes", "held_gb", "arriving_gb", "size_gb", "has_room"),
    [
        (5.1 * GB, 90, 0, 0, True),
        (6 * GB, 90, 1.1, 0, False),
        (FULL_BYTES, 1, 0, 0, True),
        (FULL_BYTES - 1, 1, 0, 0, False),
        (FULL_BYTES + 9 * GB, 1, 1, 3, True),
        (FULL_BYTES + 9 * GB - 1, 1, 1, 3, False),
    ],
)
def test_a_disk_keeps_a_reserve_even_if_other_programs_have_filled_it(
    free_bytes, held_gb, arriving_gb, size_gb, has_room
):
    report = Disk(DiskSpace(free_bytes, 100 * GB), held_gb * GB, arriving_bytes=arriving_gb * GB)
    assert report.has_room(size_gb * GB) == has_room


@pytest.mark.parametrize(
    ("nodes", "holders", "key", "sizes", "under_way"),
    [
        ((1, 2), (1,), "k", (1, 100), []),
        ((1, 2), (2,), "k", (1, 100), [([1], [2], 100)]),
        ((1, 2), (1,), "", (101, 0), [([2], [], 100)]),
        ((1, 2), (1, 3), "k", (101, 0), [([2], [3], 100)]),
        ((1,), (1,), "k", (101, 0), []),
    ],
)
def test_a_segment_that_the_followers_have_left_to_the_store_is_copied_only_for_a_leader(
    bench, nodes, holders, key, sizes, under_way
):
    partition = create(bench.build(), "c", *nodes, sealed=[(nodes, 100)], **COMPACTED)
    partition.sealed[-1] = replace(partition.sealed[-1], holders=holders, stored_key=key)
    partition.segments_changed()

    (assignment,) = pools_of(bench, disks())
    assert (assignment.size_bytes, assignment.leader_bytes) == sizes
    assert list(bytes_under_way(partition, {1, 2, 3})) == under_way


@pytest.mark.parametrize(
    ("changes", "waits"),
    [({}, True), ({"stored_key": "k"}, False), ({"size_bytes": 0}, False), ({"holders": (4,)}, False)],
)
def test_a_replacement_node_waits_only_for_segments_that_repair_can_and_must_copy(bench, changes, waits):
    partition = create(bench.build(4), "r", 1, 2, sealed=[((1, 2), 100)])
    partition.sealed[-1] = replace(partition.sealed[-1], **{"holders": (1, 4)} | changes)
    partition.segments_changed()
    bench.kill(4)

    assert run_to_end(plan_inheritance(bench.image, pools_of(bench, disks()), disks(), 3)) == (None if waits else [])


def test_an_heir_needs_room_for_the_open_segment_too_but_not_for_what_it_holds(bench):
    create(bench.build(), "c", 1, 2, sealed=[((1, 2), 100), ((1, 2, 3), 20)], **COMPACTED).assigned = (1, 2)
    reports = disks(1, 1, 1)
    holdings = holdings_of(bench, reports)
    reports.open_bytes[topic_id(1), 0] = 7

    assert holdings.hand_over(bench.image, (topic_id(1), 0), 1).assigned == [2, 3]
    assert reports.by_node[3].arriving_bytes == 107


class Controller:
    """Its balancer has seen the nodes once, so the next check plans moves. None of them is made."""

    def __init__(self, bench):
        self.bench, self.balance = bench, Balance()
        assert self.check() == Plan()

    def check(self, *used, shared=None, **options):
        reports = disks(*used or [1] * len(self.bench.image.nodes))
        reports.shared = shared
        return run_to_end(self.balance.plan(self.bench.image, self.bench.parts.settings, reports, **options))


@pytest.mark.parametrize(
    ("size_bytes", "under_way", "moves"),
    [
        (GB // 2, 0, 2),
        (GB // 2 + 1, 0, 1),
        (2 * GB, balance.NEARLY_DONE_BYTES, 1),
        (2 * GB, balance.NEARLY_DONE_BYTES + 1, 0),
        (SMALL_BYTES, 2 * GB, 2),
        (SMALL_BYTES + 1, 2 * GB, 0),
    ],
)
def test_large_partitions_move_a_gigabyte_at_a_time_and_small_ones_at_once(bench, size_bytes, under_way, moves):
    bench.build(2)
    for name in "abcd":
        create(bench, name, 1, sealed=[((1,), size_bytes - 1)], **COMPACTED)
    create(bench, "by hand", 1, sealed=[((2,), under_way)], is_automatic=False, **COMPACTED)

    plan = Controller(bench).check()

    assert (len(plan.moves), plan.later_moves, plan.later_bytes) == (moves, 2 - moves, (2 - moves) * size_bytes)


@pytest.mark.parametrize(("at_once", "checks"), [(100, 3), (1, 5)])
def test_rotating_partitions_that_do_not_move_are_given_up_until_a_disk_gains_room(bench, monkeypatch, at_once, checks):
    monkeypatch.setattr(balance, "MOVES_AT_ONCE", at_once)
    create(bench.build(2), "r", 1, partitions=4)
    controller = Controller(bench)
    expected = [min(at_once, 2)] * checks + [0] * (7 - checks)
    assert [len(controller.check(1, 72).moves) for _ in range(7)] == expected

    assert [len(controller.check(1, 60).moves) for _ in range(7)] == expected

    controller.balance.keep_leader(topic_id(1), 0)
    bench.create("changes the image", 2, **PINNED)
    assert controller.balance.has_kept_leaders
    assert controller.check(1, 60).moves == [Move(topic_id(1), 1, 2, (2,))]


def test_leaders_return_unless_their_node_has_refused_or_clients_may_not_know_it(bench, monkeypatch):
    bench.build(2)
    for name, configs in {"r": {}, "pinned": PINNED, OFFSETS_TOPIC: COMPACTED}.items():
        create(bench, name, 1, 2, is_automatic=False, **configs)
        bench.roll(name, 2, 1)
    controller = Controller(bench)
    pinned, offsets = (Move(topic_id(number), 0, 1) for number in (2, 3))

    controller.balance.delay_returns(frozenset({1}))
    assert (controller.check().moves, controller.balance.has_delayed_returns) == ([pinned], True)

    controller.balance.record_refusal(1)
    assert (controller.check().moves, controller.balance.has_delayed_returns) == ([], False)

    controller.balance.start_over()
    controller.balance.delay_returns(frozenset())
    assert controller.check().moves == [pinned, offsets]

    monkeypatch.setattr(balance, "MOVES_AT_ONCE", 1)
    assert controller.check().moves == [pinned]


@pytest.mark.parametrize("obstacle", [None, "refusal", "newcomer", "dead node", "rotating leader", "compacted leader"])
def test_balancing_is_done_only_if_no_node_and_no_lasting_leader_was_left_out(bench, obstacle):
    create(bench.build(2), "r", 1)
    create(bench, "c", 1, **COMPACTED)
    if obstacle == "dead node":
        bench.kill(2)
    controller = Controller(bench)
    controller.check()

    controller.balance.start_over()
    match obstacle:
        case "refusal":
            controller.balance.record_refusal(2)
        case "newcomer":
            controller.balance.hold_back(frozenset({2}))
        case "rotating leader" | "compacted leader":
            controller.balance.keep_leader(bench.image.topic(obstacle[0]).id, 0)

    since_index = bench.image.pending_balance.since_index
    assert controller.check() == Plan(done_since_index=since_index * (obstacle in (None, "rotating leader")))


def test_a_disk_is_relieved_only_once_earlier_moves_have_come_to_rest(bench):
    create(bench.build(2), "r", 1, sealed=[((1,), 2 * GB)])
    moving = create(bench, "by hand", 1, sealed=[((2,), 100)], is_automatic=False, **COMPACTED)
    controller = Controller(bench)
    assert controller.check(85, 1, may_relieve=False).replica_moves == []

    moving.move_log_start(1000)
    plans = [controller.check(85, 1) for _ in range(2)]
    assert [(plan.has_data_moved, len(plan.replica_moves)) for plan in plans] == [(True, 0), (False, 1)]


def test_a_disk_does_not_get_back_the_partitions_that_it_has_given_up(bench):
    bench.build(2)
    for name in "ab":
        create(bench, name, 1, sealed=[((1,), 3 * GB)], **COMPACTED)
    create(bench, "r", 2, partitions=4)

    assert {move.next_leader for move in Controller(bench).check(85, 1).moves} == {2}


def test_a_cluster_in_which_nothing_has_changed_is_not_looked_through_again(bench):
    create(bench.build(2), "r", 1)
    controller = Controller(bench)
    bench.apply(MarkBalanced(since_index=controller.check().done_since_index))
    assert controller.check() == Plan()

    assert list(controller.balance.plan(bench.image, bench.parts.settings, disks(1, 1))) == []


def test_a_leader_is_kept_for_as_long_as_a_share_group_reads_its_partition(bench):
    create(bench.build(2), "c", 1, partitions=2, **COMPACTED)
    controller = Controller(bench)
    shared = {(topic_id(1), 0), (topic_id(1), 1)}
    for key in shared:
        controller.balance.keep_leader(*key)

    assert [controller.check(shared=shared).moves for _ in range(2)] == [[], []]
    assert (len(controller.check(shared=set()).moves), controller.balance.has_kept_leaders) == (1, False)


def test_a_new_controller_evens_out_a_small_difference_only_while_balancing_is_pending(bench):
    create(bench.build(2), "c", 1, partitions=2, **COMPACTED)
    controller = Controller(bench)
    assert [(len(plan.moves), plan.done_since_index) for plan in (controller.check(), controller.check())] == [
        (1, 0)
    ] * 2

    bench.apply(MarkBalanced(since_index=bench.image.pending_balance.since_index))
    assert Controller(bench).check() == Plan()


def test_balancing_lasts_until_the_heir_of_a_removed_node_has_its_share(bench, monkeypatch):
    monkeypatch.setattr(relief, "MAX_REPLICA_MOVES", 1)
    create(bench.build(2), "r", 1, sealed=[((1,), 100)] * 4)
    bench.remove(2)
    bench.register(3)
    controller = Controller(bench)
    assert controller.check(may_relieve=False) == Plan()

    plan = controller.check()
    assert ([(move.source, move.target) for move in plan.replica_moves], plan.done_since_index) == ([(1, 3)], 0)


def test_a_disk_that_others_have_filled_relieves_nobody(bench):
    reports = Disks({1: disk(90), 2: disk(75, held=1)})
    assert reports.has_room(2, GB)
    assert reports.taker(layout_of(bench.build(2).image), (1,), 1, GB, [2]) is None


def test_a_stand_in_stays_while_the_assigned_node_is_down(bench):
    partition = create(bench.build(4), "t", 1, 2)
    bench.kill(2)
    bench.roll("t", 1, 4, next_assigned=[])

    assert members_without_move(bench.image, partition) == [1, 4]
