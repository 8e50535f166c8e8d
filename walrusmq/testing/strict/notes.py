"""What a strict broker has delayed or refused, and what any other has let pass although Kafka wouldn't."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.runtime.timing import clocks
from walrusmq.testing.at_least_once.fixes import library_of
from walrusmq.testing.strict.delays import REMEDIES, Delay, in_order

if TYPE_CHECKING:
    from walrusmq.broker.handlers.context import Context

MAX_NOTES = 1000
"""How many different notes wait for a report. Older ones are dropped."""
MAX_SHOWN = 20
MAX_NAME_CHARACTERS = 80
HEADING = "As Kafka may, the strict broker"
ADVICE = "If the test passes without the switch, its code relies on something that Kafka doesn't promise. To mend it:"


@dataclass(frozen=True, slots=True)
class Note:
    """A report has one remark of each ``kind``. The kind of any other note is the name of its delay."""

    kind: str
    text: str
    is_remark: bool = False
    library: str = ""
    """That of the client which was affected."""
    at_ms: int = field(default_factory=clocks.real_wall_ms, compare=False)


class Repeats(NamedTuple):
    """When a note was made first and last."""

    first_ms: int
    last_ms: int


class Notes:
    """The notes of this process's brokers. Any thread may call it."""

    def __init__(self) -> None:
        self._waiting: dict[Note, Repeats] = {}
        self.add: Callable[[Note], None] = self._keep
        """The brokers' child process replaces this, to send each note to its parent."""

    def _keep(self, note: Note) -> None:
        earlier = self._waiting.get(note)
        self._waiting[note] = Repeats(earlier.first_ms if earlier else note.at_ms, note.at_ms)
        if len(self._waiting) > MAX_NOTES:
            self._waiting.pop(next(iter(self._waiting.copy()), note), None)

    def take(self) -> list[Note]:
        """The different notes since the last call."""
        return list(self.take_with_times())

    def take_with_times(self) -> dict[Note, Repeats]:
        """Like `take`, with the times of each note."""
        taken = {}
        for note in self._waiting.copy():
            with suppress(KeyError):
                taken[note] = self._waiting.pop(note)
        return taken


NOTES = Notes()


def note_effect(delay: Delay, text: str, context: Context) -> None:
    """Note what a delay has done to a client's request."""
    NOTES.add(Note(delay.value, text, library=library_in(context)))


def library_in(context: Context) -> str:
    """The library of a request's client. Empty if the client doesn't tell."""
    client_id = context.client_id or ""
    return library_of(client_id, context.connection.software) or ("kafkajs" if client_id == "kafkajs" else "")


def quoted(name: str) -> str:
    """A client's name for something, fit for a terminal."""
    return repr(name[:MAX_NAME_CHARACTERS])


def explain(effects: Sequence[Note], heading: str = HEADING) -> str:
    """What the strict brokers have done, and the remedy for each of their delays."""
    by_delay = [[note for note in effects if note.kind == name] for name in in_order(note.kind for note in effects)]

    lines = [heading]
    for notes in by_delay:
        texts = list(dict.fromkeys(note.text for note in notes))
        shown = MAX_SHOWN // len(by_delay)
        lines += [f"- {text}" for text in texts[:shown]]
        if len(texts) > shown:
            lines.append(f"- and {len(texts) - shown} more of that kind")

    lines.append(ADVICE)
    for notes in by_delay:
        remedy = REMEDIES[Delay(notes[0].kind)]
        lines.append(f"- {notes[0].kind}: {remedy.advice}")
        lines += [f"  See {link}" for link in sorted({remedy.link(note.library) for note in notes})]
    return "\n".join(lines)
