"""``walrusmq nodes`` and ``walrusmq node remove`` against real nodes: what they show, and when a node may leave."""

import json
import random
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka.admin import NewTopic
from support.processes.broker_process import BrokerProcess
from support.processes.clusters import ClusterOfProcesses, cluster
from support.processes.patient_nodes import patient_cluster
from support.waiting import PROCESS_PATIENCE_S, eventually
from support.wire.raw_client import RawClient

from walrusmq.cli import REMOVED as REMOVED_CODE
from walrusmq.cli.nodes.listing import HEADINGS
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.describe_cluster import DescribeClusterRequest
from walrusmq.protocol.messages.describe_quorum import DescribeQuorumRequest, RequestedPartition, RequestedTopic
from walrusmq.protocol.messages.remove_raft_voter import RemoveRaftVoterRequest
from walrusmq.protocol.messages.unregister_broker import UnregisterBrokerRequest

pytestmark = pytest.mark.slow

SESSION_S = 3.5
REMOVED = "was removed from the cluster, and its id can't be reused"
METADATA = DescribeQuorumRequest(
    topics=[RequestedTopic(topic_name="__cluster_metadata", partitions=[RequestedPartition(partition_index=0)])]
)


def command(*words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "walrusmq", *words], capture_output=True, text=True, timeout=60, check=False
    )


def shown(nodes: ClusterOfProcesses, through: int) -> dict[int, dict[str, Any]]:
    """What the command shows as JSON, by node."""
    done = command("nodes", "--json", "--bootstrap", nodes.nodes[through].bootstrap)
    assert done.returncode == 0, done.stderr
    return {each["node_id"]: each for each in json.loads(done.stdout)["nodes"]}


def remove(nodes: ClusterOfProcesses, node_id: int, through: int) -> subprocess.CompletedProcess[str]:
    return command("node", "remove", str(node_id), "--bootstrap", nodes.nodes[through].bootstrap)


def ask(nodes: ClusterOfProcesses, through: int, request: Any, version: int) -> Any:
    with RawClient(nodes.nodes[through].bootstrap) as client:
        return client.ask(request, version)


def members(nodes: ClusterOfProcesses, through: int) -> list[set[int]]:
    """The node ids according to Metadata, DescribeCluster (including dead nodes) and DescribeQuorum."""
    (log,) = ask(nodes, through, METADATA, 2).topics[0].partitions
    described = ask(nodes, through, DescribeClusterRequest(include_fenced_brokers=True), 2)
    return [
        set(nodes.metadata(through).brokers),
        {broker.broker_id for broker in described.brokers},
        {each.replica_id for each in [*log.current_voters, *log.observers]},
    ]


def create(nodes: ClusterOfProcesses, name: str, partitions: int) -> None:
    topic = NewTopic(name, num_partitions=partitions, replication_factor=1)
    admin = nodes.admin(1)
    admin.create_topics([topic], operation_timeout=15, request_timeout=15)[name].result(30)


def all_vote(nodes: ClusterOfProcesses, through: int) -> bool:
    (log,) = ask(nodes, through, METADATA, 2).topics[0].partitions
    return not log.observers


def is_dead(nodes: ClusterOfProcesses, node_id: int, through: int) -> bool:
    described = ask(nodes, through, DescribeClusterRequest(include_fenced_brokers=True), 2)
    return any(broker.broker_id == node_id and broker.is_fenced for broker in described.brokers)


def test_any_node_shows_the_role_and_data_of_every_node(tmp_path: Path) -> None:
    with patient_cluster(tmp_path, 3) as nodes:
        eventually(lambda: all_vote(nodes, 1))
        create(nodes, "t", 3)
        producer = Producer({"bootstrap.servers": nodes.bootstrap})
        for number in range(30):
            producer.produce("t", b"x" * 100, partition=number % 3)
        assert producer.flush(PROCESS_PATIENCE_S) == 0
        for asked in nodes.nodes:
            told = shown(nodes, asked)
            for node_id, node in nodes.nodes.items():
                facts = told[node_id]
                assert (facts["listen"], facts["internal_listen"]) == (node.bootstrap, node.internal)
                assert (facts["state"], facts["is_voter"], facts["is_controller"]) == ("live", True, node_id == 1)
                assert (facts["segments_led"], facts["entries"]) == (1, 10)
                assert facts["disk_bytes"] > 1000
                assert 0 <= facts["session_age_ms"] < SESSION_S * 1000
        table = command("nodes", "--bootstrap", nodes.nodes[3].bootstrap).stdout.splitlines()
        assert table[0].split() == list(HEADINGS)
        assert [line.split()[:3] for line in table[1:]] == [
            ["1", "controller", "live"],
            ["2", "voter", "live"],
            ["3", "voter", "live"],
        ]


def test_a_dead_node_is_removed_cannot_rejoin_and_is_replaced(tmp_path: Path) -> None:
    with cluster(tmp_path, 3) as nodes:
        eventually(lambda: all_vote(nodes, 1))
        nodes.nodes[3].kill()
        eventually(lambda: is_dead(nodes, 3, 2))
        dead = shown(nodes, 2)[3]
        assert dead["state"] == "dead"
        assert dead["session_age_ms"] > 0
        assert (dead["entries"], dead["disk_bytes"]) == (None, None)
        done = remove(nodes, 3, 2)
        assert (done.returncode, done.stderr) == (0, "")
        assert "node 3 is removed" in done.stdout
        for asked in (1, 2):
            assert members(nodes, asked) == [{1, 2}] * 3
        nodes.nodes[3].launch()
        assert nodes.nodes[3].wait_ended() == REMOVED_CODE
        last = nodes.nodes[3].log_text().splitlines()[-1]
        assert last.startswith(f"walrusmq serve: can't start: node 3 {REMOVED}")
        again = remove(nodes, 3, 1)
        assert (again.returncode, again.stdout) == (1, "")
        assert "there is no node 3: the cluster has 1, 2" in again.stderr
        with_its_id = BrokerProcess(tmp_path / "same-id", {"join": nodes.nodes[1].internal, "node.id": 3})
        with_its_id.launch()
        assert with_its_id.wait_ended() == 1
        assert "node id 3 belonged to a node that has been removed" in with_its_id.log_text()
        nodes.nodes[4] = BrokerProcess(tmp_path / "four", {"join": nodes.nodes[2].internal}).start()
        eventually(lambda: members(nodes, 1) == [{1, 2, 4}] * 3 and all_vote(nodes, 4))
        assert not any("Traceback" in node.log_text() for node in nodes.nodes.values())


def test_a_live_node_leaves_and_stops_by_itself(tmp_path: Path) -> None:
    with patient_cluster(tmp_path, 3) as nodes:
        eventually(lambda: all_vote(nodes, 1))
        assert remove(nodes, 2, 2).returncode == 0
        assert nodes.nodes[2].wait_ended() == REMOVED_CODE
        assert nodes.nodes[2].log_text().count(REMOVED) == 1
        assert members(nodes, 3) == [{1, 3}] * 3


def test_controllers_give_way_and_leave_until_one_node_remains(tmp_path: Path) -> None:
    with patient_cluster(tmp_path, 3) as nodes:
        eventually(lambda: all_vote(nodes, 1))
        assert nodes.controller(2) == 1
        assert remove(nodes, 1, 1).returncode == 0
        assert nodes.nodes[1].wait_ended() == REMOVED_CODE
        assert nodes.nodes[1].log_text().count(REMOVED) == 1
        controller = nodes.controller(2)
        last = 5 - controller
        assert remove(nodes, controller, last).returncode == 0
        assert nodes.nodes[controller].wait_ended() == REMOVED_CODE
        eventually(lambda: nodes.controller(last) == last)
        assert members(nodes, last) == [{last}] * 3
        refused = remove(nodes, last, last)
        assert (refused.returncode, "is the only voter" in refused.stderr) == (1, True)
        nodes.nodes[4] = BrokerProcess(tmp_path / "four", {"join": nodes.nodes[last].internal}).start()
        eventually(lambda: members(nodes, 4) == [{last, 4}] * 3)
        assert nodes.voters(4) == {last}
        assert "declaring node" not in nodes.nodes[last].log_text()


def test_a_removal_is_refused_if_it_would_lose_the_majority_or_a_partition(tmp_path: Path) -> None:
    with cluster(tmp_path, 3) as nodes:
        eventually(lambda: all_vote(nodes, 1))
        create(nodes, "orders", 3)
        nodes.nodes[3].kill()
        eventually(lambda: is_dead(nodes, 3, 1))
        refused = remove(nodes, 2, 1)
        assert refused.returncode == 1
        assert "that leaves no majority" in refused.stderr
        assert members(nodes, 1)[2] == {1, 2, 3}
        refused = remove(nodes, 3, 2)
        assert refused.returncode == 1
        assert "node 3 holds the only copy of 1 partition: orders-" in refused.stderr
        assert "start the node, so that it can hand them over" in refused.stderr
        admin = nodes.admin(2)
        admin.delete_topics(["orders"], operation_timeout=15)["orders"].result(30)
        assert remove(nodes, 3, 2).returncode == 0
        assert members(nodes, 1) == [{1, 2}] * 3


def test_a_node_that_was_cut_off_learns_of_its_removal_from_the_others(tmp_path: Path) -> None:
    """The node is frozen during its removal, so it resumes without knowing about it."""
    with cluster(tmp_path, 3) as nodes:
        eventually(lambda: all_vote(nodes, 1))
        subprocess.run(["kill", "-STOP", str(nodes.nodes[3].pid)], check=True)
        eventually(lambda: is_dead(nodes, 3, 1))
        assert remove(nodes, 3, 1).returncode == 0
        subprocess.run(["kill", "-CONT", str(nodes.nodes[3].pid)], check=True)
        assert nodes.nodes[3].wait_ended() == REMOVED_CODE
        assert nodes.nodes[3].log_text().count(REMOVED) == 1


def test_kafkas_own_requests_remove_a_node_too(tmp_path: Path) -> None:
    with cluster(tmp_path, 3) as nodes:
        eventually(lambda: all_vote(nodes, 1))
        unknown = ask(nodes, 2, RemoveRaftVoterRequest(cluster_id=None, voter_id=9), 0)
        assert unknown.error_code == ErrorCode.VOTER_NOT_FOUND
        assert ask(nodes, 2, RemoveRaftVoterRequest(cluster_id=None, voter_id=3), 0).error_code == 0
        assert nodes.nodes[3].wait_ended() == REMOVED_CODE
        unregistered = ask(nodes, 2, UnregisterBrokerRequest(broker_id=3), 0)
        assert unregistered.error_code == ErrorCode.BROKER_ID_NOT_REGISTERED
        nodes.nodes[2].kill()
        nodes.nodes[2].launch()
        nodes.nodes[2].wait_ready()
        assert ask(nodes, 1, UnregisterBrokerRequest(broker_id=2), 0).error_code == 0
        assert nodes.nodes[2].wait_ended() == REMOVED_CODE
        assert members(nodes, 1) == [{1}] * 3


def test_all_nodes_agree_on_a_removal_interrupted_by_a_controller_crash(tmp_path: Path) -> None:
    chance = random.Random(1)
    with cluster(tmp_path, 3) as nodes:
        eventually(lambda: all_vote(nodes, 1))
        for node_id in (4, 5, 6):
            leaving = BrokerProcess(tmp_path / str(node_id), {"join": nodes.nodes[3].internal}).start()
            nodes.nodes[node_id] = leaving
            eventually(lambda: len(members(nodes, 1)[0]) == 4)
            controller = nodes.controller(2)
            if controller == node_id:
                controller = 1
            asked = next(each for each in (1, 2, 3) if each != controller)
            with RawClient(nodes.nodes[asked].bootstrap) as client:
                request = UnregisterBrokerRequest(broker_id=node_id)
                client.send(request, 0)
                time.sleep(chance.uniform(0, 0.02))
                nodes.nodes[controller].kill()
                answer = client.receive(request, 0)
            nodes.nodes[controller].start()
            if answer.error_code == ErrorCode.REQUEST_TIMED_OUT:  # the outcome is unknown
                leaving.kill()
                leaving.launch()
                ask(nodes, asked, request, 0)
            else:
                assert (answer.error_code, answer.error_message) == (ErrorCode.NONE, "")
            assert leaving.wait_ended() == REMOVED_CODE
            del nodes.nodes[node_id]
            for each in (1, 2, 3):
                eventually(lambda each=each: members(nodes, each) == [{1, 2, 3}] * 3)  # type: ignore[misc]


@pytest.mark.soak
def test_a_drained_node_leads_nothing_until_it_restarts(tmp_path: Path) -> None:
    with patient_cluster(tmp_path, 3) as nodes:
        drain = ("node", "drain", "2", "--bootstrap", nodes.nodes[1].bootstrap)
        admin = nodes.admin(1)
        for name, config in {"orders": {"walrus.rotation": "off"}, "latest": {"cleanup.policy": "compact"}}.items():
            admin.create_topics([NewTopic(name, 3, 1, config=config)])[name].result(PROCESS_PATIENCE_S)
        groups = [f"group-{number}" for number in range(6)]
        for group in groups:
            offsets = ConsumerGroupTopicPartitions(group, [TopicPartition("orders", 0, 7)])
            admin.alter_consumer_group_offsets([offsets])[group].result(PROCESS_PATIENCE_S)
        drained = command(*drain)
        assert (drained.returncode, drained.stderr) == (0, "")
        assert "node 2 leads nothing: it can stop" in drained.stdout
        create(nodes, "later", 6)
        assert command(*drain).stdout.startswith("node 2 leads nothing: it can stop")
        led = {each.leader for topic in nodes.metadata(1).topics.values() for each in topic.partitions.values()}
        assert led == {1, 3}
        assert shown(nodes, 3)[2]["state"] == "draining"
        assert nodes.nodes[2].stop() == 0
        admin = nodes.admin(1)
        for group in groups:
            found = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)])[group].result(
                PROCESS_PATIENCE_S
            )
            assert [each.offset for each in found.topic_partitions] == [7]
        nodes.nodes[2].start()
        eventually(lambda: shown(nodes, 3)[2]["state"] == "live")
        create(nodes, "last", 1)
        assert nodes.metadata(1).topics["last"].partitions[0].leader == 2
