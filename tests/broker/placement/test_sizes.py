"""A plan knows what each node holds, and what each move costs. Any controller can finish it."""

from collections import Counter
from itertools import pairwise, permutations
from random import Random

import pytest
from support.metadata.image_commands import register
from support.metadata.planned_cluster import PlannedCluster
from support.seeds import seeds

from walrusmq.broker.metadata.commands import DeleteTopic
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.placement.balance import MAX_MOVING_BYTES, Balance
from walrusmq.broker.placement.survey import survey
from walrusmq.runtime.timing.time_slicer import run_to_end

MB = 10**6
GB = 10**9
COMPACT = {"cleanup_policy": "compact"}
KINDS = {"ordinary": {}, "compacted": COMPACT, "pinned": {"walrus_rotation": "off"}}


def led(cluster, partitions):
    leaders = Counter(partition.open.leader for partition in partitions)
    return [leaders[node_id] for node_id in cluster.image.nodes]


def surveyed(cluster):
    return run_to_end(survey(cluster.image, cluster.config_of))


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(("racks", "old"), [("abcabc", 3), ("abcabc", 6), ("------", 2), ("abcabcabc", 4)])
def test_a_replacement_takes_what_its_predecessor_had_and_nothing_else_is_copied(kind, racks, old):
    cluster = PlannedCluster(racks)
    cluster.create("orders", 2 * len(racks), sealed_bytes=4 * MB, **KINDS[kind])
    cluster.settle()
    share = cluster.held()[old]

    cluster.kill(old)
    new = cluster.join(racks[old - 1])
    cluster.remove(old)
    cluster.settle()

    assert cluster.held()[new] == share
    assert cluster.copied.total() == share


@pytest.mark.parametrize("racks", ["abcabc", "------"])
@pytest.mark.parametrize("is_removed_first", [False, True])
def test_a_replacement_that_comes_after_the_repair_gets_its_share_too(racks, is_removed_first):
    cluster = PlannedCluster(racks)
    cluster.create("orders", 2 * len(racks), sealed_bytes=4 * MB)
    cluster.settle()
    share = cluster.held()[3]

    cluster.kill(3)
    cluster.fail_over()
    cluster.settle()
    if is_removed_first:
        cluster.remove(3)
        cluster.settle()
    new = cluster.join(racks[2])
    if not is_removed_first:
        cluster.remove(3)

    cluster.image = ClusterImage.restore(cluster.image.snapshot())
    cluster.balance = Balance()
    cluster.settle()
    assert cluster.held()[new] == pytest.approx(share, rel=0.1)

    added = cluster.join(racks[2])
    cluster.settle()
    assert cluster.held()[added] == 0


def without_nodes(racks, *gone, replicas=3):
    """A cluster that has repaired the loss of some nodes, and what the first of them held."""
    cluster = PlannedCluster(racks)
    cluster.create("orders", 4 * len(racks), replicas=replicas, sealed_bytes=4 * MB)
    cluster.settle()
    share = cluster.held()[gone[0]]

    for node_id in gone:
        cluster.kill(node_id)
        cluster.remove(node_id)
        cluster.settle()
    return cluster, share


@pytest.mark.parametrize(("racks", "gone"), [("------", (2, 5)), ("abcabcabc", (3, 6)), ("-----", (3,))])
def test_a_replacement_gets_its_share_beside_another_empty_node(racks, gone):
    cluster, share = without_nodes(racks, *gone)
    rack = racks[gone[0] - 1]
    new = cluster.join(rack)
    cluster.join(rack)
    cluster.settle()

    assert cluster.held()[new] == pytest.approx(share, rel=0.2)


@pytest.mark.parametrize(("racks", "replicas"), [("abcd", 3), ("abcde", 3), ("abc", 2)])
def test_the_replacement_of_a_racks_only_node_gets_its_share_from_the_other_racks(racks, replicas):
    cluster, share = without_nodes(racks, 3, replicas=replicas)
    new = cluster.join("c")
    cluster.settle()

    assert cluster.held()[new] == pytest.approx(share, rel=0.1)


def test_a_replacement_takes_no_replica_of_a_segment_that_still_lacks_one():
    cluster, _ = without_nodes("---", 3)
    cluster.join("-")

    assert [cluster.check().replica_moves for _ in range(5)] == [[]] * 5


STEPS = ("join", "remove", "stop another", "start it")


@pytest.mark.parametrize(
    "steps", [each for each in permutations(STEPS) if each.index("stop another") < each.index("start it")], ids=str
)
def test_a_replacement_gets_its_share_whenever_another_node_restarts(steps):
    cluster = PlannedCluster("------")
    cluster.create("orders", 24, sealed_bytes=4 * MB)
    cluster.settle()
    share = cluster.held()[5]
    cluster.kill(5)
    cluster.fail_over()
    cluster.settle()

    actions = {
        "join": lambda: cluster.join("-"),
        "remove": lambda: cluster.remove(5),
        "stop another": lambda: cluster.kill(2),
        "start it": lambda: cluster.apply(register(2)),
    }
    for step in steps:
        actions[step]()
    cluster.fail_over()
    cluster.settle()

    # Here, a removal also repairs the stopped node's replicas, so five nodes hold everything.
    holding = 5 if steps.index("stop another") < steps.index("remove") < steps.index("start it") else 6
    assert 0.9 * share <= cluster.held()[7] <= 1.1 * share * 6 / holding


def test_a_node_that_joins_while_another_restarts_gets_no_old_segments():
    cluster = PlannedCluster("abcabc")
    cluster.create("orders", 12, sealed_bytes=4 * MB)
    cluster.kill(3)
    cluster.join("c")
    cluster.apply(register(3, rack="c"))

    assert not cluster.image.pending_balance.successions


@pytest.mark.parametrize("where", ["sealed_bytes", "open_bytes"])
def test_small_topics_make_up_for_each_other_and_no_large_partition_is_copied(where):
    cluster = PlannedCluster("abcabc")
    cluster.settle()
    cluster.create("customers", 3, **{where: 10 * MB}, **COMPACT)
    small = {f"state-{number}": cluster.create(f"state-{number}", 1, open_bytes=100, **COMPACT) for number in range(48)}
    cluster.settle()

    for name, (partition,) in list(small.items()):
        if 4 in partition.assigned:
            cluster.apply(DeleteTopic(topic_id=cluster.image.topics_by_name[name].id))
    cluster.settle()

    assert not cluster.copied["customers"]
    assert max(cluster.image.led_counts.values()) - min(cluster.image.led_counts.values()) <= 1


def test_new_nodes_get_their_share_of_the_large_partitions_however_many_empty_ones_there_are():
    cluster = PlannedCluster("abc")
    cluster.create("empty", 60, **COMPACT)
    for number in range(6):
        cluster.create(f"large-{number}", 1, open_bytes=10 * MB, **COMPACT)
    cluster.join("abc")
    cluster.settle()

    assert set(cluster.held().values()) == {30 * MB}
    assert set(cluster.image.led_counts.values()) == {11}


def test_new_compacted_topics_begin_where_the_fewest_are():
    cluster = PlannedCluster("abcabc")
    tables = []
    for number in range(12):
        cluster.create(f"events-{number}", 3)
        tables += cluster.create(f"state-{number}", 3, **COMPACT)

    assert max(led(cluster, tables)) - min(led(cluster, tables)) <= 2


@pytest.mark.parametrize("where", ["sealed_bytes", "open_bytes"])
def test_moves_keep_to_the_limits_on_bytes_under_way_and_on_a_disk(where):
    cluster = PlannedCluster("abc")
    cluster.create("table", 24, **{where: 300 * MB}, **COMPACT)
    cluster.join("abc")
    cluster.disk_bytes[6] = 3 * GB

    under_way = []
    cluster.settle(lambda: under_way.append(surveyed(cluster).moving_bytes))

    assert 0 < max(under_way) <= MAX_MOVING_BYTES
    assert 0.6 * 3 * GB <= cluster.held()[6] <= 0.7 * 3 * GB


def test_a_partition_waits_until_its_leader_has_reported_its_size():
    cluster = PlannedCluster("abc")
    partitions = cluster.create("table", 24, open_bytes=300 * MB, **COMPACT)
    cluster.join("abc")
    cluster.silent.add(2)

    copied = [0]
    cluster.settle(lambda: copied.append(cluster.copied.total()))
    assert 0 < max(after - before for before, after in pairwise(copied)) <= MAX_MOVING_BYTES

    cluster.silent.clear()
    cluster.settle()
    assert led(cluster, partitions) == [4] * 6


def test_the_bytes_to_move_include_the_partitions_that_wait_but_not_those_of_a_dead_node():
    cluster = PlannedCluster("abc")
    cluster.create("table", 12, open_bytes=300 * MB, **COMPACT)
    cluster.join("abc")
    cluster.check()
    plan = cluster.check()
    assert plan.later_bytes + surveyed(cluster).moving_bytes == pytest.approx(6 * 3 * 300 * MB)

    cluster.kill(5)
    cluster.copy()
    assert surveyed(cluster).moving_bytes == 0


@pytest.mark.parametrize("kind", ["ordinary", "compacted"])
def test_data_leaves_a_filling_disk_and_does_not_come_back(kind):
    cluster = PlannedCluster("abcabc")
    cluster.create("table", 18, open_bytes=GB, **KINDS[kind])
    cluster.create("empty", 6, **KINDS[kind])
    cluster.settle()
    cluster.disk_bytes[1] = 10 * GB
    cluster.settle()

    assert cluster.held()[1] == 7 * GB
    assert cluster.copied.total() == 2 * GB


@pytest.mark.parametrize("kind", ["ordinary", "compacted"])
@pytest.mark.parametrize("percent", [76, 90])
def test_filled_disks_get_their_leaders_back(kind, percent):
    cluster = PlannedCluster("----")
    partitions = cluster.create("orders", 32, sealed_bytes=GB, **KINDS[kind])
    cluster.disk_bytes = dict.fromkeys((2, 3, 4), 24 * GB * 100 // percent) | {1: 24 * GB * 100 // 70}
    for index, partition in enumerate(partitions):
        cluster.roll((cluster.image.topics_by_name["orders"].id, index), sorted(partition.assigned))
    assert [uneven.counts_leaders for uneven in surveyed(cluster).uneven] == [True]

    cluster.settle()
    assert led(cluster, partitions) == [8, 8, 8, 8]
    assert not cluster.copied.total()
    assert not surveyed(cluster).uneven


def test_a_new_controller_finishes_the_balancing_and_a_later_one_moves_nothing():
    cluster = PlannedCluster("---")
    cluster.settle()
    cluster.create("table", 4, replicas=1, sealed_bytes=MB, **COMPACT)
    cluster.join("-")
    cluster.check()

    cluster.image = ClusterImage.restore(cluster.image.snapshot())
    partitions = cluster.image.topics_by_name["table"].partitions
    cluster.balance = Balance()
    cluster.settle()
    assert led(cluster, partitions) == [1, 1, 1, 1]

    cluster.roll((cluster.image.topics_by_name["table"].id, 0), partitions[1].assigned)
    cluster.balance = Balance()
    cluster.settle()
    assert sorted(led(cluster, partitions)) == [0, 1, 1, 2], "that isn't uneven enough to copy anything"


@pytest.mark.parametrize("kind", ["ordinary", "compacted"])
def test_leaders_move_once_their_share_group_has_left(kind):
    cluster = PlannedCluster("abc")
    partitions = cluster.create("jobs", 6, **KINDS[kind])
    cluster.shared = {(cluster.image.topics_by_name["jobs"].id, index) for index in range(6)}
    cluster.join("abc")
    cluster.settle()
    assert led(cluster, partitions) == [2, 2, 2, 0, 0, 0]

    cluster.shared.clear()
    cluster.settle()
    assert led(cluster, partitions) == [1] * 6


@pytest.mark.parametrize("seed", seeds(4, 500))
def test_any_history_comes_to_rest_within_the_limits(seed):
    """Topics of very different sizes, nodes that come and go, disks near their limits, and new controllers."""
    chance = Random(seed)
    racks = chance.choice(["abcabc", "abcabcabc", "aabbc", "abcd", "aaabb", "-----", "-------"])
    cluster = PlannedCluster(racks[:3] if chance.random() < 0.5 else racks)
    for number in range(chance.randint(2, 5)):
        sizes = {chance.choice(["sealed_bytes", "open_bytes"]): chance.choice([0, 4000, MB, 30 * MB, 300 * MB])}
        kind = chance.choice([{}, COMPACT, COMPACT])
        cluster.create(f"topic-{number}", chance.randint(1, 12), replicas=chance.choice([2, 3]), **sizes, **kind)

    def racks_by_segment():
        layout = {node.id: node.rack or node.id for node in cluster.image.nodes.values()}
        return {
            (topic.name, index, segment.id): len({layout[node_id] for node_id in segment.holders})
            for topic, index, partition in cluster.image.partitions()
            for segment in partition.sealed
        }

    def settle():
        seen_racks = racks_by_segment()
        seen_bytes = cluster.held()

        def check_step():
            if chance.random() < 0.2:
                cluster.balance = Balance()
            for segment, count in racks_by_segment().items():
                assert count >= seen_racks.get(segment, 0)
                seen_racks[segment] = count

        cluster.settle(check_step)
        cluster.settle()
        if "-" in racks:  # a missing rack counts more than a disk's limit
            for node_id, total_bytes in cluster.disk_bytes.items():
                assert cluster.held()[node_id] <= max(seen_bytes[node_id], 0.7 * total_bytes)

    settle()
    for rack in racks[len(cluster.image.nodes) :]:
        cluster.disk_bytes[cluster.join(rack)] = chance.choice([2 * GB, 1000 * GB])
    settle()

    old = chance.choice(list(cluster.image.nodes))
    cluster.kill(old)
    cluster.join(racks[old - 1] * chance.randint(0, 1))
    cluster.remove(old)
    cluster.disk_bytes.clear()
    settle()

    assert not cluster.image.pending_balance.since_index
    assert not surveyed(cluster).uneven
    copied = cluster.copied.total()
    cluster.balance = Balance()
    cluster.settle()
    assert cluster.copied.total() == copied
