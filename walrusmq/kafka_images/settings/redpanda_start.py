"""Reads a set-up for Redpanda: the flags of ``redpanda start``, their variables, and its mounted files.

The result has Kafka's names and ours, so the other steps translate it like a ``server.properties``. Redpanda's
authentication and TLS aren't translated, so a set-up that relies on them is refused.
"""

import os
import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from walrusmq.broker.settings.listeners import PLAINTEXT, PROTOCOL_MAP
from walrusmq.broker.settings.sources import Source
from walrusmq.broker.settings.typed_values import ALL_INTERFACES
from walrusmq.kafka_images.bitnami import BITNAMI_VARIABLES
from walrusmq.kafka_images.settings.given import Entry, KafkaSetup, Outcome, is_present, kafka_variables, unreadable
from walrusmq.kafka_images.settings.quorum import imply_secret, is_own_host
from walrusmq.runtime.network.address import MAX_PORT, REGISTRY_PORT, Address, is_loopback
from walrusmq.runtime.text.saved_text import UnreadableText, read_text, unquoted

#: Our replacement for ``redpanda start`` passes its arguments in this variable, separated by spaces.
VARIABLE = "_WALRUS_REDPANDA_START"
PRODUCT = "Redpanda"
FIRST_USER = "RP_BOOTSTRAP_USER"
CLIENT_PORT = 9092
RPC_PORT = 33145
#: Where Redpanda looks for the settings of its node, and for the first settings of its cluster.
FILES = ("/etc/redpanda/redpanda.yaml", "/etc/redpanda/.bootstrap.yaml")
#: The flags that list addresses, each with the variable that counts if the flag is missing.
ADDRESS_FLAGS = {
    "--kafka-addr": "REDPANDA_KAFKA_ADDRESS",
    "--advertise-kafka-addr": "REDPANDA_ADVERTISE_KAFKA_ADDRESS",
    "--schema-registry-addr": "REDPANDA_SCHEMA_REGISTRY_ADDRESS",
    "--rpc-addr": "REDPANDA_RPC_ADDRESS",
    "--advertise-rpc-addr": "REDPANDA_ADVERTISE_RPC_ADDRESS",
    "--seeds": "REDPANDA_SEEDS",
}
#: Kafka's name for each of Redpanda's properties that has one. None is for a property that changes nothing here.
PROPERTIES = {
    "auto_create_topics_enabled": "auto.create.topics.enable",
    "default_topic_partitions": "num.partitions",
    "default_topic_replications": "default.replication.factor",
    "delete_retention_ms": "log.retention.ms",  # the earlier name of log_retention_ms
    "group_initial_rebalance_delay": "group.initial.rebalance.delay.ms",
    "group_max_session_timeout_ms": "group.max.session.timeout.ms",
    "group_min_session_timeout_ms": "group.min.session.timeout.ms",
    "kafka_batch_max_bytes": "message.max.bytes",
    "kafka_request_max_bytes": "socket.request.max.bytes",
    "log_cleanup_policy": "log.cleanup.policy",
    "log_message_timestamp_type": "log.message.timestamp.type",
    "log_retention_ms": "log.retention.ms",
    "log_segment_ms": "log.roll.ms",
    "log_segment_size": "log.segment.bytes",
    "node_id": "node.id",
    "rack": "broker.rack",
    "retention_bytes": "log.retention.bytes",
    "data_directory": "log.dirs",
    "developer_mode": None,
    "empty_seed_starts_cluster": None,
    "enable_idempotence": None,
    "enable_transactions": None,
}
#: Properties with nested addresses. They aren't read, so the flag that overrides each must be there.
NEEDED_FLAGS = {
    "kafka_api": "--kafka-addr",
    "advertised_kafka_api": "--advertise-kafka-addr",
    "seed_servers": "--seeds",
}
PROTECTS = (
    "asks for authentication, TLS or ACLs, which aren't read from Redpanda's settings: remove it, and set them up "
    "with WALRUS_* variables. See docs/guides/security.md"
)

_FLAG = re.compile(r"(?<!\S)(--?[a-zA-Z][\w-]*+)=?")
#: A flag's value ends at a space, except after a comma or in JSON.
_VALUE = re.compile(r"[^\s=]*+=\W?[\[{].*|(?>,\s*+|\S)*+")
#: The flags that only tune Redpanda, or that belong to its HTTP proxy.
_WITHOUT_EFFECT = re.compile(
    r"--(?:smp|memory|(?:reserve|lock)-memory|overprovisioned|check|mode|tune|cpuset|unsafe-bypass-fsync|install-dir"
    r"|(?:default|logger)-log-level|(?:advertise-)?pandaproxy-addr|verbose)"
)
_PROTECTING = re.compile(
    r"(?i)enable_sasl|enable_authorization|authentication_method|(?:kafka_api|rpc_server|schema_registry_api)_tls"
)
_OFF = ("false", "none", "null", "[]", "{}")
#: A name and the start of its value, in YAML or JSON.
_PROPERTY = re.compile(r"""(?<!\w)(\w++)["']?[ \t]*+:[ \t]*+(?=(\[\]|\{\}|"[^"\n]{0,999}+"|[^\s}\]"]{0,999}+))""")
_ENDPOINT = re.compile(r"(?:([\w-]++)://)?(?:\[([\w:.%]++)\]|([\w.-]*+))(?::([0-9]{1,5}))?(?:\|(\w++))?")


class Endpoint(NamedTuple):
    """One address of a flag. ``name`` is in capitals, and PLAINTEXT if the address has none."""

    name: str
    address: Address


class Command(NamedTuple):
    """The part of ``redpanda start`` that `read_command` can't add to the set-up by itself."""

    addresses: dict[str, Entry]
    """The value of each of the `ADDRESS_FLAGS` that is given."""
    unknown_properties: list[str]
    file: str | None


def is_given(environ: Mapping[str, str]) -> bool:
    """Whether a container has a command, a variable or a file for Redpanda. Raises SettingError."""
    has_variable = any(map(environ.get, (*ADDRESS_FLAGS.values(), FIRST_USER)))
    return VARIABLE in environ or has_variable or any(map(is_present, FILES))


def read_setup(setup: KafkaSetup, environ: Mapping[str, str]) -> list[Address]:
    """Add all that Redpanda would have read. Returns the schema registry's further addresses. Raises SettingError."""
    if VARIABLE in environ or not any(map(setup.is_known, setup.entries)):
        setup.product = PRODUCT
    if environ.get(FIRST_USER):
        setup.asking_for_logins.append(_variable(FIRST_USER, environ))

    if VARIABLE in environ and kafka_variables(environ).keys() - BITNAMI_VARIABLES.keys():
        setup.warnings.append("like Redpanda, this node doesn't read KAFKA_* variables: use WALRUS_* variables")

    command = read_command(setup, environ.get(VARIABLE, "").split(), environ)
    if command.file is None:
        paths = [path for path in FILES if is_present(path)]
    else:
        beside = os.path.join(os.path.dirname(command.file), ".bootstrap.yaml")
        paths = [command.file, *filter(is_present, [beside])]
    for path in paths:
        _read_file(setup, path, command.addresses)

    _join_seeds(setup, command.addresses)

    if setup.product == PRODUCT:
        default = _flag("its defaults", "")
        setup.imply("group.initial.rebalance.delay.ms", "0", default)
        setup.imply("schema.registry.listen", f"{ALL_INTERFACES}:{REGISTRY_PORT}", default)

    registries = _endpoints(setup, command.addresses.get("--schema-registry-addr"), REGISTRY_PORT)
    return [] if "schema.registry.listen" in setup.own else [registry.address for registry in registries[:-1]]


def read_command(setup: KafkaSetup, words: Sequence[str], environ: Mapping[str, str]) -> Command:
    """Add the listeners, the node's id and the properties of ``redpanda start``. Raises SettingError."""
    addresses: dict[str, Entry] = {}
    properties = []
    file = None
    for flag, text in _flags_in(words):
        if flag in ADDRESS_FLAGS:
            addresses[flag] = _flag(flag, f"{addresses[flag].text},{text}" if flag in addresses else text)
        elif flag == "--set":
            path, _, value = text.partition("=")
            properties.append(_flag(f"--set {path.partition(':')[0]}", unquoted(value)))
        elif flag == "--node-id":
            setup.add("node.id", _flag(flag, text))
        elif flag == "--config":
            file = text
        else:
            outcome = Outcome.NO_EFFECT if _WITHOUT_EFFECT.fullmatch(flag) else Outcome.UNKNOWN
            setup.record_outcome(_flag(flag, text), outcome)

    for flag, variable in ADDRESS_FLAGS.items():
        if flag not in addresses and environ.get(variable):
            addresses[flag] = _variable(variable, environ)

    unknown = [entry.label for entry in properties if not _add_property(setup, entry, addresses)]
    _add_listeners(setup, addresses)

    if registries := _endpoints(setup, addresses.get("--schema-registry-addr"), REGISTRY_PORT):
        # The address for clients outside the container is usually listed last.
        setup.imply("schema.registry.listen", str(registries[-1].address), addresses["--schema-registry-addr"])
    return Command(addresses=addresses, unknown_properties=unknown, file=file)


def _flags_in(words: Sequence[str]) -> list[tuple[str, str]]:
    """Each flag and its value. One word may hold both, since the entry point of Redpanda's image splits it."""
    _, *parts = _FLAG.split(" ".join(words))
    flags = ["--seeds" if flag == "-s" else flag for flag in parts[::2]]
    values = [unquoted(_VALUE.findall(text.strip())[0]) for text in parts[1::2]]
    return list(zip(flags, values, strict=True))


def _flag(label: str, text: str) -> Entry:
    """Like Kafka's ``--override``, a flag has the priority of a file, so that our own variables win over it."""
    return Entry(text=text, label=label, where="redpanda start", source=Source.FILE)


def _variable(name: str, environ: Mapping[str, str]) -> Entry:
    return Entry(text=environ[name], label=name, where="environment", source=Source.FILE)


def _add_property(setup: KafkaSetup, entry: Entry, addresses: Mapping[str, Entry]) -> bool:
    """Add the value of one ``--set``, and return whether the property is known. Raises SettingError."""
    path = entry.label.removeprefix("--set ")
    nested = _PROPERTY.findall(entry.text) if entry.text.startswith(("{", "[")) else []
    for name, text in ((path, entry.text), *nested):
        _refuse_unread(setup, entry, name, text, addresses)

    name = path.removeprefix("redpanda.")
    if name not in PROPERTIES or not entry.text:
        setup.record_outcome(entry, Outcome.UNKNOWN)
    elif (setting := PROPERTIES[name]) and entry.text != "null":
        setup.add(setting, entry)
    else:
        setup.record_outcome(entry, Outcome.NO_EFFECT)
    return name in PROPERTIES


def _read_file(setup: KafkaSetup, path: str, addresses: Mapping[str, Entry]) -> None:
    """Add the `PROPERTIES` in a file, unless a flag has set them. Raises SettingError.

    The image has no parser for YAML. These names mean the same at any depth, so the nesting doesn't matter.
    """
    try:
        content = re.sub(r"(?m)(?<!\S)#.*", "", read_text(path))
    except (OSError, UnreadableText) as error:
        raise unreadable(f"Redpanda's file {path}", error) from None

    for found in _PROPERTY.finditer(content):
        name = found[1]
        entry = Entry(text=found[2].rstrip(","), label=name, where=f"file {path}", source=Source.FILE)

        is_empty = name == "seed_servers" and not entry.text and not content[found.end() :].lstrip().startswith("-")
        _refuse_unread(setup, entry, name, "[]" if is_empty else entry.text, addresses)
        if (setting := PROPERTIES.get(name)) and setting not in setup.entries and entry.text != "null":
            setup.add(setting, entry)
    setup.warnings.append(f"of {path}, only the properties that are named as taken have an effect")


def _refuse_unread(setup: KafkaSetup, entry: Entry, path: str, text: str, addresses: Mapping[str, Entry]) -> None:
    """Raise SettingError if ignoring a property would open the node up, or put it at another address."""
    if unquoted(text).rstrip(",").lower() in _OFF:
        return
    if entry.label == "enable_sasl":  # in a file, which may be left over beside other settings that have logins
        setup.asking_for_logins.append(entry)
    elif _PROTECTING.search(path):
        raise setup.refusal(entry, PROTECTS)

    flag = NEEDED_FLAGS.get(re.split(r"[.\[]", path.removeprefix("redpanda."))[0])
    if flag is not None and flag not in addresses:
        raise setup.refusal(entry, f"isn't read: give its addresses to `redpanda start` with {flag}")


def _endpoints(setup: KafkaSetup, entry: Entry | None, default_port: int) -> list[Endpoint]:
    """Parse the value of one of the `ADDRESS_FLAGS`. Raises SettingError."""
    if entry is None:
        return []

    endpoints = []
    for word in entry.text.replace(",", " ").split() or [""]:
        parts = _ENDPOINT.fullmatch(unquoted(word))
        if not word or parts is None or int(parts[4] or 0) > MAX_PORT:
            raise setup.refusal(entry, "must be HOST:PORT or NAME://HOST:PORT, or several separated by commas")

        name, ipv6_host, host, port, authentication = parts.groups()
        if authentication not in (None, "none"):
            raise setup.refusal(entry, PROTECTS)
        address = Address(ipv6_host or host or ALL_INTERFACES, int(port or default_port))
        endpoints.append(Endpoint((name or PLAINTEXT).upper(), address))

    setup.record_outcome(entry, Outcome.TAKEN)
    return endpoints


def _add_listeners(setup: KafkaSetup, addresses: Mapping[str, Entry]) -> None:
    """Translate the addresses for Kafka's clients. A listener's name says nothing about its protocol."""
    listening = addresses.get("--kafka-addr")
    advertising = addresses.get("--advertise-kafka-addr")
    cause = listening or advertising
    if cause is None:
        return

    listeners = _endpoints(setup, listening, CLIENT_PORT) or [Endpoint(PLAINTEXT, Address(ALL_INTERFACES, CLIENT_PORT))]
    if not setup.has("listeners"):  # the map must not turn the user's own SSL listener into a plain one
        setup.imply("listeners", ",".join(f"{name}://{address}" for name, address in listeners), cause)
        setup.imply(PROTOCOL_MAP, ",".join(f"{name}:{PLAINTEXT}" for name, _ in listeners), cause)

    advertised = _endpoints(setup, advertising, CLIENT_PORT)
    chosen = {name: _advertised_for(name, address, advertised, len(listeners)) for name, address in listeners}
    if text := ",".join(f"{name}://{address}" for name, address in chosen.items() if address is not None):
        assert advertising is not None, "it has given the addresses"
        setup.imply("advertised.listeners", text, advertising)


def _advertised_for(name: str, address: Address, advertised: list[Endpoint], listener_count: int) -> Address | None:
    """The advertised address with a listener's name, or else with its port. A lone listener takes any."""
    fitting = [other for other in advertised if other.name == name]
    fitting += [other for other in advertised if other.address.port == address.port]
    if listener_count == 1:
        fitting += advertised
    return fitting[0].address if fitting else None


def _join_seeds(setup: KafkaSetup, addresses: Mapping[str, Entry]) -> None:
    """Let the nodes of one Redpanda cluster form one cluster here. As there, a node without seeds creates it."""
    cause = addresses.get("--seeds") or addresses.get("--rpc-addr") or addresses.get("--advertise-rpc-addr")
    if cause is None:
        return

    seeds, bound, advertised = (
        [endpoint.address for endpoint in _endpoints(setup, addresses.get(flag), RPC_PORT)]
        for flag in ("--seeds", "--rpc-addr", "--advertise-rpc-addr")
    )
    own_address = bound[0] if bound else Address(ALL_INTERFACES, RPC_PORT)
    setup.imply("internal.listen", str(own_address), cause)

    own_seeds = [*bound, *advertised]
    if not advertised and own_address.host == ALL_INTERFACES:
        own_seeds += [seed for seed in seeds if seed.port == own_address.port and is_own_host(seed.host)]

    if peers := [seed for seed in seeds if seed not in own_seeds]:
        setup.imply("join", ",".join(map(str, peers)), cause)
        if min(seeds) not in peers:
            setup.imply("join.or.found", "true", cause)

    if not setup.has("cluster.secret") and not is_loopback(own_address.host):
        imply_secret(setup, cause, ["redpanda"])
