"""The image's stand-ins for Kafka's tools."""

import pytest
from support.processes.broker_process import free_port

from walrusmq import Admin
from walrusmq.client.admin.kafka_details import ask
from walrusmq.kafka_images.commands.kafka_tools import main
from walrusmq.protocol.messages.create_topics import CreatableTopic, CreateTopicsRequest
from walrusmq.testing import Broker


def test_what_health_checks_and_scripts_call_works(broker: Broker, capsys: pytest.CaptureFixture[str]) -> None:
    def run(line: str, code: int = 0) -> str:
        assert main([*line.split(), "--bootstrap-server", broker.bootstrap_servers]) == code
        return capsys.readouterr().out

    create = "kafka-topics --create --topic scripted --partitions 2 --replication-factor 1 --config retention.ms=5"
    assert run(create) == "Created topic scripted.\n"
    assert run(create, 1) == "Error while executing topic command : Topic 'scripted' already exists.\n"
    assert run(f"{create} --if-not-exists") == ""
    assert run("kafka-run-class.sh kafka.tools.GetOffsetShell --topic scripted") == "scripted:0:0\nscripted:1:0\n"
    assert "scripted" in run("/opt/kafka/bin/kafka-topics.sh --list").splitlines()
    assert "\tTopic: scripted\tPartition: 1\tLeader: 1\t" in run("kafka-topics --describe --topic scripted")
    assert run("kafka-broker-api-versions.sh") == f"{broker.bootstrap_servers} (id: 1 rack: null)\n"
    assert run("kafka-cluster cluster-id").startswith("Cluster ID: ")
    assert "LeaderId:               1\n" in run("kafka-metadata-quorum.sh describe --status")
    assert run("cub kafka-ready 1 60") == run("cub kafka-ready 2 1", 1) == ""
    assert main(["nc", "-vz", "-w", "60", *broker.bootstrap_servers.split(":")]) == 0
    assert main(["nc", "-z", "127.0.0.1", str(free_port())]) == 1


def test_a_flag_without_effect_is_named(broker: Broker, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["kafka-storage", "format", "-c", "server.properties", "-t", "id", "--standalone"]) == 0
    assert "no effect: --cluster-id, --standalone" in capsys.readouterr().err

    assert main(["kafka-broker-api-versions", "-b", "127.0.0.1:1", "-b", broker.bootstrap_servers]) == 2
    assert "is given 2 times" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("line", "advice"),
    [("kafka-run-class.sh kafka.tools.DumpLogSegments", "lacks this tool"), ("nc a 1", "-z")],
)
def test_everything_else_fails_and_says_so(line: str, advice: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(line.split()) == 2
    assert advice in capsys.readouterr().err


async def test_a_request_that_any_node_may_answer_is_retried(walrus: Broker) -> None:
    request = CreateTopicsRequest(topics=[CreatableTopic(name="t", num_partitions=1, replication_factor=1)])
    walrus.fail("CreateTopics", error="NOT_CONTROLLER")
    async with Admin(walrus.bootstrap_servers) as admin:
        assert (await ask(admin, "creating t", request, "topics")).topics[0].error_code == 0
