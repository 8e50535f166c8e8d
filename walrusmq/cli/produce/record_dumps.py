"""Reads the JSON that ``consume --json``, ``kcat -J`` and ``rpk topic consume`` print. No I/O.

Other JSON is refused: reading an event as a record would drop its fields, or make it a tombstone.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from walrusmq.cli.consume.record_lines import BASE64
from walrusmq.cli.produce.json_values import MAX_PARTS, has_too_many_parts
from walrusmq.cli.produce.tool_exports import KAFKA_UI, as_dump, may_hide_base64, tool_of
from walrusmq.runtime.text.saved_text import MAX_LINE_BYTES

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
KAF_FIELDS = frozenset({"partition", "offset", "timestamp", "key", "payload"})
HEADER_FIELDS = frozenset({"name", "name" + BASE64, "key", "value", "value" + BASE64})
CONTENT_NAMES = frozenset({"key", "value", "headers"})
NUMBERS = frozenset({"partition", "timestamp", "ts"})
RPK_LAST_FIELDS = ["timestamp", "partition", "offset"]
"""The last fields of rpk's records.

rpk uses the same field names as we do, so only their order identifies a dump from rpk.
"""
INCOMPLETE = {
    "value_size": "is from `rpk --meta-only`, which leaves out the values: dump the topic without that flag",
    **dict.fromkeys(
        ("key_schema_id", "value_schema_id", "key_error", "payload_error"),
        "is from `kcat -s avro`, which doesn't keep the record's bytes: dump the topic without -s",
    ),
}
"""Fields which show that a dump can't restore its records."""
EXACT_DUMP = "`walrusmq consume TOPIC --json` keeps all bytes"
FROM_KAF = f"is from kaf, which loses binary data and can't tell null from empty: {EXACT_DUMP}"
FROM_KAFKACTL = (
    f"may be from kafkactl, which writes binary data in base64 without marking it. It is sent as text: {EXACT_DUMP}"
)
REPLACED = f"has U+FFFD, which tools write in place of binary data. It is sent as it is: {EXACT_DUMP}"

Headers = tuple[tuple[str, bytes | None], ...]
Fields = dict[str, Any]

_BLANKS = re.compile(r"[ \t\r\n]*")
_NUMBER = re.compile(r"-?[0-9]{1,20}")
# Integers are parsed as floats because int() refuses very long ones. No precision is lost, since only their original
# text is used.
_decode = json.JSONDecoder(parse_int=float).raw_decode


class InputRecord(NamedTuple):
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


class _NeedsText(Exception):
    """Raised to fall back to `_as_written`, because `json` has lost a value's original text or a repeated field."""


class DumpReader:
    """Turns lines into records. An object may take several lines, as rpk and jq print it.

    rpk omits both null and empty values. ``missing_value`` says which is meant: ``"tombstone"`` or ``"empty"``.
    With ``content_only``, ``missing_value`` applies to any record, and only the key, value and headers are read.
    ``warn`` hears once of each way in which data may have been lost. Its text follows "line 7".
    """

    def __init__(
        self, missing_value: str | None = None, *, content_only: bool = False, warn: Callable[[str], None] | None = None
    ) -> None:
        self._warn = warn
        self._warned: set[str] = set()
        self._content_only = content_only
        self._missing_value = missing_value
        self._begun = bytearray()
        self._depth = 0

    @property
    def is_amid_record(self) -> bool:
        """Whether an object has begun, and hasn't ended."""
        return bool(self._begun)

    def parse(self, line: bytes) -> InputRecord | None:
        """The record that ends with this line, if one does. Raises BadRecord."""
        if not self._begun:
            line = line.removeprefix("\ufeff".encode())  # each of several joined files may have a byte order mark
        if not (bare := line.strip()):
            return None
        if not self._begun and not bare.startswith(b"{"):
            raise OtherJson("isn't a JSON object")

        _check_size(line)
        if not self._begun and bare.endswith(b"}"):
            try:
                return self._record(line)
            except json.JSONDecodeError:
                pass  # the object may continue on the next line; if not, the error is raised again below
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

        whole = bytes(self._begun)
        self._begun.clear()
        self._depth = 0
        _check_size(whole)
        try:
            return self._record(whole)
        except json.JSONDecodeError as error:
            place = f"column {error.colno}" + (f" of its line {error.lineno}" if error.lineno > 1 else "")
            raise BadRecord(f"isn't valid JSON ({error.msg.removesuffix(' at').lower()} at {place})") from None

    def parse_item(self, text: str) -> InputRecord:
        """The record in an item of an array, which is valid JSON. Raises BadRecord."""
        if not text.startswith("{"):
            raise OtherJson("isn't a JSON object")
        return self._record(text.encode("utf-8", "surrogateescape"))

    def finish(self) -> None:
        """The input has ended. Raises BadRecord if it ended within an object."""
        if self._begun:
            raise BadRecord("begins a JSON object that never ends")

    def _record(self, data: bytes) -> InputRecord:
        text = data.decode("utf-8", "surrogateescape")  # kcat prints binary values as they are
        try:
            try:
                return self._from_fields(_quickly(text), text)
            except _NeedsText:
                return self._from_fields(_as_written(text), text)
        except _NeedsText:
            raise BadRecord("has a key, value or header that isn't text") from None
        except RecursionError:
            raise BadRecord("is nested too deeply") from None

    def _from_fields(self, fields: Fields, text: str) -> InputRecord:
        if tool := tool_of(fields):
            fields = self._from_export(tool, fields, text)

        is_kcats = "payload" in fields and fields.keys() >= PLACE
        is_rpks = list(fields)[-len(RPK_LAST_FIELDS) :] == RPK_LAST_FIELDS and "topic" in fields
        known = KCAT_FIELDS if is_kcats else OUR_FIELDS
        if "payload" in fields and fields.keys() >= KAF_FIELDS:
            self._check_kafs(is_readable=is_kcats)
        if self._content_only and INCOMPLETE.keys().isdisjoint(fields):
            fields = self._content_of(fields, known)

        if not known.issuperset(fields):
            unknown = next(name for name in fields if name not in known)
            if unknown in INCOMPLETE and fields.keys() >= PLACE:
                raise BadRecord(INCOMPLETE[unknown])
            raise OtherJson(f"has the field {_quoted(unknown)}, which records don't have")

        # rpk's JSON encoder writes this escape only in place of bytes that aren't UTF-8. It writes a real U+FFFD
        # unescaped.
        if is_rpks and "\\ufffd" in text.replace("\\\\", ""):
            raise BadRecord("held binary data, which rpk replaced with \\ufffd: use `walrusmq consume TOPIC --json`")

        if (tool or is_kcats or is_rpks) and "\ufffd" in text:
            self._warn_once(REPLACED)

        errors = "surrogateescape" if is_kcats else "strict"
        value_name = "payload" if is_kcats else "value"
        value = _bytes(fields, value_name, errors)
        if value_name not in fields and value_name + BASE64 not in fields:
            value = self._for_missing_value(is_rpks)

        timestamp_ms = _number(fields, "ts" if is_kcats else "timestamp", MAX_TIMESTAMP_MS)
        if timestamp_ms is not None and timestamp_ms in SECONDS and "offset" not in fields:
            raise OtherJson('has a "timestamp" in seconds, but a record\'s is in ms')

        headers = () if fields.get("headers") is None else tuple(_headers(fields["headers"], errors))
        partition = _number(fields, "partition", MAX_PARTITION)
        return InputRecord(_bytes(fields, "key", errors), value, headers, partition, timestamp_ms)

    def _warn_once(self, text: str) -> None:
        if self._warn is not None and text not in self._warned:
            self._warned.add(text)
            self._warn(text)

    def _from_export(self, tool: str, fields: Fields, text: str) -> Fields:
        try:
            dump = as_dump(tool, text)
        except ValueError as error:
            raise BadRecord(str(error)) from None

        if tool == KAFKA_UI and may_hide_base64(fields, dump):
            self._warn_once(FROM_KAFKACTL)
        return dump

    def _check_kafs(self, *, is_readable: bool) -> None:
        """One of kaf's two formats has kcat's names for the content."""
        if not is_readable:
            raise BadRecord(FROM_KAF)
        if not self._content_only:
            raise BadRecord(f"{FROM_KAF}. To send what it has, add --content-only")
        self._warn_once(FROM_KAF)

    def _content_of(self, fields: Fields, known: frozenset[str]) -> Fields:
        """The fields for ``content_only``. Content under a name that we don't know must not vanish in silence."""
        content = {name: field for name, field in fields.items() if name in known and name not in NUMBERS}
        has_value = not content.keys().isdisjoint(("value", "value" + BASE64, "payload"))

        for name in fields:
            if name in known:
                continue
            if not has_value and self._missing_value and not fields.keys() >= PLACE:
                advice = 'call the value "value", or leave out --json to store each object whole'
                raise BadRecord(f'has no "value", so --content-only would drop its field {_quoted(name)}: {advice}')
            if name.lower() in CONTENT_NAMES and name.lower() not in fields:
                self._warn_once(f'has a field that --content-only leaves out, since it isn\'t spelt "{name.lower()}"')

        return content

    def _for_missing_value(self, is_rpks: bool) -> bytes | None:
        if not (is_rpks or (self._content_only and self._missing_value)):
            raise OtherJson('has no "value" (a tombstone needs "value": null)')
        if self._missing_value is None:
            raise BadRecord(
                'has no "value". rpk leaves it out for a tombstone, and in older versions for an empty value too: '
                "add --missing-value tombstone or --missing-value empty"
            )
        return b"" if self._missing_value == "empty" else None


def _check_size(data: bytes) -> None:
    if len(data) > MAX_PARTS and has_too_many_parts(data.decode("latin-1")):
        raise BadRecord(f"has more than {MAX_PARTS:,} items and fields")


def _unique(pairs: list[tuple[str, Any]]) -> Fields:
    if len(fields := dict(pairs)) < len(pairs):
        raise _NeedsText
    return fields


_decode_whole = json.JSONDecoder(object_pairs_hook=_unique).decode


def _quickly(text: str) -> Fields:
    """The fast path for parsing a record whose key and value are strings. `_as_written` handles the other cases."""
    try:
        fields: Fields = _decode_whole(text)
    except ValueError:  # a number may be too long for int()
        raise _NeedsText from None
    return fields


def _as_written(text: str) -> Fields:
    """A record's fields. A key or value that isn't a string or null is returned as its original JSON text."""
    fields: Fields = fields_of(text)
    for name, content in fields.items():
        if name in NUMBERS:
            fields[name] = int(content) if _NUMBER.fullmatch(content) else _leaf(content)
        elif name == "headers" and content.startswith("{"):
            fields[name] = {key: _header_as_written(values, "[") for key, values in fields_of(content).items()}
        elif name == "headers" and content.startswith("["):
            fields[name] = [_header_as_written(item, "{") for _, item in _members(content)]
        else:
            fields[name] = _leaf(content)
    return fields


def _header_as_written(text: str, opener: str) -> object:
    if not text.startswith(opener):
        return _leaf(text)
    if opener == "[":
        return [_leaf(content) for _, content in _members(text)]
    return {name: _leaf(content) for name, content in fields_of(text).items()}


def _leaf(text: str) -> object:
    return json.loads(text) if text == "null" or text.startswith('"') else text


def _members(text: str) -> Iterator[tuple[str, str]]:
    """The name and text of each member of an object. The items of a list have empty names."""

    def after_blanks(at: int) -> int:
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
        _, end = _decode(text, at)
        yield name, text[at:end]
        at = after_blanks(end)
    if (end := after(closer, at)) < len(text):
        raise json.JSONDecodeError("text after the object", text, end)


def fields_of(text: str) -> dict[str, str]:
    """The text of each field of an object. Raises BadRecord and JSONDecodeError."""
    fields: dict[str, str] = {}
    for name, content in _members(text):
        if name in fields:
            raise BadRecord(f"has the field {_quoted(name)} twice")
        fields[name] = content
    return fields


def _bytes(fields: Fields, name: str, errors: str) -> bytes | None:
    if name + BASE64 not in fields:
        return _encoded(fields.get(name), errors)
    if (encoded := fields[name + BASE64]) is None:
        if name not in fields:
            raise BadRecord(f'has a "{name}{BASE64}" that is null: write "{name}": null')
        return _encoded(fields[name], errors)
    if fields.get(name) is not None:
        raise BadRecord(f'has both "{name}" and "{name}{BASE64}"')
    try:
        return base64.b64decode(encoded, validate=True)
    except (ValueError, TypeError):
        raise BadRecord(f'has a "{name}{BASE64}" that isn\'t base64') from None


def _encoded(value: object, errors: str) -> bytes | None:
    if value is None:
        return None
    if not isinstance(value, str):
        raise _NeedsText
    try:
        return value.encode("utf-8", errors)
    except UnicodeEncodeError:
        raise BadRecord("isn't UTF-8: save the file as UTF-8") from None


def _number(fields: Fields, name: str, maximum: int) -> int | None:
    if (number := fields.get(name)) is None or number == -1:  # Kafka's "none"
        return None
    if type(number) is not int or not 0 <= number <= maximum:
        raise OtherJson(f'has a "{name}" that isn\'t a whole number from 0 to {maximum}')
    return number


def _headers(headers: object, errors: str) -> Iterator[tuple[str, bytes | None]]:
    for name, value in _header_pairs(headers, errors):
        if name is None:
            raise OtherJson("has a header without a name")
        yield name.decode("utf-8", "surrogateescape"), value


def _header_pairs(headers: object, errors: str) -> Iterator[tuple[bytes | None, bytes | None]]:
    """Yield the names and values of headers.

    Our dumps and rpk's have a list of objects. kcat's have alternating names and values, or map each name to a list of
    values.
    """
    items: list[Any] = headers if isinstance(headers, list) else [headers]
    if isinstance(headers, dict):
        for name, values in headers.items():
            for value in values if isinstance(values, list) else [values]:
                yield _encoded(name, errors), _encoded(value, errors)
    elif all(isinstance(item, dict) and item.keys() <= HEADER_FIELDS for item in items):
        for fields in items:
            yield _bytes(fields, "key" if "key" in fields else "name", errors), _bytes(fields, "value", errors)
    elif len(items) % 2 == 0 and all(isinstance(item, str) or item is None for item in items):
        for name, value in zip(items[::2], items[1::2], strict=True):
            yield _encoded(name, errors), _encoded(value, errors)
    else:
        raise OtherJson('has "headers" that aren\'t like [{"name": "n", "value": "v"}]')


def _quoted(name: str) -> str:
    return json.dumps(name[:MAX_SHOWN_CHARACTERS])
