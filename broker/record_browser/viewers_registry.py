"""Connects the overview page to a schema registry. It is imported only if the node has a registry to ask."""

import asyncio
from collections.abc import Mapping
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

from walrusmq.broker.metadata.topics import SCHEMAS_TOPIC
from walrusmq.broker.record_browser.record_forms import Json
from walrusmq.broker.record_browser.record_schemas import Decoder, SchemaCache
from walrusmq.broker.security.authorizer import Access
from walrusmq.broker.server.http import HttpRequest
from walrusmq.client.registry.http import SERVER_ERROR, RegistryHttp, RegistryUnavailable
from walrusmq.client.registry.registry import NO_SUBJECT, NO_VERSION, Registered, RegistryError, SchemaRegistry
from walrusmq.schemas.limits import MAX_SCHEMA_BYTES

if TYPE_CHECKING:
    from walrusmq.broker.handlers.context import Services

REQUEST_TIMEOUT_MS = 2_000

MAX_VERSIONS = 1_000
"""The limit on the version numbers that are listed for a subject. The newest are kept."""


class InNode(RegistryHttp):
    """Calls the cluster's own registry directly, in place of HTTP.

    It only reads, and does so with a viewer's permissions.
    """

    def __init__(self, node: Services, loop: asyncio.AbstractEventLoop, viewer: HttpRequest) -> None:
        self._node = node
        self._loop = loop
        self._viewer = viewer

    def __str__(self) -> str:
        return "this cluster"

    def request(self, method: str, path: str, body: object = None) -> Any:
        """Serve a GET. This blocks, so never call it on the node's event loop. Raises RegistryError."""
        assert method == "GET", "the page changes nothing"
        asked = asyncio.run_coroutine_threadsafe(self._ask(path), self._loop)
        try:
            status, answer = asked.result(REQUEST_TIMEOUT_MS / 1000)
        except TimeoutError:
            asked.cancel()
            raise RegistryUnavailable("the schema registry didn't answer in time") from None
        if status == HTTPStatus.OK:
            return answer
        kind = RegistryUnavailable if status >= SERVER_ERROR else RegistryError
        raise kind(answer["message"], status, answer["error_code"])

    async def _ask(self, path: str) -> tuple[int, Any]:
        assert self._node.registry is not None, "the page has checked that"
        if SCHEMAS_TOPIC not in self._node.image.topics_by_name:  # asking the registry would create it
            return HTTPStatus.NOT_FOUND, {"message": "The registry has no schemas.", "error_code": NO_SUBJECT}
        return await self._node.registry.read(path, self._viewer.principal, self._viewer.peer)


class InNodeClient(SchemaRegistry):
    """A registry client whose requests go to this node's own registry, without HTTP."""

    def __init__(self, transport: InNode) -> None:
        super().__init__()
        self._http = transport


class ViewersRegistry:
    """Uses the external registry if one is configured, with the node's credentials, or else the cluster's own.

    Create it on the node's event loop.
    """

    def __init__(self, node: Services) -> None:
        settings = node.settings
        password = node.settings.schema_registry_password
        has_login = settings.schema_registry_username is not None or password is not None
        self._node = node
        self._loop = asyncio.get_running_loop()
        self._memory = SchemaCache()
        self._outside = None
        if settings.schema_registry_url is not None:
            password_text = "" if password is None else password.text
            self._outside = SchemaRegistry(
                settings.schema_registry_url,
                username=(settings.schema_registry_username or "") if has_login else None,
                password=password_text if has_login else None,
                request_timeout_ms=REQUEST_TIMEOUT_MS,
            )

    def decoder(self, request: HttpRequest, access: Access) -> Decoder:
        """Create a decoder for one page of records."""
        return Decoder(self._client(request), self._memory, access.identity)

    async def schemas(self, request: HttpRequest, topic: str, wanted: Mapping[str, int | None]) -> Json:
        """Build the response to ``/schemas``. Call it on a `ViewersThread`."""
        try:
            return {"subjects": await subjects_of(self._client(request), topic, wanted), "problem": None}
        except RegistryError as error:
            return {"subjects": [], "problem": f"The schemas can't be shown: {str(error).rstrip('.')}."}

    def _client(self, request: HttpRequest) -> SchemaRegistry:
        if self._outside is not None:
            return self._outside
        return InNodeClient(InNode(self._node, self._loop, request))


async def subjects_of(registry: SchemaRegistry, topic: str, wanted: Mapping[str, int | None]) -> list[Json]:
    """Describe a topic's key and value subjects. Raises RegistryError.

    ``wanted`` maps ``key`` and ``value`` to the version to show, or to None for the latest.

    A subject that the viewer may not read is left out, like one that doesn't exist.
    """
    found = []
    for part, version in wanted.items():
        try:
            if versions := sorted(await registry.versions(subject := f"{topic}-{part}")):
                found.append({"part": part} | await _subject(registry, subject, versions, version))
        except RegistryError as error:
            if error.code not in (NO_SUBJECT, NO_VERSION) and error.status != HTTPStatus.FORBIDDEN:
                raise
    return found


async def _subject(registry: SchemaRegistry, subject: str, versions: list[int], wanted: int | None) -> Json:
    at = versions.index(wanted) if wanted in versions else len(versions) - 1
    return {
        "subject": subject,
        "versions": versions[-MAX_VERSIONS:],
        "shown": _version(await registry.version(subject, versions[at])),
        "previous": _version(await registry.version(subject, versions[at - 1])) if at else None,
    }


def _version(registered: Registered) -> Json:
    text, schema_type, references = registered.schema
    return {
        "version": registered.version,
        "id": registered.id,
        "type": schema_type,
        "text": text[:MAX_SCHEMA_BYTES],
        "references": [reference._asdict() for reference in references],
    }
