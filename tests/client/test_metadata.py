"""What a client believes about leaders, after responses that may be older than its hints."""

import pytest

from walrusmq.client.metadata import NO_TOPIC_ID, Metadata, Node, is_legal_topic_name
from walrusmq.protocol.messages.metadata import (
    MetadataResponse,
    MetadataResponseBroker,
    MetadataResponsePartition,
    MetadataResponseTopic,
)
from walrusmq.protocol.messages.produce import LeaderIdAndEpoch, NodeEndpoint


def response(*leaders, topic_id=b"id", nodes=(1, 2), code=0):
    """Each partition of ``t`` has a leader and an epoch. The response lists them backwards, after two odd topics."""
    partitions = [
        MetadataResponsePartition(partition_index=at, leader_id=leader, leader_epoch=epoch)
        for at, (leader, epoch) in enumerate(leaders)
    ]
    topics = [
        MetadataResponseTopic(name=None),
        MetadataResponseTopic(name="gone", error_code=3),
        MetadataResponseTopic(name="t", topic_id=topic_id, error_code=code, partitions=partitions[::-1]),
    ]
    brokers = [MetadataResponseBroker(node_id=number, host="h", port=number, rack="r") for number in nodes]
    return MetadataResponse(brokers=brokers, topics=topics, cluster_id="c", controller_id=2)


def known(topic_id=b"id"):
    metadata = Metadata()
    metadata.apply(response((1, 5), (2, 5), topic_id=topic_id))
    return metadata


def leaders(metadata):
    return [metadata.leader("t", partition) for partition in range(3)]


def test_a_response_describes_the_whole_cluster():
    metadata = known()
    assert (metadata.cluster_id, metadata.controller_id, list(metadata.topics)) == ("c", 2, ["t"])
    assert metadata.nodes == {1: Node(1, "h", 1, "r"), 2: Node(2, "h", 2, "r")}
    assert (leaders(metadata), metadata.leader("t", -1), metadata.leader("gone", 0)) == ([1, 2, None], None, None)


@pytest.mark.parametrize(
    ("old_id", "later", "expected"),
    [
        (b"id", response((2, 4), (1, 5), (1, 0)), [1, 1, 1]),
        (b"id", response((2, 6)), [2, None, None]),
        (b"id", response((2, 4), (2, 5), nodes=[2]), [2, 2, None]),
        (b"id", response((2, 4), (1, 4), topic_id=b"new"), [2, 1, None]),
        (NO_TOPIC_ID, response((2, 4), (1, 4), topic_id=NO_TOPIC_ID), [2, 1, None]),
        (b"id", response((1, 5), code=3), [None] * 3),
    ],
)
def test_an_older_epoch_replaces_no_live_leader_of_the_same_topic(old_id, later, expected):
    metadata = known(old_id)
    for _ in range(2):
        metadata.apply(later)
        assert leaders(metadata) == expected


@pytest.mark.parametrize(
    ("topic", "partition", "leader", "epoch", "expected"),
    [
        ("t", 0, 2, 6, [2, 2, None]),
        ("t", 1, 3, 6, [1, 3, None]),
        ("t", 0, 2, 5, None),
        ("t", 0, 4, 6, None),
        ("t", 2, 2, 6, None),
        ("gone", 0, 2, 6, None),
    ],
)
def test_a_hint_counts_once_if_it_names_a_newer_leader_with_an_address(topic, partition, leader, epoch, expected):
    metadata = known()
    hint = LeaderIdAndEpoch(leader_id=leader, leader_epoch=epoch)
    endpoints = [NodeEndpoint(node_id=3, host="h", port=3)]

    assert [metadata.follow(topic, partition, hint, endpoints) for _ in range(2)] == [expected is not None, False]
    assert leaders(metadata) == (expected or [1, 2, None])


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (lambda metadata: metadata.lose_leader("t", 1), [1, None, None]),
        (lambda metadata: metadata.lose_leader("t", 2), [1, 2, None]),
        (lambda metadata: metadata.lose_leader("gone", 0), [1, 2, None]),
        (lambda metadata: metadata.forget_node(1), [None, 2, None]),
        (lambda metadata: metadata.forget("t"), [None] * 3),
        (lambda metadata: metadata.apply(MetadataResponse()), [None] * 3),
        (lambda metadata: metadata.follow("t", 0, LeaderIdAndEpoch(leader_id=2, leader_epoch=6), []), [2, 2, None]),
    ],
)
def test_each_change_is_counted(change, expected):
    metadata = known()
    for _ in range(2):
        before = metadata.changes
        change(metadata)
        assert (leaders(metadata), metadata.changes > before) == (expected, True)


def test_a_topics_name_follows_kafkas_rule():
    legal = ["a", "...", "A-z_0.9", "x" * 249]
    assert list(filter(is_legal_topic_name, [*legal, "", ".", "..", "a b", "é", "a\n", "x" * 250, None])) == legal
