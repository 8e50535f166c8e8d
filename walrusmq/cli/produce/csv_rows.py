"""Turns the lines of a CSV file into rows by column name. It finds the delimiter and the header. No I/O."""

from __future__ import annotations

import csv
import json
import re
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress

from walrusmq.runtime.saved_text import UnreadableText
from walrusmq.schemas.json_text import read, shown
from walrusmq.schemas.schema import FieldForm

DELIMITERS = ",;\t|"
SAMPLE_LINES = 30
"""How many lines with text are held back to find the delimiter and the header."""
MAX_ROW_CHARACTERS = 8 << 20
"""A quote that is never closed makes one row of all the rest."""
EXPORTS = {
    "Redpanda Console": {"partitionID", "offset", "keySize"},
    "Kafka UI": {"Value", "Offset", "Partition", "Key"},
}
"""The columns that show a topic's export. Such CSV files don't have the records' bytes."""

_NUMBER_OR_DATE = re.compile(r"[-+]?[0-9][0-9.,:/ TZ+-]*")
_DECLARED_DELIMITER = re.compile(r'"?sep=(.)"?')
_TOTAL = re.compile(r"(?:grand )?totals?:?|sum:?", re.IGNORECASE)
_INTEGER = re.compile(r"[-+]?[0-9]{1,40}")

Row = dict[str, str]


class CsvReader:
    """Reads rows. ``header_line`` and ``delimiter`` are found unless they are given. ``note`` hears of a title."""

    def __init__(self, delimiter: str | None, header_line: int | None, note: Callable[[str], None]) -> None:
        self.line = 0
        """Where the latest row begins."""
        self._delimiter = delimiter
        self._header_line = header_line
        self._note = note

        self._sample: list[tuple[int, str]] | None = []
        self._sampled_lines = 0
        self._sampled_characters = 0
        self._begun: list[str] = []
        self._begun_characters = 0

        self._is_table = False
        """Whether the rows have several columns, so that a line with one cell is a title."""
        self._title_line = 0
        self._may_title_be_name = False
        self._has_spaces = False
        self._names: list[str] = []
        self._last_row: list[str] = []
        self._last_row_line = 0
        csv.field_size_limit(MAX_ROW_CHARACTERS)

    def parse(self, number: int, content: bytes) -> Iterator[Row]:
        """Yield the rows that this line completes. Raises UnreadableText."""
        try:
            line = content.decode()
        except UnicodeDecodeError:
            raise UnreadableText(f"line {number} isn't UTF-8: save the file as CSV UTF-8") from None

        if number < (self._header_line or 0):
            return
        if number == 1 and (declared := _DECLARED_DELIMITER.fullmatch(line)):
            self._delimiter = self._delimiter or declared[1]
        elif self._sample is None:
            yield from self._rows(number, line)
        elif self._sample or line.strip():
            self._sample.append((number, line))
            self._sampled_lines += bool(line.strip(DELIMITERS + " "))
            self._sampled_characters += len(line) + SAMPLE_LINES  # empty lines take room too
            if self._sampled_lines >= SAMPLE_LINES or self._sampled_characters > MAX_ROW_CHARACTERS:
                yield from self._read_sample()

    def finish(self) -> Iterator[Row]:
        """Yield the remaining rows. Raises UnreadableText."""
        yield from self._read_sample()

        if self._begun:
            raise UnreadableText(f"line {self.line} has a quote that is never closed")
        if self._title_line and not self._last_row:
            raise UnreadableText(f"line {self._title_line} looks like a title, and no rows follow: add --header-line")
        if self._header_line and not self._names:
            raise UnreadableText(f"there is no header in line {self._header_line}")

        label = next(filter(None, map(str.strip, self._last_row)), "")
        if self._header_line is None and _TOTAL.fullmatch(label):
            advice = "remove it, or add --header-line to send every row below the header"
            raise UnreadableText(f"line {self._last_row_line} looks like a row of totals: {advice}")

    def _read_sample(self) -> Iterator[Row]:
        sample = self._sample or []
        self._sample = None
        self._delimiter = self._delimiter or _find_delimiter([line for _, line in sample])
        self._is_table = _shape([line for _, line in sample], self._delimiter or ",")[1] > 1

        for number, line in sample:
            yield from self._rows(number, line)

    def _rows(self, number: int, line: str) -> Iterator[Row]:
        cells = self._cells(number, line)
        if cells is None or not any(map(str.strip, cells)):
            return

        if not self._names:
            self._take_header(cells)
            return

        width = len(self._names)
        if len(cells) < width or any(map(str.strip, cells[width:])):
            advice = (
                "check its quotes and delimiters" if self._last_row else "if a title is above it, add --header-line"
            )
            raise UnreadableText(f"line {self.line} has {len(cells)} cells, but the header has {width}: {advice}")
        if cells[0].strip("\ufeff ") == self._names[0] and [cell.strip() for cell in cells[1:width]] == self._names[1:]:
            raise UnreadableText(f"line {self.line} repeats the header: remove it")

        self._last_row = cells
        self._last_row_line = self.line
        yield dict(zip(self._names, cells, strict=False))

    def _cells(self, number: int, line: str) -> list[str] | None:
        """None while a quoted cell goes on."""
        if not self._begun:
            self.line = number
            self._begun_characters = 0

        self._begun_characters += len(line) + 1
        if self._begun_characters > MAX_ROW_CHARACTERS:
            raise UnreadableText(f"line {self.line} begins a row of more than {MAX_ROW_CHARACTERS >> 20} MiB")

        # With a quote before it, a further line shows by itself whether it ends the row.
        cells = self._split('"' + line if self._begun else line)
        if cells is None:
            self._begun.append(line)
        elif self._begun:
            cells = self._split("\n".join([*self._begun, line]))
            self._begun.clear()
        return cells

    def _split(self, text: str) -> list[str] | None:
        try:
            rows = csv.reader([text], delimiter=self._delimiter or ",", skipinitialspace=self._has_spaces, strict=True)
            return next(rows, [])
        except csv.Error as error:
            if str(error) == "unexpected end of data":
                return None
            cause = "a CR within it" if "new-line" in str(error) else "text after a closing quote"
            raise UnreadableText(f"line {self.line} isn't valid CSV: it has {cause}") from None

    def _take_header(self, cells: list[str]) -> None:
        names = [cell.strip() for cell in cells]
        while not names[-1]:
            names.pop()

        if self._header_line is None and self._is_table and sum(map(bool, names)) == 1:
            self._title_line = self._title_line or self.line
            self._may_title_be_name = len(cells) == 1 and " " not in names[0]
            return

        if self._may_title_be_name and self.line == self._title_line + 1:
            raise UnreadableText(
                f"line {self._title_line} could be a title, or the header of one column whose cells contain "
                f"{self._delimiter!r}: add --header-line {self.line}, or a --delimiter that the cells don't contain"
            )

        self._has_spaces = len(names) > 1 and all(cell.startswith(" ") for cell in cells[1 : len(names)])
        if self._has_spaces:
            names = [name.removeprefix('"').removesuffix('"') for name in names]
        self._check_names(names)

        self._names = names
        if self._title_line:
            self._note(f"Line {self.line} is the header. The text above it isn't sent.")

    def _check_names(self, names: list[str]) -> None:
        place = f"line {self.line}"
        if "" in names:
            advice = "name it, or add --header-line if this is a title"
            raise UnreadableText(f"{place} has no name for column {names.index('') + 1}: {advice}")

        name, times = Counter(names).most_common(1)[0]
        if times > 1:
            raise UnreadableText(f"{place} has the column {shown(name)} twice: the header needs different names")

        if self._header_line is not None:
            return

        anyway = f"If it is the header, add --header-line {self.line}"
        if number := next(filter(_NUMBER_OR_DATE.fullmatch, names), None):
            raise UnreadableText(f"{place} looks like data or a title, since it has {shown(number)}. {anyway}")
        if names[0].startswith(("{", "[")):
            raise UnreadableText(f"{place} looks like JSON: add --format json. {anyway}")
        for tool, columns in EXPORTS.items():
            if columns.issubset(names):
                raise UnreadableText(f"this is a CSV export of {tool}: export JSON, and add --json. {anyway}")


def _shape(lines: list[str], delimiter: str) -> tuple[int, int]:
    """How many rows have the most usual number of cells above one, and that number. Without such rows, (0, 1)."""
    widths: Counter[int] = Counter()
    with suppress(csv.Error):  # the reader reports it, with its line
        for cells in csv.reader(lines, delimiter=delimiter):
            widths[len(cells)] += any(map(str.strip, cells))

    rows, width = max(((rows, width) for width, rows in widths.items() if width > 1), default=(0, 1))
    return (rows, width) if rows > 1 or rows >= max(widths[1], 1) else (0, 1)


def _find_delimiter(lines: list[str]) -> str:
    """The delimiter that gives the most rows of one width. Raises UnreadableText if two are equally good."""
    shapes = {delimiter: _shape(lines, delimiter) for delimiter in DELIMITERS}
    best, *others = (delimiter for delimiter in DELIMITERS if shapes[delimiter] == max(shapes.values()))
    if others and shapes[best][0]:
        raise UnreadableText(f"the delimiter could be {best!r} or {others[0]!r}: add --delimiter")
    return best


def with_types(row: Row, forms: Mapping[str, FieldForm]) -> dict[str, object]:
    """Give the cells the types of a schema's fields. What doesn't fit stays text, for the schema to refuse."""
    typed: dict[str, object] = {}
    for name, cell in row.items():
        form = forms.get(name, FieldForm(is_text=True, is_nullable=False))
        if not cell and form.is_nullable:
            typed[name] = None
        elif form.is_text:
            typed[name] = cell
        elif cell.strip():  # an empty cell gets the field's default
            typed[name] = _value_of(cell.strip())

    return typed


def _value_of(cell: str) -> object:
    if _INTEGER.fullmatch(cell):
        return int(cell)
    if cell.lower() in ("true", "false"):
        return json.loads(cell.lower())

    try:
        return read(cell)
    except ValueError:
        return cell
