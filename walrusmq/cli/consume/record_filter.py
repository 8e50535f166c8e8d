"""Picks the records that ``consume --find``, ``--key`` and ``--header`` ask for."""

import base64
import contextlib
import json
import os
import re
from collections.abc import Sequence
from typing import TYPE_CHECKING

from walrusmq.cli.consume.record_lines import visible
from walrusmq.client.record_search import JAVA_NUMBER_BYTES, Search, binary_keys, may_name_schema

if TYPE_CHECKING:
    from walrusmq.cli.records.record_schemas import DecodingLine
    from walrusmq.client import Record

_CONTROL_BYTE = re.compile(rb"[\x00-\x08]")


class RecordFilter:
    """Matches the records with a text, one of some keys, and all of some headers. A header may lack its value.

    A key matches as it is stored, and in each form in which ``consume`` prints it. ``decoder`` is None if
    nothing is decoded.
    """

    def __init__(
        self,
        keys: Sequence[str],
        headers: Sequence[tuple[str, bytes | None]],
        decoder: DecodingLine | None,
        find: str | None = None,
    ) -> None:
        self.matched = 0
        """How many records have matched."""
        self.binary_key: bytes | None = None
        """One of the keys that were neither text nor decoded."""
        self._texts = set(keys)
        self._stored = set(map(os.fsencode, keys))
        self._has_escapes = any("\\" in key for key in keys)
        self._headers = headers
        self._decoder = decoder
        self._search = None if find is None else Search(find)

        self._key_traces = [stored.partition(b"\\")[0].partition("\ufffd".encode())[0] for stored in self._stored]
        """A matching key without a schema contains one of these. Up to its first escape, it is printed as it is."""
        self._values: list[object] = [*keys]
        """What a decoded key may equal. A string needs no quotes, and spaces and the order of fields don't count."""

        for key in keys:
            self._key_traces += binary_keys(key)
            with contextlib.suppress(ValueError, RecursionError):  # most keys aren't JSON
                self._values.append(json.loads(key))

    @property
    def is_key_json(self) -> bool:
        """Whether a key is a JSON object or array, which may be stored with other spaces."""
        return any(isinstance(value, dict | list) for value in self._values)

    def may_be_in(self, body: bytes) -> bool:
        """Whether a record of an unpacked batch may match."""
        for name, content in self._headers:
            if name.encode(errors="surrogateescape") not in body or (content or b"") not in body:
                return False

        if self._texts and not any(map(body.__contains__, self._key_traces)):
            return self._decoder is not None and may_name_schema(body, ["key"])
        if self._search is not None and not self._search.may_be_in(body):
            return self._decoder is not None and may_name_schema(body)
        return True

    async def pick(self, records: list[Record]) -> list[Record]:
        """The records that match."""
        if self._headers:
            records = [record for record in records if self._has_headers(record)]

        if self._texts:
            if self._decoder is not None:
                await self._decoder.prepare_keys(records)
            records = [record for record in records if self._has_key(record)]

        if self._search is not None:
            decode = None
            if self._decoder is not None:
                await self._decoder.prepare(records)
                decode = self._decoder.text_of
            records = [record for record in records if self._search.matches(record, decode)]

        self.matched += len(records)
        return records

    def _has_headers(self, record: Record) -> bool:
        return all(
            any(name == wanted and content in (None, value) for name, value in record.headers)
            for wanted, content in self._headers
        )

    def _has_key(self, record: Record) -> bool:
        key = record.key
        if key is None:
            return False
        if key in self._stored:
            return True
        if self._has_escapes and not self._texts.isdisjoint(_escaped_forms(key)):
            return True

        decoded = None if self._decoder is None else self._decoder.text_of(record, "key")
        if decoded is not None and json.loads(decoded) in self._values:
            return True
        if _is_text(key):
            return False

        if decoded is None:
            self.binary_key = key
            if len(key) in JAVA_NUMBER_BYTES and str(int.from_bytes(key, signed=True)) in self._texts:
                return True
        return base64.b64encode(key) in self._stored


def _escaped_forms(key: bytes) -> tuple[str, str]:
    """A key as a terminal gets it, and as it stands between the quotes of --json."""
    in_json = json.dumps(key.decode(errors="replace"), ensure_ascii=False)
    return visible(key), in_json[1:-1]


def _is_text(key: bytes) -> bool:
    try:
        key.decode()
    except UnicodeDecodeError:
        return False
    return _CONTROL_BYTE.search(key) is None
