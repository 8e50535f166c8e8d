"""A node's TLS files: which port uses which, and reloading them when they change."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

from walrusmq.broker.server.ports import Port
from walrusmq.broker.settings import SettingError, Settings
from walrusmq.broker.settings.listeners import client_ports, refuse_incomplete_tls, tls_setting
from walrusmq.runtime.limits.log_budget import LogInterval
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.work.tasks import Tasks

if TYPE_CHECKING:
    from walrusmq.runtime.tls.credentials import Credentials, TlsOptions
    from walrusmq.runtime.tls.handshakes import TlsDialer

logger = logging.getLogger("walrusmq.tls")

#: How often the files are read.
CHECK_S = 1.0
#: Changed files are loaded only after they have stayed the same for this long, because a certificate and its key aren't
#: replaced at the same moment.
SETTLE_S = 0.2
#: The log warns once a day about a certificate that expires within this time.
EXPIRY_WARNING_S = 14 * 86_400
DAY_S = 86_400
VERSIONS = ("TLSv1.2", "TLSv1.3")


class Encryption:
    """Gives each port its TLS files, and reloads them. The TLS modules are imported only if a port uses TLS."""

    def __init__(self, settings: Settings) -> None:
        #: The TLS files of the internal port and of the HTTP port. Each is None if its port doesn't use TLS.
        self.between_nodes: Credentials | None = None
        self.http: Credentials | None = None
        #: The TLS files of the client ports, by listener name.
        self.for_clients: dict[str, Credentials] = {}
        self._settings = settings
        self._user_of: Callable[[str], str] = str
        self._all: dict[TlsOptions, Credentials] = {}
        self._problems: dict[TlsOptions, str] = {}
        self._expiry_warnings = LogInterval(DAY_S)
        self._tasks = Tasks(logger)

    def start(self) -> None:
        """Load the files, and watch them. Raises SettingError."""
        settings = self._settings
        refuse_incomplete_tls(settings)

        for name, protocol in client_ports(settings):
            if protocol.endswith("SSL"):
                self.for_clients[name] = self._load(name, protocol)
        if settings.security_inter_broker_protocol == "SSL":
            self.between_nodes = self._load("", "SSL", "required", is_for_nodes=True)
        if settings.http_security_protocol == "SSL":
            self.http = self._load_for_http()
        self._refuse_useless_gateway()

        if self._all:
            self._user_of = _principal_rules(settings)
            self._warn_of_expiry()
            self._tasks.every(lambda: CHECK_S, self._check, "reading the TLS files")
        elif settings.ssl_certificate_location is not None:
            logger.warning("ssl.certificate.location is set, but no port uses TLS: add SSL://host:port to listeners")

        if settings.ssl_client_auth != "none" and all(protocol != "SSL" for _, protocol in client_ports(settings)):
            logger.warning(
                "ssl.client.auth only applies to listeners with the protocol SSL, and there is none. For SASL_SSL, set "
                "listener.name.NAME.ssl.client.auth"
            )

    async def stop(self) -> None:
        """Stop watching the files."""
        await self._tasks.end()

    def port(self, name: str, protocol: str, key: str) -> Port:
        """A port for clients, with its certificate if it needs one."""
        credentials = self.for_clients[name] if protocol.endswith("SSL") else None
        return Port(name, protocol, key, credentials, self._user_of)

    def user_of(self, certificate: bytes) -> str:
        """The user that a client's certificate, in DER, stands for. Raises ValueError."""
        from walrusmq.runtime.tls.certificate import read_certificate

        return self._user_of(read_certificate(certificate).subject)

    def dialer(self, listeners: Iterable[str]) -> TlsDialer | None:
        """Return a dialer with the TLS files of the first encrypted listener given, or else of any encrypted port."""
        found = [self.for_clients[name] for name in listeners if name in self.for_clients] + [*self._all.values()]
        if not found:
            return None
        from walrusmq.runtime.tls.handshakes import TlsDialer

        return TlsDialer(found[0])

    @property
    def has_bad_files(self) -> bool:
        """Whether files have changed in a way that can't be used, so that the next start would fail."""
        return bool(self._problems)

    @property
    def expiries_s(self) -> dict[str, float]:
        """The expiry time of each certificate in use, in seconds since 1970, by file."""
        return {
            path: at_s for credentials in self._all.values() for path, at_s in credentials.loaded.expiries_s.items()
        }

    def _load_for_http(self) -> Credentials:
        """Load the HTTP port's files.

        A client certificate is optional in the handshake, since health probes have none. `PageGuard` requires it for
        the other pages.
        """
        followed = self._settings.protection.certificates_for_http
        if followed is None:
            return self._load("", "SSL", "none")
        return self._load("", "SSL", "requested", trusts_like=followed)

    def _refuse_useless_gateway(self) -> None:
        """Raise SettingError if the listener that the gateway forwards to would reject the gateway's certificate."""
        settings = self._settings
        used = next(
            (listener.name for listener in settings.client_listeners if listener.protocol == settings.gateway_protocol),
            "",
        )
        if settings.gateway_listen is None or used not in self.for_clients:
            return
        from walrusmq.runtime.tls.credentials import own_refusal

        credentials = self.for_clients[used]
        if why := own_refusal(credentials.loaded.accepting, credentials.loaded.dialing):
            raise SettingError(
                f"the gateway presents {credentials.options.certificate} to the listener {used}, which refuses it: "
                f"{why}. With ssl.client.auth, it must allow both serverAuth and clientAuth"
            )

    def _load(
        self,
        listener: str,
        protocol: str,
        client_auth: str | None = None,
        *,
        is_for_nodes: bool = False,
        trusts_like: str | None = None,
    ) -> Credentials:
        from walrusmq.runtime.tls.credentials import BadCredentials, Credentials, TlsOptions

        settings = self._settings
        certificate = tls_setting(settings, listener, protocol, "ssl.certificate.location")
        key = tls_setting(settings, listener, protocol, "ssl.key.location")
        password = tls_setting(settings, listener, protocol, "ssl.key.password")
        ca = tls_setting(settings, trusts_like or listener, protocol, "ssl.ca.location")
        ca_password = tls_setting(settings, trusts_like or listener, protocol, "ssl.ca.password")
        asked = tls_setting(settings, listener, protocol, "ssl.client.auth")

        enabled = settings.ssl_enabled_protocols.strip().lower()
        versions = tuple(version for version in VERSIONS if version.lower() in enabled or not enabled)
        if not versions:
            where = settings.origin("ssl.enabled.protocols")
            raise SettingError(f"ssl.enabled.protocols ({where}) must have {' or '.join(VERSIONS)}")

        options = TlsOptions(
            certificate=certificate,
            key=key,
            key_password=password and password.text,
            ca=ca,
            ca_password=ca_password and ca_password.text,
            client_auth=client_auth or asked,
            versions=versions,
            is_for_nodes=is_for_nodes,
            allows_plaintext=is_for_nodes and settings.allow_plaintext_nodes,
        )

        try:
            if options not in self._all:
                self._all[options] = Credentials(options)
        except BadCredentials as error:
            raise SettingError(str(error)) from None
        return self._all[options]

    async def _check(self) -> None:
        reported: set[str] = set()  # several ports may use the same files
        for credentials in self._all.values():
            level, news = await self._reload(credentials)
            if news and news not in reported:
                reported.add(news)
                logger.log(level, "%s", news)
        self._warn_of_expiry()

    async def _reload(self, credentials: Credentials) -> tuple[int, str]:
        """Load the files if they have changed. Returns what to log, if anything. Bad files are tried again."""
        from walrusmq.runtime.tls.credentials import BadCredentials, day_of, fingerprint, load, with_present_cas

        options = credentials.options
        try:
            seen = await asyncio.to_thread(fingerprint, options)
            if seen == credentials.loaded.fingerprint:
                self._problems.pop(options, None)
                return logging.INFO, ""

            await asyncio.sleep(SETTLE_S)
            if seen != await asyncio.to_thread(fingerprint, options):
                return logging.INFO, ""

            try:
                credentials.loaded = await asyncio.to_thread(load, options)
            except BadCredentials:
                with contextlib.suppress(BadCredentials, OSError):  # the first error is the one to report
                    credentials.loaded = await asyncio.to_thread(with_present_cas, options, credentials.loaded)
                raise
        except BadCredentials as error:
            is_new = self._problems.get(options) != str(error)
            self._problems[options] = str(error)
            return logging.ERROR, f"keeping the TLS files that were loaded before: {error}" if is_new else ""

        self._problems.pop(options, None)
        until = day_of(credentials.loaded.expiries_s[options.certificate])
        return logging.INFO, f"reloaded the TLS files: {options.certificate} is valid until {until}"

    def _warn_of_expiry(self) -> None:
        from walrusmq.runtime.tls.credentials import day_of

        now_s = clocks.wall_s()
        for path, at_s in self.expiries_s.items():
            if at_s - now_s < EXPIRY_WARNING_S and self._expiry_warnings.admit(now_s, path):
                logger.warning("the certificate in %s is only valid until %s: renew it", path, day_of(at_s))


def _principal_rules(settings: Settings) -> Callable[[str], str]:
    from walrusmq.broker.settings.principal_rules import PrincipalRules

    try:
        return PrincipalRules(settings.ssl_principal_mapping_rules).user_of
    except ValueError as error:
        raise SettingError(
            f"ssl.principal.mapping.rules ({settings.origin('ssl.principal.mapping.rules')}): {error}"
        ) from None
