"""The image by itself: one broker, as people start it."""

import re
import subprocess
import sys
import uuid
from collections.abc import Iterator
from pathlib import Path

import docker
import pytest
from confluent_kafka.admin import AdminClient, NewTopic
from docker.errors import ContainerError
from support.clients.confluent import consume, produce
from support.clients.samples import Sample
from support.external import isolation
from support.external.containers import get, run
from support.processes.broker_process import free_port
from support.processes.pages import commands, snippets
from testcontainers.core.network import Network

from benchmarks.containers import HTTP_PORT, CheckedTraffic, until
from walrusmq.testing import WalrusMQContainer

PAGE = Path(__file__).parents[2] / "docs/guides/testing.md"
MAX_ADDED_BYTES = 95_000_000
WITH_SLOW_DISK = """
import os, time, walrusmq.cli
pwrite = os.pwrite
os.pwrite = lambda *arguments: time.sleep(0.06) or pwrite(*arguments)
walrusmq.cli.main(["serve"])
"""
ISOLATED = f"""
import sys, docker, pytest
sys.path.append({str(Path(__file__).parents[1])!r})
from support.external.isolation import isolated

@pytest.fixture(autouse=True)
def without_a_route():
    with isolated(docker.from_env()):
        yield
"""
CLUSTER_ID, OTHER_CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qg", "q1Sh-9_ISia_zwGINzRvyQ"


@pytest.fixture
def volume(engine: docker.DockerClient) -> Iterator[str]:
    """The name of a volume, which is removed at the end."""
    name = f"walrusmq-{uuid.uuid4().hex}"
    yield name
    engine.volumes.get(name).remove()


def test_a_new_container_adopts_the_ids_and_records_of_its_volume_and_refuses_other_ids(
    image: str, volume: str, engine: docker.DockerClient
) -> None:
    volumes = [(volume, "/data", "rw")]
    with WalrusMQContainer(image, volumes=volumes, env={"WALRUS_NODE_ID": "7"}).with_cluster_id(CLUSTER_ID) as kafka:
        produce(kafka.get_bootstrap_server(), "greetings", [Sample(None, b"hello")])
        container = kafka.get_wrapped_container()
        container.stop()
        assert container.wait()["StatusCode"] == 0
        assert "message=stopped" in container.logs().decode()
    for name, stored, given in [("node", "7", "8"), ("cluster", CLUSTER_ID, OTHER_CLUSTER_ID)]:
        advice = f"belongs to {name}.id {stored}, but .* {given}: .* leave {name}.id out .* another data.dir"
        with pytest.raises(ContainerError, match=advice):
            engine.containers.run(image, f"serve --{name}-id {given}", volumes=[f"{volume}:/data"], remove=True)
    with WalrusMQContainer(image, volumes=volumes) as kafka:
        (received,) = consume(kafka.get_bootstrap_server(), "greetings", 1)
        cluster = AdminClient({"bootstrap.servers": kafka.get_bootstrap_server()}).list_topics(timeout=60)
    assert (received.record.value, cluster.cluster_id, list(cluster.brokers)) == (b"hello", CLUSTER_ID, [7])


def test_clients_on_the_host_and_in_two_networks_each_get_a_reachable_address(
    image: str, engine: docker.DockerClient
) -> None:
    with (
        Network() as first,
        Network() as second,
        WalrusMQContainer(image, network=first, network_aliases=["kafka"]) as kafka,
    ):
        second.connect(kafka.get_container_id(), ["kafka"])
        produce(kafka.get_bootstrap_server(), "greetings", [Sample(None, b"hello")])
        for network in (first, second):
            command = "consume greetings --bootstrap kafka:9092"
            assert engine.containers.run(image, command, network=network.name, remove=True) == b"hello\n"


def test_the_users_port_and_advertised_listeners_win(image: str) -> None:
    port = free_port()
    container = WalrusMQContainer(image).with_bind_ports(9092, port)
    container.with_env("KAFKA_LISTENERS", "PLAINTEXT://:9092")
    container.with_env("KAFKA_ADVERTISED_LISTENERS", f"PLAINTEXT://127.0.0.1:{port}")

    with container as kafka:
        cluster = AdminClient({"bootstrap.servers": kafka.get_bootstrap_server()}).list_topics(timeout=60)
    assert [(broker.host, broker.port) for broker in cluster.brokers.values()] == [("127.0.0.1", port)]


def test_a_client_is_served_the_moment_that_the_node_says_it_is_ready(image: str, engine: docker.DockerClient) -> None:
    script = """if True:
        import socket, subprocess, time, urllib.request
        subprocess.Popen(["walrusmq", "serve"], stdout=subprocess.DEVNULL)
        while True:
            try:
                urllib.request.urlopen("http://127.0.0.1:9094/readyz")
                break
            except OSError:
                time.sleep(0.005)
        socket.create_connection(("127.0.0.1", 9092)).close()
        subprocess.run("walrusmq produce greetings hello >&2 && walrusmq consume greetings", shell=True, check=True)
    """
    assert engine.containers.run(image, entrypoint=["python", "-c", script], remove=True) == b"hello\n"


def test_the_health_check_is_quick_follows_the_port_and_ignores_proxies(
    image: str, engine: docker.DockerClient
) -> None:
    _, *command = engine.images.get(image).attrs["Config"]["Healthcheck"]["Test"]
    timed = ["bash", "-c", 'TIMEFORMAT="%U %S"; { time "$@"; } 2>&1', "-", *command]
    environment = {"WALRUS_HTTP_LISTEN": "0.0.0.0:8080", "http_proxy": "http://127.0.0.1:1"}
    with WalrusMQContainer(image, env=environment) as kafka:
        runs = [run(kafka.get_wrapped_container(), *timed).split() for _ in range(5)]
    assert {answer for answer, _, _ in runs} == {"ready"}
    assert min(float(user_s) + float(system_s) for _, user_s, system_s in runs) < 0.1


def assert_only_bytecode_was_loaded(traced: str) -> None:
    """Check the output of ``python -v``. It must show at least one import."""
    loaded = re.findall(r"^# code object from '?([^'\n]+)", traced, re.MULTILINE)
    assert {Path(file).suffix for file in loaded} == {".pyc"}, loaded


def test_the_health_check_finds_bytecode_for_all_that_it_imports(image: str, engine: docker.DockerClient) -> None:
    _, *command = engine.images.get(image).attrs["Config"]["Healthcheck"]["Test"]
    with WalrusMQContainer(image) as kafka:
        traced = run(kafka.get_wrapped_container(), "bash", "-c", '"$0" -v "$@" 2>&1', *command)

    assert_only_bytecode_was_loaded(traced)


@pytest.mark.parametrize("entrypoint", [None, ["python", "-c", WITH_SLOW_DISK]], ids=["normal disk", "slow disk"])
def test_it_serves_with_half_a_cpu_64_mb_a_read_only_root_and_no_capabilities(
    image: str, entrypoint: list[str] | None
) -> None:
    limits = {"nano_cpus": 500_000_000, "mem_limit": "64m", "memswap_limit": "64m"}
    with WalrusMQContainer(
        image,
        entrypoint=entrypoint,
        read_only=True,
        cap_drop=["ALL"],
        security_opt=["no-new-privileges"],
        ports=[HTTP_PORT],
        **limits,
    ) as kafka:
        bootstrap, burst = kafka.get_bootstrap_server(), [Sample(None, bytes(100_000))] * 700  # more than its memory
        produce(bootstrap, "burst", burst)
        assert [each.record for each in consume(bootstrap, "burst", len(burst))] == burst
        with CheckedTraffic(bootstrap, "steady") as traffic:
            traffic.wait_for_progress()
        assert get(kafka.get_wrapped_container(), "/metrics")[0] == 200


def test_the_image_is_small_and_runs_without_privileges(
    image: str, base_image: str, engine: docker.DockerClient
) -> None:
    built, base = engine.images.get(image), engine.images.get(base_image)
    assert built.attrs["Size"] - base.attrs["Size"] < MAX_ADDED_BYTES
    assert built.attrs["Config"]["User"] == "10001:10001"


def test_a_start_finds_bytecode_for_its_imports(image: str, engine: docker.DockerClient) -> None:
    log = engine.containers.run(
        image, ["-vc", "import walrusmq.broker.node"], entrypoint="python", stderr=True, remove=True
    )

    assert_only_bytecode_was_loaded(log.decode())


def test_the_image_can_make_certificates_and_check_tokens(image: str, engine: docker.DockerClient) -> None:
    script = "walrusmq certificates --help >/dev/null && python -c 'import jwt, cryptography.x509'"
    assert engine.containers.run(image, ["sh", "-c", script], remove=True) == b""


def test_a_test_container_accepts_topics_with_the_replicas_of_production(image: str) -> None:
    with WalrusMQContainer(image) as node:
        admin = AdminClient({"bootstrap.servers": node.get_bootstrap_server()})
        assert admin.create_topics([NewTopic("orders", 1, 3)])["orders"].result() is None


def test_the_example_in_the_testing_docs_passes(image: str, tmp_path: Path) -> None:
    (snippet,) = re.findall(r"```python\n(# test_container.py\n.*?)```", PAGE.read_text(), re.DOTALL)
    (tmp_path / "test_container.py").write_text(snippet)
    (tmp_path / "conftest.py").write_text(ISOLATED)
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", str(tmp_path)]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=100, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_commands_in_the_container_docs_work(image: str, volume: str, engine: docker.DockerClient) -> None:
    """Uses a free name and port. The fixture has built the image."""
    page = (re.sub(r"(?<=[ecv] )walrus\b", volume, snippet) for snippet in snippets("docs/guides/containers.md"))
    (_build, start), use, *_ = map(commands, page)
    subprocess.run(start.replace("9092:9092", f":9092 --network {isolation.default_network}"), shell=True, check=True)
    container = engine.containers.get(volume)
    try:
        until(lambda: b" ready on " in container.logs())
        assert b"controller" in subprocess.check_output(" && ".join(use), shell=True)
    finally:
        container.remove(force=True)
