"""Logs why groups rebalance, remembers each group's last rebalances, and notices a group that never settles.

This is in memory only, so a group's history stays behind when another node becomes its coordinator.
"""

import logging
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

from walrusmq.broker.groups.causes import Cause, Change
from walrusmq.protocol.messages.describe_groups import Rebalance
from walrusmq.runtime.limits.bounded_dict import BoundedDict
from walrusmq.runtime.limits.log_budget import LogBudget, shortened

logger = logging.getLogger("walrusmq.groups")

#: The limits on the log's lines in one period of `LogBudget.summed`.
LINES = 50
LINES_PER_GROUP = 10
#: The limits on the history. Groups without members are forgotten first.
MAX_GROUPS = 2000
KEPT_PER_GROUP = 10
#: The limits on explanations that wait for their change, and on a group's remembered newcomers.
MAX_NOTES = 100
MAX_NEWCOMERS = 100
#: A group is flapping after this many *cycles*, in each of which a member has come and gone again. A start, a rolling
#: restart or a shutdown is one cycle, however many members it has.
FLAPPING_CYCLES = 5
#: The longest time between two cycles if the member leaves of its own accord. A job that runs each minute is healthy.
CYCLE_MS = 45_000
#: The same if the member has timed out, which takes five minutes with the default of ``max.poll.interval.ms``.
TIMED_OUT_CYCLE_MS = 900_000
#: A group counts as active without a break if it has been empty for no longer than a restart takes.
RESTART_MS = 10_000

CAME_BACK = "probably after a missed poll: it had left on the same connection"
_TIMEOUTS = (Cause.SESSION_EXPIRED, Cause.MISSED_REBALANCE)
_ENDS_A_CYCLE = (Cause.LEFT, Cause.NEW_SUBSCRIPTION, *_TIMEOUTS)


class Note(NamedTuple):
    """What only a request shows about a member's next change. It applies if that change has one of the ``causes``."""

    causes: tuple[Cause, ...] = ()
    text: str = ""
    is_return: bool = False
    """Whether the member had left on the same connection."""


@dataclass(slots=True)
class History:
    """What has happened to one group lately."""

    active_since_ms: int
    """Since when it has had members, apart from restarts."""
    last: list[Rebalance] = field(default_factory=list)
    cycles: int = 0
    first_cycle_ms: int = 0
    last_cycle: Rebalance | None = None
    newcomers: dict[str, bool] = field(default_factory=dict)
    """The members that have joined since the last cycle, and whether each seems to have missed a poll before."""

    @property
    def last_cause(self) -> str:
        """What ended the last cycle."""
        return "" if self.last_cycle is None else describe_cause(self.last_cycle)

    def is_flapping(self, now_ms: int) -> bool:
        """Whether members keep coming and going. That ends when three cycles in a row haven't come."""
        if self.last_cycle is None or self.cycles < FLAPPING_CYCLES:
            return False
        usual_ms = (self.last_cycle.time_ms - self.first_cycle_ms) // (self.cycles - 1)
        return now_ms - self.last_cycle.time_ms <= max(CYCLE_MS, 3 * usual_ms)

    def count(self, cause: Cause, event: Rebalance, note: Note) -> None:
        """Count the cycle that this change ends, if any."""
        if cause in _ENDS_A_CYCLE:
            blames_poll = "poll" in note.text  # the client's own words, for which the protocol has no code
            has_timed_out = cause in _TIMEOUTS or blames_poll or self.newcomers.get(event.member_id, False)
            longest_ms = TIMED_OUT_CYCLE_MS if has_timed_out else CYCLE_MS
            if self.last_cycle is None or event.time_ms - self.last_cycle.time_ms > longest_ms:
                self.cycles = 0
                self.first_cycle_ms = event.time_ms

            if not self.cycles or event.member_id in self.newcomers:
                self.cycles += 1
                self.last_cycle = event
                self.newcomers.clear()

        if cause in (Cause.JOINED, Cause.NEW_SUBSCRIPTION) and self.cycles and len(self.newcomers) < MAX_NEWCOMERS:
            self.newcomers[event.member_id] = note.is_return


def describe_cause(event: Rebalance) -> str:
    """Say who caused a rebalance, and how."""
    if not event.member_id:
        return event.reason
    return f"client {event.client_id} at {event.client_host} {event.reason}"


class Rebalances:
    """The rebalances of the groups that this node coordinates."""

    def __init__(self, now_ms: Callable[[], int]) -> None:
        self.lines = LogBudget.summed(logger, "rebalances", lines=LINES, per_source=LINES_PER_GROUP)
        self._now_ms = now_ms
        self._living: dict[str, History] = {}
        self._empty: dict[str, History] = {}
        """Both have the group with the oldest change first."""
        self._notes: BoundedDict[tuple[str, str], Note] = BoundedDict(MAX_NOTES)

    def of(self, group_id: str) -> History | None:
        """A group's history, unless nothing has happened or it was forgotten."""
        return self._living.get(group_id) or self._empty.get(group_id)

    def client_ids(self, group_id: str) -> set[str]:
        """The client ids of the members that have caused a group's last rebalances."""
        history = self.of(group_id)
        if not history:
            return set()
        return {rebalance.client_id for rebalance in history.last if rebalance.member_id}

    def histories(self) -> list[tuple[str, History]]:
        """All that are remembered, at most `MAX_GROUPS`."""
        return [*self._living.items(), *self._empty.items()]

    def explain(self, group_id: str, member_id: str, note: str | None, *causes: Cause) -> None:
        """Add to a member's next change what only its request shows, such as the reason that it gives (KIP-800)."""
        self._keep_note(group_id, member_id, Note(causes, shortened(note or "")))

    def explain_return(self, group_id: str, member_id: str) -> None:
        """Add to a member's join that it had left on the same connection."""
        self._keep_note(group_id, member_id, Note((Cause.JOINED,), CAME_BACK, is_return=True))

    def _keep_note(self, group_id: str, member_id: str, note: Note) -> None:
        key = shortened(group_id), shortened(member_id)
        self._notes.pop(key, None)
        if note.text:
            self._notes[key] = note

    def record(self, change: Change) -> None:
        """Log a change, and keep it."""
        group_id, cause, member, members = change
        event = Rebalance(time_ms=self._now_ms(), reason=cause.value, members=members)
        if member is not None:
            event.member_id = shortened(member.member_id)
            event.client_id = shortened(member.client_id)
            event.client_host = member.client_host.removeprefix("/")

        name = shortened(group_id)
        note = self._notes.pop((name, event.member_id), Note())
        if cause not in note.causes:
            note = Note()
        if note.text:
            event.reason += f" ({note.text})"

        history = self._history_for(change, event.time_ms)
        history.last = [*history.last[1 - KEPT_PER_GROUP :], event]
        history.count(cause, event, note)

        if self.lines.admits(name):
            level = logging.WARNING if cause in _TIMEOUTS else logging.INFO
            fields: dict[str, object] = {"members": members}
            if member is not None:
                fields["member"] = event.member_id
            logger.log(level, "group %s rebalances: %s", name, describe_cause(event), extra=fields)

    def _history_for(self, change: Change, now_ms: int) -> History:
        history = self._living.pop(change.group_id, None)
        if history is None:
            history = self._empty.pop(change.group_id, None)
            if history is None:  # it may have had members for long, but we can't know
                history = History(now_ms)
            elif now_ms - history.last[-1].time_ms > RESTART_MS:
                history.active_since_ms = now_ms

        if change.cause is Cause.RESET:
            history.active_since_ms = now_ms
            history.cycles = 0

        if len(self._living) + len(self._empty) >= MAX_GROUPS:
            oldest = self._empty or self._living
            del oldest[next(iter(oldest))]
        histories = self._living if change.members else self._empty
        histories[change.group_id] = history
        return history
