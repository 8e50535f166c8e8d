"""Lets a Compose service keep a ``command:`` or ``entrypoint:`` that starts Kafka.

Only our container image uses this.

A real shell runs the command. Our image has replacements ("stand-ins") for the start scripts of Apache's, Confluent's
and Bitnami's images, and they all finally call `kafka_server_start`. Any configuration that the command has prepared
for Kafka is either applied, or makes startup fail with an explanation.
"""

import base64
import binascii
import glob
import os
import re
import secrets
import shlex
import shutil
import uuid
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from walrusmq.cli.parsing.commands import Failed, command, tell
from walrusmq.kafka_images.bitnami import BITNAMI_FILE, BITNAMI_VARIABLES
from walrusmq.kafka_images.commands.stand_in import IdleOption, StandInGroup
from walrusmq.kafka_images.service_command import COMMAND_VARIABLE, STAND_IN

if TYPE_CHECKING:
    from walrusmq.protocol.scram import Credential

#: The user's scripts are searched for the patterns in `_IGNORED_SECURITY`. These limit the number of scripts, and
#: the bytes read from each.
MAX_SCRIPTS = 100
MAX_SCRIPT_BYTES = 1 << 20
TEMPLATE = "/etc/confluent/docker/kafka.properties.template"
#: Script lines that would secure Kafka but have no effect here, each with advice. A line must match all its patterns.
_IGNORED_SECURITY = {
    (re.compile(r"\bkafka-acls\b(?!.*--bootstrap-server)"),): (
        "calls kafka-acls without --bootstrap-server, which this image needs. See docs/reference/kafka-images.md"
    ),
    (re.compile(r"\brpk\s+(?:acl|security)\b|\bconfig\s+set\s.{0,200}(?:sasl|_tls|authorization|authentication)"),): (
        "sets up Redpanda's security with rpk, which this image can't: use WALRUS_* variables, "
        "`walrusmq users add NAME` and the rules of `walrusmq acls add --help`. See docs/guides/security.md"
    ),
    (
        re.compile(r"\bsed\b"),
        re.compile(r"/etc/(?:confluent|kafka)/docker/|/opt/bitnami/scripts/"),
        re.compile(r"(?i)sasl|ssl|scram|jaas|authorizer"),
    ): (
        "edits a script of Kafka's image, whose lines this image doesn't have: remove it, and give what it sets up as "
        "KAFKA_* variables. See docs/reference/kafka-images.md"
    ),
}
_SCRAM = re.compile(r"(SCRAM-SHA-[0-9]{3})=\[(.*)\]", re.DOTALL)

TOOLS = (
    "acls",
    "broker-api-versions",
    "cluster",
    "configs",
    "console-consumer",
    "console-producer",
    "consumer-groups",
    "get-offsets",
    "metadata-quorum",
    "run-class",
    "server-start",
    "storage",
    "topics",
)
CONFLUENT = "/etc/confluent/docker"
APACHE = "/etc/kafka/docker"
BITNAMI = "/opt/bitnami/scripts/kafka"
#: The properties file that each image passes to the server.
CONFLUENT_FILE = "/etc/kafka/kafka.properties"
APACHE_FILE = "/opt/kafka/config/server.properties"
SAMPLES = (
    CONFLUENT_FILE,
    "/etc/kafka/server.properties",
    "/etc/kafka/kraft/server.properties",
    APACHE_FILE,
    "/opt/kafka/config/kraft/server.properties",
    f"{APACHE}/server.properties",
    BITNAMI_FILE,
)
#: Where scripts write JAAS files and certificates.
OTHER_FOLDERS = ("/etc/kafka/secrets", "/opt/bitnami/kafka/config/certs")
_START = "exec /opt/kafka/bin/kafka-server-start.sh --with-variables"
_NOTHING = ": WalrusMQ needs nothing here"
#: The text of each stand-in, by path. ``configure`` is sourced, so if a user's command appends variables to that
#: script, they take effect.
SCRIPTS = {
    f"{CONFLUENT}/run": f"set -e\n. {CONFLUENT}/configure\n{CONFLUENT}/ensure\nexec {CONFLUENT}/launch",
    f"{CONFLUENT}/launch": f". {CONFLUENT}/bash-config\n{_START} {CONFLUENT_FILE}",
    f"{CONFLUENT}/configure": f". {CONFLUENT}/bash-config",
    f"{CONFLUENT}/ensure": f"set -e\n. {CONFLUENT}/bash-config",
    f"{CONFLUENT}/bash-config": _NOTHING,
    f"{APACHE}/run": f"set -e\n. {APACHE}/configureDefaults\n. {APACHE}/configure\n. {APACHE}/launch",
    f"{APACHE}/launch": f". {APACHE}/bash-config\n{_START} {APACHE_FILE}",
    f"{APACHE}/configure": _NOTHING,
    f"{APACHE}/configureDefaults": _NOTHING,
    f"{APACHE}/bash-config": _NOTHING,
    "/__cacert_entrypoint.sh": 'exec "$@"',
    f"{BITNAMI}-env.sh": "\n".join(f"export {name}={text}" for name, text in BITNAMI_VARIABLES.items()),
    f"{BITNAMI}/entrypoint.sh": f'set -e\n. {BITNAMI}-env.sh\n[[ $* != *run.sh* ]] || {BITNAMI}/setup.sh\nexec "$@"',
    f"{BITNAMI}/setup.sh": f"set -e\n. {BITNAMI}-env.sh\nfor script in /docker-entrypoint-initdb.d/*.sh; do\n"
    '  if [[ -x $script ]]; then "$script"; elif [[ -e $script ]]; then . "$script"; fi\ndone',
    f"{BITNAMI}/run.sh": f'{_START} {BITNAMI_FILE} ${{KAFKA_EXTRA_FLAGS:-}} "$@"',
    # Bitnami's and Redpanda's images both have this script. Redpanda's splits its arguments at spaces.
    "/entrypoint.sh": f'[[ $1 != redpanda* ]] || exec rpk $@\nexec {BITNAMI}/entrypoint.sh "$@"',
    "/run.sh": f'exec {BITNAMI}/run.sh "$@"',
}


def install() -> None:
    """Install the stand-ins while the image is built.

    Kafka's scripts and sample files are made writable for everybody, because services edit them and may run as any
    user.
    """
    _install_tools()

    for folder in (*OTHER_FOLDERS, *map(os.path.dirname, SAMPLES)):
        os.makedirs(folder, exist_ok=True)
    os.symlink("/opt/kafka/bin", "/opt/bitnami/kafka/bin")

    for path, text in SCRIPTS.items():
        _write_file(path, f"#!/bin/bash\n{text}\n", mode=0o777)
    _install_samples()

    edited_folders = {os.path.dirname(path) for path in (*SAMPLES, *SCRIPTS)} - {"/"}
    for folder in edited_folders.union(OTHER_FOLDERS):
        os.chmod(folder, 0o777)
    os.chmod("/opt/kafka", 0o1777)  # Testcontainers for Rust writes its start script there


def _install_tools() -> None:
    """All tools are links to one script, which tells them apart by its name."""
    script = '#!/bin/sh\nexec /opt/walrusmq/bin/python -I -m walrusmq.kafka_images.commands.kafka_tools "$0" "$@"\n'
    _write_file(STAND_IN, script, mode=0o755)

    folders = ("/opt/kafka/bin", "/usr/local/bin", "/bin")  # Kafka's manual says bin/kafka-topics.sh
    links = [f"{folder}/kafka-{name}.sh" for name in TOOLS for folder in folders]
    links += [f"/usr/bin/kafka-{name}" for name in TOOLS]
    links += [f"/usr/bin/{name}" for name in ("cub", "dub", "nc") if shutil.which(name) is None]
    links += [f"/usr/bin/{name}" for name in ("redpanda", "rpk", "zookeeper-server-start")]
    links += ["/opt/kafka/bin/zookeeper-server-start.sh"]

    os.makedirs("/usr/local/bin", exist_ok=True)
    for link in links:
        os.symlink(STAND_IN, link)


def _install_samples() -> None:
    from walrusmq.kafka_images.settings.start_line import SAMPLE, SAMPLES_FOLDER

    for number, path in enumerate(SAMPLES):
        _write_file(f"{SAMPLES_FOLDER}/{number}", SAMPLE, mode=0o666)
        os.symlink(f"{SAMPLES_FOLDER}/{number}", path)


def _write_file(path: str, text: str, *, mode: int) -> None:
    os.makedirs(os.path.dirname(path), exist_ok=True)
    Path(path).write_text(text)
    os.chmod(path, mode)


@command("kafka-server-start", context_settings={"ignore_unknown_options": True})
@click.argument("words", nargs=-1, type=click.UNPROCESSED, metavar="[-daemon] FILE [--override NAME=VALUE]...")
def kafka_server_start(words: tuple[str, ...]) -> int:
    """Run a broker. This is WalrusMQ."""
    from walrusmq.kafka_images.settings import start_line

    is_daemon = words[:1] == ("-daemon",)
    return serve_with(start_line.VARIABLE, shlex.join(words[1:] if is_daemon else words), is_daemon=is_daemon)


def serve_with(variable: str, arguments: str, *, is_daemon: bool = False) -> int:
    """Run a node, whose settings find a start script's arguments in the variable. Returns the exit code."""
    from walrusmq.broker.settings.sources import IMAGE_VARIABLE, SWITCH_VARIABLE, SettingError, is_switched_on
    from walrusmq.cli import main

    _refuse_lost_protection()
    try:
        if not is_switched_on(os.environ, SWITCH_VARIABLE, default=True):
            raise Failed(f"{SWITCH_VARIABLE} turns Kafka's settings off: remove it, or the service's `command:`")
    except SettingError as error:
        raise Failed(str(error)) from None

    os.environ[IMAGE_VARIABLE] = "true"
    os.environ[variable] = arguments

    if is_daemon and os.fork() != 0:
        return 0  # the child serves
    return main(["serve"])


def _refuse_lost_protection() -> None:
    if os.path.exists(TEMPLATE):
        raise Failed(f"{TEMPLATE} isn't read: remove the line that writes or mounts it, and set KAFKA_* variables")

    for where, text in _callers():
        for number, line in enumerate(_join_continued_lines(text).split("\n"), 1):
            if line.lstrip().startswith("#"):
                continue
            for patterns, why in _IGNORED_SECURITY.items():
                if all(pattern.search(line) for pattern in patterns):
                    raise Failed(f"line {number} of {where} {why}")


def _join_continued_lines(script: str) -> str:
    """Put each command on its first line. Empty lines after it keep the numbers of the others."""
    continued = re.compile(r"^(?![ \t]*#)(?:.*\\\n)+.*", re.MULTILINE)
    return continued.sub(lambda lines: lines[0].replace("\\\n", " ") + "\n" * lines[0].count("\n"), script)


def _command_lines() -> Iterator[str]:
    """Yield the command lines that may have set up this broker.

    These are the service's command, and the command lines of this process's ancestors and of the shell's background
    jobs.
    """
    from walrusmq.runtime.system.linux import Linux  # the image always runs Linux

    yield os.environ.get(COMMAND_VARIABLE, "")

    parents = Linux().parent_ids()
    pids = [pid for pid, parent in parents.items() if parent == os.getpid()]
    ancestor = os.getppid()
    while ancestor in parents:
        pids.append(ancestor)
        ancestor = parents.pop(ancestor)

    for pid in pids:
        with suppress(OSError):
            yield Path(f"/proc/{pid}/cmdline").read_text(errors="replace").replace("\0", " ")


def _callers() -> Iterator[tuple[str, str]]:
    """Yield the location and text of each command line that started this process, and of each script it names."""
    texts = [("the service's `command:`", line) for line in _command_lines()]
    seen = set[str]()
    for where, text in texts:  # the loop appends the scripts that it finds
        yield where, text

        named = set(re.findall(r"[\w./-]++(?:\*\.sh)?", text))
        for path in {path for pattern in named for path in glob.glob(pattern)} - seen:
            if len(seen) < MAX_SCRIPTS and os.path.isfile(path) and os.access(path, os.R_OK):
                seen.add(path)
                with open(path, errors="replace") as file:
                    script = file.read(MAX_SCRIPT_BYTES)
                if script.startswith("#!") or path.endswith(".sh"):
                    texts.append((path, script))


_idle_option = partial(click.option, cls=IdleOption, expose_value=False, help="Has no effect.")


@click.group("kafka-storage", cls=StandInGroup)
def kafka_storage() -> None:
    """WalrusMQ's stand-in for start scripts. A node formats its folder by itself."""


@kafka_storage.command("random-uuid")
def random_uuid() -> None:
    """Print an id for a cluster. It begins with a letter, so that it doesn't look like an option."""
    tell(base64.urlsafe_b64encode(b"\x10" + uuid.uuid4().bytes[1:]).decode().rstrip("="))


@kafka_storage.command("format")
@click.option("-c", "--config", required=True, metavar="FILE")
@click.option("-S", "--add-scram", multiple=True, metavar="MECHANISM=[name=NAME,password=PASSWORD]")
@_idle_option("-t", "--cluster-id", help="Has no effect: set CLUSTER_ID.")
@_idle_option("-r", "--release-version")
@_idle_option("-I", "--initial-controllers")
@_idle_option("-f", "--feature")
@_idle_option("-g", "--ignore-formatted", is_flag=True)
@_idle_option("-s", "--standalone", is_flag=True)
@_idle_option("-N", "--no-initial-controllers", is_flag=True)
def format_storage(config: str, add_scram: tuple[str, ...]) -> None:
    """Save the users of --add-scram for the first start. A folder that a node has used stays as it is."""
    if not add_scram:
        return
    from walrusmq.broker.assembly import formatted_users
    from walrusmq.broker.data_folder import IDENTITY_NAME
    from walrusmq.broker.settings import SettingError
    from walrusmq.broker.settings.node_settings import load_for_tool
    from walrusmq.kafka_images.settings import start_line

    users: formatted_users.Users = {}
    for name, credential in map(_scram_user, add_scram):
        users.setdefault(name, []).append(credential)

    try:
        folder = load_for_tool({}, {**os.environ, start_line.VARIABLE: shlex.quote(config)}).data_dir
        if os.path.exists(os.path.join(folder, IDENTITY_NAME)):
            tell(f"{folder} is in use already, so --add-scram has no effect: use `walrusmq users add NAME`", err=True)
        else:
            formatted_users.write(folder, users)
    except (SettingError, OSError) as error:
        raise Failed(f"can't store the users of --add-scram: {error}") from None


def _scram_user(text: str) -> tuple[str, Credential]:
    """Parse one ``--add-scram`` argument. Errors never quote it, since it contains a password."""
    from walrusmq.broker.metadata.users import check_hashing, checked_mechanism
    from walrusmq.protocol.errors import KafkaError
    from walrusmq.protocol.scram import MIN_ITERATIONS, SCRAM_MECHANISMS, SINGLE_SALT_BYTES, Credential

    try:
        parsed = _SCRAM.fullmatch(text.strip())
        if parsed is None or parsed[1] not in SCRAM_MECHANISMS:
            raise ValueError("unknown mechanism")
        given = _scram_options(parsed[2])

        name = given.get("name", "")
        iterations = int(given.get("iterations", MIN_ITERATIONS))
        mechanism = checked_mechanism(name.encode().decode(), SCRAM_MECHANISMS[parsed[1]])
        salt = (
            base64.b64decode(given["salt"], validate=True)
            if "salt" in given
            else secrets.token_bytes(SINGLE_SALT_BYTES)
        )
        check_hashing(mechanism, iterations, salt)

        if "password" in given:
            salted = mechanism.hash_password(given["password"], salt, iterations)
        else:
            salted = base64.b64decode(given["saltedpassword"], validate=True)
    except ValueError, binascii.Error:
        raise click.UsageError("--add-scram must look like SCRAM-SHA-256=[name=NAME,password=PASSWORD]") from None
    except KafkaError as error:
        raise click.UsageError(f"--add-scram: {error}") from None

    return name, Credential.of_salted(mechanism, iterations, salt, salted)


def _scram_options(text: str) -> dict[str, str]:
    """Parse ``name=NAME,password=PASSWORD``. Raises ValueError."""
    options = {}
    for part in text.split(","):
        key, _, quoted = part.partition("=")
        value = re.sub(r'(?s)\A"(.*)"\Z', r"\1", quoted)
        if key in options or not value:
            raise ValueError("an option is repeated or empty")
        options[key] = value

    secret_keys = options.keys() - {"name", "iterations", "salt"}
    has_salted_password = secret_keys == {"saltedpassword"} and "salt" in options
    if secret_keys != {"password"} and not has_salted_password:
        raise ValueError("there must be exactly one password")
    return options
