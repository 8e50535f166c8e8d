"""Shows the copy's progress. A terminal gets a bar, and any other output gets an occasional line."""

import contextlib
from collections import Counter
from collections.abc import Iterator, Mapping

from walrusmq.cli.output.progress import BAR
from walrusmq.cli.parsing.commands import tell
from walrusmq.client.metadata import TopicPartition
from walrusmq.protocol.gaps import Gaps, count_between
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.timing import clocks

LINE_EVERY_S = 5.0
MAX_NOTES = 10_000
"""How many distinct messages are remembered in order to suppress repeats. Further messages are still printed."""


class CopyProgress:
    """Counts the copied records, and tells the user about them and about each difference, on standard error."""

    def __init__(self) -> None:
        self.records: Counter[str] = Counter()
        """How many records this run has copied, by topic."""
        self.written_ms: dict[str, int] = {}
        """When each topic last got a batch."""
        self.notes: dict[str, None] = {}
        """All messages about something that isn't copied, with the differences."""
        self.differences: dict[str, None] = {}
        self.is_quiet = False
        """Whether the caller prints the notes itself."""
        self._left: dict[TopicPartition, tuple[int, int, Gaps]] = {}
        self._passes = self._total = self._done = 0
        self._began_s = self._told_s = clocks.steady_s()
        self._label = ""
        self._states: dict[object, str] = {}

    @contextlib.contextmanager
    def working_on(self, ranges: Mapping[TopicPartition, tuple[int, int, Gaps]], label: str = "") -> Iterator[None]:
        """Add a topic's pass to the bar. ``ranges`` has each partition's first source offset, its end, and its gaps.

        A ``label`` is shown in place of the number of copied records.
        """
        if not self._passes:
            self._total = self._done = 0
            self._began_s = clocks.steady_s()
        self._passes += 1
        self._label = label
        self._left |= ranges
        self._total += sum(count_between(*span) for span in ranges.values())

        try:
            yield
        finally:
            self._passes -= 1
            if not self._passes:
                BAR.hide()

    def add(self, where: TopicPartition, records: int, position: int) -> None:
        """Count records that have arrived, up to a source offset."""
        self.records[where.topic] += records
        self.written_ms[where.topic] = clocks.wall_ms()
        first, end, gaps = self._left.get(where, (position, position, ()))
        self._left[where] = position, end, gaps
        self._done += count_between(first, position, gaps)
        if not self._passes:
            return

        now_s = clocks.steady_s()
        copied = counted(self.records.total(), "record")
        if BAR.is_wanted:
            BAR.show(self._label or copied, self._done, self._total)
        elif now_s - max(self._told_s, self._began_s) > LINE_EVERY_S:
            self._told_s = now_s
            self.say(f"{min(1, self._done / max(self._total, 1)):.0%}: {self._label or f'{copied} copied'}")

    def state(self, subject: object, state: str, line: str = "", *, quietly: bool = False) -> None:
        """Print a line of --follow if the subject's state has changed. Without a ``line``, that is the state itself."""
        if self._states.get(subject, "") != state:
            self._states[subject] = state
            if (line or state) and not quietly:
                self.say(line or state)

    def last_state(self, subject: object) -> str:
        """What `state` was last told."""
        return self._states.get(subject, "")

    def notify(self, line: str) -> None:
        """Print a message about something that isn't copied, unless it has been printed before."""
        if line not in self.notes:
            if not self.is_quiet:
                self.say(line)
            if len(self.notes) < MAX_NOTES:
                self.notes[line] = None

    def fail(self, line: str) -> None:
        """Report a difference that this run can't fix. The copy continues, but exits with an error."""
        if len(self.differences) < MAX_NOTES:
            self.differences[line] = None
        self.notify(line)

    def say(self, line: str) -> None:
        """Print a line. The copy continues if nobody reads it."""
        with contextlib.suppress(OSError):
            tell(line, err=True)
