"""Kafka's own command line tools can manage a cluster through any of its nodes."""

import json
import re
from collections.abc import Iterator
from itertools import count
from pathlib import Path

import pytest
from interop.compat.programs import Client, NotHere, Workshop
from support.external.kafka_tools import Done, KafkaTools, kafka_tools
from support.processes.clusters import ClusterOfProcesses, cluster
from support.waiting import eventually
from support.wire.raw_client import RawClient

from walrusmq.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest

#: The first run downloads the tools. Other clients cover the same requests in every test run.
pytestmark = [pytest.mark.soak, pytest.mark.timeout(400)]

TOOLS = Client("Kafka's tools", lambda: "4.4.0", "kafka-tools", "tools")
TOPICS, CONFIGS, GROUPS = "TopicCommand", "ConfigCommand", "consumer.group.ConsumerGroupCommand"
REASSIGN, ELECT = "reassign.ReassignPartitionsCommand", "LeaderElectionCommand"
PRODUCER, CONSUMER = "ConsoleProducer", "consumer.ConsoleConsumer"
SHARE_GROUPS, SHARE_CONSUMER = "consumer.group.ShareGroupCommand", "consumer.ConsoleShareConsumer"
SETTINGS = {"auto.leader.rebalance.enable": "false", "replica.rejoin.ms": 100}
OFFSETS_FORMATTER = "org.apache.kafka.tools.consumer.OffsetsMessageFormatter"


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterOfProcesses]:
    with cluster(tmp_path_factory.mktemp("cluster"), 3, settings=SETTINGS) as nodes:
        eventually(lambda: "voters: 3" in nodes.nodes[1].log_text())
        yield nodes
        assert not any("Traceback" in node.log_text() for node in nodes.nodes.values())


class Admin:
    """Runs the tools, bootstrapping from the next node each time."""

    def __init__(self, tools: KafkaTools, nodes: ClusterOfProcesses) -> None:
        self._tools = tools
        self._nodes = nodes
        self._runs = count()

    def _reported(self, tool: str, arguments: tuple[str, ...]) -> list[str]:
        addresses = [node.bootstrap for node in self._nodes.nodes.values() if node.is_up]
        told = ["--bootstrap-server", addresses[next(self._runs) % len(addresses)]]
        return [*arguments, *told] if tool == "ClusterTool" else [*told, *arguments]

    def __call__(self, tool: str, *arguments: str, reads: str = "") -> str:
        return self._tools.must(tool, *self._reported(tool, arguments), reads=reads)

    def refused(self, tool: str, *arguments: str) -> str:
        done: Done = self._tools.run(tool, *self._reported(tool, arguments))
        assert done.status != 0
        return done.output


@pytest.fixture(scope="module")
def admin(nodes: ClusterOfProcesses, workshop: Workshop) -> Iterator[Admin]:
    try:
        command = workshop.command(TOOLS)
    except NotHere as reason:
        pytest.skip(str(reason))
    with kafka_tools(command) as tools:
        yield Admin(tools, nodes)


def table(text: str) -> list[dict[str, str]]:
    """Parse the table whose header begins with GROUP or NodeId into one dict per row."""
    lines = [line.split() for line in text.splitlines() if line.strip()]
    start = next(at for at, words in enumerate(lines) if words[0] in ("GROUP", "NodeId"))
    return [dict(zip(lines[start], words, strict=False)) for words in lines[start + 1 :]]


def test_topics_are_created_described_grown_and_deleted(admin: Admin) -> None:
    admin(TOPICS, "--create", "--topic", "made", "--partitions", "3", "--config", "retention.ms=7000000")
    assert "made" in admin(TOPICS, "--list").split()
    described = admin(TOPICS, "--describe", "--topic", "made")
    assert "PartitionCount: 3\tReplicationFactor: 3\tConfigs: retention.ms=7000000" in described
    assert sorted(re.findall(r"Leader: (\d)\tReplicas: \1,\d,\d\tIsr: \1,\d,\d", described)) == ["1", "2", "3"]
    admin(TOPICS, "--alter", "--topic", "made", "--partitions", "5")
    assert "PartitionCount: 5" in admin(TOPICS, "--describe", "--topic", "made")
    assert admin(TOPICS, "--describe", "--unavailable-partitions") == ""
    assert "already" in admin.refused(TOPICS, "--create", "--topic", "made")
    admin(TOPICS, "--delete", "--topic", "made")
    assert "does not exist as expected" in admin.refused(TOPICS, "--describe", "--topic", "made")


def test_settings_of_topics_and_brokers_are_shown_and_altered(admin: Admin) -> None:
    admin(TOPICS, "--create", "--topic", "set")
    topic = ("--entity-type", "topics", "--entity-name", "set")
    admin(CONFIGS, "--alter", *topic, "--add-config", "max.message.bytes=2000000,cleanup.policy=[compact,delete]")
    shown = admin(CONFIGS, "--describe", *topic)
    assert "max.message.bytes=2000000" in shown
    assert "cleanup.policy=compact,delete" in shown
    admin(CONFIGS, "--alter", *topic, "--delete-config", "max.message.bytes")
    assert "max.message.bytes" not in admin(CONFIGS, "--describe", *topic)
    assert "max.message.bytes=1048588" in admin(CONFIGS, "--describe", "--all", *topic)
    assert "InvalidConfigurationException" in admin.refused(CONFIGS, "--alter", *topic, "--add-config", "nonsense=1")
    broker = ("--entity-type", "brokers", "--entity-name", "2")
    admin(CONFIGS, "--alter", *broker, "--add-config", "log.cleaner.backoff.ms=16000")
    assert "DYNAMIC_BROKER_CONFIG:log.cleaner.backoff.ms=16000" in admin(CONFIGS, "--describe", *broker)
    everyone = ("--entity-type", "brokers", "--entity-default")
    admin(CONFIGS, "--alter", *everyone, "--add-config", "log.cleaner.backoff.ms=17000")
    assert "log.cleaner.backoff.ms=17000" in admin(CONFIGS, "--describe", *everyone)
    admin(CONFIGS, "--alter", *broker, "--delete-config", "log.cleaner.backoff.ms")
    assert "log.cleaner.backoff.ms=17000" in admin(CONFIGS, "--describe", "--all", *broker)
    assert "InvalidRequestException" in admin.refused(CONFIGS, "--alter", *broker, "--add-config", "num.partitions=5")


def test_the_console_consumer_reads_what_the_console_producer_sent(admin: Admin) -> None:
    keyed = ("--reader-property", "parse.key=true", "--reader-property", "key.separator=:")
    admin(PRODUCER, "--topic", "talk", *keyed, "--compression-codec", "zstd", reads="a:one\nb:two\nc:three\n")
    read = admin(
        CONSUMER, "--topic", "talk", "--from-beginning", "--max-messages", "3",
        "--formatter-property", "print.key=true", "--formatter-property", "print.offset=true",
    )  # fmt: skip
    assert [line for line in read.splitlines() if line.startswith("Offset:")] == [
        "Offset:0\ta\tone",
        "Offset:1\tb\ttwo",
        "Offset:2\tc\tthree",
    ]
    at_two = ("--topic", "talk", "--partition", "0", "--offset", "2", "--max-messages", "1")
    assert "three" in admin(CONSUMER, *at_two).splitlines()


def test_a_share_group_is_worked_off_described_reset_and_deleted(admin: Admin, nodes: ClusterOfProcesses) -> None:
    def work(count: int) -> list[str]:
        output = admin(SHARE_CONSUMER, "--topic", "jobs", *group, "--max-messages", str(count))
        return [line for line in output.splitlines() if line.startswith("job")]

    def position() -> tuple[str, str]:
        (row,) = table(admin(SHARE_GROUPS, "--describe", *group))
        return row["START-OFFSET"], row["LAG"]

    def beat(epoch: int) -> None:
        request = ShareGroupHeartbeatRequest(
            group_id="sharers", member_id="worker", member_epoch=epoch, subscribed_topic_names=["jobs"]
        )
        codes = []
        for node in nodes.nodes.values():
            with RawClient(node.bootstrap) as client:
                codes.append(client.ask(request, 1).error_code)
        assert codes.count(0) == 1, "one node is the coordinator"

    group = ("--group", "sharers")
    admin(PRODUCER, "--topic", "jobs", reads="job0\njob1\njob2\n")
    earliest = ("--add-config", "share.auto.offset.reset=earliest")
    admin(CONFIGS, "--alter", "--entity-type", "groups", "--entity-name", "sharers", *earliest)
    assert work(3) == ["job0", "job1", "job2"]
    assert ("sharers" in admin(SHARE_GROUPS, "--list").split(), position()) == (True, ("3", "0"))
    assert "sharers" not in admin(GROUPS, "--list").split()
    assert re.search(r"sharers +Share +share", admin("GroupsCommand", "--list"))
    admin(SHARE_GROUPS, *group, "--topic", "jobs", "--reset-offsets", "--to-earliest", "--execute")
    assert (position(), work(3)) == (("0", "3"), ["job0", "job1", "job2"])
    assert "Empty" in admin(SHARE_GROUPS, "--describe", *group, "--state")
    beat(0)
    assert "Stable" in admin(SHARE_GROUPS, "--describe", *group, "--state")
    assert re.search(r"sharers +worker .* jobs:0", admin(SHARE_GROUPS, "--describe", *group, "--members", "--verbose"))
    beat(-1)
    assert "Successful" in admin(SHARE_GROUPS, "--delete-offsets", *group, "--topic", "jobs")
    assert "no offset information" in admin(SHARE_GROUPS, "--describe", *group)
    assert "successful" in admin(SHARE_GROUPS, "--delete", *group)
    assert "sharers" not in admin(SHARE_GROUPS, "--list").split()


def test_features_and_subscriptions_to_client_metrics_are_described(admin: Admin) -> None:
    finalized = re.findall(r"Feature: (\S+).*FinalizedVersionLevel: (\S+)", admin("FeatureCommand", "describe"))
    assert {("share.version", "2"), ("group.version", "1"), ("transaction.version", "2")} < set(finalized)
    admin("ClientMetricsCommand", "--alter", "--name", "all", "--interval", "1000", "--metrics", "a.b,c")
    assert admin("ClientMetricsCommand", "--list").split() == ["all"]
    assert "metrics=a.b,c" in admin("ClientMetricsCommand", "--describe", "--name", "all")
    admin("ClientMetricsCommand", "--delete", "--name", "all")
    assert admin("ClientMetricsCommand", "--list") == ""


def test_a_group_is_described_reset_and_deleted(admin: Admin) -> None:
    admin(PRODUCER, "--topic", "queue", reads="one\ntwo\nthree\nfour\n")
    admin(CONSUMER, "--topic", "queue", "--group", "workers", "--from-beginning", "--max-messages", "3")
    assert "workers" in admin(GROUPS, "--list").split()
    (row,) = table(admin(GROUPS, "--describe", "--group", "workers"))
    assert (row["CURRENT-OFFSET"], row["LOG-END-OFFSET"], row["LAG"]) == ("3", "4", "1")
    assert "Empty" in admin(GROUPS, "--describe", "--group", "workers", "--state")
    whole = ("--group", "workers", "--topic", "queue", "--reset-offsets")
    (row,) = table(admin(GROUPS, *whole, "--to-earliest", "--dry-run"))
    assert row["NEW-OFFSET"] == "0"
    for how, offset in (("--shift-by=-2", "1"), ("--to-datetime=2020-01-01T00:00:00.000", "0"), ("--to-latest", "4")):
        (row,) = table(admin(GROUPS, *whole, *how.split("="), "--execute"))
        assert row["NEW-OFFSET"] == offset
        (row,) = table(admin(GROUPS, "--describe", "--group", "workers"))
        assert row["CURRENT-OFFSET"] == offset
    told = admin(
        CONSUMER, "--topic", "__consumer_offsets", "--from-beginning", "--formatter", OFFSETS_FORMATTER,
        "--timeout-ms", "1500",
    )  # fmt: skip
    assert '"group":"workers","topic":"queue","partition":0' in told
    assert "Successful" in admin(GROUPS, "--group", "workers", "--topic", "queue", "--delete-offsets")
    admin(GROUPS, "--delete", "--group", "workers")
    assert "workers" not in admin(GROUPS, "--list").split()
    assert "Group workers not found." in admin(GROUPS, "--describe", "--group", "workers")


def test_offsets_sizes_and_deleted_records(admin: Admin, tmp_path: Path) -> None:
    admin(TOPICS, "--create", "--topic", "cut", "--partitions", "2", "--config", "retention.ms=-1")
    admin("ProducerPerformance", "--topic", "cut", "--num-records", "3000", "--record-size", "50", "--throughput", "-1")
    ends = [int(line.split(":")[2]) for line in admin("GetOffsetShell", "--topic", "cut").splitlines()]
    assert sum(ends) == 3000
    consumed = admin("ConsumerPerformance", "--topic", "cut", "--num-records", "3000", "--timeout", "20000")
    assert consumed.splitlines()[-1].split(", ")[4] == "3000"
    (tmp_path / "cut.json").write_text(
        json.dumps({"version": 1, "partitions": [{"topic": "cut", "partition": 0, "offset": ends[0]}]})
    )
    deleted = admin("DeleteRecordsCommand", "--offset-json-file", str(tmp_path / "cut.json"))
    assert f"low_watermark: {ends[0]}" in deleted
    assert f"cut:0:{ends[0]}" in admin("GetOffsetShell", "--topic", "cut", "--time", "earliest")
    sizes = json.loads(admin("LogDirsCommand", "--describe", "--topic-list", "cut").splitlines()[-1])
    assert [broker["broker"] for broker in sizes["brokers"]] == [1, 2, 3]
    for broker in sizes["brokers"]:
        told = {each["partition"]: each["size"] for each in broker["logDirs"][0]["partitions"]}
        assert told.keys() == {"cut-0", "cut-1"}
        assert told["cut-1"] >= ends[1] * 50


def test_the_cluster_and_its_quorum_are_described_through_every_node(admin: Admin, nodes: ClusterOfProcesses) -> None:
    for _ in nodes.nodes:
        assert re.search(r"LeaderId:\s+1\n", admin("MetadataQuorumCommand", "describe", "--status"))
        rows = table(admin("MetadataQuorumCommand", "describe", "--replication"))
        assert [(row["NodeId"], row["Status"]) for row in rows if row.keys() >= {"Status"}] == [
            ("1", "Leader"), ("2", "Follower"), ("3", "Follower"),
        ]  # fmt: skip
        assert all(int(row["Lag"]) >= 0 for row in rows)
        assert admin("ClusterTool", "cluster-id") == f"Cluster ID: {nodes.metadata(1).cluster_id}"
        endpoints = admin("ClusterTool", "list-endpoints")
        versions = admin("BrokerApiVersionsCommand")
        for node in nodes.nodes.values():
            host, port = node.bootstrap.split(":")
            assert re.search(rf"\s{host}\s+{port}\s.*unfenced", endpoints)
            assert re.search(
                rf"{node.bootstrap} \(id: \d rack: null isFenced: false\) -> \(\n\tProduce\(0\): 0 to 13", versions
            )


def test_unsupported_features_are_reported_as_kafka_reports_them(admin: Admin) -> None:
    assert "No Authorizer is configured" in admin.refused("AclCommand", "--list")
    for entity in ("users", "clients", "ips", "client-metrics"):
        assert "--describe" not in admin(CONFIGS, "--describe", "--entity-type", entity)
    assert "does not support" in admin.refused("FeatureCommand", "upgrade", "--feature", "metadata.version=99")
    assert re.search(r"metadata.version\s.*FinalizedVersionLevel: 4.4", admin("FeatureCommand", "describe"))


def plan_file(folder: Path, topic: str, *replicas: list[int]) -> tuple[str, str]:
    partitions = [{"topic": topic, "partition": index, "replicas": each} for index, each in enumerate(replicas)]
    (folder / "plan.json").write_text(json.dumps({"version": 1, "partitions": partitions}))
    return "--reassignment-json-file", str(folder / "plan.json")


def test_partitions_are_reassigned_to_another_node(admin: Admin, nodes: ClusterOfProcesses, tmp_path: Path) -> None:
    admin(TOPICS, "--create", "--topic", "moved", "--partitions", "3", "--replication-factor", "1")
    plan = plan_file(tmp_path, "moved", [2], [2], [2])
    assert "Successfully started" in admin(REASSIGN, *plan, "--execute")
    assert admin(REASSIGN, *plan, "--verify").count("is completed") == 3
    assert {each.leader for each in nodes.metadata(3).topics["moved"].partitions.values()} == {2}


def test_a_generated_plan_is_executed_with_a_throttle(admin: Admin, tmp_path: Path) -> None:
    admin(TOPICS, "--create", "--topic", "planned", "--partitions", "3", "--replication-factor", "2")
    admin(
        "ProducerPerformance", "--topic", "planned", "--num-records", "900", "--record-size", "99", "--throughput", "-1"
    )
    (tmp_path / "topics.json").write_text(json.dumps({"version": 1, "topics": [{"topic": "planned"}]}))
    generated = admin(
        REASSIGN, "--generate", "--topics-to-move-json-file", str(tmp_path / "topics.json"), "--broker-list", "2,3"
    )
    plan = plan_file(tmp_path, "planned")
    Path(plan[1]).write_text(generated.splitlines()[-1])
    assert "Successfully started" in admin(REASSIGN, *plan, "--execute", "--throttle", "5000000")
    eventually(lambda: "No partition reassignments found." in admin(REASSIGN, "--list"))
    verified = admin(REASSIGN, *plan, "--verify")
    assert (verified.count("is completed"), "Clearing broker-level throttles" in verified) == (3, True)


def test_a_dead_node_shows_in_the_filters_and_leads_again_after_an_election(
    admin: Admin, nodes: ClusterOfProcesses, tmp_path: Path
) -> None:
    def found(which: str) -> set[str]:
        return set(re.findall(r"Topic: (\w+)", admin(TOPICS, "--describe", "--topic", "usual|strict|pair", which)))

    admin(TOPICS, "--create", "--topic", "usual", "--replica-assignment", "3:1:2")
    admin(TOPICS, "--create", "--topic", "strict", "--replica-assignment", "1:2:3", "--config", "min.insync.replicas=3")
    admin(TOPICS, "--create", "--topic", "pair", "--replica-assignment", "1:2")
    assert found("--under-replicated-partitions") == found("--under-min-isr-partitions") == set()
    admin(CONFIGS, "--alter", "--entity-type", "brokers", "--entity-name", "3", "--add-config", "node.draining=true")
    plan = plan_file(tmp_path, "pair", [1, 3])  # a draining node takes nothing, so this stays in progress
    assert "Successfully started" in admin(REASSIGN, *plan, "--execute")
    assert "pair-0: replicas: 1,3,2. adding: 3. removing: 2." in admin(REASSIGN, "--list")
    assert "still in progress" in admin(REASSIGN, *plan, "--verify")
    assert "Successfully cancelled" in admin(REASSIGN, *plan, "--cancel")
    assert "No partition reassignments found." in admin(REASSIGN, "--list")
    nodes.nodes[3].kill()
    eventually(lambda: found("--under-replicated-partitions") == {"usual", "strict"})
    assert (found("--under-min-isr-partitions"), found("--at-min-isr-partitions")) == ({"strict"}, {"usual"})
    usual = ("--topic", "usual", "--partition", "0", "--election-type")
    assert "PreferredLeaderNotAvailable" in admin.refused(ELECT, *usual, "preferred")
    assert "Valid replica already elected" in admin(ELECT, *usual, "unclean")
    nodes.nodes[3].start()
    eventually(lambda: not admin(TOPICS, "--describe", "--under-replicated-partitions"))
    assert "usual-0" in admin(ELECT, "--election-type", "preferred", "--all-topic-partitions")
    assert nodes.metadata(1).topics["usual"].partitions[0].leader == 3
