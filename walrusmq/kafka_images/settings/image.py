"""The default addresses and data folder of our container image.

Kafka's settings override these defaults, and so does a volume that is mounted where one of Kafka's images keeps its
data.
"""

from __future__ import annotations

import json
import os
import re
from pathlib import Path

from walrusmq.broker.data_folder import IDENTITY_NAME, KAFKAS_IDENTITY_NAME
from walrusmq.broker.settings.listeners import LISTEN, PLAINTEXT, Settings
from walrusmq.broker.settings.sources import IMAGE_ORIGIN, Source
from walrusmq.broker.settings.typed_values import ALL_INTERFACES
from walrusmq.broker.settings.value_types import LOOPBACK
from walrusmq.kafka_images.settings.given import Entry, KafkaSetup
from walrusmq.kafka_images.settings.ports import ports_in
from walrusmq.kafka_images.settings.start_line import is_untouched
from walrusmq.runtime.address import Address
from walrusmq.runtime.saved_text import UnreadableText, read_text
from walrusmq.runtime.sockets import is_wildcard

DATA_FOLDER = "/data"
CLIENT_PORT = 9092
HTTP_PORT = 9094
#: The HTTP port if one of Kafka's listeners already uses `HTTP_PORT`. The Dockerfile's health check tries both.
SPARE_HTTP_PORT = 9404
#: Where the images of Kafka and Redpanda keep their data. The Dockerfile creates these, so that a new volume there is
#: writable.
KAFKA_FOLDERS = (
    "/var/lib/kafka/data",
    "/bitnami/kafka/data",
    "/tmp/kraft-combined-logs",
    "/tmp/kafka-logs",
    "/var/lib/redpanda/data",
)
#: Where Kafka's images look for a mounted file.
KAFKA_FILES = (
    "/mnt/shared/config/server.properties",
    "/bitnami/kafka/config/server.properties",
    "/opt/bitnami/kafka/config/server.properties",
    "/opt/kafka/config/server.properties",
    "/etc/kafka/docker/server.properties",
    "/etc/kafka/server.properties",
    "/opt/kafka/config/kraft/server.properties",
    "/etc/kafka/kraft/server.properties",
    "/etc/kafka/kafka.properties",
)
#: Bitnami's image runs the scripts in this folder.
SCRIPTS_FOLDER = "/docker-entrypoint-initdb.d"
ADVERTISED = "advertised.listener"
MOUNTS = "/proc/self/mountinfo"

DEFAULT = Entry("", "", IMAGE_ORIGIN, Source.ENVIRONMENT)


def mounted_file(besides: str | None = None) -> str | None:
    """The ``server.properties`` that one of Kafka's images would read."""
    for path in KAFKA_FILES:
        if path != besides and os.path.exists(path) and not is_untouched(path):
            return path
    return None


def default_addresses(setup: KafkaSetup, *, is_cluster: bool, is_protected: bool) -> dict[str, str]:
    """The image's default addresses, except where they would conflict with Kafka's listeners."""
    ports = ports_in(setup)
    taken = {port.address.port for port in ports}

    # Our overview page shows records, which a user of Kafka doesn't expect. So a secured node serves the page only on
    # loopback.
    host = LOOPBACK if is_protected else ALL_INTERFACES
    http_port = SPARE_HTTP_PORT if HTTP_PORT in taken else HTTP_PORT
    defaults = {"http.listen": f"{host}:{http_port}"}

    if "listeners" not in setup.entries and not (is_protected and ports):
        defaults["listen"] = f":{CLIENT_PORT}"
        ports = []

    main_port = next((port.address.port for port in ports if not port.is_for_controllers), CLIENT_PORT)
    if main_port and "advertised.listeners" not in setup.entries and not (is_cluster and ports):
        defaults["advertised.listener"] = f"localhost:{main_port}"

    if os.path.isdir(SCRIPTS_FOLDER):
        setup.warnings.append(f"the scripts in {SCRIPTS_FOLDER} run only if `command:` is /entrypoint.sh /run.sh")
    return {name: text for name, text in defaults.items() if name not in setup.entries}


def fitting_addresses(
    defaults: dict[str, str], settings: Settings, blanks: set[str], *, is_protected: bool
) -> dict[str, str]:
    """Select the default addresses that don't expose the node more than the user's settings do.

    On an unprotected node, a default also overrides a wildcard address to listen on from a TOML file, so that the
    image's published ports keep working.
    """

    def is_narrow(address: Address) -> bool:
        return is_protected or not is_wildcard(address)

    def may_override(name: str) -> bool:
        if settings.source(name) is Source.FILE:
            return name != ADVERTISED and not is_narrow(settings.value(name))
        return settings.source(name) is Source.DEFAULT

    fitting = {name: text for name, text in defaults.items() if may_override(name)}

    # The default port would be a way around a restricted listener.
    named = [listener for listener in settings.client_listeners if listener.name != LISTEN]
    is_restricted = any(listener.protocol != PLAINTEXT or is_narrow(listener.address) for listener in named)
    if named and (LISTEN in blanks or is_restricted):
        fitting.pop(LISTEN, None)

    # Advertise the port that is really open, and only if the user has said nothing about that listener.
    main = settings.client_listeners[0]
    is_replaced = LISTEN in fitting and main.name != LISTEN and main.address.port != CLIENT_PORT
    if ADVERTISED in fitting and not is_replaced:
        del fitting[ADVERTISED]
        port = CLIENT_PORT if LISTEN in fitting else main.address.port
        if port and main.advertised is None:
            fitting[ADVERTISED] = f"localhost:{port}"
    return fitting


def data_folder(asked: str | None, warnings: list[str]) -> str:
    """The folder for the data. ``asked`` is what ``log.dirs`` names."""
    mounts = _mounts()
    # A mount at /tmp is scratch space for a read-only container, not a volume for data.
    volumes = [folder for folder in KAFKA_FOLDERS if _is_below(folder, mounts - {"/tmp"})]
    chosen = asked or next(iter(volumes), DATA_FOLDER)

    if asked is not None and not _has(asked, IDENTITY_NAME) and not _has(asked, KAFKAS_IDENTITY_NAME):
        if inner := [folder for folder in KAFKA_FOLDERS[:2] if Path(folder).is_relative_to(asked)]:
            chosen = inner[0]  # the image has created this subfolder, so the requested folder isn't empty
        elif volumes and not _is_below(asked, mounts):
            chosen = volumes[0]
            warnings.append(f"log.dirs names {asked}, which is on no volume: the data is in the volume {chosen}")

    if chosen != DATA_FOLDER and _has(DATA_FOLDER, IDENTITY_NAME) and not _has(chosen, IDENTITY_NAME):
        warnings.append(f"the data stays in {DATA_FOLDER}, where it is already: to use {chosen}, move it there")
        return DATA_FOLDER
    return chosen


def keep_stored_ids(setup: KafkaSetup, folder: str) -> None:
    """Prefer the node id and cluster id that the default data folder already has.

    Our earlier images ignored Kafka's variables, so the stored ids may differ from the configured ones.
    """
    try:
        stored = json.loads(read_text(os.path.join(folder, IDENTITY_NAME))) if folder == DATA_FOLDER else None
    except (OSError, ValueError):  # the folder is new, or the node will say what is wrong with it
        return

    for name, key in (("node.id", "node_id"), ("broker.id", "node_id"), ("cluster.id", "cluster_id")):
        if isinstance(stored, dict) and setup.text(name) != str(stored.get(key)):
            setup.drop(name)


def _mounts() -> set[str]:
    """List the mount points. `os.path.ismount` alone misses a volume on the same device as the container."""
    try:
        lines = read_text(MOUNTS).splitlines()
    except (OSError, UnreadableText):
        candidates = {str(path) for folder in KAFKA_FOLDERS for path in _upwards(folder)}
        return {path for path in candidates if os.path.ismount(path)} - {"/"}

    # The fifth field is the mount point, with octal escapes.
    points = (line.split(" ")[4] for line in lines)
    return {re.sub(r"\\([0-7]{3})", lambda escape: chr(int(escape[1], 8)), point) for point in points} - {"/"}


def _upwards(folder: str) -> list[Path]:
    path = Path(os.path.abspath(folder))
    return [path, *path.parents]


def _is_below(folder: str, mounts: set[str]) -> bool:
    return any(str(path) in mounts for path in _upwards(folder))


def _has(folder: str, name: str) -> bool:
    return os.path.exists(os.path.join(folder, name))
