"""Judges how a set-up is protected. A guess may cause a refusal, but it never discards what a source asks for.

If any source asks for logins, TLS, ACLs or loopback, the merged set-up has that too, or the node doesn't start. Nor
may another source let more clients past them. Only our own settings may choose less.
"""

import re
from collections.abc import Iterator
from enum import Flag, auto
from itertools import product
from typing import NamedTuple

from walrusmq.broker.settings.listeners import LISTEN, PLAINTEXT, PROTOCOL_MAP
from walrusmq.broker.settings.logins import MECHANISMS
from walrusmq.broker.settings.protection import BETWEEN_NODES, CLIENT_AUTH, maps_to_protection
from walrusmq.broker.settings.sources import SettingError
from walrusmq.broker.settings.typed_values import ALL_INTERFACES
from walrusmq.broker.settings.value_types import LOOPBACK, PROTOCOLS
from walrusmq.kafka_images.settings import admissions
from walrusmq.kafka_images.settings.given import Entry, KafkaSetup, dotted
from walrusmq.kafka_images.settings.image import CLIENT_PORT
from walrusmq.kafka_images.settings.ports import Port, ports_in, protocols_in
from walrusmq.runtime.network.address import Address, is_loopback

#: If one of these native settings is given, `BETWEEN_NODES` is the protocol of our internal port. In Kafka, it selects
#: one of the listeners.
OWN_PORTS = ("listen", "internal.listen", "join")

_ABOUT_LISTENERS = re.compile(r"listener|ssl\.|sasl\.|tls\.|client\.(?:users|passwords)")
_LISTS_USERS = re.compile(r"client\.(?:users|passwords)|listener\.name\..+\.sasl\.jaas\.config")


class Guard(Flag):
    """What keeps strangers from a port."""

    LOGINS = auto()
    TLS = auto()
    CERTIFICATES = auto()
    LOOPBACK = auto()


_WORDS = {
    Guard.LOGINS: "authentication",
    Guard.TLS: "TLS",
    Guard.CERTIFICATES: "client certificates",
    Guard.LOOPBACK: "loopback",
}
_ADMISSIONS = {
    Guard.LOGINS: admissions.OF_LOGINS,
    Guard.TLS: admissions.OF_TLS,
    Guard.CERTIFICATES: admissions.OF_CERTIFICATES,
}


class GuardedPort(NamedTuple):
    """A port for clients, and the entry that asks for each of its guards."""

    name: str
    number: int
    guards: dict[Guard, Entry | None]


class Limit(NamedTuple):
    """A source asks for a protection with the entry ``cause``, and so limits whom a setting may admit."""

    cause: Entry
    admission: admissions.Admission
    listener: str = ""
    final_listener: str = ""
    """The listener of the merged set-up that takes the place of the source's."""


def asks_for_security(setup: KafkaSetup) -> bool:
    """Whether Kafka's settings have an authorizer, or a part in a listener with TLS or logins."""
    has_part = any(map(_ABOUT_LISTENERS.search, setup.entries))
    return _authorizer(setup) is not None or (has_part and any(port.is_protected for port in ports_in(setup)))


def may_be_protected(setup: KafkaSetup) -> bool:
    """Whether the node may have logins, TLS or ACLs, from Kafka's settings or from ours."""
    if _authorizer(setup) is not None or "authorizer" in setup.own or "listeners" in setup.own:
        return True

    ports = ports_in(setup) or ports_in(setup, "advertised.listeners")
    gateway_protocol = setup.in_force("gateway.security.protocol").upper()
    return gateway_protocol not in ("", PLAINTEXT) or any(port.is_protected for port in ports)


def refuse_lost_guards(merged: KafkaSetup, sources: list[KafkaSetup], *, is_in_image: bool) -> None:
    """Raise SettingError if the merged set-up lacks a protection that one of its sources asks for."""
    for source in sources:
        _refuse_lost_acls(source, merged, sources)

    is_invalid = merged.has("listeners") and not ports_in(merged)  # `Settings.load` explains that
    if "listeners" in merged.own or is_invalid:
        return

    ports = _client_ports(merged, merged)
    if not ports and LISTEN not in merged.own:
        default = Address(ALL_INTERFACES if is_in_image else LOOPBACK, CLIENT_PORT)
        ports = [Port(LISTEN, default, PLAINTEXT, is_for_controllers=False)]
    final = [_guarded(port, merged) for port in ports]

    for source in (merged, *sources):
        for cause, guard in _lost_guards(source, merged, final):
            raise _refusal(cause, guard, merged)

    for source in sources:
        for limit in _limits_of_ports(source, merged, final):
            _refuse_widening(limit, source, merged, sources)


def is_consistent(merged: KafkaSetup, sources: list[KafkaSetup]) -> bool:
    """Whether the merged set-up of a container has each source's protection, and each listener that it advertises."""
    try:
        refuse_lost_guards(merged, sources, is_in_image=True)
    except SettingError:
        return False

    names = {port.name for port in ports_in(merged)}
    if not names or merged.has(LISTEN):
        names.add(PLAINTEXT)
    advertised = _without_controllers(ports_in(merged, "advertised.listeners"), merged)
    return "listeners" in merged.own or all(port.name in names for port in advertised)


def _refuse_lost_acls(source: KafkaSetup, merged: KafkaSetup, sources: list[KafkaSetup]) -> None:
    cause = _authorizer(source)
    if cause is None or merged.own.get("authorizer", "").lower() == "none":
        return

    if _authorizer(merged) is None and "authorizer" not in merged.own:
        raise merged.refusal(cause, "asks for ACLs, but would be ignored: remove it, or set WALRUS_AUTHORIZER=standard")
    for admission in admissions.OF_ACLS:
        _refuse_widening(Limit(cause, admission), source, merged, sources)


def _limits_of_ports(source: KafkaSetup, merged: KafkaSetup, final: list[GuardedPort]) -> Iterator[Limit]:
    asked = _asked_ports(source, merged)
    by_guard: dict[Guard, tuple[admissions.Admission, ...]] = dict(_ADMISSIONS)
    if any(map(_LISTS_USERS.fullmatch, source.entries)) or (ports_in(source) and _names_jaas_file(source)):
        by_guard[Guard.LOGINS] += admissions.OF_LISTED_USERS

    for port in final:
        peers = [peer for peer in asked if peer.name == port.name] or _peers(port, asked)
        for peer, guard in product(peers, port.guards):
            if cause := peer.guards.get(guard):
                yield from (Limit(cause, admission, peer.name, port.name) for admission in by_guard.get(guard, ()))


def _refuse_widening(limit: Limit, source: KafkaSetup, merged: KafkaSetup, sources: list[KafkaSetup]) -> None:
    admission = limit.admission
    name = admission.name_in(source, limit.listener)
    final_name = admission.name_in(merged, limit.final_listener)
    is_chosen = (admission.our_name or admission.names[0]) in merged.own
    if is_chosen or not admission.is_widened(source.text(name), merged.text(final_name)):
        return

    if not final_name:
        raise merged.refusal(
            source.entries[name],
            "limits who gets in, but would be ignored: remove it, or put it with the settings that apply",
        )

    rival = merged.entries[final_name]
    if name:
        raise merged.refusal(source.entries[name], f"would lose to {rival.named}: remove one of them")

    # A start script's entries are part of each source, and belong with the one that has the rest.
    if not any({limit.cause, rival} <= set(other.entries.values()) for other in sources):
        why = f"{rival.named} is from another source, and may let more clients in"
        raise merged.refusal(limit.cause, f"asks for protection, but {why}: remove that, or give both in the same way")


def _names_jaas_file(source: KafkaSetup) -> bool:
    return "java.security.auth.login.config" in source.text("opts")


def _authorizer(setup: KafkaSetup) -> Entry | None:
    name = "authorizer" if "authorizer" in setup.entries else "authorizer.class.name"
    return None if setup.text(name).lower() == "none" else setup.entries.get(name)


def _lost_guards(source: KafkaSetup, merged: KafkaSetup, final: list[GuardedPort]) -> Iterator[tuple[Entry, Guard]]:
    """Yield each entry of a source whose guard the final ports lack."""
    asked = _asked_ports(source, merged)

    # Some port must have each guard. A port on loopback may be missing, since that lets nobody in.
    wishes = [(cause, guard) for port in asked for guard, cause in port.guards.items() if cause]
    if not ports_in(source):
        wishes += _signs_of_guards(source, merged)
    for cause, wished in wishes:
        is_met = any(guard in wished for port in final for guard in port.guards)
        if not is_met and wished is not Guard.LOOPBACK:
            yield cause, wished

    # Each port must be as closed as the source's port with its number, or else as one of the source's ports.
    for port in final:
        lacks = [
            [(cause, guard) for guard, cause in peer.guards.items() if cause and guard not in port.guards]
            for peer in _peers(port, asked)
        ]
        yield from min(lacks, key=len, default=[])

    if not final or not all(Guard.LOGINS in port.guards for port in final):
        yield from ((cause, Guard.LOGINS) for cause in source.asking_for_logins)


def _asked_ports(source: KafkaSetup, merged: KafkaSetup) -> list[GuardedPort]:
    return [_guarded(port, source) for port in _client_ports(source, merged) or _implied_ports(source, merged)]


def _peers(port: GuardedPort, asked: list[GuardedPort]) -> list[GuardedPort]:
    """The ports of a source that a final port may stand for."""
    return [peer for peer in asked if peer.number == port.number] or asked


def _client_ports(setup: KafkaSetup, merged: KafkaSetup) -> list[Port]:
    """The ports that a set-up opens for clients. One that our own ``listen`` opens is the user's choice."""
    ports = _without_controllers(ports_in(setup), merged)
    if LISTEN not in setup.own:
        ports += [port._replace(name=LISTEN, protocol=PLAINTEXT) for port in ports_in(setup, LISTEN)]
    return ports


def _implied_ports(source: KafkaSetup, merged: KafkaSetup) -> list[Port]:
    """For a source without listeners: those that it advertises, or else the merged ones with its own protocols."""
    protocols = protocols_in(source)
    borrowed = [port._replace(protocol=protocols.get(port.name, port.protocol)) for port in ports_in(merged)]
    advertised = ports_in(source, "advertised.listeners") if "advertised.listeners" not in source.own else []

    ports = _without_controllers(advertised or borrowed, merged)
    return [port._replace(address=Address(ALL_INTERFACES, port.address.port)) for port in ports]


def _without_controllers(ports: list[Port], merged: KafkaSetup) -> list[Port]:
    """A source may leave it to another one, or to its image, to say which listener is the controller's."""
    is_for_controllers = {"CONTROLLER": True} | {port.name: port.is_for_controllers for port in ports_in(merged)}
    return [port for port in ports if not port.is_for_controllers and not is_for_controllers.get(port.name)]


def _guarded(port: Port, setup: KafkaSetup) -> GuardedPort:
    listing = setup.entries.get(LISTEN if port.name == LISTEN else "listeners")
    cause = listing or setup.entries.get("advertised.listeners")
    if port.name in protocols_in(setup) and (port.name != port.protocol or cause is None):
        cause = setup.entries.get(PROTOCOL_MAP)

    # A name such as SASL_HOST says nothing by itself: another source may have its protocol.
    of_protocol = _guards_in(port.protocol) if port.protocol in PROTOCOLS else Guard(0)
    guards: dict[Guard, Entry | None] = dict.fromkeys(of_protocol, cause)
    if is_loopback(port.address.host):
        guards[Guard.LOOPBACK] = listing

    names = [f"listener.name.{dotted(port.name)}.{CLIENT_AUTH}", f"tls.{dotted(port.name)}.client.auth"]
    if port.protocol == "SSL":
        names += [CLIENT_AUTH, "tls.client.auth"]
    deciding = next(filter(setup.has, names), "")
    if Guard.TLS in guards and deciding in setup.own:
        guards[Guard.CERTIFICATES] = None  # the user's own choice satisfies every source
    elif Guard.TLS in guards and setup.text(deciding).lower() == "required":
        guards[Guard.CERTIFICATES] = setup.entries[deciding]
    elif port.protocol == "SSL" and setup.is_bitnami and not deciding:
        guards[Guard.CERTIFICATES] = None  # that image requires them by default
    return GuardedPort(port.name, port.address.port, guards)


def _guards_in(text: str) -> Guard:
    """The guards of the protocols that a text mentions."""
    logins = Guard.LOGINS if "SASL" in text.upper() else Guard(0)
    return logins | Guard.TLS if "SSL" in text.upper() else logins


def _signs_of_guards(source: KafkaSetup, merged: KafkaSetup) -> list[tuple[Entry, Guard]]:
    """The entries that ask for protection in a source without readable listeners. One guard of each is enough."""
    signs = {"listeners": _guards_in(source.text("listeners"))}
    if not any(map(source.has, OWN_PORTS)):
        signs[BETWEEN_NODES] = _guards_in(source.text(BETWEEN_NODES))
    if (protocol := source.text("inter.broker.listener.name").upper()) in PROTOCOLS:
        signs["inter.broker.listener.name"] = _guards_in(protocol)

    # Once the listeners are given, what none of them uses asks for nothing.
    if not ports_in(merged) or source.has("listeners") or "listeners" in source.blanks:
        signs |= _declared_guards(source)
    elif _maps_used_listener(source, merged):
        signs[PROTOCOL_MAP] = Guard.LOGINS | Guard.TLS
    return [(source.entries[name], guard) for name, guard in signs.items() if guard and name in source.entries]


def _maps_used_listener(source: KafkaSetup, merged: KafkaSetup) -> bool:
    """Whether a source's map gives TLS or logins to a listener for clients."""
    names = {port.name for port in _client_ports(merged, merged)}
    if not source.has("advertised.listeners"):
        names.add(PLAINTEXT)  # its own image would open this one
    return any(_guards_in(protocols_in(source).get(name, "")) for name in names)


def _declared_guards(source: KafkaSetup) -> dict[str, Guard]:
    """The entries that protect only a listener that uses them."""
    signs = {}
    if maps_to_protection(source.in_force(PROTOCOL_MAP)):
        signs[PROTOCOL_MAP] = Guard.LOGINS | Guard.TLS
    if _names_jaas_file(source) and source.has(MECHANISMS):
        signs["opts"] = Guard.LOGINS

    for name in source.entries:
        if _LISTS_USERS.fullmatch(name):
            signs[name] = Guard.LOGINS
        elif name.endswith(".client.auth") and source.text(name).lower() == "required":
            signs[name] = Guard.TLS

    # The user has chosen a plaintext port, and ssl.client.auth may be meant as our native setting.
    if source.has(LISTEN):
        signs.pop(CLIENT_AUTH, None)
    return signs


def _refusal(cause: Entry, lost: Guard, merged: KafkaSetup) -> SettingError:
    names = ("listeners", PROTOCOL_MAP, CLIENT_AUTH)
    rivals = dict.fromkeys(merged.entries[name].named for name in names if name in merged.entries)
    if "listeners" in merged.entries:
        why = f"the ports come from {' and '.join(rivals)}, and lack that: remove what is left over, or"
    else:
        why = "no listener has that:"

    wish = " or ".join(_WORDS[guard] for guard in lost)
    return merged.refusal(cause, f"asks for {wish}, but {why} choose the ports with WALRUS_LISTENERS")
