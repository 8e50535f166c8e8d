"""Shows the copy's progress. A terminal gets a bar, and any other output gets an occasional line."""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Mapping

from walrusmq.cli.output.progress import BAR
from walrusmq.cli.parsing.commands import tell
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.offsets.gaps import Gaps, count_between
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.timing import clocks

LINE_EVERY_S = 5.0
MAX_NOTES = 10_000
"""How many distinct messages are remembered in order to suppress repeats. Further messages are still printed."""
OWN_OFFSETS = (
    "groups are adjusted, but a program that stores its own offsets, as Spark and Flink do in a checkpoint, would skip "
    "records. If the target is WalrusMQ, and no client uses the topic there yet, delete it, and copy it with "
    "--keep-offsets. If you can't, let that program finish on the source, and start it afresh at the target's end "
    "offsets"
)


class CopyProgress:
    """Counts the copied records, and tells the user about them and about each difference, on standard error."""

    def __init__(self) -> None:
        self.records: Counter[str] = Counter()
        """How many records this run has copied, by topic."""
        self.notes: dict[str, None] = {}
        self.has_failed = False
        """Whether a difference between the target and the source has been reported."""
        self._left: dict[TopicPartition, tuple[int, int, Gaps]] = {}
        self._renumbered: set[str] = set()
        self._total = self._done = 0
        self._began_s = self._told_s = clocks.steady_s()
        self._status = ""
        self._label = ""

    def begin(self, ranges: Mapping[TopicPartition, tuple[int, int, Gaps]], label: str = "") -> None:
        """Begin a pass. ``ranges`` has each partition's first source offset, its end, and the gaps in between.

        A ``label`` is shown in place of the number of copied records.
        """
        self._label = label
        self._left = dict(ranges)
        self._total = sum(count_between(*span) for span in ranges.values())
        self._done = 0
        self._began_s = clocks.steady_s()

    def add(self, where: TopicPartition, records: int, position: int) -> None:
        """Count records that have arrived, up to a source offset."""
        self.records[where.topic] += records
        first, end, gaps = self._left[where]
        self._left[where] = position, end, gaps
        self._done += count_between(first, position, gaps)
        now_s = clocks.steady_s()
        copied = counted(self.records.total(), "record")
        if BAR.is_wanted:
            BAR.show(self._label or copied, self._done, self._total)
        elif now_s - max(self._told_s, self._began_s) > LINE_EVERY_S:
            self._told_s = now_s
            self.say(f"{self._done / max(self._total, 1):.0%}: {self._label or f'{copied} copied'}")

    def end(self) -> None:
        """Remove the bar."""
        BAR.hide()

    def status(self, line: str) -> None:
        """Print the status of --follow if it has changed, at most once every `LINE_EVERY_S`."""
        if line != self._status and (not self._status or clocks.steady_s() - self._told_s > LINE_EVERY_S):
            self._status = line
            self._told_s = clocks.steady_s()
            self.say(line)

    def notify(self, line: str) -> None:
        """Print a message about something that isn't copied, unless it has been printed before."""
        if line not in self.notes:
            self.say(line)
            if len(self.notes) < MAX_NOTES:
                self.notes[line] = None

    def notify_renumbered(self, topic: str) -> None:
        """Warn that a topic's offsets differ on the target. That doesn't change the exit code."""
        if topic not in self._renumbered:
            self._renumbered.add(topic)
            self.notify(f"{topic} gets other offsets on the target than it has on the source")
            self.notify(OWN_OFFSETS)

    def fail(self, line: str) -> None:
        """Report a difference that this run can't fix. The copy continues, but exits with an error."""
        self.has_failed = True
        self.notify(line)

    def say(self, line: str) -> None:
        """Print a line. The copy continues if nobody reads it."""
        with contextlib.suppress(OSError):
            tell(line, err=True)
