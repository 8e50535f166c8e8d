"""The default addresses and data folder of our container image.

Kafka's settings override these defaults, and so does a volume that is mounted where one of Kafka's images keeps its
data.
"""

import os
from collections.abc import Mapping
from pathlib import Path

from walrusmq.broker.settings.listeners import LISTEN, PLAINTEXT, Settings
from walrusmq.broker.settings.sources import IMAGE_ORIGIN, Source
from walrusmq.broker.settings.typed_values import ALL_INTERFACES
from walrusmq.broker.settings.value_types import LOOPBACK
from walrusmq.kafka_images.settings.given import Entry, KafkaSetup, is_present
from walrusmq.kafka_images.settings.ports import ports_in
from walrusmq.kafka_images.settings.start_line import is_untouched
from walrusmq.runtime.network.address import Address, is_loopback
from walrusmq.runtime.network.sockets import is_wildcard
from walrusmq.runtime.text.saved_text import unquoted

DATA_FOLDER = "/data"
WURSTMEISTERS_FOLDER = "/kafka/data"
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
    WURSTMEISTERS_FOLDER,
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
#: This variable names another folder in which Bitnami's image looks.
FOLDER_VARIABLE = "KAFKA_MOUNTED_CONF_DIR"
#: Bitnami's image runs the scripts in this folder.
SCRIPTS_FOLDER = "/docker-entrypoint-initdb.d"
ADVERTISED = "advertised.listener"
MOUNTS = "/proc/self/mountinfo"

DEFAULT = Entry("", "", IMAGE_ORIGIN, Source.ENVIRONMENT)


def mounted_files(environ: Mapping[str, str]) -> list[str]:
    """Each ``server.properties`` that one of Kafka's images would read, the likeliest first. Raises SettingError."""
    paths = dict.fromkeys((file_in_named_folder(environ), *KAFKA_FILES))
    return [path for path in paths if path and is_present(path) and not is_untouched(path)]


def is_bitnami_file(path: str, environ: Mapping[str, str]) -> bool:
    """Whether only Bitnami's image would read one of the `mounted_files`."""
    return "bitnami" in Path(path).parts or path == file_in_named_folder(environ)


def file_in_named_folder(environ: Mapping[str, str]) -> str | None:
    """The path that `FOLDER_VARIABLE` implies."""
    folder = unquoted(environ.get(FOLDER_VARIABLE, ""))
    return os.path.join(folder, "server.properties") if folder else None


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

    # The pages show topics and settings, so they are no easier to reach than the ports for clients.
    addresses = [settings.gateway_listen, *(listener.address for listener in settings.client_listeners)]
    is_local = LISTEN not in fitting and all(is_loopback(address.host) for address in addresses if address)
    if is_local and "http.listen" in fitting and not settings.is_given("http.listen"):
        fitting["http.listen"] = fitting["http.listen"].replace(ALL_INTERFACES, LOOPBACK)

    # Advertise the port that is really open, and only if the user has said nothing about that listener.
    main = settings.client_listeners[0]
    is_replaced = LISTEN in fitting and main.name != LISTEN and main.address.port != CLIENT_PORT
    if ADVERTISED in fitting and not is_replaced:
        del fitting[ADVERTISED]
        port = CLIENT_PORT if LISTEN in fitting else main.address.port
        if port and main.advertised is None:
            fitting[ADVERTISED] = f"localhost:{port}"
    return fitting
