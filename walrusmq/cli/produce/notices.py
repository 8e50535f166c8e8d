"""Shows what ``produce`` has noticed in its input. After a *warning*, a user at a terminal is asked before it sends."""

from __future__ import annotations

from collections.abc import Callable

from walrusmq.cli.parsing.commands import confirm_if_attended, tell, was_typed

WARNING = "Warning: "
ANSWER_S = 30

Note = Callable[[str], None]


def warning(text: str) -> str:
    """A notice that the records may not be what the user means. ``text`` has the cause and the remedy."""
    return f"{WARNING}{text}."


class Notices:
    """The input is read twice: to check it, and to send it. The first pass shows only the warnings."""

    def __init__(self) -> None:
        self._warnings: set[str] = set()

    def show_if_warning(self, text: str) -> None:
        if text.startswith(WARNING):
            self.show(text)
            self._warnings.add(text)

    def show(self, text: str) -> None:
        if text not in self._warnings:
            tell(text, err=True)

    def confirm(self) -> None:
        """Raise Abort if there was a warning, and the user says no."""
        if self._warnings and was_typed():
            confirm_if_attended("Send the records anyway?", ANSWER_S)
