"""What the readers of ``produce`` notice. A *warning* is a doubt that needs a yes. Other notices only inform."""

from collections.abc import Callable

from walrusmq.cli.parsing.commands import tell
from walrusmq.cli.parsing.doubts import Doubts

type Note = Callable[[str], None]


class WarningText(str):
    """A notice that the records may not be what the user means."""


def warning(text: str) -> WarningText:
    """``text`` has the cause and the remedy."""
    return WarningText(text)


class Notices(Doubts):
    """The notices of one command. The input is read twice: to check it, and to send it."""

    def show_if_warning(self, text: str) -> None:
        """For the first pass over the input."""
        if isinstance(text, WarningText):
            self.add(text)

    def show(self, text: str) -> None:
        """Print a notice, unless it is a warning that has been shown."""
        if isinstance(text, WarningText):
            self.add(text)
        else:
            tell(text, err=True)
