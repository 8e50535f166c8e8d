"""The settings of a node's listeners: their names, protocols and addresses, and their TLS files."""

import re
from collections.abc import Iterator
from itertools import combinations, count
from typing import Any, NamedTuple, Protocol

from walrusmq.broker.settings.sources import SettingError, Source, quote_text
from walrusmq.broker.settings.typed_values import ALL_INTERFACES
from walrusmq.broker.settings.value_types import PLAIN_SCHEMES, PROTOCOLS, NamedAddress
from walrusmq.runtime.network.address import MAX_PORT, REGISTRY_PORT, Address, HostPort, is_ip_address

PLAINTEXT = "PLAINTEXT"
LISTEN = "listen"
"""The name of the listener that the setting ``listen`` opens. All other names are in capitals."""
GATEWAY = "GATEWAY"
"""The name of the gateway's port in ``listener.name.gateway.ssl...``."""
CLIENT_LISTENER = "CLIENT"
"""The `ClientListener.key` of the default plaintext listener, the only key that early releases know."""
PROTOCOL_MAP = "listener.security.protocol.map"
#: These settings are only read at startup. Kafka lets clients change them at run time, so we accept such a change on
#: a node where they have no effect (see `is_plain`).
READ_AT_START = (PROTOCOL_MAP, "ssl.client.auth", "ssl.enabled.protocols", "ssl.key.password")
#: The settings that one listener can override, as ``listener.name.NAME.SETTING``.
OVERRIDE = re.compile(
    r"listener\.name\.([\w.-]{1,100})\.(ssl\.(?:(?:certificate|key|ca)\.location|(?:key|ca)\.password|client\.auth))"
)
#: A gateway that inherits a listener's protocol also inherits these settings. Otherwise clients could use the gateway
#: to avoid the check of their certificates.
WHO_GETS_IN = ("ssl.client.auth", "ssl.ca.location", "ssl.ca.password")
#: In an advertised address, an empty host and port 0 stand for those at which the listener is reached.
UNKNOWN = Address("", 0)


class ClientListener(NamedTuple):
    """A port for clients."""

    name: str
    protocol: str
    address: Address
    advertised: Address | None
    key: str
    """Identifies the corresponding listener on other nodes: `CLIENT_LISTENER`, or ``NAME:PROTOCOL``."""

    @property
    def setting(self) -> str:
        """The setting that opens it."""
        return LISTEN if self.name == LISTEN else "listeners"


class Settings(Protocol):
    """The part of `node_settings.Settings` that this module uses. Importing that class would be circular."""

    listen: Address
    listeners: tuple[NamedAddress, ...] | None
    listener_security_protocol_map: str
    advertised_listener: Address | None
    advertised_by_others: dict[str, Address | None]
    advertised_in_part: dict[str, Address]
    gateway_listen: Address | None
    gateway_security_protocol: str | None
    schema_registry: bool
    schema_registry_listen: Address | None
    of_listeners: dict[str, dict[str, Any]]
    sources: dict[str, Source]
    given_as: dict[str, str]
    without_effect: dict[str, Any]

    @property
    def client_listeners(self) -> tuple[ClientListener, ...]: ...
    @property
    def gateway_protocol(self) -> str: ...
    def value(self, name: str) -> Any: ...
    def text(self, name: str) -> str | None: ...
    def is_given(self, name: str) -> bool: ...
    def is_chosen(self, name: str) -> bool: ...
    def source(self, name: str) -> Source: ...
    def origin(self, name: str) -> str: ...


def protocol_of_key(key: str) -> str:
    """The protocol of another node's listener."""
    return key.partition(":")[2] or PLAINTEXT


def with_protocol(protocol: str, address: HostPort) -> str:
    """An address that makes our commands use TLS, or ask for a login, if the listener needs that."""
    return ("" if protocol == PLAINTEXT else f"{protocol}://") + str(Address(*address))


def client_listeners(settings: Settings) -> tuple[ClientListener, ...]:
    """The listeners, the main one first: ``listen`` if it is open, or else the first in ``listeners``.

    Raises SettingError.
    """
    named = _parse_named_addresses(settings, "listeners")
    if settings.listeners and not named:
        raise SettingError(f"{_quote_setting(settings, 'listeners')}, which leaves no listener for clients")

    is_listen_given = settings.is_given(LISTEN) and LISTEN not in settings.given_as
    if is_listen_given and _is_listen_under_kafkas_name(settings, named):
        del named[PLAINTEXT]
    is_taken_over = settings.listen.port and any(address.port == settings.listen.port for address in named.values())
    addresses = named if named and (is_taken_over or not is_listen_given) else {LISTEN: settings.listen, **named}

    protocols = {name: _protocol(settings, name) for name in addresses}
    usual = LISTEN if LISTEN in addresses else PLAINTEXT
    advertised = _find_advertised_addresses(settings, protocols)
    whole = {name: address for name, address in advertised.items() if address.host and address.port}
    return tuple(
        ClientListener(
            name=name,
            protocol=protocol,
            address=addresses[name],
            advertised=whole.get(name),
            key=CLIENT_LISTENER if (name, protocol) == (usual, PLAINTEXT) else f"{name}:{protocol}",
        )
        for name, protocol in protocols.items()
    )


def follow_listeners(settings: Settings) -> None:
    """Set ``listen`` and ``advertised.listener`` to the main listener's addresses. Raises SettingError."""
    main, *others = settings.client_listeners
    settings.advertised_by_others = {listener.key: listener.advertised for listener in others}

    given = _find_advertised_addresses(settings, {listener.name: listener.protocol for listener in (main, *others)})
    settings.advertised_in_part = {
        listener.key: given.get(listener.name) or _implied_address(listener) for listener in (main, *others)
    }

    if main.name != LISTEN:
        settings.listen = main.address
        settings.sources[LISTEN] = settings.source("listeners")
        settings.given_as[LISTEN] = "listeners"
    if main.advertised != settings.advertised_listener:
        settings.advertised_listener = main.advertised
        settings.sources["advertised.listener"] = settings.source("advertised.listeners")
        settings.given_as["advertised.listener"] = "advertised.listeners"


def displaced_lists(settings: Settings) -> Iterator[tuple[str, str]]:
    """Each of Kafka's lists whose main address gave way to our setting for one address, with that setting."""
    main, *others = settings.client_listeners
    named = _parse_named_addresses(settings, "listeners")
    is_renamed = main.name == LISTEN and all(other.name != PLAINTEXT for other in others)
    kafkas_name = PLAINTEXT if is_renamed else main.name

    if is_renamed and named.get(PLAINTEXT, main.address) != main.address:
        yield "listeners", LISTEN

    advertised = _parse_named_addresses(settings, "advertised.listeners").get(kafkas_name, main.advertised)
    if advertised != main.advertised and _lead(settings, "advertised.listener", "advertised.listeners") > 0:
        yield "advertised.listeners", "advertised.listener"


def complete_address(settings: Settings, key: str, reached_at: HostPort) -> HostPort:
    """What the listener with this key advertises. Whatever the settings leave open is as in ``reached_at``."""
    whole = settings.advertised_by_others.get(key, settings.advertised_listener)
    host, port = whole or settings.advertised_in_part.get(key, UNKNOWN)
    return host or reached_at[0], port or reached_at[1]


def derive_ports(settings: Settings) -> None:
    """Derive unset ports from the main listener's port, so that a second node on a machine needs only one flag."""
    if settings.schema_registry and settings.schema_registry_listen is None:
        settings.schema_registry_listen = settings.listen._replace(port=REGISTRY_PORT)

    names = ("internal.listen", "http.listen")
    main_port = settings.listen.port
    taken = {settings.value(name).port for name in names if settings.is_given(name)}
    taken |= {listener.address.port for listener in settings.client_listeners}
    spare = (port for port in count(main_port + len(names) + 1) if port not in taken)

    for distance, name in enumerate(names, 1):
        if not settings.is_given(name):
            port = main_port + distance
            if port in taken:
                port = next(spare)
            if not main_port or port > MAX_PORT:
                port = 0
            address = settings.value(name)._replace(port=port)
            setattr(settings, name.replace(".", "_"), address)


def refuse_shared_addresses(settings: Settings) -> None:
    """Raise SettingError if two ports have the same address."""
    for one, other in combinations(settings.client_listeners, 2):
        if one.address == other.address and one.address.port and one.setting == other.setting:
            raise SettingError(
                f"the listeners {one.name} and {other.name} ({settings.origin(one.setting)}) are both {one.address}: "
                f"each needs its own port, as in Kafka. Give one of them another port, and advertise that"
            )

    addresses = [(listener.setting, listener.address) for listener in settings.client_listeners]
    addresses += [(name, settings.value(name)) for name in ("http.listen", "health.listen", "gateway.listen")]
    addresses += [(name, settings.value(name)) for name in ("schema.registry.listen",) if settings.schema_registry]
    owners: dict[Address, str] = {}
    for name, address in addresses:
        if address is not None and address.port and address in owners:
            raise SettingError(
                f"{name} ({settings.origin(name)}) and {owners[address]} ({settings.origin(owners[address])}) are both "
                f"{address}: each needs its own port; port 0 takes a free one"
            )
        owners[address] = name


def override_name(name: str) -> str:
    """Normalize a listener's name for looking up its overrides. Flags and variables can't tell ``-`` from ``_``."""
    return re.sub("[.-]", "_", name).upper()


def tls_setting(settings: Settings, listener: str, protocol: str, name: str) -> Any:
    """The value of an ``ssl.*`` setting for one listener."""
    overrides = settings.of_listeners.get(override_name(listener), {})
    if name in overrides:
        return overrides[name]
    if listener == GATEWAY and name in WHO_GETS_IN and settings.gateway_security_protocol is None:
        followed = followed_by_gateway(settings)
        if followed is not None and followed.name != GATEWAY:
            return tls_setting(settings, followed.name, protocol, name)
    if name == "ssl.client.auth" and protocol == "SASL_SSL":
        return "none"  # as in Kafka (KIP-684)
    is_for_other_certificate = name == "ssl.key.location" and "ssl.certificate.location" in overrides
    return None if is_for_other_certificate else settings.value(name)


def needs_certificate(settings: Settings, listener: str, protocol: str) -> bool:
    """Whether a listener refuses clients without a certificate."""
    return protocol.endswith("SSL") and tls_setting(settings, listener, protocol, "ssl.client.auth") == "required"


def followed_by_gateway(settings: Settings) -> ClientListener | None:
    """The listener whose security settings the gateway inherits by default.

    This is the first named listener that authenticates its clients, or else simply the first named listener.
    """
    named = [listener for listener in settings.client_listeners if listener.name != LISTEN]
    asking = (
        listener
        for listener in named
        if listener.protocol.startswith("SASL")
        or (listener.name != GATEWAY and needs_certificate(settings, listener.name, listener.protocol))
    )
    return next(asking, named[0] if named else None)


def client_ports(settings: Settings) -> list[tuple[str, str]]:
    """The name and protocol of each listener, and of the gateway if there is one."""
    gateway = [] if settings.gateway_listen is None else [(GATEWAY, settings.gateway_protocol)]
    return [(listener.name, listener.protocol) for listener in settings.client_listeners] + gateway


def is_plain(settings: Settings) -> bool:
    """Whether the node has no TLS, no SASL and no listener with a custom name."""
    usual = {(name, PLAINTEXT) for name in (LISTEN, PLAINTEXT, GATEWAY)}
    others = {settings.value(name) for name in ("http.security.protocol", "security.inter.broker.protocol")}
    return usual.issuperset(client_ports(settings)) and others <= {None, PLAINTEXT}


def refuse_incomplete_tls(settings: Settings) -> None:
    """Raise SettingError if a port lacks a setting that its protocol needs."""
    ports = client_ports(settings)
    for name in settings.of_listeners.keys() - {override_name(name) for name, _ in ports}:
        raise SettingError(f"there are settings for listener.name.{name.lower()}, but no listener has that name")

    make = "`walrusmq certificates` makes the files"
    for name, protocol in ports:
        if not protocol.endswith("SSL"):
            continue
        if tls_setting(settings, name, protocol, "ssl.certificate.location") is None:
            raise SettingError(f"the listener {name} uses TLS, so set ssl.certificate.location: {make}")
        checks_clients = tls_setting(settings, name, protocol, "ssl.client.auth") != "none"
        if checks_clients and tls_setting(settings, name, protocol, "ssl.ca.location") is None:
            raise SettingError("ssl.client.auth needs ssl.ca.location: the CA that signs the clients' certificates")

    for name, needed in (
        ("http.security.protocol", "ssl.certificate.location"),
        ("security.inter.broker.protocol", "ssl.certificate.location"),
        ("security.inter.broker.protocol", "ssl.ca.location"),
    ):
        if settings.value(name) == "SSL" and settings.value(needed) is None:
            raise SettingError(f"{name} is SSL ({settings.origin(name)}), so set {needed}: {make}")


def _is_listen_under_kafkas_name(settings: Settings, named: dict[str, Address]) -> bool:
    """Whether ``listeners`` only repeats the port of ``listen``, and its source has no higher priority."""
    if list(named) != [PLAINTEXT] or _protocol(settings, PLAINTEXT) != PLAINTEXT:
        return False
    has_same_port = settings.listen.port > 0 and settings.listen.port == named[PLAINTEXT].port
    return has_same_port and _lead(settings, LISTEN, "listeners") >= 0


def _lead(settings: Settings, name: str, other: str) -> int:
    """Compare the priority of two settings' sources: positive if ``name`` wins, 0 if the source is the same."""
    order = list(Source)
    return order.index(settings.source(name)) - order.index(settings.source(other))


def _parse_named_addresses(settings: Settings, setting: str) -> dict[str, Address]:
    """The addresses in a list by name, without those for Kafka's controllers."""
    entries: tuple[NamedAddress, ...] = settings.value(setting) or ()
    if not entries:
        return {}

    for_controllers = re.findall(r"[\w-]+", settings.without_effect.get("controller.listener.names", "").upper())
    named: dict[str, Address] = {}
    for name, address in entries:
        meant = PLAINTEXT if name.lower() in PLAIN_SCHEMES and _look_up_protocol(settings, name) is None else name
        if meant in named:
            advice = f"give each its own name, and the names a protocol in {PROTOCOL_MAP}"
            raise SettingError(f"{_quote_setting(settings, setting)}, which has {meant} twice: {advice}")
        if meant not in for_controllers or (meant, len(entries)) == (PLAINTEXT, 1):
            named[meant] = address
    return named


def _find_advertised_addresses(settings: Settings, protocols: dict[str, str]) -> dict[str, Address]:
    advertised = {
        name: address._replace(host="") if address.host in (ALL_INTERFACES, "::") else address
        for name, address in _parse_named_addresses(settings, "advertised.listeners").items()
    }
    if PLAINTEXT in advertised and PLAINTEXT not in protocols and LISTEN in protocols:
        advertised[LISTEN] = advertised.pop(PLAINTEXT)
    for name in advertised.keys() - protocols.keys():
        raise SettingError(f"{_quote_setting(settings, 'advertised.listeners')}, but listeners has no {name}")

    if settings.advertised_listener is None:
        return advertised

    main = next(iter(protocols))
    lead = _lead(settings, "advertised.listener", "advertised.listeners")
    wins = lead > 0 or (lead == 0 and list(protocols.values()) == [PLAINTEXT])
    if wins or main not in advertised:
        advertised[main] = settings.advertised_listener
    return advertised


def _implied_address(listener: ClientListener) -> Address:
    """As in Kafka, an entry of ``listeners`` that has a host name advertises that name."""
    host = listener.address.host
    return UNKNOWN if listener.name == LISTEN or is_ip_address(host) else Address(host, 0)


def _protocol(settings: Settings, name: str) -> str:
    if name == LISTEN:
        return PLAINTEXT
    protocol = _look_up_protocol(settings, name) or name
    if protocol not in PROTOCOLS:
        advice = f"add {name}:PLAINTEXT or {name}:SSL to {PROTOCOL_MAP}"
        if name == "CONTROLLER":
            advice = "leave it out, since nodes reach each other at internal.listen"
        raise SettingError(f"{_quote_setting(settings, 'listeners')}, but {name} has no protocol: {advice}")
    return protocol


def _look_up_protocol(settings: Settings, name: str) -> str | None:
    """The protocol that the map gives a name. Entries that don't mention the name aren't checked."""
    protocols: dict[str, str] = {}
    for entry in settings.listener_security_protocol_map.upper().split(","):
        key, _, protocol = (part.strip() for part in entry.partition(":"))
        is_valid = protocol in PROTOCOLS and re.fullmatch(r"[\w-]+", key)
        is_about_name = key == name if is_valid else name in re.findall(r"[\w-]+", entry)
        if is_about_name and (not is_valid or protocols.setdefault(name, protocol) != protocol):
            allowed = f"NAME:PROTOCOL for each name, with one of {', '.join(PROTOCOLS)}"
            raise SettingError(f"{_quote_setting(settings, PROTOCOL_MAP)}, but must be {allowed}")
    return protocols.get(name)


def _quote_setting(settings: Settings, name: str) -> str:
    return f"{name} is {quote_text(settings.text(name) or '')} ({settings.origin(name)})"
