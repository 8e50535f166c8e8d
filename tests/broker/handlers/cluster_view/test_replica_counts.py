"""What counts as lacking replicas."""

from dataclasses import replace

import pytest
from support.metadata.made_up_images import SEGMENT_BYTES, image_with

from walrusmq.broker.handlers.cluster_view.replica_counts import count_replicas
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from walrusmq.broker.placement.survey import survey
from walrusmq.runtime.timing.time_slicer import run_to_end
from walrusmq.segments.log_config import LogConfig


def counted(image, **config):
    return run_to_end(count_replicas(image, lambda _: LogConfig(**config)))


@pytest.mark.parametrize(
    ("facts", "expected", "awaited"),
    [
        pytest.param({}, (0, 0, 0), set(), id="all is well"),
        pytest.param({"dead": [3]}, (1, 0, 0), set(), id="a follower is dead"),
        pytest.param({"restarted": [3]}, (1, 0, 0), set(), id="a follower has restarted"),
        pytest.param({"members": (1, 2)}, (1, 0, 0), set(), id="a follower is missing"),
        pytest.param({"members": (1, 2), "nodes": 2, "copies": 0}, (0, 0, 0), set(), id="auto on two nodes"),
        pytest.param({"dead": [1]}, (1, 0, 1), set(), id="a failover is due"),
        pytest.param({"restarted": [1]}, (1, 0, 1), set(), id="the leader has restarted"),
        pytest.param({"dead": [1], "wiped": [2, 3]}, (1, 1, 1), {1}, id="the only witness is dead"),
        pytest.param({"dead": [2, 3]}, (1, 1, 0), {2, 3}, id="too few nodes are live"),
        pytest.param({"dead": [2, 3], "nodes": 5}, (1, 1, 0), set(), id="others can replace them"),
        pytest.param({"members": (1,), "copies": 1, "dead": [1]}, (1, 1, 1), {1}, id="the only replica is down"),
        pytest.param({"members": (1,), "copies": 1, "restarted": [1]}, (0, 0, 0), set(), id="and is back"),
    ],
)
def test_an_open_segment(facts, expected, awaited):
    counts = counted(image_with(**facts))
    found = counts.under_replicated_partitions, counts.partitions_under_min_insync, counts.partitions_without_leader
    assert (found, counts.awaited_nodes) == (expected, awaited)
    assert counts.unwritable_partitions == max(expected[1:])


def test_the_topics_settings_count():
    assert counted(image_with(dead=[3]), min_insync_replicas=3).awaited_nodes == {3}
    assert not counted(image_with(dead=[1], wiped=[2, 3]), allows_unclean_election=True).awaited_nodes


def test_sealed_segments_are_counted_by_their_live_holders():
    many = 1001
    image = image_with(sealed=[(1, 2, 3), (1,), (5,), (4,), *[(1, 2, 4)] * many], nodes=5, dead=[4, 5])
    sealed = image.topics_by_name["t"].partitions[0].sealed
    sealed[2] = replace(sealed[2], size_bytes=0)
    image.topics_by_name["t"].partitions[0].segments_changed()
    counts = counted(image)
    assert (counts.unreadable_segments, counts.awaited_nodes) == (1, {4})
    assert (counts.under_replicated_segments, counts.repair_bytes) == (1 + many, (2 + many) * SEGMENT_BYTES)
    assert counts.held_segments == {1: 3 + many, 2: 2 + many, 3: 2, 4: 1 + many}


@pytest.mark.parametrize(("racks", "expected"), [("", 0), ("aaaa", 0), ("aaab", 2), ("aabb", 0)])
def test_replicas_in_one_rack_count_only_if_there_is_another(racks, expected):
    image = image_with(sealed=[(1, 2, 3), (1,)], nodes=4, racks=racks)
    assert run_to_end(survey(image, lambda _: LogConfig())).only_in_rack.total() == expected


@pytest.mark.parametrize("name", ["t", OFFSETS_TOPIC, TRANSACTIONS_TOPIC])
@pytest.mark.parametrize(
    ("facts", "is_short", "is_unwritable"),
    [({}, False, False), ({"dead": [3]}, True, False), ({"dead": [1]}, False, True), ({"dead": [2, 3]}, False, True)],
)
def test_each_partition_counts_for_its_topic_and_for_what_that_stores(name, facts, is_short, is_unwritable):
    image = image_with(**facts, partitions=2)
    image.topics[bytes(16)].name = name

    counts = counted(image)

    assert counts.under_replicated_partitions == 2 * bool(facts)
    assert counts.partitions_without_leader == 2 * (facts == {"dead": [1]})
    assert counts.partitions_under_min_insync == 2 * (facts == {"dead": [2, 3]})
    assert counts.short_internal_partitions == 2 * (is_short and name != "t")
    assert counts.unwritable_partitions == 2 * is_unwritable
    assert counts.unwritable_group_partitions == 2 * (is_unwritable and name == OFFSETS_TOPIC)
    assert counts.unwritable_transaction_partitions == 2 * (is_unwritable and name == TRANSACTIONS_TOPIC)
    assert (list(counts.lacking_topics), list(counts.unavailable_topics)) == (
        [name] * bool(facts),
        [name] * is_unwritable,
    )


@pytest.mark.parametrize(
    ("holders", "is_lacking", "is_unavailable"), [((1, 2, 3), False, False), ((1, 2), True, False), ((4,), True, True)]
)
def test_sealed_segments_alone_can_make_a_topic_lack_replicas(holders, is_lacking, is_unavailable):
    counts = counted(image_with(sealed=[holders] * 2, nodes=4, dead=[4]))

    assert (list(counts.lacking_topics), list(counts.unavailable_topics)) == (
        ["t"] * is_lacking,
        ["t"] * is_unavailable,
    )
    assert counts.unreadable_segments == 2 * is_unavailable


@pytest.mark.parametrize("is_stored", [False, True])
def test_a_segment_in_the_object_store_needs_no_replicas_and_the_others_wait_for_their_upload(is_stored):
    image = image_with(sealed=[(4,), (4,), (1,), (1, 2), (1, 2)], nodes=4, dead=[4])
    partition = image.topics_by_name["t"].partitions[0]
    partition.sealed[:3] = [replace(segment, stored_key="key") for segment in partition.sealed[:3]]
    partition.segments_changed()

    counts = counted(image, is_stored=is_stored)

    assert (counts.stored_segments, counts.stored_bytes) == (3, 3 * SEGMENT_BYTES)
    assert (counts.unreadable_segments, counts.under_replicated_segments) == (0, 2)
    assert counts.upload_bytes == 2 * SEGMENT_BYTES * is_stored
    assert dict(counts.held_segments) == {1: 4, 2: 3, 3: 1, 4: 2}


@pytest.mark.parametrize(
    ("copies", "config", "asked"),
    [
        (1, {}, None),
        (2, {}, 2),
        (2, {"is_reserved": True}, None),
        (0, {}, None),
        (0, {"min_insync_replicas": 2}, 2),
        (0, {"min_insync_replicas": 5}, 3),
    ],
)
def test_a_topic_asks_for_its_replication_factor_or_else_for_its_minimum(copies, config, asked):
    counts = counted(image_with(copies=copies), **config)

    assert counts.asked_replicas.get("t") == asked
    assert list(counts.single_copy_topics) == ["t"] * (copies == 1)


@pytest.mark.parametrize(
    ("lineage", "is_stored", "segments"),
    [({}, True, 2), ({"origins": "a"}, True, 6), ({"former_folder": "old"}, True, 6), ({"origins": "a"}, False, 0)],
)
def test_segments_in_an_earlier_folder_of_the_store_wait_for_their_upload_too(lineage, is_stored, segments):
    image = image_with(sealed=[(1,)] * 4, partitions=2)
    image.store = image.store._replace(folder="new")
    image.store_lineage = image.store_lineage._replace(**lineage)
    for partition in image.topics_by_name["t"].partitions:
        for place, key in enumerate(["new/1", "old/2", "old/3"]):
            partition.sealed[place] = replace(partition.sealed[place], stored_key=key)
        partition.segments_changed()

    counts = counted(image, is_stored=is_stored)

    assert (counts.upload_bytes, counts.stored_segments) == (segments * SEGMENT_BYTES, 6)
