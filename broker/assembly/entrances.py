"""Describes each port of a node as an `Entrance`: its address, the authentication it requires, and how exposed it is.

The node logs warnings from these descriptions when it starts, and ``walrusmq doctor`` shows them.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping

from walrusmq.broker.settings import Settings
from walrusmq.broker.settings.listeners import GATEWAY, LISTEN, client_ports
from walrusmq.protocol.messages.describe_cluster import Entrance, Exposure
from walrusmq.runtime.address import Address, HostPort, is_loopback

logger = logging.getLogger("walrusmq.logins")

HTTP = "http.listen"
INTERNAL = "internal.listen"
REGISTRY = "schema.registry.listen"
_SETTINGS = {LISTEN: LISTEN, GATEWAY: "gateway.listen"}


def entrances(settings: Settings, bound: Mapping[str, HostPort | None], *, needs_secret: bool) -> list[Entrance]:
    """Describe all ports.

    ``bound`` has the addresses that were really bound. Its keys are the names of listeners, `GATEWAY`, `HTTP`,
    `INTERNAL` and `REGISTRY`.
    """
    found = [*_for_clients(settings), _for_http(settings), _for_nodes(settings, needs_secret=needs_secret)]
    if (registry := bound.get(REGISTRY)) is not None:
        found.append(_for_registry(settings, Address(*registry)))

    for entrance in found:
        if (address := bound.get(entrance.name)) is not None:
            entrance.address = str(Address(*address))
        entrance.name = _SETTINGS.get(entrance.name, entrance.name)
    return found


def report_open_ports(found: list[Entrance]) -> None:
    """Warn about ports that require no authentication.

    A node that has no security settings and listens only on loopback gets no warning.
    """
    for_clients = [entrance for entrance in found if entrance.name not in (HTTP, INTERNAL, REGISTRY)]
    if open_ones := [
        entrance.address for entrance in for_clients if entrance.advice and entrance.exposure >= Exposure.MACHINE
    ]:
        logger.warning("anybody who reaches %s gets in without a login: see docs/logins.md", " or ".join(open_ones))

    for entrance in found:
        if entrance.name in (HTTP, REGISTRY) and entrance.advice and entrance.exposure >= Exposure.MACHINE:
            logger.warning("%s (%s) lets in %s: %s", entrance.name, entrance.address, entrance.who, entrance.advice)


def _for_clients(settings: Settings) -> Iterator[Entrance]:
    protection = settings.protection
    for port, (_, protocol) in zip(protection.ports, client_ports(settings), strict=True):
        if port.is_open:
            entrance = _open(port.name, port.address, _anonymous_rights(settings))
            if entrance.exposure == Exposure.NETWORK or not all(other.is_open for other in protection.ports):
                entrance.advice = "close it, or give it logins or client certificates: see docs/logins.md"
            yield entrance
        else:
            who = _who(login=port.needs_login, certificate=port.needs_certificate)
            yield _closed(port.name, port.address, who, "use SASL_SSL", has_tls=protocol.endswith("SSL"))


def _for_http(settings: Settings) -> Entrance:
    protection = settings.protection
    address = settings.http_listen
    has_tls = settings.http_security_protocol == "SSL"
    needs_certificate = protection.certificates_for_http is not None
    if not (protection.has_logins or needs_certificate):
        rights = "with the rights of User:ANONYMOUS" if protection.has_acls else "to names and metrics"
        local = "" if protection.has_acls else ", and on its machine to records"
        return _open(HTTP, address, f", {rights}{local}")

    who = _who(login=protection.has_logins, certificate=needs_certificate)
    if needs_certificate and not has_tls:
        who = "nobody, since certificates need http.security.protocol=SSL"

    if needs_certificate and not protection.has_logins and settings.is_chosen(HTTP):
        entrance = _open(HTTP, address, f", to the node's own metrics; to all else {who}")
        entrance.advice = "if those are secret, leave http.listen unset"
        return entrance
    return _closed(HTTP, address, who, "set http.security.protocol=SSL", has_tls=has_tls or needs_certificate)


def _for_registry(settings: Settings, address: Address) -> Entrance:
    protection = settings.protection
    has_tls = settings.http_security_protocol == "SSL"
    needs_certificate = protection.certificates_for_http is not None
    if not (protection.has_logins or needs_certificate):
        return _open(REGISTRY, address, _anonymous_rights(settings))

    who = _who(login=protection.has_logins, certificate=needs_certificate)
    if needs_certificate and not has_tls:
        who = "nobody, since certificates need http.security.protocol=SSL"
    return _closed(REGISTRY, address, who, "set http.security.protocol=SSL", has_tls=has_tls or needs_certificate)


def _for_nodes(settings: Settings, *, needs_secret: bool) -> Entrance:
    address = settings.internal_listen
    has_tls = settings.security_inter_broker_protocol == "SSL"
    if needs_secret or has_tls:
        secret = "cluster.secret" if settings.cluster_secret else "the file cluster.secret in the data folder"
        who = _whoever_has({secret: needs_secret, "a certificate": has_tls})
        entrance = _closed(INTERNAL, address, who, "set security.inter.broker.protocol=SSL", has_tls=has_tls)
    else:
        entrance = _open(INTERNAL, address, ", as a node")
        entrance.advice = "upgrade and protect all nodes, run them as one user, and unset feature.level.max"

    if not settings.protection.is_on:
        entrance.advice = ""
    return entrance


def _who(*, login: bool, certificate: bool) -> str:
    return _whoever_has({"a certificate": certificate, "a login": login})


def _whoever_has(credentials: Mapping[str, bool]) -> str:
    required = [name for name, is_required in credentials.items() if is_required]
    return "whoever has " + " and ".join(required)


def _anonymous_rights(settings: Settings) -> str:
    return ", with the rights of User:ANONYMOUS" if settings.protection.has_acls else ""


def _open(name: str, address: Address, rights: str) -> Entrance:
    is_local = is_loopback(address.host)
    who = "any user of its machine" if is_local else "anybody who reaches it"
    exposure = Exposure.MACHINE if is_local else Exposure.NETWORK
    return Entrance(name=name, address=str(address), who=who + rights, exposure=exposure)


def _closed(name: str, address: Address, who: str, advice: str, *, has_tls: bool) -> Entrance:
    if has_tls or is_loopback(address.host):
        return Entrance(name=name, address=str(address), who=who, exposure=Exposure.NONE)
    return Entrance(
        name=name, address=str(address), who=f"{who}, without TLS", exposure=Exposure.TRAFFIC, advice=advice
    )
