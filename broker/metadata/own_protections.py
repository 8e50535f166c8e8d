"""Lists the ways in which a node can keep clients out, for its profile. Each has a setting that turns it off.

Nodes of different versions compare protections by their names, so the names must never change.
"""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from walrusmq.broker.settings.listeners import (
    GATEWAY,
    PROTOCOL_MAP,
    client_ports,
    followed_by_gateway,
    override_name,
)
from walrusmq.broker.settings.logins import ANY_ISSUER, ISSUER, MECHANISMS, TOKEN_MECHANISM, mechanisms_in
from walrusmq.broker.settings.node_settings import Settings
from walrusmq.broker.settings.protection import BETWEEN_NODES, FOR_HTTP, open_listener
from walrusmq.runtime.network.address import Address, is_loopback

AUTHORIZER = "authorizer"
NODE_TLS = "TLS between nodes"
SOME_LOGINS = "listeners with logins"
SASL = "SASL"
CERTIFICATES = "ssl.client.auth=required"
LAST_LEVEL_WITHOUT_NODE_TLS = 10
"""Releases up to this feature level use TLS between nodes only if their settings say so."""


class OwnProtection(NamedTuple):
    """A protection that applies to this node."""

    name: str
    is_on: bool
    way_off: str
    """The setting, with its value, that goes without the protection on purpose."""
    is_stated: bool
    """Whether the node was started with that setting, whatever its value."""


def protections_of(settings: Settings) -> Iterator[OwnProtection]:
    """Each protection that applies to this node. A certificate counts as a login."""
    protection = settings.protection
    yield _by_setting(settings, AUTHORIZER, "authorizer=none", is_on=protection.has_acls)
    if protection.has_acls:
        name = "allow.everyone.if.no.acl.found"
        yield _by_setting(settings, f"{name}=false", f"{name}=true", is_on=not settings.allow_everyone_if_no_acl_found)

    for name, is_on in _of_all_listeners(settings):
        yield OwnProtection(name, is_on, open_listener(settings), is_stated=bool(settings.listeners))

    has_https = any(map(settings.uses_https, _http_ports(settings)))
    if has_https or serves_http_beyond_loopback(settings):
        yield _by_setting(settings, f"{FOR_HTTP}=SSL", f"{FOR_HTTP}=PLAINTEXT", is_on=has_https)
    if not _may_return_to_plaintext(settings):
        yield _by_setting(settings, NODE_TLS, f"{BETWEEN_NODES}=PLAINTEXT", is_on=settings.has_node_tls)

    yield from _of_each_port(settings)

    if settings.has_logins and TOKEN_MECHANISM in mechanisms_in(settings.value_at_start(MECHANISMS)):
        yield _by_setting(settings, ISSUER, f"{ANY_ISSUER}=true", is_on=bool(settings.sasl_oauthbearer_expected_issuer))


def serves_http_beyond_loopback(settings: Settings) -> bool:
    """Whether other machines can reach the overview page or the schema registry."""
    return not all(is_loopback(address.host) for address in _http_ports(settings))


def ports_with_logins(protections: Iterable[str]) -> set[str]:
    """The names of the ports that these protections give SASL or client certificates."""
    parts = (name.partition(" on ") for name in protections)
    return {port for kind, _, port in parts if kind in (SASL, CERTIFICATES)}


def _http_ports(settings: Settings) -> list[Address]:
    addresses = (settings.http_listen, settings.schema_registry_listen, *settings.more_registry_addresses)
    return [address for address in addresses if address is not None]


def _of_all_listeners(settings: Settings) -> Iterator[tuple[str, bool]]:
    ports = settings.protection.ports
    open_ports = [port for port in ports if port.is_open]
    has_logins = len(open_ports) < len(ports)

    yield SOME_LOGINS, has_logins
    if has_logins:
        yield "logins on all listeners", not open_ports
        yield "logins on all listeners beyond loopback", all(is_loopback(port.address.host) for port in open_ports)
    yield "TLS on all listeners", all(protocol.endswith("SSL") for _, protocol in client_ports(settings))


def _of_each_port(settings: Settings) -> Iterator[OwnProtection]:
    for port, (name, protocol) in zip(settings.protection.ports, client_ports(settings), strict=True):
        # A listener that keeps its name can change its protocol only through the map.
        way_off = f"gateway.security.protocol={protocol}" if name == GATEWAY else f"{PROTOCOL_MAP}={name}:{protocol}"
        has_tls = protocol.endswith("SSL")
        yield _by_setting(settings, f"{SASL} on {name}", way_off, is_on=port.needs_login)
        yield _by_setting(settings, f"TLS on {name}", way_off, is_on=has_tls)

        if has_tls:
            yield OwnProtection(
                f"{CERTIFICATES} on {name}",
                is_on=port.needs_certificate,
                way_off=f"listener.name.{name.lower()}.ssl.client.auth=none",
                is_stated=_states_client_auth(settings, name, protocol),
            )


def _states_client_auth(settings: Settings, name: str, protocol: str) -> bool:
    followed = followed_by_gateway(settings) if name == GATEWAY and not settings.gateway_security_protocol else None
    names = [name] if followed is None else [name, followed.name]
    has_own = any("ssl.client.auth" in settings.of_listeners.get(override_name(each), {}) for each in names)
    return has_own or (protocol == "SSL" and settings.is_stated("ssl.client.auth"))


def _may_return_to_plaintext(settings: Settings) -> bool:
    """Whether the node has TLS between nodes only by default, and may be rolled back to a release without that."""
    held_level = settings.feature_level_max
    is_held = held_level is not None and held_level <= LAST_LEVEL_WITHOUT_NODE_TLS
    return is_held and settings.has_node_tls and settings.security_inter_broker_protocol is None


def _by_setting(settings: Settings, name: str, way_off: str, *, is_on: bool) -> OwnProtection:
    return OwnProtection(name, is_on, way_off, is_stated=settings.is_stated(way_off.partition("=")[0]))
