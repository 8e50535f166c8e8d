"""What a recorded session of Kafka's console tools can't show: older spellings, refusals, logins, signals, waiting."""

import shlex
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from support.clients.kit import values_in
from support.external.apache_kafka import running_kafka
from support.external.kafka_tools import Done
from support.external.tool_session import run_ours
from support.processes.broker_process import free_address, free_port

from walrusmq.blocking import Admin
from walrusmq.certificates import make_certificates
from walrusmq.cli import main
from walrusmq.cli.kafka_tools import NAMES
from walrusmq.cli.kafka_tools.record_formats import LineParser, RecordFormatter
from walrusmq.client import Consumer, Record, TopicPartition
from walrusmq.testing import Broker

PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"


def run(line: str, address: str, reads: str = "") -> Done:
    return run_ours([*shlex.split(line), "--bootstrap-server", address], reads)


def start(line: str, address: str) -> subprocess.Popen[str]:
    command = [sys.executable, "-m", "walrusmq", *line.split(), "--bootstrap-server", address]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


@pytest.mark.parametrize("name", NAMES)
def test_the_help_has_one_entry_for_all_tools_and_each_has_its_own(
    name: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["--help"]) == 0
    overview = capsys.readouterr().out
    assert overview.count("kafka-") == 1
    assert name.removeprefix("kafka-") in overview

    assert main([f"bin/{name}.sh", "--help"]) == 0
    assert "--bootstrap-server" in capsys.readouterr().out


def test_the_spellings_of_kafka_3_work(broker: Broker) -> None:
    address = broker.bootstrap_servers
    assert run_ours(["kafka-console-producer.sh", "--broker-list", address, "--topic", "old"], "a\r\nb\rc") == (0, "")

    offsets = ["kafka-run-class.sh", "kafka.tools.GetOffsetShell", "--broker-list", address, "--offsets", "1"]
    assert run_ours([*offsets, "--topic", "old"]) == (0, "old:0:3\n")

    consume = "kafka-console-consumer --whitelist ol. --formatter kafka.tools.DefaultMessageFormatter --from-beginning"
    assert run(f"{consume} --max-messages 3", address) == (0, "a\nb\nc\n")


def test_kafka_topics_still_takes_our_own_flags_and_units(monkeypatch: pytest.MonkeyPatch) -> None:
    with Broker(users={"ada": "secret"}) as broker:
        monkeypatch.setenv("WALRUS_PASSWORD", "secret")
        create = ["kafka-topics", "--create", "--topic", "a", "-c", "retention.ms=7d", "--user", "ada"]
        assert run_ours([*create, "-b", broker.bootstrap_servers]) == (0, "Created topic a.\n")

        monkeypatch.setenv("WALRUS_BOOTSTRAP", broker.bootstrap_servers)
        monkeypatch.setenv("WALRUS_USER", "ada")
        assert "retention.ms=604800000" in run_ours(["kafka-topics", "--describe"]).output


@pytest.mark.parametrize(
    ("line", "named"),
    [
        ("--list --topic other --topic kept", "--topic may be given only once"),
        ("--list --topic kept --partitions 3", "--partitions needs --create or --alter"),
        ("--describe --topic kept --if-not-exists", "--if-not-exists needs --create"),
        ("--create --topic kept --partitions 1 --partitions 2", "--partitions may be given only once"),
    ],
)
def test_kafka_topics_refuses_repeated_and_needless_flags(
    line: str, named: str, broker: Broker, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(f"kafka-topics {line}", broker.bootstrap_servers) == (1, "")
    assert named in capsys.readouterr().err


def test_kafka_topics_describes_a_topic_whose_settings_are_hidden(capsys: pytest.CaptureFixture[str]) -> None:
    with Broker(authorizer="standard", allow_everyone_if_no_acl_found=True) as broker:
        address = broker.bootstrap_servers
        run("kafka-topics --create --topic a", address)
        run("kafka-acls --add --allow-principal User:ANONYMOUS --operation Describe --topic a", address)

        assert "\tPartition: 0" in run("kafka-topics --describe --topic a", address).output
        assert "DescribeConfigs" in capsys.readouterr().err
        assert run("kafka-topics --describe --topics-with-overrides", address).status == 1


def test_a_short_flag_may_be_joined_to_its_value(broker: Broker) -> None:
    create = ["kafka-topics", "--create", "--topic", "joined", "-cretention.ms=7", f"-b{broker.bootstrap_servers}"]
    assert run_ours(create) == (0, "Created topic joined.\n")
    assert "retention.ms=7" in run("kafka-topics -describe -topic=joined", broker.bootstrap_servers).output


def test_an_empty_value_doesnt_swallow_the_address(broker: Broker) -> None:
    assert run("kafka-topics --create --topic aimed --user ''", broker.bootstrap_servers).status == 0
    assert run("kafka-topics --list --topic aimed", broker.bootstrap_servers) == (0, "aimed\n")


@pytest.mark.parametrize(
    ("line", "named"),
    [
        ("kafka-topics --list --colour", "--colour isn't supported"),
        ("kafka-topics --list \N{EN DASH}topic a", "typographic dash"),
        ("kafka-topics --delete --topic a --topic b", "--topic may be given only once"),
        ("kafka-topics --delete --topic a -b 127.0.0.1:1", "--bootstrap-server may be given only once"),
        ("kafka-console-consumer --topic a --property a=b --formatter-property c=d", "can't be used with --property"),
        ("kafka-topics --delete --topic '[a-z&&[^b]]'", "invalid regex"),
        ("kafka-console-producer --topic a --line-reader Mine", "--line-reader Mine isn't supported"),
        ("kafka-console-producer --topic a --command-property transactional.id=t", "transactional.id isn't"),
        ("kafka-console-producer --topic a --compression-codec rar", "rar"),
        ("kafka-console-consumer --topic a --formatter io.Mine", "--formatter io.Mine isn't supported"),
        ("kafka-console-consumer --topic a --value-deserializer io.Mine", "io.Mine isn't supported"),
        ("kafka-console-consumer --topic a --group ''", "a group's name"),
        ("kafka-console-consumer --topic a --command-property group.instance.id=\udcff", "id must be valid UTF-8"),
        ("kafka-console-consumer --topic a --isolation-level some", "some"),
        ("kafka-console-consumer --topic a --consumer.config /missing", "can't read /missing"),
        ("kafka-consumer-groups --delete --group g --dry-run", "--dry-run can't be used with --delete"),
        ("kafka-configs --describe --zookeeper a:2181", "use --bootstrap-server"),
        ("kafka-configs --alter --user a --add-config SCRAM-SHA-256=[pasword=hidden]", "password=SECRET"),
        ("kafka-acls --remove --topic a --operation Read --force", "--operation needs --allow-principal"),
        ("kafka-acls --remove --topic a", "add --force"),
        ("kafka-get-offsets --offsets 2", "--offsets can only be 1"),
    ],
)
def test_what_a_tool_cant_do_is_refused_by_name(
    line: str, named: str, broker: Broker, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(line, broker.bootstrap_servers).status == 1
    errors = capsys.readouterr().err
    assert named in errors
    assert "hidden" not in errors


def test_what_kafka_would_ignore_is_named(broker: Broker, capsys: pytest.CaptureFixture[str]) -> None:
    assert run("kafka-consumer-groups --list true --execute", broker.bootstrap_servers).status == 0
    assert run("kafka-console-producer --topic a --command-property retries=3", broker.bootstrap_servers).status == 0

    errors = capsys.readouterr().err
    assert all(name in errors for name in ("'true' belongs to no flag", "no effect: --execute", "here: retries"))


def test_a_refusal_exits_with_1_and_names_kafkas_exception(capsys: pytest.CaptureFixture[str]) -> None:
    with Broker(acls=[]) as broker:
        for line in ("producer --topic a", "consumer --topic a --partition 0"):
            assert run(f"kafka-console-{line}", broker.bootstrap_servers, "line\n") == (1, "")
            assert "TopicAuthorizationException" in capsys.readouterr().err


def test_a_few_lines_without_keys_stay_in_one_partition_and_many_are_spread(broker: Broker) -> None:
    def count_used(topic: str, flag: str, lines: str) -> int:
        run(f"kafka-topics --create --topic {topic} --partitions 50", broker.bootstrap_servers)
        run(f"kafka-console-producer --topic {topic} {flag}", broker.bootstrap_servers, lines)
        return len({record.partition for record in broker.records(topic)})

    assert count_used("few", "--sync", "line\n" * 10) == 1
    assert count_used("many", "", f"{'x' * 1000}\n" * 200) > 1


@pytest.mark.skipif(sys.platform == "win32", reason="sends SIGINT")
def test_ctrl_c_commits_what_was_printed(broker: Broker) -> None:
    address = broker.bootstrap_servers
    run("kafka-console-producer --topic watched", address, "a\nb\n")

    with start("kafka-console-consumer --topic watched --group watchers --from-beginning", address) as consumer:
        assert [consumer.stdout.readline(), consumer.stdout.readline()] == ["a\n", "b\n"]
        consumer.send_signal(signal.SIGINT)
        assert consumer.communicate() == ("", "Processed a total of 2 messages\n")

    assert consumer.returncode == 130
    with Admin(address) as admin:
        assert admin.group_offsets("watchers") == {TopicPartition("watched", 0): 2}


@pytest.mark.skipif(sys.platform == "win32", reason="Windows shows a closed pipe only at the next write")
def test_nothing_is_committed_if_the_reader_has_left(broker: Broker) -> None:
    address = broker.bootstrap_servers
    run("kafka-console-producer --topic piped", address, "a\nb\n")

    with start("kafka-console-consumer --topic piped --group head --from-beginning", address) as consumer:
        assert consumer.stdout.readline() == "a\n"
        consumer.stdout.close()
        assert consumer.wait() == 1

    with Admin(address) as admin:
        assert admin.group_offsets("head") == {}


def test_the_consumers_properties_reach_the_client(broker: Broker, monkeypatch: pytest.MonkeyPatch) -> None:
    given = {}

    class Watched(Consumer):
        def __init__(self, *arguments: str, **settings: object) -> None:
            given.update(settings)
            super().__init__(*arguments, **settings)

    monkeypatch.setattr("walrusmq.client.Consumer", Watched)
    pairs = ("client.rack=east", "heartbeat.interval.ms=700", "max.poll.interval.ms=9000")
    line = "kafka-console-consumer --topic racked --timeout-ms 0" + "".join(f" --command-property {p}" for p in pairs)
    assert run(line, broker.bootstrap_servers) == (0, "")
    assert (given["rack"], given["heartbeat_interval_ms"], given["rebalance_timeout_ms"]) == ("east", 700, 9000)


def test_a_tool_waits_for_a_broker_that_starts_later() -> None:
    port = free_port()
    with start("kafka-topics --create --topic early", f"127.0.0.1:{port}") as tool:
        assert "Trying again" in tool.stderr.readline()
        with Broker(port=port):
            assert tool.communicate()[0] == "Created topic early.\n"


@pytest.mark.parametrize("separator", ["[,;]", "(,|;)", "(,)|(;)"])
def test_groups_in_the_separator_of_headers_are_no_headers(separator: str) -> None:
    parser = LineParser({"parse.headers": "true", "ignore.error": "true", "headers.separator": separator})
    assert parser.parse(b"a:1;b:2,c:3\tv") == (None, b"v", [("a", b"1"), ("b", b"2"), ("c", b"3")])


def test_a_terminal_gets_no_control_characters() -> None:
    record = Record("a", 0, 0, 0, b"\x1b[2J", b"one\ttwo\x07")
    assert RecordFormatter({"print.key": "true"}, is_for_terminal=True)(record) == b"\\x1b[2J\tone\ttwo\\x07"


def check_all_tools(address: str, properties: dict[str, str], folder: Path) -> None:
    """The producer gets its properties as flags, and the other tools get them in a file."""
    path = folder / "client.properties"
    path.write_text("".join(f"{name}={text}\n".replace("\\", "/") for name, text in properties.items()))
    pairs = shlex.join(f"--command-property={name}={text}" for name, text in properties.items())

    def output_of(line: str) -> str:
        done = run(f"{line} --command-config {shlex.quote(str(path))}", address)
        assert done.status == 0
        return done.output

    assert output_of("kafka-topics --create --topic safe") == "Created topic safe.\n"
    assert run(f"kafka-console-producer --topic safe --sync {pairs}", address, "hello\n") == (0, "")
    assert output_of("kafka-console-consumer --topic safe --from-beginning --group g --max-messages 1") == "hello\n"
    assert output_of("kafka-consumer-groups --list") == "g\n"
    assert output_of("kafka-get-offsets --topic safe") == "safe:0:1\n"
    assert output_of("kafka-configs --describe --topic safe") == "Dynamic configs for topic safe are:\n"
    assert output_of("kafka-acls --add --allow-principal User:bob --topic safe").startswith("Adding ACLs")

    path.write_text(path.read_text().replace("secret", "wrong"))
    assert run(f"kafka-topics --list --command-config {shlex.quote(str(path))}", address).status == 1


def test_all_tools_work_with_tls_and_a_login(tmp_path: Path) -> None:
    with Broker(users={"ada": "secret"}, tls=True, authorizer="standard", super_users="User:ada") as broker:
        check_all_tools(broker.bootstrap_servers, broker.client_config("java"), tmp_path)
        assert values_in(broker, "safe") == [b"hello"]


@pytest.mark.soak
@pytest.mark.timeout(400)
def test_all_tools_work_with_tls_and_a_login_at_apache_kafka(tmp_path: Path) -> None:
    certificates = make_certificates(tmp_path / "tls")
    pair = certificates.node
    (tmp_path / "node.pem").write_text(pair.key.read_text() + pair.certificate.read_text())

    address = free_address()
    server = f"""
listeners=PLAINTEXT://{{address}},CONTROLLER://{{controller}},SASL_SSL://{address}
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL
sasl.enabled.mechanisms=PLAIN
listener.name.sasl_ssl.plain.sasl.jaas.config={PLAIN} user_ada="secret";
ssl.keystore.type=PEM
ssl.keystore.location={tmp_path / "node.pem"}
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS;User:ada
"""
    client = {
        "security.protocol": "SASL_SSL",
        "sasl.mechanism": "PLAIN",
        "sasl.jaas.config": f'{PLAIN} username="ada" password="secret";',
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": str(certificates.ca),
    }
    with running_kafka(tmp_path, server):
        check_all_tools(address, client, tmp_path)
