"""Compose services that were written for the images of Kafka and Redpanda, run with ours."""

import re
import subprocess
import uuid
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import docker
import pytest
from confluent_kafka.admin import AdminClient
from docker.errors import ContainerError
from docker.models.containers import Container
from support.clients.confluent import consume, produce
from support.clients.samples import Sample
from support.external import isolation
from support.external.containers import run
from support.processes.broker_process import free_port

from benchmarks.containers import until

FILES = Path(__file__).parents[1] / "data" / "from_kafka"


@pytest.fixture
def compose(program: list[str], tmp_path: Path) -> Iterator[Callable[..., str]]:
    options = ["-f", tmp_path / "compose.yaml", "-f", isolation.COMPOSE_FILE, "-p", f"walrusmq-{uuid.uuid4().hex}"]

    def compose(*arguments: str) -> str:
        done = subprocess.run([*program, *options, *arguments], capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    yield compose
    print(compose("logs", "--no-color"))  # pytest shows them if the test has failed
    compose("down", "--volumes", "--timeout", "0")


def swapped(text: str, image: str) -> tuple[str, str]:
    """The file with our image and with free ports on the host, and the address for the host's clients."""
    ports = {port: str(free_port()) for port in re.findall(r"127\.0\.0\.1:(\d+):", text)}
    for port, free in ports.items():
        if not re.search("KAFKA_(CFG_)?LISTENERS|--kafka-addr", text):  # it listens on the ports that it advertises
            text = text.replace(f':{port}"', f':{free}"')
        text = text.replace(f"127.0.0.1:{port}:", f"127.0.0.1:{free}:").replace(
            f"//localhost:{port}", f"//localhost:{free}"
        )
    return re.sub(r"image: \S+", f"image: {image}", text), f"127.0.0.1:{next(iter(ports.values()))}"


@pytest.mark.parametrize(
    ("name", "inner_port", "node_ids"),
    [
        ("apache", 19092, [1]),
        pytest.param("confluent", 29092, [1], marks=pytest.mark.soak),
        pytest.param("bitnami", 9092, [0], marks=pytest.mark.soak),
        ("three", 19092, [1, 2, 3]),
        pytest.param("redpanda", 9092, [0, 1], marks=pytest.mark.soak),
        pytest.param("zookeeper", 19092, [1, 2, 3], marks=pytest.mark.soak),
    ],
)
def test_with_only_the_image_changed_both_kinds_of_clients_work_and_the_records_outlive_the_containers(
    name: str,
    inner_port: int,
    node_ids: list[int],
    compose: Callable[..., str],
    image: str,
    engine: docker.DockerClient,
    tmp_path: Path,
) -> None:
    text, bootstrap = swapped((FILES / f"{name}.yaml").read_text(), image)
    (tmp_path / "compose.yaml").write_text(text)
    inside = f"broker:{inner_port}"

    def up() -> str:
        compose("up", "-d")
        ids = compose("ps", "-q").split()
        for each in ids:
            isolation.publish(engine.api, each)
        until(lambda: all(engine.containers.get(each).health == "healthy" for each in ids))
        (network,) = engine.containers.get(ids[0]).attrs["NetworkSettings"]["Networks"]
        return network

    network = up()
    broker = engine.containers.get(compose("ps", "-q", "broker"))
    assert re.search(r"(?i)'s settings taken: .*_PARTITIONS.*; no effect here: ", broker.logs().decode())
    create = f"--bootstrap-server {inside} --create --if-not-exists --topic orders"
    assert run(broker, "kafka-topics.sh", *create.split()) == "Created topic orders.\n"
    produce(bootstrap, "orders", [Sample(b"k", b"from the host")])
    engine.containers.run(image, f"produce orders 'from inside' -p 0 -b {inside}", network=network, remove=True)
    compose("rm", "--stop", "--force", "-v")  # this removes the unnamed volume /data too
    network = up()
    assert {each.record.value for each in consume(bootstrap, "orders", 2)} == {b"from the host", b"from inside"}
    read = engine.containers.run(image, ["consume", "orders", "-b", inside], network=network, remove=True)
    assert sorted(read.splitlines()) == [b"from inside", b"from the host"]
    cluster = AdminClient({"bootstrap.servers": bootstrap}).list_topics(timeout=60)
    assert (sorted(cluster.brokers), len(cluster.topics["orders"].partitions)) == (node_ids, 3)


def test_redpandas_command_starts_a_node_whose_health_check_passes_behind_another_port(
    image: str, engine: docker.DockerClient
) -> None:
    port = free_port()
    command = ["redpanda", "start", "--smp 1", f"--advertise-kafka-addr localhost:{port}"]
    node = engine.containers.run(image, command, ports={9092: port}, detach=True)
    try:
        until(lambda: b"Successfully started Redpanda!" in node.logs())
        produce(f"127.0.0.1:{port}", "orders", [Sample(b"k", b"from the host")])
        assert run(node, "rpk", "cluster", "health").split() == ["Healthy:", "true"]
    finally:
        node.remove(force=True, v=True)


QUICK_START = """set -e
bin/kafka-topics.sh --create --topic quickstart-events --bootstrap-server localhost:9092
bin/kafka-topics.sh --describe --topic quickstart-events --bootstrap-server localhost:9092 | grep -c quickstart-events
printf 'first\\nsecond\\n' | bin/kafka-console-producer.sh --topic quickstart-events --bootstrap-server localhost:9092
cd /opt/kafka
mkfifo /tmp/read
bin/kafka-console-consumer.sh --topic quickstart-events --from-beginning --bootstrap-server localhost:9092 > /tmp/read &
head -n 2 /tmp/read
wait $!
for tool in topics console-producer console-consumer consumer-groups configs acls get-offsets; do
    for path in /usr/bin/kafka-$tool kafka-$tool.sh /opt/bitnami/kafka/bin/kafka-$tool.sh; do command -v $path >&2; done
done
kafka-run-class kafka.tools.GetOffsetShell --broker-list localhost:9092 --topic quickstart-events --time -1
"""


def test_kafkas_quick_start_runs_as_printed(image: str, engine: docker.DockerClient) -> None:
    node = engine.containers.run(image, detach=True)
    try:
        output = run(node, "bash", "-c", QUICK_START)  # the first tool waits for the node
    finally:
        node.remove(force=True, v=True)
    assert output == "Created topic quickstart-events.\n2\nfirst\nsecond\nquickstart-events:0:2\n"


LOGINS = "KAFKA_LISTENERS=SASL_PLAINTEXT://:9092 KAFKA_SASL_ENABLED_MECHANISMS=SCRAM-SHA-256"
FORMAT = "format --ignore-formatted -t $(kafka-storage random-uuid) --add-scram 'SCRAM-SHA-256=[name=ann,password=pw]'"
CONFLUENT, BITNAMI = "/etc/confluent/docker", "/opt/bitnami/scripts/kafka"
SCRIPTS = {
    "confluent": f"""set -e; export {LOGINS} KAFKA_LOG_DIRS=/var/lib/kafka/data
        /bin/kafka-storage random-uuid > /var/lib/kafka/data/clusterID
        sed -i '/KAFKA_ZOOKEEPER_CONNECT/d' {CONFLUENT}/configure
        echo "kafka-storage {FORMAT} -c /etc/kafka/kafka.properties" >> {CONFLUENT}/ensure
        {CONFLUENT}/run""",
    "bitnami": f"""{BITNAMI}/setup.sh && kafka-storage.sh {FORMAT} --config "$KAFKA_CONF_FILE"
        printf 'listeners=SASL_PLAINTEXT://:9092\\nsasl.enabled.mechanisms=SCRAM-SHA-256\\n' >> "$KAFKA_CONF_FILE"
        exec {BITNAMI}/entrypoint.sh /run.sh""",
    "apache": f"""kafka-storage.sh {FORMAT} -c /opt/kafka/config/server.properties
        {LOGINS} exec /__cacert_entrypoint.sh /etc/kafka/docker/run""",
    "overrides": f"""cd /opt/kafka && bin/kafka-storage.sh {FORMAT} -c config/kraft/server.properties
        exec bin/kafka-server-start.sh config/kraft/server.properties --override listeners=SASL_PLAINTEXT://:9092""",
}


@pytest.mark.parametrize("name", SCRIPTS)
def test_a_command_that_starts_kafka_runs_and_keeps_its_logins(
    name: str, image: str, engine: docker.DockerClient
) -> None:
    node = engine.containers.run(image, ["bash", "-c", SCRIPTS[name]], detach=True)
    try:
        until(lambda: node.reload() or node.status == "exited" or b" ready on " in node.logs())
        assert b" ready on SASL_PLAINTEXT://" in node.logs(), node.logs().decode()
        assert node.exec_run("walrusmq users list --user ann", environment=["WALRUS_PASSWORD=pw"]).exit_code == 0
        assert node.exec_run("walrusmq users list --user ann", environment=["WALRUS_PASSWORD=no"]).exit_code == 1
    finally:
        node.remove(force=True, v=True)


@pytest.mark.parametrize(
    ("script", "advice"),
    [
        ("sed -i s/PLAINTEXT/SSL/ /etc/kafka/kafka.properties", "remove the line that does this"),
        ("(sleep 60; kafka-acls --add --deny-principal User:eve) &", "line 1 of the service's `command:` calls"),
    ],
)
def test_a_command_whose_protection_would_be_lost_is_refused(
    script: str, advice: str, image: str, engine: docker.DockerClient
) -> None:
    with pytest.raises(ContainerError, match=advice):
        engine.containers.run(image, ["sh", "-c", f"{script}\n{CONFLUENT}/run"], remove=True)


def test_a_volume_with_kafkas_data_is_refused_and_left_as_it_is(image: str, engine: docker.DockerClient) -> None:
    volume = engine.volumes.create()
    options = {"volumes": [f"{volume.name}:/var/lib/kafka/data"], "remove": True}
    try:
        engine.containers.run(image, entrypoint="touch /var/lib/kafka/data/meta.properties", user="1000", **options)
        with pytest.raises(ContainerError, match="holds Apache Kafka"):
            engine.containers.run(image, **options)
        assert engine.containers.run(image, entrypoint="ls -A /var/lib/kafka/data", **options) == b"meta.properties\n"
    finally:
        volume.remove()


def test_records_beside_the_volume_are_moved_by_the_command_that_the_refusal_gives(
    image: str, engine: docker.DockerClient, tmp_path: Path
) -> None:
    with ExitStack() as stack:
        volume = engine.volumes.create(f"walrusmq-{uuid.uuid4().hex}")
        stack.callback(volume.remove)
        volumes = [f"{volume.name}:/kafka"]

        def start(**options: object) -> Container:
            node = engine.containers.run(image, detach=True, user="1000", **options)
            stack.callback(node.remove, force=True, v=True)
            until(lambda: node.reload() or node.status == "exited" or b" ready on " in node.logs())
            return node

        first = start()
        run(first, "walrusmq", "produce", "orders", "tea")
        first.stop()

        refused = start(volumes=volumes, volumes_from=[first.id])  # Compose passes the unnamed volume on like this
        (command,) = re.findall("`(docker cp .*)`", refused.logs().decode())
        subprocess.run(["sh", "-c", command.replace("CONTAINER", refused.id)], cwd=tmp_path, check=True)

        assert run(start(volumes=volumes), "walrusmq", "consume", "orders") == "tea\n"


def test_a_private_folder_of_settings_stops_the_start(image: str, engine: docker.DockerClient, tmp_path: Path) -> None:
    tmp_path.chmod(0o700)
    with pytest.raises(ContainerError, match="Permission denied"):
        engine.containers.run(image, "config", volumes=[f"{tmp_path}:/mnt/shared/config"], remove=True)
