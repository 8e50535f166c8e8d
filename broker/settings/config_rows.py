"""How DescribeConfigs and CreateTopics show configs. The rows of topics are made in ``topic_configs``."""

from collections.abc import Iterable, Iterator, Mapping
from enum import IntEnum
from typing import NamedTuple

from walrusmq.broker.settings.listeners import LISTEN, PLAINTEXT, complete_address
from walrusmq.broker.settings.node_settings import SETTINGS, Settings, find_setting
from walrusmq.broker.settings.scopes import CLUSTER_SYNONYM
from walrusmq.broker.settings.sources import AUTHORIZERS, KAFKAS_NAMES, MS_PER_UNIT, Setting, Source
from walrusmq.broker.settings.value_types import ConfigType
from walrusmq.protocol.errors import InvalidRequest
from walrusmq.runtime.network.address import Address
from walrusmq.runtime.network.sockets import is_wildcard

type HostPort = tuple[str, int]


class ConfigSource(IntEnum):
    """Where a value was set, with Kafka's numbers (KIP-226)."""

    TOPIC = 1
    NODE_AT_RUN_TIME = 2
    CLUSTER_AT_RUN_TIME = 3
    NODE_AT_START = 4
    DEFAULT = 5
    CLIENT_METRICS = 7
    GROUP = 8


#: Any other source means that the value was given at startup.
_LEVELS = {
    Source.DEFAULT: ConfigSource.DEFAULT,
    Source.ALL_NODES: ConfigSource.CLUSTER_AT_RUN_TIME,
    Source.THIS_NODE: ConfigSource.NODE_AT_RUN_TIME,
}


class Synonym(NamedTuple):
    """One of the places where a config can be set, with its value there."""

    name: str
    value: str | None
    source: ConfigSource


class ConfigRow(NamedTuple):
    """A config with its effective value.

    ``synonyms`` lists the effective value first, and then the values that it overrides.
    """

    name: str
    value: str | None
    source: ConfigSource
    synonyms: tuple[Synonym, ...]
    type: ConfigType
    documentation: str
    is_read_only: bool
    is_sensitive: bool = False


def node_synonyms(name: str, settings: Settings) -> tuple[Synonym, ...]:
    """The values of a node config, the effective one first. Empty if it is unset."""
    setting = find_setting(name)
    levels: list[Synonym] = []
    for changed, source in (
        (settings.for_this_node, ConfigSource.NODE_AT_RUN_TIME),
        (settings.for_all_nodes, ConfigSource.CLUSTER_AT_RUN_TIME),
    ):
        if name in changed:
            levels.append(Synonym(name, setting.render(changed[name]), source))

    if name in settings.from_cluster:
        # Kafka has no such source. Tools would try to delete a run-time value, so it counts as given at the start.
        is_default = settings.from_cluster[name] == setting.default and setting.keeps is not None
        if not is_default:
            levels.append(Synonym(name, setting.render(settings.from_cluster[name]), ConfigSource.NODE_AT_START))
    elif settings.source_at_start(name) is not Source.DEFAULT:
        levels.append(Synonym(name, setting.render(settings.value_at_start(name)), ConfigSource.NODE_AT_START))
    if setting.default is not None:
        levels.append(Synonym(name, setting.render(setting.default), ConfigSource.DEFAULT))
    return tuple(levels)


def with_defaults(rows: Iterable[ConfigRow], defaults: Mapping[str, int]) -> list[ConfigRow]:
    """Replace the declared defaults in ``rows`` with ``defaults``, which depend on the cluster's size."""
    return [_with_default(row, str(defaults[row.name])) if row.name in defaults else row for row in rows]


def _with_default(row: ConfigRow, value: str) -> ConfigRow:
    synonyms = [
        synonym._replace(value=value) if synonym.source is ConfigSource.DEFAULT else synonym for synonym in row.synonyms
    ]
    return row._replace(value=value if row.source is ConfigSource.DEFAULT else row.value, synonyms=tuple(synonyms))


def select(rows: Iterable[ConfigRow], names: list[str] | None) -> list[ConfigRow]:
    """The rows with these names, or all rows if no names are given."""
    if not names:
        return list(rows)
    requested = frozenset(names)
    return [row for row in rows if row.name in requested]


def describe_node(node_id: int, cluster_id: str, settings: Settings, reached_at: HostPort) -> list[ConfigRow]:
    """All configs of a node by name. Those that can't be changed while it runs are read-only.

    ``reached_at`` is the address at which the client reached this node.
    """
    from walrusmq.broker.settings.without_effect import SETTINGS_WITHOUT_EFFECT

    known = {"node.id": str(node_id), "cluster.id": cluster_id, "max.open.files": str(settings.max_open_files)}
    lists = _listener_lists(settings, reached_at)
    rows = [_setting_row(setting, settings, known.get(name)) for name, setting in SETTINGS.items() if name not in lists]
    for name, ours in (("listeners", "listen"), ("advertised.listeners", "advertised.listener")):
        row = _same_as(name if settings.is_given(name) else ours, name, lists[name], ConfigType.LIST, settings)
        rows.append(row._replace(documentation=SETTINGS[name].meaning))
    rows += [_setting_row(setting, settings, None) for setting in SETTINGS_WITHOUT_EFFECT.values()]
    classes = {ours: kafkas for kafkas, ours in AUTHORIZERS.items()}
    for name, value, ours, config_type in (
        ("broker.id", known["node.id"], "node.id", ConfigType.INT),
        ("authorizer.class.name", classes[settings.authorizer], "authorizer", ConfigType.STRING),
        ("log.dir", settings.data_dir, "data.dir", ConfigType.LIST),
        ("log.dirs", settings.data_dir, "data.dir", ConfigType.LIST),
    ):
        rows.append(_same_as(ours, name, value, config_type, settings))
    rows += _in_longer_units(settings)
    return sorted(rows)


def registry_row(url: str) -> ConfigRow:
    """A read-only row with the schema registry's real URL. Our commands use it to find the registry."""
    meaning = "Where this node's schema registry listens."
    return ConfigRow(
        name="schema.registry.listener",
        value=url,
        source=ConfigSource.DEFAULT,
        synonyms=(),
        type=ConfigType.STRING,
        documentation=meaning,
        is_read_only=True,
    )


def describe_all_nodes(settings: Settings) -> list[ConfigRow]:
    """The rows of the configs that were set for all nodes at run time, sorted by name."""
    rows = []
    for name, value in settings.for_all_nodes.items():
        setting = find_setting(name)
        synonym = Synonym(name, setting.render(value), ConfigSource.CLUSTER_AT_RUN_TIME)
        rows.append(_row(setting, settings, synonym.value, synonym.source, (synonym,)))
    return sorted(rows)


def is_this_node(name: str, node_id: int) -> bool:
    """Whether a broker resource is this node. The empty name means all nodes.

    Raises InvalidRequest for the id of another node, and for a name that isn't an id.
    """
    if name == "":
        return False
    digits = name[1:] if name[0] in "+-" else name
    if not digits.isdecimal() or len(digits) > 10:  # Kafka takes digits of any script here
        raise InvalidRequest(f"Broker id must be an integer, but it is: {name}")
    if int(name) != node_id:
        raise InvalidRequest(f"Unexpected broker id, expected {node_id}, but received {name}")
    return True


def _setting_row(setting: Setting, settings: Settings, known: str | None) -> ConfigRow:
    """``known``: the value that the node chose for a setting that is unset."""
    synonyms = node_synonyms(setting.name, settings)
    if setting.name in settings.from_cluster:
        synonyms = tuple(_beside_clusters_value(synonyms, setting, settings))

    value = synonyms[0].value if synonyms else known
    source = synonyms[0].source if synonyms else ConfigSource.DEFAULT
    return _row(setting, settings, value, source, synonyms)


def _beside_clusters_value(synonyms: tuple[Synonym, ...], setting: Setting, settings: Settings) -> Iterator[Synonym]:
    """Tell the cluster's value by its name from the node's own, which follows it. The sources stay in Kafka's order."""
    at_start = ConfigSource.NODE_AT_START
    is_stated = settings.is_stated(setting.name)

    yield from (synonym for synonym in synonyms if synonym.source < at_start)
    if is_stated or any(synonym.source is at_start for synonym in synonyms):
        yield Synonym(CLUSTER_SYNONYM, setting.render(settings.from_cluster[setting.name]), at_start)
    if is_stated:
        yield Synonym(setting.name, setting.render(settings.value_at_start(setting.name)), at_start)
    yield from (synonym for synonym in synonyms if synonym.source > at_start)


def _row(
    setting: Setting, settings: Settings, value: str | None, source: ConfigSource, synonyms: tuple[Synonym, ...]
) -> ConfigRow:
    if setting.is_secret:
        value = None
        synonyms = tuple(synonym._replace(value=None) for synonym in synonyms)

    return ConfigRow(
        name=setting.name,
        value=value,
        source=source,
        synonyms=synonyms,
        type=setting.type.config_type,
        documentation=setting.meaning,
        is_read_only=not settings.can_change(setting.name),
        is_sensitive=setting.is_secret,
    )


def _in_longer_units(settings: Settings) -> Iterator[ConfigRow]:
    """Rows such as ``log.retention.hours``, which some admin tools read. Fractional values are left out."""
    for name, ms_per_unit in MS_PER_UNIT.items():
        ours = KAFKAS_NAMES[name]
        age_ms: int = settings.value(ours)
        if age_ms < 0 or age_ms % ms_per_unit == 0:
            value = str(age_ms // ms_per_unit if age_ms > 0 else age_ms)
            yield _same_as(ours, name, value, ConfigType.INT, settings)


def _same_as(ours: str, kafkas: str, value: str, config_type: ConfigType, settings: Settings) -> ConfigRow:
    """One of our settings under Kafka's name and in Kafka's form."""
    level = _LEVELS.get(settings.source(ours), ConfigSource.NODE_AT_START)
    synonyms = (Synonym(kafkas, value, level),)
    return ConfigRow(kafkas, value, level, synonyms, config_type, f"The same as {ours}.", is_read_only=True)


def _listener_lists(settings: Settings, reached_at: HostPort) -> dict[str, str]:
    """The values of ``listeners`` and ``advertised.listeners``, with the real ports, as this client sees them."""
    listening = []
    advertised = []
    ports = settings.real_ports
    for listener in settings.client_listeners:
        name = PLAINTEXT if listener.name == LISTEN else listener.name
        port = ports.get(listener.name, reached_at[1])
        listening.append(f"{name}://{Address(listener.address.host, port)}")
        host = reached_at[0] if is_wildcard(listener.address) or len(ports) <= 1 else listener.address.host
        advertised.append(f"{name}://{Address(*complete_address(settings, listener.key, (host, port)))}")
    return {"listeners": ",".join(listening), "advertised.listeners": ",".join(advertised)}
