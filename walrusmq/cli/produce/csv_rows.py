"""Turns the lines of a CSV file into rows of cells. It refuses a file that could be misread. No I/O."""

import csv
import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import NoReturn

from walrusmq.cli.produce import csv_conflicts
from walrusmq.cli.produce.csv_columns import Columns, NewNames
from walrusmq.cli.produce.csv_layout import (
    DELIMITERS,
    Footers,
    Kind,
    Lines,
    Quoting,
    Sample,
    classify,
    find_delimiter,
    is_data,
)
from walrusmq.cli.produce.notices import warning
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.text.saved_text import UnreadableText, undecodable
from walrusmq.schemas.json_text import shown

SAMPLE_LINES = 30
"""How many lines with text are held back to find the delimiter and the header."""
MAX_ROW_CHARACTERS = 8 << 20
"""A quote that is never closed makes one row of all the rest."""
MAX_FOOTER_ROWS = 10
"""More rows that look like a footer are taken for data."""
EXPORTS = {
    "Redpanda Console": {"partitionID", "offset", "keySize"},
    "Kafka UI": {"Value", "Offset", "Partition", "Key"},
}
"""The columns that show a topic's export. Such CSV files don't have the records' bytes."""
NO_QUOTES = ". If quotes are just text, add --no-quotes"

_DECLARED_DELIMITER = re.compile(r'"?sep=(.)"?')


@dataclass(slots=True)
class HeldLines:
    """The first lines, which are held back until the layout is known."""

    sample: Lines = field(default_factory=list)
    above: Lines = field(default_factory=list)
    """The first lines above the given header."""
    skipped: Lines = field(default_factory=list)
    """The skipped lines among the sample. They are followed once the delimiter is known."""
    lines_with_text: int = 0
    sample_characters: int = 0
    skipped_characters: int = 0
    is_explained: bool = False
    """Whether the user has been told why the rows wait."""
    is_released: bool = False

    @property
    def is_full(self) -> bool:
        """Whether the sample has to do."""
        return self.lines_with_text >= SAMPLE_LINES or self.sample_characters > MAX_ROW_CHARACTERS

    def add(self, number: int, line: str) -> None:
        """Add a line to the sample."""
        self.sample.append((number, line))
        self.lines_with_text += bool(line.strip(DELIMITERS + " \r\n"))
        self.sample_characters += len(line) + SAMPLE_LINES  # empty lines take room too

    def add_above(self, number: int, line: str) -> None:
        """Keep a line above the header, if there is room."""
        if len(self.above) < SAMPLE_LINES and len(line) <= MAX_ROW_CHARACTERS // SAMPLE_LINES:
            self.above.append((number, line))

    def add_skipped(self, number: int, line: str) -> None:
        """Keep a skipped line, if there is room."""
        if self.skipped_characters <= MAX_ROW_CHARACTERS:
            self.skipped.append((number, line))
            self.skipped_characters += len(line) + SAMPLE_LINES


class Splitter:
    """Splits rows into cells. ``check_joined`` gets the first and the last line of each row that has several."""

    def __init__(self, check_joined: Callable[[str, str], None]) -> None:
        self.begun: list[str] = []
        """The lines of a row whose quoted cell goes on."""
        self._characters = 0
        self._check_joined = check_joined
        self._unsplit: list[str] = []
        """The text that ``_reader`` reads next."""
        self._reader: Iterator[list[str]] = iter(())

    def use(self, delimiter: str, quoting: Quoting, *, skips_spaces: bool) -> None:
        """Split the next rows in this way."""
        lines = iter(self._unsplit.pop, None)
        self._reader = csv.reader(
            lines, delimiter=delimiter, quoting=quoting, skipinitialspace=skips_spaces, strict=True
        )

    def cells(self, row_line: int, line: str) -> list[str] | None:
        """Add a line to the row that begins in ``row_line``. Returns None while a quoted cell goes on."""
        self._characters += len(line) + 1
        if self._characters > MAX_ROW_CHARACTERS:
            raise UnreadableText(f"line {row_line} begins a row of more than {MAX_ROW_CHARACTERS >> 20} MiB")

        # With a quote before it, a further line shows by itself whether it ends the row.
        cells = self._split(row_line, '"' + line if self.begun else line)
        if cells is None:
            self.begun.append(line)
            return None

        if self.begun:
            self._check_joined(self.begun[0], line)
            cells = self._split(row_line, "".join([*self.begun, line]))
            self.begun.clear()
        self._characters = 0
        return cells

    def _split(self, row_line: int, text: str) -> list[str] | None:
        self._unsplit.append(text)
        try:
            return next(self._reader)
        except IndexError:  # it has asked for a further line
            return None
        except csv.Error:
            raise UnreadableText(f"line {row_line} has text after a closing quote{NO_QUOTES}") from None


class CsvReader:
    """Reads rows. ``header_line`` and ``delimiter`` are found unless they are given.

    A ``header_line`` of 0 means that there is no header. ``note`` hears of what isn't sent, and of made-up names.
    """

    def __init__(
        self,
        delimiter: str | None,
        header_line: int | None,
        note: Callable[[str], None],
        *,
        has_quotes: bool | None,
        is_ragged: bool,
        new_names: NewNames,
    ) -> None:
        self.line = 0
        """Where the latest row begins."""
        self._delimiter = delimiter
        self._is_delimiter_given = delimiter is not None
        self._header_line = header_line
        self._note = note
        self._has_quotes = has_quotes
        self._is_ragged = is_ragged
        self._new_names = new_names
        self._quoting: Quoting = csv.QUOTE_NONE if has_quotes is False else csv.QUOTE_MINIMAL

        self._held = HeldLines()
        self._is_header_after_skip = False
        self._skipped_quotes = csv_conflicts.SkippedQuotes(note)
        self._splitter = Splitter(self._check_joined_lines)
        self._ending = ""
        """The last character of the latest row."""
        self._cut_line = 0
        """The first line that ends in a CR which may be inside a row."""

        self._start = Sample([], ",", self._quoting)
        self._follows_gap = False
        self._title_line = 0
        self._title: list[str] = []
        """The cells of the title's last line."""

        self._names: list[str] = []
        """The header as the file has it."""
        self.columns = Columns([], note, NewNames())
        """It has a name for each cell of a row."""
        self._max_width = 0
        """The header's width with the empty cells at its end."""
        self._names_line = 0
        self._has_empty_rows = False
        self._has_spaces = False
        self._has_rows = False
        self._footers = Footers()
        self._footer: list[tuple[int, list[str]]] = []
        """The rows that are held back, with their lines."""
        csv.field_size_limit(MAX_ROW_CHARACTERS)

    def parse(self, number: int, content: bytes) -> Iterable[list[str]]:
        """The rows that this line, with its ending, completes. Iterate to their end. Raises UnreadableText."""
        try:
            line = content.decode()
        except UnicodeDecodeError:
            raise UnreadableText(f"line {number} {undecodable()}") from None

        if self._held.is_released:
            return self._rows(number, line)

        if number < (self._header_line or 0):
            self._held.add_above(number, line)
        elif number == 1 and (declared := _DECLARED_DELIMITER.fullmatch(line.rstrip("\r\n"))):
            self._delimiter = self._delimiter or declared[1]
        elif self._held.sample or line.strip():
            self._held.add(number, line)
            if self._held.is_full:
                return self._read_sample()
        return ()

    def skip(self, number: int, content: bytes) -> None:
        """Leave out a line."""
        if number == self._header_line:
            cause = f"line {number} is both the --header-line and in --skip-lines, so a later line is the header"
            self._note(warning(f"{cause}: count all lines for --header-line, or use 0 to send rows without a header"))

        line = content.decode(errors="replace")
        if self._held.is_released:
            self._follow_skipped(number, line)
        else:
            self._held.add_skipped(number, line)

    def _follow_skipped(self, number: int, line: str) -> None:
        if self._splitter.begun:
            self._skipped_quotes.warn(self.line, "all of them")
            return

        self._is_header_after_skip |= not self._names and bool(line.strip())
        if self._has_quotes is not False:
            self._skipped_quotes.skip(number, line, self._delimiter or ",")

    def release(self) -> Iterator[list[str]]:
        """The input has paused. Yield the sample's rows if more lines wouldn't change how they are read."""
        has_rows = self._held.lines_with_text > (self._header_line != 0)
        if self._held.is_released or not has_rows:
            return

        if self._is_layout_known(self._held.sample):
            yield from self._read_sample()
        elif not self._held.is_explained:
            self._held.is_explained = True
            self._note(
                f"The rows are held back until their layout is clear, or {SAMPLE_LINES} lines have come. "
                "With --delimiter and --header-line, each is sent as it comes."
            )

    def _is_layout_known(self, sample: Lines) -> bool:
        if self._delimiter and self._header_line is not None:
            return True

        try:
            delimiter = self._delimiter or find_delimiter(sample, self._quoting)
        except UnreadableText:  # later rows may show which delimiter it is
            return False

        return Sample(sample, delimiter, self._quoting).is_plain_table()

    def finish(self) -> Iterator[list[str]]:
        """Yield the remaining rows. Raises UnreadableText."""
        yield from self._read_sample()

        if self._splitter.begun:
            raise UnreadableText(f"line {self.line} has a quote that is never closed{NO_QUOTES}")
        if self._title_line and not self._has_rows:
            raise UnreadableText(f"line {self._title_line} looks like a title, and no rows follow: add --header-line")
        if self._header_line and not self._names:
            raise UnreadableText(f"there is no header in line {self._header_line}")

        if self._footer:
            first, _ = self._footer[0]
            self._refuse_footer(first, f"{first}-")

    def _refuse_footer(self, line: int, lines: str) -> NoReturn:
        advice = f"add --skip-lines {lines} to leave it out, or --header-line {self._names_line} to send every row"
        raise UnreadableText(f"line {line} looks like a row of totals or a footer: {advice}")

    def _read_sample(self) -> Iterator[list[str]]:
        if self._held.is_released:
            return

        sample = self._held.sample
        self._held.is_released = True
        if self._is_delimiter_given and self._delimiter:
            csv_conflicts.check_delimiter(
                self._delimiter, sample, self._quoting, self._note, has_header_line=self._header_line is not None
            )

        self._delimiter = self._delimiter or find_delimiter(sample, self._quoting)
        self._open_splitter()
        self._start = Sample(sample, self._delimiter, self._quoting)
        if self._start.may_be_split_at_spaces() and not self._is_delimiter_given:
            csv_conflicts.check_spaces(sample, self._quoting, self._note)

        skipped = dict(self._held.skipped)
        for number, line in sorted([*sample, *self._held.skipped]):
            if number in skipped:
                self._follow_skipped(number, line)
            else:
                yield from self._rows(number, line)

    def _rows(self, number: int, line: str) -> Iterable[list[str]]:
        if self._skipped_quotes.open_line:
            self._skipped_quotes.check(number, line, self._delimiter or ",")

        if not self._splitter.begun:
            self.line = number
        cells = self._splitter.cells(self.line, line)
        if cells is None:
            return ()
        if not self._is_usual(cells):
            return self._examine(number, line, cells)

        self._ending = line[-1]
        self._follows_gap = False
        return (cells,)

    def _is_usual(self, cells: list[str]) -> bool:
        """A quick test that spares most rows `_examine`, which would find nothing."""
        return (
            self._has_rows
            and len(cells) == len(self._names)
            and not (self._footer or self._cut_line or self._ending == "\r")
            and cells[0].strip("\ufeff ") != self._names[0]
            and self._footers.is_usual(cells)
        )

    def _examine(self, number: int, line: str, cells: list[str]) -> Iterator[list[str]]:
        has_text = any(map(str.strip, cells))
        if has_text:
            self._check_ending(number, line, cells)
        if has_text and not self._names and self._header_line == 0:
            csv_conflicts.check_first_row(self.line, cells, self._new_names.in_order, self._note)
            self._name_columns([""] * len(cells), len(cells))

        if has_text and not self._names:
            self._take_header(cells, is_quoted=line.startswith('"') and line.rstrip().endswith('"'))
        elif has_text:
            self._check_width(cells)
            self._check_is_data(cells)
            self._has_rows = True
            yield from self._hold_footer(cells)
        elif self._names and line.strip(" \r\n") and not self._has_empty_rows:
            self._has_empty_rows = True
            self._note(f"Line {self.line} has only empty cells. Such rows aren't sent.")
        self._follows_gap = not has_text

    def _check_ending(self, number: int, line: str, cells: list[str]) -> None:
        """Refuse a row that a stray CR has cut in two, where the width of its halves wouldn't show that.

        The second half follows a CR, and ends in LF. Only the last row may just end in its own way.
        """
        if self._cut_line:
            raise UnreadableText(
                f"line {self._cut_line} ends in CR alone, unlike others, so a row may be cut: remove that CR"
            )

        may_be_half = self._is_ragged or len(cells) == 1 or not cells[0]
        if may_be_half and self._ending == "\r" and line.endswith("\n"):
            self._cut_line = number - 1
        self._ending = line[-1]

    def _check_width(self, cells: list[str]) -> None:
        width = len(self._names)
        if self._is_ragged or (len(cells) >= width and not any(map(str.strip, cells[self._max_width :]))):
            return

        advice = f"add --ragged if rows differ in length, or --skip-lines {self.line}"
        if not self._has_rows and self._header_line is None:
            below = self._start.find_names_below(self._names_line) or self.line
            advice = f"if line {self._names_line} is a title, add --header-line {below}. Otherwise {advice}"
            if len(cells) > width and self._start.may_have_cut_numbers(self._names_line):
                advice = f"if numbers have decimal commas, put them in quotes. Or {advice}"
            if self._start.may_have_row_names(self._names_line):
                advice += f". If each row begins with its own name, add --header-line {self._names_line}"
        if self._may_lack_quotes:
            advice += NO_QUOTES
        raise UnreadableText(
            f"line {self.line} has {counted(len(cells), 'cell')}, but the header has {width}: {advice}"
        )

    def _check_is_data(self, cells: list[str]) -> None:
        first, *others = self._names
        is_repeated = (
            cells[0].strip("\ufeff ") == first and [cell.strip() for cell in cells[1 : len(others) + 1]] == others
        )
        if is_repeated and (self._header_line is None or others):  # a list of words may well have its own heading
            advice = "" if others else f", or --header-line {self._names_line} if it is data"
            raise UnreadableText(f"line {self.line} repeats the header: add --skip-lines {self.line}{advice}")

        may_be_header = not self._has_rows and self._header_line is None
        needed_numbers = 1 if self._follows_gap else 2  # a gap is a hint itself
        if may_be_header and self._start.count_numbered(self.line) >= needed_numbers:
            raise UnreadableText(
                f"line {self.line} has text above a column of numbers, as units or a header have: "
                f"add --skip-lines {self.line}, or --header-line {self.line} if it is the header, "
                f"or --header-line {self._names_line} if it is data"
            )

    def _hold_footer(self, cells: list[str]) -> Iterator[list[str]]:
        """Yield this row and those held back, unless they could all be the file's footer."""
        named = cells if any(map(str.strip, cells[len(self._names) :])) else cells[: len(self._names)]
        if not self._footer and self._footers.is_usual(named):
            yield self.columns.fit(named)
            return

        self._footer.append((self.line, named))
        is_guessing = self._header_line is None and len(self._footer) <= MAX_FOOTER_ROWS
        if is_guessing and self._footers.could_be_one(named, follows_gap=self._follows_gap):
            if self._footers.is_subtotal(named):
                self._refuse_footer(self.line, str(self.line))
            return

        for line, held in self._footer:
            self.line = line
            self._footers.learn(held)
            yield self.columns.fit(held)
        self._footer.clear()

    def _open_splitter(self) -> None:
        self._splitter.use(self._delimiter or ",", self._quoting, skips_spaces=self._has_spaces)

    def _check_joined_lines(self, first: str, last: str) -> None:
        """Many programs write TSV without quotes. A cell that happens to begin with one would swallow rows."""
        tabs = len(self._names) - 1
        if self._may_lack_quotes and first.count("\t") == last.count("\t") == tabs:
            raise UnreadableText(
                f"line {self.line} has a quote that joins it with the next rows: "
                "add --no-quotes if quotes are just text, or --quotes if a cell has several lines"
            )

    @property
    def _may_lack_quotes(self) -> bool:
        return self._delimiter == "\t" and self._has_quotes is None

    def _take_header(self, cells: list[str], *, is_quoted: bool) -> None:
        names = [cell.strip() for cell in cells]
        while not names[-1]:
            names.pop()

        if self._header_line is None and self._start.shape[1] > 1 and len(names) == 1:
            self._title_line = self._title_line or self.line
            self._title = cells
            return

        self._has_spaces = len(names) > 1 and all(cell.startswith(" ") for cell in cells[1 : len(names)])
        self._open_splitter()
        if self._has_spaces and self._has_quotes is not False:
            names = [name.removeprefix('"').removesuffix('"') for name in names]
        if self._may_title_be_header():
            raise UnreadableText(
                f"line {self._title_line} could be a title, or the header of one column whose cells contain "
                f"{self._delimiter!r}: add --header-line {self._start.find_names_below(self.line) or self.line}, "
                "or a --delimiter that the cells don't contain. "
                f"If it is the header of several, add --header-line {self._title_line}"
            )

        used = min(self._start.count_used_columns(self.line), len(cells))
        names += [""] * (used - len(names))
        if self._header_line is None:
            self._check_is_header(names)

        has_other_reading = self._start.find_names_below(self.line) or self._start.may_have_cut_numbers(self.line)
        is_surely_header = self._header_line or (is_quoted and not has_other_reading)
        if is_surely_header and not self._is_ragged and self._start.may_have_row_names(self.line):
            names.insert(0, "")

        self._name_columns(names, max(len(names), len(cells)))
        self._compare_header_with_options(names)

        is_after_skip = self._is_header_after_skip and self._header_line is None
        is_below_given = self.line > (self._header_line or self.line)
        if self._title_line or is_after_skip or is_below_given:
            self._note(f"Line {self.line} is the header ({shown(names[0])}, ...). The text above it isn't sent.")

    def _compare_header_with_options(self, names: list[str]) -> None:
        if self._held.above:
            above = Sample(self._held.above, self._delimiter or ",", self._quoting)
            csv_conflicts.check_lines_above(self.line, names, above, self._note)

        if given := self._new_names.in_order:
            is_guessed = self._header_line is None
            csv_conflicts.check_moved_names(self.line, names, given, self._note, is_guessed=is_guessed)
            csv_conflicts.check_replaced_header(self.line, names, given, self._start, self._note, is_guessed=is_guessed)

    def _name_columns(self, names: list[str], max_width: int) -> None:
        self._names = names
        self.columns = Columns(names, self._note, self._new_names)
        self._max_width = max_width
        self._names_line = self.line

    def _may_title_be_header(self) -> bool:
        """Whether the line above could name the only column, so that this one would be a row."""
        is_padded = len(self._title) > 1
        if not self._title or self._delimiter == "\t" or (is_padded and self._start.shape[1] > 2):
            return False

        if self._start.count_numbered(self.line) and not self._has_spaces:
            is_one_word = classify(self._title[0]) is Kind.WORD and self.line == self._title_line + 1
            return is_one_word and not is_padded
        return not self._follows_gap or self._has_spaces

    def _check_is_header(self, names: list[str]) -> None:
        place = f"line {self.line}"
        anyway = f"If it is the header, add --header-line {self.line}"
        if names[0].startswith(("{", "[")):
            raise UnreadableText(f"{place} looks like JSON: add --format json. {anyway}")
        for tool, columns in EXPORTS.items():
            if columns.issubset(names):
                raise UnreadableText(f"this is a CSV export of {tool}: export JSON, and add --json. {anyway}")

        datum = next(filter(is_data, names), None)
        below = self._start.find_names_below(self.line)
        is_label = names[0].endswith(":") and not names[-1].endswith(":")
        is_mostly_blank = 2 * names.count("") > len(names)
        if is_label or is_mostly_blank or (below and (datum or "" in names)):
            advice = f"add --header-line {below}" if below else "name the header's line with --header-line"
            raise UnreadableText(f"{place} looks like a title: {advice}. {anyway}")

        if datum and not self._start.has_series_of_names(self.line):
            advice = "add --header-line 0 if there is no header"
            raise UnreadableText(f"{place} looks like data, since it has {shown(datum)}: {advice}. {anyway}")
        if datum:
            self._note(f"Line {self.line} is the header, with names such as {shown(datum)}.")
