"""Picks the records that ``consume --key`` and ``--header`` ask for."""

from __future__ import annotations

import base64
import contextlib
import json
import os
import re
from collections.abc import Sequence
from typing import TYPE_CHECKING

from walrusmq.cli.consume.record_lines import visible

if TYPE_CHECKING:
    from walrusmq.cli.records.record_schemas import DecodingLine
    from walrusmq.client import Record

JAVA_NUMBER_BYTES = (4, 8)
"""What IntegerSerializer and LongSerializer write."""

_CONTROL_BYTE = re.compile(rb"[\x00-\x08]")


class RecordFilter:
    """Matches the records with a key, and with all of some headers. A header without a value may have any.

    A key matches as it is stored, and in each form in which ``consume`` prints it. ``decoder`` is None with --raw.
    """

    def __init__(
        self, key: str | None, headers: Sequence[tuple[str, bytes | None]], decoder: DecodingLine | None
    ) -> None:
        self.matched = 0
        """How many records have matched."""
        self.binary_key: bytes | None = None
        """One of the keys that were neither text nor decoded."""
        self._text = key
        self._stored = os.fsencode(key or "")
        self._headers = headers
        self._decoder = decoder

        self._values: list[object] = [key]
        """What a decoded key may equal. A string needs no quotes, and spaces and the order of fields don't count."""
        with contextlib.suppress(ValueError, RecursionError):  # most keys aren't JSON
            self._values.append(json.loads(key or ""))

    async def pick(self, records: list[Record]) -> list[Record]:
        """The records that match."""
        if self._headers:
            records = [record for record in records if self._has_headers(record)]

        if self._text is not None:
            if self._decoder is not None:
                await self._decoder.prepare_keys(records)
            records = [record for record in records if self._has_key(record)]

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
        if key == self._stored:
            return True
        if b"\\" in self._stored and self._text in _escaped_forms(key):
            return True

        decoded = None if self._decoder is None else self._decoder.decoded_key(record)
        if decoded is not None and json.loads(decoded) in self._values:
            return True
        if _is_text(key):
            return False

        if decoded is None:
            self.binary_key = key
            if len(key) in JAVA_NUMBER_BYTES and self._text == str(int.from_bytes(key, signed=True)):
                return True
        return base64.b64encode(key) == self._stored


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
