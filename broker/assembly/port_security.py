"""Describes each port of a node as a `PortSecurity`: its address, its authentication, and how exposed it is.

The node logs warnings from these descriptions when it starts, and ``walrusmq doctor`` shows them.
"""

import logging
from collections.abc import Iterator, Mapping

from walrusmq.broker.settings import Settings
from walrusmq.broker.settings.listeners import GATEWAY, LISTEN, client_ports
from walrusmq.protocol.messages.describe_cluster import Exposure, PortSecurity
from walrusmq.runtime.network.address import Address, HostPort, is_loopback

logger = logging.getLogger("walrusmq.logins")

HTTP = "http.listen"
INTERNAL = "internal.listen"
REGISTRY = "schema.registry.listen"
_SETTINGS = {LISTEN: LISTEN, GATEWAY: "gateway.listen"}


def describe_ports(
    settings: Settings, bound: Mapping[str, HostPort | None], *, needs_secret: bool, needs_node_tls: bool
) -> list[PortSecurity]:
    """Describe all ports.

    ``bound`` has the addresses that were really bound. Its keys are the names of listeners, `GATEWAY`, `HTTP`,
    `INTERNAL` and `REGISTRY`.
    """
    for_nodes = _for_nodes(settings, needs_secret=needs_secret, has_tls=needs_node_tls)
    found = [*_for_clients(settings), _for_http(settings), for_nodes]
    if (registry := bound.get(REGISTRY)) is not None:
        found.append(_for_registry(settings, Address(*registry)))

    for described in found:
        if (address := bound.get(described.name)) is not None:
            described.address = str(Address(*address))
        described.name = _SETTINGS.get(described.name, described.name)
    return found


def report_open_ports(found: list[PortSecurity]) -> None:
    """Warn about ports that require no authentication.

    A node that has no security settings and listens only on loopback gets no warning.
    """
    for_clients = [described for described in found if described.name not in (HTTP, INTERNAL, REGISTRY)]
    if open_ones := [
        described.address for described in for_clients if described.advice and described.exposure >= Exposure.MACHINE
    ]:
        logger.warning(
            "anybody who reaches %s gets in without a login: see docs/guides/security.md", " or ".join(open_ones)
        )

    for described in found:
        if described.name in (HTTP, REGISTRY) and described.advice and described.exposure >= Exposure.MACHINE:
            logger.warning(
                "%s (%s) lets in %s: %s",
                described.name,
                described.address,
                described.who,
                described.advice,
            )


def _for_clients(settings: Settings) -> Iterator[PortSecurity]:
    protection = settings.protection
    for port, (_, protocol) in zip(protection.ports, client_ports(settings), strict=True):
        if port.is_open:
            described = _open(port.name, port.address, _anonymous_permissions(settings))
            if described.exposure == Exposure.NETWORK or not all(other.is_open for other in protection.ports):
                described.advice = "close it, or give it logins or client certificates: see docs/guides/security.md"
            yield described
        else:
            who = _who(login=port.needs_login, certificate=port.needs_certificate)
            yield _closed(port.name, port.address, who, "use SASL_SSL", has_tls=protocol.endswith("SSL"))


def _for_http(settings: Settings) -> PortSecurity:
    protection = settings.protection
    address = settings.http_listen
    has_tls = settings.uses_https(address)
    needs_certificate = protection.certificates_for_http is not None
    if not (protection.has_logins or needs_certificate):
        permissions = "with the rights of User:ANONYMOUS" if protection.has_acls else "to names and metrics"
        local = "" if protection.has_acls else ", and on its machine to records"
        return _open(HTTP, address, f", {permissions}{local}")

    who = _who(login=protection.has_logins, certificate=needs_certificate)
    if needs_certificate and not has_tls:
        who = "nobody, since certificates need http.security.protocol=SSL"

    if needs_certificate and not protection.has_logins and settings.is_chosen(HTTP):
        described = _open(HTTP, address, f", to the node's own metrics; to all else {who}")
        described.advice = "if those are secret, leave http.listen unset"
        return described
    return _closed(HTTP, address, who, "set http.security.protocol=SSL", has_tls=has_tls or needs_certificate)


def _for_registry(settings: Settings, address: Address) -> PortSecurity:
    protection = settings.protection
    has_tls = settings.uses_https(address)
    needs_certificate = protection.certificates_for_http is not None
    if not (protection.has_logins or needs_certificate):
        return _open(REGISTRY, address, _anonymous_permissions(settings))

    who = _who(login=protection.has_logins, certificate=needs_certificate)
    if needs_certificate and not has_tls:
        who = "nobody, since certificates need http.security.protocol=SSL"
    return _closed(REGISTRY, address, who, "set http.security.protocol=SSL", has_tls=has_tls or needs_certificate)


def _for_nodes(settings: Settings, *, needs_secret: bool, has_tls: bool) -> PortSecurity:
    address = settings.internal_listen
    is_stated = settings.security_inter_broker_protocol is not None
    if needs_secret or has_tls:
        secret = "cluster.secret" if settings.cluster_secret else "the file cluster.secret in the data folder"
        who = _describe_credentials({secret: needs_secret, "a certificate": has_tls and is_stated})
        advice = (
            "set security.inter.broker.protocol=SSL, in the two rolling restarts that "
            "docs/guides/security.md#the-other-ports describes"
        )
        if settings.has_node_tls and not is_stated:
            advice = "upgrade all nodes, set them up alike, and unset feature.level.max and allow.plaintext.nodes"
        described = _closed(INTERNAL, address, who, advice, has_tls=has_tls)
    else:
        described = _open(INTERNAL, address, ", as a node")
        described.advice = "upgrade and protect all nodes, run them as one user, and unset feature.level.max"

    if not settings.protection.is_on:
        described.advice = ""
    return described


def _who(*, login: bool, certificate: bool) -> str:
    return _describe_credentials({"a certificate": certificate, "a login": login})


def _describe_credentials(credentials: Mapping[str, bool]) -> str:
    required = [name for name, is_required in credentials.items() if is_required]
    return "whoever has " + " and ".join(required)


def _anonymous_permissions(settings: Settings) -> str:
    return ", with the rights of User:ANONYMOUS" if settings.protection.has_acls else ""


def _open(name: str, address: Address, permissions: str) -> PortSecurity:
    is_local = is_loopback(address.host)
    who = "any user of its machine" if is_local else "anybody who reaches it"
    exposure = Exposure.MACHINE if is_local else Exposure.NETWORK
    return PortSecurity(name=name, address=str(address), who=who + permissions, exposure=exposure)


def _closed(name: str, address: Address, who: str, advice: str, *, has_tls: bool) -> PortSecurity:
    if has_tls or is_loopback(address.host):
        return PortSecurity(name=name, address=str(address), who=who, exposure=Exposure.NONE)
    return PortSecurity(
        name=name, address=str(address), who=f"{who}, without TLS", exposure=Exposure.TRAFFIC, advice=advice
    )
