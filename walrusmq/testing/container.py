"""WalrusMQ in a container, for tests that use testcontainers."""

import re
import socket
from typing import Any, Self

from docker.errors import ImageNotFound  # type: ignore[import-untyped]
from testcontainers.core.container import DockerContainer
from testcontainers.core.wait_strategies import LogMessageWaitStrategy

PORT = 9092
READY = re.compile(r"walrusmq \S+ ready on")
POLL_S = 0.05
LISTENERS_VARIABLES = ("WALRUS_ADVERTISED_LISTENERS", "KAFKA_ADVERTISED_LISTENERS")
COPIES_LABEL = "walrusmq.copies"
"""The label of images that support replication. Older images refuse to start with ``allow.fewer.replicas``."""


class WalrusMQContainer(DockerContainer):
    """A broker in a container. A drop-in replacement for testcontainers' ``KafkaContainer``.

    Clients on this machine connect to `get_bootstrap_server`. Clients in containers of the same network connect to port
    9092 of one of its aliases. Both can do so at the same time. Topics may ask for more replicas than there are nodes.

    Args:
        image: The name of the Docker image.
        **kwargs: Passed on to testcontainers' ``DockerContainer``.
    """

    def __init__(self, image: str = "walrusmq", **kwargs: Any) -> None:
        super().__init__(image, **kwargs)
        # Clients are told this port, so it must be known before startup, and stay the same after a restart.
        self.with_bind_ports(PORT, _free_port())

    def with_kraft(self) -> Self:
        """Do nothing. Code for ``KafkaContainer`` may call this."""
        return self

    def with_cluster_id(self, cluster_id: str) -> Self:
        """Set the id of the cluster."""
        return self.with_env("WALRUS_CLUSTER_ID", cluster_id)

    def get_bootstrap_server(self) -> str:
        """Where clients on this machine connect, as ``host:port``."""
        return f"{self.get_container_host_ip()}:{self.get_exposed_port(PORT)}"

    def start(self, timeout: int = 30) -> Self:
        """Start the broker, and return when it serves clients. Raises TimeoutError after ``timeout`` seconds."""
        self._advertise_host_port()
        if COPIES_LABEL in self._image_labels():
            self.env.setdefault("WALRUS_ALLOW_FEWER_REPLICAS", "true")

        ready = LogMessageWaitStrategy(READY).with_poll_interval(POLL_S).with_startup_timeout(timeout)
        self.waiting_for(ready)
        return super().start()

    def _advertise_host_port(self) -> None:
        """Tell clients the port on this machine, which the user may have chosen, unless the user's settings do."""
        host_port = self.ports.get(str(PORT)) or _free_port()
        self.with_bind_ports(PORT, host_port)

        listeners = ",".join(str(self.env.get(variable, "")) for variable in LISTENERS_VARIABLES).split(",")
        if not any(listener.strip().endswith(f":{host_port}") for listener in listeners):
            self.env.setdefault("WALRUS_ADVERTISED_LISTENER", f"{self.get_docker_client().host()}:{host_port}")

    def _image_labels(self) -> dict[str, str]:
        images = self.get_docker_client().client.images
        try:
            return dict(images.get(self.image).labels)
        except ImageNotFound:
            return dict(images.pull(self.image).labels)


def _free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("", 0))
        port: int = probe.getsockname()[1]
        return port
