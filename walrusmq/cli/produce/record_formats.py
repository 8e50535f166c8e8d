"""Parses the input of ``produce`` into records: lines, JSON values, CSV rows or a dump, perhaps in gzip. No I/O."""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.cli.produce.encoding_check import EncodingCheck
from walrusmq.cli.produce.gzip_input import Unpacker
from walrusmq.cli.produce.json_values import JsonSplitter, end_of_leading_json, on_one_line
from walrusmq.cli.produce.record_dumps import PLACE, BadRecord, DumpReader, InputRecord, OtherJson, fields_of
from walrusmq.cli.produce.tool_exports import tool_of
from walrusmq.runtime.text.saved_text import LineSplitter, UnreadableText

if TYPE_CHECKING:
    from datetime import tzinfo

    from walrusmq.cli.produce.csv_cells import CellReader
    from walrusmq.cli.produce.csv_columns import Row
    from walrusmq.cli.produce.csv_rows import CsvReader
    from walrusmq.schemas.schema import FieldForm

FORMATS = ("lines", "json", "jsonl", "csv")
SUFFIXES = {".json": "json", ".jsonl": "jsonl", ".ndjson": "jsonl", ".csv": "csv", ".tsv": "csv"}
MAX_SHOWN_NAMES = 10
MAX_FOOTER_LINES = 10
"""If ``--skip-lines 90-`` leaves out more than this, the file may have grown since the option was chosen."""

Numbered = tuple[int, InputRecord]


class BadInput(Exception):
    """The input can't be sent. The message names the line and the cause."""


class Syntax(NamedTuple):
    """The options for parsing the input. ``topic`` is only used in error messages."""

    topic: str
    separator: bytes = b""
    as_json: bool = False
    """Whether the input is a dump. ``format`` is then ignored."""
    missing_value: str | None = None
    encode: Callable[[bytes], bytes] | None = None
    """Encodes a value's JSON, if a schema was given."""
    content_only: bool = False
    format: str = "lines"
    is_chosen: bool = False
    """Whether the user has chosen the format. If not, input that looks like another is pointed out."""
    key_field: str | None = None
    delimiter: str | None = None
    header_line: int | None = None
    has_quotes: bool | None = None
    """Whether quotes enclose the cells of a CSV file. None if the user hasn't said."""
    field_forms: Mapping[str, FieldForm] | None = None
    """The schema's fields, which give a CSV file's cells their types."""
    encoding: str | None = None
    skipped_lines: tuple[range, ...] = ()
    is_ragged: bool | None = None
    skipped_columns: tuple[str, ...] = ()
    decimal: str | None = None
    date_formats: tuple[str, ...] = ()
    zone: tzinfo | None = None
    thousands: str | None = None
    clock_change: str | None = None
    columns: tuple[str, ...] = ()
    renamed: tuple[tuple[str, str], ...] = ()


def format_of(path: str) -> str:
    """The format that a file's name stands for."""
    return SUFFIXES.get(os.path.splitext(path.lower().removesuffix(".gz"))[1], "lines")


class RecordReader:
    """Parses chunks into records. Blank lines are skipped, unless the input is plain lines. ``note`` gets warnings."""

    def __init__(self, syntax: Syntax, note: Callable[[str], None] = lambda _: None) -> None:
        self._syntax = syntax
        self._note = note
        self._unpacker = Unpacker()
        self._lines = LineSplitter(encoding=syntax.encoding, keeps_ends=syntax.format == "csv" and not syntax.as_json)
        self._encoding_check = EncodingCheck(syntax.encoding)
        self._dump: DumpReader | None = None
        if syntax.as_json:
            self._dump = DumpReader(syntax.missing_value, content_only=syntax.content_only, warn=self._warn_of_record)

        self._has_text = False
        self._items = 0
        self._first_line = 0
        """Where the latest record begins."""

        self._values: JsonSplitter | None = None
        self._table: CsvReader | None = None
        self._cells: CellReader | None = None
        self._unseen_columns = set(syntax.skipped_columns)
        if self._dump is None and syntax.format in ("json", "jsonl"):
            self._values = JsonSplitter(opens_array=syntax.format == "json" or not syntax.is_chosen)
        elif self._dump is None and syntax.format == "csv":
            from walrusmq.cli.produce import csv_cells, csv_columns, csv_rows

            self._table = csv_rows.CsvReader(
                syntax.delimiter,
                syntax.header_line,
                note,
                has_quotes=syntax.has_quotes,
                is_ragged=bool(syntax.is_ragged),
                new_names=csv_columns.NewNames(syntax.columns, syntax.renamed, syntax.skipped_columns),
            )
            if syntax.field_forms is not None:
                self._cells = csv_cells.CellReader(
                    syntax.field_forms,
                    decimal=syntax.decimal,
                    date_formats=syntax.date_formats,
                    zone=syntax.zone,
                    thousands=syntax.thousands,
                    clock_change=syntax.clock_change,
                )

    @property
    def unit(self) -> str:
        """What the numbers of the records count. JSON values may share a line."""
        return "line" if self._values is None else "item"

    def feed(self, chunk: bytes) -> Iterator[Numbered]:
        """Yield each complete record with its number. An empty chunk is the end. Raises BadInput."""
        try:
            for piece in self._unpacker.feed(chunk):
                yield from self._parse(piece, is_last=False)
            if not chunk:
                yield from self._parse(b"", is_last=True)
        except UnreadableText as error:
            raise BadInput(str(error)) from None
        except BadRecord as error:
            item = "" if self._values is None or self._items == self._first_line else f" (item {self._items})"
            advice = self._advice() if isinstance(error, OtherJson) else ""
            raise BadInput(f"line {self._first_line}{item} {error}{advice}") from None

    def _warn_of_record(self, text: str) -> None:
        self._note(f"Warning: line {self._first_line} {text}.")

    def _parse(self, piece: bytes, *, is_last: bool) -> Iterator[Numbered]:
        self._encoding_check.feed(piece, is_last=is_last)
        data = self._lines.as_utf8(piece, is_last=is_last)

        if self._dump is not None and not self._has_text and (start := data.lstrip()):
            self._has_text = True
            if start.startswith(b"["):
                self._values = JsonSplitter(opens_array=True)
                self._values.line += self._lines.count

        if self._values is not None:
            for text in self._values.feed(data, is_last=is_last):
                self._items += 1
                self._first_line = self._values.line
                yield self._items, self._from_json(text) if self._dump is None else self._dump.parse_item(text)
        elif self._table is not None:
            for row in self._rows(self._table, data, is_last=is_last):
                self._first_line = self._table.line
                self._items += 1
                yield self._first_line, self._from_row(row)
        else:
            yield from self._parse_lines(data, is_last=is_last)

    def _split_lines(self, data: bytes, *, is_last: bool) -> Iterator[bytes]:
        for line in self._lines.split(data, is_last=is_last):
            if is_last and self._lines.count == 1 and _has_lines_ending_in_cr(line):
                raise BadInput(
                    "the lines end in CR alone: for a table add --format csv, or send one record with --file"
                )
            yield line

    def _rows(self, table: CsvReader, data: bytes, *, is_last: bool) -> Iterator[Row]:
        for line in self._lines.split(data, is_last=is_last):
            number = self._lines.count
            if any(number in span for span in self._syntax.skipped_lines):
                table.skip(number, line)
            else:
                yield from table.parse(number, line)
        if is_last:
            yield from table.finish()
            for text in self._closing_notes():
                self._note(text)

    def _closing_notes(self) -> Iterator[str]:
        for name in sorted(self._unseen_columns):
            yield f"--skip-column {name!r} had no effect: no row has that column."
        for span in self._syntax.skipped_lines:
            if span.start > self._lines.count:
                yield f"--skip-lines {span.start} had no effect: the input ends in line {self._lines.count}."
            elif span.stop > sys.maxsize and (lines := self._lines.count - span.start + 1) > MAX_FOOTER_LINES:
                yield f"--skip-lines {span.start}- has left out {lines:,} lines."
        if self._cells is not None:
            yield from self._cells.closing_notes()

    def _parse_lines(self, data: bytes, *, is_last: bool) -> Iterator[Numbered]:
        lines = self._lines
        dump = self._dump

        for line in self._split_lines(data, is_last=is_last):
            if dump is None or not dump.is_amid_record:
                self._first_line = lines.count
            if dump is None and not self._has_text and line.strip():
                self._has_text = True
                self._warn_of_spread_json(line)
                self._refuse_cut_json(line)
            if (sent := self._from_text(line) if dump is None else dump.parse(line)) is not None:
                yield lines.count, sent

        if dump is not None and is_last:
            dump.finish()

    def _warn_of_spread_json(self, line: bytes) -> None:
        bare = line.strip()
        is_spread = bare.startswith((b"{", b"[")) and bare.endswith((b"{", b"[", b","))
        if not self._syntax.is_chosen and (is_spread or bare.startswith(b"[{")):
            self._note("The input looks like JSON, but each line becomes a record. --format json sends each value.")

    def _refuse_cut_json(self, line: bytes) -> None:
        separator = self._syntax.separator
        if not separator or self._syntax.is_chosen or separator not in line:
            return

        if line.index(separator) < end_of_leading_json(line):
            raise BadRecord(
                f"has {os.fsdecode(separator)!r} inside JSON, which --key-separator would cut: use another "
                "separator, or --format jsonl with --key-field. To cut it there, add --format lines"
            )

    def _from_text(self, line: bytes) -> InputRecord | None:
        sent = self._split(line)
        if sent is None or self._syntax.encode is None:
            return sent
        return sent._replace(value=self._encoded(sent.value or b"")) if line.strip() else None

    def _split(self, line: bytes) -> InputRecord | None:
        separator = self._syntax.separator
        if not separator:
            return InputRecord(None, line)
        key, found, value = line.partition(separator)
        if found:
            return InputRecord(key, value)
        if line.strip():
            raise BadRecord(f"has no {os.fsdecode(separator)!r} after a key")
        return None

    def _from_json(self, text: str) -> InputRecord:
        if self._items == 1 and not self._syntax.is_chosen and is_dumped(text):
            advice = f"add --json to send the records in it, or --format {self._syntax.format} to send it as it is"
            raise BadRecord(f"is from a dump or an export of a topic: {advice}")

        try:
            key = None if self._syntax.key_field is None else self._key_in_json(text).encode()
            value = on_one_line(text).encode()
        except UnicodeEncodeError:
            raise BadRecord("isn't UTF-8: name its encoding, as in --encoding cp1252") from None
        return InputRecord(key, self._encoded(value))

    def _key_in_json(self, text: str) -> str:
        written = self._key_in(fields_of(text) if text.startswith("{") else {}, "field")
        if written == "null":
            raise BadRecord(f"has no key: its {self._syntax.key_field!r} is null")
        return str(json.loads(written)) if written.startswith('"') else on_one_line(written)

    def _from_row(self, row: Row) -> InputRecord:
        from walrusmq.schemas.json_text import write_exactly

        key = None if self._syntax.key_field is None else self._key_in(row, "column").encode()
        if key is not None and not key.strip():
            raise BadRecord(f"has no key: its {self._syntax.key_field!r} is empty")

        for name in self._syntax.skipped_columns:
            if name not in row and not self._syntax.is_ragged:
                raise BadRecord(f"has no column {name!r} to skip")
        if self._syntax.skipped_columns:
            self._unseen_columns.difference_update(row)
            row = {name: cell for name, cell in row.items() if name not in self._syntax.skipped_columns}

        try:
            value = json.dumps(row, ensure_ascii=False) if self._cells is None else write_exactly(self._cells.read(row))
        except ValueError as error:
            raise BadRecord(f"doesn't fit the schema: {error}") from None

        try:
            sent = InputRecord(key, self._encoded(value.encode()))
        except BadRecord as error:
            unknown = next((name for name in row if name not in (self._syntax.field_forms or row)), None)
            if unknown is None:
                raise

            skipping = f"To leave a column out, add --skip-column {unknown[:80]!r}"
            sentences = (str(error).rstrip("."), self._advise_on_names(row), skipping)
            raise BadRecord(". ".join(filter(None, sentences))) from None

        if self._items == 1 and (advice := self._advise_on_names(row)):  # a JSON Schema may allow any further field
            self._note(f"Some columns aren't in the schema, and are sent as text. {advice}.")
        return sent

    def _advise_on_names(self, row: Row) -> str:
        from walrusmq.cli.produce.csv_columns import advise_on_names

        return advise_on_names(row, self._syntax.field_forms or ())

    def _key_in(self, fields: Mapping[str, str], kind: str) -> str:
        name = self._syntax.key_field or ""
        if name not in fields:
            names = ", ".join(repr(other[:40]) for other in list(fields)[:MAX_SHOWN_NAMES])
            raise BadRecord(f"has no {kind} {name!r} for the key" + (f", but {names}" if names else ""))
        return fields[name]

    def _encoded(self, value: bytes) -> bytes:
        try:
            return value if self._syntax.encode is None else self._syntax.encode(value)
        except ValueError as error:
            raise BadRecord(f"doesn't fit the schema: {error}") from None

    def _advice(self) -> str:
        if self._values is not None or self._lines.count > self._first_line:
            return ". --json reads dumps of topics. To store each value whole, use --format json"
        return ". --json reads dumps of topics. To store each line as it is, leave out --json"


def is_dumped(text: str) -> bool:
    """Whether valid JSON is a record of a dump or an export, and not an event of its own."""
    try:
        names = fields_of(text).keys() if text.startswith("{") else set()
    except BadRecord:
        return False
    return names >= PLACE or tool_of(names) is not None


def _has_lines_ending_in_cr(content: bytes) -> bool:
    """Whether this is text whose lines end in CR alone, as some spreadsheets on macOS save it."""
    return b"\r" in content and content.translate(None, b"\r\t").decode(errors="surrogateescape").isprintable()
