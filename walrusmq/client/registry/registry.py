"""A client for a schema registry: ours, or any other with Confluent's REST API."""

import asyncio
import ssl
from collections.abc import Callable, Iterable
from functools import lru_cache
from typing import Any, Literal, NamedTuple
from urllib.parse import quote
from uuid import UUID

from walrusmq.client.registry.http import RegistryError as RegistryError
from walrusmq.client.registry.http import RegistryHttp
from walrusmq.client.registry.http import RegistryUnavailable as RegistryUnavailable

MAX_CACHED_SCHEMAS = 1_000
NO_SUBJECT = 40401
NO_VERSION = 40402
NO_SCHEMA = 40403
"""Values of `RegistryError.code`."""

type Version = int | Literal["latest"]


class Reference(NamedTuple):
    """Points from a name in a schema (an Avro type, a ``$ref`` or an import) to the schema that defines it."""

    name: str
    subject: str
    version: int


class SchemaText(NamedTuple):
    """A schema as a registry stores it. ``schema_type`` is AVRO, JSON or PROTOBUF."""

    text: str
    schema_type: str = "AVRO"
    references: tuple[Reference, ...] = ()


class Registered(NamedTuple):
    """One version of a subject."""

    subject: str
    version: int
    id: int
    schema: SchemaText


class SchemaRegistry:
    """A client for a schema registry. Threads and event loops may share it, and it needs no closing.

    Args:
        urls: One URL or several, which are tried in turn. A URL may contain ``NAME:PASSWORD@``.
        username: The user name for HTTP basic authentication.
        password: That user's password.
        token: A bearer token, or a function that returns one, instead of a user name and a password.
        ssl_context: The TLS settings for ``https`` URLs. The default trusts the system's CAs.
        request_timeout_ms: How long to wait for each URL.
    """

    def __init__(
        self,
        urls: str | Iterable[str] = "http://localhost:8081",
        *,
        username: str | None = None,
        password: str | None = None,
        token: str | Callable[[], str] | None = None,
        ssl_context: ssl.SSLContext | None = None,
        request_timeout_ms: int = 30_000,
    ) -> None:
        self._http = RegistryHttp(
            urls,
            username=username,
            password=password,
            token=token,
            ssl_context=ssl_context,
            request_timeout_ms=request_timeout_ms,
        )
        self._cached = lru_cache(MAX_CACHED_SCHEMAS)(self._fetch)

    def __repr__(self) -> str:
        return f"SchemaRegistry({str(self._http)!r})"

    async def request(self, method: str, path: str, body: object = None) -> Any:
        """Any request of the API. Returns the JSON of the answer. Put subjects into ``path`` with `quoted`."""
        return await asyncio.to_thread(self._http.request, method, path, body)

    async def subjects(self) -> list[str]:
        """The names of the subjects."""
        return _list_of(str, await self.request("GET", "/subjects"))

    async def has(self, subject: str) -> bool:
        """Whether a subject exists, and isn't deleted."""
        try:
            return bool(await self.versions(subject))
        except RegistryError as error:
            if error.code != NO_SUBJECT:
                raise
            return False

    async def versions(self, subject: str) -> list[int]:
        """The numbers of a subject's versions."""
        return _list_of(int, await self.request("GET", f"/subjects/{quoted(subject)}/versions"))

    async def version(self, subject: str, version: Version = "latest", *, deleted: bool = False) -> Registered:
        """One version of a subject. With ``deleted``, it may be soft-deleted."""
        path = f"/subjects/{quoted(subject)}/versions/{version}" + ("?deleted=true" if deleted else "")
        return _parse_registered(await self.request("GET", path))

    async def level(self, subject: str) -> str:
        """The compatibility level that holds for a subject, such as ``BACKWARD``."""
        answer = await self.request("GET", f"/config/{quoted(subject)}?defaultToGlobal=true")
        return str(_field(answer, "compatibilityLevel", str))

    async def cluster_id(self) -> str:
        """The id of the Kafka cluster that stores the schemas."""
        scope = _field(await self.request("GET", "/v1/metadata/id"), "scope", dict)
        return str(_field(_field(scope, "clusters", dict), "kafka-cluster", str))

    async def schema(self, named: int | UUID) -> SchemaText:
        """The schema with this id or GUID. It never changes, so it is cached."""
        return await asyncio.to_thread(self._cached, named)

    def _fetch(self, named: int | UUID) -> SchemaText:
        return _text(self._http.request("GET", f"/schemas/{'guids' if isinstance(named, UUID) else 'ids'}/{named}"))

    async def register(self, subject: str, schema: SchemaText) -> int:
        """Add a version, unless the subject has this schema already. Returns the schema's id."""
        answer = await self.request("POST", f"/subjects/{quoted(subject)}/versions", _body(schema))
        return int(_field(answer, "id", int))

    async def look_up(self, subject: str, schema: SchemaText) -> Registered | None:
        """The subject's version with this schema, if there is one."""
        try:
            return _parse_registered(await self.request("POST", f"/subjects/{quoted(subject)}", _body(schema)))
        except RegistryError as error:
            if error.code not in (NO_SUBJECT, NO_SCHEMA):
                raise
            return None

    async def problems(self, subject: str, schema: SchemaText) -> list[str]:
        """Why the subject's compatibility level refuses this schema. Empty if it doesn't."""
        path = f"/compatibility/subjects/{quoted(subject)}/versions?verbose=true"
        answer = await self.request("POST", path, _body(schema))
        if _field(answer, "is_compatible", bool):
            return []
        return _list_of(str, answer.get("messages") or ["the registry gives no reason"])

    async def delete(self, subject: str, version: Version | None = None, *, permanent: bool = False) -> list[int]:
        """Delete a subject, or one version. Returns the versions. A permanent delete must follow a soft one."""
        path = f"/subjects/{quoted(subject)}" + ("" if version is None else f"/versions/{version}")
        answer = await self.request("DELETE", path + ("?permanent=true" if permanent else ""))
        return _list_of(int, answer if version is None else [answer])


def quoted(subject: str) -> str:
    """A subject as one part of a path. Raises ValueError for a name such as ``..``, which would change the path."""
    if subject in ("", ".", ".."):
        raise ValueError(f"{subject!r} can't be a subject")
    return quote(subject, safe="")


def _body(schema: SchemaText) -> dict[str, object]:
    references = [reference._asdict() for reference in schema.references]
    return {"schema": schema.text, "schemaType": schema.schema_type, "references": references}


def _parse_registered(answer: Any) -> Registered:
    subject = _field(answer, "subject", str)
    version = _field(answer, "version", int)
    return Registered(subject, version, _field(answer, "id", int), _text(answer))


def _text(answer: Any) -> SchemaText:
    text = _field(answer, "schema", str)
    references = tuple(
        Reference(_field(reference, "name", str), _field(reference, "subject", str), _field(reference, "version", int))
        for reference in _list_of(dict, answer.get("references") or [])
    )
    return SchemaText(text, str(answer.get("schemaType") or "AVRO"), references)


def _field(answer: Any, name: str, kind: type) -> Any:
    if not isinstance(answer, dict) or not isinstance(answer.get(name), kind):
        raise RegistryError(f"the schema registry's answer has no valid {name!r}")
    return answer[name]


def _list_of(kind: type, answer: Any) -> list[Any]:
    if not isinstance(answer, list) or not all(isinstance(item, kind) for item in answer):
        raise RegistryError(f"the schema registry's answer isn't a list of {kind.__name__}")
    return answer
