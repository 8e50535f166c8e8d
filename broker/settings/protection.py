"""Decides which authentication each port requires.

A node is *protected* if it uses SASL, requires client certificates, or enforces ACLs. This is the only place that
decides so, and it uses the merged settings from all sources.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import NamedTuple

from walrusmq.broker.settings import listeners as listening
from walrusmq.broker.settings.listeners import GATEWAY, LISTEN, PLAINTEXT, PROTOCOL_MAP, Settings
from walrusmq.broker.settings.logins import MECHANISMS, TOKEN_MECHANISM, mechanisms_in
from walrusmq.broker.settings.sources import SettingError
from walrusmq.runtime.network.address import Address, is_loopback
from walrusmq.runtime.text.saved_text import unquoted

#: The settings that affect access control. An empty value for one of them never replaces a value from another source.
GUARDS = re.compile(
    r"(?s)(?:listener\.name\..+\.)?(?:ssl\.(?:client\.auth|ca\.|enabled\.|principal\.|truststore\.location)|sasl\.).*"
    r"|(?:advertised\.)?listeners?|listener\.security\..*|(?:(?:http|gateway|internal)\.)?listen|.*\.protocol"
    r"|controller\.listener\.names|authorizer.*|principal\.builder\.class|max\.connections\.per\.ip\.overrides"
)

_KAFKAS = "org.apache.kafka.common.security."
#: Settings that select Java code for authentication, with the values whose behaviour we implement. Any other value is
#: refused, since ignoring it could admit more clients.
_CHECKS_TOKENS = {
    "sasl.oauthbearer.jwt.validator.class": (
        f"{_KAFKAS}oauthbearer.DefaultJwtValidator",
        f"{_KAFKAS}oauthbearer.BrokerJwtValidator",
    )
}
_CHECKS_CERTIFICATES = {"ssl.trustmanager.algorithm": ("PKIX", "SunX509")}
_NAMES_USERS = {"principal.builder.class": (f"{_KAFKAS}authenticator.DefaultKafkaPrincipalBuilder",)}


class ClientPort(NamedTuple):
    """A listener or the gateway, and the authentication that it requires."""

    name: str
    address: Address
    needs_login: bool
    needs_certificate: bool

    @property
    def is_open(self) -> bool:
        """Whether the port accepts clients without authentication."""
        return not (self.needs_login or self.needs_certificate)


class Protection(NamedTuple):
    """A node's access control. It is fixed at startup, so no change at run time can weaken it."""

    ports: tuple[ClientPort, ...]
    has_acls: bool

    @property
    def has_logins(self) -> bool:
        """Whether any port uses SASL. If so, the HTTP port requires authentication too."""
        return any(port.needs_login for port in self.ports)

    @property
    def is_on(self) -> bool:
        """Whether the node is protected: it has logins, required certificates or ACLs."""
        return self.has_acls or not all(port.is_open for port in self.ports)

    @property
    def certificates_for_http(self) -> str | None:
        """The listener whose client certificates the HTTP port asks for. None if a login is enough for some clients."""
        if any(port.needs_login and not port.needs_certificate for port in self.ports):
            return None
        return next((port.name for port in self.ports if port.needs_certificate), None)


def is_blank_guard(name: str, text: str) -> bool:
    """Whether a setting in `GUARDS` is empty.

    A lone comma counts as empty, because Compose expands ``${A},${B}`` to that if both variables are unset.
    """
    return GUARDS.fullmatch(name) is not None and re.fullmatch(r"[,\s]*+", unquoted(text)) is not None


def protection_of(settings: Settings) -> Protection:
    """Work out how the client ports are protected. Raises SettingError if the listeners can't be read."""
    ports = [(listener.name, listener.protocol, listener.address) for listener in settings.client_listeners]
    if settings.gateway_listen is not None:
        ports.append((GATEWAY, settings.gateway_protocol, settings.gateway_listen))

    return Protection(
        tuple(
            ClientPort(
                name, address, protocol.startswith("SASL"), listening.needs_certificate(settings, name, protocol)
            )
            for name, protocol, address in ports
        ),
        has_acls=settings.value("authorizer") != "none",
    )


def refuse_ignored_checks(settings: Settings, protection: Protection) -> None:
    """Raise SettingError if a setting names custom Java code that would authenticate clients or name their users."""
    accepts_tokens = protection.has_logins and TOKEN_MECHANISM in mechanisms_in(settings.value(MECHANISMS))
    has_tls = any(protocol.endswith("SSL") for _, protocol in listening.client_ports(settings))

    for matters, table in (
        (accepts_tokens, _CHECKS_TOKENS),
        (has_tls, _CHECKS_CERTIFICATES),
        (has_tls or protection.is_on, _NAMES_USERS),
    ):
        for name, usual in table.items():
            if matters and settings.without_effect.get(name, "").strip() not in ("", *usual):
                raise SettingError(
                    f"{name} ({settings.origin(name)}) names a Java class that checks clients, which can't run here: "
                    "remove it if the checks in docs/reference/security.md are enough"
                )


def refuse_open_default(settings: Settings, blanks: Collection[str], *, is_default: bool) -> None:
    """Raise SettingError if the settings imply security, but the only listener is the unprotected default.

    ``blanks`` are the settings that were given an empty value. A node on loopback is only refused if ``listeners`` is
    among them.
    """
    is_blank = "listeners" in blanks
    if settings.listeners or not is_default or (is_loopback(settings.listen.host) and not is_blank):
        return

    asks = {
        PROTOCOL_MAP: maps_to_protection(settings.listener_security_protocol_map),
        "ssl.client.auth": settings.value("ssl.client.auth") == "required",
        **dict.fromkeys(("first.user", MECHANISMS, "ssl.certificate.location"), is_blank),
    }
    for name, is_asking in asks.items():
        if is_asking and settings.is_given(name) and settings.value(name):
            raise SettingError(
                f"{name} ({settings.origin(name)}) asks for TLS or logins, but no listener has them: set listeners"
                f"{', which is empty' if is_blank else ''}. For a port that is open to all, set {LISTEN}"
            )


def maps_to_protection(protocol_map: str) -> bool:
    """Whether a protocol map shows the intent to use TLS or SASL.

    Kafka's default map doesn't: it only maps each protocol's name, including PLAINTEXT, to itself.
    """
    protocols = dict(re.findall(r"(?<![\w-])([\w-]++)\s*+:\s*+(\w++)", protocol_map.upper()))
    return any(
        protocol != PLAINTEXT and (name != protocol or PLAINTEXT not in protocols)
        for name, protocol in protocols.items()
    )
