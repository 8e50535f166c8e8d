"""The commands that the command line suggests reach its cluster, and its data reaches a pipe exactly."""

import asyncio
import json
import logging
import shlex
import sys
from collections.abc import Iterator
from pathlib import Path

import click
import pytest
from support.nodes.embedded import running_node
from support.nodes.live_events import get
from support.nodes.logins import PASSWORD, node_with_logins

from walrusmq import TopicPartition
from walrusmq.blocking import Admin, Producer
from walrusmq.broker.cluster.registration import command_address, network_key
from walrusmq.broker.overview.page_commands import cluster_commands
from walrusmq.broker.settings.listeners import CLIENT_LISTENER
from walrusmq.certificates import make_certificates
from walrusmq.cli import commands, main
from walrusmq.cli.connecting.bootstrap import bootstrap_option
from walrusmq.cli.output.terminal import show_document
from walrusmq.cli.parsing.commands import command, tell
from walrusmq.cli.serve.log_lines import AimedCommands, KeyValueFormatter, aim_logged_commands
from walrusmq.client import BrokerError
from walrusmq.runtime.text import shell_commands
from walrusmq.runtime.text.shell_commands import CLUSTER_COMMANDS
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


def test_a_later_address_replaces_the_one_from_the_start(caplog: pytest.LogCaptureFixture, monkeypatch) -> None:
    monkeypatch.setattr(logging.getLogger(), "handlers", [caplog.handler])
    monkeypatch.setattr(caplog.handler, "filters", [])

    for address in ("localhost:0", "localhost:9092"):
        aim_logged_commands(address)
    logging.getLogger("walrusmq").warning("run `walrusmq doctor`")

    assert caplog.messages == ["run `walrusmq doctor -b localhost:9092`"]


@pytest.mark.parametrize("protocol", ["SSL", "SASL_SSL"])
async def test_the_pages_commands_reach_a_node_with_tls_or_logins(
    protocol: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    made = make_certificates(tmp_path / "tls", hosts=["127.0.0.1"], clients=[])
    listeners = f"{protocol}://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0"
    variables = {"WALRUS_BOOTSTRAP": NOWHERE, "SSL_CERT_FILE": str(made.ca)}
    if protocol == "SASL_SSL":
        variables |= {"WALRUS_USER": "ada", "WALRUS_PASSWORD": PASSWORD}
    for name, value in variables.items():
        monkeypatch.setenv(name, value)

    async with node_with_logins(tmp_path / "data", listeners=listeners, **made.settings()) as node:
        address = command_address(node.image, node.node_id)
        assert address == "{}://{}:{}".format(protocol, *node.listen_address)

        greet = shlex.split(cluster_commands(address)["greet"])
        assert await asyncio.to_thread(main, greet[1:]) == 0
        assert "greetings" in node.image.topics_by_name


async def test_a_viewer_on_another_machine_is_not_sent_to_their_own(tmp_path: Path) -> None:
    async def find_address(host: str) -> str:
        offers = json.loads((await get(node, "/commands?topic=t", host=host))[2])
        return offers[0]["line"].rpartition(" -b ")[2]

    async with running_node(tmp_path) as node:
        listeners = node.image.nodes[node.node_id].listeners
        listeners[CLIENT_LISTENER] = "localhost", 9092
        listeners[network_key(CLIENT_LISTENER)] = "192.0.2.1", 9092

        assert await find_address("localhost") == "localhost:9092,192.0.2.1:9092"
        assert await find_address("192.0.2.1") == "192.0.2.1:9092"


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


@pytest.mark.parametrize("name", ["my topic", "..", "x" * 250], ids=["space", "dots", "long"])
def test_the_refusal_of_a_topics_name_gives_the_rule(
    name: str, broker: Broker, capsys: pytest.CaptureFixture[str]
) -> None:
    for words in (["produce", name, "tea"], ["put", name, "tea"], ["consume", name], ["topics", "describe", name]):
        assert main([*words, "-b", broker.bootstrap_servers]) == 1
        assert "1 to 249 ASCII letters" in capsys.readouterr().err

    with Admin(broker.bootstrap_servers) as admin, pytest.raises(BrokerError, match="1 to 249 ASCII letters"):
        admin.find_offsets(name)

    with Admin(broker.bootstrap_servers) as admin:
        for reset in (admin.reset_group, admin.reset_share_group):
            with pytest.raises(BrokerError, match="1 to 249 ASCII letters"):
                reset("billing", {TopicPartition(name, 0): 0})
