"""``kafka-configs``: describes and changes the settings of topics, brokers and groups, quotas, and SCRAM users."""

import re
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.cli.kafka_tools.clients import connect_admin, list_groups_to_show
from walrusmq.cli.kafka_tools.flags import Flags, Refused, parse_number, read_entries, tool
from walrusmq.cli.kafka_tools.java import format_double, in_map_order, print_line
from walrusmq.client.admin import kafka_details
from walrusmq.client.configs import BROKER, GROUP, TOPIC
from walrusmq.client.errors import BrokerError, ConnectError
from walrusmq.client.metadata import can_name_a_topic
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.scram import MAX_ITERATIONS, MIN_ITERATIONS, SCRAM_MECHANISMS
from walrusmq.runtime.text.properties import unescaped

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin
    from walrusmq.client.admin.topic_reports import Setting, Synonym

type Entity = dict[str, str | None]
"""The name for each entity type. It is empty for the default entity, and None for all entities."""
type Changes = dict[str, str | None]
"""The new value of each setting. None deletes it."""

#: Short for --entity-type and --entity-name.
NAMING_FLAGS = ("--topic", "--client", "--user", "--broker", "--broker-logger", "--ip", "--group", "--client-metrics")
DEFAULT_FLAGS = ("--client-defaults", "--user-defaults", "--broker-defaults", "--ip-defaults")
TYPE_OF = {flag: re.sub(r"(?:-defaults|s)?\Z", "s", flag[2:], count=1) for flag in (*NAMING_FLAGS, *DEFAULT_FLAGS)}
FLAGS = {
    "--describe": "Print settings.",
    "--alter": "Change settings.",
    "--all": "Also describe the settings that have their defaults.",
    "--entity-type TYPE": "topics, brokers, groups, users, clients, ips, broker-loggers or client-metrics.",
    "--entity-name NAME": "The topic's name, the broker's id, and so on.",
    "--entity-default": "The default for all brokers, users, clients or ips.",
    "--add-config NAME=VALUE,...": "Settings to set. Put a value that has commas in square brackets.",
    "--add-config-file FILE": "A properties file with settings to set.",
    "--delete-config NAME,...": "Settings to reset.",
    **{f"{flag} NAME": f"Short for --entity-type {TYPE_OF[flag]} --entity-name NAME." for flag in NAMING_FLAGS},
    **{flag: f"Short for --entity-type {TYPE_OF[flag]} --entity-default." for flag in DEFAULT_FLAGS},
}


class ResourceKind(NamedTuple):
    """An entity type that has settings: its number in requests, and the source of its own settings."""

    number: int
    source: int


RESOURCES = {
    "topics": ResourceKind(TOPIC, 1),
    "brokers": ResourceKind(BROKER, 2),
    "broker-loggers": ResourceKind(8, 6),
    "client-metrics": ResourceKind(16, 7),
    "groups": ResourceKind(GROUP, 8),
}
ON_ONE_NODE = ("brokers", "broker-loggers")
SOURCES = {
    1: "DYNAMIC_TOPIC_CONFIG",
    2: "DYNAMIC_BROKER_CONFIG",
    3: "DYNAMIC_DEFAULT_BROKER_CONFIG",
    4: "STATIC_BROKER_CONFIG",
    5: "DEFAULT_CONFIG",
    6: "DYNAMIC_BROKER_LOGGER_CONFIG",
    7: "DYNAMIC_CLIENT_METRICS_CONFIG",
    8: "DYNAMIC_GROUP_CONFIG",
}
ALL_BROKERS_SOURCE = 3
#: The entity types that have quotas, with their names in requests.
QUOTA_TYPES = {"users": "user", "clients": "client-id", "ips": "ip"}
CLIENT_QUOTAS = ("producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate")
IP_QUOTAS = ("connection_creation_rate",)

_OUTSIDE_BRACKETS = r"(?=[^\]]*(?:\[|\Z))"
_CREDENTIAL = re.compile(r"(?:iterations=(-?[0-9]+),)?password=(.+)")


@tool("kafka-configs", FLAGS)
async def kafka_configs(flags: Flags) -> None:
    """Describe or change settings, quotas and SCRAM users, as Kafka's tool does."""
    action = flags.choose("--describe", "--alter")
    flags.require("--bootstrap-server")
    flags.forbid_with("--describe", "--add-config", "--delete-config")
    flags.forbid_with("--add-config", "--add-config-file")
    flags.allow_only_with("--alter", "--add-config", "--add-config-file", "--delete-config")

    entity = _parse_entity(flags)
    kind, name = next(iter(entity.items()))
    if action == "--alter" and None in entity.values():
        raise Refused("--alter needs --entity-name or --entity-default for each --entity-type")
    changes = _parse_changes(flags) if action == "--alter" else {}

    async with connect_admin(flags) as admin:
        if action == "--alter":
            await _alter(admin, entity, changes)
        elif kind in RESOURCES:
            await _describe_resources(admin, kind, name, shows_all=flags.has("--all"))
        else:
            await _describe_quotas(admin, entity)
            if list(entity) == ["users"] and name != "":
                await _describe_credentials(admin, name)


def _parse_entity(flags: Flags) -> Entity:
    for flag in ("--entity-type", "--entity-name", "--entity-default"):
        flags.forbid_with(flag, *NAMING_FLAGS, *DEFAULT_FLAGS)

    kinds = flags.texts("--entity-type")
    names = [name for _, name in flags.in_order("--entity-name", "--entity-default")]
    for flag in filter(flags.has, TYPE_OF):
        kinds.append(TYPE_OF[flag])
        names.append(flags.text(flag) or "")

    if not kinds or not set(kinds) <= {*RESOURCES, *QUOTA_TYPES}:
        raise Refused(f"--entity-type must be one of {', '.join([*RESOURCES, *QUOTA_TYPES])}")
    if len(kinds) > 1 and sorted(kinds) != ["clients", "users"]:
        raise Refused("only the entity types users and clients can be used together")
    if len(names) > len(kinds):
        raise Refused("there are more entity names than entity types")

    kind = kinds[0]
    name = names[0] if names else None
    if (name == "" and kind not in ("brokers", *QUOTA_TYPES)) or (name is None and kind == "broker-loggers"):
        raise Refused(f"--entity-type {kind} needs --entity-name")
    if name and kind in ON_ONE_NODE:
        parse_number("a broker's --entity-name", name)
    if name and kind == "topics" and not can_name_a_topic(name):
        raise Refused(f"{name!r} isn't a topic's name")

    return dict.fromkeys(kinds) | dict(zip(kinds, names, strict=False))


def _parse_changes(flags: Flags) -> Changes:
    """No error repeats a value, since it may be a password."""
    added = {}
    if (path := flags.text("--add-config-file")) is not None:
        # The reader of properties files normalizes names.
        names = {name.lower().replace("_", "."): name for name in (*CLIENT_QUOTAS, *IP_QUOTAS, *SCRAM_MECHANISMS)}
        added = {names.get(name, name): unescaped(text) for _, name, text in read_entries(path)}

    text = flags.text("--add-config")
    for part in () if text is None else re.split(f",{_OUTSIDE_BRACKETS}", text.rstrip(",")):
        pair = re.split(f"={_OUTSIDE_BRACKETS}", part)
        if len(pair) != 2 or not re.fullmatch(r"[$\w.-]+", pair[0].strip()):
            raise Refused("--add-config takes name=value, or name=[a,b] for a value with commas")
        added[pair[0].strip()] = re.sub(r"[\[\]]", "", pair[1]).strip()

    deleted = [name.strip() for names in flags.texts("--delete-config") for name in names.split(",")]
    if both := added.keys() & deleted:
        raise Refused(f"{min(both)} can't be both added and deleted")
    return {**dict.fromkeys(deleted), **added}


async def _alter(admin: Admin, entity: Entity, changes: Changes) -> None:
    kind, name = next(iter(entity.items()))
    if kind in RESOURCES:
        await kafka_details.alter_settings(admin, RESOURCES[kind].number, name or "", changes, _node_of(kind, name))
    elif list(entity) == ["users"] and name and changes.keys() <= SCRAM_MECHANISMS.keys():
        parsed = {key: None if text is None else _parse_credential(key, text) for key, text in changes.items()}
        await kafka_details.alter_credentials(admin, name, parsed)
    else:
        await _alter_quotas(admin, entity, changes)

    if name:
        print_line(f"Completed updating config for {kind[:-1]} {name}.")
    else:
        print_line(f"Completed updating default config for {kind} in the cluster.")


def _node_of(kind: str, name: str | None) -> int | None:
    """The node that must be asked about an entity, or None if any can be."""
    return int(name) if name and kind in ON_ONE_NODE else None


async def _describe_resources(admin: Admin, kind: str, wanted: str | None, *, shows_all: bool) -> None:
    names = [wanted] if wanted is not None and shows_all else await _list_resources(admin, kind)
    if wanted is not None and wanted not in names:
        print_line(f"The {kind[:-1]} '{wanted}' doesn't exist and doesn't have dynamic config.")
        return

    for name in names if wanted is None else [wanted]:
        if name:
            print_line(f"{'All' if shows_all else 'Dynamic'} configs for {kind[:-1]} {name} are:")
        else:
            print_line(f"Default configs for {kind} in the cluster are:")

        what = f"describing {kind[:-1]} {name}"
        settings = await kafka_details.describe_settings(
            admin, what, RESOURCES[kind].number, name, _node_of(kind, name)
        )

        source = RESOURCES[kind].source if name else ALL_BROKERS_SOURCE
        for config in sorted(settings, key=lambda config: config.name):
            if shows_all or config.source == source:
                print_line(_format_config(config))


def _format_config(config: Setting) -> str:
    def format_pair(entry: Setting | Synonym) -> str:
        return f"{entry.name}={'null' if entry.value is None else entry.value}"

    synonyms = ", ".join(f"{SOURCES.get(entry.source, 'UNKNOWN')}:{format_pair(entry)}" for entry in config.synonyms)
    return f"  {format_pair(config)} sensitive={str(config.is_sensitive).lower()} synonyms={{{synonyms}}}"


async def _list_resources(admin: Admin, kind: str) -> list[str]:

    if kind == "topics":
        return in_map_order(await kafka_details.list_all_topics(admin))
    if kind in ON_ONE_NODE:
        return [*(str(node.node_id) for node in (await admin.describe_cluster()).nodes), ""]

    names = in_map_order(await list_groups_to_show(admin)) if kind == "groups" else []
    try:
        with_settings = await kafka_details.list_resources(admin, f"listing {kind}", RESOURCES[kind].number)
    except (BrokerError, ConnectError) as error:
        is_denied = isinstance(error, BrokerError) and error.code is ErrorCode.CLUSTER_AUTHORIZATION_FAILED
        is_too_old = isinstance(error, ConnectError) and error.reason == ConnectError.VERSION
        if kind == "groups" and (is_denied or is_too_old):
            return names
        raise
    return list(dict.fromkeys([*names, *with_settings]))


def _as_asked(entity: Entity) -> Entity:
    return {QUOTA_TYPES[kind]: name for kind, name in entity.items()}


async def _describe_quotas(admin: Admin, entity: Entity) -> None:
    titles = {"user": "user-principal", "client-id": "client-id", "ip": "ip"}
    for names, values in await kafka_details.find_quotas(admin, _as_asked(entity)):
        owner = ", ".join(
            f"{title} '{names[kind]}'" if names[kind] else f"the default {title}"
            for kind, title in titles.items()
            if kind in names
        )
        limits = ", ".join(f"{key}={format_double(values[key])}" for key in in_map_order(values, is_presized=True))
        print_line(f"Quota configs for {owner} are {limits}")


async def _alter_quotas(admin: Admin, entity: Entity, changes: Changes) -> None:

    known = IP_QUOTAS if "ips" in entity else CLIENT_QUOTAS
    if unknown := sorted(changes.keys() - set(known)):
        advice = ". Change the SCRAM credentials of one user in a separate call" if "users" in entity else ""
        raise Refused(f"{', '.join(unknown)} can't be set here: the quotas are {', '.join(known)}{advice}")

    present = {key for _, values in await kafka_details.find_quotas(admin, _as_asked(entity)) for key in values}
    if missing := [key for key, text in changes.items() if text is None and key not in present]:
        raise Refused(f"{', '.join(missing)} can't be deleted, since it isn't set")

    limits = {}
    for key, text in changes.items():
        try:
            limits[key] = None if text is None else float(text)
        except ValueError:
            raise Refused(f"{key} takes a number, not {text!r}") from None
    await kafka_details.alter_quotas(admin, _as_asked(entity), limits)


async def _describe_credentials(admin: Admin, user: str | None) -> None:
    for name, mechanisms in (await kafka_details.describe_users(admin, user)).items():
        infos = ", ".join(f"{mechanism}=iterations={iterations}" for mechanism, iterations in mechanisms.items())
        print_line(f"SCRAM credential configs for user-principal '{name}' are {infos}")


def _parse_credential(mechanism: str, text: str) -> tuple[int, str]:
    if (match := _CREDENTIAL.fullmatch(text)) is None:
        raise Refused(f"write {mechanism}=[password=SECRET], or {mechanism}=[iterations=8192,password=SECRET]")
    if match[1] in (None, "-1"):
        return MIN_ITERATIONS, match[2]
    return parse_number("iterations", match[1], MIN_ITERATIONS, MAX_ITERATIONS), match[2]
