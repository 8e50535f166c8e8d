"""Decodes keys and values that carry a schema id into JSON, for the overview page. Other data stays as it is.

This runs on a `ViewersThread`, and never on the node's event loop.
"""

import asyncio
import json
import re
from codecs import BOM_UTF8
from collections import Counter
from collections.abc import Iterable
from itertools import product
from typing import NamedTuple
from uuid import UUID

from walrusmq.client.record_search import is_binary
from walrusmq.client.records import Record
from walrusmq.client.registry.http import NOT_FOUND, RegistryUnavailable
from walrusmq.client.registry.imports import parsed
from walrusmq.client.registry.registry import RegistryError, SchemaRegistry, SchemaText
from walrusmq.runtime.limits.bounded_dict import BoundedDict
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.work.background import Pace
from walrusmq.schemas.errors import DoesNotFit, InvalidSchema
from walrusmq.schemas.formats import MissingExtra
from walrusmq.schemas.framing import Framed, unframe
from walrusmq.schemas.schema import Schema

MAX_LOOKUPS = 100
"""The limit on schema lookups for one page. Keys and values each have their own count."""
MAX_MISSES = 10
"""After this many failed lookups, a page's keys (or values) are assumed to have no schema.

A schema id is marked by a leading zero byte, but small big-endian integers begin with one too.
"""
LOOKUPS_S = 4.0
DECODING_S = 5.0
"""One page's time for finding schemas, and for decoding. Together they leave time to read the records."""
MAX_DECODED_BYTES = 1 << 20
"""Larger data isn't decoded, and longer JSON is cut: a few bytes can stand for a million fields."""
MAX_KEPT = 32
KEPT_S = 10.0
"""How long a parsed schema, or the registry's failure, is remembered. A schema's references can change."""

_JSON = json.JSONEncoder(ensure_ascii=False)
_ESCAPES = re.compile(rb"\\\\|(?:\\u[0-9a-fA-F]{4})++")
"""A backslash's own escape, or a run of letters in escapes."""


class Decoded(NamedTuple):
    """A key or value as JSON, with the id or GUID and the type of the schema that it names."""

    schema: int | str
    schema_type: str
    text: bytes
    misfit: str | None = None
    """Why the text breaks its JSON Schema, if it does."""


class CachedSchema(NamedTuple):
    """A parsed schema, and when it is to be parsed again."""

    schema: Schema
    until_s: float


class SchemaCache:
    """Caches parsed schemas between pages, since a search loads many pages. Only one thread uses it at a time."""

    def __init__(self) -> None:
        self._kept: BoundedDict[tuple[object, SchemaText], CachedSchema] = BoundedDict(MAX_KEPT)
        self._failure = ""
        self._failing_until_s = 0.0

    async def find(self, registry: SchemaRegistry, permissions: object, named: int | UUID) -> tuple[str, Schema]:
        """A schema's type, and the schema. Raises RegistryError, InvalidSchema and MissingExtra."""
        if clocks.steady_s() < self._failing_until_s:
            raise RegistryUnavailable(self._failure)
        try:
            text = await registry.schema(named)
            kept = self._kept.pop((permissions, text), None)
            if kept is None or kept.until_s <= clocks.steady_s():
                kept = CachedSchema(await parsed(registry, text), clocks.steady_s() + KEPT_S)
        except RegistryUnavailable as error:
            self._failure = str(error)
            self._failing_until_s = clocks.steady_s() + KEPT_S

            raise
        self._kept[permissions, text] = kept
        return text.schema_type, kept.schema


class Decoder:
    """Decodes the records of one page.

    ``permissions`` identifies the viewer, so that viewers with different permissions don't share cached schemas.
    """

    def __init__(self, registry: SchemaRegistry, memory: SchemaCache, permissions: object) -> None:
        self._registry = registry
        self._memory = memory
        self._permissions = permissions
        self._schemas: dict[int | UUID, tuple[str, Schema] | None] = {}
        self._lookups: Counter[bool] = Counter()
        self._misses: Counter[bool] = Counter()
        """Both counters have True as the index for keys, and False for values."""
        self._lookups_s = LOOKUPS_S
        self._decoding_s = DECODING_S
        self._pace = Pace()
        self._learning = asyncio.Lock()
        """Partitions are read concurrently. The lock makes each wait for a lookup that another has begun."""
        self.problem: str | None = None
        """Why a record that may name a schema wasn't decoded."""

    async def learn(self, records: Iterable[Record]) -> None:
        """Find the schemas that these records name."""
        async with self._learning:
            for record, is_key in product(records, (False, True)):
                self._pace.step()
                framed = _find_schema_frame(record, is_key=is_key)
                if framed is not None and framed.schema not in self._schemas and self._misses[is_key] < MAX_MISSES:
                    await self._look_up(framed.schema, is_key=is_key)

    async def _look_up(self, named: int | UUID, *, is_key: bool) -> None:
        if self._lookups[is_key] >= MAX_LOOKUPS or self._lookups_s <= 0:
            self._report_problem("there are too many schemas for one page")
            return

        self._lookups[is_key] += 1
        self._schemas[named] = None
        began_s = clocks.steady_s()
        try:
            async with asyncio.timeout(self._lookups_s):
                self._schemas[named] = await self._memory.find(self._registry, self._permissions, named)
        except RegistryError as error:
            self._misses[is_key] += 1
            if isinstance(error, RegistryUnavailable) or error.status != NOT_FOUND:
                self._report_problem(str(error))
        except (InvalidSchema, MissingExtra) as error:
            self._report_problem(f"schema {named} can't be used: {error}")
        except TimeoutError:
            self._report_problem(f"it took too long to get schema {named}")

        self._lookups_s -= clocks.steady_s() - began_s

    def decode(self, record: Record, *, is_key: bool) -> Decoded | None:
        """The key or the value as JSON, if it names a schema that `learn` has found, and is in that schema's format."""
        framed = _find_schema_frame(record, is_key=is_key)
        if framed is None or (found := self._schemas.get(framed.schema)) is None:
            return None

        if len(framed.payload) > MAX_DECODED_BYTES:
            self._report_problem(f"they are larger than {MAX_DECODED_BYTES >> 20} MiB")
            return None
        if self._decoding_s <= 0:
            self._report_problem("they take too long")
            return None

        schema_type, schema = found
        named = framed.schema if isinstance(framed.schema, int) else str(framed.schema)
        is_json = schema_type == "JSON"
        stored = framed.payload.removeprefix(BOM_UTF8) if is_json else b""
        began_s = clocks.steady_s()
        try:
            value = schema.decode(framed.payload, as_json=True)
            # Writing JSON anew would change the digits of its numbers.
            text = _ESCAPES.sub(self._unescape, stored) if is_json else self._as_json(value)
            return Decoded(named, schema_type, text)
        except DoesNotFit as error:
            if stored and not is_binary(stored, len(stored)):
                return Decoded(named, schema_type, stored, misfit=str(error))
            return None  # the data may only happen to begin like a schema id
        finally:
            self._decoding_s -= clocks.steady_s() - began_s

    def text_of(self, record: Record, part: str) -> bytes | None:
        """The JSON of the ``"key"`` or the ``"value"``, for a search."""
        decoded = self.decode(record, is_key=part == "key")
        return None if decoded is None else decoded.text

    def _unescape(self, escapes: re.Match[bytes]) -> bytes:
        """Write a part of a JSON string with only the escapes that it needs."""
        return self._as_json(json.loads(b'"%s"' % escapes[0]))[1:-1]

    def _as_json(self, value: object) -> bytes:
        """Encode a value as JSON, and stop soon after ``MAX_DECODED_BYTES``."""
        text = bytearray()
        for piece in _JSON.iterencode(value):
            self._pace.step()
            text += piece.encode(errors="backslashreplace")
            if len(text) > MAX_DECODED_BYTES:
                break
        return bytes(text)

    def _report_problem(self, why: str) -> None:
        self.problem = self.problem or f"Some records aren't decoded: {why.rstrip('.')}."


def _find_schema_frame(record: Record, *, is_key: bool) -> Framed | None:
    data = record.key if is_key else record.value
    return None if data is None else unframe(data, record.headers, is_key=is_key)
