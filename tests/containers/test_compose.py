"""deploy/compose.yaml, run by Docker Compose."""

import json
import os
import re
import shutil
import subprocess
import uuid
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import docker
import httpx
import pytest
import yaml
from docker.models.containers import Container
from support.clients.application import Application
from support.external import isolation
from support.external.containers import has_all_replicas, run, wait_for_series
from support.processes.broker_process import free_port
from support.processes.pages import Terminal, snippets
from support.seeds import soak_only
from support.waiting import PATIENCE_S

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
    if getattr(request, "param", None) == "same subnet":
        # a range for tests (RFC 2544): Docker would give a free subnet of its own pools to another worker
        subnet = {"subnet": f"198.18.{os.getpid() % 256}.0/24"}
        return [{"version": "3.7", "networks": {"default": {"internal": True, "ipam": {"config": [subnet]}}}}]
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
        services[name] |= {"image": image, "dns": "127.0.0.1"}  # names of stopped nodes fail at once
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


@pytest.mark.parametrize("loses_volume", [False, *soak_only(True)])
def test_the_cluster_serves_and_keeps_its_records_even_without_the_first_nodes_volume(
    compose: Callable[..., str], engine: docker.DockerClient, loses_volume: bool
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

    greetings = "hello\n"
    if loses_volume:
        (volume,) = (mount["Name"] for mount in container("node-1").attrs["Mounts"])
        compose("down")
        engine.volumes.get(volume).remove()
        up()
        greetings += "hello\n"
        until(lambda: has_all_replicas(container("node-1"), "orders", 4))

    traffic.read_again()
    assert run(container("node-2"), "walrusmq", "consume", "greetings") == greetings
    with CheckedTraffic(address(9095), "through-the-gateway") as other:
        other.wait_for_progress()
    prometheus = container("prometheus")
    wait_for_series(prometheus, "sum(walrus_ready) == 3")
    wait_for_series(prometheus, f'sum(kafka_topic_partition_current_offset{{topic="orders"}}) == {traffic.sent}')


STRANGER = """
import socket
listener = socket.create_server(("0.0.0.0", 9093))
print("listening", flush=True)
while True:
    print("dialed by", listener.accept()[1], flush=True)
"""


@pytest.mark.parametrize("more_files", ["same subnet"], indirect=True)
@pytest.mark.parametrize("folders", ["as they are", *soak_only("of an earlier version", "without the first")])
def test_after_down_and_up_no_node_dials_the_strangers_that_have_its_peers_old_addresses(
    folders: str, compose: Callable[..., str], engine: docker.DockerClient, base_image: str
) -> None:
    def nodes() -> list[Container]:
        return [engine.containers.get(each) for each in compose("ps", "-q", *NODES).split()]

    def addresses(containers: list[Container]) -> set[str]:
        return {each.attrs["NetworkSettings"]["Networks"][network]["IPAddress"] for each in containers}

    def knows_both_names(node: Container) -> bool:
        return node.exec_run("cat /data/peer-names.json").output.count(b'": "') == 2

    compose("up", "-d", "application")
    first = nodes()
    (network,) = first[0].attrs["NetworkSettings"]["Networks"]
    assert engine.networks.get(network).attrs["Internal"]
    assert engine.containers.get(compose("ps", "-a", "-q", "application")).wait()["StatusCode"] == 0
    until(lambda: all(map(knows_both_names, first)))
    volumes = [each.attrs["Mounts"][0]["Name"] for each in first]
    compose("down")
    if folders == "without the first":
        engine.volumes.get(volumes[0]).remove()
    for volume in volumes if folders == "of an earlier version" else ():
        engine.containers.run(base_image, "rm /data/peer-names.json", volumes=[f"{volume}:/data"], remove=True)
    compose("up", "--no-start", *NODES)
    strangers = [
        engine.containers.run(base_image, ["python", "-c", STRANGER], network=network, detach=True) for _ in NODES
    ]
    try:
        until(lambda: all(each.reload() or each.logs() for each in strangers))
        assert addresses(strangers) == addresses(first)
        compose("start", *NODES[1:])  # they look for the first node for a while
        until(lambda: all(b" ready on " in each.logs() for each in nodes()[1:]))
        compose("start", NODES[0])
        until(lambda: all(each.health == "healthy" and knows_both_names(each) for each in nodes()))
        assert run(nodes()[0], "walrusmq", "consume", "greetings") == "hello\n"
        assert [each.logs() for each in strangers] == [b"listening\n"] * len(NODES)
    finally:
        for each in strangers:
            each.remove(force=True)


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


def as_variables(toml: str) -> dict[str, str]:
    """A step of the securing recipe, as the page says to write it for Compose."""
    pairs = re.findall(r'(?m)^(\S+) = "?(.*?)"?$', toml.replace("127.0.0.1", "0.0.0.0"))
    return {f"WALRUS_{name.upper().replace('.', '_')}": text for name, text in pairs}


@pytest.mark.soak
def test_the_securing_recipe_refuses_no_client_of_the_nodes_the_gateway_or_the_registry(
    compose: Callable[..., str], engine: docker.DockerClient, tmp_path: Path
) -> None:
    *_, prepare, grant = snippets("docs/guides/security.md#authentication")
    both_ways, closed, _ = map(as_variables, snippets("docs/guides/security.md#authentication", "toml"))
    content = yaml.safe_load((tmp_path / "0.yaml").read_text())
    services = content["services"]
    variables = {name: services[name]["environment"] for name in NODES}
    password = "made-up-for-this-test"
    received = set()

    def publish(name: str, port: int) -> str:
        outside = free_port()
        services[name]["ports"].append(f"127.0.0.1:{outside}:{port}")
        return f"localhost:{outside}"

    def up(*names: str) -> None:
        (tmp_path / "0.yaml").write_text(yaml.safe_dump(content))
        compose("up", "-d", *names)
        for container in compose("ps", "-q", *names).split():
            isolation.publish(engine.api, container)
            until(lambda container=container: engine.containers.get(container).health == "healthy")

    def registers(address: str, login: tuple[str, str] | None) -> bool:
        url = f"http://{address}/subjects/orders-value/versions"
        answer = httpx.post(url, json={"schema": '"string"'}, auth=login, timeout=PATIENCE_S, trust_env=False)
        assert login is None or answer.status_code not in (401, 403), answer.text
        return answer.is_success

    def roll(applications: list[Application]) -> None:
        for name in NODES:
            up(name)
            for application in applications:
                application.check()
            until(lambda: all(registers(address, ("shop", password)) for address in registries))

    def connect(address: str, login: dict[str, str]) -> Application:
        application = Application(address, {"bootstrap.servers": address} | login, received)
        return stack.enter_context(closing(application))

    registries = [publish(name, 8081) for name in NODES]
    for name in NODES:
        variables[name]["WALRUS_SCHEMA_REGISTRY_LISTEN"] = "0.0.0.0:8081"
    up(*NODES)

    terminal = Terminal(tmp_path)
    terminal.environment["WALRUS_BOOTSTRAP"] = plain = variables["node-1"]["WALRUS_ADVERTISED_LISTENER"]
    terminal.run("walrusmq topics create orders --partitions 6")
    gateway = variables["node-1"]["WALRUS_GATEWAY_ADVERTISED_LISTENER"]

    with ExitStack() as stack:
        old = [connect(plain, {}), connect(gateway, {})]
        for user in "admin", "shop":
            (tmp_path / f"{user}.password").write_text(password)
        terminal.run(prepare)
        (tmp_path / "certs").chmod(0o755)
        (tmp_path / "certs/node.key").chmod(0o644)

        secured = {name: publish(name, 9096) for name in NODES}
        for name in NODES:
            variables[name] |= both_ways | {"WALRUS_ADVERTISED_LISTENERS": f"SASL_SSL://{secured[name]}"}
            variables[name] |= {
                "WALRUS_CLUSTER_SECRET": "made-up-for-this-test",
                "WALRUS_PREVIOUS_CLUSTER_SECRET": variables[name]["WALRUS_CLUSTER_SECRET"],
                "WALRUS_HTTP_SECURITY_PROTOCOL": "PLAINTEXT",
            }
            services[name]["volumes"].append(f"{tmp_path}/certs:/certs:ro")
        second_gateway = publish("node-2", 9095)
        variables["node-2"] |= {
            "WALRUS_GATEWAY_LISTEN": "0.0.0.0:9095",
            "WALRUS_GATEWAY_ADVERTISED_LISTENER": second_gateway,
            "WALRUS_GATEWAY_SECURITY_PROTOCOL": "SASL_SSL",
        }
        roll(old)

        terminal.run(grant)
        login = {"sasl.mechanism": "SCRAM-SHA-256", "sasl.username": "shop", "sasl.password": password}
        login |= {"security.protocol": "SASL_SSL", "ssl.ca.location": str(tmp_path / "certs/ca.pem")}
        new = [connect(",".join(secured.values()), login), connect(second_gateway, login)]
        for application in old:
            application.close()

        for name in NODES:
            variables[name] |= closed
            del variables[name]["WALRUS_ADVERTISED_LISTENER"], variables[name]["WALRUS_PREVIOUS_CLUSTER_SECRET"]
        roll(new)

        connect(gateway, login).check()
        assert all(received.issuperset(application.sent) for application in old)
        assert not any(registers(address, None) for address in registries)
