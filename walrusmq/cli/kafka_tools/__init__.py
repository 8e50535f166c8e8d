"""Kafka's everyday console tools, with the flags and standard output of Kafka 4.4. Any failure exits with 1.

Each tool has a module. ``flags`` reads a command line as Kafka does, ``clients`` connects, and ``java`` has the formats
that Kafka's output inherits from Java.
"""

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import click

NAMES = (
    "kafka-topics",
    "kafka-console-producer",
    "kafka-console-consumer",
    "kafka-consumer-groups",
    "kafka-configs",
    "kafka-acls",
    "kafka-get-offsets",
)
RUN_CLASS = "kafka-run-class"
#: Before Kafka 3.0, this tool had no script, so people still start it with `RUN_CLASS`.
GET_OFFSETS_CLASSES = ("kafka.tools.GetOffsetShell", "org.apache.kafka.tools.GetOffsetShell")


def find_tool(words: list[str]) -> tuple[str, click.Command, list[str]] | None:
    """The name, command and arguments of the tool that a line starts. The first word may be a script's path."""
    name = words[0].replace("\\", "/").rpartition("/")[2].removesuffix(".sh").removesuffix(".bat")
    arguments = words[1:]
    if name == RUN_CLASS and arguments and arguments[0] in GET_OFFSETS_CLASSES:
        name = "kafka-get-offsets"
        arguments = arguments[1:]
    if name not in NAMES:
        return None

    module = import_module(f"{__name__}.{name.removeprefix('kafka-').replace('-', '_')}")
    return name, getattr(module, name.replace("-", "_")), arguments
