"""Records as lines: for people, for pipes, as JSON, or in a custom format."""

from __future__ import annotations

import base64
import json
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import click

from walrusmq.cli.commands import colors_wanted
from walrusmq.cli.terminal import printable

if TYPE_CHECKING:
    from walrusmq.client.records import Record

Line = Callable[["Record"], bytes]
"""Turns a record into a line, without the newline."""

FIELDS = ("topic", "partition", "offset", "timestamp", "time", "key", "value", "headers")
"""The fields that a format can use."""
BASE64 = "_base64"
"""The suffix of a JSON field whose bytes aren't text."""


def value_line(record: Record) -> bytes:
    """The value alone, byte for byte."""
    return record.value or b""


def shown_line(record: Record) -> bytes:
    """For a terminal: partition and offset, key, value, headers."""
    parts = [click.style(f"{record.partition}:{record.offset}", dim=True)]
    if record.key is not None:
        parts.append(click.style(_visible(record.key), fg="cyan"))
    parts.append(click.style("null", dim=True) if record.value is None else _visible(record.value))
    if record.headers:
        parts.append(click.style(_headers(record), fg="green"))
    line = "  ".join(parts)
    return (line if colors_wanted() is None else click.unstyle(line)).encode()


def json_line(record: Record) -> bytes:
    """All fields. Bytes that aren't text are in base64, under a name that says so: ``"value_base64"``."""
    fields: dict[str, Any] = {
        "topic": record.topic,
        "partition": record.partition,
        "offset": record.offset,
        "timestamp": record.timestamp,
        **_as_json("key", record.key),
        **_as_json("value", record.value),
    }
    if record.headers:
        fields["headers"] = [{"name": name, **_as_json("value", value)} for name, value in record.headers]
    return json.dumps(fields, ensure_ascii=False).encode()


def formatted(template: str) -> Line:
    r"""Lines in a format such as ``{offset}\t{key}``. Raises ValueError."""
    template = template.replace("\\t", "\t").replace("\\n", "\n")

    def line(record: Record) -> bytes:
        fields = {
            **record._asdict(),
            "time": record.datetime.isoformat(timespec="milliseconds"),
            "key": _text(record.key),
            "value": _text(record.value),
            "headers": _headers(record),
        }
        return template.format_map(fields).encode("utf-8", "surrogateescape")

    from walrusmq.client.records import Record

    try:
        line(Record("", 0, 0, 0, None, None))
    except (KeyError, IndexError, AttributeError, ValueError):
        raise ValueError(f"{template!r} isn't a format: put {', '.join(FIELDS)} in braces") from None
    return line


def _as_json(name: str, value: bytes | None) -> dict[str, str | None]:
    if value is None:
        return {name: None}
    try:
        return {name: value.decode()}
    except UnicodeDecodeError:
        return {name + BASE64: base64.b64encode(value).decode()}


def from_json(fields: dict[str, Any], name: str) -> bytes | None:
    """The bytes of a field, as `json_line` writes it. Raises ValueError."""
    if (encoded := fields.get(name + BASE64)) is not None:
        return base64.b64decode(encoded, validate=True)
    value = fields.get(name)
    if value is None or isinstance(value, str):
        return None if value is None else value.encode()
    return json.dumps(value, ensure_ascii=False).encode()


def _headers(record: Record) -> str:
    return ",".join(f"{name}={_visible(value or b'')}" for name, value in record.headers)


def _text(value: bytes | None) -> str:
    return "" if value is None else value.decode("utf-8", "surrogateescape")


def _visible(value: bytes) -> str:
    return printable(value.decode("utf-8", "backslashreplace"))
