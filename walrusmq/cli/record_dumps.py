"""Reads the JSON that ``consume --json``, ``kcat -J`` and ``rpk topic consume`` print. No I/O.

Other JSON is refused: reading an event as a record would drop its fields, or make it a tombstone.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Iterator
from typing import Any, NamedTuple

from walrusmq.cli.record_lines import BASE64
from walrusmq.saved_text import MAX_LINE_BYTES

MAX_RECORD_BYTES = MAX_LINE_BYTES
"""The limit for an object that is spread over several lines."""
MAX_PARTITION = 2**31 - 1
MAX_TIMESTAMP_MS = 2**63 - 1
MAX_SHOWN_CHARACTERS = 40
"""An error quotes this much of a field's name."""
SECONDS = range(10**9, 10**10)
"""Timestamps from 2001 to 2286 in seconds. As ms, they would be in early 1970."""

PLACE = frozenset({"topic", "partition", "offset"})
OUR_FIELDS = PLACE | {"timestamp", "key", "key" + BASE64, "value", "value" + BASE64, "headers"}
KCAT_FIELDS = PLACE | {"tstype", "ts", "broker", "key", "payload", "headers"}
HEADER_FIELDS = frozenset({"name", "name" + BASE64, "key", "value", "value" + BASE64})
RPK_LAST_FIELDS = ["timestamp", "partition", "offset"]
"""rpk's names are the same as ours. Only their order tells its dumps apart."""
INCOMPLETE = {
    "value_size": "is from `rpk --meta-only`, which leaves out the values: dump the topic without that flag",
    **dict.fromkeys(
        ("key_schema_id", "value_schema_id", "key_error", "payload_error"),
        "is from `kcat -s avro`, which doesn't keep the record's bytes: dump the topic without -s",
    ),
}
"""Fields which show that a dump can't restore its records."""

Headers = tuple[tuple[str, bytes | None], ...]

_BLANKS = re.compile(r"[ \t\r\n]*")
# Numbers are read from their text where needed. int() refuses long ones.
_decode = json.JSONDecoder(parse_int=float).raw_decode


class Sent(NamedTuple):
    """A record to send. A dump also says where and when it was stored."""

    key: bytes | None
    value: bytes | None
    headers: Headers = ()
    partition: int | None = None
    timestamp_ms: int | None = None


class BadRecord(ValueError):
    """The text isn't a record. The message continues a sentence that begins with "line 7"."""


class OtherJson(BadRecord):
    """The text isn't from a dump. It could be stored as it is."""


class Field(NamedTuple):
    """A JSON value, and its text as it was written."""

    value: Any
    text: str


NULL = Field(None, "null")


class DumpReader:
    """Turns lines into records. An object may take several lines, as rpk and jq print it.

    ``missing_value`` says what a record of rpk's without a value is: ``"tombstone"`` or ``"empty"``.
    """

    def __init__(self, missing_value: str | None = None) -> None:
        self._missing_value = missing_value
        self._begun = bytearray()
        self._depth = 0

    @property
    def is_amid_record(self) -> bool:
        """Whether an object has begun, and hasn't ended."""
        return bool(self._begun)

    def take(self, line: bytes) -> Sent | None:
        """The record that ends with this line, if one does. Raises BadRecord."""
        if not self._begun:
            line = line.removeprefix("\ufeff".encode())  # each of several joined files may have a byte order mark
        if not (bare := line.strip()):
            return None
        if not self._begun and not bare.startswith(b"{"):
            hint = " (`jq -c '.[]'` takes a list apart)" if bare.startswith(b"[") else ""
            raise OtherJson(f"isn't a JSON object{hint}")
        if self._begun and line.startswith(b"{") and self._begun[-MAX_SHOWN_CHARACTERS:].rstrip()[-1:] not in b"[,:":
            self.finish()  # the next record begins, so this one was cut off
        # Strings can't span lines, so every second piece between quotes is outside of them.
        pieces = bare.replace(b"\\\\", b"").replace(b'\\"', b"").split(b'"')
        outside = b"".join(pieces[::2])
        self._depth += outside.count(b"{") - outside.count(b"}")
        self._begun += line + b"\n"
        if len(self._begun) > MAX_RECORD_BYTES:
            raise BadRecord(f"begins an object of more than {MAX_RECORD_BYTES >> 20} MiB")
        if self._depth > 0 and len(pieces) % 2:
            return None
        text = self._begun.decode("utf-8", "surrogateescape")  # kcat prints binary values as they are
        self._begun.clear()
        self._depth = 0
        try:
            return self._record(text)
        except json.JSONDecodeError as error:
            place = f"column {error.colno}" + (f" of its line {error.lineno}" if error.lineno > 1 else "")
            raise BadRecord(f"isn't valid JSON ({error.msg.removesuffix(' at').lower()} at {place})") from None
        except RecursionError:
            raise BadRecord("is nested too deeply") from None

    def finish(self) -> None:
        """The input has ended. Raises BadRecord if it ended within an object."""
        if self._begun:
            raise BadRecord("begins a JSON object that never ends")

    def _record(self, text: str) -> Sent:
        fields = _object(text)
        is_kcats = "payload" in fields and fields.keys() >= PLACE
        is_rpks = list(fields)[-len(RPK_LAST_FIELDS) :] == RPK_LAST_FIELDS and "topic" in fields
        if unknown := [name for name in fields if name not in (KCAT_FIELDS if is_kcats else OUR_FIELDS)]:
            if unknown[0] in INCOMPLETE and fields.keys() >= PLACE:
                raise BadRecord(INCOMPLETE[unknown[0]])
            raise OtherJson(f"has the field {_quoted(unknown[0])}, which records don't have")
        # Go writes this escape only in place of bytes that aren't UTF-8. It writes the real character unescaped.
        if is_rpks and "\\ufffd" in text.replace("\\\\", ""):
            raise BadRecord("held binary data, which rpk replaced with \\ufffd: dump with `walrusmq consume --json`")
        errors = "surrogateescape" if is_kcats else "strict"
        value_name = "payload" if is_kcats else "value"
        value = _bytes(fields, value_name, errors)
        if value_name not in fields and value_name + BASE64 not in fields:
            value = self._for_missing_value(is_rpks)
        timestamp_ms = _number(fields, "ts" if is_kcats else "timestamp", MAX_TIMESTAMP_MS)
        if timestamp_ms is not None and timestamp_ms in SECONDS and "offset" not in fields:
            raise OtherJson('has a "timestamp" in seconds, but a record\'s is in ms')
        headers = tuple(_headers(fields.get("headers", NULL), errors))
        partition = _number(fields, "partition", MAX_PARTITION)
        return Sent(_bytes(fields, "key", errors), value, headers, partition, timestamp_ms)

    def _for_missing_value(self, is_rpks: bool) -> bytes | None:
        if not is_rpks:
            raise OtherJson('has no "value" (a tombstone needs "value": null)')
        if self._missing_value is None:
            raise BadRecord(
                'has no "value". rpk leaves it out for a tombstone, and in older versions for an empty value too: '
                "add --missing-value tombstone or --missing-value empty"
            )
        return b"" if self._missing_value == "empty" else None


def _members(text: str) -> Iterator[tuple[str, Field]]:
    """The members of an object, or the items of a list with empty names. `json` would lose the text of each."""

    def after_blanks(at: int) -> int:
        if text[at : at + 1] > " ":
            return at
        blanks = _BLANKS.match(text, at)
        assert blanks is not None
        return blanks.end()

    def after(mark: str, at: int) -> int:
        if not text.startswith(mark, at):
            raise json.JSONDecodeError(f"expecting {mark!r}", text, at)
        return after_blanks(at + 1)

    start = after_blanks(0)
    closer = "}" if text[start] == "{" else "]"
    at = first = after_blanks(start + 1)
    while not text.startswith(closer, at):
        if at != first:
            at = after(",", at)
        name = ""
        if closer == "}":
            after('"', at)
            name, at = _decode(text, at)
            at = after(":", after_blanks(at))
        value, end = _decode(text, at)
        yield name, Field(value, text[at:end])
        at = after_blanks(end)
    if (end := after(closer, at)) < len(text):
        raise json.JSONDecodeError("text after the object", text, end)


def _object(text: str) -> dict[str, Field]:
    fields: dict[str, Field] = {}
    for name, field in _members(text):
        if name in fields:
            raise BadRecord(f"has the field {_quoted(name)} twice")
        if len(fields) > len(OUR_FIELDS | KCAT_FIELDS):
            break  # one of them is unknown
        fields[name] = field
    return fields


def _bytes(fields: dict[str, Field], name: str, errors: str) -> bytes | None:
    encoded = fields.get(name + BASE64, NULL).value
    if encoded is None:
        if name + BASE64 in fields and name not in fields:
            raise BadRecord(f'has a "{name}{BASE64}" that is null: write "{name}": null')
        return _encoded(fields.get(name, NULL), errors)
    if fields.get(name, NULL).value is not None:
        raise BadRecord(f'has both "{name}" and "{name}{BASE64}"')
    try:
        return base64.b64decode(encoded, validate=True)
    except (ValueError, TypeError):
        raise BadRecord(f'has a "{name}{BASE64}" that isn\'t base64') from None


def _encoded(field: Field, errors: str) -> bytes | None:
    """A string's characters, or the text of any other JSON value."""
    if field.value is None:
        return None
    try:
        return (field.value if isinstance(field.value, str) else field.text).encode("utf-8", errors)
    except UnicodeEncodeError:
        raise BadRecord("isn't UTF-8: save the file as UTF-8") from None


def _number(fields: dict[str, Field], name: str, most: int) -> int | None:
    text = fields.get(name, NULL).text
    if text in ("null", "-1"):  # Kafka's "none"
        return None
    if not text.isdecimal() or len(text) > len(str(most)) or int(text) > most:
        raise OtherJson(f'has a "{name}" that isn\'t a whole number from 0 to {most}')
    return int(text)


def _headers(field: Field, errors: str) -> Iterator[tuple[str, bytes | None]]:
    for name, value in _header_pairs(field, errors):
        if name is None:
            raise OtherJson("has a header without a name")
        yield name.decode("utf-8", "surrogateescape"), value


def _header_pairs(field: Field, errors: str) -> Iterator[tuple[bytes | None, bytes | None]]:
    """We and rpk list objects. kcat lists names and values in turn, or maps each name to a list of values."""
    if field.value is None:
        return
    if isinstance(field.value, dict):
        for name, each in _members(field.text):
            for _, value in _members(each.text) if isinstance(each.value, list) else [("", each)]:
                yield _encoded(Field(name, ""), errors), _encoded(value, errors)
        return
    items = [each for _, each in _members(field.text)] if isinstance(field.value, list) else [field]
    if all(isinstance(each.value, dict) and each.value.keys() <= HEADER_FIELDS for each in items):
        for fields in (_object(each.text) for each in items):
            yield _bytes(fields, "key" if "key" in fields else "name", errors), _bytes(fields, "value", errors)
    elif len(items) % 2 == 0 and all(isinstance(each.value, str) for each in items[::2]):
        for key, value in zip(items[::2], items[1::2], strict=True):
            yield _encoded(key, errors), _encoded(value, errors)
    else:
        raise OtherJson('has "headers" that aren\'t like [{"name": "n", "value": "v"}]')


def _quoted(name: str) -> str:
    return json.dumps(name[:MAX_SHOWN_CHARACTERS])
