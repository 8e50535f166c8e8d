"""Shows how far ``consume`` is, while it has nothing to print or prints to a file."""

import os
import stat
import sys
from collections.abc import Mapping
from typing import TYPE_CHECKING

from walrusmq.cli.output.progress import BAR
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.timing import clocks

if TYPE_CHECKING:
    from walrusmq.client import Consumer, TopicPartition

UPDATE_S = 0.2
"""An update visits all partitions."""


class ConsumeProgress:
    """The progress towards ``ends``. With --follow there are none, and so there is no bar."""

    def __init__(self, consumer: Consumer, ends: Mapping[TopicPartition, int], *, is_search: bool) -> None:
        self._consumer = consumer
        self._ends = ends
        self._is_shown = bool(ends) and BAR.is_wanted
        self._shares_screen = self._is_shown and not _prints_to_a_file()
        self._read = 0
        self._searched_offsets = self._count_unread() if is_search else None
        """A search passes over most records without decoding them, so it counts offsets."""
        self._update_at_s = 0.0

    def count(self, *, read: int, printed: int) -> None:
        """Count a batch, before its records are printed."""
        if not self._is_shown:
            return

        self._read += read
        if printed and self._shares_screen:
            BAR.hide()
        elif clocks.steady_s() >= self._update_at_s:
            self._update_at_s = clocks.steady_s() + UPDATE_S
            self._show()

    def _show(self) -> None:
        unread = self._count_unread()
        read = self._read if self._searched_offsets is None else max(self._read, self._searched_offsets - unread)
        BAR.show(f"read {counted(read, 'record')}", read, read + unread)

    def _count_unread(self) -> int:
        assigned = self._consumer.assignment()
        positions = {where: self._consumer.position(where) for where in self._ends if where in assigned}
        return sum(max(0, self._ends[where] - at) for where, at in positions.items() if at is not None)


def _prints_to_a_file() -> bool:
    """What goes into a pipe may end up on the same screen."""
    try:
        return stat.S_ISREG(os.fstat(sys.stdout.fileno()).st_mode)
    except OSError, ValueError:  # it isn't a real file, or is closed
        return False
