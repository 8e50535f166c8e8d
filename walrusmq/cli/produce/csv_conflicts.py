"""Compares what the options say about a table with what its file says. No I/O.

Each check warns, with the remedy, and is silent once a further option has confirmed the choice.
"""

import csv
from collections.abc import Sequence

from walrusmq.cli.produce.csv_columns import letters_of
from walrusmq.cli.produce.csv_layout import DELIMITERS, Lines, Quoting, Sample, is_data
from walrusmq.cli.produce.notices import Note, warning
from walrusmq.schemas.json_text import shown


def check_delimiter(given: str, lines: Lines, quoting: Quoting, note: Note, *, has_header_line: bool) -> None:
    """Notice a ``--delimiter`` that leaves each row in one piece, while another one cuts all of them alike."""
    if len(lines) < 2 or Sample(lines, given, quoting).shape[1] > 1:
        return

    for other in DELIMITERS:
        sample = Sample(lines, other, quoting)
        if sample.shape[1] == 1 or sample.shape[0] < sample.count_rows():
            continue

        finding = f"--delimiter {given!r} makes one cell of each row, but {other!r} makes {sample.shape[1]}"
        advice = f"use --delimiter {other!r}, or add --header-line {lines[0][0]} if there is only one column"
        note(f"{finding}." if has_header_line else warning(f"{finding}: {advice}"))
        return


def check_spaces(lines: Lines, quoting: Quoting, note: Note) -> None:
    """Each line is one cell with the same number of words. A column of names is so too, but has no numbers."""
    first, _ = lines[0]
    finding = "line is sent as one cell. If spaces separate the columns, add --delimiter ' '"
    if Sample(lines, " ", quoting).count_numbered(first) and not Sample(lines, ",", quoting).has_only_dates(first):
        note(warning(f"each {finding}, and otherwise --delimiter ,"))
    else:
        note(f"Each {finding}.")


def check_lines_above(line: int, names: Sequence[str], above: Sample, note: Note) -> None:
    """Notice rows of the table above the ``--header-line``. The header is in ``line``."""
    if (first := above.find_full_row(len(names))) is not None:
        note(
            warning(
                f"line {first} is as wide as the header in line {line}, and isn't sent: use --header-line {first}, "
                f"or 0 if there is no header. If it is meant so, add --skip-lines 1-{line - 1}"
            )
        )


def check_moved_names(line: int, names: Sequence[str], given: Sequence[str], note: Note, *, is_guessed: bool) -> None:
    """``--columns`` can't reorder columns."""
    own = _letters(names)
    for at, letters in enumerate(_letters(given)):
        if letters not in own or letters == own[at]:
            continue

        finding = (
            f"--columns has {shown(given[at])} as column {at + 1}, "
            f"but line {line} has it as column {own.index(letters) + 1}"
        )
        advice = (
            f"give the names in the file's order, or use --rename-column. If it is meant so, add --header-line {line}"
        )
        note(warning(f"{finding}: {advice}") if is_guessed else f"{finding}.")
        return


def check_replaced_header(
    line: int, names: Sequence[str], given: Sequence[str], sample: Sample, note: Note, *, is_guessed: bool
) -> None:
    """``--columns`` discards the header. That needs no word if it has their names, or some of them above numbers.

    Other words above numbers are hardly a row, so they get no warning.
    """
    shared = {*_letters(names)} & {*_letters(given)}
    is_above_numbers = bool(sample.count_numbered(line))
    has_all_names = len(shared) == len(given) or all(map(_has_name, names, given, strict=False))
    if shared and (has_all_names or is_above_numbers):
        return

    finding = f"{line} ({shown(names[0])}, ...) is the header, and isn't sent"
    if is_guessed and not is_above_numbers:
        advice = f"add --header-line 0 to send it, or --header-line {line} to leave it out"
        note(warning(f"--columns assumes that line {finding}: {advice}"))
    elif is_guessed or any(map(is_data, names)):
        note(f"Line {finding}. --header-line 0 sends it.")


def _has_name(cell: str, name: str) -> bool:
    """Whether a cell is this name, perhaps after one more word, as ``Full Name`` is for ``name``."""
    _, _, rest = cell.partition(" ")
    wanted, *forms = _letters([name, cell, rest])
    return wanted in forms


def check_first_row(line: int, cells: Sequence[str], given: Sequence[str], note: Note) -> None:
    """``--header-line 0`` says that there is no header, so the first row shouldn't have the names of ``--columns``."""
    if len(given) > 1 and _letters(cells) == _letters(given):
        note(warning(f"line {line} has the names of --columns, but is sent as a row: use --header-line {line}"))


def _letters(names: Sequence[str]) -> list[str]:
    return [letters_of(name) or name for name in names]


class SkippedQuotes:
    """Notices when ``--skip-lines`` leaves out only the start of a row whose quoted cell has several lines."""

    def __init__(self, note: Note) -> None:
        self._note = note
        self._has_warned = False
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
            self.warn(first, f"{first}-{number}")

    def warn(self, first: int, lines: str) -> None:
        """Warn of the first row of which only some lines are skipped."""
        if not self._has_warned:
            self._has_warned = True
            cause = f"line {first} seems to begin a row of several lines, and --skip-lines leaves out only some"
            self._note(warning(f"{cause}: skip {lines}, or none"))


def _ends_in_quotes(text: str, delimiter: str) -> bool | None:
    """None if the text is no valid CSV."""
    try:
        next(csv.reader([text], delimiter=delimiter, strict=True), None)
    except csv.Error as error:
        return True if str(error) == "unexpected end of data" else None
    return False
