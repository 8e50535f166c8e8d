"""deploy/compose.yaml, run by Docker Compose."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path

import docker
import pytest
import yaml
from docker.models.containers import Container
from support import isolation
from support.broker_process import free_port
from support.containers import has_all_copies, run, wait_for_series

from benchmarks.containers import CheckedTraffic, until

FILE = Path(__file__).parents[2] / "deploy" / "compose.yaml"
STORE_FILE = FILE.with_name("compose.object-store.yaml")
NODES = ("node-1", "node-2", "node-3")
HOST_PORT = re.compile(r"(?<=127\.0\.0\.1:)\d+|(?<=localhost:)\d+")


def with_free_ports(text: str) -> str:
    free = {port: str(free_port()) for port in set(HOST_PORT.findall(text))}
    return HOST_PORT.sub(lambda port: free[port[0]], text)


@pytest.fixture
def more_files(request: pytest.FixtureRequest, base_image: str) -> list[object]:
    """For the parameter "store", the object store's file, with this machine's SeaweedFS in place of its image."""
    if getattr(request, "param", None) != "store":
        return []
    weed = shutil.which("weed") or pytest.skip("needs SeaweedFS")
    content = yaml.safe_load(STORE_FILE.read_text())
    content["services"]["store"] |= {"image": base_image, "entrypoint": "/bin/weed"}
    content["services"]["store"]["volumes"].append(f"{weed}:/bin/weed:ro")
    return [content]


@pytest.fixture
def compose(
    program: list[str], image: str, base_image: str, prometheus_program: str, more_files: list[object], tmp_path: Path
) -> Iterator[Callable[..., str]]:
    """Runs Compose on the file, with free ports, local images, and an application that waits for healthy nodes."""
    content = yaml.safe_load(with_free_ports(FILE.read_text()))
    services = content["services"]
    for name in NODES:
        services[name]["image"] = image
    del services["node-1"]["build"]
    services["prometheus"] |= {"image": base_image, "entrypoint": "/bin/prometheus"}
    services["prometheus"]["volumes"].append(f"{prometheus_program}:/bin/prometheus:ro")
    services["application"] = {
        "image": image,
        "environment": {"WALRUS_BOOTSTRAP": "node-3:9092"},
        "depends_on": {name: {"condition": "service_healthy"} for name in NODES},
        "command": ["produce", "greetings", "hello"],
    }
    options = ["--project-directory", FILE.parent, "-p", f"walrusmq-{uuid.uuid4().hex}"]
    content["networks"] = yaml.safe_load(isolation.COMPOSE_FILE.read_text())["networks"]
    for number, each in enumerate([content, *more_files]):
        (tmp_path / f"{number}.yaml").write_text(yaml.safe_dump(each))
        options += ["-f", tmp_path / f"{number}.yaml"]

    def compose(*arguments: str) -> str:
        done = subprocess.run([*program, *options, *arguments], capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    yield compose
    print(compose("logs", "--no-color", *NODES))  # pytest shows them if the test has failed
    compose("down", "--volumes", "--timeout", "0")


def test_compose_accepts_the_file_as_it_is(program: list[str]) -> None:
    subprocess.run([*program, "-f", FILE, "config", "--quiet"], check=True)
    subprocess.run([*program, "-f", FILE, "-f", STORE_FILE, "config", "--quiet"], check=True)


def test_the_cluster_keeps_its_records_in_new_containers_even_without_the_first_nodes_volume(
    compose: Callable[..., str], engine: docker.DockerClient
) -> None:
    def container(service: str) -> Container:
        return engine.containers.get(compose("ps", "-a", "-q", service))

    def up() -> None:
        compose("up", "-d", "application", "prometheus")
        for service in (*NODES, "prometheus"):
            isolation.publish(engine.api, container(service).id)
        application = container("application")
        assert application.wait()["StatusCode"] == 0, application.logs()

    def address(port: int) -> str:
        return f"127.0.0.1:{engine.api.port(container('node-1').id, port)[0]['HostPort']}"

    up()
    with CheckedTraffic(address(9092), "orders") as traffic:
        traffic.wait_for_progress()
    (volume,) = (mount["Name"] for mount in container("node-1").attrs["Mounts"])
    compose("down")
    engine.volumes.get(volume).remove()
    up()
    until(lambda: has_all_copies(container("node-1"), "orders", 4))
    traffic.read_again()
    assert run(container("node-2"), "walrusmq", "consume", "greetings") == "hello\nhello\n"
    with CheckedTraffic(address(9095), "through-the-gateway") as other:
        other.wait_for_progress()
    prometheus = container("prometheus")
    wait_for_series(prometheus, "sum(walrus_ready) == 3")
    wait_for_series(prometheus, f'sum(kafka_topic_partition_current_offset{{topic="orders"}}) == {traffic.sent}')


@pytest.mark.soak
@pytest.mark.parametrize("more_files", ["store"], indirect=True)
def test_records_are_read_from_the_object_store_of_the_example(
    compose: Callable[..., str], engine: docker.DockerClient
) -> None:
    compose("up", "-d", "application", "store")
    application, node = (engine.containers.get(compose("ps", "-a", "-q", each)) for each in ("application", "node-1"))
    assert application.wait()["StatusCode"] == 0, application.logs()
    run(node, "walrusmq", "topics", "alter", "greetings", "--config", "local.retention.bytes=0")
    run(node, "walrusmq", "rollover", "greetings")

    def is_only_stored() -> bool:
        state = json.loads(run(node, "walrusmq", "state", "greetings"))
        return any(not state["segment_holders"][str(each)] for each in state.get("stored_segments", ()))

    until(is_only_stored)
    assert run(node, "walrusmq", "consume", "greetings") == "hello\n"
