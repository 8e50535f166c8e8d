"""A node's TLS files: which port uses which, and reloading them when they change."""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import TYPE_CHECKING

from walrusmq.broker.server.ports import Port
from walrusmq.broker.settings import SettingError, Settings
from walrusmq.broker.settings.listeners import client_ports, refuse_incomplete_tls, tls_setting
from walrusmq.runtime.limits.log_budget import LogInterval
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.work.tasks import Tasks

if TYPE_CHECKING:
    from walrusmq.runtime.network.address import Address
    from walrusmq.runtime.tls.credential_files import TlsOptions
    from walrusmq.runtime.tls.credentials import Credentials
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
        #: The TLS files of the internal port. None if it doesn't use TLS.
        self.between_nodes: Credentials | None = None
        #: The TLS files of the client ports, by listener name.
        self.for_clients: dict[str, Credentials] = {}
        self._https: Credentials | None = None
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
                self.for_clients[name] = self._load(self._options(name, protocol))
        if settings.has_node_tls:
            self.between_nodes = self._load(self._options_for_nodes())

        http_ports = (settings.http_listen, settings.schema_registry_listen, *settings.more_registry_addresses)
        if any(map(settings.uses_https, filter(None, http_ports))):
            self._https = self._load(self._options_for_http())
        self._refuse_useless_gateway()

        if self._all:
            self._user_of = _principal_rules(settings)
            self._warn_of_expiry()
            self._tasks.every(lambda: CHECK_S, self._check, "reading the TLS files")

    async def stop(self) -> None:
        """Stop watching the files."""
        await self._tasks.end()

    def port(self, name: str, protocol: str, key: str) -> Port:
        """A port for clients, with its certificate if it needs one."""
        credentials = self.for_clients[name] if protocol.endswith("SSL") else None
        return Port(name, protocol, key, credentials, self._user_of)

    def for_http(self, address: Address) -> Credentials | None:
        """The TLS files of the overview page or the schema registry on this address. None for plain HTTP."""
        return self._https if self._settings.uses_https(address) else None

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

    def _options_for_nodes(self) -> TlsOptions:
        """If TLS is only the default, the certificates may be fit for nothing but clients' ports.

        So neither node checks the other's. Both prove ``cluster.secret`` in a way that only holds for this connection.
        """
        settings = self._settings
        options = self._options_for_other_port()
        if settings.security_inter_broker_protocol is None:
            return replace(options, ca=None, client_auth="none", allows_plaintext=True, trusts_any_server=True)
        return replace(
            options, client_auth="required", is_for_nodes=True, allows_plaintext=settings.allow_plaintext_nodes
        )

    def _options_for_http(self) -> TlsOptions:
        """A client certificate is optional in the handshake, since health probes have none.

        `PageGuard` requires it for the other pages.
        """
        options = self._options_for_other_port()
        followed = self._settings.protection.certificates_for_http
        if followed is None:
            return replace(options, client_auth="none")

        like = self.for_clients[followed].options
        return replace(options, client_auth="requested", ca=like.ca, ca_password=like.ca_password)

    def _options_for_other_port(self) -> TlsOptions:
        """The node's own files. If only its listeners have some, those of the first."""
        if self._settings.ssl_certificate_location is None:
            return next(iter(self.for_clients.values())).options
        return self._options("", "SSL")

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

    def _options(self, listener: str, protocol: str) -> TlsOptions:
        from walrusmq.runtime.tls.credential_files import TlsOptions

        settings = self._settings
        certificate = tls_setting(settings, listener, protocol, "ssl.certificate.location")
        key = tls_setting(settings, listener, protocol, "ssl.key.location")
        password = tls_setting(settings, listener, protocol, "ssl.key.password")
        ca = tls_setting(settings, listener, protocol, "ssl.ca.location")
        ca_password = tls_setting(settings, listener, protocol, "ssl.ca.password")
        asked = tls_setting(settings, listener, protocol, "ssl.client.auth")

        enabled = settings.ssl_enabled_protocols.strip().lower()
        versions = tuple(version for version in VERSIONS if version.lower() in enabled or not enabled)
        if not versions:
            where = settings.origin("ssl.enabled.protocols")
            raise SettingError(f"ssl.enabled.protocols ({where}) must have {' or '.join(VERSIONS)}")

        return TlsOptions(
            certificate=certificate,
            key=key,
            key_password=password and password.text,
            ca=ca,
            ca_password=ca_password and ca_password.text,
            client_auth=asked,
            versions=versions,
        )

    def _load(self, options: TlsOptions) -> Credentials:
        from walrusmq.runtime.tls.credential_files import BadCredentials
        from walrusmq.runtime.tls.credentials import Credentials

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
        from walrusmq.runtime.tls.credential_files import BadCredentials, day_of
        from walrusmq.runtime.tls.credentials import fingerprint, load, with_present_cas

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
        from walrusmq.runtime.tls.credential_files import day_of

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
