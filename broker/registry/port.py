"""The schema registry's HTTP port. It authenticates clients as the overview page does, and reports errors as JSON."""

import logging
from collections import Counter
from typing import TYPE_CHECKING

from walrusmq.broker.registry.coordinator import Registry, refusal
from walrusmq.broker.security.host_guard import is_from_browser, is_own_name
from walrusmq.broker.security.page_guard import PageGuard
from walrusmq.broker.server.http import BadHttpRequest, HttpRequest, HttpResponse, HttpServer
from walrusmq.protocol.messages.internal.ask_registry import AskRegistryRequest
from walrusmq.runtime.network.address import Address
from walrusmq.runtime.network.sockets import naming_setting

if TYPE_CHECKING:
    from walrusmq.broker.handlers.context import Services
    from walrusmq.broker.node_parts import NodeParts

logger = logging.getLogger("walrusmq.registry")

MEDIA_TYPE = "application/vnd.schemaregistry.v1+json"
#: The limit on a request's body. It fits a schema of the largest size, with room for JSON's escapes.
MAX_BODY_BYTES = 2 << 20
#: Each producer and consumer has a connection, and all of them may start at once.
MAX_CONNECTIONS = 512
#: The limit on the total size of request bodies in progress, and separately of unsent responses. A chunked body counts
#: as `MAX_BODY_BYTES`.
MAX_BUFFERED_BYTES = 128 << 20
#: An answer up to this size is always sent.
SHORT_ANSWER_BYTES = 64 << 10
#: The port's connections are also limited to ``max.open.files`` divided by this number.
FILES_PER_CONNECTION = 8


class RegistryPort:
    """Listens on ``schema.registry.listen``."""

    def __init__(self, parts: NodeParts, services: Services, registry: Registry, address: Address) -> None:
        settings = parts.settings
        logins = services.logins

        self._parts = parts
        self._registry = registry
        self._scheme = "https" if settings.uses_https(address) else "http"

        is_protected = settings.protection.is_on
        self._guard = PageGuard(settings, parts.lifecycle, logins, parts.encryption.user_of) if is_protected else None
        self._buffered_bytes = 0
        self.responses: Counter[int] = Counter()
        """The number of responses since startup, by HTTP status."""

        addresses = (address, *settings.more_registry_addresses)
        files = settings.max_open_files // FILES_PER_CONNECTION // len(addresses)
        connections = max(min(MAX_CONNECTIONS, files), 1)
        self._servers = {
            each: HttpServer(
                (each.host, each.port),
                {},
                credentials=parts.encryption.for_http(each),
                max_token_bytes=logins.rules.max_frame_bytes if logins is not None and logins.accepts_tokens else 0,
                max_logging_in=connections,
                max_connections=connections,
                api=self._respond,
            )
            for each in addresses
        }
        self._http = self._servers[address]

    async def start(self) -> None:
        """Start listening. Raises OSError, after which `stop` must still be called."""
        for address, server in self._servers.items():
            with naming_setting("schema.registry.listen", address):
                await server.start()

    async def stop(self) -> None:
        for server in self._servers.values():
            await server.stop()

    @property
    def address(self) -> Address:
        """The address that the server is bound to, with its actual port."""
        return Address(*self._http.address)

    @property
    def url(self) -> str:
        return f"{self._scheme}://{self.address}"

    async def _respond(self, request: HttpRequest) -> HttpResponse:
        try:
            self._check_browser(request)
            response = await (self._guard.answer(self._forward, request) if self._guard else self._forward(request))
        except BadHttpRequest as bad:
            response = HttpResponse(bad.status, str(bad).encode())
        except Exception:
            logger.exception("%s %s failed", request.method, request.path)
            response = HttpResponse(500, b"The request failed. The node's log says why.")

        if response.content_type != MEDIA_TYPE:
            response.body = refusal(response.status, response.body.decode().strip()).body
        accepted = request.headers.get("accept", "")
        wants_plain = "application/json" in accepted and MEDIA_TYPE not in accepted
        response.content_type = "application/json" if wants_plain else MEDIA_TYPE

        self.responses[response.status] += 1
        return response

    def _check_browser(self, request: HttpRequest) -> None:
        """Refuse requests that another web site may have made through a browser, by DNS rebinding or a form post."""
        if is_from_browser(request.headers) and not is_own_name(request.host, self._parts.image):
            raise BadHttpRequest(403, f"{request.host} isn't known as a name of this cluster: use an IP address.")
        media_type = request.headers.get("content-type", "").partition(";")[0].strip().lower()
        if request.method == "POST" and "origin" in request.headers and not media_type.endswith("json"):
            raise BadHttpRequest(415, f"Send the header Content-Type: {MEDIA_TYPE}")

    async def _forward(self, request: HttpRequest) -> HttpResponse:
        length = MAX_BODY_BYTES if "transfer-encoding" in request.headers else request.headers.get("content-length", 0)
        size = min(int(length), MAX_BODY_BYTES)
        if self._buffered_bytes + size > MAX_BUFFERED_BYTES:
            return HttpResponse(503, b"Too many schemas are on their way.", headers={"Retry-After": "1"})

        assert request.read_body is not None, "nothing else reads it"
        self._buffered_bytes += size
        try:
            response = await self._registry.ask(
                AskRegistryRequest(
                    method=request.method,
                    target=f"{request.path}?{request.query}",
                    body=await request.read_body(MAX_BODY_BYTES),
                    principal=request.principal,
                    host=request.peer,
                )
            )
        finally:
            self._buffered_bytes -= size

        is_long = request.method in ("GET", "HEAD") and len(response.body) > SHORT_ANSWER_BYTES
        unsent_bytes = sum(server.unsent_bytes for server in self._servers.values())
        if is_long and unsent_bytes + len(response.body) > MAX_BUFFERED_BYTES:
            return HttpResponse(503, b"Too many long answers are on their way.", headers={"Retry-After": "1"})
        return HttpResponse(response.status, bytes(response.body), MEDIA_TYPE)
