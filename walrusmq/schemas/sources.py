"""Parses, prints and compares schemas for the registry, with a cache.

Arguments and results can be pickled, so that this work can run in a child process.
"""

import hashlib
from typing import Any, NamedTuple

from walrusmq.runtime.limits.bounded_dict import BoundedDict
from walrusmq.schemas.errors import Problem
from walrusmq.schemas.formats import schema_class
from walrusmq.schemas.schema import Schema

MAX_CACHED_BYTES = 4 << 20
"""The limit on the cache, measured as the total size of the cached schemas' texts."""
MIN_CHARGED_BYTES = 4 << 10
FORMS = {"AVRO": "resolved", "PROTOBUF": "serialized"}
"""Each format's alternative output. The name is both a value of the API's ``format``, and a method of the schema."""


class Source(NamedTuple):
    """A schema's text, and the sources of the schemas that it references."""

    schema_type: str
    text: str
    references: dict[str, Source]
    size_bytes: int
    """Roughly the total size of this text and the referenced texts."""
    is_new: bool = False
    """Whether the text is being registered now. A text that a registry has already accepted gets fewer checks."""


class Sources:
    """A cache of parsed schemas, for one thread. Each method may raise ``InvalidSchema`` or ``MissingExtra``."""

    def __init__(self) -> None:
        self._cache: BoundedDict[bytes, tuple[Schema, int]] = BoundedDict(
            MAX_CACHED_BYTES, size_of=lambda entry: entry[1]
        )
        """Each schema with its size. The most recently used is last."""

    def canonical(self, source: Source, normalize: bool) -> str:
        """The text that is stored."""
        return self._parsed(source).canonical(normalize=normalize)

    def identity(self, source: Source, normalize: bool) -> bytes:
        """A digest that is equal for all the spellings of a schema."""
        return _digest(self._parsed(source).identity(normalize=normalize))

    def other_form(self, source: Source) -> str:
        """The text in the form that `FORMS` names."""
        form: Any = getattr(self._parsed(source), FORMS[source.schema_type])
        return str(form())

    def harmless_counterpart(self, source: Source, is_import: bool) -> str:
        """Return a Protobuf schema's other form (text or descriptor), whose id a lookup may use instead.

        The result is empty if the forms are the same, or if a record with the other form's id could be misread.
        """
        schema: Any = self._parsed(source)
        if not schema.positions.has_message_after_map():
            return ""
        if is_import:  # No record names the id of an import.
            return str(schema.counterpart())
        return "" if schema.positions.is_contested() else str(schema.with_maps())

    def field_names(self, source: Source) -> set[str]:
        """The names of the fields at the top level."""
        return self._parsed(source).field_names()

    def problems(self, reader: Source, writer: Source) -> list[Problem]:
        """Why one schema can't read all data of another of the same format."""
        return self._parsed(reader).problems(self._parsed(writer))

    def _parsed(self, source: Source) -> Schema:
        return self._parse(source, {})[1]

    def _parse(self, source: Source, done: dict[int, tuple[bytes, Schema]]) -> tuple[bytes, Schema]:
        """The schema and its key in the cache. ``done`` keeps a shared reference from being visited twice."""
        if id(source) not in done:
            references = {name: self._parse(referenced, done) for name, referenced in source.references.items()}
            keys = [(name, key) for name, (key, _) in references.items()]
            key = _digest(f"{(source.schema_type, source.is_new, keys)}{source.text}")

            entry = self._cache.pop(key, None)
            if entry is None:
                named = {name: schema for name, (_, schema) in references.items()}
                kind = schema_class(source.schema_type)
                parse = kind.parse if source.is_new else kind.parse_stored
                schema = parse(source.text, named)
                entry = schema, max(len(source.text), MIN_CHARGED_BYTES)

            self._cache[key] = entry
            done[id(source)] = key, entry[0]
        return done[id(source)]


def _digest(text: str) -> bytes:
    return hashlib.sha256(text.encode()).digest()
