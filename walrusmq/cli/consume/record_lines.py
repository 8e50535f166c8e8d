"""Records as lines: for people, for pipes, as JSON, or in a custom format."""

import base64
import re
from collections.abc import Callable
from json.encoder import encode_basestring
from typing import TYPE_CHECKING

import click

from walrusmq.cli.output.terminal import printable
from walrusmq.cli.parsing.commands import colors_wanted

if TYPE_CHECKING:
    from walrusmq.client.records import Record

type Line = Callable[[Record], bytes]
"""Turns a record into a line, without the newline."""

FIELDS = ("topic", "partition", "offset", "timestamp", "time", "key", "value", "headers")
"""The fields that a format can use."""
PERCENT_FIELDS = {
    "t": "topic",
    "p": "partition",
    "o": "offset",
    "T": "timestamp",
    "k": "key",
    "s": "value",
    "v": "value",
    "h": "headers",
}
"""The same fields in kcat's formats. ``%v`` comes from rpk."""
FORMAT_NAMES = {
    **dict.fromkeys(("json", "jsonl", "ndjson", "yaml", "xml"), "for JSON with one record on each line, use --json"),
    **dict.fromkeys(("lines", "raw", "text", "plain"), "for the values alone, use --format '{value}'"),
    **dict.fromkeys(("csv", "table"), "use a template such as '{key},{value}', which quotes nothing, or use --json"),
    "tsv": r"use a template such as '{key}\t{value}', which quotes nothing, or use --json",
    **dict.fromkeys(("avro", "protobuf"), "records that name a schema are decoded without --format"),
}
"""The formats of ``produce`` and of other tools, each with what to type here instead."""
BASE64 = "_base64"
"""The suffix of a JSON field whose bytes aren't text."""

_FIELD = re.compile(r"\{(?:" + "|".join(FIELDS) + r")\b")
_WORD = re.compile(r"\w+")
_PERCENT = re.compile(r"%([A-Za-z%])")
_LEFT_BY_JSON = re.compile("[\x7f-\x9f\u2028\u2029]")
"""Characters that JSON leaves unescaped, but that terminals interpret or that programs treat as line breaks."""


def value_line(record: Record) -> bytes:
    """The value alone, byte for byte."""
    return record.value or b""


def shown_line(record: Record) -> bytes:
    """For a terminal: partition and offset, key, value, headers."""
    parts = [click.style(f"{record.partition}:{record.offset}", dim=True)]
    if record.key is not None:
        parts.append(click.style(visible(record.key), fg="cyan"))
    parts.append(click.style("null", dim=True) if record.value is None else visible(record.value))
    if record.headers:
        parts.append(click.style(_headers(record, visible), fg="green"))

    line = "  ".join(parts)
    if colors_wanted() is not None:
        line = click.unstyle(line)
    return line.encode()


def json_line(record: Record) -> bytes:
    """All fields. Bytes that aren't text are in base64, under a name that says so: ``"value_base64"``."""
    topic, partition, offset, timestamp, key, value, headers = record
    return escape_json(
        f'{{"topic": {encode_basestring(topic)}, "partition": {partition}, "offset": {offset}, '
        f'"timestamp": {timestamp}, {_as_json("key", key)}, {_as_json("value", value)}'
        f"{_headers_as_json(record) if headers else ''}}}"
    )


def _headers_as_json(record: Record) -> str:
    objects = (
        f"{{{_as_json('name', _name_bytes(name))}, {_as_json('value', value)}}}" for name, value in record.headers
    )
    return f', "headers": [{", ".join(objects)}]'


def escape_json(line: str) -> bytes:
    """Make a line of JSON safe for a terminal."""
    if not line.isascii() or "\x7f" in line:
        line = _LEFT_BY_JSON.sub(lambda found: f"\\u{ord(found[0]):04x}", line)
    return line.encode(errors="backslashreplace")


def formatted(template: str, *, is_for_terminal: bool = False) -> Line:
    r"""Make a `Line` from ``{offset}\t{key}`` or kcat's ``%o\t%k``. This call and the `Line` may raise ValueError."""
    from walrusmq.client.records import Record

    if template == "json":
        return json_line
    _refuse_bare_names(template)
    braces = _with_braces(unescaped(template))
    text = visible if is_for_terminal else _text

    def line(record: Record) -> bytes:
        fields = {
            **record._asdict(),
            "time": _time(record),
            "key": text(record.key or b""),
            "value": text(record.value or b""),
            "headers": _headers(record, text),
        }
        try:
            return braces.format_map(fields).encode("utf-8", "surrogateescape")
        except LookupError, AttributeError, TypeError, ValueError, OverflowError, MemoryError:
            raise ValueError(f"{template!r} isn't a format: put {', '.join(FIELDS)} in braces") from None

    line(Record("", 0, 0, 0, None, None))
    return line


def _refuse_bare_names(template: str) -> None:
    """Raise ValueError for a template such as ``csv`` or ``key,value``. Other constant text is a template."""
    text = unescaped(template).strip().lower()
    if text in FORMAT_NAMES:
        raise ValueError(f"{template!r} would only print that word: {FORMAT_NAMES[text]}")

    words = _WORD.findall(text)
    if words and set(words) <= set(FIELDS) and "{" not in text:
        meant = re.sub("|".join(FIELDS), r"{\g<0>}", template.lower())
        raise ValueError(f"{template!r} would only print that text: put fields in braces, as in '{meant}'")


def unescaped(text: str) -> str:
    r"""Turn ``\t`` and ``\n`` into the characters, which are hard to type in a shell."""
    return text.replace("\\t", "\t").replace("\\n", "\n")


def _with_braces(template: str) -> str:
    """Convert a kcat format to ours. Its trailing newline is dropped, since we add a newline to each line."""
    letters = set(_PERCENT.findall(template)) - {"%"}
    if not letters or _FIELD.search(template):
        return template
    if unknown := letters - PERCENT_FIELDS.keys():
        raise ValueError(f"kcat's %{min(unknown)} has no equivalent here: put {', '.join(FIELDS)} in braces")
    literal = template.removesuffix("\n").replace("{", "{{").replace("}", "}}")
    return _PERCENT.sub(lambda found: "%" if found[1] == "%" else f"{{{PERCENT_FIELDS[found[1]]}}}", literal)


def _as_json(name: str, value: bytes | None) -> str:
    """A field of a JSON object."""
    if value is None:
        return f'"{name}": null'
    try:
        return f'"{name}": {encode_basestring(value.decode())}'
    except UnicodeDecodeError:
        return f'"{name}{BASE64}": "{base64.b64encode(value).decode()}"'


def _time(record: Record) -> str:
    try:
        return record.datetime.isoformat(timespec="milliseconds")
    except ValueError, OverflowError, OSError:  # a producer can choose a time after the year 9999
        return str(record.timestamp)


def _headers(record: Record, text: Callable[[bytes], str]) -> str:
    return ",".join(f"{text(_name_bytes(name))}={text(value or b'')}" for name, value in record.headers)


def _name_bytes(name: str) -> bytes:
    return name.encode("utf-8", "surrogateescape")


def _text(value: bytes) -> str:
    return value.decode("utf-8", "surrogateescape")


def visible(value: bytes) -> str:
    """Bytes as a terminal gets them, with escapes for what is not printable text."""
    return printable(value.decode("utf-8", "backslashreplace"))
