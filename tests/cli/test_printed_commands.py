"""The commands that the command line suggests reach its cluster, and its data reaches a pipe exactly."""

from __future__ import annotations

import logging
import shlex
import sys
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from walrusmq.blocking import Admin, Producer
from walrusmq.cli import commands, main
from walrusmq.cli.connecting.bootstrap import bootstrap_option
from walrusmq.cli.output.terminal import show_document
from walrusmq.cli.parsing.commands import command, tell
from walrusmq.cli.serve.log_lines import AimedCommands, KeyValueFormatter
from walrusmq.runtime import shell_commands
from walrusmq.runtime.shell_commands import CLUSTER_COMMANDS
from walrusmq.testing import Broker

NOWHERE = "127.0.0.1:1"


def suggested(text: str) -> list[str]:
    """The arguments of the first command in a text."""
    return shlex.split(text.split("`")[1])[1:]


@pytest.mark.parametrize("named_by", ["option", "variable"])
def test_the_undo_of_a_change_reaches_the_same_cluster(
    named_by: str, broker: Broker, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    address = ["-b", broker.bootstrap_servers] if named_by == "option" else []
    monkeypatch.setenv("WALRUS_BOOTSTRAP", NOWHERE if address else broker.bootstrap_servers)
    assert main(["topics", "create", *address, "-c", "retention.ms=-1", "--", f"-{named_by}"]) == 0
    assert main(["topics", "alter", *address, "-c", "retention.ms=1h", "--", f"-{named_by}"]) == 0

    monkeypatch.setenv("WALRUS_BOOTSTRAP", NOWHERE)
    assert main(suggested(capsys.readouterr().err)) == 0

    with Admin(broker.bootstrap_servers) as admin:
        assert admin.describe_configs(f"-{named_by}")["retention.ms"].value == "-1"


def test_the_command_in_an_error_has_the_address(broker: Broker, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["topics", "describe", "missing", "-b", broker.bootstrap_servers]) == 1
    assert suggested(capsys.readouterr().err) == ["topics", "list", "-b", broker.bootstrap_servers]


@pytest.mark.posix("it splits the command as sh does")
def test_a_suggestion_has_the_login_but_never_the_password(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    @command("suggest")
    @bootstrap_option
    def suggest(bootstrap: str) -> None:
        tell("`walrusmq nodes`")

    def suggestion(*words: str) -> list[str]:
        suggest.main(words, standalone_mode=False)
        return suggested(capsys.readouterr().out)[1:]

    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("WALRUS_PASSWORD", "secret")
    password = tmp_path / "my password"
    password.write_text("secret")
    properties = tmp_path / "client.properties"
    properties.write_text(f"bootstrap.servers={NOWHERE}\nsasl.username=ann\nsasl.password=secret\n")

    login = ["-b", f"SASL_SSL://{NOWHERE}", "--user", "ann's"]
    assert suggestion(*login) == login
    assert suggestion(*login, "--password-file", password.name) == [*login, "--password-file", str(password)]
    assert suggestion("--command-config", properties.name) == ["-b", NOWHERE, "--command-config", str(properties)]


def test_exactly_the_commands_with_bootstrap_get_an_address() -> None:
    def walk(line: str, found: click.Command) -> Iterator[tuple[str, bool]]:
        if not isinstance(found, click.Group):
            yield line, any("-b" in parameter.opts for parameter in found.params)
            return
        context = click.Context(found)
        for name in found.list_commands(context):
            yield from walk(f"{line} {name}", found.get_command(context, name))

    connects = dict(walk("walrusmq", commands))
    assert {line: bool(CLUSTER_COMMANDS.match(line)) for line in connects} == connects


def test_the_commands_in_a_log_get_the_nodes_address() -> None:
    record = logging.LogRecord("walrusmq", logging.WARNING, "", 0, "%d%% full: run %s", (9, "`walrusmq doctor`"), None)
    assert AimedCommands("kafka:9092").filter(record)
    assert record.getMessage() == "9% full: run `walrusmq doctor -b kafka:9092`"


def test_a_log_line_has_no_command_that_its_escapes_would_change() -> None:
    def logged(path: str) -> str:
        message = shell_commands.command("dump", path)
        return KeyValueFormatter().format(logging.LogRecord("walrusmq", logging.WARNING, "", 0, message, (), None))

    assert "`walrusmq dump '/my data'`" in logged("/my data")
    assert "touch" not in logged("/bob's;touch x")


def test_a_document_is_escaped_only_on_a_terminal(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    text = "10\xa0kg\r\n\t\x1b[31m\u2028end\n"
    show_document(text)
    assert capsys.readouterr().out == text

    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    show_document(text)
    assert capsys.readouterr().out == "10\\xa0kg\n    \\x1b[31m\nend\n"


def test_names_and_headers_reach_a_pipe_exactly(broker: Broker, capsys: pytest.CaptureFixture[str]) -> None:
    name = "équipe\xa0a\u200db"
    address = ["-b", broker.bootstrap_servers]
    with Producer(broker.bootstrap_servers) as producer:
        producer.send("exact", "tea", headers={name: "a\tb"})

    assert main(["consume", "exact", "--group", name, "--format", "{headers}", *address]) == 0
    assert capsys.readouterr().out == f"{name}=a\tb\n"

    assert main(["groups", "list", *address]) == 0
    assert f"\n{name} " in capsys.readouterr().out
