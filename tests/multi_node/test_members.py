"""Real nodes form a cluster, lose their controller and restart. Every node must report the same cluster."""

import contextlib
import socket
from pathlib import Path

import pytest
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, NewTopic
from support.clients.confluent import consume_values, produce_values
from support.processes.broker_process import BrokerProcess
from support.processes.clusters import ClusterOfProcesses, cluster
from support.processes.patient_nodes import patient_cluster
from support.waiting import eventually
from support.wire.raw_client import RawClient

from walrusmq.protocol.messages.describe_quorum import DescribeQuorumRequest, RequestedPartition, RequestedTopic

pytestmark = pytest.mark.slow

"""For machines that run other things beside the tests."""


def create(nodes: ClusterOfProcesses, through: int, name: str, partitions: int = 1, timeout_s: float = 15) -> None:
    topic = NewTopic(name, num_partitions=partitions, replication_factor=1)
    admin = nodes.admin(through)
    admin.create_topics([topic], operation_timeout=timeout_s, request_timeout=timeout_s)[name].result(2 * timeout_s)


def topics(nodes: ClusterOfProcesses, through: int) -> dict[str, list[int]]:
    """The leader of each partition, by topic, according to one node."""
    known = nodes.metadata(through).topics.values()
    return {
        topic.topic: [topic.partitions[index].leader for index in sorted(topic.partitions)]
        for topic in known
        if not topic.topic.startswith("__")
    }


def test_all_three_nodes_report_the_same_cluster(tmp_path: Path) -> None:
    with patient_cluster(tmp_path, 3) as nodes:
        addresses = {node_id: node.bootstrap for node_id, node in nodes.nodes.items()}
        for asked in nodes.nodes:
            told = nodes.metadata(asked).brokers.values()
            assert {broker.id: f"{broker.host}:{broker.port}" for broker in told} == addresses
        for through in nodes.nodes:
            create(nodes, through, f"through-{through}", partitions=3)
            assert all(f"through-{through}" in topics(nodes, asked) for asked in nodes.nodes), (
                "created is there at once"
            )
        leaders = topics(nodes, 1)
        assert topics(nodes, 2) == topics(nodes, 3) == leaders
        assert all(sorted(led) == [1, 2, 3] for led in leaders.values())
        for partition in range(3):
            values = [b"%d of %d" % (number, partition) for number in range(100)]
            produce_values(nodes.nodes[2].bootstrap, "through-1", values, [partition], message_timeout_ms=20_000)
            assert consume_values(nodes.nodes[3].bootstrap, "through-1", 100, partition) == values
        eventually(lambda: "voters: 3" in nodes.nodes[1].log_text())
        assert not any("Traceback" in node.log_text() for node in nodes.nodes.values())


def test_another_controller_takes_over_and_the_old_one_catches_up(tmp_path: Path) -> None:
    with cluster(tmp_path, 3) as nodes:
        eventually(lambda: "voters: 3" in nodes.nodes[1].log_text())
        create(nodes, 2, "before", partitions=3)
        for round_ in range(3):
            controller = nodes.controller(1)
            others = [node_id for node_id in nodes.nodes if node_id != controller]
            nodes.nodes[controller].kill()
            eventually(lambda others=others: nodes.controller(others[0]) in others)  # type: ignore[misc]
            create(nodes, others[1], f"after-{round_}")
            eventually(lambda others=others: topics(nodes, others[0]).keys() == topics(nodes, others[1]).keys())
            nodes.nodes[controller].start()
            eventually(lambda: topics(nodes, 1) == topics(nodes, 2) == topics(nodes, 3))
        assert set(topics(nodes, 1)) == {"before", "after-0", "after-1", "after-2"}


def test_without_a_majority_the_outcome_is_unknown_but_all_nodes_agree_later(tmp_path: Path) -> None:
    with cluster(tmp_path, 3) as nodes:
        eventually(lambda: "voters: 3" in nodes.nodes[1].log_text())
        create(nodes, 1, "known")
        nodes.nodes[2].kill()
        nodes.nodes[3].kill()
        with pytest.raises(KafkaException):
            create(nodes, 1, "unknown", timeout_s=3)
        nodes.nodes[2].start()
        nodes.nodes[3].start()
        eventually(lambda: len({str(topics(nodes, node_id)) for node_id in nodes.nodes}) == 1)
        create(nodes, 3, "later")
        eventually(lambda: all("later" in topics(nodes, node_id) for node_id in nodes.nodes))
        eventually(lambda: len({str(topics(nodes, node_id)) for node_id in nodes.nodes}) == 1)


def test_a_cluster_keeps_its_records_when_all_nodes_are_killed(tmp_path: Path) -> None:
    with cluster(tmp_path, 3) as nodes:
        create(nodes, 1, "t", partitions=3)
        for partition in range(3):
            produce_values(nodes.nodes[1].bootstrap, "t", [b"kept"], [partition], message_timeout_ms=20_000)
        nodes.restart_killed()
        for partition in range(3):
            assert consume_values(nodes.nodes[1 + partition].bootstrap, "t", 1, partition) == [b"kept"]


def test_a_silent_node_is_declared_dead_and_is_live_again_after_a_restart(tmp_path: Path) -> None:
    with cluster(tmp_path, 3) as nodes:
        nodes.nodes[3].kill()
        eventually(lambda: sorted(nodes.metadata(1).brokers) == [1, 2])
        create(nodes, 2, "for-the-living", partitions=4)
        assert set(topics(nodes, 1)["for-the-living"]) == {1, 2}
        nodes.nodes[3].start()
        eventually(lambda: sorted(nodes.metadata(2).brokers) == [1, 2, 3])


def test_a_node_that_cannot_join_logs_why(tmp_path: Path) -> None:
    with cluster(tmp_path, 1) as nodes:
        taken = BrokerProcess(tmp_path / "taken", {"join": nodes.nodes[1].internal, "node.id": 1})
        taken.launch()
        assert taken.wait_ended() == 1
        assert "node id 1 belongs to another node: choose another" in taken.log_text()
        assert "Traceback" not in taken.log_text()
        founder = BrokerProcess(tmp_path / "founder")
        founder.start()
        founder.stop()
        founder.settings["join"] = nodes.nodes[1].internal
        founder.launch()
        assert founder.wait_ended() == 1
        assert "belongs to a node that founded a cluster of its own" in founder.log_text()
        assert "Traceback" not in founder.log_text()
        waiting = BrokerProcess(tmp_path / "waiting", {"join": "127.0.0.1:1"})
        waiting.launch()
        eventually(lambda: "retrying (setting join): 127.0.0.1:1: Connection refused" in waiting.log_text())
        assert waiting.stop() == 0
        assert "Traceback" not in waiting.log_text()


def own_address() -> str | None:
    """This machine's outward-facing address, or None if it has no network."""
    with contextlib.suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        probe.connect(("192.0.2.1", 1))  # connecting a datagram socket sends nothing
        address: str = probe.getsockname()[0]
        return None if address.startswith("127.") else address
    return None


def test_nodes_that_listen_on_all_interfaces_advertise_a_reachable_address(tmp_path: Path) -> None:
    host = own_address()
    if host is None:
        pytest.skip("this machine has no network")
    everywhere = {"listen": "0.0.0.0:0", "internal.listen": "0.0.0.0:0", "cluster.secret": "a secret of this test"}
    founder = BrokerProcess(tmp_path / "founder", everywhere).start()
    joiner = BrokerProcess(tmp_path / "joiner", everywhere)
    try:
        joiner.settings["join"] = f"{host}:{founder.internal.rpartition(':')[2]}"
        joiner.start()
        for asked in (founder, joiner):
            ports = {each: each.bootstrap.rpartition(":")[2] for each in (founder, joiner)}
            admin = AdminClient({"bootstrap.servers": f"{host}:{ports[asked]}"})
            expected = {f"{host}:{port}" for port in ports.values()}
            eventually(
                lambda admin=admin, expected=expected: (  # type: ignore[misc]
                    {f"{each.host}:{each.port}" for each in admin.list_topics(timeout=10).brokers.values()} == expected
                )
            )
        assert "node 1 at 0.0.0.0" not in joiner.log_text()
    finally:
        for each in (founder, joiner):
            if each.is_up:
                each.kill()


def test_any_node_reports_the_progress_of_each_voter(tmp_path: Path) -> None:
    with patient_cluster(tmp_path, 3) as nodes:
        eventually(lambda: "voters: 3" in nodes.nodes[1].log_text())
        for asked in nodes.nodes:
            with RawClient(nodes.nodes[asked].bootstrap) as client:
                request = DescribeQuorumRequest(
                    topics=[
                        RequestedTopic(
                            topic_name="__cluster_metadata", partitions=[RequestedPartition(partition_index=0)]
                        )
                    ]
                )
                answer = client.ask(request, 2)
            (log,) = answer.topics[0].partitions
            assert log.leader_id == 1
            assert {voter.replica_id for voter in log.current_voters} == {1, 2, 3}
            assert log.observers == []
            assert [node.node_id for node in answer.nodes] == [1, 2, 3]
            assert all(node.listeners for node in answer.nodes)
            assert all(voter.log_end_offset > 0 for voter in log.current_voters)
            assert log.high_watermark > 0
