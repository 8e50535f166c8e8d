"""The address that a node in a container advertises to its host and to others. Namespaces imitate the runtimes."""

import contextlib
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from support.external.namespaces import Namespace, new_namespace
from support.processes.broker_process import BrokerProcess, installed_command
from support.wire.raw_client import RawClient

from walrusmq.protocol.messages.metadata import MetadataRequest

pytestmark = pytest.mark.slow

CONTAINER = "172.18.0.2"
GATEWAY = "172.18.0.1"
NEIGHBOUR = "172.18.0.3"
IPV6_CONTAINER, IPV6_GATEWAY, IPV6_NEIGHBOUR = "fd18::2", "fd18::1", "fd18::3"
ROUTED = "10.244.3.7"
#: Where the connections to a published port come from.
HOSTS = {
    "Docker on Linux, also rootless; Docker Desktop on Windows; Colima; OrbStack": GATEWAY,
    "Docker Desktop on a Mac": "192.168.65.1",
    "Docker Desktop on a Mac, at times": "151.101.2.132",
    "rootless Docker with the port driver slirp4netns": "10.0.2.2",
    "a rootful Podman machine": "192.168.127.1",
    "rootless Podman": CONTAINER,
}


@dataclass
class Site:
    """A container on a machine's bridge. The machine has the addresses of all clients."""

    machine: Namespace
    container: Namespace

    @contextlib.contextmanager
    def run_image(self, folder: Path, **variables: str) -> Iterator[BrokerProcess]:
        command = [*self.container.enter, *installed_command()]
        settings = {"listen": ":9092"}
        broker = BrokerProcess(folder, settings, command, {"WALRUS_IN_IMAGE": "true", **variables})
        try:
            yield broker.start()
        finally:
            broker.kill()

    def ask_from(self, source: str, port: int = 9092) -> str:
        """The address that is advertised to a process outside the container, whose packets have this source."""
        namespace = self.container if source == CONTAINER else self.machine
        target = IPV6_CONTAINER if ":" in source else CONTAINER
        with RawClient(namespace.connect(target, port, source=source)) as client:
            (node,) = client.ask(MetadataRequest(topics=[]), 8).brokers
        return f"{node.host}:{node.port}"

    def ask_from_hosts(self) -> dict[str, str]:
        return {runtime: self.ask_from(source) for runtime, source in HOSTS.items()}


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with new_namespace() as machine, new_namespace() as container:
        others = {NEIGHBOUR, ROUTED, *HOSTS.values()} - {GATEWAY, CONTAINER}
        machine.ip(
            f"link add bridge0 type veth peer name eth0 netns {container.pid}",
            f"address add {GATEWAY}/16 dev bridge0",
            "link set bridge0 up",
            *(f"address add {address}/32 dev lo" for address in others),
        )
        container.ip(f"address add {CONTAINER}/16 dev eth0", "link set eth0 up", f"route add default via {GATEWAY}")
        yield Site(machine, container)


@pytest.fixture(autouse=True)
def outside_kubernetes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)


@pytest.mark.parametrize("variables", [{}, {"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://:9092"}])
def test_without_a_given_host_each_client_gets_an_address_that_it_reaches(
    site: Site, tmp_path: Path, variables: dict[str, str]
) -> None:
    with site.run_image(tmp_path, WALRUS_GATEWAY_LISTEN="0.0.0.0:9095", **variables):
        assert site.ask_from_hosts() == dict.fromkeys(HOSTS, "localhost:9092")
        assert site.ask_from(NEIGHBOUR) == site.ask_from(ROUTED) == f"{CONTAINER}:9092"

        assert {site.ask_from(source, 9095) for source in HOSTS.values()} == {"localhost:9095"}
        assert site.ask_from(NEIGHBOUR, 9095) == site.ask_from(ROUTED, 9095) == f"{CONTAINER}:9095"


def test_a_given_address_is_replaced_only_on_the_nodes_own_network_and_the_log_says_so_once(
    site: Site, tmp_path: Path
) -> None:
    with site.run_image(tmp_path, KAFKA_ADVERTISED_LISTENERS="PLAINTEXT://localhost:19092") as broker:
        assert site.ask_from_hosts() == dict.fromkeys(HOSTS, "localhost:19092")
        assert site.ask_from(ROUTED) == "localhost:19092"
        assert "advertised.loopback.adapt" not in broker.log_text()

        assert site.ask_from(NEIGHBOUR) == site.ask_from(NEIGHBOUR) == f"{CONTAINER}:9092"
        (line,) = (line for line in broker.log_text().splitlines() if "advertised.loopback.adapt=false" in line)
        assert f"told {CONTAINER}:9092 instead of localhost:19092" in line

        # A command in the container has the same source address as rootless Podman's host, but can't use that port.
        command = [*site.container.enter, sys.executable, "-m", "walrusmq", "nodes", "-b", f"{CONTAINER}:9092"]
        assert f"{CONTAINER}:9092" in subprocess.check_output(command, text=True, timeout=60)


@pytest.mark.skipif(not Path("/proc/net/if_inet6").exists(), reason="needs IPv6")
def test_the_host_and_neighbours_are_told_apart_with_ipv6_too(site: Site, tmp_path: Path) -> None:
    site.machine.ip(*(f"address add {address}/64 dev bridge0 nodad" for address in (IPV6_GATEWAY, IPV6_NEIGHBOUR)))
    site.container.ip(f"address add {IPV6_CONTAINER}/64 dev eth0 nodad", f"route add ::/0 via {IPV6_GATEWAY}")

    with site.run_image(tmp_path):
        assert site.ask_from(IPV6_GATEWAY) == "localhost:9092"
        assert site.ask_from(IPV6_NEIGHBOUR) == f"{IPV6_CONTAINER}:9092"


def test_a_setting_gives_every_client_the_advertised_address(site: Site, tmp_path: Path) -> None:
    with site.run_image(tmp_path, WALRUS_ADVERTISED_LOOPBACK_ADAPT="false"):
        assert {site.ask_from(source) for source in (NEIGHBOUR, ROUTED, GATEWAY)} == {"localhost:9092"}


def test_a_pod_takes_neither_other_pods_nor_its_service_mesh_for_the_host(site: Site, tmp_path: Path) -> None:
    with site.run_image(tmp_path, KUBERNETES_SERVICE_HOST="10.96.0.1"):
        assert site.ask_from("192.168.65.1") == site.ask_from(ROUTED) == site.ask_from(CONTAINER) == f"{CONTAINER}:9092"
