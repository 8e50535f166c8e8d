"""Makes the HTTP pages require the same authentication as the node's Kafka ports. Health probes are exempt."""

from collections.abc import Callable

from walrusmq.broker.lifecycle import Lifecycle
from walrusmq.broker.security.page_logins import after_login
from walrusmq.broker.server.http import HttpRequest, HttpResponse, Page
from walrusmq.broker.server.logins import Logins
from walrusmq.broker.server.mechanisms import PLAIN
from walrusmq.broker.settings import Settings
from walrusmq.broker.settings.listeners import client_ports
from walrusmq.runtime.network.address import is_loopback

NEEDS_CERTIFICATE = (
    b"This page needs a client certificate, the same as for Kafka clients. "
    b"The node asks for one if it has http.security.protocol=SSL.\n"
)
NEEDS_TLS = (
    b"This login would cross the network in clear text, unlike those of Kafka clients. Give the node "
    b"http.security.protocol=SSL. Behind a proxy that adds TLS, set it to PLAINTEXT.\n"
)


class PageGuard:
    """Serves a page only to an authenticated viewer, and only while the node's users and ACLs are up to date."""

    def __init__(
        self, settings: Settings, lifecycle: Lifecycle, logins: Logins | None, user_of: Callable[[bytes], str]
    ) -> None:
        """``user_of`` gives the user that a certificate stands for, or raises ValueError."""
        self._lifecycle = lifecycle
        self._logins = logins
        self._user_of = user_of
        self._needs_certificate = settings.protection.certificates_for_http is not None
        self._is_protocol_stated = settings.http_security_protocol is not None
        self._implies_tls = settings.protection.implies_tls
        self._has_clear_logins = any(protocol == "SASL_PLAINTEXT" for _, protocol in client_ports(settings))
        self._is_opened_on_purpose = settings.is_chosen("http.listen")

    async def answer(self, page: Page, request: HttpRequest) -> HttpResponse:
        """Serve the page, or return an error response that says why the viewer is refused."""
        if not self._lifecycle.is_serving:  # the node's users and ACLs may be outdated
            return HttpResponse(503, b"The node is starting or stopping.\n", headers={"Retry-After": "1"})

        if self._needs_certificate and not self._accepts_certificate(request):
            if request.path != "/metrics" or not self._is_opened_on_purpose:
                return HttpResponse(403, NEEDS_CERTIFICATE)
            request.sees_names = False

        logins = self._logins
        if logins is None:
            return await page(request)

        # Unasked, a password or a token crosses the network in clear text only if it can on a port for Kafka's clients.
        is_safe = self._is_protocol_stated or self._implies_tls or is_loopback(request.peer)
        may_send_password = is_safe or (self._has_clear_logins and PLAIN in logins.rules.mechanisms)
        if not may_send_password and not (self._has_clear_logins and logins.accepts_tokens):
            return HttpResponse(403, NEEDS_TLS)
        return await after_login(
            logins, page, request, accepts_passwords=may_send_password and logins.accepts_passwords
        )

    def _accepts_certificate(self, request: HttpRequest) -> bool:
        if request.certificate is None:
            return False
        try:
            if self._logins is None:  # otherwise the login names the user
                request.principal = f"User:{self._user_of(request.certificate)}"
        except ValueError:
            return False
        return True
