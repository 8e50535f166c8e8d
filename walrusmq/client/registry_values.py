"""Turns values into records that name a schema, and back."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any
from uuid import UUID

from walrusmq.client.registry import SchemaRegistry, SchemaText
from walrusmq.schemas.formats import MissingExtra, schema_class
from walrusmq.schemas.framing import frame
from walrusmq.schemas.schema import InvalidSchema, Schema

MAX_REFERENCES = 200
"""For one schema, direct or not. This also ends a circle."""


async def parsed(registry: SchemaRegistry, schema: SchemaText) -> Schema:
    """Parse a schema with its references, off the event loop. Raises RegistryError and InvalidSchema."""
    known: dict[tuple[str, int], Schema] = {}
    asked = 0

    async def parse(text: SchemaText) -> Schema:
        nonlocal asked
        references = {}
        for name, subject, version in text.references:
            if (subject, version) not in known:
                if (asked := asked + 1) > MAX_REFERENCES:
                    raise InvalidSchema(f"the schema has more than {MAX_REFERENCES} references")
                known[subject, version] = await parse((await registry.version(subject, version)).schema)
            references[name] = known[subject, version]
        try:
            return await asyncio.to_thread(lambda: schema_class(text.schema_type).parse(text.text, references))
        except (MissingExtra, ImportError) as error:
            raise InvalidSchema(f"{text.schema_type} schemas can't be read here: {error}") from error

    return await parse(schema)


async def named_schema(registry: SchemaRegistry, named: int | UUID) -> Schema:
    """The schema that a record names. Raises like `parsed`."""
    return await parsed(registry, await registry.schema(named))


async def serializer(registry: SchemaRegistry, subject: str, *, as_json: bool = False) -> Callable[[Any], bytes]:
    """A producer's ``value_serializer`` for the subject's latest version. It does no I/O, and raises DoesNotFit."""
    latest = await registry.version(subject)
    schema = await parsed(registry, latest.schema)
    return lambda value: frame(latest.id, schema.encode(value, as_json=as_json))
