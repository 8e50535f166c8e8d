"""One node of ``walrusmq dev``: its process, its folder and its ready file."""

import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

from walrusmq.cli import REMOVED
from walrusmq.cli.processes import children
from walrusmq.cli.serve.ready_file import NODE_FIELDS
from walrusmq.runtime.disk import shared_files
from walrusmq.runtime.text.shell_commands import UnsafeWord, command_line
from walrusmq.runtime.timing import clocks

START_TIMEOUT_S = 60.0
STOP_TIMEOUT_S = 15.0
POLL_S = 0.02


class NodeEnded(Exception):
    """A node couldn't start, or the last one has ended."""


class NodeRemoved(Exception):
    """A node doesn't start because it was removed from the cluster."""


class DevNode:
    """One node: its process and its folder."""

    def __init__(self, folder: Path, node_id: int, addresses: dict[str, str]) -> None:
        self.folder = folder
        self.node_id = node_id
        self.addresses = addresses
        #: Defaults that a WALRUS_* variable can override. allow.fewer.replicas lets programs ask for their production
        #: replication factor on a smaller cluster.
        self.defaults = {"allow.fewer.replicas": "true"}
        self.log = folder / "node.log"
        self._ready_file = folder / "ready.json"
        self._registry_file = folder / "schema-registry.port"
        self._process: subprocess.Popen[bytes] | None = None

    def launch(self, join: str | None) -> None:
        """Start the process. Its output goes to its log. Raises OSError."""
        self.folder.mkdir(parents=True, exist_ok=True)
        shared_files.remove(self._ready_file, missing_ok=True)
        flags = (f"--{name.replace('.', '-')}={value}" for name, value in self.settings.items())
        words = ["serve", *flags, "--ready-file", str(self._ready_file), "--stop-at-eof"]
        if join is not None:
            words += ["--join", join]
        with self.log.open("ab") as log:
            self._process = children.start_apart([sys.executable, "-m", "walrusmq", *words], log)

    @property
    def settings(self) -> dict[str, str]:
        """The node's settings, by dotted name."""
        addresses = {name.replace("_", "."): address for name, address in self.addresses.items()}
        defaults = {
            name: value
            for name, value in self.defaults.items()
            if f"WALRUS_{name.upper().replace('.', '_')}" not in os.environ
        }
        if self._registry_file.exists():
            addresses["schema.registry.listen"] = self._registry_file.read_text()
        return {"data.dir": str(self.folder / "data"), "node.id": str(self.node_id), **addresses, **defaults}

    def set_registry_port(self, port: int | None) -> None:
        """Set the schema registry's port, or None to disable it. Raises OSError.

        The port is stored in the node's folder, so that it also applies when the user restarts the node with `command`.
        """
        if port is None:
            shared_files.remove(self._registry_file, missing_ok=True)
        else:
            self.folder.mkdir(parents=True, exist_ok=True)
            self._registry_file.write_text(str(port))

    @property
    def command(self) -> str:
        """The command that restarts this node."""
        try:
            return command_line("serve", options=["--dev-node", self.folder])
        except UnsafeWord:
            return "stop all nodes, and run `walrusmq dev` again"

    def wait_ready(self) -> dict[str, Any]:
        """Wait until the node is ready. Returns the content of its ready file. Raises NodeEnded, NodeRemoved."""
        until_s = clocks.steady_s() + START_TIMEOUT_S
        while clocks.steady_s() < until_s:
            if (end := self.end()) is not None:
                raise NodeRemoved(end) if self.was_removed else NodeEnded(end)
            if (details := self.readiness()) is not None:
                self.addresses = {name: details[name] for name in NODE_FIELDS}
                return details
            time.sleep(POLL_S)
        raise NodeEnded(f"node {self.node_id} isn't ready after {START_TIMEOUT_S:.0f} s: see {self.log}")

    def readiness(self) -> dict[str, Any] | None:
        """The content of the node's ready file, once there is one."""
        try:
            details: dict[str, Any] = json.loads(shared_files.read_bytes(self._ready_file))
        except FileNotFoundError, ValueError:
            return None
        return details

    def end(self) -> str | None:
        """Why the process exited, or None if it is still running."""
        status = None if self._process is None else self._process.poll()
        if status is None:
            return None
        if self.was_removed:
            return f"node {self.node_id} was removed from the cluster"
        if status < 0:
            names = {known.value: known.name for known in signal.Signals}  # real-time signals have none
            return f"node {self.node_id} was killed by {names.get(-status, f'signal {-status}')}"
        lines = self.log.read_text(errors="replace").splitlines()
        return f"node {self.node_id} has exited: {lines[-1] if lines else f'see {self.log}'}"

    @property
    def was_removed(self) -> bool:
        """Whether the process has ended because the cluster removed the node."""
        return self._process is not None and self._process.returncode == REMOVED

    def ask_to_stop(self) -> None:
        """Start a graceful stop."""
        if self._process is not None:
            children.ask_to_stop(self._process)

    def kill(self) -> None:
        """Send SIGKILL, and wait until the process has ended."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()

    def wait_stopped(self) -> None:
        """Wait until the process has ended. Kill it if that takes too long."""
        if self._process is None:
            return
        try:
            self._process.wait(STOP_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()
        assert self._process.stdin is not None
        self._process.stdin.close()
