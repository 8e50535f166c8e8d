"""A change that one node has acknowledged is immediately visible on all others, so clients needn't retry."""

import os
import signal
import statistics
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from support.nodes.embedded import batch_of, fetch
from support.processes.clusters import ClusterOfProcesses, cluster
from support.processes.patient_nodes import patient_cluster
from support.waiting import eventually
from support.wire.raw_client import RawClient, produce_request

from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.create_partitions import CreatePartitionsRequest, CreatePartitionsTopic
from walrusmq.protocol.messages.create_topics import CreatableTopic, CreateTopicsRequest
from walrusmq.protocol.messages.delete_topics import DeleteTopicsRequest, DeleteTopicState
from walrusmq.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from walrusmq.protocol.messages.incremental_alter_configs import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from walrusmq.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic, MetadataResponseTopic
from walrusmq.protocol.records.batch import decode_batches

#: A response that overtakes its change does so only now and then, so each test repeats its request.
ROUNDS = 20
TIMEOUT_MS = 10_000
TOPIC = 2
HANGING_S = 0.5
"""How long a response waits for a hung node."""

pytestmark = pytest.mark.slow

type Clients = dict[int, RawClient]


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterOfProcesses]:
    with patient_cluster(tmp_path_factory.mktemp("cluster"), 3) as nodes:
        eventually(lambda: "voters: 3" in nodes.nodes[1].log_text())
        yield nodes
        assert not any("Traceback" in node.log_text() for node in nodes.nodes.values())


@pytest.fixture
def clients(nodes: ClusterOfProcesses) -> Iterator[Clients]:
    with ExitStack() as opened:
        yield {node_id: opened.enter_context(RawClient(node.bootstrap)) for node_id, node in nodes.nodes.items()}


def known(client: RawClient, name: str, may_create: bool = False) -> MetadataResponseTopic:
    asked = [MetadataRequestTopic(name=name)]
    answer = client.ask(MetadataRequest(topics=asked, allow_auto_topic_creation=may_create), 12)
    (topic,) = answer.topics
    assert isinstance(topic, MetadataResponseTopic)
    return topic


def create(client: RawClient, name: str) -> None:
    topic = CreatableTopic(name=name, num_partitions=1, replication_factor=1, assignments=[], configs=[])
    answer = client.ask(CreateTopicsRequest(topics=[topic], timeout_ms=TIMEOUT_MS), 7)
    assert answer.topics[0].error_code == ErrorCode.NONE, answer.topics[0].error_message


def cases(clients: Clients) -> Iterator[tuple[RawClient, list[RawClient], str]]:
    """For each round, yield the node to ask, the other nodes, and a new topic name."""
    for round_ in range(ROUNDS):
        asked = round_ % len(clients) + 1
        others = [client for node_id, client in clients.items() if node_id != asked]
        yield clients[asked], others, f"{os.urandom(4).hex()}-{round_}"


def test_a_new_topic_is_visible_on_every_node(clients: Clients) -> None:
    for asked, others, name in cases(clients):
        create(asked, name)
        assert [known(other, name).error_code for other in others] == [ErrorCode.NONE] * 2


def test_a_new_topic_can_be_written_and_read_immediately(clients: Clients) -> None:
    for asked, _, name in cases(clients):
        create(asked, name)
        (partition,) = known(asked, name).partitions
        leader = clients[partition.leader_id]
        produced = leader.ask(produce_request(name, batch_of(b"at once")), 9)
        assert produced.responses[0].partition_responses[0].error_code == ErrorCode.NONE
        fetched = leader.ask(fetch(name, 0), 12)
        (batch,) = decode_batches(fetched.responses[0].partitions[0].records)
        assert [record.value for record in batch.records] == [b"at once"]


def test_an_auto_created_topic_is_visible_on_every_node(clients: Clients) -> None:
    for asked, others, name in cases(clients):
        assert known(asked, name, may_create=True).error_code == ErrorCode.NONE
        assert [known(other, name).error_code for other in others] == [ErrorCode.NONE] * 2


def test_new_partitions_are_visible_on_every_node(clients: Clients) -> None:
    for asked, others, name in cases(clients):
        create(asked, name)
        more = [CreatePartitionsTopic(name=name, count=4, assignments=None)]
        answer = asked.ask(CreatePartitionsRequest(topics=more, timeout_ms=TIMEOUT_MS), 3)
        assert answer.results[0].error_code == ErrorCode.NONE
        assert [len(known(other, name).partitions) for other in others] == [4, 4]


def test_altered_settings_are_visible_on_every_node(clients: Clients) -> None:
    create(clients[1], "altered")
    for number, (asked, others, _) in enumerate(cases(clients)):
        config = AlterableConfig(name="retention.ms", config_operation=0, value=str(number))
        resource = AlterConfigsResource(resource_type=TOPIC, resource_name="altered", configs=[config])
        answer = asked.ask(IncrementalAlterConfigsRequest(resources=[resource]), 1)
        assert answer.responses[0].error_code == ErrorCode.NONE
        wanted = DescribeConfigsResource(
            resource_type=TOPIC, resource_name="altered", configuration_keys=["retention.ms"]
        )
        for other in others:
            found = other.ask(DescribeConfigsRequest(resources=[wanted]), 4)
            assert found.results[0].configs[0].value == str(number)


def test_a_deleted_topic_is_gone_from_every_node(clients: Clients) -> None:
    for asked, others, name in cases(clients):
        create(asked, name)
        deleted = DeleteTopicsRequest(topics=[DeleteTopicState(name=name)], timeout_ms=TIMEOUT_MS)
        assert asked.ask(deleted, 6).responses[0].error_code == ErrorCode.NONE
        codes = [known(other, name).error_code for other in others]
        assert codes == [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION] * 2


def test_a_hung_node_only_delays_the_others_briefly(tmp_path: Path) -> None:
    with cluster(tmp_path, 3) as nodes, ExitStack() as opened:
        eventually(lambda: nodes.voters(1) == {1, 2, 3})
        clients = {node_id: opened.enter_context(RawClient(node.bootstrap)) for node_id, node in nodes.nodes.items()}
        create_while_one_hangs(nodes, clients)
        assert not any("Traceback" in node.log_text() for node in nodes.nodes.values())


def create_while_one_hangs(nodes: ClusterOfProcesses, clients: Clients) -> None:
    controller = nodes.controller(1)
    hanging, asked = (node_id for node_id in clients if node_id != controller)
    os.kill(nodes.nodes[hanging].pid, signal.SIGSTOP)
    try:
        took_s = []
        for number in range(20):
            began_s = time.monotonic()
            create(clients[asked], f"while-one-hangs-{number}")
            took_s.append(time.monotonic() - began_s)
            assert known(clients[controller], f"while-one-hangs-{number}").error_code == ErrorCode.NONE
        assert statistics.median(took_s) < HANGING_S
    finally:
        os.kill(nodes.nodes[hanging].pid, signal.SIGCONT)
    eventually(lambda: known(clients[hanging], "while-one-hangs-19").error_code == ErrorCode.NONE)
