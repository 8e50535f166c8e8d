"""Shows what ``produce`` has noticed. After a *warning*, it asks a user at a terminal, or refuses if told to."""

from __future__ import annotations

from collections.abc import Callable

from walrusmq.cli.parsing.commands import Failed, confirm_if_attended, tell, was_typed
from walrusmq.runtime.text.plurals import counted

ANSWER_S = 30

Note = Callable[[str], None]


class WarningText(str):
    """A notice that the records may not be what the user means. All other notices are plain text."""

    finding: str
    """The notice without its label."""


def warning(text: str, *, label: str = "Warning") -> WarningText:
    """``text`` has the cause and the remedy."""
    notice = WarningText(f"{label}: {text}.")
    notice.finding = f"{text}."
    return notice


class Notices:
    """The notices of one command. The input is read twice: to check it, and to send it."""

    def __init__(self, *, fails_on_warning: bool) -> None:
        self.fails_on_warning = fails_on_warning
        self.warnings: list[WarningText] = []
        """Those shown so far. Each kind comes once, or once for each column."""

    def show_if_warning(self, text: str) -> None:
        """For the first pass over the input."""
        if isinstance(text, WarningText):
            self.show(text)

    def show(self, text: str) -> None:
        """Print a notice, unless it is a warning that has been shown."""
        if isinstance(text, WarningText):
            if text in self.warnings:
                return
            self.warnings.append(text)

        tell(text, err=True)

    def refuse_if_warned(self) -> None:
        """Raise Failed if there was a warning, and ``--fail-on-warning`` is given."""
        if self.warnings and self.fails_on_warning:
            raise Failed(f"--fail-on-warning refuses the input, because of {counted(len(self.warnings), 'warning')}")

    def confirm(self) -> None:
        """Raise Abort if there was a warning, and the user says no."""
        if self.warnings and not self.fails_on_warning and was_typed():
            confirm_if_attended("Send the records anyway?", ANSWER_S)
