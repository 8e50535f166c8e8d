"""Gives each column of a table a name of its own, and reports the names that it makes up. No I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

from walrusmq.runtime.text.saved_text import UnreadableText
from walrusmq.schemas.json_text import shown

MAX_NOTES = 10
"""How many made-up names are reported one by one."""
MAX_MADE_UP_NAMES = 100_000
"""Far more than a spreadsheet has columns."""

Row = dict[str, str]


class Columns:
    """A column without a name becomes ``column_N``, and a second ``price`` becomes ``price_2``."""

    def __init__(self, header: list[str], note: Callable[[str], None]) -> None:
        self._note = note
        self._width = len(header)
        self._names: list[str] = []
        self._taken = set(header)
        self._uses: Counter[str] = Counter()
        self._made_up = 0
        for name in header:
            self._add(name)

    def name_cells(self, cells: list[str]) -> Row:
        """Cells beyond the header get names too, except for empty ones at the end. Raises UnreadableText."""
        width = len(cells)
        while width > self._width and not cells[width - 1].strip():
            width -= 1

        while len(self._names) < width:
            self._add("")
        return dict(zip(self._names, cells[:width], strict=False))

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

        self._report(f"Column {number} {'repeats a' if given else 'has no'} name, so it is sent as {shown(name)}.")

    def _report(self, text: str) -> None:
        self._made_up += 1
        if self._made_up > MAX_MADE_UP_NAMES:
            raise UnreadableText(f"more than {MAX_MADE_UP_NAMES:,} columns lack a name of their own")

        if self._made_up <= MAX_NOTES:
            self._note(text)
        elif self._made_up == MAX_NOTES + 1:
            self._note("More columns are named in the same way.")
