"""A real ``walrusmq serve`` process on free ports, which tests can kill and restart."""

import contextlib
import itertools
import json
import os
import signal
import socket
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from support.background_errors import check_output
from support.ports import own_ports
from support.processes.forked_command import ForkedCommand, Prepare
from support.waiting import PROCESS_PATIENCE_S

POLL_S = 0.002
ADDRESSES = ("listen", "internal_listen", "http_listen")
MAX_TRIED_PORTS = 100


def free_port() -> int:
    """A port that nothing listens on. Unlike one that the system picks, it stays free until the test uses it."""
    for port in itertools.islice(own_ports(), MAX_TRIED_PORTS):
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", port))
            return port
    raise AssertionError(f"none of {MAX_TRIED_PORTS} ports is free")


def free_address() -> str:
    """A loopback address with a free port."""
    return f"127.0.0.1:{free_port()}"


def installed_command() -> list[str]:
    """The ``walrusmq`` command of the environment that runs the tests."""
    return [str(Path(sys.executable).with_name("walrusmq"))]


class BrokerProcess:
    """One data folder under ``folder`` and, while it is up, one broker process on it.

    The first start picks free ports. Later starts reuse them, as a restarted service would.
    """

    def __init__(
        self,
        folder: Path,
        settings: Mapping[str, object] | None = None,
        command: Sequence[str] | None = None,
        environment: Mapping[str, str] | None = None,
    ) -> None:
        """The names in ``settings`` have dots or underscores.

        ``command`` replaces ``walrusmq``, and ``environment`` is added to the variables of this process.
        If neither is given, the process is forked. Pass `installed_command` to test the start itself.
        """
        self.folder = folder
        self.data = folder / "data"
        self.log = folder / "broker.log"
        self.settings = dict(settings or {})
        self._command = list(command or installed_command())
        self._is_forked = command is None and environment is None
        self._environment = {**os.environ, **(environment or {})}
        self._ready_file = folder / "ready.json"
        self._addresses = {name: free_address() for name in ADDRESSES}
        self._process: subprocess.Popen[bytes] | ForkedCommand | None = None
        #: The address of its gateway, once it has started with one.
        self.gateway = ""
        self.prepare: Prepare = None
        self._checked_characters = 0

    def start(self) -> BrokerProcess:
        """Start the process and wait until it is ready. Raises AssertionError with its log if it fails."""
        self.launch()
        self.wait_ready()
        return self

    def launch(self) -> None:
        """Start the process without waiting for it."""
        assert self._process is None, "already up"
        self.folder.mkdir(parents=True, exist_ok=True)
        self._ready_file.unlink(missing_ok=True)
        settings = {
            "data.dir": self.data,
            "listen": self._addresses["listen"],
            "internal.listen": self._addresses["internal_listen"],
            "http.listen": self._addresses["http_listen"],
            **self.settings,
        }
        if settings["listen"] is None:
            del settings["listen"]
        by_flag = {"--" + name.replace(".", "-").replace("_", "-"): str(value) for name, value in settings.items()}
        flags = itertools.chain.from_iterable(by_flag.items())
        arguments = ["serve", *flags, "--ready-file", str(self._ready_file)]
        if self._is_forked:
            self._process = ForkedCommand(arguments, self._environment, self.folder, self.log, self.prepare)
            return
        with self.log.open("ab") as log:
            self._process = subprocess.Popen(
                [*self._command, *arguments],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=self._environment,
                cwd=self.folder,
            )

    def wait_ready(self) -> None:
        """Wait until the ready file exists."""
        assert self._process is not None
        deadline = time.monotonic() + PROCESS_PATIENCE_S
        while not (facts := self._ready_facts()):
            assert self._process.poll() is None, f"the broker ended at its start:\n{self.log_text()}"
            assert time.monotonic() < deadline, f"the broker isn't ready:\n{self.log_text()}"
            time.sleep(POLL_S)
        assert facts["pid"] == self._process.pid
        self.gateway = facts.get("gateway_listen") or ""
        self._addresses = {name: facts[name] or self._addresses[name] for name in ADDRESSES}

    def _ready_facts(self) -> dict[str, Any]:
        try:
            text = self._ready_file.read_text()
        except FileNotFoundError:
            return {}
        return dict(json.loads(text)) if text.endswith(("}", "}\n")) else {}

    def upgrade(self) -> None:
        """Run this version from the next start on."""
        self._is_forked = True

    def downgrade(self, command: Sequence[str]) -> None:
        """Run that older ``walrusmq`` from the next start on."""
        self._command = list(command)
        self._is_forked = False

    def move(self) -> None:
        """Use a different internal address from the next start on."""
        self._addresses["internal_listen"] = free_address()

    def kill(self) -> None:
        """Send SIGKILL."""
        process = self._pop_process()
        process.kill()
        self._wait_for(process)

    def stop(self) -> int:
        """Send SIGTERM and return the exit status."""
        process = self._pop_process()
        process.send_signal(signal.SIGTERM)
        return self._wait_for(process)

    def terminate(self) -> None:
        """Send SIGTERM without waiting for the process to exit."""
        assert self._process is not None, "not up"
        self._process.send_signal(signal.SIGTERM)

    def wait_ended(self) -> int:
        """Wait for the process to exit and return its status."""
        return self._wait_for(self._pop_process())

    def _wait_for(self, process: subprocess.Popen[bytes] | ForkedCommand) -> int:
        status = process.wait(PROCESS_PATIENCE_S)
        output = self.log_text()
        check_output(output[self._checked_characters :])
        self._checked_characters = len(output)
        return status

    def _pop_process(self) -> subprocess.Popen[bytes] | ForkedCommand:
        assert self._process is not None, "not up"
        process, self._process = self._process, None
        return process

    @property
    def is_up(self) -> bool:
        return self._process is not None

    @property
    def pid(self) -> int:
        assert self._process is not None, "not up"
        return self._process.pid

    @property
    def bootstrap(self) -> str:
        """Address for clients."""
        return self._addresses["listen"]

    @property
    def internal(self) -> str:
        """Address for other nodes."""
        return self._addresses["internal_listen"]

    @property
    def http(self) -> str:
        """The HTTP address."""
        return self._addresses["http_listen"]

    def log_text(self) -> str:
        """The log output of all runs so far."""
        return self.log.read_text(errors="replace") if self.log.exists() else ""

    def page(self, path: str) -> str:
        """The body of a page on the HTTP port."""
        with urllib.request.urlopen(f"http://{self.http}{path}", timeout=PROCESS_PATIENCE_S) as answer:
            return str(answer.read().decode())

    def metric(self, name: str, **labels: str) -> float:
        """A metric's value, summed over all samples that carry ``labels``; 0 when there is none."""
        from prometheus_client.parser import text_string_to_metric_families

        lines = "\n".join(line for line in self.page("/metrics").splitlines() if line.startswith(name))
        return sum(
            sample.value
            for family in text_string_to_metric_families(lines)
            for sample in family.samples
            if sample.name == name and labels.items() <= sample.labels.items()
        )

    def memory_mb(self) -> float:
        """Resident memory of the process, from /proc (Linux)."""
        for line in Path(f"/proc/{self.pid}/status").read_text().splitlines():
            if line.startswith("VmRSS:"):
                return int(line.split()[1]) / 1024
        raise AssertionError("no VmRSS")


#: Starts a broker with settings by dotted name and the keyword arguments of ``BrokerProcess``.
type StartBroker = Callable[..., BrokerProcess]
