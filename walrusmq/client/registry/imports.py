"""Schemas with imports: turns files into a registry's references, and references into a parsed schema."""

import asyncio
from collections.abc import Mapping

from walrusmq.client.registry.registry import Reference, Registered, RegistryError, SchemaRegistry, SchemaText
from walrusmq.client.registry.schema_files import SchemaFile
from walrusmq.schemas.errors import InvalidSchema
from walrusmq.schemas.formats import schema_class
from walrusmq.schemas.schema import Schema

MAX_REFERENCES = 200
"""The limit on one schema's direct and indirect references. It also stops circular references."""


class NotRegistered(RegistryError):
    """A schema isn't registered under its subject, and automatic registration is off."""


class Imports:
    """Turns a file's imports into references. Each imported file is stored under a subject named after the import."""

    def __init__(self, registry: SchemaRegistry, *, may_register: bool) -> None:
        self._registry = registry
        self._may_register = may_register
        self._found: dict[tuple[str, SchemaFile], Registered] = {}

    async def of(self, file: SchemaFile) -> SchemaText:
        """Return the file's text with a reference for each import, ready to be registered."""
        references = [Reference(name, name, (await self.find(name, it)).version) for name, it in file.imports.items()]
        return SchemaText(file.text, file.schema_type, tuple(references))

    async def find(self, subject: str, file: SchemaFile) -> Registered:
        """The subject's version with this file. Raises NotRegistered, and other RegistryErrors."""
        if (subject, file) not in self._found:
            schema = await self.of(file)
            try:
                if self._may_register:
                    await self._registry.register(subject, schema)
                found = await self._registry.look_up(subject, schema)
            except RegistryError as error:
                raise type(error)(f"{file.path}: {error}", error.status, error.code) from None
            if found is None:
                raise NotRegistered(f"{file.path} isn't in the subject {subject}: register it first")
            self._found[subject, file] = found
        return self._found[subject, file]


async def parsed(registry: SchemaRegistry, schema: SchemaText) -> Schema:
    """Parse a registry's schema, off the event loop. Raises RegistryError, InvalidSchema and MissingExtra."""
    known: dict[tuple[str, int], Schema] = {}
    asked = 0

    async def parse(text: SchemaText) -> Schema:
        nonlocal asked
        references = {}
        for name, subject, version in text.references:
            if (subject, version) not in known:
                asked += 1
                if asked > MAX_REFERENCES:
                    raise InvalidSchema(f"the schema has more than {MAX_REFERENCES} references")
                found = await registry.version(subject, version, deleted=True)
                if found.schema.schema_type != text.schema_type:
                    raise InvalidSchema(f"its reference {name} has another format")
                known[subject, version] = await parse(found.schema)
            references[name] = known[subject, version]
        return await asyncio.to_thread(_parse, text, references)

    return await parse(schema)


def _parse(text: SchemaText, references: Mapping[str, Schema]) -> Schema:
    return schema_class(text.schema_type).parse_stored(text.text, references)
