"""What a service's start script sets up for Kafka either counts, or stops the start."""

import asyncio
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from walrusmq import Admin
from walrusmq.broker.assembly import formatted_users
from walrusmq.broker.node import Node
from walrusmq.broker.settings import SettingError, Settings
from walrusmq.cli import main
from walrusmq.kafka_images import service_command
from walrusmq.kafka_images.commands import kafka_tools
from walrusmq.kafka_images.settings import image, start_line
from walrusmq.protocol.messages.delete_topics import DeleteTopicsRequest
from walrusmq.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from walrusmq.protocol.scram import ScramMechanism
from walrusmq.testing import Broker

AUTHORIZER = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
ON_LOOPBACK = {f"WALRUS_{name}": "127.0.0.1:0" for name in ("LISTEN", "INTERNAL_LISTEN", "HTTP_LISTEN")}


@pytest.fixture
def sample(tmp_path: Path) -> Path:
    (tmp_path / "target").write_text(start_line.SAMPLE)
    (tmp_path / "server.properties").symlink_to(tmp_path / "target")
    return tmp_path / "server.properties"


def started(line: str, **variables: str) -> Settings:
    return Settings.load({}, {"WALRUS_KAFKA_VARIABLES": "true", start_line.VARIABLE: line, **variables})


def test_overrides_win_over_the_file_and_variables_do_not_count_beside_it(tmp_path: Path) -> None:
    (file := tmp_path / "kafka.conf").write_text(f"{AUTHORIZER}\nnum.partitions=2\nlisteners=PLAINTEXT://:1")
    settings = started(
        f"{file} --override listeners=SASL_PLAINTEXT://:2 --override=log.retention.ms=5",
        KAFKA_NUM_PARTITIONS="3",
        KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND="true",
    )
    assert (settings.num_partitions, settings.log_retention_ms, settings.has_logins) == (2, 5, True)
    assert (settings.text("authorizer"), settings.text("allow.everyone.if.no.acl.found")) == ("standard", "false")


def test_a_file_of_our_own_settings_counts_beside_that_of_the_start_line(tmp_path: Path) -> None:
    (file := tmp_path / "kafka.conf").write_text("num.partitions=2")
    (ours := tmp_path / "ours.properties").write_text(f"{AUTHORIZER}\nlisteners=SASL_PLAINTEXT://:1\nnum.partitions=3")
    settings = started(str(file), WALRUS_CONFIG=str(ours))
    assert (settings.has_logins, settings.protection.has_acls, settings.num_partitions) == (True, True, 2)


@pytest.mark.parametrize("line", [AUTHORIZER, "listeners=SASL_SSL://:1", "ssl.client.auth=required"])
def test_a_protection_that_only_an_unread_variable_has_stops_the_start(tmp_path: Path, line: str) -> None:
    name, text = line.split("=")
    variable = {"KAFKA_" + name.upper().replace(".", "_"): text}
    (file := tmp_path / "kafka.conf").write_text("num.partitions=2")
    with pytest.raises(SettingError, match=f"{next(iter(variable))} asks for"):
        started(str(file), **variable)
    file.write_text(line if name == "listeners" else f"listeners=SSL://:1\n{line}")
    assert started(str(file), **variable).protection.is_on


def test_lines_that_are_added_to_a_sample_win_over_the_variables(sample: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(image, "KAFKA_FILES", (str(sample),))
    assert image.mounted_files({}) == []
    with sample.open("a") as file:
        file.write("listeners=SASL_PLAINTEXT://:2\n")
    settings = started(str(sample), KAFKA_LISTENERS="PLAINTEXT://:1", KAFKA_NUM_PARTITIONS="3")
    assert (settings.has_logins, settings.num_partitions, image.mounted_files({})) == (True, 3, [str(sample)])


def test_an_edit_that_looks_for_kafkas_lines_stops_the_start(sample: Path) -> None:
    subprocess.run(["sed", "-i.old", "s|^listeners=.*|listeners=SASL_SSL://:9092|", sample], check=True)
    with pytest.raises(SettingError, match="remove the line that does this"):
        started(f"{start_line.WITH_VARIABLES} {sample}")


@pytest.mark.parametrize(
    "line", ["", "'", "/missing", "/ --override", "/ --override secret", "/ a=secret", "/dev/null"]
)
def test_a_start_line_that_can_not_be_read_is_refused(line: str) -> None:
    with pytest.raises(SettingError) as refusal:
        started(line)
    assert "secret" not in str(refusal.value)


@pytest.mark.medium
@pytest.mark.parametrize(
    "line",
    [
        "kafka-acls.sh --add --deny-principal User:eve",
        "sed -i 's/-t/--add-scram x -t/' /etc/kafka/docker/launch",
        "rpk cluster config set enable_sasl true",
    ],
    # With setproctitle installed, a test's id is in its worker's command line, which the server searches too.
    ids=["a rule", "an edit", "a login"],
)
@pytest.mark.skipif(sys.platform != "linux", reason="finds the script in /proc")
def test_a_script_whose_protection_would_be_lost_is_refused_with_its_line(tmp_path: Path, line: str) -> None:
    (tmp_path / "rules.sh").write_text(f"# kafka-acls\nsleep 5\n{line}\n")
    start = f"{sys.executable} -m {kafka_tools.__name__} kafka-server-start /missing; : {tmp_path}/rules.sh"
    done = subprocess.run(["sh", "-c", start], capture_output=True, text=True, check=False)
    assert f"line 3 of {tmp_path}/rules.sh " in done.stderr


@pytest.mark.skipif(sys.platform != "linux", reason="finds the script in /proc")
def test_a_script_is_searched_although_the_server_has_replaced_its_shell(tmp_path: Path) -> None:
    server = f"exec {sys.executable} -m {kafka_tools.__name__} kafka-server-start /missing"
    (tmp_path / "start.sh").write_text(f"(while kill -0 $$; do sleep 0.1; done; : kafka-acls) >&- 2>&- &\n{server}\n")
    done = subprocess.run(["sh", tmp_path / "start.sh"], capture_output=True, text=True, check=False)
    assert f"line 1 of {tmp_path}/start.sh " in done.stderr


def test_a_script_may_add_rules_through_the_broker(tmp_path: Path) -> None:
    (tmp_path / "rules.sh").write_text("kafka-acls --add \\\n --bootstrap-server a:1\nkafka-acls \\\n --add\n")
    command = [sys.executable, "-m", kafka_tools.__name__, "kafka-server-start", "/missing"]
    variables = {**os.environ, service_command.COMMAND_VARIABLE: f"sh {tmp_path}/rules.sh"}
    done = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
    assert f"line 3 of {tmp_path}/rules.sh " in done.stderr


def test_a_command_and_its_folder_of_scripts_are_searched_although_no_process_names_them(tmp_path: Path) -> None:
    (tmp_path / "rules.sh").write_text("kafka-acls.sh --add --deny-principal User:eve\n")
    command = f": {tmp_path}/*.sh; exec {sys.executable} -m {kafka_tools.__name__} kafka-server-start /missing"
    image = f"import sys, {service_command.__name__} as it; it.STAND_IN = '/bin/sh'; it.run_program(sys.argv[1:])"
    done = subprocess.run([sys.executable, "-c", image, "sh", "-c", command], capture_output=True, check=False)
    assert f"line 1 of {tmp_path}/rules.sh " in done.stderr.decode()


@pytest.mark.parametrize(
    "words",
    [["redpanda", "start", "--smp 1"], ["redpanda start --smp 1"], ["rpk redpanda start", "--smp", "1"],
     ["start", "--smp", "1"]],
)  # fmt: skip
@pytest.mark.skipif(sys.platform == "win32", reason="needs a shell")
def test_each_form_of_redpandas_command_reaches_rpk(words: list[str], tmp_path: Path) -> None:
    (tmp_path / "rpk").write_text('#!/bin/sh\nprintf "%s," "$@"')
    (tmp_path / "rpk").chmod(0o755)
    image = f"import sys, {service_command.__name__} as it; it.STAND_IN = '/bin/sh'; it.run_program(sys.argv[1:])"
    output = subprocess.check_output([sys.executable, "-c", image, *words], env=os.environ | {"PATH": str(tmp_path)})
    assert output.endswith(b"start,--smp,1,")


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="only the image has these scripts")
@pytest.mark.parametrize(
    ("words", "awaited"),
    [
        (
            "kafka-server-start --with-variables /missing",
            ["[KafkaServer id=7] started", "Transitioning from RECOVERY to RUNNING", "Kafka Server started"],
        ),
        ("redpanda start", ["Successfully started Redpanda!"]),
    ],
)
def test_a_start_script_prints_what_testcontainers_waits_for(words: str, awaited: list[str], tmp_path: Path) -> None:
    variables = {"WALRUS_DATA_DIR": str(tmp_path), "WALRUS_NODE_ID": "7", "WALRUS_SCHEMA_REGISTRY": "false"}
    command = [sys.executable, "-m", kafka_tools.__name__, *words.split()]
    with subprocess.Popen(command, env=os.environ | ON_LOOPBACK | variables, stdout=subprocess.PIPE, text=True) as node:
        assert node.stdout is not None
        assert " ready on " in node.stdout.readline()
        node.terminate()
        output = node.stdout.read()
    assert [text for text in awaited if text not in output] == []


def test_rpk_creates_and_lists_topics_and_reports_health(walrus: Broker, capsys: pytest.CaptureFixture[str]) -> None:
    def rpk(line: str) -> int:
        return kafka_tools.main(["rpk", *line.split(), "-X", f"brokers={walrus.bootstrap_servers}"])

    create = "topic create orders -p 3 -c cleanup.policy=compact"
    assert [rpk(create), rpk(create), rpk(f"{create} --if-not-exists")] == [0, 1, 0]
    assert [rpk("topic list"), rpk("cluster health -e"), rpk("cluster info")] == [0, 0, 0]
    assert re.search(r"(?s)orders +3 +1\nHealthy: +true\n.*BROKERS", capsys.readouterr().out)
    assert [rpk("acl create"), rpk("cluster health -X user=ann")] == [2, 2]


def test_a_program_that_the_image_lacks_is_named(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("WALRUS_IN_IMAGE", "true")
    assert main(["start-kafka.sh"]) == main(["srve"]) == 2
    first, second = capsys.readouterr().err.splitlines()
    assert ("remove the service's `command:`" in first, "did you mean serve" in second) == (True, True)


@pytest.mark.parametrize(
    "text",
    ["secret", "SCRAM-SHA-1=[name=a,password=secret]", "SCRAM-SHA-256=[name=a,password=secret,b]",
     "SCRAM-SHA-256=[password=secret]", "SCRAM-SHA-256=[name=a,saltedpassword=secret]",
     "SCRAM-SHA-256=[name=a,password=secret,iterations=1]"],
)  # fmt: skip
def test_a_user_that_can_not_be_read_is_refused(text: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert kafka_tools.main(["kafka-storage", "format", "-c", "/missing", "--add-scram", text]) == 2
    assert "secret" not in capsys.readouterr().err


async def test_the_first_start_has_the_formatted_users_and_listed_topics_and_no_later_one_revives_a_user(
    sample: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (data := tmp_path / "data").mkdir()
    (data / "clusterID").write_text("kept here by a script")
    variables = {"WALRUS_KAFKA_VARIABLES": "true", "KAFKA_LOG_DIRS": str(data), **ON_LOOPBACK}
    variables["KAFKA_CREATE_TOPICS"] = "orders:3:2, users:1:1:compact"
    for name, text in variables.items():
        monkeypatch.setenv(name, text)
    words = ["kafka-storage", "format", "--standalone", "-t", "-id", "-c", str(sample)]
    words += ["-S", 'SCRAM-SHA-512=[name="ann",password="a=b"]', "-S", "SCRAM-SHA-256=[name=bob,password=c]"]
    for expected in (["ann", "bob"], ["ann"]):
        assert kafka_tools.main(words) == 0
        node = Node(Settings.load({}, variables))
        await node.start()
        try:
            assert sorted(node.image.users.by_name) == expected
            assert node.image.users.credential("ann", ScramMechanism.SHA_512).has_password("a=b")
            assert formatted_users.NAME not in os.listdir(data)
            async with Admin("{}:{}".format(*node.listen_address)) as admin:
                assert [len(each.partitions) for each in await admin.describe_topics("orders", "users")] == [3, 1]
                assert (await admin.describe_configs("users"))["cleanup.policy"].value == "compact"
                if "bob" in expected:
                    await admin.delete_user("bob")
        finally:
            await node.stop()


def load(**variables: str) -> Settings:
    return Settings.load({}, {"WALRUS_KAFKA_VARIABLES": "true", **variables})


def test_the_advertised_host_of_older_images_applies_to_the_plaintext_listener() -> None:
    given = {"KAFKA_ADVERTISED_HOST_NAME": "kafka", "KAFKA_LISTENERS": "PLAINTEXT://:9093"}
    assert str(load(**given).client_listeners[0].advertised) == "kafka:9093"
    assert str(load(**given, KAFKA_ADVERTISED_PORT="1").client_listeners[0].advertised) == "kafka:1"
    assert str(load(**given, KAFKA_ADVERTISED_LISTENERS="PLAINTEXT://a:2").client_listeners[0].advertised) == "a:2"


def test_misspelt_listeners_stop_the_start_only_if_they_keep_clients_out() -> None:
    assert load(KAFKA_LISTNERS="IN://kafka:1,OUT://0.0.0.0:2").client_listeners
    for closed in (
        "IN://kafka:1",
        "IN://kafka:1,CONTROLLER://:2",
        "SSL://:1,OUT://:2",
        "IN://localhost:1,OUT://:2",
        "IN://[::1]:1",
        "IN://::1:1",
    ):
        with pytest.raises(SettingError, match="let more clients in"):
            load(KAFKA_LISTNERS=closed)


def test_variables_of_other_images_are_understood() -> None:
    assert str(load(KAFKA_ADVERTISED_HOST_NAME="kafka").advertised_listener) == "kafka:9092"
    listeners = "PLAINTEXT://127.0.0.1:1,CONTROLLER://127.0.0.1:2"
    settings = load(KAFKA_LISTENERS=listeners, KAFKA_CONTROLLER_QUORUM_VOTERS="1@127.0.0.1:2")
    assert [each.name for each in settings.client_listeners] == ["PLAINTEXT"]
    with pytest.raises(SettingError, match="KAFKA_CREATE_TOPICS must list"):
        load(KAFKA_CREATE_TOPICS="a:many")


async def test_monitors_get_the_offsets_topic_and_rival_clean_ups_get_unknown_topic(tmp_path: Path) -> None:
    node = Node(Settings.load({"data.dir": tmp_path, "offsets.topic.num.partitions": 2}, ON_LOOPBACK))
    await node.start()
    try:
        servers = "{}:{}".format(*node.listen_address)
        async with Admin(servers) as one, Admin(servers) as other:
            asked = [MetadataRequestTopic(name="__consumer_offsets")]
            (topic,) = (await one.ask(MetadataRequest(topics=asked, allow_auto_topic_creation=True))).topics
            assert len(topic.partitions) == 2
            await other.create_topic("t")
            request = DeleteTopicsRequest(topic_names=["t"], timeout_ms=30_000)
            answers = await asyncio.gather(*(each.ask(request, version=4) for each in (one, other)))
            assert sorted(each.responses[0].error_code for each in answers) == [0, 3]
    finally:
        await node.stop()
