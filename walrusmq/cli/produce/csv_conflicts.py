"""Compares what the options say about a table with what its file says, so that no row or cell is lost. No I/O.

Each check raises UnreadableText with the remedy. Where an option is the user's way to settle a doubt, it gets a note.
"""

from __future__ import annotations

import csv
from collections.abc import Callable, Sequence

from walrusmq.cli.produce.csv_columns import letters_of
from walrusmq.cli.produce.csv_layout import DELIMITERS, Lines, Quoting, Sample, is_data
from walrusmq.runtime.text.saved_text import UnreadableText
from walrusmq.schemas.json_text import shown

Note = Callable[[str], None]


def check_delimiter(given: str, lines: Lines, quoting: Quoting, note: Note, *, has_header_line: bool) -> None:
    """Notice a ``--delimiter`` that leaves each row in one piece, while another one cuts all of them alike."""
    if len(lines) < 2 or Sample(lines, given, quoting).shape[1] > 1:
        return

    for other in DELIMITERS:
        sample = Sample(lines, other, quoting)
        if sample.shape[1] == 1 or sample.shape[0] < sample.count_rows():
            continue

        finding = f"--delimiter {given!r} makes one cell of each row, but {other!r} makes {sample.shape[1]}"
        if not has_header_line:
            advice = f"use --delimiter {other!r}, or add --header-line {lines[0][0]} if there is only one column"
            raise UnreadableText(f"{finding}: {advice}")
        note(f"{finding}.")
        return


def check_lines_above(line: int, names: Sequence[str], above: Sample, below: Sample, note: Note) -> None:
    """Notice rows of the table above the ``--header-line``. The header is in ``line``."""
    first = above.find_full_row(len(names))
    if first is None:
        return

    datum = next(filter(is_data, names), None)
    if datum and not below.has_series_of_names(line):
        raise UnreadableText(
            f"line {line} looks like data, since it has {shown(datum)}, and line {first} above it is as wide: "
            f"use --header-line {first}, or 0 if there is no header. "
            f"If line {line} is the header, add --skip-lines 1-{line - 1}"
        )
    note(f"Line {line} is the header. The lines above it aren't sent, though line {first} has as many cells.")


def check_moved_names(line: int, names: Sequence[str], given: Sequence[str], note: Note, *, is_guessed: bool) -> None:
    """``--columns`` can't reorder columns. But it may pass a name on to a column whose own name it gives up."""
    own = [letters_of(name) or name for name in names]
    wanted = [letters_of(name) or name for name in given]
    for at, letters in enumerate(wanted):
        if letters not in own or letters == own[at]:
            continue

        finding = (
            f"--columns has {shown(given[at])} as column {at + 1}, "
            f"but line {line} has it as column {own.index(letters) + 1}"
        )
        if is_guessed and own[at] in wanted:
            raise UnreadableText(
                f"{finding}: give the names in the file's order, or use --rename-column. "
                f"If it is meant so, add --header-line {line}"
            )
        note(f"{finding}.")


def check_replaced_header(
    line: int, names: Sequence[str], given: Sequence[str], sample: Sample, note: Note, *, is_guessed: bool
) -> None:
    """``--columns`` discards the header, so this line must look like one. A row may have some of the names, too."""
    matches = [*map(_has_name, names, given)]
    has_same_name = any(map(_is_name, names, given))
    if has_same_name and (all(matches) or sample.count_numbered(line)):
        return

    if is_guessed and not any(matches) and not sample.is_unlike_rows_below(line):
        raise UnreadableText(
            f"line {line} ({shown(names[0])}, ...) could be a row, or a header that --columns replaces: "
            f"add --header-line 0 to send it, or --header-line {line} to leave it out"
        )
    if is_guessed or any(map(is_data, names)):
        note(f"Line {line} ({shown(names[0])}, ...) is the header, and isn't sent. --header-line 0 sends it.")


def _has_name(cell: str, name: str) -> bool:
    """Whether a cell is this name, perhaps after one more word, as ``Full Name`` is for ``name``."""
    _, _, rest = cell.partition(" ")
    return _is_name(cell, name) or _is_name(rest, name)


def _is_name(cell: str, name: str) -> bool:
    return (letters_of(cell) or cell) == (letters_of(name) or name)


def check_first_row(line: int, cells: Sequence[str], given: Sequence[str]) -> None:
    """``--header-line 0`` says that there is no header, so the first row can't have the names of ``--columns``."""
    if len(given) > 1 and [*map(letters_of, cells)] == [letters_of(name) or name for name in given]:
        raise UnreadableText(f"line {line} has the names of --columns, so it is a header: use --header-line {line}")


class SkippedQuotes:
    """Notices when ``--skip-lines`` leaves out only the start of a row whose quoted cell has several lines."""

    def __init__(self) -> None:
        self.open_line = 0
        """The skipped line whose quote is still open, or 0."""

    def skip(self, number: int, line: str, delimiter: str) -> None:
        """Follow a line that is left out."""
        if _ends_in_quotes('"' + line if self.open_line else line, delimiter):
            self.open_line = self.open_line or number
        else:
            self.open_line = 0

    def check(self, number: int, line: str, delimiter: str) -> None:
        """Follow a line that is read. If the next quote doesn't close the open one, that one was just a stray."""
        if not self.open_line or '"' not in line.replace('""', ""):
            return

        first = self.open_line
        self.open_line = 0
        if _ends_in_quotes('"' + line, delimiter) is False and _ends_in_quotes(line, delimiter) is not True:
            raise UnreadableText(describe_cut_row(first, f"{first}-{number}"))


def describe_cut_row(first: int, lines: str) -> str:
    """The error for a row of which only some lines are skipped."""
    return f"line {first} begins a row of several lines, and --skip-lines leaves out only some: skip {lines}, or none"


def _ends_in_quotes(text: str, delimiter: str) -> bool | None:
    """None if the text is no valid CSV."""
    try:
        next(csv.reader([text], delimiter=delimiter, strict=True), None)
    except csv.Error as error:
        return True if str(error) == "unexpected end of data" else None
    return False
