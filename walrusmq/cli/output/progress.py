"""The progress bar of long work. It is drawn on standard error, and only if that is a terminal."""

import sys
from typing import TYPE_CHECKING

from walrusmq.runtime.timing import clocks

if TYPE_CHECKING:
    from rich.progress import Progress

BAR_AFTER_S = 1.0
"""Shorter work shows no bar."""


class ProgressBar:
    """A terminal has room for one bar, so the commands share `BAR`."""

    def __init__(self) -> None:
        self._due_s: float | None = None
        self._bar: Progress | None = None

    @property
    def is_wanted(self) -> bool:
        """Whether standard error is a terminal."""
        return self._bar is not None or (sys.stderr is not None and sys.stderr.isatty())

    def show(self, text: str, done: int, total: int | None) -> None:
        """Report how far the work is. ``total`` is None if it is unknown."""
        now_s = clocks.steady_s()
        if self._due_s is None:
            self._due_s = now_s + BAR_AFTER_S
        if now_s < self._due_s or not self.is_wanted:
            return

        if self._bar is None:
            self._bar = _open_bar()
        self._bar.update(self._bar.task_ids[0], description=text, completed=done, total=total)

    def hide(self) -> None:
        """Remove the bar, as before any output. If the work goes on, the bar returns after `BAR_AFTER_S`."""
        self._due_s = None
        if self._bar is not None:
            self._bar.stop()
            self._bar = None


BAR = ProgressBar()
"""`tell` hides it, and so does the end of a command."""


def _open_bar() -> Progress:
    from rich.console import Console
    from rich.progress import BarColumn, Progress, TaskProgressColumn, TextColumn, TimeRemainingColumn

    columns = TextColumn("{task.description}", markup=False), BarColumn(), TaskProgressColumn(), TimeRemainingColumn()
    bar = Progress(*columns, console=Console(stderr=True), transient=True, redirect_stdout=False, redirect_stderr=False)
    bar.add_task("", total=None)
    bar.start()
    return bar
