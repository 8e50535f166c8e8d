"""Metadata: topics by name and id, nodes and their addresses, creation on demand."""

import asyncio
from typing import Any

import pytest
from support.metadata.handler_fakes import FakeConnection, FakeContext, FakeNode, answer

from walrusmq.broker.forwarding.stale_clients import OWN_SOFTWARE
from walrusmq.broker.handlers.cluster_view.view_state import MAX_ENCODED_RESPONSES
from walrusmq.broker.handlers.metadata import MIN_PARTITIONS_TO_KEEP, metadata
from walrusmq.broker.metadata.commands import CreateTopic, NewPartition, RolloverSegment
from walrusmq.broker.server.handling import EncodedResponse
from walrusmq.protocol.errors import ErrorCode, KafkaStorageError, TopicAlreadyExists
from walrusmq.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic, MetadataResponse
from walrusmq.protocol.primitives import ZERO_UUID
from walrusmq.segments.rollover_reason import RolloverReason

ALL_VERSIONS = range(14)
NOBODY = bytes(15) + b"\7"
NO_OPERATIONS = -0x8000_0000


def topic_id(name: str) -> bytes:
    return name.encode().rjust(16, b"_")


def with_topics(*names: str, partitions: int = 1, **settings: Any) -> FakeNode:
    node = FakeNode(**settings)
    for name in names:
        node.apply(
            CreateTopic(topic_id=topic_id(name), name=name, partitions=[NewPartition(assigned=[1])] * partitions)
        )
    return node


def by_name(*names: str, **more: Any) -> MetadataRequest:
    return MetadataRequest(topics=[MetadataRequestTopic(name=name) for name in names], **more)


def by_id(*ids: bytes, name: str | None = None) -> MetadataRequest:
    return MetadataRequest(topics=[MetadataRequestTopic(topic_id=id_, name=name) for id_ in ids])


def ask(request: MetadataRequest, node: FakeNode, version: int = 13, **connection: Any) -> Any:
    return answer(metadata, request, node, version, **connection)


def codes(response: Any) -> dict[str | None, int]:
    return {topic.name: topic.error_code for topic in response.topics}


@pytest.mark.parametrize("version", ALL_VERSIONS)
def test_a_topic_is_described_with_leader_and_replicas(version: int) -> None:
    response = ask(by_name("a"), with_topics("a", "b", partitions=2), version)
    [topic] = response.topics
    assert (topic.error_code, topic.name, topic.is_internal) == (0, "a", False)
    assert topic.topic_id == (topic_id("a") if version >= 10 else ZERO_UUID)
    assert [partition.partition_index for partition in topic.partitions] == [0, 1]
    for partition in topic.partitions:
        assert (partition.error_code, partition.leader_id) == (0, 1)
        assert partition.leader_epoch == (0 if version >= 7 else -1)
        assert partition.replica_nodes == partition.isr_nodes == [1]
        assert partition.offline_replicas == []


@pytest.mark.parametrize("version", ALL_VERSIONS)
def test_null_selects_all_topics_and_so_does_an_empty_list_in_version_0(version: int) -> None:
    node = with_topics("a", "b")
    everything = MetadataRequest(topics=[] if version == 0 else None)
    assert codes(ask(everything, node, version)) == {"a": 0, "b": 0}
    if version:
        assert codes(ask(by_name(), node, version)) == {}


def test_the_response_has_the_cluster_id_and_the_controller() -> None:
    node = FakeNode()
    response = ask(by_name(), node)
    assert (response.cluster_id, response.controller_id, response.error_code) == (node.me.cluster_id, 1, 0)


def test_a_node_advertises_the_address_that_the_client_connected_to() -> None:
    [broker] = ask(by_name(), FakeNode(), local_host="192.168.7.7", local_port=19092).brokers
    assert (broker.node_id, broker.host, broker.port, broker.rack) == (1, "192.168.7.7", 19092, None)


def test_other_nodes_are_listed_by_id_with_their_matching_listener() -> None:
    node = FakeNode()
    node.join(3, CLIENT=("three", 3000))
    node.join(2, "rack", CLIENT=("two", 2000), OTHER=("other", 1))
    node.join(4, OTHER=("four", 4000))
    brokers = [(each.node_id, each.host, each.port, each.rack) for each in ask(by_name(), node).brokers]
    assert brokers[1:] == [(2, "two", 2000, "rack"), (3, "three", 3000, None)]


def test_a_duplicate_name_is_answered_once() -> None:
    assert len(ask(by_name("a", "a"), with_topics("a")).topics) == 1


def test_unknown_and_illegal_names_get_different_errors() -> None:
    response = ask(by_name("none", "a b", "", "a", allow_auto_topic_creation=False), with_topics("a"))
    assert codes(response) == {"a": 0, "none": 3, "a b": 17, "": 17}
    for topic in response.topics[1:]:
        assert (topic.topic_id, topic.partitions) == (ZERO_UUID, [])


def test_the_leader_epoch_is_up_to_date_after_a_rollover() -> None:
    node = with_topics("a")
    before = ask(by_name("a"), node).topics[0].partitions[0].leader_epoch
    node.apply(
        RolloverSegment(
            topic_id=topic_id("a"), partition=0, segment_id=1, leader=1, leader_incarnation=node.me.incarnation,
            first_offset=0, end_offset=5, size_bytes=100, members=[1], reason=RolloverReason.RECOVERY, next_leader=1,
            next_members=[1],
        )
    )  # fmt: skip
    assert (before, ask(by_name("a"), node).topics[0].partitions[0].leader_epoch) == (0, 1)


def test_a_partition_on_a_missing_node_has_no_leader() -> None:
    node = with_topics("a")
    del node.image.nodes[1]
    [partition] = ask(by_name("a"), node).topics[0].partitions
    assert (partition.error_code, partition.leader_id) == (ErrorCode.LEADER_NOT_AVAILABLE, -1)
    assert partition.offline_replicas == [1]


@pytest.mark.parametrize("version", [12, 13])
def test_topics_are_found_by_id(version: int) -> None:
    node = with_topics("a", "b")
    response = ask(by_id(topic_id("a"), NOBODY, topic_id("a")), node, version)
    assert codes(response) == {None: ErrorCode.UNKNOWN_TOPIC_ID, "a": 0}
    assert [topic.topic_id for topic in response.topics] == [NOBODY, topic_id("a")]


@pytest.mark.parametrize("version", [12, 13])
def test_names_are_ignored_if_the_request_has_ids(version: int) -> None:
    node = with_topics("a", "b")
    assert codes(ask(by_id(topic_id("a"), name="b"), node, version)) == {"a": 0}
    mixed = MetadataRequest(topics=[*by_name("b", "new").topics, *by_id(topic_id("a"), name="").topics])  # type: ignore
    assert codes(ask(mixed, node, version)) == {"a": 0}
    assert not node.proposed


@pytest.mark.parametrize("version", [10, 11])
def test_ids_are_refused_before_version_12(version: int) -> None:
    for request in (by_id(topic_id("a")), by_id(topic_id("a"), name="a"), by_id(ZERO_UUID)):
        response = ask(request, with_topics("a"), version)
        [topic] = response.topics
        assert topic.error_code == ErrorCode.INVALID_REQUEST
        assert topic.name == (request.topics[0].name or "")  # type: ignore[index]
        assert (response.brokers, response.cluster_id, response.controller_id) == ([], None, -1)


@pytest.mark.parametrize("version", [12, 13])
def test_a_topic_without_a_name_or_id_fails_the_request_as_in_kafka(version: int) -> None:
    request = MetadataRequest(topics=[MetadataRequestTopic(name=None), MetadataRequestTopic(name="a")])
    response = ask(request, with_topics("a"), version)
    assert codes(response) == {"": -1, "a": -1}
    assert response.error_code == (-1 if version >= 13 else 0)


def test_authorized_operations_are_only_included_on_request() -> None:
    node = with_topics("a")
    silent = ask(by_name("a", "none", allow_auto_topic_creation=False), node, 8)
    assert silent.cluster_authorized_operations == NO_OPERATIONS
    assert {topic.topic_authorized_operations for topic in silent.topics} == {NO_OPERATIONS}
    request = by_name(
        "a", "none", "a b", allow_auto_topic_creation=False, include_topic_authorized_operations=True,
        include_cluster_authorized_operations=True,
    )  # fmt: skip
    told = ask(request, node, 8)
    assert told.cluster_authorized_operations == 8096
    assert {topic.topic_authorized_operations for topic in told.topics} == {3576}
    again = ask(by_name("a"), node, 8)
    assert again.topics[0].topic_authorized_operations == NO_OPERATIONS


def test_an_unknown_id_has_no_operations() -> None:
    request = by_id(NOBODY)
    request.include_topic_authorized_operations = True
    assert ask(request, FakeNode()).topics[0].topic_authorized_operations == NO_OPERATIONS


@pytest.mark.parametrize("version", ALL_VERSIONS)
def test_an_auto_created_topic_is_in_the_same_response(version: int) -> None:
    node = FakeNode(num_partitions=3)
    response = ask(by_name("new"), node, version)
    assert codes(response) == {"new": 0}
    assert len(response.topics[0].partitions) == 3
    assert [command.name for command in node.proposed] == ["new"]
    assert len(node.proposed[0].topic_id) == 16


def test_nothing_is_created_when_the_client_does_not_want_it() -> None:
    node = FakeNode()
    assert codes(ask(by_name("new", allow_auto_topic_creation=False), node)) == {"new": 3}
    assert not node.proposed


def test_nothing_is_created_when_the_node_does_not_allow_it() -> None:
    node = FakeNode(auto_create_topics_enable=False)
    assert codes(ask(by_name("new"), node)) == {"new": 3}
    assert not node.proposed


@pytest.mark.parametrize("name", ["", ".", "a b", "x" * 250])
def test_a_topic_with_an_illegal_name_is_not_created(name: str) -> None:
    node = FakeNode()
    assert codes(ask(by_name(name, "good"), node)) == {"good": 0, name: 17}
    assert [command.name for command in node.proposed] == ["good"]


def test_a_topic_with_a_colliding_name_is_not_created() -> None:
    node = with_topics("a.b")
    assert codes(ask(by_name("a_b"), node)) == {"a_b": 17}
    assert not node.proposed


@pytest.mark.parametrize("name", ["__share_group_state", "__cluster_metadata"])
def test_internal_topics_that_no_coordinator_uses_are_not_auto_created(name: str) -> None:
    node = FakeNode()
    response = ask(by_name(name), node)
    assert codes(response) == {name: 3}
    assert response.topics[0].is_internal == (name != "__cluster_metadata")
    assert not node.proposed


def test_asking_for_all_topics_creates_none() -> None:
    node = FakeNode()
    ask(MetadataRequest(topics=None), node)
    assert not node.proposed


def test_an_impossible_default_replication_factor_is_reported() -> None:
    node = FakeNode(default_replication_factor=3)
    assert codes(ask(by_name("new"), node)) == {"new": ErrorCode.INVALID_REPLICATION_FACTOR}


def test_a_failed_auto_creation_gets_a_retriable_error() -> None:
    node = FakeNode()
    node.refusals = [KafkaStorageError("disk full")]
    assert codes(ask(by_name("first", "second"), node)) == {"second": 0, "first": ErrorCode.LEADER_NOT_AVAILABLE}


def test_a_topic_that_another_client_created_meanwhile_is_described() -> None:
    node = with_topics("a")
    stolen = node.image.topics_by_name.pop("a")
    node.refusals = [TopicAlreadyExists("there")]
    request = by_name("a")

    async def propose(command: Any) -> Any:
        node.image.topics_by_name["a"] = stolen
        raise TopicAlreadyExists("there")

    node.propose = propose  # type: ignore[method-assign]
    assert codes(ask(request, node)) == {"a": 0}


def test_one_request_creates_a_bounded_number_of_partitions() -> None:
    node = FakeNode(num_partitions=6000)
    assert codes(ask(by_name("a", "b"), node)) == {"a": ErrorCode.POLICY_VIOLATION, "b": ErrorCode.POLICY_VIOLATION}
    assert not node.proposed


def test_responses_reflect_changes_to_the_image() -> None:
    node = with_topics("a")
    everything = MetadataRequest(topics=None)
    assert codes(ask(everything, node)) == {"a": 0}
    node.apply(CreateTopic(topic_id=NOBODY, name="b", partitions=[NewPartition(assigned=[1])]))
    assert codes(ask(everything, node)) == {"a": 0, "b": 0}


def outcome(request: MetadataRequest, node: FakeNode, version: int = 12, **connection: Any) -> Any:
    answered = metadata(request, FakeContext(node, version, FakeConnection(**connection)))  # type: ignore[arg-type]
    return asyncio.run(answered) if asyncio.iscoroutine(answered) else answered


MANY = MIN_PARTITIONS_TO_KEEP


def test_a_large_response_is_encoded_once_for_identical_requests() -> None:
    node = with_topics("a", partitions=MANY)
    everything = MetadataRequest(topics=None)
    first = outcome(everything, node)
    assert type(first) is EncodedResponse
    assert outcome(everything, node) is first
    assert outcome(everything, node, version=11) is not first
    assert outcome(everything, node, local_port=9192) is not first
    assert outcome(MetadataRequest(topics=None, include_topic_authorized_operations=True), node) is not first
    of_cluster = MetadataRequest(topics=None, include_cluster_authorized_operations=True)
    assert outcome(of_cluster, node, version=8) is not outcome(everything, node, version=8)
    assert outcome(everything, node) is first


def test_large_responses_are_also_cached_by_topic_name_and_id() -> None:
    node = with_topics("a", "b", partitions=MANY)
    for request, names in (
        (by_name("a"), {"a"}),
        (by_name("b"), {"b"}),
        (by_name("a", "b"), {"a", "b"}),
        (by_id(topic_id("a")), {"a"}),
    ):
        first = outcome(request, node)
        assert outcome(request, node) is first
        assert set(codes(ask(request, node, 12))) == names


def test_small_responses_and_those_with_unknown_topics_are_not_cached() -> None:
    node = with_topics("a", partitions=MANY)
    node.apply(CreateTopic(topic_id=NOBODY, name="small", partitions=[NewPartition(assigned=[1])]))
    assert type(outcome(by_name("small"), node)) is MetadataResponse
    assert type(outcome(by_name("a", "none", allow_auto_topic_creation=False), node)) is MetadataResponse


def test_cached_responses_have_the_right_client_specific_fields() -> None:
    node = with_topics("a", partitions=MANY)
    for port in (1000, 2000):
        for wants in (True, False):
            request = MetadataRequest(topics=None, include_topic_authorized_operations=wants)
            response = ask(request, node, 10, local_port=port)
            assert [broker.port for broker in response.brokers] == [port]
            assert response.topics[0].topic_authorized_operations == (3576 if wants else NO_OPERATIONS)


def test_a_large_response_with_errors_stays_decoded_so_they_can_be_counted() -> None:
    node = with_topics("a", partitions=MANY)
    del node.image.nodes[1]
    [topic] = outcome(MetadataRequest(topics=None), node).topics
    assert topic.partitions[0].error_code == ErrorCode.LEADER_NOT_AVAILABLE


def test_the_number_of_cached_responses_is_limited() -> None:
    node = with_topics("a", partitions=MANY)
    everything = MetadataRequest(topics=None)
    first = outcome(everything, node)
    for port in range(1, MAX_ENCODED_RESPONSES + 1):
        outcome(everything, node, local_port=port)
    assert outcome(everything, node) is not first


@pytest.mark.parametrize(
    ("names", "software", "leaders", "brokers", "controller"),
    [
        (["replicated", "elsewhere"], "", [-1, 2], [2], 2),
        (["replicated", "single"], "", [-1, 1], [1, 2], 1),
        (["elsewhere"], "", [2], [1, 2], 1),
        (["replicated"], OWN_SOFTWARE, [-1], [2], -1),
    ],
)
def test_a_node_without_a_lease_disowns_what_others_may_have_taken_over(names, software, leaders, brokers, controller):
    node = FakeNode()
    node.join(2, CLIENT=("two", 2000))
    for name, assigned in (("replicated", [1, 2]), ("single", [1]), ("elsewhere", [2, 1])):
        placed = [NewPartition(assigned=assigned)]
        node.apply(CreateTopic(topic_id=name.encode().ljust(16), name=name, partitions=placed, copies=len(assigned)))
    request = MetadataRequest(topics=[MetadataRequestTopic(name=name) for name in names])

    node.store.resources.lease.is_valid = False
    told = answer(metadata, request, node, 12, software=software)
    states = [(topic.partitions[0].leader_id, topic.partitions[0].error_code) for topic in told.topics]
    assert states == [(leader, ErrorCode.LEADER_NOT_AVAILABLE * (leader < 0)) for leader in leaders]
    assert ([broker.node_id for broker in told.brokers], told.controller_id) == (brokers, controller)

    node.store.resources.lease.is_valid = True
    told = answer(metadata, request, node, 12, software=software)
    assert (told.controller_id, [topic.partitions[0].error_code for topic in told.topics]) == (1, [0] * len(names))
