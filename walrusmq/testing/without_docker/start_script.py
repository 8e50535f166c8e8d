"""Reads the shell script that testcontainers, or a subclass, uses to start Kafka or Redpanda.

The script never runs, because it would change this machine instead of a container. Each of its commands either sets a
variable, or is known to do no more than start the server, or is refused.
"""

from __future__ import annotations

import re
import shlex

from walrusmq.testing.without_docker import needs_docker

REDPANDA_PORT = 9092
#: The values of ``redpanda start --set`` that have a variable here. None is for a feature that is always on.
REDPANDA_SETTINGS = {
    "auto_create_topics_enabled": "KAFKA_AUTO_CREATE_TOPICS_ENABLE",
    "default_topic_partitions": "KAFKA_NUM_PARTITIONS",
    "log_retention_ms": "KAFKA_LOG_RETENTION_MS",
    "enable_idempotence": None,
    "enable_transactions": None,
}

#: Captures one shell command, which ends at a comment, a newline, ``;`` or ``&&`` outside of quotes.
_COMMAND = re.compile(r"""#.*|&&|((?:'[^']*'|"(?:\\.|[^"\\])*"|\\.|(?!&&|(?<!\S)#)[^;\n])+)""")
_REDPANDA_SETTING = re.compile(rf"--set[= ]+['\"]?redpanda\.({'|'.join(REDPANDA_SETTINGS)})=(\w+)['\"]?")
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

    if not _CHANGES_SERVER.search(_REDPANDA_SETTING.sub("", command)):
        if "redpanda start" in command:
            return _variables_of_redpanda(command)
        if not command or _STARTS_SERVER.search(command):
            return {}

    advice = "give its settings to with_env, and remove that command"
    raise needs_docker(f"run {' '.join(command.split())!r} from the start script", advice)


def _variables_of_redpanda(command: str) -> dict[str, str]:
    """Translate ``redpanda start``. Beside its ports, node id and settings, the flags only tune Redpanda itself."""
    variables = {}
    for setting, value in _REDPANDA_SETTING.findall(command):
        if name := REDPANDA_SETTINGS[setting]:
            variables[name] = value

    flags = dict(re.findall(r"(?<!\S)--([\w-]++)[= ]++([^\s-]\S*)", command))
    if registry_ports := re.findall(r":([0-9]+)", flags.get("schema-registry-addr", "")):
        # The address for clients outside the container is listed last.
        variables["WALRUS_SCHEMA_REGISTRY_LISTEN"] = registry_ports[-1]
    variables["KAFKA_NODE_ID"] = flags.get("node-id", "0")

    ports = re.findall(r":([0-9]+)", flags.get("kafka-addr", f":{REDPANDA_PORT}"))
    variables["KAFKA_LISTENERS"] = ",".join(f"PORT{port}://:{port}" for port in ports)
    variables["KAFKA_LISTENER_SECURITY_PROTOCOL_MAP"] = ",".join(f"PORT{port}:PLAINTEXT" for port in ports)
    return variables
