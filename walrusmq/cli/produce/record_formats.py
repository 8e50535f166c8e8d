"""Parses the input of ``produce`` into records: lines, JSON values, CSV rows or a dump. No I/O."""

import json
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from walrusmq.cli.produce.json_values import JsonSplitter, end_of_leading_json, is_unfinished_json, on_one_line
from walrusmq.cli.produce.notices import warning
from walrusmq.cli.produce.other_files import refuse_packed, unmarked_encoding
from walrusmq.cli.produce.record_dumps import PLACE, BadRecord, DumpReader, OtherJson, fields_of, missing_key
from walrusmq.cli.produce.record_steps import RECORDS_PER_STEP, Flat, Numbered, Step, in_steps
from walrusmq.cli.produce.syntax import Syntax
from walrusmq.cli.produce.tool_exports import tool_of
from walrusmq.runtime.text.saved_text import LineSplitter, UnreadableText, undecodable

if TYPE_CHECKING:
    from walrusmq.cli.produce.csv_records import RowConverter
    from walrusmq.cli.produce.csv_rows import CsvReader

FORMATS = ("lines", "json", "jsonl", "csv")
SUFFIXES = {".json": "json", ".jsonl": "jsonl", ".ndjson": "jsonl", ".csv": "csv", ".tsv": "csv"}
MAX_FOOTER_LINES = 10
"""If ``--skip-lines 90-`` leaves out more than this, the file may have grown since the option was chosen."""


class BadInput(Exception):
    """The input can't be sent. The message names the line and the cause."""


def format_of(path: str) -> str:
    """The format that a file's name stands for."""
    return SUFFIXES.get(os.path.splitext(path.lower().removesuffix(".gz"))[1], "lines")


class RecordReader:
    """Parses chunks into records. Blank lines are skipped, unless the input is plain lines. ``note`` gets warnings."""

    def __init__(self, syntax: Syntax, note: Callable[[str], None] = lambda _: None) -> None:
        self._syntax = syntax
        self._note = note
        self._is_text = syntax.as_json or syntax.format != "lines" or syntax.encode is not None
        self._lines = LineSplitter(
            encoding=syntax.encoding, is_text=self._is_text, keeps_ends=syntax.format == "csv" and not syntax.as_json
        )
        self._dump: DumpReader | None = None
        if syntax.as_json:
            self._dump = DumpReader(syntax.missing_value, content_only=syntax.content_only, warn=self._warn_of_record)

        self._has_begun = False
        self._has_text = False
        self._items = 0
        self._first_line = 0
        """Where the latest record of lines or of a dump begins."""
        self._last_line = 0

        self._values: JsonSplitter | None = None
        self._table: CsvReader | None = None
        self._rows: RowConverter | None = None
        if self._dump is None and syntax.format in ("json", "jsonl"):
            self._values = JsonSplitter(opens_array=syntax.format == "json" or not syntax.is_chosen)
        elif self._dump is None and syntax.format == "csv":
            from walrusmq.cli.produce import csv_columns, csv_records, csv_rows

            self._table = csv_rows.CsvReader(
                syntax.delimiter,
                syntax.header_line,
                note,
                has_quotes=syntax.has_quotes,
                is_ragged=bool(syntax.is_ragged),
                new_names=csv_columns.NewNames(syntax.columns, syntax.renamed, syntax.skipped_columns),
            )
            self._rows = csv_records.RowConverter(self._table, syntax, note)

    @property
    def unit(self) -> str:
        """What the numbers of the records count. JSON values may share a line."""
        return "line" if self._values is None else "item"

    def feed(self, chunk: bytes) -> Iterator[Numbered]:
        """Like `steps`, but yields each record with its number."""
        for step in self.steps(chunk):
            yield from step.records()

    def steps(self, chunk: bytes) -> Iterator[Step]:
        """Yield the records that this chunk completes. An empty chunk is the end. Raises BadInput."""
        with self._naming_the_line():
            if not self._has_begun:
                self._has_begun = True
                self._check_first_chunk(chunk)
            yield from self._parse(chunk, is_last=not chunk)

    def _check_first_chunk(self, chunk: bytes) -> None:
        refuse_packed(chunk)
        if self._syntax.encoding or not (encoding := unmarked_encoding(chunk)):
            return

        if not self._is_text:
            self._note(warning(f"the input looks like {encoding}, but is sent as bytes: add --encoding {encoding}"))
        elif encoding != json.detect_encoding(chunk):  # that looks only at the first two characters
            raise UnreadableText(f"the input looks like {encoding}: add --encoding {encoding}")

    def release(self) -> Iterator[Step]:
        """The input has paused. Yield the rows that needn't be held back any longer. Raises BadInput."""
        if self._table is not None and self._rows is not None:
            with self._naming_the_line():
                yield from in_steps(map(self._rows.convert, self._table.release()))

    @contextmanager
    def _naming_the_line(self) -> Iterator[None]:
        try:
            yield
        except UnreadableText as error:
            raise BadInput(str(error)) from None
        except BadRecord as error:
            item = "" if self._values is None or self._items == self._line else f" (item {self._items})"
            advice = self._advice() if isinstance(error, OtherJson) else ""
            raise BadInput(f"line {self._line}{item} {error}{advice}") from None

    @property
    def _line(self) -> int:
        """Where the latest record begins."""
        splitter = self._values or self._table
        return self._first_line if splitter is None else splitter.line

    def _warn_of_record(self, text: str) -> None:
        self._note(warning(f"line {self._line} {text}"))

    def _parse(self, piece: bytes, *, is_last: bool) -> Iterator[Step]:
        data = self._lines.as_utf8(piece, is_last=is_last)

        if self._dump is not None and not self._has_text and (start := data.lstrip()):
            self._has_text = True
            if start.startswith(b"["):
                self._values = JsonSplitter(opens_array=True, first_line=self._lines.count + 1)

        if self._values is not None:
            return in_steps(self._parse_values(self._values, data, is_last=is_last))
        if self._table is not None and self._rows is not None:
            return in_steps(self._parse_table(self._table, self._rows, data, is_last=is_last))
        if self._dump is not None:
            return self._parse_dump(self._dump, data, is_last=is_last)
        return self._parse_text(data, is_last=is_last)

    def _split_lines(self, data: bytes, *, is_last: bool) -> Iterator[tuple[int, list[bytes]]]:
        """Yield up to a step's lines at a time, with the number of the first."""
        for lines in self._lines.split(data, is_last=is_last):
            is_only_line = is_last and self._lines.count == 1 and self._table is None
            if is_only_line and _has_lines_ending_in_cr(lines[0]):
                raise BadInput(
                    "the lines end in CR alone: for a table add --format csv, or send one record with --file"
                )

            first = self._lines.count - len(lines) + 1
            for at in range(0, len(lines), RECORDS_PER_STEP):
                yield first + at, lines[at : at + RECORDS_PER_STEP]

    def _parse_values(self, values: JsonSplitter, data: bytes, *, is_last: bool) -> Iterator[Flat]:
        for text, content in values.feed(data, is_last=is_last):
            self._items += 1
            if self._dump is None:
                yield self._from_json(text, content)
            else:
                yield self._items, *self._dump.parse_item(text)

    def _parse_table(self, table: CsvReader, rows: RowConverter, data: bytes, *, is_last: bool) -> Iterator[Flat]:
        skipped = self._syntax.skipped_lines
        for first, lines in self._split_lines(data, is_last=is_last):
            for number, line in enumerate(lines, first):
                if skipped and any(number in span for span in skipped):
                    table.skip(number, line)
                    continue

                for cells in table.parse(number, line):
                    yield rows.convert(cells)

        if is_last:
            yield from map(rows.convert, table.finish())
            for text in (*rows.closing_notes(), *self._notes_on_skipped_lines()):
                self._note(text)

    def _notes_on_skipped_lines(self) -> Iterator[str]:
        for span in self._syntax.skipped_lines:
            if span.start > self._lines.count:
                yield f"--skip-lines {span.start} had no effect: the input ends in line {self._lines.count}."
            elif span.stop > sys.maxsize and (lines := self._lines.count - span.start + 1) > MAX_FOOTER_LINES:
                yield f"--skip-lines {span.start}- has left out {lines:,} lines."

    def _parse_dump(self, dump: DumpReader, data: bytes, *, is_last: bool) -> Iterator[Step]:
        for first, lines in self._split_lines(data, is_last=is_last):
            if (columns := dump.parse_alike(lines)) is None:
                yield from in_steps(self._from_dump(dump, first, lines))
            else:
                yield Step(range(first, first + len(lines)), *columns)

        if is_last:
            dump.finish()

    def _from_dump(self, dump: DumpReader, first: int, lines: list[bytes]) -> Iterator[Flat]:
        for number, line in enumerate(lines, first):
            if not dump.is_amid_record:
                self._first_line = number

            self._last_line = number
            if (sent := dump.parse(line)) is not None:
                yield number, *sent

    def _parse_text(self, data: bytes, *, is_last: bool) -> Iterator[Step]:
        for first, lines in self._split_lines(data, is_last=is_last):
            if not self._has_text:
                self._look_at_start(first, lines)

            if self._syntax.separator or self._syntax.encode:
                yield from in_steps(self._from_lines(first, lines))
            else:
                yield Step.of_values(first, lines)

    def _look_at_start(self, first: int, lines: list[bytes]) -> None:
        for number, line in enumerate(lines, first):
            if line.strip():
                self._has_text = True
                self._first_line = number
                self._warn_of_spread_json(line)
                self._warn_of_cut_json(line)
                return

    def _warn_of_spread_json(self, line: bytes) -> None:
        if self._syntax.is_chosen:
            return

        finding = "looks like JSON, but each line becomes a record"
        if is_unfinished_json(line):
            self._warn_of_record(f"{finding}: add --format json to send each value, or --format lines")
        elif line.lstrip().startswith(b"[{"):
            self._note(f"The input {finding}. --format json sends each value.")

    def _warn_of_cut_json(self, line: bytes) -> None:
        separator = self._syntax.separator
        if not separator or self._syntax.is_chosen or separator not in line:
            return

        if line.index(separator) < end_of_leading_json(line):
            self._warn_of_record(
                f"has {os.fsdecode(separator)!r} inside JSON, which --key-separator cuts: use another "
                "separator, or --format jsonl with --key-field. If it is meant so, add --format lines"
            )

    def _from_lines(self, first: int, lines: list[bytes]) -> Iterator[Flat]:
        separator = self._syntax.separator
        has_schema = self._syntax.encode is not None
        for number, line in enumerate(lines, first):
            self._first_line = number
            key, found, value = line.partition(separator) if separator else (None, b"", line)
            if (has_schema or not found) and not line.strip():
                continue
            if separator and not found:
                raise BadRecord(f"has no {os.fsdecode(separator)!r} after a key")

            yield number, key, self._syntax.encoded(value) if has_schema else value, (), None, None

    def _from_json(self, text: str, content: Any) -> Flat:
        syntax = self._syntax
        if self._items == 1 and not syntax.is_chosen and is_dumped(text):
            advice = f"add --json to send the records in it, or --format {syntax.format} to send it as it is"
            raise BadRecord(f"is from a dump or an export of a topic: {advice}")

        try:
            key = None if syntax.key_field is None else self._key_in_json(text, content).encode()
            value = on_one_line(text).encode()
        except UnicodeEncodeError:
            raise BadRecord(undecodable()) from None
        return self._items, key, value if syntax.encode is None else syntax.encoded(value), (), None, None

    def _key_in_json(self, text: str, content: Any) -> str:
        """A string or a number is taken from the parsed content. Any other key, and any error, needs the text."""
        if type(content) is tuple and len(fields := dict(content)) == len(content):
            key = fields.get(self._syntax.key_field)
            if type(key) is str:
                return key

        name = self._syntax.key_field or ""
        texts = fields_of(text) if text.startswith("{") else {}
        if name not in texts:
            raise missing_key(name, "field", texts)

        written = texts[name]
        if written == "null":
            raise BadRecord(f"has no key: its {name!r} is null")
        return on_one_line(written)

    def _advice(self) -> str:
        if self._values is not None or self._last_line > self._first_line:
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
