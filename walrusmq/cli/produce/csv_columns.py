"""Gives each column of a table a name of its own, and reports the names that it makes up. No I/O."""

import re
import shlex
from collections import Counter
from collections.abc import Callable, Collection
from typing import NamedTuple

from walrusmq.runtime.text.plurals import counted, first_few
from walrusmq.runtime.text.saved_text import UnreadableText
from walrusmq.schemas.json_text import shown

MAX_NOTES = 10
"""How many made-up names are reported one by one."""
MAX_MADE_UP_NAMES = 100_000
"""Far more than a spreadsheet has columns."""
MADE_UP_NAME = re.compile(r"column_[0-9]+")

type Row = dict[str, str]


class NewNames(NamedTuple):
    """The names that the user gives: to all columns in their order, and to single ones by their old names."""

    in_order: tuple[str, ...] = ()
    renamed: tuple[tuple[str, str], ...] = ()
    skipped: tuple[str, ...] = ()
    """The columns to leave out, by their new names."""


class Columns:
    """A column without a name becomes ``column_N``, and a second ``price`` becomes ``price_2``."""

    def __init__(self, header: list[str], note: Callable[[str], None], new_names: NewNames) -> None:
        """Raises UnreadableText if the new names don't fit."""
        if new_names.in_order and len(new_names.in_order) != len(header):
            given = counted(len(new_names.in_order), "name")
            raise UnreadableText(
                f"--columns has {given}, but the table has {counted(len(header), 'column')}: "
                "give a name for each cell of the first row, or use --skip-lines if that is a title"
            )

        old_names = header
        header = list(new_names.in_order) or header
        self._renamed = dict(new_names.renamed)
        self._skipped = new_names.skipped
        self._note = note
        self._width = len(header)
        self._names: list[str] = []
        self._taken = set(header)
        self._uses: Counter[str] = Counter()
        self._made_up = 0
        for name in header:
            self._add(name)

        unrenamed = self._names
        self._rename()
        for names in (old_names, unrenamed, self._names):
            self._check_skipped(names)

    def __contains__(self, name: str) -> bool:
        return name in self._names

    def _check_skipped(self, names: list[str]) -> None:
        """Refuse a name that just misses its column, which would then be sent. ``names`` may be old ones."""
        for skipped in self._skipped:
            if skipped in self._names:
                continue

            for name, final in zip(names, self._names, strict=True):
                if name and name.casefold() == skipped.strip().casefold() and final not in self._skipped:
                    raise UnreadableText(f"there is no column {shown(skipped)} to skip: use --skip-column {final!r}")

    def _rename(self) -> None:
        for old in self._renamed:
            if old not in self._taken:
                raise UnreadableText(f"there is no column {shown(old)} to rename, but {_listed(self._names)}")

        self._names = [self._renamed.get(name, name) for name in self._names]
        self._taken.update(self._names)
        for name, count in Counter(self._names).items():
            if count > 1:
                raise UnreadableText(f"after --rename-column, {count} columns would be named {shown(name)}")

    def name_cells(self, cells: list[str]) -> Row:
        """A row by the names of its columns. Raises UnreadableText."""
        fitted = self.fit(cells)
        return dict(zip(self._names, fitted, strict=False))

    def fit(self, cells: list[str]) -> list[str]:
        """Give names to the cells beyond the header, but drop empty ones at the end. Raises UnreadableText."""
        width = len(cells)
        while width > self._width and not cells[width - 1].strip():
            width -= 1

        if len(self._names) < width:
            while len(self._names) < width:
                self._add("")
            self._check_skipped(self._names)

        return cells[:width]

    def _add(self, given: str) -> None:
        number = len(self._names) + 1
        name = stem = given or f"column_{number}"
        if given and not self._uses[given]:
            self._uses[given] = 1
            self._names.append(given)
            return

        suffix = max(self._uses[stem], 1)
        while name in self._taken:
            suffix += 1
            name = f"{stem}_{suffix}"
        self._uses[given] = suffix
        self._taken.add(name)
        self._names.append(name)

        if name not in self._renamed:
            fault = "repeats a" if given else "has no"
            self._report(f"Column {number} {fault} name, so it is sent as {shown(name)}.")

    def _report(self, text: str) -> None:
        self._made_up += 1
        if self._made_up > MAX_MADE_UP_NAMES:
            raise UnreadableText(f"more than {MAX_MADE_UP_NAMES:,} columns lack a name of their own")

        if self._made_up <= MAX_NOTES:
            self._note(text)
        elif self._made_up == MAX_NOTES + 1:
            self._note("More columns are named in the same way.")


def advise_on_names(columns: Collection[str], fields: Collection[str]) -> str:
    """Say how the columns that a schema lacks can reach its other fields. Empty if there is nothing to pair."""
    unknown = [name for name in columns if name not in fields]
    unfilled = [name for name in fields if name not in columns]
    if not unknown or not unfilled:
        return ""

    by_letters = {letters_of(name): name for name in unfilled}
    pairs = [f"{name}={by_letters[letters_of(name)]}" for name in unknown if letters_of(name) in by_letters]
    if pairs and len(by_letters) == len(unfilled):
        options = " ".join(f"--rename-column {shlex.quote(pair)}" for pair in pairs[:MAX_NOTES])
        return f"To give columns their fields, add {options}"

    return f"No column fills {_listed(unfilled)}: name all in their order with --columns, or one with --rename-column"


def letters_of(name: str) -> str:
    """What ``Unit Price`` and ``unit_price`` have in common."""
    return "".join(filter(str.isalnum, name.casefold()))


def _listed(names: list[str]) -> str:
    return first_few([shown(name) for name in names], MAX_NOTES)
