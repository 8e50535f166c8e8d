"""Keeps the tests' containers on Docker's internal networks, which have no route to the outside.

A node that dials a wrong address must not reach a stranger. Docker publishes no ports of such a network, but this
machine reaches its containers, so threads here relay the ports that a container has asked for.
"""

import contextlib
import socket
import threading
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import docker
import pytest
from docker import APIClient
from docker.errors import NotFound
from support.processes.broker_process import free_port

COMPOSE_FILE = Path(__file__).parents[2] / "data" / "internal_network.yaml"
CHUNK_BYTES = 1 << 18
CONNECT_TIMEOUT_S = 3

default_network = f"walrusmq-{uuid.uuid4().hex}"
"""This network replaces Docker's default bridge."""
_targets: dict[int, tuple[str, int]] = {}
"""The container and port behind each port of this machine."""
_listeners: list[socket.socket] = []
_create_network = APIClient.create_network


@contextlib.contextmanager
def isolated(engine: docker.DockerClient) -> Iterator[None]:
    """In this context, the process creates only internal networks, and starts containers only on such networks."""
    create, start = APIClient.create_container_from_config, APIClient.start

    def create_internal(api: APIClient, name: str, **options: Any) -> Any:
        return _create_network(api, name, **options | {"internal": True})

    def create_inside(api: APIClient, config: dict[str, Any], *more: Any) -> Any:
        host = config["HostConfig"]
        if host.get("NetworkMode") in (None, "default", "bridge"):
            host["NetworkMode"] = default_network
        host["Dns"] = ["127.0.0.1"]  # Docker answers for containers' names, and passes no other question on
        for bindings in (host.get("PortBindings") or {}).values():
            for binding in bindings:
                binding["HostPort"] = binding["HostPort"] or str(free_port())
        return create(api, config, *more)

    def start_published(api: APIClient, container: str, **options: Any) -> None:
        publish(api, container)
        start(api, container, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(APIClient, "create_network", create_internal)
        patch.setattr(APIClient, "create_container_from_config", create_inside)
        patch.setattr(APIClient, "start", start_published)
        patch.setattr(APIClient, "port", lambda api, container, port: _bindings(api, container).get(f"{port}/tcp"))
        network = engine.networks.create(default_network)
        try:
            yield
        finally:
            _targets.clear()
            while _listeners:
                with _listeners.pop() as listener:
                    listener.shutdown(socket.SHUT_RDWR)
            network.remove()


@contextlib.contextmanager
def publishing_network(engine: docker.DockerClient) -> Iterator[str]:
    """The name of a network whose ports Docker itself publishes, for programs in other languages.

    It can't be an internal network. So this machine is told not to forward its packets, which needs root.
    """
    name = f"walrusmq-{uuid.uuid4().hex}"
    _create_network(engine.api, name, options={"com.docker.network.bridge.enable_ip_masquerade": "false"})
    network = engine.networks.get(name)
    try:
        try:
            Path(f"/proc/sys/net/ipv4/conf/br-{network.id[:12]}/forwarding").write_text("0")
        except OSError as error:
            pytest.skip(f"can't cut the containers off from the outside: {error}")
        yield name
    finally:
        network.reload()
        for container in network.containers:
            container.remove(force=True, v=True)
        network.remove()


def publish(api: APIClient, container: str) -> None:
    """Check that a container has only internal networks, and relay its ports. Compose's containers need this call."""
    for network in api.inspect_container(container)["NetworkSettings"]["Networks"]:
        assert api.inspect_network(network)["Internal"], f"{network} has a route to the outside"
    for name, bindings in _bindings(api, container).items():
        for port in (int(binding["HostPort"]) for binding in bindings):
            is_new, _targets[port] = port not in _targets, (container, int(name.partition("/")[0]))
            if is_new:
                _listeners.append(socket.create_server(("127.0.0.1", port)))
                threading.Thread(target=_accept, args=(api, _listeners[-1], port), daemon=True).start()


def _bindings(api: APIClient, container: str) -> dict[str, list[dict[str, str]]]:
    return api.inspect_container(container)["HostConfig"]["PortBindings"] or {}


def _accept(api: APIClient, listener: socket.socket, port: int) -> None:
    with contextlib.suppress(OSError):  # it was closed
        while True:
            threading.Thread(target=_relay, args=(api, listener.accept()[0], *_targets[port]), daemon=True).start()


def _relay(api: APIClient, client: socket.socket, container: str, port: int) -> None:
    """Like Docker's own proxy, this closes the connection if nothing listens."""
    with client, contextlib.suppress(OSError, NotFound):
        networks = api.inspect_container(container)["NetworkSettings"]["Networks"].values()
        if host := next((each["IPAddress"] for each in networks if each["IPAddress"]), None):
            with socket.create_connection((host, port), CONNECT_TIMEOUT_S) as server:
                server.settimeout(None)
                back = threading.Thread(target=_pump, args=(server, client), daemon=True)
                back.start()
                _pump(client, server)
                back.join()


def _pump(source: socket.socket, sink: socket.socket) -> None:
    with contextlib.suppress(OSError):
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while chunk := source.recv(CHUNK_BYTES):
            sink.sendall(chunk)
    with contextlib.suppress(OSError):
        sink.shutdown(socket.SHUT_RDWR)
