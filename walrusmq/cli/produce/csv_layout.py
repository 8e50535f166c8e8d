"""Tells a CSV file's delimiter, header and footer from the look of its cells. No I/O."""

import csv
import re
from collections import Counter
from contextlib import suppress
from enum import IntEnum, auto
from itertools import pairwise
from typing import Literal

from walrusmq.runtime.text.saved_text import UnreadableText

DELIMITERS = ",;\t|"
NO_VALUES = frozenset(("", "na", "n/a", "#n/a", "<na>", "nan", "nat", "null", "none", "\\n", "-", "?"))
"""How programs write a missing value, in lower case. Among numbers, these are neither a unit nor a label."""

_NUMBER_OR_DATE = re.compile(r"[-+]?\.?[0-9][0-9.,:/ TZ+-]*+(?:[eE][-+]?[0-9]{1,3})?")
_ADDRESS = re.compile(r"[\w.+-]++@[\w-]++\.\S++|https?://\S++")
_TOTAL = re.compile(r"(?:(?:grand |sub-?)?totals?|sum)\b:?", re.IGNORECASE)
_PERIOD = re.compile(r"(?:1[89]|2[01])[0-9]{2}(?:[-/][0-9]{2}){0,2}")
_WITH_COMMA = re.compile(r"-?[0-9]{1,30},[0-9]{1,30}")
_WITH_POINT = re.compile(r"-?[0-9]{1,30}\.[0-9]{1,30}")
_WITH_TIME = re.compile(r"[0-9]:[0-9]{2}")
_QUOTED_WORDS = re.compile(r'"[^"]*+"(?> "[^"]*+")++\s*+')

ENOUGH_ROWS = 4
"""A header, a row of units, and the two rows that expose them."""
MAX_YEARS_APART = 10
"""Two numbers that are further apart don't look like the years of neighbouring columns."""

type Lines = list[tuple[int, str]]
"""Lines with their numbers and their endings."""
type Quoting = Literal[0, 3]
"""``csv.QUOTE_MINIMAL`` or ``csv.QUOTE_NONE``."""


class Kind(IntEnum):
    """What a cell looks like. Dates count as numbers."""

    EMPTY = auto()
    NUMBER = auto()
    WORD = auto()
    PHRASE = auto()


def classify(cell: str) -> Kind:
    """What a cell looks like."""
    text = cell.strip()
    if text.lower() in NO_VALUES:
        return Kind.EMPTY
    if _NUMBER_OR_DATE.fullmatch(text):
        return Kind.NUMBER
    return Kind.PHRASE if " " in text else Kind.WORD


def is_data(cell: str) -> bool:
    """Whether a cell is a number, a date or an address, which nobody uses as a column's name."""
    is_numbers = {*map(classify, cell.split())} == {Kind.NUMBER}
    return is_numbers or classify(cell) is Kind.NUMBER or _ADDRESS.fullmatch(cell) is not None


class Sample:
    """The first rows of a file, split at one delimiter."""

    def __init__(self, lines: Lines, delimiter: str, quoting: Quoting) -> None:
        self._rows: dict[int, list[Kind]] = {}
        """The cells of each row with text, by the line where it begins."""
        self._texts: dict[int, list[str]] = {}
        self._lines = dict(lines)
        self._delimiter = delimiter

        reader = csv.reader((text for _, text in lines), delimiter=delimiter, quoting=quoting)
        read = 0
        with suppress(csv.Error):  # reading the file reports it, with its line
            for cells in reader:
                if any(map(str.strip, cells)):
                    line, _ = lines[read]
                    self._texts[line] = [cell.strip() for cell in cells]
                    self._rows[line] = [*map(classify, cells)]
                read = reader.line_num

        widths = Counter(map(len, self._rows.values()))
        rows, width = max(((rows, width) for width, rows in widths.items() if width > 1), default=(0, 1))
        self.shape = (rows, width) if rows > 1 or rows >= max(widths[1], 1) else (0, 1)
        """How many rows have the most usual number of cells above one, and that number. Without such rows, (0, 1)."""

    def _rows_below(self, line: int) -> list[list[str]]:
        return [cells for at, cells in self._texts.items() if at > line]

    def count_rows(self) -> int:
        """How many rows have text."""
        return len(self._rows)

    def find_full_row(self, width: int) -> int | None:
        """The first row of this width that has text in more than one cell. A padded title has only one."""
        fitting = (at for at, cells in self._texts.items() if len(cells) == width)
        return next((at for at in fitting if sum(map(bool, self._texts[at])) > 1), None)

    def count_used_columns(self, line: int) -> int:
        """The number of the last column that has text below this line."""
        return max((at for cells in self._rows_below(line) for at, cell in enumerate(cells, 1) if cell), default=0)

    def may_be_split_at_spaces(self) -> bool:
        """Whether each row is one cell with the same number of words."""
        shapes = {(len(cells), len(cells[0].split())) for cells in self._texts.values()}
        return len(shapes) == 1 and all(width == 1 and words > 1 for width, words in shapes)

    def has_only_dates(self, line: int) -> bool:
        """Whether each row below this line begins with a date and a time, between which a space is usual."""
        return all(_WITH_TIME.search(cells[0]) and is_data(cells[0]) for cells in self._rows_below(line))

    def may_have_row_names(self, line: int) -> bool:
        """Whether each row has one cell more than this line, and a first cell of its own. R writes tables so."""
        rows = self._rows_below(line)
        width = len(self._texts.get(line, [])) + 1
        names = {cells[0] for cells in rows if len(cells) == width}
        return len(names) == len(rows) and self.count_used_columns(line) == width

    def may_have_cut_numbers(self, line: int) -> bool:
        """Whether a bare decimal comma could have cut a number in each row below. R's row numbers rule that out."""
        rows = [self._lines[at].strip().split(",") for at in self._texts if at > line]
        is_numbered = all(cells[0] == f'"{number}"' for number, cells in enumerate(rows, 1))
        if self._delimiter != "," or is_numbered or self.has_cell_like(_WITH_POINT):
            return False

        return all(any(_WITH_COMMA.fullmatch(",".join(pair)) for pair in pairwise(cells)) for cells in rows)

    def has_cell_like(self, pattern: re.Pattern[str]) -> bool:
        """Whether any cell matches in full."""
        return any(pattern.fullmatch(cell) for cells in self._texts.values() for cell in cells)

    def has_series_of_names(self, line: int) -> bool:
        """Whether the numbers in this line name their columns: years or dates in order, or pandas' 0, 1, 2."""
        cells = self._texts.get(line, [])
        if cells == ["", *map(str, range(len(cells) - 1))]:
            return True

        columns = [at for at, cell in enumerate(cells) if is_data(cell)]
        series = [cells[at] for at in columns]
        if len(series) < 2 or not all(map(_PERIOD.fullmatch, series)):
            return False

        is_in_order = sorted(set(series)) in (series, series[::-1])
        is_close = all(abs(int(one[:4]) - int(other[:4])) <= MAX_YEARS_APART for one, other in pairwise(series))
        below = [row[at] for row in self._rows_below(line) for at in columns if at < len(row) and row[at]]
        return is_in_order and is_close and 2 * sum(bool(_PERIOD.fullmatch(cell)) for cell in below) < len(below)

    def find_names_below(self, line: int) -> int | None:
        """The first row below this one that is more likely to be the header."""
        fits = len(self._rows.get(line, [])) == self.shape[1]
        named = (at for at in self._rows if at > line and self._has_names(at))
        return next((at for at in named if not fits or self.count_numbered(at)), None)

    def _has_names(self, line: int) -> bool:
        """Whether this row has text, and no number, in each column."""
        kinds = self._rows.get(line, [])
        return len(kinds) == self.shape[1] and Kind.EMPTY not in kinds and Kind.NUMBER not in kinds

    def is_plain_table(self) -> bool:
        """Whether a few rows already show the layout. A preamble is mostly shorter, or padded with empty cells."""
        if len(self._rows) < ENOUGH_ROWS or self.shape[0] < len(self._rows):
            return False
        return Kind.EMPTY not in self._rows[min(self._rows)]

    def count_numbered(self, line: int) -> int:
        """The length of the longest column of numbers that this row gives a name to. 0 if it has a number itself."""
        below = [kinds for at, kinds in self._rows.items() if at > line and len(kinds) == self.shape[1]]
        own = self._rows.get(line, [])
        if Kind.NUMBER in own:
            return 0

        named = [column for kind, column in zip(own, zip(*below, strict=True), strict=False) if kind is not Kind.EMPTY]
        columns = [column for column in named if {*column} <= {Kind.NUMBER, Kind.EMPTY}]
        return max((column.count(Kind.NUMBER) for column in columns), default=0)


def find_delimiter(lines: Lines, quoting: Quoting) -> str:
    """The delimiter that gives the most rows of one width. Raises UnreadableText if two are equally good."""
    if lines and quoting != csv.QUOTE_NONE and _QUOTED_WORDS.fullmatch(lines[0][1]):
        return " "  # R's write.table

    samples = {delimiter: Sample(lines, delimiter, quoting) for delimiter in DELIMITERS}
    shapes = {delimiter: sample.shape for delimiter, sample in samples.items()}
    best, *others = (delimiter for delimiter in DELIMITERS if shapes[delimiter] == max(shapes.values()))

    if best == ",":  # decimal commas make more cells than the true delimiter
        rivals = (other for other in DELIMITERS if other != best and shapes[other][0] == shapes[best][0])
        others += [other for other in rivals if samples[other].has_cell_like(_WITH_COMMA)]

    if others and shapes[best][0]:
        raise UnreadableText(f"the delimiter could be {best!r} or {others[0]!r}: add --delimiter")
    return best


class Footers:
    """Tells totals and notes from the rows that came before them."""

    def __init__(self) -> None:
        self._first_kinds: set[Kind] = set()
        self._has_lone_cells = False
        self._sparse_columns: set[int] = set()

    def is_usual(self, cells: list[str]) -> bool:
        """A quick test that spares most rows the others: it begins as an earlier one did, and has no new gaps."""
        first = cells[0].strip()
        if not first or classify(first) not in self._first_kinds or _TOTAL.match(first):
            return False
        if all(map(str.strip, cells)):
            return True

        blanks = {at for at, cell in enumerate(cells) if not cell.strip()}
        return len(blanks) < len(cells) - 1 and blanks <= self._sparse_columns

    def learn(self, cells: list[str]) -> None:
        """Note a row that is data."""
        self._first_kinds.add(classify(cells[0]))
        self._has_lone_cells = self._has_lone_cells or not any(map(str.strip, cells[1:]))
        self._sparse_columns.update(at for at, cell in enumerate(cells) if not cell.strip())

    def is_subtotal(self, cells: list[str]) -> bool:
        """Whether a row that isn't empty is a total, even if data follows. In a list of words, "total" is just one."""
        label, *others = filter(None, map(str.strip, cells))
        blanks = {at for at, cell in enumerate(cells) if not cell.strip()}
        if not blanks or not self._first_kinds or not _TOTAL.fullmatch(label):
            return False
        if self._first_kinds == {Kind.NUMBER}:
            return True

        has_sum = Kind.NUMBER in map(classify, others)
        return has_sum and not label.islower() and not blanks <= self._sparse_columns

    def could_be_one(self, cells: list[str], *, follows_gap: bool) -> bool:
        """Whether a row that isn't empty looks like a footer, should it be the last."""
        if classify(cells[0]) is Kind.NUMBER:
            return False

        texts = [*filter(None, map(str.strip, cells))]
        is_full = len(texts) == len(cells)
        if (_TOTAL.fullmatch if is_full else _TOTAL.match)(texts[0]):
            return True

        is_label = classify(cells[0]) is not Kind.EMPTY and not any(map(str.isdigit, cells[0]))
        if is_label and self._first_kinds == {Kind.NUMBER}:
            return True
        if is_full or len(texts) > 1 or not self._first_kinds:
            return False

        is_unusual = classify(cells[0]) not in self._first_kinds or (len(cells) > 2 and not self._has_lone_cells)
        return follows_gap or is_unusual
