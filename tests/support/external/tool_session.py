"""Plays a session of Kafka's console tools, with ours or with Kafka's own, and writes down what they print.

A session is a text. ``$ LINE`` runs a tool, and the lines with ``<`` after it are its input. ``> FILE: TEXT`` writes a
file. ``+ GROUP TOPIC PROTOCOL`` starts a member, and ``-`` stops all members. Lines with ``|`` are the standard output,
and ``exit N`` is an exit code other than 0. Playing a session replaces those two kinds of lines.

Lines with ``!`` say where our tools are safer: ``! exit 1`` in place of Kafka's 0, or ``! --yes`` to go ahead.
"""

import contextlib
import io
import re
import shlex
import tempfile
from collections.abc import Callable
from pathlib import Path
from unittest.mock import patch

from support.external.kafka_tools import Done, KafkaTools
from support.waiting import eventually

from walrusmq.blocking import Admin, Consumer
from walrusmq.cli import main

type Run = Callable[[list[str], str], Done]
"""Runs a tool's line with this input."""

CLASSES = {
    "kafka-topics": "TopicCommand",
    "kafka-console-producer": "ConsoleProducer",
    "kafka-console-consumer": "consumer.ConsoleConsumer",
    "kafka-consumer-groups": "consumer.group.ConsumerGroupCommand",
    "kafka-configs": "ConfigCommand",
    "kafka-acls": "AclCommand",
    "kafka-get-offsets": "GetOffsetShell",
}
#: What differs from run to run. It is replaced character by character, so that columns stay in place.
CHANGING = re.compile(r"(?<=TopicId: )\S{22}|(?<=Time:)\d{13}|(?<=127\.0\.0\.1:)\d{5}|[0-9a-f]{8}-[0-9a-f-]{27}")


def run_ours(words: list[str], reads: str = "") -> Done:
    """Run one of our tools in this process."""
    output = io.TextIOWrapper(io.BytesIO(), encoding="utf-8", newline="", write_through=True)
    with tempfile.TemporaryFile() as source, patch("sys.stdin", source), contextlib.redirect_stdout(output):
        source.write(reads.encode())
        source.seek(0)
        status = main(words)
    return Done(status, output.detach().getvalue().decode(errors="replace"))


def run_with(tools: KafkaTools) -> Run:
    """Run Kafka's tools in this JVM."""
    return lambda words, reads: tools.run_exactly(CLASSES[words[0].removesuffix(".sh")], *words[1:], reads=reads)


def play(
    session: str,
    run: Run,
    address: str,
    folder: Path,
    start_member: Callable[..., None] | None = None,
    *,
    are_ours: bool = True,
) -> str:
    """Return the session with the output of this run. ``localhost:9092`` stands for the broker's address."""
    start_member = start_member or _start_member
    steps = re.split(r"(?m)^(?=[$>+#-])", re.sub(r"(?m)^(\|.*|exit \d+)\n", "", session))
    played = []
    with contextlib.ExitStack() as members:
        for step in filter(None, steps):
            text = step.rstrip("\n")
            played.append(f"{text}\n")
            if text.startswith("$"):
                real = text.replace("localhost:9092", address).replace("FOLDER", str(folder))
                played.append(_run_step(real, run, are_ours=are_ours))
            elif text.startswith(">"):
                name, _, content = text[2:].partition(": ")
                (folder / name).write_text(content.replace("\\n", "\n"))
            elif text.startswith("+"):
                start_member(members, address, *text.split()[1:])
            elif text.startswith("-"):
                members.close()
            played.append(step[len(text) + 1 :])
    return "".join(played)


def _run_step(step: str, run: Run, *, are_ours: bool) -> str:
    line, *more = step.split("\n")
    words = shlex.split(line[2:]) + ["--yes"] * (are_ours and "! --yes" in more)
    done = run(words, "".join(f"{text[2:]}\n" for text in more if text.startswith("<")).replace("\\t", "\t"))
    if are_ours and "! exit 1" in more:
        assert done.status == 1, line
        done = done._replace(status=0)

    output = CHANGING.sub(lambda match: "x" * len(match[0]), done.output)
    output = re.sub(r"(?m)^console-consumer-\d+ *(?:\w+ *)*\n", "", output)  # their names and order are random
    output = re.sub(r"(SCRAM-SHA-512\S+), (SCRAM-SHA-256\S+)", r"\2, \1", output)  # Apache Kafka has no fixed order
    if words[0].startswith("kafka-acls"):
        output = _in_fixed_order(output)
    if output and not output.endswith("\n"):
        output += "(no newline)\n"

    shown = "".join(f"|{line}|\n" for line in output.split("\n")[:-1])
    return shown + (f"exit {done.status}\n" if done.status else "")


def _in_fixed_order(output: str) -> str:
    """Kafka's order of ACLs depends on addresses in memory. It also prints a stack trace, which we leave out."""
    if output.startswith("Error"):
        return output.partition("\n")[0] + "\n"

    def sort_entries(match: re.Match[str]) -> str:
        return "".join(sorted(match[0].splitlines(keepends=True)))

    output = re.sub(r"(?:\t\(.*\n)+|(?:Acl \(.*\n)+", sort_entries, output)
    return re.sub(
        r"(?:(?:Current|Adding) ACLs .*\n(?:.+\n)+\n)+",
        lambda match: "".join(sorted(re.findall(r"(?s).+?\n\n", match[0]))),
        output,
    )


def _start_member(members: contextlib.ExitStack, address: str, group: str, topic: str, protocol: str) -> None:
    settings = {"group": group, "group_protocol": protocol, "client_id": "member", "enable_auto_commit": False}
    members.enter_context(Consumer(address, topic, **settings))
    with Admin(address) as admin:
        eventually(lambda: (found := admin.describe_group(group)).state == "Stable" and found.members[0].partitions)
