"""The rule for a command that may do what its user doesn't mean: it warns, and changes nothing without a yes."""

from collections.abc import Callable
from typing import Any

import click

from walrusmq.cli.parsing.commands import Failed, can_ask, confirm, tell


def yes_option(meaning: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Add ``--yes``. The command receives it as ``yes``."""
    return click.option("-y", "--yes", is_flag=True, help=meaning)


class Doubts:
    """The warnings of one command. It calls `settle` before each change that they concern."""

    def __init__(self, *, yes: bool) -> None:
        self.warnings: list[str] = []
        self._yes = yes
        self._accepted = 0

    def add(self, warning: str) -> None:
        """Print a warning, unless it has come before. It has the cause and the remedy, and no full stop."""
        if warning not in self.warnings:
            self.warnings.append(warning)
            tell(f"Warning: {warning}.", err=True)

    def settle(self, question: str) -> None:
        """Return if the user accepts all warnings, with ``--yes`` or on a terminal. Raises Failed or Abort."""
        if self.are_open and can_ask():
            confirm(question)
            self._accepted = len(self.warnings)
        self.refuse()

    def refuse(self) -> None:
        """Like `settle`, where no question can be asked."""
        if self.are_open:
            cause = "warning" if len(self.warnings) == self._accepted + 1 else "warnings"
            raise Failed(f"refused because of the {cause} above. To go ahead anyway, add --yes")

    @property
    def are_open(self) -> bool:
        """Whether a warning hasn't been accepted."""
        return not self._yes and len(self.warnings) > self._accepted
