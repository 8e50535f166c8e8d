"""Each segment of a topic opens on the next node, and clients see one log."""

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import NewTopic
from kafka.admin import KafkaAdminClient
from support.clients.confluent import first_messages
from support.nodes.embedded import batch_of
from support.processes.clusters import ClusterOfProcesses, cluster
from support.processes.patient_nodes import patient_cluster
from support.waiting import PROCESS_PATIENCE_S, eventually
from support.wire.raw_client import RawClient, produce_request

from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.metadata import MetadataRequest

ENTRIES = 100
LEASE_S = 3.0
ONLY_AS_TOLD = {"auto.leader.rebalance.enable": "false"}

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterOfProcesses]:
    with patient_cluster(tmp_path_factory.mktemp("cluster"), 3, settings=ONLY_AS_TOLD) as nodes:
        yield nodes
        assert not any("Traceback" in node.log_text() for node in nodes.nodes.values())


@pytest.fixture(scope="module")
def watchful_nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterOfProcesses]:
    """With the real time limits, for the tests in which a node fails."""
    with cluster(tmp_path_factory.mktemp("cluster"), 3, settings=ONLY_AS_TOLD) as nodes:
        eventually(lambda: nodes.voters(1) == {1, 2, 3})
        yield nodes
        assert not any("Traceback" in node.log_text() for node in nodes.nodes.values())


def create(nodes: ClusterOfProcesses, topic: str, **configs: str) -> None:
    config = {"walrus.segment.entries": str(ENTRIES)} | {name.replace("_", "."): text for name, text in configs.items()}
    admin = nodes.admin(1)  # the client must outlive the request
    admin.create_topics([NewTopic(topic, 1, 1, config=config)])[topic].result(PROCESS_PATIENCE_S)


def produce_one_by_one(nodes: ClusterOfProcesses, topic: str, count: int) -> dict[int, bytes]:
    """Produce records one at a time, and return the acknowledged values by offset."""
    acknowledged: dict[int, bytes] = {}
    producer = Producer({"bootstrap.servers": nodes.bootstrap, "enable.idempotence": True})

    def stored(error: Any, message: Any) -> None:
        assert error is None, error
        assert message.offset() not in acknowledged
        acknowledged[message.offset()] = message.value()

    for number in range(count):
        producer.produce(topic, str(number), on_delivery=stored)
        assert producer.flush(PROCESS_PATIENCE_S) == 0
    return acknowledged


def values_by_offset(bootstrap: str, topic: str, count: int) -> dict[int, bytes]:
    """What a consumer reads from the beginning, by offset; it must come in order."""
    read: dict[int, bytes] = {}
    for message in first_messages(bootstrap, topic, count):
        assert message.offset() >= len(read), "it came twice, or out of order"
        read[message.offset()] = message.value()
    return read


def state(nodes: ClusterOfProcesses, topic: str, node_id: int = 1) -> dict[str, Any]:
    """What `walrusmq state` prints."""
    command = [str(Path(sys.executable).with_name("walrusmq")), "state", topic]
    command += ["--bootstrap", nodes.nodes[node_id].bootstrap]
    printed: dict[str, Any] = json.loads(subprocess.run(command, capture_output=True, text=True, check=True).stdout)
    return printed


def test_leadership_rotates_and_the_whole_log_is_readable_through_every_node(nodes: ClusterOfProcesses) -> None:
    create(nodes, "logs")
    acknowledged = produce_one_by_one(nodes, "logs", 10 * ENTRIES)
    shown = state(nodes, "logs")
    leaders = list(shown["segment_leaders"].values())
    ring = {1: 2, 2: 3, 3: 1}
    assert len(leaders) >= 4
    assert leaders[1:] == [ring[leader] for leader in leaders[:-1]]
    assert shown["leader_node"] == leaders[-1]
    assert sum(shown["sealed_segments"].values()) == shown["last_sealed_entry_offset"]
    for node in nodes.nodes.values():
        assert values_by_offset(node.bootstrap, "logs", len(acknowledged)) == acknowledged


def test_batches_in_flight_are_stored_once_and_in_order_when_the_leader_changes(nodes: ClusterOfProcesses) -> None:
    create(nodes, "flying")
    count, errors = 20 * ENTRIES, []
    producer = Producer({"bootstrap.servers": nodes.bootstrap, "enable.idempotence": True, "batch.num.messages": 5})
    for number in range(count):
        producer.produce("flying", str(number), on_delivery=lambda error, _: errors.append(error) if error else None)
    assert producer.flush(PROCESS_PATIENCE_S) == 0
    assert not errors
    assert len(set(state(nodes, "flying")["segment_leaders"].values())) == 3
    assert list(values_by_offset(nodes.bootstrap, "flying", count).values()) == [
        b"%d" % number for number in range(count)
    ]


def test_the_sizes_reported_by_all_nodes_add_up_to_the_log_size(nodes: ClusterOfProcesses) -> None:
    create(nodes, "sized")
    produce_one_by_one(nodes, "sized", 5 * ENTRIES)
    admin = KafkaAdminClient(bootstrap_servers=nodes.bootstrap)
    told = admin.describe_log_dirs(["sized"])
    admin.close()
    sizes = [
        part["partition_size"] for node in told for each in node["log_dirs"][0]["topics"] for part in each["partitions"]
    ]
    assert len(sizes) == 3
    topic_id = next(
        path.parent.name for path in nodes.folder.glob("node*/data/topics/*/topic") if path.read_text() == "sized"
    )
    files = [path.stat().st_size for path in nodes.folder.glob(f"node*/data/topics/{topic_id}/*.log")]
    assert 0 < sum(sizes) == sum(files)


def test_a_pinned_topic_stays_where_it_is(nodes: ClusterOfProcesses) -> None:
    create(nodes, "pinned", walrus_rotation="off")
    produce_one_by_one(nodes, "pinned", 5 * ENTRIES)
    shown = state(nodes, "pinned")
    assert shown["current_segment"] > 1
    assert len(set(shown["segment_leaders"].values())) == 1


def test_a_partition_accepts_records_while_a_holder_is_down_and_is_complete_afterwards(
    watchful_nodes: ClusterOfProcesses,
) -> None:
    nodes = watchful_nodes
    create(nodes, "held")
    acknowledged = produce_one_by_one(nodes, "held", 6 * ENTRIES)
    shown = state(nodes, "held")
    away = shown["segment_leaders"][str(shown["current_segment"] - 1)]
    staying = next(node_id for node_id in nodes.nodes if node_id != away)
    nodes.nodes[away].kill()
    eventually(lambda: away not in nodes.metadata(staying).brokers)
    acknowledged |= produce_one_by_one(nodes, "held", 1)
    nodes.nodes[away].start()
    assert values_by_offset(nodes.bootstrap, "held", len(acknowledged)) == acknowledged


def test_a_node_frozen_for_longer_than_its_lease_rejects_appends(watchful_nodes: ClusterOfProcesses) -> None:
    nodes = watchful_nodes
    create(nodes, "frozen")
    produce_one_by_one(nodes, "frozen", 1)
    leader = state(nodes, "frozen")["leader_node"]
    before = nodes.nodes[leader].metric("walrus_lease_transitions_total", kind="expired")
    with RawClient(nodes.nodes[leader].bootstrap) as client:
        client.ask(MetadataRequest(topics=[]), 12)
        os.kill(nodes.nodes[leader].pid, signal.SIGSTOP)
        client.send(produce_request("frozen", batch_of(b"late")), 9)
        time.sleep(LEASE_S + 0.2)  # a real wait, so that the lease expires
        os.kill(nodes.nodes[leader].pid, signal.SIGCONT)
        (topic,) = client.receive(produce_request("frozen", batch_of(b"late")), 9).responses
    assert topic.partition_responses[0].error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
    eventually(lambda: nodes.nodes[leader].metric("walrus_lease_transitions_total", kind="expired") > before)
    assert sorted(produce_one_by_one(nodes, "frozen", 1)) == [1]


def walrusmq(nodes: ClusterOfProcesses, *words: str) -> subprocess.CompletedProcess[str]:
    """Run a command against node 1."""
    command = [str(Path(sys.executable).with_name("walrusmq")), *words, "--bootstrap", nodes.nodes[1].bootstrap]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)


@pytest.mark.soak
def test_a_manual_rollover_goes_to_the_next_node_or_the_requested_one(nodes: ClusterOfProcesses) -> None:
    create(nodes, "by-hand", walrus_rotation="off")
    acknowledged = produce_one_by_one(nodes, "by-hand", 1)
    first = state(nodes, "by-hand")["leader_node"]
    assert walrusmq(nodes, "rollover", "by-hand").stdout == f"by-hand/0: node {first} leads segment 2\n"
    for segment, wanted in enumerate([first % 3 + 1, (first + 1) % 3 + 1, first], 3):
        done = walrusmq(nodes, "rollover", "by-hand", "--to", str(wanted))
        assert (done.stdout, done.stderr) == (f"by-hand/0: node {wanted} leads segment {segment}\n", "")
        acknowledged |= produce_one_by_one(nodes, "by-hand", 1)
    assert values_by_offset(nodes.bootstrap, "by-hand", 4) == acknowledged
    create(nodes, "turning")
    first = state(nodes, "turning")["leader_node"]
    assert walrusmq(nodes, "rollover", "turning").stdout == f"turning/0: node {first % 3 + 1} leads segment 2\n"
    refused = walrusmq(nodes, "rollover", "turning", "--to", "9")
    assert (refused.returncode, "no such broker is registered" in refused.stderr) == (1, True)
    assert refused.stdout == ""
