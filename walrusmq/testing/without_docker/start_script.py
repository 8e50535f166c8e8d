"""Reads the shell script that testcontainers, or a subclass, uses to start Kafka or Redpanda.

The script never runs, because it would change this machine instead of a container. Each of its commands either sets a
variable, or is known to do no more than start the server, or is refused.
"""

import re
import shlex

from walrusmq.testing.without_docker import needs_docker

#: Captures one shell command, which ends at a comment, a newline, ``;`` or ``&&`` outside of quotes.
_COMMAND = re.compile(r"""#.*|&&|((?:'[^']*'|"(?:\\.|[^"\\])*"|\\.|(?!&&|(?<!\S)#)[^;\n])+)""")
_INNER_SHELL = re.compile(r"(?:\S*sh\s+)?-c\s")
_ASSIGNMENT = re.compile(r"(export\s+)?(\w+)=(.*)", re.DOTALL)
_STARTS_SERVER = re.compile(
    r"\A(?:set|sleep)\s|\Aecho\s[^>|]*\Z|zookeeper\.properties|kafka-storage(?:\.sh)? format"
    r"|/(?:bash-config|configure|ensure|launch|run)\b"
)
_CHANGES_SERVER = re.compile(
    r"--add-scram|--set\b|--override|kafka-(?:acls|configs|topics)|\benv\s"
    r"|\A(?>.*?(?:echo|sed)\s).*export"  # it puts a variable into another script
    r"|\A(?>.*?(?:>|sed\s)).*(?:kafka|server)\.properties",  # it edits the server's file
    re.DOTALL,
)


def variables_of(script: str) -> dict[str, str]:
    """The settings that the script gives the server, as variables of Kafka's images. Raises NeedsDocker."""
    variables: dict[str, str] = {}
    for command in _COMMAND.findall(script.replace("\\\n", " ")):
        variables |= _variables_of_command(command.strip())
    return variables


def _variables_of_command(command: str) -> dict[str, str]:
    if _INNER_SHELL.match(command):
        return variables_of(shlex.split(command)[-1])

    if assignment := _ASSIGNMENT.fullmatch(command):
        is_exported, name, value = assignment.groups()
        # The broker advertises its local ports, and needs no ZooKeeper.
        if name in ("KAFKA_ADVERTISED_LISTENERS", "KAFKA_ZOOKEEPER_CONNECT") or not (is_exported or name.isupper()):
            return {}
        words = shlex.split(value)
        if len(words) > 1 or (re.search(r"[$`]", value) and not value.startswith("'")):
            raise needs_docker(f"work out {name} in a shell", "give the value to with_env")
        return {name: "".join(words)}

    before, starts_redpanda, arguments = command.partition("redpanda start")
    if not _CHANGES_SERVER.search(before):
        if starts_redpanda:
            return _variables_of_redpanda(arguments)
        if not command or _STARTS_SERVER.search(command):
            return {}

    advice = "give its settings to with_env, and remove that command"
    raise needs_docker(f"run {' '.join(command.split())!r} from the start script", advice)


def _variables_of_redpanda(arguments: str) -> dict[str, str]:
    """Translate the arguments of ``redpanda start`` as our image does. Raises NeedsDocker."""
    from walrusmq.broker.settings import SettingError
    from walrusmq.kafka_images.settings import redpanda_start
    from walrusmq.kafka_images.settings.given import KafkaSetup

    # The broker advertises its local ports, so it doesn't matter if these flags need a shell's variables.
    words = re.sub(r"--advertise-[\w-]{1,40}+[= ]++\S+", "", arguments).split()
    setup = KafkaSetup({}, is_known=lambda _: True)
    try:
        unknown = redpanda_start.read_command(setup, words, {}).unknown_properties
    except SettingError as error:
        raise needs_docker("run this command for Redpanda", str(error)) from None
    if unknown:
        raise needs_docker(f"use {unknown[0]} from the start script", "give its setting to with_env, and remove it")

    variables = {"KAFKA_NODE_ID": "0", "KAFKA_LISTENERS": f"PLAINTEXT://:{redpanda_start.CLIENT_PORT}"}
    if registry := setup.consume("schema.registry.listen"):
        variables["WALRUS_SCHEMA_REGISTRY_LISTEN"] = registry.text.rpartition(":")[2]
    return variables | {f"KAFKA_{name.upper().replace('.', '_')}": setup.text(name) for name in setup.entries}
