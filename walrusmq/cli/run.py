"""``walrusmq run``: start a temporary broker or cluster, run a command, and stop the broker when the command ends."""

import gc
import os
import re
import shutil
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, Any

import click

from walrusmq.broker.settings import SETTINGS, SettingError
from walrusmq.broker.settings.sources import read_variables
from walrusmq.cli.connecting.registries import URL_VARIABLE
from walrusmq.cli.dev.command import MAX_NODES
from walrusmq.cli.dev.stored_addresses import LOOPBACK, MAX_PORT, STEP
from walrusmq.cli.output.terminal import SIGNALLED
from walrusmq.cli.parsing.commands import Failed, command, report
from walrusmq.runtime.network.address import BOOTSTRAP_VARIABLES, REGISTRY_PORT
from walrusmq.runtime.work.guarded_command import run_guarded

if TYPE_CHECKING:
    from walrusmq.testing import Broker, Cluster

EXAMPLES = """
    walrusmq run -- python manage.py test           # on a free port, named in KAFKA_BOOTSTRAP_SERVERS
    walrusmq run --port 9092 -- tox                 # for tests that expect localhost:9092
    walrusmq run --topic orders:3 -- go test ./...  # with a topic of three partitions
    walrusmq run --strict -- make test              # with the delays and limits of Kafka
    walrusmq run --nodes 3 --schema-registry -- make test
"""
TOPIC = re.compile(r"\A([\w.-]+)(?::([1-9][0-9]{0,8}))?\Z", re.ASCII)
SETTING = re.compile(r"\A([\w.-]+)=(.*)\Z", re.ASCII | re.DOTALL)
VARIABLE = re.compile(r"\A([\w.]+)\Z", re.ASCII)
#: Variables for these settings are ignored. They are meant for a real node, whose ports, data and cluster the temporary
#: broker must not touch.
OF_A_DEPLOYMENT = re.compile(r".*listen(?:ers?)?|data\.dir|(?:join|restore|remote\.storage)\b.*")

PORT_HELP = f"The port for clients. Further nodes are {STEP} apart. Default: a free one."
EXCEPT_HELP = "Like --strict, but without this delay, such as new-topics. Repeatable."
REGISTRY_HELP = f"Serve a schema registry, and set {URL_VARIABLE}. With --port, it is on port {REGISTRY_PORT}."


class NotExecutable(Failed):
    """The command can't be started. A shell uses the same exit code."""

    exit_code = 126


class NotFound(Failed):
    """There is no such command. A shell uses the same exit code."""

    exit_code = 127


def _repeatable(
    *names: str, form: str, pattern: re.Pattern[str], meaning: str
) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """An option whose values must match a pattern. The command receives the pattern's groups for each value."""

    def groups(value: str) -> tuple[str, ...]:
        if (found := pattern.match(value)) is None:
            raise click.BadParameter(f"{value!r} must have the form {form}")
        return found.groups()

    return click.option(*names, type=groups, multiple=True, metavar=form, help=f"{meaning} Repeatable.")


@command("run", examples=EXAMPLES, context_settings={"allow_interspersed_args": False})
@click.option("--nodes", type=click.IntRange(1, MAX_NODES), default=1, metavar="N", help="Run a cluster. Default: 1.")
@click.option("--port", type=click.IntRange(1, MAX_PORT), metavar="N", help=PORT_HELP)
@click.option("--schema-registry", "has_registry", is_flag=True, help=REGISTRY_HELP)
@click.option("--strict", "is_strict", is_flag=True, help="Be as slow and as strict as Kafka can be.")
@click.option("--strict-except", "exceptions", multiple=True, metavar="DELAY", help=EXCEPT_HELP)
@_repeatable("-t", "--topic", "topics", form="NAME[:PARTITIONS]", pattern=TOPIC, meaning="Create this topic first.")
@_repeatable("--set", "given", form="NAME=VALUE", pattern=SETTING, meaning="Change a setting.")
@_repeatable("--env", "variables", form="NAME", pattern=VARIABLE, meaning="Put the address into this variable too.")
@click.argument("words", nargs=-1, type=click.UNPROCESSED, metavar="-- COMMAND [ARGUMENT]...")
def run(
    nodes: int,
    port: int | None,
    topics: Sequence[tuple[str, str | None]],
    has_registry: bool,
    is_strict: bool,
    exceptions: Sequence[str],
    given: Sequence[tuple[str, str]],
    variables: Sequence[tuple[str]],
    words: Sequence[str],
) -> int:
    """Run a command, such as your tests, with a throwaway broker.

    The command finds the address in KAFKA_BOOTSTRAP_SERVERS, KAFKA_BROKERS, BOOTSTRAP_SERVERS,
    SPRING_KAFKA_BOOTSTRAP_SERVERS and WALRUS_BOOTSTRAP. Signals and its exit code pass through. When it ends, the
    broker stops, and its data is removed.
    """
    if not words:
        raise click.UsageError("name a command after --. To run only a broker, use `walrusmq serve`")

    ports = [port + STEP * index if port else 0 for index in range(nodes)]
    if ports[-1] > MAX_PORT:
        raise click.UsageError(f"the last node would get port {ports[-1]}: choose a lower --port")

    gc.enable()
    settings = _settings(given)
    if is_strict or exceptions:
        settings["strict"] = "true"
    if exceptions:
        settings["strict_except"] = ",".join(exceptions)
    if has_registry and port:
        settings.setdefault("schema_registry_listen", f"{LOOPBACK}:{REGISTRY_PORT}")
    has_registry |= "schema_registry_listen" in settings or settings.get("schema_registry", "").lower() == "true"

    with ExitStack() as cleanup:
        with _failing_to("start the broker"):
            broker = _new_broker(ports, settings)
            cleanup.enter_context(broker)
            addresses = {URL_VARIABLE: broker.schema_registry_url} if has_registry else {}

        for name, partitions in dict(topics).items():
            with _failing_to(f"create the topic {name}"):
                broker.create_topic(name, partitions=int(partitions) if partitions else None)

        addresses |= dict.fromkeys([*BOOTSTRAP_VARIABLES, *(name for (name,) in variables)], broker.bootstrap_servers)
        code = _run_command(words, {**os.environ, **addresses})

        try:
            cleanup.close()
        except RuntimeError as error:  # a service manager, for example, sends SIGTERM to the broker's process too
            report(Failed(str(error)))

    if code:
        _say_what_was_strict(settings.get("strict_except", ""))
    return code


def _say_what_was_strict(exceptions: str) -> None:
    from walrusmq.testing.strict.delays import delays_named, in_order
    from walrusmq.testing.strict.notes import NOTES, explain

    if effects := [note for note in NOTES.take() if not note.is_remark]:
        names = ",".join(in_order([*delays_named(exceptions), *(note.kind for note in effects)]))
        click.echo(f"{explain(effects)}\nTo turn these delays off, pass --strict-except {names}", err=True)


def _settings(given: Sequence[tuple[str, str]]) -> dict[str, str]:
    """Merge ``WALRUS_*`` variables and ``--set`` into arguments for a test broker. ``--set`` takes precedence."""
    try:
        from_variables = [
            (name, text)
            for name, text in read_variables(os.environ, SETTINGS)
            if text and not OF_A_DEPLOYMENT.fullmatch(name)
        ]
    except SettingError as error:
        raise Failed(str(error)) from None
    return {re.sub("[.-]", "_", name): text for name, text in (*from_variables, *given)}


def _new_broker(ports: Sequence[int], settings: Mapping[str, Any]) -> Broker | Cluster:
    from walrusmq.testing import Broker, Cluster
    from walrusmq.testing.arguments import arguments_from_text

    settings = arguments_from_text(settings)
    return Broker(port=ports[0], **settings) if len(ports) == 1 else Cluster(len(ports), ports=ports, **settings)


@contextmanager
def _failing_to(action: str) -> Iterator[None]:
    """Report any error in one line, as ``serve`` does for a failed start."""
    try:
        yield
    except Exception as error:
        raise Failed(f"can't {action}: {error}") from error


def _run_command(words: Sequence[str], environment: Mapping[str, str]) -> int:
    program = shutil.which(words[0]) or words[0]  # by itself, Windows doesn't find scripts such as npm.cmd
    try:
        status = run_guarded([program, *words[1:]], environment)
    except OSError as error:
        failure = NotFound if isinstance(error, FileNotFoundError) else NotExecutable
        raise failure(f"can't run {words[0]!r}: {error.strerror}") from None
    return status if status >= 0 else SIGNALLED - status
