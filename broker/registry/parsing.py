"""Parses, prints and compares schemas in a thread. A schema gets its references from the registry, and nowhere else."""

from __future__ import annotations

import hashlib
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple, TypeVar

from walrusmq.broker.registry.content import MAX_REFERENCES, Content
from walrusmq.broker.registry.errors import Code, Refused
from walrusmq.broker.registry.names import within
from walrusmq.broker.registry.shard import RegistryShard, Version
from walrusmq.schemas.formats import MissingExtra, schema_class
from walrusmq.schemas.limits import MAX_DEPTH
from walrusmq.schemas.schema import InvalidSchema, Problem, Schema

MAX_CACHED_BYTES = 4 << 20
"""The limit on the texts whose parsed schemas are kept."""
MAX_SOURCE_BYTES = 4 << 20
"""The limit on the texts of a schema and all that it refers to."""
MAX_LINKS = 5000
"""The limit on the references in all those schemas. The event loop follows each."""
MIN_CHARGED_BYTES = 4 << 10

T = TypeVar("T")


class Source(NamedTuple):
    """A schema's text with those that it refers to. The thread gets this, and never looks at the shard."""

    content: Content
    references: dict[str, Source]
    is_new: bool = False
    """A text that some registry has accepted before gets fewer checks."""


def source_of(shard: RegistryShard, context: str, content: Content, *, is_new: bool = False) -> Source:
    """Raises Refused for a reference to nothing, and for too many of them."""
    found: dict[Version, Source] = {}
    size = links = 0

    def gather(context: str, content: Content, depth: int) -> Source:
        nonlocal size, links
        size += len(content.text)
        links += len(content.references)
        if depth > MAX_DEPTH or len(found) > MAX_REFERENCES or links > MAX_LINKS or size > MAX_SOURCE_BYTES:
            limits = f"{MAX_REFERENCES} schemas, {MAX_LINKS} links, {MAX_DEPTH} levels and {MAX_SOURCE_BYTES} bytes"
            raise Refused(Code.INVALID_SCHEMA, f"Invalid schema: its references are limited to {limits}.")
        references = {}
        for name, subject, number in content.references:
            target = shard.version(within(context, subject), number)
            if target is None:
                raise no_target(subject, number)
            if target.content.schema_type != content.schema_type:
                why = f"it is {content.schema_type}, but its reference '{name}' is {target.content.schema_type}"
                raise Refused(Code.INVALID_SCHEMA, f"Invalid schema: {why}.")
            if target not in found:
                found[target] = gather(target.context, target.content, depth + 1)
            references[name] = found[target]
        return Source(content, references, is_new and not depth)

    return gather(context, content, 0)


def no_target(subject: str, number: int) -> Refused:
    """The error for a reference to nothing."""
    why = f"it refers to version {number} of subject '{subject}', which doesn't exist. Register that first"
    return Refused(Code.INVALID_SCHEMA, f"Invalid schema: {why}.")


def digest_of(text: str) -> bytes:
    """Stands for a text in comparisons."""
    return hashlib.sha256(text.encode()).digest()


class Parser:
    """Each method raises Refused for an invalid schema. Only the thread touches the cache."""

    def __init__(self, in_thread: Callable[[Callable[[], Any]], Awaitable[Any]]) -> None:
        self._in_thread = in_thread
        self._cache: dict[bytes, tuple[Schema, int]] = {}
        """Each schema with its size. The most recently used is last."""
        self._cached_bytes = 0

    async def canonical(self, source: Source, *, normalize: bool) -> str:
        """The text that is stored and compared."""
        return await self._run(lambda: self._parsed(source).canonical(normalize=normalize))

    async def serialized(self, source: Source) -> str:
        """A Protobuf schema as a descriptor in base64."""
        return await self._run(lambda: str(getattr(self._parsed(source), "serialized")()))  # noqa: B009

    async def problems(self, reader: Source, writer: Source) -> list[Problem]:
        """Why one schema can't read all data of another of the same format."""
        return await self._run(lambda: self._parsed(reader).problems(self._parsed(writer)))

    async def _run(self, work: Callable[[], T]) -> T:
        try:
            result: T = await self._in_thread(work)
        except InvalidSchema as error:
            raise Refused(Code.INVALID_SCHEMA, f"Invalid schema: {error}") from None
        except MissingExtra as error:
            raise Refused(Code.STORE_FAILED, f"The node that leads _schemas lacks a library. {error}") from None
        return result

    def _parsed(self, source: Source) -> Schema:
        return self._parse(source, {})[1]

    def _parse(self, source: Source, done: dict[int, tuple[bytes, Schema]]) -> tuple[bytes, Schema]:
        """The schema and its key in the cache. ``done`` keeps a shared reference from being visited twice."""
        if id(source) not in done:
            content = source.content
            references = {name: self._parse(each, done) for name, each in source.references.items()}
            keys = [(name, key) for name, (key, _) in references.items()]
            key = digest_of(f"{(content.schema_type, source.is_new, keys)}{content.text}")
            entry = self._cache.pop(key, None)
            if entry is None:
                named = {name: schema for name, (_, schema) in references.items()}
                kind = schema_class(content.schema_type)
                schema = (kind.parse if source.is_new else kind.parse_stored)(content.text, named)
                entry = schema, max(len(content.text), MIN_CHARGED_BYTES)
                self._cached_bytes += entry[1]
            self._cache[key] = entry
            while self._cached_bytes > MAX_CACHED_BYTES:
                self._cached_bytes -= self._cache.pop(next(iter(self._cache)))[1]
            done[id(source)] = key, entry[0]
        return done[id(source)]
