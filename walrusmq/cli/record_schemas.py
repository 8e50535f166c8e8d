"""Decodes the records that ``consume`` prints, and encodes those that ``produce`` sends."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

import click

from walrusmq.cli.commands import Failed, tell
from walrusmq.cli.record_lines import Line, json_line
from walrusmq.runtime.saved_text import unquoted

if TYPE_CHECKING:
    from walrusmq.client import Record
    from walrusmq.client.registry import SchemaRegistry
    from walrusmq.schemas.schema import Schema

MAX_SCHEMAS = 1_000
"""Binary data that begins with byte 0 can name any number of ids. Further ones aren't looked up."""


def registry_at(urls: str) -> SchemaRegistry:
    """The client for ``--schema-registry``."""
    from walrusmq.client.registry import SchemaRegistry

    try:
        return SchemaRegistry(unquoted(urls))
    except ValueError as error:
        raise click.UsageError(str(error)) from None


class DecodingLine:
    """A line with keys and values as JSON. What can't be decoded stays as it is, and standard error says why."""

    def __init__(self, line: Line, urls: str) -> None:
        self._line, self._registry = line, registry_at(urls)
        self._schemas: dict[object, Schema | None] = {}
        self._told: set[str] = set()

    async def prepare(self, records: Sequence[Record]) -> None:
        """Fetch the schemas that the records name. Raises Failed if the registry is unavailable or refuses us."""
        from walrusmq.client.registry import RegistryError
        from walrusmq.client.registry_http import NOT_FOUND
        from walrusmq.client.registry_values import named_schema
        from walrusmq.schemas.framing import unframe

        for record in records:
            for data, is_key in ((record.key, True), (record.value, False)):
                framed = None if data is None else unframe(data, record.headers, is_key=is_key)
                if framed is None or framed.schema in self._schemas:
                    continue
                if len(self._schemas) >= MAX_SCHEMAS:
                    self._warn("many", record, f"the records name more than {MAX_SCHEMAS:,} schemas")
                    continue
                try:
                    self._schemas[framed.schema] = await named_schema(self._registry, framed.schema)
                except (RegistryError, ValueError) as error:
                    if isinstance(error, RegistryError) and error.status != NOT_FOUND:
                        raise Failed(f"{error}. Without --schema-registry, records are printed as they are") from None
                    self._schemas[framed.schema] = None
                    self._warn(type(error).__name__, record, f"schema {framed.schema}: {error}")

    def __call__(self, record: Record) -> bytes:
        from walrusmq.schemas.framing import unframe
        from walrusmq.schemas.schema import DoesNotFit

        decoded: dict[str, Any] = {}
        for part, data in (("key", record.key), ("value", record.value)):
            framed = None if data is None else unframe(data, record.headers, is_key=part == "key")
            if framed is not None and (schema := self._schemas.get(framed.schema)) is not None:
                try:
                    decoded[part] = schema.decode(framed.payload, as_json=True)
                except DoesNotFit as error:
                    self._warn(f"misfit {framed.schema}", record, f"it doesn't fit schema {framed.schema}: {error}")
        if self._line is json_line:
            more = "".join(f', "{part}_decoded": {json.dumps(each)}' for part, each in decoded.items())
            return json_line(record)[:-1] + f"{more}}}".encode()
        texts: dict[str, Any] = {
            part: json.dumps(each, ensure_ascii=False).encode(errors="backslashreplace")
            for part, each in decoded.items()
        }
        return self._line(record._replace(**texts))

    def _warn(self, kind: str, record: Record, why: str) -> None:
        if kind not in self._told:
            self._told.add(kind)
            where = f"{record.topic}-{record.partition} at offset {record.offset}"
            tell(f"Not decoded: {where}, and any like it: {why}", err=True)


async def json_encoder(urls: str, subject: str) -> Callable[[bytes], bytes]:
    """Turns JSON into a value of the subject's latest schema. The result raises ValueError, which names the field."""
    from walrusmq.client.registry_values import serializer

    try:
        serialize = await serializer(registry_at(urls), subject, as_json=True)
    except ValueError as error:
        raise Failed(f"can't use the subject {subject}: {error}") from None

    def encode(text: bytes) -> bytes:
        try:
            value = json.loads(text)
        except (ValueError, RecursionError) as error:
            raise ValueError(f"it isn't JSON ({getattr(error, 'msg', error)})") from None
        return serialize(value)

    return encode
