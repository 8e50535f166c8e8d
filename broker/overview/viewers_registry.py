"""The schema registry that a page asks. Only a node that has one imports this, and with it the registry's client."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from walrusmq.broker.overview.record_schemas import Decoder, Memory
from walrusmq.broker.overview.segment_map import Json
from walrusmq.broker.overview.topic_schemas import subjects_of
from walrusmq.broker.security.authorizer import Access
from walrusmq.broker.server.http import HttpRequest
from walrusmq.client.registry import RegistryError, SchemaRegistry

if TYPE_CHECKING:
    from walrusmq.broker.handlers.context import Services

REQUEST_TIMEOUT_MS = 2_000


class ViewersRegistry:
    """An outside registry is asked with the node's login. Make it on the node's loop."""

    def __init__(self, node: Services) -> None:
        settings, password = node.settings, node.settings.schema_registry_password
        has_login = settings.schema_registry_username is not None or password is not None
        self._memory = Memory()
        self._outside = None
        if settings.schema_registry_url is not None:
            self._outside = SchemaRegistry(
                settings.schema_registry_url,
                username=(settings.schema_registry_username or "") if has_login else None,
                password=("" if password is None else password.text) if has_login else None,
                request_timeout_ms=REQUEST_TIMEOUT_MS,
            )

    def decoder(self, request: HttpRequest, access: Access) -> Decoder:
        """For one page of records."""
        return Decoder(self._client(request), self._memory, access.identity)

    async def schemas(self, request: HttpRequest, topic: str, wanted: Mapping[str, int | None]) -> Json:
        """The answer of ``/schemas``. Call it on a viewers' thread."""
        try:
            return {"subjects": await subjects_of(self._client(request), topic, wanted), "problem": None}
        except RegistryError as error:
            return {"subjects": [], "problem": f"The schemas can't be shown: {str(error).rstrip('.')}."}

    def _client(self, request: HttpRequest) -> SchemaRegistry:
        assert self._outside is not None
        return self._outside
