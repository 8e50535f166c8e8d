"""CreatePartitions: adding partitions, and the requests that are rejected."""

from pathlib import Path
from typing import Any

import pytest
from support.metadata.handler_fakes import FakeNode, answer
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node

from walrusmq.broker.handlers.create_partitions import create_partitions
from walrusmq.broker.metadata.commands import CreateTopic, NewPartition
from walrusmq.broker.metadata.topics import MAX_PARTITIONS_PER_REQUEST, OFFSETS_TOPIC
from walrusmq.protocol.errors import ErrorCode, InvalidPartitions
from walrusmq.protocol.messages.create_partitions import (
    CreatePartitionsAssignment,
    CreatePartitionsRequest,
    CreatePartitionsTopic,
)


def with_topics(*names: str, assigned: list[int] | None = None, partitions: int = 2) -> FakeNode:
    node = FakeNode()
    for other in (2, 3):
        node.join(other)
    for name in names:
        parts = [NewPartition(assigned=assigned or [1]) for _ in range(partitions)]
        node.apply(
            CreateTopic(
                topic_id=name.encode().rjust(16, b"_")[:16], name=name, partitions=parts, copies=len(parts[0].assigned)
            )
        )
    return node


def wish(name: str, count: int, *assigned: list[int]) -> CreatePartitionsTopic:
    assignments = [CreatePartitionsAssignment(broker_ids=nodes) for nodes in assigned] if assigned else None
    return CreatePartitionsTopic(name=name, count=count, assignments=assignments)


def grow(node: FakeNode, *topics: CreatePartitionsTopic, timeout_ms: int = 5000, **more: Any) -> list[tuple[str, int]]:
    request = CreatePartitionsRequest(topics=list(topics), timeout_ms=timeout_ms, **more)
    return [(each.name, each.error_code) for each in answer(create_partitions, request, node, 3).results]


def assigned_nodes(node: FakeNode, name: str) -> list[tuple[int, ...]]:
    return [partition.assigned for partition in node.image.topics_by_name[name].partitions]


@pytest.mark.parametrize("version", range(4))
def test_a_topic_grows_to_the_requested_count(version: int) -> None:
    node = with_topics("a")
    request = CreatePartitionsRequest(topics=[wish("a", 5)], timeout_ms=5000)
    (result,) = answer(create_partitions, request, node, version).results
    assert (result.name, result.error_code, result.error_message) == ("a", 0, None)
    assert len(node.image.topics_by_name["a"].partitions) == 5


def test_new_partitions_continue_the_round_robin_with_the_same_replica_count() -> None:
    node = with_topics("a", assigned=[2, 3], partitions=1)
    assert grow(node, wish("a", 4)) == [("a", 0)]
    assert assigned_nodes(node, "a") == [(2, 3), (3, 1), (1, 2), (2, 3)]


def test_new_partitions_follow_an_explicit_assignment() -> None:
    node = with_topics("a")
    assert grow(node, wish("a", 4, [3], [2])) == [("a", 0)]
    assert assigned_nodes(node, "a") == [(1,), (1,), (3,), (2,)]


@pytest.mark.parametrize("count", [2, 1, 0, -1])
def test_the_count_must_increase(count: int) -> None:
    assert grow(with_topics("a"), wish("a", count)) == [("a", ErrorCode.INVALID_PARTITIONS)]


def test_the_offsets_topic_cannot_grow() -> None:
    """More partitions would hide the committed offsets, as happens in Kafka."""
    node = with_topics(OFFSETS_TOPIC)
    assert grow(node, wish(OFFSETS_TOPIC, 3)) == [(OFFSETS_TOPIC, ErrorCode.INVALID_PARTITIONS)]
    assert len(node.image.topics_by_name[OFFSETS_TOPIC].partitions) == 2


@pytest.mark.parametrize("name", ["none", "a b", "", "__cluster_metadata"])
def test_an_unknown_topic_is_rejected(name: str) -> None:
    assert grow(with_topics(), wish(name, 3)) == [(name, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)]


@pytest.mark.parametrize(
    "assigned", [[[1], [1]], [[9]], [[1, 1]], [[]], [[1, 2]]], ids=["many", "unknown", "twice", "none", "replicas"]
)
def test_an_invalid_assignment_is_rejected(assigned: list[list[int]]) -> None:
    node = with_topics("a")
    assert grow(node, wish("a", 3, *assigned)) == [("a", ErrorCode.INVALID_REPLICA_ASSIGNMENT)]
    assert not node.proposed


def test_an_empty_assignment_is_rejected() -> None:
    topic = CreatePartitionsTopic(name="a", count=3, assignments=[])
    assert grow(with_topics("a"), topic) == [("a", ErrorCode.INVALID_REPLICA_ASSIGNMENT)]


def test_a_duplicate_topic_is_rejected_once_and_the_others_grow() -> None:
    node = with_topics("a", "b")
    assert grow(node, wish("a", 3), wish("a", 4), wish("b", 3)) == [("a", ErrorCode.INVALID_REQUEST), ("b", 0)]
    assert (len(assigned_nodes(node, "a")), len(assigned_nodes(node, "b"))) == (2, 3)


def test_one_failing_topic_does_not_affect_the_others() -> None:
    node = with_topics("a", "b", "c")
    node.refusals = [InvalidPartitions("somebody was faster")]
    assert grow(node, wish("a", 3), wish("none", 3), wish("b", 3)) == [
        ("a", ErrorCode.INVALID_PARTITIONS),
        ("none", ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        ("b", 0),
    ]


def test_validating_changes_nothing() -> None:
    node = with_topics("a")
    assert grow(node, wish("a", 3), wish("none", 3), validate_only=True) == [
        ("a", 0),
        ("none", ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
    ]
    assert not node.proposed


@pytest.mark.parametrize("timeout_ms", [0, -1])
def test_nothing_is_created_without_a_positive_timeout(timeout_ms: int) -> None:
    node = with_topics("a", "b")
    assert grow(node, wish("a", 3), wish("none", 3), wish("b", 3), wish("b", 3), timeout_ms=timeout_ms) == [
        ("b", ErrorCode.INVALID_REQUEST),
        ("a", ErrorCode.REQUEST_TIMED_OUT),
        ("none", ErrorCode.REQUEST_TIMED_OUT),
    ]
    assert not node.proposed


def test_too_many_partitions_fail_the_whole_request() -> None:
    node = with_topics("a", "b")
    assert grow(node, wish("a", 3), wish("b", MAX_PARTITIONS_PER_REQUEST + 2)) == [
        ("a", ErrorCode.POLICY_VIOLATION),
        ("b", ErrorCode.POLICY_VIOLATION),
    ]
    assert not node.proposed


async def test_a_new_partition_is_served_at_once_and_after_a_restart(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", 1)
        answered = await wire.ask(CreatePartitionsRequest(topics=[wish("t", 3)], timeout_ms=10_000), 3)
        assert answered.results[0].error_code == 0
        sent = await wire.ask(produce("t", batch_of(b"x"), partition=2), 9)
        assert sent.responses[0].partition_responses[0].error_code == 0
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        found = (await wire.ask(fetch("t", 0, partition=2), 11)).responses[0].partitions[0]
        assert (found.error_code, found.high_watermark) == (0, 1)


@pytest.mark.parametrize(("count", "code"), [(5, ErrorCode.NONE), (6, ErrorCode.POLICY_VIOLATION)])
def test_the_topics_of_a_request_share_its_limit_exactly(monkeypatch, count: int, code: ErrorCode) -> None:
    monkeypatch.setattr("walrusmq.broker.handlers.create_partitions.MAX_PARTITIONS_PER_REQUEST", 5)

    assert grow(with_topics("a", "b"), wish("a", 4), wish("b", count), validate_only=True) == [("a", code), ("b", code)]


@pytest.mark.parametrize("is_by_hand", [False, True])
@pytest.mark.parametrize("assigned", [[1], [1, 2]])
def test_new_partitions_are_synced_if_replicated_and_automatic_unless_placed_by_hand(assigned, is_by_hand) -> None:
    node = with_topics("a", assigned=assigned)

    grow(node, wish("a", 3, *[assigned] * is_by_hand))

    (command,) = node.proposed
    assert (command.is_synced, command.is_automatic) == (len(assigned) > 1, not is_by_hand)
