"""Decides which authentication each port requires and which ports use TLS, and refuses what would protect nothing.

A node is *protected* if it uses SASL, requires client certificates, or enforces ACLs. This is the only place that
decides so, and it uses the merged settings from all sources.
"""

import re
from typing import NamedTuple

from walrusmq.broker.settings import listeners as listening
from walrusmq.broker.settings.listeners import GATEWAY, LISTEN, PLAINTEXT, PROTOCOL_MAP, Settings
from walrusmq.broker.settings.logins import KEYS, MECHANISMS, TOKEN_MECHANISM, mechanisms_in
from walrusmq.broker.settings.sources import SettingError
from walrusmq.runtime.network.address import Address, is_loopback
from walrusmq.runtime.text.saved_text import unquoted

#: The settings that affect access control. An empty value for one of them never replaces a value from another source.
GUARDS = re.compile(
    r"(?s)(?:listener\.name\..+\.)?(?:ssl\.(?:client\.auth|ca\.|cipher\.|enabled\.|principal\.|truststore\.location)|sasl\.).*"
    r"|(?:advertised\.)?listeners?|listener\.security\..*|(?:(?:http|gateway|internal)\.)?listen|.*\.protocol"
    r"|controller\.listener\.names|authorizer.*|principal\.builder\.class|max\.connections\.per\.ip\.overrides"
)

CLIENT_AUTH = "ssl.client.auth"
CIPHERS = "ssl.cipher.suites"
BETWEEN_NODES = "security.inter.broker.protocol"
FOR_HTTP = "http.security.protocol"
SAMPLE_SECRETS = ("the same long secret on all nodes", "change this before others can reach it")
"""The values of ``cluster.secret`` in the manual and in ``deploy/compose.yaml``."""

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
    implies_tls: bool
    """Whether a listener has TLS, and those without are on loopback. The node's other ports then do the same."""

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

    in_clear = [listener for listener in settings.client_listeners if not listener.protocol.endswith("SSL")]
    has_tls = len(in_clear) < len(settings.client_listeners)

    return Protection(
        tuple(
            ClientPort(
                name, address, protocol.startswith("SASL"), listening.needs_certificate(settings, name, protocol)
            )
            for name, protocol, address in ports
        ),
        has_acls=settings.value("authorizer") != "none",
        implies_tls=has_tls and all(is_loopback(listener.address.host) for listener in in_clear),
    )


def uses_tls(protocol: str | None, address: Address, *, is_implied: bool) -> bool:
    """Whether a port that isn't for Kafka's clients has TLS. ``protocol`` is its setting, which may be unset."""
    return protocol == "SSL" or (protocol is None and is_implied and not is_loopback(address.host))


def names_tls_listener_for_nodes(settings: Settings) -> bool:
    """Whether Kafka's ``inter.broker.listener.name`` asks for TLS between nodes."""
    name = settings.without_effect.get("inter.broker.listener.name", "").strip().upper()
    return any(listener.name == name and listener.protocol.endswith("SSL") for listener in settings.client_listeners)


def ignored_check(settings: Settings, protection: Protection, name: str, text: str) -> str | None:
    """Why the node can't do what this value of one of Kafka's settings asks for. None if ignoring it is harmless."""
    accepts_tokens = protection.has_logins and TOKEN_MECHANISM in mechanisms_in(settings.value(MECHANISMS))
    has_tls = _has_tls(settings)
    if name == CIPHERS and has_tls and text.strip():
        return (
            "limits the ciphers, which can't be chosen here: remove it if those in docs/reference/security.md are "
            "enough, or replace it with ssl.enabled.protocols=TLSv1.3"
        )

    for matters, table in (
        (accepts_tokens, _CHECKS_TOKENS),
        (has_tls, _CHECKS_CERTIFICATES),
        (has_tls or protection.is_on, _NAMES_USERS),
    ):
        if matters and name in table and text.strip() not in ("", *table[name]):
            return (
                "names a Java class that checks clients, which can't run here: remove it if the checks in "
                "docs/reference/security.md are enough"
            )
    return None


def refuse_false_protection(settings: Settings, protection: Protection) -> None:
    """Raise SettingError if a setting asks for a protection that the node wouldn't have."""
    for name in settings.without_effect:
        if why := ignored_check(settings, protection, name, settings.text(name) or ""):
            raise SettingError(f"{name} ({settings.origin(name)}) {why}")

    _refuse_open_default(settings, protection)
    _refuse_unasked_certificates(settings, protection)
    _refuse_missing_authorizer(settings)

    if protection.is_on and has_sample_secret(settings):
        raise SettingError(
            f"cluster.secret ({settings.origin('cluster.secret')}) is a published sample, with which anybody could "
            "join and read everything: make one with `openssl rand -hex 32`. In a running cluster, keep the sample as "
            "previous.cluster.secret until all nodes have the new one"
        )


def has_sample_secret(settings: Settings) -> bool:
    """Whether anybody can look ``cluster.secret`` up."""
    secret = settings.value("cluster.secret")
    return secret is not None and secret.text.strip().strip("\"' ") in SAMPLE_SECRETS


def open_listener(settings: Settings) -> str:
    """The setting that opens the port of ``listen`` to everybody on purpose."""
    return f"listeners=PLAINTEXT://{settings.listen}"


def _refuse_open_default(settings: Settings, protection: Protection) -> None:
    """Only ``listeners`` opens a port on purpose. ``listen`` is often given elsewhere than the security settings."""
    if settings.listeners:
        return

    # The gateway may have the logins. The port that our container image opens would be a way around it.
    is_unasked = not settings.is_chosen(LISTEN) and not is_loopback(settings.listen.host)
    lacks_logins = is_unasked or not protection.has_logins
    asks = {
        PROTOCOL_MAP: lacks_logins and maps_to_protection(settings.listener_security_protocol_map),
        CLIENT_AUTH: settings.value(CLIENT_AUTH) == "required" and (is_unasked or not _needs_certificates(protection)),
        **dict.fromkeys(("first.user", MECHANISMS, KEYS), lacks_logins),
        "ssl.certificate.location": not _has_tls(settings),
    }

    for name, is_asking in asks.items():
        if is_asking and settings.is_given(name) and settings.value(name):
            protocol = "SSL" if name.startswith("ssl.") else "SASL_SSL"
            raise SettingError(
                f"{name} ({settings.origin(name)}) asks for TLS or logins, but no listener has them: set "
                f"listeners={protocol}://{settings.listen}. For a port that is open to all, set "
                f"{open_listener(settings)}"
            )


def _refuse_unasked_certificates(settings: Settings, protection: Protection) -> None:
    """As in Kafka, ``ssl.client.auth`` doesn't apply to SASL_SSL. So it may apply to nothing, although there is TLS."""
    if settings.value(CLIENT_AUTH) != "required" or _needs_certificates(protection):
        return

    for listener in settings.client_listeners:
        own = settings.of_listeners.get(listening.override_name(listener.name), {})
        if listener.protocol == "SASL_SSL" and CLIENT_AUTH not in own:
            raise SettingError(
                f"{CLIENT_AUTH} ({settings.origin(CLIENT_AUTH)}) asks for clients' certificates, but doesn't apply to "
                f"SASL_SSL: set listener.name.{listener.name.lower()}.{CLIENT_AUTH} to required. If passwords are "
                "enough, set that to none"
            )


def _refuse_missing_authorizer(settings: Settings) -> None:
    if settings.is_given("authorizer"):
        return

    for name, is_asking in (
        ("super.users", (settings.value("super.users") or "").strip(" ;")),
        ("allow.everyone.if.no.acl.found", not settings.value("allow.everyone.if.no.acl.found")),
    ):
        if is_asking and settings.is_given(name):
            raise SettingError(
                f"{name} ({settings.origin(name)}) asks for ACLs, but nothing enforces them: set authorizer=standard. "
                "To let every client do everything, set authorizer=none"
            )


def _needs_certificates(protection: Protection) -> bool:
    return any(port.needs_certificate for port in protection.ports)


def _has_tls(settings: Settings) -> bool:
    protocols = [protocol for _, protocol in listening.client_ports(settings)]
    protocols += [settings.value(FOR_HTTP), settings.value(BETWEEN_NODES)]
    return any(protocol in ("SSL", "SASL_SSL") for protocol in protocols)


def maps_to_protection(protocol_map: str) -> bool:
    """Whether a protocol map shows the intent to use TLS or SASL.

    Kafka's default map doesn't: it only maps each protocol's name, including PLAINTEXT, to itself.
    """
    protocols = dict(re.findall(r"(?<![\w-])([\w-]++)\s*+:\s*+(\w++)", protocol_map.upper()))
    return any(
        protocol != PLAINTEXT and (name != protocol or PLAINTEXT not in protocols)
        for name, protocol in protocols.items()
    )
