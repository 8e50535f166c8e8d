"""Stands for Docker's container object, which tests get from ``get_wrapped_container``."""

import io
import posixpath
import secrets
import tarfile
from collections.abc import Callable, Mapping, Sequence
from typing import IO, Any

from walrusmq import __version__
from walrusmq.kafka_images.settings import awaited_lines
from walrusmq.runtime.network.address import REGISTRY_PORT
from walrusmq.schemas.formats import require
from walrusmq.testing.broker import Broker, stand_in
from walrusmq.testing.without_docker import COUNTS, needs_docker
from walrusmq.testing.without_docker.exec_tools import ExecResult, run_tool
from walrusmq.testing.without_docker.files import Files
from walrusmq.testing.without_docker.ports import LOOPBACK, Ports, port_number, with_listeners
from walrusmq.testing.without_docker.start_script import variables_of

#: The values of ``kill``'s argument that end a server.
ENDING_SIGNALS = ("NONE", "KILL", "9", "TERM", "15", "INT", "2")
#: Tests wait for one of these lines before they connect.
READY_LINES = (
    "walrusmq {version} ready. It stands in for a server that would say:",
    *awaited_lines.KAFKAS,
    *awaited_lines.REDPANDAS,
)
#: As in Docker, a container keeps its ports and files until it is removed, even if a test has kept only its address.
UNREMOVED: set[LocalContainer] = set()


class LocalContainer:
    """A test broker with the methods of ``docker.models.containers.Container`` that make sense for it."""

    def __init__(
        self,
        *,
        name: str | None,
        image: str,
        variables: Mapping[str, str],
        ports: Mapping[str, int | None] | None,
        volumes: Mapping[str, str],
        script_path: str,
        is_redpanda: bool,
    ) -> None:
        """The broker starts when a file arrives at ``script_path``. For Redpanda, it has a schema registry."""
        self.id = secrets.token_hex(32)
        self.short_id = self.id[:12]
        self.name = name or f"walrusmq-{self.short_id}"
        self.status = "running"

        self._image = image
        self._variables = variables
        self._ports = Ports(ports)
        self._files = Files(volumes)
        self._script_path = script_path
        self._is_redpanda = is_redpanda
        self._unserved_registry = ""
        """The port of Redpanda's schema registry, if the extra for it is missing."""
        self._broker: Broker | None = None
        self._log = ""
        UNREMOVED.add(self)

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        raise needs_docker(f"offer get_wrapped_container().{name}")

    def run_script(self, script: str) -> None:
        """Start the broker as the script would. Raises NeedsDocker, SettingError, or OSError for a taken port."""
        try:
            variables = {"WALRUS_KAFKA_VARIABLES": "true", **self._variables, **variables_of(script)}
            if "WALRUS_SCHEMA_REGISTRY" in variables or (self._is_redpanda and _can_serve_schemas()):
                variables.setdefault("WALRUS_SCHEMA_REGISTRY_LISTEN", str(REGISTRY_PORT))
            elif self._is_redpanda:  # a command may give the registry an address that no test uses
                self._unserved_registry = variables.pop("WALRUS_SCHEMA_REGISTRY_LISTEN", str(REGISTRY_PORT))

            variables = self._files.move_paths(with_listeners(variables, self._image))
            variables = self._ports.move_listeners(variables)
            self._broker = stand_in(listen=variables.pop("WALRUS_LISTEN", f"{LOOPBACK}:0"), environment=variables)
            self._broker.start()
        except BaseException:
            self.remove()
            raise

        COUNTS["served"] += 1
        self._report_ready()

    def published_port(self, port: int | str) -> int:
        """The local port for a port of the container. Raises NeedsDocker if the broker doesn't listen there."""
        number = port_number(port)
        if self._broker is not None and number not in self._ports.served:
            if str(number) == self._unserved_registry:
                require()  # names the missing extra
            raise needs_docker(f"serve port {number}", "it has only its Kafka listeners and the schema registry")
        return self._ports.local(number)

    def put_archive(self, path: str, data: bytes | IO[bytes]) -> bool:
        """Receive the files of a tar archive below ``path``."""
        with tarfile.open(fileobj=io.BytesIO(data) if isinstance(data, bytes) else data) as archive:
            contents = {
                posixpath.normpath(posixpath.join(path, member.name.lstrip("/"))): file.read()
                for member in archive
                if (file := archive.extractfile(member)) is not None
            }
        if self._broker is not None:
            raise needs_docker(f"receive {', '.join(contents)} after its start")

        script = contents.pop(self._script_path, None)
        for name, content in contents.items():
            self._files.add(name, content)
        if script is not None:
            self.run_script(script.decode())
        return True

    def exec_run(self, cmd: str | Sequence[str], **_: object) -> ExecResult:
        """Run one of Kafka's tools. Any other command is refused, because it would run on this machine."""
        return run_tool(cmd, self._ports)

    def logs(self, stdout: bool = True, **_: object) -> bytes:
        """`READY_LINES`, once for each start."""
        return self._log.encode() if stdout else b""

    @property
    def attrs(self) -> dict[str, Any]:
        """The part of ``docker inspect`` that the library's wait strategies read."""
        return {"Id": self.id, "State": {"Status": self.status, "Running": self.status != "exited"}}

    def reload(self) -> None:
        """Do nothing: ``status`` is always current."""

    def pause(self) -> None:
        """Stop answering, but keep the connections open."""
        self._started().pause()
        self.status = "paused"

    def unpause(self) -> None:
        """Answer again after `pause`."""
        self._started().resume()
        self.status = "running"

    def stop(self, **_: object) -> None:
        """Shut the broker down, and keep its data and ports."""
        self._end(Broker.shut_down)

    def kill(self, signal: object = None) -> None:
        """End the broker at once, and keep its data and ports."""
        if str(signal).upper().removeprefix("SIG") not in ENDING_SIGNALS:
            raise needs_docker(f"receive the signal {signal}", "use pause, unpause, stop or kill")
        self._end(Broker.kill)

    def start(self) -> None:
        """Start the broker again after `stop` or `kill`."""
        if self.status == "exited":
            self.restart()

    def restart(self, **_: object) -> None:
        """Start the broker again, with the same data and ports."""
        self._started().restart()
        self._report_ready()

    def remove(self, **_: object) -> None:
        """End the broker, and delete all that it has."""
        broker = self._broker
        self._broker = None
        self.status = "exited"
        UNREMOVED.discard(self)
        try:
            if broker is not None:
                broker.stop()
        finally:
            self._ports.release()
            self._files.remove()

    def _end(self, ending: Callable[[Broker], None]) -> None:
        """Shut down or kill the broker. As in Docker, this also works on a paused or stopped container."""
        if self.status != "exited":
            self._started().resume()
            ending(self._started())
            self.status = "exited"

    def _started(self) -> Broker:
        if self._broker is None:
            raise RuntimeError("this container has no broker: it was removed, or has not got its start script")
        return self._broker

    def _report_ready(self) -> None:
        self.status = "running"
        self._log += "\n".join(READY_LINES).format(version=__version__, id=self._started().node_id) + "\n"


def _can_serve_schemas() -> bool:
    """Whether the schema registry's optional dependencies are installed. Most tests with Redpanda don't need them."""
    try:
        require()
    except ImportError:
        return False
    return True
