"""Checks a schema file's compatibility for ``walrusmq schemas check``, without registering it or its imports."""

import json
from typing import Any

from walrusmq.client.registry.imports import Imports, NotRegistered, parsed
from walrusmq.client.registry.registry import NO_SUBJECT, RegistryError, SchemaRegistry
from walrusmq.client.registry.schema_files import SchemaFile
from walrusmq.schemas.avro.logical_changes import RULE
from walrusmq.schemas.errors import InvalidSchema, Problem
from walrusmq.schemas.formats import MissingExtra, schema_class
from walrusmq.schemas.schema import Schema


def _opened(schema: dict[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in schema.items() if key != "additionalProperties" or value is not False}


class Check:
    """Asks the registry to check a schema.

    If the file's imports aren't registered yet, the check runs locally, with the subject's compatibility level.
    """

    def __init__(self, registry: SchemaRegistry) -> None:
        self._registry = registry
        self._imports = Imports(registry, may_register=False)
        self._parsed: dict[SchemaFile, Schema] = {}
        self._checked: set[tuple[str, SchemaFile]] = set()

    async def problems(self, subject: str, file: SchemaFile) -> list[str]:
        """Why ``schemas register`` would fail. Raises RegistryError, InvalidSchema and MissingExtra."""
        try:
            return await self._registry.problems(subject, await self._imports.of(file))
        except RegistryError as error:
            if not isinstance(error, NotRegistered) and error.code != NO_SUBJECT:
                raise
        found = []
        for name, imported in file.imports.items():
            if (name, imported) not in self._checked:
                self._checked.add((name, imported))
                found += [f"{name}: {problem}" for problem in await self._of_import(name, imported)]
        return found + await self._compare(subject, file)

    async def logical_changes(self, subject: str, file: SchemaFile) -> tuple[list[str], list[str]]:
        """The logical types that an Avro file changes in an existing subject: as problems, and as mere warnings."""
        problems: list[str] = []
        warnings: list[str] = []
        if file.schema_type != "AVRO":
            return problems, warnings

        try:
            level = await self._registry.level(subject)
            for version in await self._compared_versions(subject, level):
                for change in await self._changes_since(subject, version, file):
                    is_problem = change.rule != RULE and level != "NONE"
                    text = f"version {version}, {change.field}: {change.reason} {change.way_out}"
                    (problems if is_problem else warnings).append(text)
        except (RegistryError, InvalidSchema, MissingExtra) as error:
            problems.append(f"the logical types can't be compared: {error}")

        return problems, warnings

    async def possible_renames(self, subject: str, file: SchemaFile) -> list[str]:
        """Warnings about an Avro file whose fields replace others of the subject's latest version."""
        if file.schema_type != "AVRO":
            return []

        try:
            _, version, _, text = await self._registry.version(subject)
            if text.schema_type != "AVRO":
                return []
            new: Any = self._parse(file)
            renames: list[str] = new.possible_renames(await parsed(self._registry, text))
        except (RegistryError, InvalidSchema, MissingExtra) as error:
            return [f"the fields can't be compared: {error}"]
        return [f"version {version}, {rename}" for rename in renames]

    async def for_running_consumers(self, subject: str, file: SchemaFile) -> list[str]:
        """Why a consumer that expects the subject's latest version may fail on this file's records."""
        try:
            _, version, _, text = await self._registry.version(subject)
            if text.schema_type != file.schema_type:
                return [f"version {version} is {text.schema_type}, and this is {file.schema_type}"]
            if text.schema_type == "JSON":  # A consumer validates with the record's schema, and ignores new fields.
                text = text._replace(text=json.dumps(json.loads(text.text, object_hook=_opened)))
            problems = (await parsed(self._registry, text)).problems(self._parse(file))
        except (RegistryError, ValueError, MissingExtra) as error:
            return [f"the versions can't be compared: {error}"]
        return [f"version {version} as the reader, {problem.field}: {problem.reason}" for problem in problems]

    def as_new_kind(self, subject: str, file: SchemaFile) -> list[str]:
        """The same for a new subject. If it is named after its record, its topic may have other kinds already."""
        name = None if file.schema_type == "PROTOBUF" else self._parse(file).record_name(None, None)
        if name is None or not f"-{subject}".endswith(f"-{name}"):
            return []
        return [f"{name} is a new kind of event, which a consumer can't read until its union has that class"]

    async def _changes_since(self, subject: str, version: int, file: SchemaFile) -> list[Problem]:
        text = (await self._registry.version(subject, version)).schema
        may_have_any = "logicalType" in text.text + file.text or text.references or file.imports
        if text.schema_type != "AVRO" or not may_have_any:
            return []

        new: Any = self._parse(file)
        changes: list[Problem] = new.logical_changes(await parsed(self._registry, text))
        return changes

    async def _compared_versions(self, subject: str, level: str) -> list[int]:
        versions = sorted(await self._registry.versions(subject))
        return versions if level.endswith("_TRANSITIVE") else versions[-1:]

    async def _of_import(self, name: str, file: SchemaFile) -> list[str]:
        try:
            await self._imports.find(name, file)
        except NotRegistered:
            return await self.problems(name, file)
        return []

    async def _compare(self, subject: str, file: SchemaFile) -> list[str]:
        new = self._parse(file)
        if not await self._registry.has(subject) or (level := await self._registry.level(subject)) == "NONE":
            return []

        found = []
        for version in await self._compared_versions(subject, level):
            text = (await self._registry.version(subject, version)).schema
            if text.schema_type != file.schema_type:
                found.append(f"version {version} is {text.schema_type}, and this is {file.schema_type}")
                continue

            old = await parsed(self._registry, text)
            problems = [] if level.startswith("FORWARD") else new.problems(old)
            problems += [] if level.startswith("BACKWARD") else old.problems(new)
            for problem in problems:
                reason = problem.reason.removesuffix(".")
                found.append(f"version {version}, {problem.field}: {reason} ({problem.rule}). {problem.way_out}")

        return found

    def _parse(self, file: SchemaFile) -> Schema:
        if file not in self._parsed:
            references = {name: self._parse(imported) for name, imported in file.imports.items()}
            try:
                self._parsed[file] = schema_class(file.schema_type).parse(file.text, references)
            except InvalidSchema as error:
                raise InvalidSchema(f"{file.path}: {error}") from None
        return self._parsed[file]
