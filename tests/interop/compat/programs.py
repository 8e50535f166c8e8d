"""Builds and runs the scenario programs, one for each client."""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum
from importlib.metadata import version as distribution_version
from pathlib import Path

from interop.compat.scenarios import MISSING, NOT_IN_CLIENT, PASSED

FOLDER = Path(__file__).parent
#: A scenario waits up to 30 s for each step. A healthy one takes a few seconds in total.
RUN_TIMEOUT_S = 100
#: A first build also downloads and compiles its dependencies.
BUILD_TIMEOUT_S = 600
#: Status of a ``build.sh`` that couldn't fetch what it needs.
NOT_FETCHED = 3
#: Programs start on other threads while pytest changes the environment. Reading it at that moment fails with EFAULT.
ENVIRONMENT = dict(os.environ)


class NotHere(Exception):
    """The client's toolchain or package registry isn't available."""


class Verdict(Enum):
    """A cell of the table."""

    PASS = "pass"
    NOT_IN_CLIENT = "not in client"
    MISSING = "missing"


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result for one feature. ``remark`` says what the broker or client lacks, or lists the calls made."""

    verdict: Verdict
    remark: str


@dataclass(frozen=True, slots=True)
class Client:
    """A table row. ``toolchain`` is the sibling folder that builds its program, or empty for Python clients."""

    name: str
    version: Callable[[], str]
    program: str
    toolchain: str = ""


#: What has to be on the path, by toolchain.
TOOLS = {
    "avro": ("java", "javac", "mvn"),
    "connect": ("java", "mvn"),
    "connectors": ("java", "mvn"),
    "exactly_once": ("java", "javac", "mvn", "go"),
    "flink": ("java", "javac", "mvn"),
    "go": ("go",),
    "java": ("java", "javac", "jar", "mvn"),
    "node": ("node", "npm"),
    "old_python": (),
    "queues": ("java", "javac", "mvn", "go"),
    "schemas": ("node", "npm"),
    "testcontainers_go": ("go",),
    "testcontainers_java": ("java", "javac", "mvn"),
    "testcontainers_node": ("node", "npm"),
    "tools": ("java", "javac", "mvn"),
}


def from_file(path: str, pattern: str) -> Callable[[], str]:
    """The version that a file beside this folder pins."""

    def version() -> str:
        found = re.search(pattern, (FOLDER.parent / path).read_text())
        assert found, f"{path} has no {pattern}"
        return found[1]

    return version


def _kcat_version() -> str:
    if shutil.which("kcat") is None:
        raise NotHere("kcat isn't installed")
    said = subprocess.run(["kcat", "-V"], capture_output=True, text=True, check=True).stdout
    found = re.search(r"Version (\S+).*?librdkafka (\d[\d.]*\d)", said)
    assert found, said
    return f"{found[1]}, librdkafka {found[2]}"


CLIENTS = {
    client.name: client
    for client in (
        Client("confluent-kafka", lambda: distribution_version("confluent-kafka"), "with_confluent_kafka.py"),
        Client("aiokafka", lambda: distribution_version("aiokafka"), "with_aiokafka.py"),
        Client("kafka-python", lambda: distribution_version("kafka-python"), "with_kafka_python.py"),
        Client("kcat", _kcat_version, "with_kcat.py"),
        Client("Java", from_file("java/build.sh", r"build 4\.4 (\S+)"), "java-4.4", "java"),
        Client("Java (2019)", from_file("java/build.sh", r"build 2\.1 (\S+)"), "java-2.1", "java"),
        Client("franz-go", from_file("go/go.mod", r"twmb/franz-go v(\S+)"), "franz-go", "go"),
        Client("sarama", from_file("go/go.mod", r"IBM/sarama v(\S+)"), "sarama", "go"),
        Client("kafkajs", from_file("node/package.json", r'"kafkajs": "(\S+)"'), "kafkajs", "node"),
    )
}


class Workshop:
    """Builds the programs under ``folder``, once per toolchain, and leaves the source tree clean.

    Several processes may share the folder: one builds while the others wait.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder.resolve()

    def command(self, client: Client) -> list[str]:
        """The command for the client's program. Raises NotHere if it can't run, RuntimeError if it won't compile."""
        client.version()
        if not client.toolchain:
            return [sys.executable, str(FOLDER / client.program)]
        if reason := self._built_once(client.toolchain):
            raise NotHere(reason)
        return [str(self._folder / client.toolchain / client.program)]

    def _built_once(self, toolchain: str) -> str:
        """The reason why it can't be built here; empty once it is built."""
        self._folder.mkdir(parents=True, exist_ok=True)
        outcome = self._folder / f"{toolchain}.outcome"
        with (self._folder / f"{toolchain}.lock").open("w") as lock:
            import fcntl  # not above: conftest.py imports this file on Windows too

            fcntl.flock(lock, fcntl.LOCK_EX)
            if not outcome.exists():
                outcome.write_text(self._build(toolchain))
            return outcome.read_text()

    def _build(self, toolchain: str) -> str:
        if absent := [tool for tool in TOOLS[toolchain] if shutil.which(tool) is None]:
            return f"no {', '.join(absent)} on the path"
        output = self._folder / toolchain
        output.mkdir()
        command = [str(FOLDER.parent / toolchain / "build.sh"), str(output)]
        environment = ENVIRONMENT | {"PYTHON": sys.executable}
        done = subprocess.run(
            command, env=environment, capture_output=True, text=True, timeout=BUILD_TIMEOUT_S, check=False
        )
        if done.returncode == NOT_FETCHED:
            return f"the packages for {toolchain} can't be had: {done.stderr.strip()[-300:]}"
        if done.returncode:
            raise RuntimeError(f"{' '.join(command)} ended with {done.returncode}:\n{done.stderr}")
        return ""


def measured(command: list[str], bootstrap: str, *feature: str) -> Outcome:
    """Run a program and return its outcome. A timeout counts as a missing feature.

    ``feature`` is one word, or ``read``, a topic and the number of its records (see `read_numbers`).
    """
    try:
        done = subprocess.run(
            [*command, bootstrap, *feature],
            env=ENVIRONMENT,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=RUN_TIMEOUT_S,
            check=False,
        )
    except subprocess.TimeoutExpired:
        return Outcome(Verdict.MISSING, f"no end within {RUN_TIMEOUT_S} s")
    remark = " ".join(done.stdout.split())
    if done.returncode == PASSED:
        return Outcome(Verdict.PASS, remark)
    if done.returncode == NOT_IN_CLIENT:
        return Outcome(Verdict.NOT_IN_CLIENT, remark)
    if done.returncode == MISSING and remark:
        return Outcome(Verdict.MISSING, remark)
    raise RuntimeError(f"{command[-1]} {feature[0]} ended with {done.returncode}:\n{done.stdout}{done.stderr}")
