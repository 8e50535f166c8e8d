"""Reads the JSON that ``consume --json``, ``kcat -J`` and ``rpk topic consume`` print. No I/O.

Other JSON is refused: reading an event as a record would drop its fields, or make it a tombstone.
"""

import base64
import json
import re
from codecs import BOM_UTF8
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import islice, repeat
from typing import Any, NamedTuple

from walrusmq.cli.consume.record_lines import BASE64
from walrusmq.cli.produce.json_values import MAX_PARTS, has_too_many_parts
from walrusmq.cli.produce.tool_exports import KAFKA_UI, as_dump, may_hide_base64, tool_of
from walrusmq.runtime.text.saved_text import MAX_LINE_BYTES, undecodable

MAX_RECORD_BYTES = MAX_LINE_BYTES
"""The limit for an object that is spread over several lines."""
MAX_PARTITION = 2**31 - 1
MAX_TIMESTAMP_MS = 2**63 - 1
MAX_LAYOUTS = 16
"""How many lists of field names are remembered. Most dumps have one or two."""
MAX_SHOWN_CHARACTERS = 40
"""An error quotes this much of a field's name."""
MAX_SHOWN_NAMES = 10
SECONDS = range(10**9, 10**10)
"""Timestamps from 2001 to 2286 in seconds. As ms, they would be in early 1970."""

PLACE = frozenset({"topic", "partition", "offset"})
DECODED = "_decoded"
DECODED_FIELDS = frozenset({"key" + DECODED, "value" + DECODED})
OUR_FIELDS = PLACE | DECODED_FIELDS | {"timestamp", "key", "key" + BASE64, "value", "value" + BASE64, "headers"}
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

type Headers = tuple[tuple[str, bytes | None], ...]
type Fields = dict[str, Any]
type Columns = tuple[
    Sequence[bytes | None], Sequence[bytes | None], Sequence[Headers], Sequence[int | None], Sequence[int | None]
]
"""Each field of `InputRecord`, for several records."""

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


class Decoded(bytes):
    """A stored key or value, beside which the dump has its content as JSON. See ``corrections``."""

    text: str


class _AsWritten(str):
    """The JSON text of a decoded field."""


class BadRecord(ValueError):
    """The text isn't a record. The message continues a sentence that begins with "line 7"."""


class OtherJson(BadRecord):
    """The text isn't from a dump. It could be stored as it is."""


class _NeedsText(Exception):
    """Raised to fall back to `_as_written`, because `json` has lost a value's original text or a repeated field."""


class _Layout(NamedTuple):
    """What follows from the names of a record's fields."""

    is_kcats: bool
    is_rpks: bool
    is_foreign: bool
    """Whether another tool has written it."""
    has_value: bool
    is_decoded: bool = False


_OF_EXPORTS = _Layout(is_kcats=False, is_rpks=False, is_foreign=True, has_value=True)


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
        self._layouts: dict[tuple[str, ...], _Layout] = {}
        """By the names of the fields."""
        self._needs_text = False
        """Whether the latest record needed `_as_written`. The next ones then probably do too."""
        self._begun = bytearray()
        self._depth = 0

    @property
    def is_amid_record(self) -> bool:
        """Whether an object has begun, and hasn't ended."""
        return bool(self._begun)

    def parse(self, line: bytes) -> InputRecord | None:
        """The record that ends with this line, if one does. Raises BadRecord."""
        if not self._begun:
            line = line.removeprefix(BOM_UTF8)  # each of several joined files may have a byte order mark
        if not (bare := line.strip()):
            return None
        if not self._begun and not bare.startswith(b"{"):
            raise OtherJson("isn't a JSON object")

        if len(line) > MAX_PARTS:
            _check_parts(line)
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
        _check_parts(whole)
        try:
            return self._record(whole)
        except json.JSONDecodeError as error:
            place = f"column {error.colno}" + (f" of its line {error.lineno}" if error.lineno > 1 else "")
            raise BadRecord(f"isn't valid JSON ({error.msg.removesuffix(' at').lower()} at {place})") from None

    def parse_alike(self, lines: Sequence[bytes]) -> Columns | None:
        """Convert lines together, if each is a whole record, and all have one layout that `parse` has met.

        Otherwise the result is None, and `parse` must take each line, which also finds the one that is wrong.
        """
        if self._begun or self._needs_text or not self._layouts or max(map(len, lines)) > MAX_PARTS:
            return None

        texts = [line.decode("utf-8", "surrogateescape") for line in lines]
        with suppress(ValueError, RecursionError, _NeedsText):
            records, ends = zip(*map(_scan, texts, repeat(0)), strict=True)
            if ends != tuple(map(len, texts)) or set(map(type, records)) != {dict}:
                return None

            layout, *others = set(map(self._layouts.get, set(map(tuple, records))))
            if layout and not others and not (layout.is_foreign and any(map(_has_replacement, texts))):
                return self._convert(layout, records)

        return None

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
                self._needs_text = False
                return self._from_fields(_quickly(text), text)
            except _NeedsText:
                self._needs_text = True
                return self._from_fields(_as_written(text), text)
        except _NeedsText:
            raise BadRecord("has a key, value or header that isn't text") from None
        except RecursionError:
            raise BadRecord("is nested too deeply") from None

    def _from_fields(self, fields: Fields, text: str) -> InputRecord:
        if tool := tool_of(fields):
            fields = self._from_export(tool, fields, text)
            layout = _OF_EXPORTS
        elif (known := self._layouts.get(names := tuple(fields))) is not None:
            layout = known
        else:
            layout = self._recognise(fields)
            if len(self._layouts) < MAX_LAYOUTS and len(text) <= MAX_PARTS:
                self._layouts[names] = layout

        if layout.is_foreign:
            self._check_losses(layout, text)
        (key,), (value,), (headers,), (partition,), (timestamp_ms,) = self._convert(layout, [fields])
        return InputRecord(key, value, headers, partition, timestamp_ms)

    def _recognise(self, fields: Fields) -> _Layout:
        """Tell from its names who has written a record. Raises BadRecord."""
        is_kcats = "payload" in fields and fields.keys() >= PLACE
        is_rpks = list(fields)[-len(RPK_LAST_FIELDS) :] == RPK_LAST_FIELDS and "topic" in fields
        if fields.keys() >= KAF_FIELDS and "ts" not in fields:
            self._check_kafs(is_readable=is_kcats)

        known = KCAT_FIELDS if is_kcats else OUR_FIELDS
        if not known.issuperset(fields):
            self._check_unknown(fields, known)

        has_value = is_kcats or "value" in fields or "value" + BASE64 in fields
        is_decoded = not DECODED_FIELDS.isdisjoint(fields)
        return _Layout(is_kcats, is_rpks, is_foreign=is_kcats or is_rpks, has_value=has_value, is_decoded=is_decoded)

    def _convert(self, layout: _Layout, records: Sequence[Fields]) -> Columns:
        errors = "surrogateescape" if layout.is_kcats else "strict"
        if layout.has_value:
            values = _bytes_of_all(records, "payload" if layout.is_kcats else "value", errors)
        else:
            values = [self._for_missing_value(layout.is_rpks)] * len(records)

        nothing = [None] * len(records)
        timestamps_ms = (
            nothing if self._content_only else _timestamps(records, "ts" if layout.is_kcats else "timestamp")
        )
        headers = [() if each.get("headers") is None else tuple(_headers(each["headers"], errors)) for each in records]
        partitions = nothing if self._content_only else _numbers(records, "partition", MAX_PARTITION)
        keys = _bytes_of_all(records, "key", errors)
        if layout.is_decoded:
            keys = [_with_decoded(key, fields, "key") for key, fields in zip(keys, records, strict=True)]
            values = [_with_decoded(value, fields, "value") for value, fields in zip(values, records, strict=True)]
        return keys, values, headers, partitions, timestamps_ms

    def _check_losses(self, layout: _Layout, text: str) -> None:
        # rpk's JSON encoder writes this escape only in place of bytes that aren't UTF-8. It writes a real U+FFFD
        # unescaped.
        if layout.is_rpks and "\\ufffd" in text.replace("\\\\", ""):
            raise BadRecord("held binary data, which rpk replaced with \\ufffd: use `walrusmq consume TOPIC --json`")
        if "\ufffd" in text:
            self._warn_once(REPLACED)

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

    def _check_unknown(self, fields: Fields, known: frozenset[str]) -> None:
        """Only ``content_only`` allows further fields. Even then, content under another name must not just vanish."""
        unknown = [name for name in fields if name not in known]
        if not self._content_only or not INCOMPLETE.keys().isdisjoint(fields):
            if unknown[0] in INCOMPLETE and fields.keys() >= PLACE:
                raise BadRecord(INCOMPLETE[unknown[0]])
            raise OtherJson(f"has the field {_quoted(unknown[0])}, which records don't have")

        has_value = "value" in fields or "value" + BASE64 in fields
        if not has_value and self._missing_value and not fields.keys() >= PLACE:
            advice = 'call the value "value", or leave out --json to store each object whole'
            raise BadRecord(f'has no "value", so --content-only would drop its field {_quoted(unknown[0])}: {advice}')

        for name in sorted(CONTENT_NAMES.intersection(map(str.lower, unknown)) - fields.keys()):
            self._warn_once(f'has a field that --content-only leaves out, since it isn\'t spelt "{name}"')

    def _for_missing_value(self, is_rpks: bool) -> bytes | None:
        if not (is_rpks or (self._content_only and self._missing_value)):
            raise OtherJson('has no "value" (a tombstone needs "value": null)')
        if self._missing_value is None:
            raise BadRecord(
                'has no "value". rpk leaves it out for a tombstone, and in older versions for an empty value too: '
                "add --missing-value tombstone or --missing-value empty"
            )
        return b"" if self._missing_value == "empty" else None


def missing_key(name: str, kind: str, names: Iterable[str]) -> BadRecord:
    """The error for a record that has only these names. ``kind`` is "field" or "column"."""
    others = ", ".join(repr(other[:MAX_SHOWN_CHARACTERS]) for other in islice(names, MAX_SHOWN_NAMES))
    return BadRecord(f"has no {kind} {name!r} for the key" + (f", but {others}" if others else ""))


def _check_parts(data: bytes) -> None:
    if has_too_many_parts(data.decode("latin-1")):
        raise BadRecord(f"has more than {MAX_PARTS:,} items and fields")


def _unique(pairs: list[tuple[str, Any]]) -> Fields:
    if len(fields := dict(pairs)) < len(pairs):
        raise _NeedsText
    return fields


_scan = json.JSONDecoder(object_pairs_hook=_unique).scan_once  # type: ignore[attr-defined]
"""What ``raw_decode`` calls. Without a value, it raises StopIteration, which just ends a ``map``."""


def _has_replacement(text: str) -> bool:
    return "\ufffd" in text or "\\ufffd" in text


def _quickly(text: str) -> Fields:
    """The fast path for parsing a record whose key and value are strings. `_as_written` handles the other cases."""
    text = text.strip(" \t\r\n")
    try:
        found: tuple[Fields, int] = _scan(text, 0)
    except ValueError, StopIteration:  # a number may be too long for int()
        raise _NeedsText from None

    fields, end = found
    if end < len(text):
        raise _NeedsText
    return fields


def _as_written(text: str) -> Fields:
    """A record's fields. A key or value that isn't a string or null is returned as its original JSON text."""
    fields: Fields = fields_of(text)
    for name, content in fields.items():
        if name in NUMBERS:
            fields[name] = int(content) if _NUMBER.fullmatch(content) else _leaf(content)
        elif name in DECODED_FIELDS:
            fields[name] = _AsWritten(content)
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

    start = _after(text, 0)
    closer = "}" if text[start] == "{" else "]"
    at = first = _after(text, start + 1)
    while not text.startswith(closer, at):
        if at != first:
            at = _after(text, at, ",")
        name = ""
        if closer == "}":
            if not text.startswith('"', at):
                raise json.JSONDecodeError("expecting '\"'", text, at)
            name, at = _decode(text, at)
            at = _after(text, _after(text, at), ":")
        _, end = _decode(text, at)
        yield name, text[at:end]
        at = _after(text, end)
    if (end := _after(text, at, closer)) < len(text):
        raise json.JSONDecodeError("text after the object", text, end)


def _after(text: str, at: int, mark: str = "") -> int:
    """The place after a mark that must stand at ``at``, and after any blanks. Raises JSONDecodeError."""
    if mark and not text.startswith(mark, at):
        raise json.JSONDecodeError(f"expecting {mark!r}", text, at)

    at += len(mark)
    if text[at : at + 1] not in " \t\r\n":
        return at
    blanks = _BLANKS.match(text, at)
    assert blanks is not None
    return blanks.end()


def fields_of(text: str) -> dict[str, str]:
    """The text of each field of an object. Raises BadRecord and JSONDecodeError."""
    fields: dict[str, str] = {}
    for name, content in _members(text):
        if name in fields:
            raise BadRecord(f"has the field {_quoted(name)} twice")
        fields[name] = content
    return fields


def _bytes_of_all(records: Sequence[Fields], name: str, errors: str) -> list[bytes | None]:
    """`_bytes` of each record. Plain text needs no call."""
    other_name = name + BASE64
    try:
        return [
            text.encode("utf-8", errors)
            if type(text := fields.get(name)) is str and other_name not in fields
            else _bytes(fields, name, errors)
            for fields in records
        ]
    except UnicodeEncodeError:
        raise BadRecord(undecodable()) from None


def _with_decoded(stored: bytes | None, fields: Fields, name: str) -> bytes | None:
    if name + DECODED not in fields:
        return stored
    if not isinstance(text := fields[name + DECODED], _AsWritten):
        raise _NeedsText
    if stored is None:
        raise BadRecord(f'has a "{name}{DECODED}", but no "{name}" that names its schema')

    decoded = Decoded(stored)
    decoded.text = text
    return decoded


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
    except ValueError, TypeError:
        raise BadRecord(f'has a "{name}{BASE64}" that isn\'t base64') from None


def _encoded(value: object, errors: str) -> bytes | None:
    if value is None:
        return None
    if not isinstance(value, str):
        raise _NeedsText
    try:
        return value.encode("utf-8", errors)
    except UnicodeEncodeError:
        raise BadRecord(undecodable()) from None


def _numbers(records: Sequence[Fields], name: str, maximum: int) -> list[int | None]:
    numbers = []
    for fields in records:
        number = fields.get(name)
        if type(number) is not int or not 0 <= number <= maximum:
            if number is not None and number != -1:  # Kafka's "none"
                raise OtherJson(f'has a "{name}" that isn\'t a whole number from 0 to {maximum}')
            number = None
        numbers.append(number)

    return numbers


def _timestamps(records: Sequence[Fields], name: str) -> list[int | None]:
    timestamps_ms = _numbers(records, name, MAX_TIMESTAMP_MS)
    for fields in records:
        if "offset" not in fields and (fields.get(name) or 0) > 0 and fields[name] in SECONDS:
            raise OtherJson('has a "timestamp" in seconds, but a record\'s is in ms')

    return timestamps_ms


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
