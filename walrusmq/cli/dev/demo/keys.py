"""Reads single keys from a terminal, or one on each line of a pipe."""

import os

from walrusmq.runtime.system import system
from walrusmq.runtime.system.interface import STDIN

MAX_READ_BYTES = 256


class Keys:
    """Reads the keyboard without blocking."""

    def __init__(self) -> None:
        self.is_terminal = os.isatty(STDIN)
        self._keyboard = system.keyboard()
        self._line = b""
        self._has_ended = False

    def pressed(self) -> list[str]:
        """The keys since the last call."""
        if self._has_ended or (data := self._keyboard.read(MAX_READ_BYTES)) is None:
            return []
        self._has_ended = not data
        if self.is_terminal:
            return [] if b"\x1b" in data else list(data.decode(errors="replace"))  # function keys send digits too
        *lines, rest = (self._line + data).split(b"\n")
        self._line = rest[:MAX_READ_BYTES]
        return [line.decode(errors="replace").strip() for line in lines]

    def close(self) -> None:
        """Leave the terminal as it was."""
        self._keyboard.close()
