"""What a strict broker has delayed or refused, and what any other has let pass although Kafka wouldn't."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

MAX_NOTES = 1000
"""How many notes wait for a report. Older ones are dropped."""
MAX_SHOWN = 20
MAX_NAME_CHARACTERS = 80
HEADING = "As Kafka may, the strict broker"


class Note(NamedTuple):
    """A report has one remark of each ``kind``."""

    kind: str
    text: str
    is_remark: bool = False


class Notes:
    """The notes of this process's brokers. Any thread may call it."""

    def __init__(self) -> None:
        self._waiting: deque[Note] = deque(maxlen=MAX_NOTES)
        self.add: Callable[[Note], None] = self._waiting.append
        """The brokers' child process replaces this, to send each note to its parent."""

    def take(self) -> list[Note]:
        """The different notes since the last call."""
        taken = []
        with suppress(IndexError):
            for _ in range(len(self._waiting)):
                taken.append(self._waiting.popleft())
        return list(dict.fromkeys(taken))


NOTES = Notes()


def quoted(name: str) -> str:
    """A client's name for something, fit for a terminal."""
    return repr(name[:MAX_NAME_CHARACTERS])


def list_effects(notes: list[Note]) -> str:
    """What the strict brokers have done, a line each."""
    lines = [f"- {note.text}" for note in notes if not note.is_remark]
    if len(lines) > MAX_SHOWN:
        lines[MAX_SHOWN:] = [f"- and {len(lines) - MAX_SHOWN} more"]
    return "\n".join(lines)
