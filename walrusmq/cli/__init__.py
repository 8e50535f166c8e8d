"""The command ``walrusmq``. It imports the module of a command only when the command runs."""

import gc
import importlib
import os
import sys
from collections.abc import Sequence
from io import TextIOWrapper
from typing import TYPE_CHECKING, NamedTuple

import click
from click.exceptions import Exit

from walrusmq import __version__
from walrusmq.cli.output.progress import BAR
from walrusmq.cli.output.terminal import Interrupted, drop_output
from walrusmq.cli.parsing.commands import HELP_COLUMNS, Group, colors_wanted, report

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

#: The exit codes other than 0 (success) and 2 (click's code for wrong usage). `REMOVED` means that the cluster has
#: removed the node, so it shouldn't be restarted. `INTERRUPTED` is 128 + SIGINT. `UNREAD` is 128 + SIGPIPE: the output
#: was closed.
FAILED = 1
REMOVED = 3
INTERRUPTED = 130
UNREAD = 141

#: Commands that people often try, with the command that the error message suggests instead.
HABITS = {
    **dict.fromkeys(("start", "up", "server", "broker"), "serve"),
    **{typed: f"node {verb}" for verb in ("set", "drain", "remove", "recover") for typed in (verb, f"nodes {verb}")},
    **dict.fromkeys(("mirror", "migrate", "cp"), "copy"),
    **dict.fromkeys(("node list", "node ls", "nodes list", "nodes ls"), "nodes"),
    "gateway": "serve --gateway-listen",
}
#: Other spellings that work.
ALIASES = {"topic": "topics", "group": "groups", "acl": "acls", "user": "users", "transaction": "transactions"}
#: A shell sets this variable when it asks for completions.
COMPLETION_VARIABLE = "_WALRUSMQ_COMPLETE"
PROGRAM = "walrusmq"


class Entry(NamedTuple):
    """A ``walrusmq`` command: the module that defines it, and its line in the help."""

    module: str
    meaning: str


SECTIONS = {
    "Run": {
        "serve": Entry("walrusmq.cli.serve.command", "Run a broker."),
        "dev": Entry("walrusmq.cli.dev.command", "Run a cluster of several nodes on this machine."),
        "run": Entry("walrusmq.cli.run", "Run a command, such as your tests, with a throwaway broker."),
    },
    "Use it": {
        "produce": Entry("walrusmq.cli.produce.command", "Send records to a topic."),
        "consume": Entry("walrusmq.cli.consume.command", "Print the records of topics."),
        "topics": Entry("walrusmq.cli.topics.command", "List, create, describe, change and delete topics."),
        "groups": Entry("walrusmq.cli.groups.command", "List, describe, reset and delete consumer and share groups."),
        "schemas": Entry("walrusmq.cli.schemas.command", "List, show, register, check and delete schemas."),
        "copy": Entry("walrusmq.cli.copy.command", "Copy topics, groups and schemas from one cluster to another."),
        "redrive": Entry("walrusmq.cli.redrive.command", "Send dead letters back to the topics that they came from."),
        "transactions": Entry("walrusmq.cli.transactions", "List, describe and abort transactions."),
    },
    "Use it as a queue": {
        "register": Entry("walrusmq.cli.queue", "Create a topic unless it exists."),
        "put": Entry("walrusmq.cli.queue", "Append an entry to a topic."),
        "get": Entry("walrusmq.cli.queue", "Print the next entry of a topic."),
    },
    "Manage a cluster": {
        "nodes": Entry("walrusmq.cli.nodes.listing", "Show the nodes of a cluster, and what they hold."),
        "clients": Entry(
            "walrusmq.cli.nodes.clients", "List the connections of all nodes, and what each writes and reads."
        ),
        "node": Entry("walrusmq.cli.nodes.command", "Show or change settings, or drain, remove or recover a node."),
        "users": Entry("walrusmq.cli.security.users", "List, add and delete users, and change their passwords."),
        "state": Entry("walrusmq.cli.topics.state", "Show the segments of a partition, with leaders and replicas."),
        "rollover": Entry("walrusmq.cli.topics.rollover", "Start a topic's next segments on other nodes."),
        "balance": Entry("walrusmq.cli.topics.balance", "Let the cluster choose the nodes of topics."),
        "acls": Entry("walrusmq.cli.security.acls", "List, add and remove the rules that say who may do what."),
        "backup": Entry("walrusmq.cli.storage.backup", "Copy the newest snapshot and its records to a second store."),
        "store": Entry("walrusmq.cli.storage.store", "Verify an object store, and show what a restore would give."),
        "dump": Entry("walrusmq.cli.storage.dump", "Show and check the files of segments."),
    },
    "Set up": {
        "doctor": Entry("walrusmq.cli.doctor.command", "Check this machine and a cluster, and say what to fix."),
        "certificates": Entry(
            "walrusmq.cli.security.certificates", "Make a CA, and certificates for nodes and clients."
        ),
        "bench": Entry("walrusmq.cli.bench", "Measure a broker's throughput and latency."),
        "config": Entry("walrusmq.cli.serve.config", "Show each setting, its value, and where the value came from."),
        "completion": Entry("walrusmq.cli.completion", "Print a shell completion script."),
    },
}
#: Kafka's console tools share one entry in the help. The package ``kafka_tools`` finds them by name.
KAFKA_TOOLS = (
    "kafka-TOOL",
    "Run one of Kafka's tools, with its flags and output: topics, console-producer, console-consumer, consumer-groups, "
    "configs, acls or get-offsets.",
)
COMMANDS = {name: entry for section in SECTIONS.values() for name, entry in section.items()}
#: The module of each command. ``pod`` is only for the Helm chart, so the help doesn't list it.
MODULES = {name: entry.module for name, entry in COMMANDS.items()} | {"pod": "walrusmq.cli.pod"}


class Commands(Group):
    """The top-level group. It lists the commands from `SECTIONS`, and imports only the one that runs."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in MODULES:
            return None
        command: click.Command = getattr(importlib.import_module(MODULES[cmd_name]), cmd_name)
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        args = [ALIASES.get(args[0], args[0]), *args[1:]]
        if args[0] not in MODULES:
            from walrusmq.cli.kafka_tools import find_tool

            if (tool := find_tool(args)) is not None:
                return tool

            # In the container image, the words may be a Compose service's `command:`, which replaces this process.
            if "WALRUS_IN_IMAGE" in os.environ and not ctx.resilient_parsing:
                from walrusmq.kafka_images.service_command import run_program

                run_program(args)
            raise click.UsageError(_no_command(args[0]), ctx)
        if (typed := " ".join(args[:2])) in HABITS:
            raise click.UsageError(_no_command(typed), ctx)
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        for title, entries in SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl([(name, entry.meaning) for name, entry in entries.items()])

        with formatter.section("Coming from Kafka"):
            formatter.write_dl([KAFKA_TOOLS])

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Complete a command's name from `COMMANDS`. click's own method would import every command to get its help."""
        from click.shell_completion import CompletionItem

        names = [name for name in COMMANDS if name.startswith(incomplete)]
        return [CompletionItem(name, help=COMMANDS[name].meaning) for name in names] or super().shell_complete(
            ctx, incomplete
        )


@click.command(
    "walrusmq",
    cls=Commands,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": HELP_COLUMNS},
    epilog="`walrusmq serve` needs no options: it listens on 127.0.0.1:9092 and keeps its data in ./walrus-data.",
)
@click.version_option(__version__, "-V", "--version", message="walrusmq %(version)s", help="Show the version.")
def commands() -> None:
    """A Kafka that you can pip install."""


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command line. Returns the exit code."""
    try:
        return _run_and_flush(arguments)
    except (Exit, Interrupted) as end:
        return end.exit_code
    except click.ClickException as error:
        report(error)
        return error.exit_code
    except KeyboardInterrupt, click.Abort:
        return INTERRUPTED
    except OSError as error:
        return _report_system_error(error)


def _run_and_flush(arguments: Sequence[str] | None) -> int:
    """Flush now and not at exit, so that `main` gets the errors."""
    try:
        return _run(list(sys.argv[1:] if arguments is None else arguments))
    finally:
        if arguments is None:
            gc.freeze()  # skip the garbage collection at exit, which takes a fifth of the run time

        if sys.stdout is not None:  # None if it was closed before Python started
            sys.stdout.flush()


def _report_system_error(error: OSError) -> int:
    drop_output()
    if isinstance(error, BrokenPipeError):  # the reader has seen enough, like `head`
        return UNREAD

    print(f"walrusmq: {error}", file=sys.stderr)
    return FAILED


def _run(words: list[str]) -> int:
    if COMPLETION_VARIABLE in os.environ:
        from click.shell_completion import shell_complete

        return shell_complete(commands, {}, PROGRAM, COMPLETION_VARIABLE, os.environ[COMPLETION_VARIABLE])

    if isinstance(sys.stdout, TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")  # paths may have characters that the terminal can't show

    if words[:1] == ["help"]:
        words = [*words[1:], "--help"]
    elif words == ["version"]:
        words = ["--version"]

    # Startup creates little garbage. Collecting it would make startup 10% slower.
    # A command that can run for long turns the collector on again.
    gc.disable()
    try:
        with commands.make_context(PROGRAM, words, color=colors_wanted()) as context:
            return commands.invoke(context) or 0
    finally:
        BAR.hide()
        gc.enable()


def _no_command(word: str) -> str:
    import difflib

    nearest = [HABITS[word]] if word in HABITS else difflib.get_close_matches(word, COMMANDS, n=1)
    return f"there is no command {word!r}" + (f": did you mean {nearest[0]}?" if nearest else "")
