"""Kafka's own command line tools remove nodes from a cluster."""

from pathlib import Path

import pytest
from interop.compat.programs import Client, NotHere, Workshop
from support.external.kafka_tools import kafka_tools
from support.processes.clusters import cluster
from support.waiting import eventually

from walrusmq.cli import REMOVED

#: The first run fetches the tools.
pytestmark = [pytest.mark.soak, pytest.mark.timeout(400)]

TOOLS = Client("Kafka's tools", lambda: "4.4.0", "kafka-tools", "tools")
QUORUM, CLUSTER = "MetadataQuorumCommand", "ClusterTool"
NO_DIRECTORY = "A" * 22
"""The zero UUID, as `describe --replication` shows it for each of our nodes."""


def test_a_controller_is_removed_and_a_broker_unregistered(tmp_path: Path, workshop: Workshop) -> None:
    try:
        command = workshop.command(TOOLS)
    except NotHere as reason:
        pytest.skip(str(reason))
    removal = ["remove-controller", "--controller-id", "3", "--controller-directory-id", NO_DIRECTORY]
    with cluster(tmp_path, 4) as nodes, kafka_tools(command) as tools:
        told = ["--bootstrap-server", nodes.nodes[2].bootstrap]
        eventually(lambda: tools.must(QUORUM, *told, "describe", "--replication").count("Follower") == 2)
        assert NO_DIRECTORY in tools.must(QUORUM, *told, "describe", "--replication")
        assert "Removed KRaft controller 3" in tools.must(QUORUM, *told, *removal)
        assert nodes.nodes[3].wait_ended() == REMOVED
        again = tools.run(QUORUM, *told, *removal)
        assert (again.status, "VoterNotFoundException" in again.output) == (1, True)
        nodes.nodes[4].kill()
        eventually(lambda: " fenced" in tools.must(CLUSTER, "list-endpoints", "--include-fenced-brokers", *told))
        assert "Broker 4 is no longer registered." in tools.must(CLUSTER, "unregister", *told, "--id", "4")
        again = tools.run(CLUSTER, "unregister", *told, "--id", "4")
        assert (again.status, "BrokerIdNotRegisteredException" in again.output) == (1, True)
        left = tools.must(QUORUM, *told, "describe", "--replication").splitlines()[1:]
        assert [line.split()[0] for line in left if line.strip()] == ["1", "2"]
        assert " fenced" not in tools.must(CLUSTER, "list-endpoints", "--include-fenced-brokers", *told)
