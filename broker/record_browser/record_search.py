"""The overview page's search in records. It takes plain text and no patterns, so its time is linear."""

from __future__ import annotations

import base64
import json
from contextlib import suppress
from typing import TYPE_CHECKING

from walrusmq.broker.record_browser.record_forms import is_binary
from walrusmq.client.records import Record
from walrusmq.runtime.work.background import Pace

if TYPE_CHECKING:
    from walrusmq.broker.record_browser.record_schemas import Decoder

PLACES = ("all", "key", "value", "headers")
PIECE_BYTES = 64 << 10
"""Larger values are searched in pieces, since one call holds the GIL."""
OVERLAP_BYTES = 4 << 10
"""Pieces overlap by more than the longest search, even if JSON spells each character with 12 bytes."""
JAVA_NUMBER_BYTES = (4, 8)
"""What IntegerSerializer and LongSerializer write."""


class Search:
    """Finds a text, ignoring case. It also finds the text's JSON-escaped form, and for ``0x…`` the bytes in hex."""

    def __init__(self, text: str, place: str) -> None:
        self._in_key = place in ("all", "key")
        self._in_value = place in ("all", "value")
        self._in_headers = place in ("all", "headers")
        self._pace = Pace()

        self._folded = None if text.isascii() else text.casefold()
        # Lowercasing doesn't convert a letter that JSON has escaped, so escape each usual capitalization.
        escaped = [json.dumps(form)[1:-1] for form in (text, text.lower(), text.upper(), text.title())]
        self._lowered = {form.encode().lower() for form in (text, *escaped)}

        self._binary_keys = _binary_keys(text) if self._in_key else []
        self._exact = b""
        if text.startswith("0x"):
            with suppress(ValueError):  # not valid hex, so search for it as text only
                self._exact = bytes.fromhex(text[2:])

    def matches(self, record: Record, decoder: Decoder | None = None) -> bool:
        """Whether the text is in the key, the value, or a header's name or value, as far as those are searched."""
        has = self._has
        if (self._in_value and has(record.value)) or (self._in_key and has(record.key)):
            return True
        if record.key in self._binary_keys:
            return True

        if decoder is not None:
            for is_key, is_searched in ((False, self._in_value), (True, self._in_key)):
                if is_searched and (decoded := decoder.decode(record, is_key=is_key)) and has(decoded.text):
                    return True

        if not (self._in_headers and record.headers):
            return False
        parts = [
            part for name, value in record.headers for part in (name.encode(errors="surrogateescape"), value) if part
        ]
        # There may be thousands of headers, so search them joined first. Then rule out a match that spans two.
        return has(b"\0".join(parts)) and any(map(has, parts))

    def _has(self, data: bytes | None) -> bool:
        if not data:
            return False
        self._pace.step()
        if len(data) > PIECE_BYTES:
            starts = range(0, len(data), PIECE_BYTES - OVERLAP_BYTES)
            return any(self._has(data[start : start + PIECE_BYTES]) for start in starts)
        if any(map(data.lower().__contains__, self._lowered)) or (self._exact and self._exact in data):
            return True
        return self._folded is not None and self._folded in data.decode(errors="replace").casefold()


def _binary_keys(text: str) -> list[bytes]:
    """The binary keys that are printed as this text: in hex by the page, in base64 by ``consume``, or as a number."""
    keys = []
    with suppress(ValueError):
        keys.append(bytes.fromhex(text))
    with suppress(ValueError):
        keys.append(base64.b64decode(text, validate=True))
    for size_bytes in JAVA_NUMBER_BYTES:
        with suppress(ValueError, OverflowError):
            keys.append(int(text).to_bytes(size_bytes, signed=True))

    return [key for key in keys if is_binary(key, max_bytes=len(key))]
