"""How the console producer turns lines into records, and how the console consumer turns records into lines."""

import difflib
import os
import struct
from collections.abc import Callable, Mapping
from itertools import combinations
from typing import TYPE_CHECKING

from walrusmq.cli.kafka_tools.flags import Refused, warn
from walrusmq.cli.kafka_tools.java import ToolError, compile_regex, format_double

if TYPE_CHECKING:
    from walrusmq.client import Record

type Header = tuple[str, bytes | None]

READER_DEFAULTS = {
    "parse.key": "false",
    "parse.headers": "false",
    "ignore.error": "false",
    "key.separator": "\t",
    "headers.delimiter": "\t",
    "headers.separator": ",",
    "headers.key.separator": ":",
}
COLUMNS = ("timestamp", "partition", "offset", "delivery", "epoch", "headers", "key", "value")
"""What the formatter can print, in its order."""
FORMATTER_DEFAULTS = {
    **{f"print.{column}": str(column == "value") for column in COLUMNS},
    **{f"{part}.deserializer": "" for part in ("key", "value", "headers")},
    "key.separator": "\t",
    "line.separator": "\n",
    "headers.separator": ",",
    "null.literal": "null",
}
SERIALIZATION = "org.apache.kafka.common.serialization."
TYPO_LIKENESS = 0.9
"""A file may serve several tools, so only a name that just misses one of ours is refused."""
FLOAT_DIGITS = 9
"""This many digits tell all 32-bit floats apart."""


def _with_defaults(properties: Mapping[str, str], defaults: Mapping[str, str], *others: str) -> dict[str, str]:
    if unknown := [name for name in properties if name not in defaults and name not in others]:
        for name in unknown:
            for meant in difflib.get_close_matches(name, defaults, n=1, cutoff=TYPO_LIKENESS):
                raise Refused(f"there is no property {name}: did you mean {meant}?")
        warn(f"these properties have no effect here: {', '.join(unknown)}")
    return {**defaults, **properties}


def _is_true(text: str) -> bool:
    return text.strip().lower() == "true"


class LineParser:
    """Kafka's LineMessageReader: a line has headers, a key and a value, of which the first two are optional."""

    def __init__(self, properties: Mapping[str, str]) -> None:
        given = _with_defaults(properties, READER_DEFAULTS, "null.marker")
        separators = ("headers.delimiter", "headers.separator", "headers.key.separator")
        for one, other in [*combinations((*separators, "null.marker"), 2), ("key.separator", "null.marker")]:
            if given[one] == given.get(other):
                raise Refused(f"{one} and {other} must differ")

        self._has_key = _is_true(given["parse.key"])
        self._has_headers = _is_true(given["parse.headers"])
        self._ignores_errors = _is_true(given["ignore.error"])
        self._after_key = os.fsencode(given["key.separator"])
        self._after_headers = os.fsencode(given["headers.delimiter"])
        self._after_header_name = os.fsencode(given["headers.key.separator"])
        self._null = os.fsencode(given["null.marker"]) if "null.marker" in given else None
        try:
            self._between_headers = compile_regex(given["headers.separator"])
        except ToolError as error:
            raise Refused(f"headers.separator: {error}") from None

    def parse(self, line: bytes) -> tuple[bytes | None, bytes | None, list[Header] | None]:
        """A line's key, value and headers. Raises ToolError."""
        key = headers = None
        if self._has_headers:
            headers, line = self._cut(line, self._after_headers, "its headers")
        if self._has_key:
            key, line = self._cut(line, self._after_key, "a key")

        return key, None if line == self._null else line, None if headers is None else self._parse_headers(headers)

    def _cut(self, text: bytes, separator: bytes, what: str) -> tuple[bytes | None, bytes]:
        """The parts before and after a separator. The first is None if it is missing, or is the null marker."""
        at = text.find(separator)
        if at >= 0:
            return None if text[:at] == self._null else text[:at], text[at + len(separator) :]
        if self._ignores_errors:
            return None, text
        raise ToolError(f"has no {os.fsdecode(separator)!r} after {what}")

    def _parse_headers(self, text: bytes) -> list[Header]:
        parts = self._between_headers.split(text.decode(errors="surrogateescape"))
        pairs = parts[:: self._between_headers.groups + 1]  # unlike Java, Python also returns the groups' text
        while text and pairs and not pairs[-1]:  # Java drops empty parts at the end
            pairs.pop()

        headers: list[Header] = []
        for pair in (pair.encode(errors="surrogateescape") for pair in pairs):
            name, value = self._cut(pair, self._after_header_name, "a header's name")
            if name is not None:
                headers.append((name.decode(errors="replace"), None if value == self._null else value))
            elif value == pair:
                headers.append((pair.decode(errors="replace"), None))
            else:
                raise ToolError("has the null marker as a header's name")
        return headers


class RecordFormatter:
    """Kafka's DefaultMessageFormatter. Calling it gives a record's line without `ending`, or raises ValueError."""

    def __init__(self, properties: Mapping[str, str], *, is_for_terminal: bool) -> None:
        given = _with_defaults(properties, FORMATTER_DEFAULTS)
        self._is_for_terminal = is_for_terminal
        self._between_columns = os.fsencode(given["key.separator"])
        self._between_headers = os.fsencode(given["headers.separator"])
        self._null = os.fsencode(given["null.literal"])
        self._deserializers = {
            part: _find_deserializer(given[f"{part}.deserializer"]) for part in ("key", "value", "headers")
        }
        self.may_fail = any(self._deserializers.values())

        cells: dict[str, Callable[[Record], bytes]] = {
            "timestamp": _format_timestamp,
            "partition": lambda record: b"Partition:%d" % record.partition,
            "offset": lambda record: b"Offset:%d" % record.offset,
            "delivery": lambda _: b"Delivery:NOT_PRESENT",  # Kafka's console consumer passes neither of these on
            "epoch": lambda _: b"Epoch:NOT_PRESENT",
            "headers": self._format_headers,
            "key": lambda record: self._format("key", record.key),
            "value": lambda record: self._format("value", record.value),
        }
        self._cells = [cells[column] for column in COLUMNS if _is_true(given[f"print.{column}"])]
        self.ending = os.fsencode(given["line.separator"]) if self._cells else b""

    def __call__(self, record: Record) -> bytes:
        try:
            return self._between_columns.join([cell(record) for cell in self._cells])
        except struct.error as error:
            where = f"{record.topic}-{record.partition} at offset {record.offset}"
            raise ValueError(f"{where} doesn't fit the deserializer: {error}") from None

    def _format(self, part: str, content: bytes | None) -> bytes:
        content = self._null if content is None else content
        if (deserialize := self._deserializers[part]) is not None:
            content = deserialize(content).encode()
        return self._escape(content)

    def _escape(self, content: bytes) -> bytes:
        if not self._is_for_terminal:
            return content

        from walrusmq.cli.consume.record_lines import visible

        lines = (b"\t".join(visible(cell).encode() for cell in line.split(b"\t")) for line in content.split(b"\n"))
        return b"\n".join(lines)

    def _format_headers(self, record: Record) -> bytes:
        pairs = [
            self._escape(name.encode(errors="replace")) + b":" + self._format("headers", value)
            for name, value in record.headers
        ]
        return self._between_headers.join(pairs) or b"NO_HEADERS"


def _format_timestamp(record: Record) -> bytes:
    from walrusmq.client.decoding import LogAppendTime

    kind = b"LogAppendTime" if isinstance(record.timestamp, LogAppendTime) else b"CreateTime"
    return b"%s:%d" % (kind, record.timestamp)


def _format_float(content: bytes) -> str:
    """Write a 32-bit float with the fewest digits that identify it."""
    (number,) = struct.unpack(">f", content)
    for digits in range(1, FLOAT_DIGITS):
        short = float(f"{number:.{digits}g}")
        if abs(short) <= 3.4028235e38 and struct.pack(">f", short) == content:
            return format_double(short)
    return format_double(float(f"{number:.{FLOAT_DIGITS}g}"))


def _format_bytes(content: bytes) -> str:
    return "".join(chr(byte) if 0x20 <= byte <= 0x7E and byte != ord("\\") else f"\\x{byte:02X}" for byte in content)


DESERIALIZERS: dict[str, Callable[[bytes], str]] = {
    "String": lambda content: content.decode(errors="replace"),
    "UUID": lambda content: content.decode(errors="replace"),
    "Short": lambda content: str(struct.unpack(">h", content)[0]),
    "Integer": lambda content: str(struct.unpack(">i", content)[0]),
    "Long": lambda content: str(struct.unpack(">q", content)[0]),
    "Float": _format_float,
    "Double": lambda content: format_double(struct.unpack(">d", content)[0]),
    "Bytes": _format_bytes,
}


def _find_deserializer(name: str) -> Callable[[bytes], str] | None:
    known = {f"{SERIALIZATION}{kind}Deserializer": deserialize for kind, deserialize in DESERIALIZERS.items()}
    if name and name not in known:
        raise Refused(f"the deserializer {name} isn't supported: use Kafka's own for {', '.join(DESERIALIZERS)}")
    return known.get(name)
