"""With ``--walrus-containers``, testcontainers' own classes start a test broker, and never touch Docker."""

import gc
import socket
import subprocess
from pathlib import Path
from unittest.mock import patch

import docker
import pytest
from confluent_kafka import Consumer, KafkaException
from confluent_kafka.admin import AdminClient, ConfigResource
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from cryptography.hazmat.primitives import serialization
from docker.errors import DockerException
from support.clients.confluent import produce_values
from support.processes.broker_process import free_port
from testcontainers.community.kafka import KafkaContainer, RedpandaContainer
from testcontainers.core.container import DockerContainer
from testcontainers.core.network import Network

from walrusmq.broker.settings import SettingError
from walrusmq.certificates import make_certificates
from walrusmq.testing.project import PROJECT
from walrusmq.testing.strict.delays import Choice
from walrusmq.testing.without_docker import NeedsDocker, local_container
from walrusmq.testing.without_docker.library import replacing_docker
from walrusmq.testing.without_docker.start_script import variables_of

LIMIT_S = 30


@pytest.fixture(autouse=True)
def without_docker(monkeypatch, tmp_path):
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/no-engine")
    with replacing_docker():
        yield
    assert KafkaContainer.__bases__ == (DockerContainer,)


class Scripted(KafkaContainer):
    """A subclass from before the library was changed, with a line of its own in the start script."""

    def __init__(self, line):
        super().__init__("confluentinc/cp-kafka:7.8.0", 19093)
        self.line = line

    def configure(self):
        super().configure()
        self.boot_command += self.line


def first_value(container):
    servers = container.get_bootstrap_server()
    consumer = Consumer({"bootstrap.servers": servers, "group.id": "billing", "auto.offset.reset": "earliest"})
    try:
        consumer.subscribe(["orders"])
        return consumer.poll(LIMIT_S).value()
    finally:
        consumer.close()


def admin_of(container):
    return AdminClient({"bootstrap.servers": container.get_bootstrap_server()})


@pytest.mark.parametrize(
    ("build", "node_id"),
    [
        (KafkaContainer, 1),
        (lambda: KafkaContainer().with_kraft(), 1),
        (lambda: KafkaContainer(port=9888, listener_name="OUTSIDE").with_env("KAFKA_BROKER_ID", 0), 0),
        (lambda: Scripted("export KAFKA_BROKER_ID='7'"), 7),
        (RedpandaContainer, 0),
    ],
)
def test_a_container_serves_a_group_until_it_stops(build, node_id):
    with build() as container:
        produce_values(container.get_bootstrap_server(), "orders", [b"42"])
        assert first_value(container) == b"42"
        (broker,) = admin_of(container).list_topics(timeout=LIMIT_S).brokers.values()
        assert (broker.id, f"{broker.host}:{broker.port}") == (node_id, container.get_bootstrap_server())
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", broker.port))


def test_variables_are_read_as_the_image_reads_them():
    container = KafkaContainer().with_kraft().with_cluster_id("A" * 21 + "Q")
    container.with_envs(KAFKA_CFG_NUM_PARTITIONS="4", KAFKA_CREATE_TOPICS="orders", KAFKA_HEAP_OPTS="-Xmx1G")
    with container.with_env("KAFKA_GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS", "700"):
        admin = admin_of(container)
        metadata = admin.list_topics(timeout=LIMIT_S)
        assert (metadata.cluster_id, len(metadata.topics["orders"].partitions)) == (container.cluster_id, 4)
        (configs,) = admin.describe_configs([ConfigResource("broker", "1")]).values()
        assert configs.result(LIMIT_S)["group.consumer.heartbeat.interval.ms"].value == "700"
    with pytest.raises(SettingError, match="KAFKA_NUM_PARTITIONS"):
        KafkaContainer().with_env("KAFKA_NUM_PARTITIONS", "many").start()


def test_fixed_ports_are_used_and_redpanda_has_a_registry():
    port, registry_port = free_port(), free_port()
    with RedpandaContainer().with_bind_ports(9092, port).with_bind_ports("8081/tcp", registry_port) as container:
        assert container.get_bootstrap_server() == f"localhost:{port}"
        assert container.get_schema_registry_address() == f"http://localhost:{registry_port}"
        with SchemaRegistryClient({"url": container.get_schema_registry_address()}) as registry:
            assert registry.register_schema("orders-value", Schema('"string"', "AVRO")) == 1
        with pytest.raises(OSError, match=str(port)):
            KafkaContainer().with_bind_ports(9093, port).start()


@pytest.mark.parametrize("is_mounted", [True, False])
def test_logins_come_from_a_mounted_or_copied_file(tmp_path, is_mounted):
    text = b'KafkaServer { org.apache.kafka.common.security.plain.PlainLoginModule required user_ann="secret"; };'
    container = KafkaContainer(listener_name="SECURE", security_protocol="SASL_PLAINTEXT")
    container.with_env("KAFKA_SASL_ENABLED_MECHANISMS", "PLAIN")
    container.with_env("KAFKA_OPTS", "-Djava.security.auth.login.config=/etc/kafka/jaas.conf")
    if is_mounted:
        (tmp_path / "jaas.conf").write_bytes(text)
        container.with_volume_mapping(tmp_path, "/etc/kafka")
    else:
        container.with_copy_into_container(text, "/etc/kafka/jaas.conf")
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.username": "ann"}
    with container:
        produce_values(container.get_bootstrap_server(), "orders", [b"42"], **login, **{"sasl.password": "secret"})


@pytest.mark.parametrize("password", ["", "secret"])
def test_tls_comes_from_pem_text_in_variables(tmp_path, password):
    files = make_certificates(str(tmp_path))
    container = KafkaContainer(listener_name="SSL", security_protocol="SSL").with_env("KAFKA_SSL_KEYSTORE_TYPE", "PEM")
    for variable, setting in (("CERTIFICATE_CHAIN", "certificate"), ("KEY", "key")):
        text = Path(files.settings()[f"ssl.{setting}.location"]).read_text()
        if password and setting == "key":
            container.with_env("KAFKA_SSL_KEY_PASSWORD", password)
            key = serialization.load_pem_private_key(text.encode(), None)
            encryption = serialization.BestAvailableEncryption(password.encode())
            text = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption).decode()
        container.with_env(f"KAFKA_SSL_KEYSTORE_{variable}", text.replace("\n", "\\n"))
    with container:
        produce_values(
            container.get_bootstrap_server(),
            "orders",
            [b"42"],
            **{"security.protocol": "SSL", "ssl.ca.location": str(files.ca)},
        )


@pytest.mark.parametrize(("down", "up"), [("pause", "unpause"), ("stop", "start"), ("kill", "restart")])
def test_the_wrapped_container_goes_down_and_comes_back_with_its_records(down, up):
    with KafkaContainer() as container:
        produce_values(container.get_bootstrap_server(), "orders", [b"42"])
        getattr(container.get_wrapped_container(), down)()
        with pytest.raises(KafkaException):
            admin_of(container).list_topics(timeout=0.2)
        getattr(container.get_wrapped_container(), up)()
        assert (container.status, first_value(container)) == ("running", b"42")


def test_a_paused_or_ended_container_can_be_stopped():
    with KafkaContainer() as container:
        for call in ("pause", "stop", "stop", "start", "pause", "kill", "stop", "start"):
            getattr(container.get_wrapped_container(), call)()
        produce_values(container.get_bootstrap_server(), "orders", [b"42"])


@pytest.mark.filterwarnings("error")
def test_a_container_that_nobody_keeps_lasts_until_the_end_of_the_run():
    with replacing_docker():
        address = "127.0.0.1", KafkaContainer().start().get_exposed_port(9093)
        gc.collect()
        socket.create_connection(address).close()
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(address)


@pytest.mark.parametrize(
    ("script", "name", "value"),
    [
        ("set -e; export A=1;", "A", "1"),
        ("# it's a comment; export A=0\nexport A=a#b # it's another", "A", "a#b"),
        ("export A='a;\nb && c'&&/etc/confluent/docker/run", "A", "a;\nb && c"),
        ('bash -c "export A=1; /etc/confluent/docker/run"', "A", "1"),
        ("rpk redpanda start --schema-registry-addr 0.0.0.0:18081", "WALRUS_SCHEMA_REGISTRY_LISTEN", "18081"),
        ("redpanda start --set redpanda.default_topic_partitions=3", "KAFKA_NUM_PARTITIONS", "3"),
        ("redpanda start --set redpanda.log_retention_ms=172800000", "KAFKA_LOG_RETENTION_MS", "172800000"),
    ],
)
def test_no_setting_of_a_start_script_is_lost(script, name, value):
    assert variables_of(script)[name] == value


def test_kafka_topics_reaches_the_broker_at_the_containers_own_port():
    with KafkaContainer() as container:
        result = container.exec(["sh", "-c", "kafka-topics --bootstrap-server localhost:9092 --create --topic orders"])
        assert (result.exit_code, result.output.strip()) == (0, b"Created topic orders.")
        assert "orders" in admin_of(container).list_topics(timeout=LIMIT_S).topics


@pytest.mark.slow
def test_exec_runs_the_other_console_tools_and_moves_only_their_addresses():
    with KafkaContainer() as container:
        produce = "echo 'a|b:9092' | kafka-console-producer --broker-list localhost:9092 --topic orders"
        assert container.exec(["bash", "-c", produce]) == (0, b"")

        offsets = "kafka-get-offsets.sh --bootstrap-server=localhost:9092 --topic-partitions orders:0"
        assert container.exec(offsets) == (0, b"orders:0:1\n")


@pytest.mark.parametrize(
    ("build", "message"),
    [
        (lambda: KafkaContainer().with_network(object()), "join a Docker network"),
        (lambda: RedpandaContainer(network=object()), "join a Docker network"),
        (lambda: KafkaContainer().with_kwargs(network_mode="bridge"), "network_mode"),
        (lambda: KafkaContainer().with_volume_mapping("data", "/var/lib/kafka/data"), "use /var/lib/kafka/data"),
        (lambda: Scripted("echo a=b >> /etc/kafka/kafka.properties"), "from the start script"),
        (lambda: Scripted("echo 'echo a=b >> kafka.properties' >> docker/configure"), "from the start script"),
        (lambda: Scripted("export KAFKA_BROKER_ID=$(id)"), "work out KAFKA_BROKER_ID"),
    ],
)
def test_a_set_up_that_needs_docker_is_refused(build, message):
    with pytest.raises(NeedsDocker, match=message):
        build().start()


def test_a_call_that_needs_docker_is_refused():
    with KafkaContainer() as container:
        for call in (
            lambda: container.exec("ls /"),
            lambda: container.exec("kafka-topics --bootstrap-server localhost --help"),
            lambda: container.exec(["sh", "-c", "echo $HOME | kafka-console-producer --bootstrap-server kafka:9092"]),
            lambda: container.get_wrapped_container().kill("SIGSTOP"),
            lambda: container.get_exposed_port(2181),
            lambda: container.get_docker_client().client,
            lambda: container.get_wrapped_container().stats(),
        ):
            with pytest.raises(NeedsDocker, match="--walrus-containers"):
                call()


@pytest.mark.parametrize(
    "start", [lambda: Network().create(), lambda: DockerContainer("provectuslabs/kafka-ui").start()]
)
def test_checks_for_docker_pass_but_networks_and_other_containers_still_need_it(start):
    client = docker.from_env()
    assert (client.ping(), client.info()["ServerVersion"]) == (True, "walrusmq")
    with pytest.raises(DockerException, match="still needs Docker"):
        start()


@pytest.mark.posix("the stand-in for the docker command is a shell script")
@pytest.mark.parametrize("real", [None, "exit 3", 'echo "real $1"'])
def test_the_docker_command_passes_checks_and_leaves_the_rest_to_the_real_one(monkeypatch, tmp_path, real):
    monkeypatch.setenv("PATH", str(tmp_path))
    if real:
        (tmp_path / "docker").write_text(f"#!/bin/sh\n{real}\n")
        (tmp_path / "docker").chmod(0o755)
    with replacing_docker():
        info, run = (subprocess.run(["docker", word], capture_output=True, text=True) for word in ("info", "run"))
    assert (info.returncode, run.returncode) == (0, {None: 1, "exit 3": 3}.get(real, 0))
    assert ("real info" in info.stdout, "still needs Docker" in run.stderr) == ("echo" in str(real), real is None)


def kraft(port, inner=9092):
    return {
        "KAFKA_NODE_ID": "1",
        "KAFKA_PROCESS_ROLES": "broker,controller",
        "KAFKA_LISTENERS": f"HOST://:{inner},CONTROLLER://:9093",
        "KAFKA_ADVERTISED_LISTENERS": f"HOST://localhost:{port}",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "HOST:PLAINTEXT,CONTROLLER:PLAINTEXT",
        "KAFKA_INTER_BROKER_LISTENER_NAME": "HOST",
        "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
        "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@localhost:9093",
    }


class Own(DockerContainer):
    def __init__(self, port):
        super().__init__("registry.example:5000/apache/kafka-native:4.1.0@sha256:0a")
        self.with_bind_ports(9092, port)

    def start(self):
        super().start()
        self.address = self.get_container_host_ip(), self.get_exposed_port(9092)
        return self


@pytest.mark.parametrize(
    "build",
    [
        lambda port: DockerContainer("apache/kafka:4.0.0", env=kraft(port)).with_bind_ports(9092, port),
        lambda port: DockerContainer("confluentinc/cp-kafka", env=kraft(port, port), network_mode="host"),
        lambda port: (
            DockerContainer("confluentinc/cp-kafka:7.3.0")
            .with_envs(
                KAFKA_ADVERTISED_LISTENERS="PLAINTEXT://localhost:29092", KAFKA_ZOOKEEPER_CONNECT="zookeeper:2181"
            )
            .with_bind_ports(29092, port)
        ),
        lambda port: DockerContainer("redpandadata/redpanda").with_bind_ports(9092, port),
        lambda port: (
            DockerContainer("docker.redpanda.com/redpandadata/redpanda:v24.2.7")
            .with_command(["start", "--kafka-addr=OUT://0.0.0.0:19092", "--set", "redpanda.enable_transactions=true"])
            .with_bind_ports(19092, port)
        ),
        Own,
    ],
)
def test_a_plain_container_with_a_brokers_image_gets_a_broker(build):
    port = free_port()
    with build(port) as container:
        assert b"Kafka Server started" in container.get_logs()[0]
        container.get_bootstrap_server = lambda: f"localhost:{port}"
        produce_values(container.get_bootstrap_server(), "orders", [b"42"])
        assert first_value(container) == b"42"
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", port))


def test_a_plain_container_whose_set_up_needs_docker_gets_it_if_it_is_there(monkeypatch):
    started = []
    with patch.object(DockerContainer, "start", started.append), replacing_docker():
        container = DockerContainer("apache/kafka", network=Network())
        with pytest.raises(NeedsDocker, match="join a Docker network"):
            container.start()
        monkeypatch.setattr("walrusmq.testing.without_docker.library.has_engine", lambda _: True)
        container.start()
    assert (started, type(container)) == ([container], DockerContainer)


def test_redpanda_starts_without_the_extra_even_if_its_command_names_a_registry(monkeypatch):
    def require():
        raise ImportError("the extra is missing")

    monkeypatch.setattr(local_container, "require", require)
    command = "redpanda start --kafka-addr 0.0.0.0:9092 --schema-registry-addr 0.0.0.0:18081"
    with DockerContainer("redpandadata/redpanda").with_command(command).with_exposed_ports(9092, 18081) as container:
        assert container.get_exposed_port(9092)
        with pytest.raises(ImportError, match="the extra is missing"):
            container.get_exposed_port(18081)


DELAY = "KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS"


@pytest.mark.medium
@pytest.mark.parametrize(
    ("is_strict", "defaults", "new_container", "delay_ms"),
    [
        (True, {}, KafkaContainer, "3000"),
        (True, {}, lambda: KafkaContainer().with_env(DELAY, "0"), "0"),
        (False, {}, KafkaContainer, "0"),
        (False, {"group.initial.rebalance.delay.ms": "7"}, KafkaContainer, "0"),
    ],
)
def test_strictness_wins_over_the_librarys_variable_but_not_the_tests(
    monkeypatch, is_strict, defaults, new_container, delay_ms
):
    monkeypatch.setattr(PROJECT, "choice", Choice(is_strict))
    monkeypatch.setattr(PROJECT, "settings", defaults)
    with new_container() as kafka:
        admin = AdminClient({"bootstrap.servers": kafka.get_bootstrap_server()})
        (configs,) = admin.describe_configs([ConfigResource("broker", "1")]).values()
        assert configs.result(LIMIT_S)["group.initial.rebalance.delay.ms"].value == delay_ms
