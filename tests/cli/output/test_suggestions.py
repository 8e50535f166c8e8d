"""Finds every command that the source prints, and parses it as the command line would."""

import ast
import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from walrusmq.broker.overview.page_commands import cluster_commands, commands_about
from walrusmq.cli import commands
from walrusmq.runtime.text.shell_commands import CLUSTER_COMMANDS

ROOT = Path(__file__).parents[3]
FOLDERS = ("walrusmq", "broker", "segments", "consensus")
BUILDERS = ("command", "command_line")
HOLE = "\N{OBJECT REPLACEMENT CHARACTER}"
"""Stands for what is only known at run time."""
VERBS = "|".join(commands.list_commands(click.Context(commands)))
MAY_PRINT_A_COMMAND = re.compile(rf"`(?<!``)(?:walrusmq|{VERBS}) |command(?<!@command)(?:_line)?\(")
"""Only the lines that match are looked at, which is much faster."""


def mistake_in(line: str) -> str | None:
    """Why a command can't be pasted. Words in capitals, such as TOPIC, pass as arguments."""
    program, *words = shlex.split(line)
    if program != "walrusmq":
        is_ours = words and CLUSTER_COMMANDS.match(f"walrusmq {line}")
        return "it lacks the program's name, so it gets no address" if is_ours else None

    found: click.Command | None = commands
    while isinstance(found, click.Group) and words and words[0] != "--help":
        found = found.get_command(click.Context(found), words.pop(0))
    if found is None:
        return "there is no such command"
    if "--help" in words or line == "walrusmq":
        return None
    if isinstance(found, click.Group):
        return "it lacks a subcommand"

    try:
        given, extra, _ = found.make_parser(click.Context(found)).parse_args(words)
    except click.UsageError as error:
        return error.format_message()

    missing = [each.name for each in found.params if each.required and not is_given(given.get(each.name))]
    return f"it lacks {missing}" if missing else f"it has too many words: {extra}" if extra else None


def is_given(value: object) -> bool:
    return isinstance(value, (str, tuple, list)) and bool(value)


def text_of(node: ast.AST) -> str:
    if isinstance(node, ast.JoinedStr):
        return "".join(map(text_of, node.values))
    return node.value if isinstance(node, ast.Constant) and isinstance(node.value, str) else HOLE


def mistakes_in(source: str) -> Iterator[tuple[int, str]]:
    numbers = [source.count("\n", 0, found.start()) + 1 for found in MAY_PRINT_A_COMMAND.finditer(source)]

    for node in nodes_at(numbers, ast.parse(source)) if numbers else ():
        if (line := line_built_by(node)) and (why := mistake_in(line)):
            yield node.lineno, f"{line}: {why}"

        for pipeline in re.findall(r"`([a-z][^`]*)`", text_of(node)):
            for line in pipeline.split(" | "):
                is_unquoted = line.startswith("walrusmq ") and HOLE in line
                if why := "shell_commands must build it" if is_unquoted else mistake_in(line):
                    yield node.lineno, f"{line}: {why}"


def nodes_at(numbers: list[int], parent: ast.AST) -> Iterator[ast.AST]:
    """The nodes on these lines. Docstrings are left out: they name commands, and suggest none."""
    for node in ast.iter_child_nodes(parent):
        if isinstance(node, ast.Constant) and isinstance(parent, (ast.Expr, ast.JoinedStr)):
            continue

        first = min((each.lineno for each in getattr(node, "decorator_list", ())), default=getattr(node, "lineno", 0))
        if not first or any(first <= number <= node.end_lineno for number in numbers):
            yield node
            yield from nodes_at(numbers, node)


def line_built_by(node: ast.AST) -> str | None:
    """The line for a call of a builder. The decorators named ``command`` take only one word."""
    if not isinstance(node, ast.Call) or ast.unparse(node.func).rpartition(".")[2] not in BUILDERS:
        return None

    parts = [*node.args, *(keyword.value for keyword in node.keywords if keyword.arg in ("arguments", "options"))]
    if len(parts) < 2 or text_of(parts[0]) == HOLE:
        return None

    verb, *rest = parts
    words = [word for part in rest for word in (part.elts if isinstance(part, ast.List) else [part])]
    known = [text_of(word) for word in words if not isinstance(word, ast.Starred) and ast.unparse(word) != "address"]
    return f"walrusmq {text_of(verb)} {shlex.join(known)}"


def test_every_command_in_a_message_is_complete_and_has_its_names_quoted() -> None:
    paths = {path.resolve() for folder in FOLDERS for path in (ROOT / folder).rglob("*.py")}
    mistakes = [
        f"{path}:{number}: {mistake}"
        for path in sorted(paths)
        for number, mistake in mistakes_in(path.read_text(encoding="utf-8"))
    ]

    assert not mistakes, "\n".join(mistakes)


def test_every_command_on_the_page_is_complete() -> None:
    lines = list(cluster_commands("kafka:9092").values())
    for kind in ("topic", "group", "queue", "transaction"):
        lines += [offer["line"] for offer in commands_about({kind: "-a b"}, "kafka:9092")]

    assert {line: mistake_in(line) for line in lines} == dict.fromkeys(lines)
    assert all(" -b kafka:9092" in line for line in lines)


@pytest.mark.parametrize(
    "source",
    [
        'tell("`walrusmq groups skip` skips it")',
        'tell("see `groups list`")',
        'tell("see `walrusmq users`")',
        'tell("see `walrusmq groups show NAME`")',
        'tell("run `walrusmq rollover TOPIC --to`")',
        'tell("run `walrusmq dump FILE --export | walrusmq produce --json`")',
        'tell(f"run `walrusmq groups delete {name}`")',
        "tell(f\"run {wording.command('groups skip', name, '--tropic', topic)}\")",
        'command_line("groups skip", options=["--json"])',
    ],
)
def test_the_search_finds_each_kind_of_mistake(source: str) -> None:
    assert len(list(mistakes_in(source))) == 1
