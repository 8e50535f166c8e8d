"""Runs Kafka's tools for a container's ``exec``."""

import posixpath
import re
import shlex
import subprocess
import sys
from collections.abc import Sequence
from itertools import pairwise
from typing import NamedTuple

from walrusmq.testing.without_docker import needs_docker
from walrusmq.testing.without_docker.ports import Ports

#: These are safe to run here, because they only talk to the broker.
TOOLS = (
    "kafka-topics",
    "kafka-console-producer",
    "kafka-console-consumer",
    "kafka-consumer-groups",
    "kafka-configs",
    "kafka-acls",
    "kafka-get-offsets",
    "kafka-broker-api-versions",
    "kafka-cluster",
    "kafka-metadata-quorum",
)
TOOL_TIMEOUT_S = 90.0  # the tools wait a minute for a broker

#: A flag that takes addresses, perhaps with its value. Other values may look like one, as ``orders:0`` does.
_ADDRESS_FLAG = re.compile(r"(--?(?:bootstrap-server|bootstrap|broker-list)(?:=|\Z)|-b)(.*)", re.DOTALL)
#: A part of a script in which a shell would expand and redirect nothing.
_PLAIN = r"""(?>[^|&;<>$`'"\\]|\\.|'[^']*+'|"(?>[^"$`\\]|\\.)*+")*+"""
_SCRIPT = re.compile(rf"(?s)\s*+(?:echo\s({_PLAIN})\|)?({_PLAIN})")


class ExecResult(NamedTuple):
    """The outcome of a command, with Docker's field names."""

    exit_code: int
    output: bytes


def run_tool(line: str | Sequence[str], ports: Ports) -> ExecResult:
    """Run one of `TOOLS` against the broker that has these ports. Raises NeedsDocker."""
    words, text = _parse_line(line)
    if not words or posixpath.basename(words[0]).removesuffix(".sh") not in TOOLS:
        raise needs_docker(f"run {line!r}", f"it has only {', '.join(TOOLS)}")

    moved = _move_addresses(words, ports)
    if moved is None:  # the tool's default address might reach an unrelated broker
        raise needs_docker(f"run {line!r}", "add --bootstrap-server with a host and a port")

    command = [sys.executable, "-m", "walrusmq.kafka_images.commands.kafka_tools", *moved]
    try:
        done = subprocess.run(
            command, input=text.encode(), stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=TOOL_TIMEOUT_S
        )
    except subprocess.TimeoutExpired as error:
        error.add_note("A console consumer ends only with --max-messages or --timeout-ms.")
        raise
    return ExecResult(done.returncode, done.stdout)


def _parse_line(line: str | Sequence[str]) -> tuple[list[str], str]:
    """A command's words, and its input. A shell's script may only be a command, or an ``echo`` that is piped to one."""
    words = shlex.split(line) if isinstance(line, str) else list(line)
    if len(words) != 3 or not words[0].endswith("sh") or words[1] != "-c" or not (match := _SCRIPT.fullmatch(words[2])):
        return words, ""
    if match[1] is None:
        return shlex.split(match[2]), ""

    text = " ".join(shlex.split(match[1]))
    if text.startswith("-") or "\\" in text:
        raise needs_docker(f"run {line!r}", "shells differ in the options and backslashes of echo")
    return shlex.split(match[2]), f"{text}\n"


def _move_addresses(words: list[str], ports: Ports) -> list[str] | None:
    """The words with the broker's local addresses. None if there is no address, or one lacks its port."""
    moved = words[:1]
    addresses: list[str] = []
    for before, word in pairwise(words):
        if (match := _ADDRESS_FLAG.fullmatch(before)) and not match[2]:
            flag, value = "", word
        elif (match := _ADDRESS_FLAG.fullmatch(word)) and match[2]:
            flag, value = match.groups()
        else:
            moved.append(word)
            continue

        addresses += filter(str.strip, value.split(","))
        moved.append(flag + ports.move_addresses(value))

    return moved if addresses and all(re.search(r":[0-9]", address) for address in addresses) else None
