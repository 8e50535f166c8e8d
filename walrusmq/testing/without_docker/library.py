"""Changes testcontainers, so that containers of Kafka and Redpanda use a `LocalContainer`. Others keep Docker."""

import importlib
import re
import shlex
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from contextvars import ContextVar
from functools import cache, wraps
from types import ModuleType
from typing import Any, Self
from unittest.mock import patch

from testcontainers.core.container import DockerContainer
from testcontainers.core.docker_client import DockerClient
from testcontainers.core.exceptions import ContainerStartException

from walrusmq.testing.errors import ProcessDied
from walrusmq.testing.project import PROJECT
from walrusmq.testing.strict.delays import Delay, chosen_delays
from walrusmq.testing.without_docker import COUNTS, NeedsDocker, needs_docker
from walrusmq.testing.without_docker.docker_checks import has_engine, passing_checks
from walrusmq.testing.without_docker.local_container import UNREMOVED, LocalContainer
from walrusmq.testing.without_docker.ports import HOST

#: Arguments for Docker that would connect the container with other containers or with the host's files.
REFUSED_ARGUMENTS = ("network", "network_mode", "networking_config", "links", "mounts", "volumes_from")
#: The images of a broker, from any registry and with any tag. Tools such as kafka-ui and cp-kafka-connect don't match.
BROKER_IMAGE = re.compile(r"(?:.*/)?(kafka|kafka-native|cp-kafka|cp-server|confluent-local|redpanda)(?:[:@][^/]*)?")

DELAY_SETTING = "group.initial.rebalance.delay.ms"
DELAY_VARIABLE = "KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS"

_is_building_broker = ContextVar("is_building_broker", default=False)


class LibrarysDefault(str):
    """A variable's value that the library has chosen, and not the test."""

    __slots__ = ()


@contextmanager
def replacing_docker() -> Iterator[None]:
    """Change the classes in place, so that it doesn't matter who has imported or subclassed them, or from where."""
    kafka = _library_module("community.kafka") or importlib.import_module("testcontainers.kafka")
    with ExitStack() as undo:
        undo.callback(_remove_containers_except, set(UNREMOVED))
        undo.enter_context(passing_checks())
        undo.enter_context(patch("testcontainers.core.container.DockerClient", _docker_client))
        undo.enter_context(patch.object(DockerContainer, "start", _starting_brokers(DockerContainer.start)))

        for name in ("KafkaContainer", "RedpandaContainer"):
            if (container_class := getattr(kafka, name, None)) is not None:
                undo.callback(setattr, container_class, "__bases__", container_class.__bases__)
                container_class.__bases__ = (WithoutDocker,)

        constructor = _marking_default(kafka.KafkaContainer.__init__)
        undo.enter_context(patch.object(kafka.KafkaContainer, "__init__", constructor))
        yield


def _marking_default(construct: Callable[..., None]) -> Callable[..., None]:
    """``KafkaContainer`` turns the first rebalance's delay off. A later ``with_env`` replaces the marked value."""

    @wraps(construct)
    def construct_and_mark(container: Any, *arguments: Any, **more: Any) -> None:
        is_given = DELAY_VARIABLE in (more.get("env") or {})
        construct(container, *arguments, **more)
        if not is_given and container.env.get(DELAY_VARIABLE) == "0":
            container.env[DELAY_VARIABLE] = LibrarysDefault("0")

    return construct_and_mark


def _variables_of(container: DockerContainer) -> dict[str, str]:
    """A test broker has no such delay either, unless it is strict or the project sets one. Only strictness wins."""
    variables = {name: value for name, value in container.env.items() if value is not None}
    is_strict = Delay.FIRST_REBALANCE in chosen_delays(PROJECT.mark, PROJECT.choice)
    if isinstance(variables.get(DELAY_VARIABLE), LibrarysDefault) and (
        is_strict or DELAY_SETTING not in PROJECT.settings
    ):
        del variables[DELAY_VARIABLE]
    return {name: str(value) for name, value in variables.items()}


def _remove_containers_except(kept: set[LocalContainer]) -> None:
    """Remove the containers that no test has stopped, as the library's reaper would."""
    for container in UNREMOVED - kept:
        with suppress(ProcessDied):  # the broker has ended with its process, which the log reports
            container.remove()


def _library_module(name: str) -> ModuleType | None:
    """Import a module of testcontainers. Returns None if the installed release doesn't have it."""
    try:
        return importlib.import_module(f"testcontainers.{name}")
    except ModuleNotFoundError as error:
        if not (error.name or "").startswith("testcontainers."):
            raise
        return None


def _docker_client(**arguments: Any) -> DockerClient | NoDockerClient:
    """The library connects to Docker in its constructors. Skip that for a broker."""
    return NoDockerClient() if _is_building_broker.get() else DockerClient(**arguments)


def _server_in(image: str) -> str | None:
    """The name of a broker's image without its registry and tag. None for any other image."""
    found = BROKER_IMAGE.fullmatch(image)
    return found[1] if found else None


def _starting_brokers(start_in_docker: Callable[[Any], Any]) -> Callable[[Any], Any]:
    """A ``start`` for ``DockerContainer`` that gives a broker to each container with a broker's image.

    Such a container is often one of several in a network. If its set-up needs Docker, and Docker is there, it gets it.
    """

    def start(container: Any) -> Any:
        if _server_in(container.image) is None:
            return start_in_docker(container)

        original: type = type(container)
        container.__class__ = _without_docker(original)
        try:
            return WithoutDocker.start(container)
        except NeedsDocker, ValueError:  # ValueError is for a setting that the broker doesn't support
            WithoutDocker.stop(container)
            container.__class__ = original
            container._container = None
            if not has_engine(container.get_docker_client().client.api):
                raise

        COUNTS["left"] += 1
        return start_in_docker(container)

    return start


@cache
def _without_docker(original: type) -> type:
    """A container's class with `WithoutDocker` just above ``DockerContainer``, so that its own methods still run."""
    return WithoutDocker if original is DockerContainer else type(original.__name__, (original, WithoutDocker), {})


class NoDockerClient:
    """What ``get_docker_client`` returns for a broker."""

    def host(self) -> str:
        """The host on which the container's ports are published."""
        return HOST

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        raise needs_docker(f"offer get_docker_client().{name}")


class WithoutDocker(DockerContainer):
    """Overrides the methods of ``DockerContainer`` that use Docker's client. The others use ``_container``."""

    _container: LocalContainer | None

    def __init__(self, *arguments: Any, **more: Any) -> None:
        token = _is_building_broker.set(True)
        try:
            super().__init__(*arguments, **more)
        finally:
            _is_building_broker.reset(token)

    def with_network(self, network: object) -> Self:
        raise needs_docker("join a Docker network")

    def start(self) -> Self:
        """Create the container. As in Docker, its broker starts when ``tc_start`` has sent the start script."""
        if hasattr(self, "_configure"):  # the library's hook for subclasses, which older releases lack
            self._configure()

        if getattr(self, "_network", None) is not None:
            self.with_network(self._network)
        is_host_network = self._kwargs.get("network_mode") == "host"
        for name in REFUSED_ARGUMENTS:
            if self._kwargs.get(name) and not (name == "network_mode" and is_host_network):
                raise needs_docker(f"use Docker's argument {name}")

        script = getattr(self, "TC_START_SCRIPT", "")
        parts = self._kwargs.get("entrypoint"), self._command
        command = " ".join(part if isinstance(part, str) else shlex.join(part) for part in parts if part)
        is_redpanda = hasattr(self, "redpanda_port") or _server_in(self.image) == "redpanda"
        if is_redpanda:  # the image's entry point is rpk
            command = re.sub(r"\A\s*(?:start\b|\Z)", "redpanda start", command)

        self._container = LocalContainer(
            name=self._name,
            image=self.image,
            variables=_variables_of(self),
            ports=None if is_host_network else self.ports,
            volumes={mount["bind"]: str(source) for source, mount in self.volumes.items()},
            script_path=script,
            is_redpanda=is_redpanda,
        )

        for transfer in getattr(self, "_transferable_specs", ()):
            self._transfer_into_container(*transfer)
        if not script or script not in command:  # no script will come
            self._container.run_script(command)
        return self

    def stop(self, force: bool = True, delete_volume: bool = True) -> None:
        if self._container is not None:
            self._container.remove()

    def get_container_host_ip(self) -> str:
        return HOST

    def get_exposed_port(self, port: int | str) -> int:
        if self._container is None:
            raise ContainerStartException("Container is not started")
        return self._container.published_port(port)

    def get_container_info(self) -> None:
        raise needs_docker("be inspected as a container")
