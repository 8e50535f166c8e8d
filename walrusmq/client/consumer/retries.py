"""Decides when an item of `Consumer.process` gets its next attempt.

A failure that the program hasn't named may be poison or an outage. So while most attempts fail, a *last* attempt needs
one of a few *places*, and keeps it for a while if it fails. Dead letters then come no faster than if each worker had
waited out its record's retries, but first attempts go on.
"""

import asyncio
from collections.abc import Callable

from walrusmq.client.consumer.attempts import Attempts, Outcome
from walrusmq.client.consumer.window import Item
from walrusmq.client.failures.outage import Outage
from walrusmq.runtime.timing import clocks

RECENT_ATTEMPTS = 32
MOST = 0.5


class Retries:
    """Holds the items between their attempts. ``make_ready`` gets each when it is due."""

    def __init__(self, attempts: Attempts, places: int, make_ready: Callable[[Item], None]) -> None:
        self._attempts = attempts
        self._make_ready = make_ready
        self._loop = asyncio.get_running_loop()
        self._outage = Outage(make_ready)

        self._failing_share = 0.0
        """A moving average over about `RECENT_ATTEMPTS`."""
        self._places = places
        self._max_refused = max(places, RECENT_ATTEMPTS)
        self._due: dict[Item, None] = {}
        """The items that wait for a place, in order."""
        self._placed: set[Item] = set()
        """The items whose last attempt is ready or running."""

    @property
    def is_all_down(self) -> bool:
        """Whether many records have met an outage, and none has been handled since."""
        return self._outage.refused >= self._max_refused

    def follow(self, item: Item, outcome: Outcome) -> None:
        """Note how an attempt has ended, and plan the next."""
        if outcome is Outcome.HANDLED:
            self.note_success(item)
        elif outcome is Outcome.OUTAGE:
            self._outage.add(item)
        elif outcome is Outcome.VOID:
            self._loop.call_soon(self._make_ready, item)
        else:
            self._count_failure(item, outcome)

        if outcome not in (Outcome.OUTAGE, Outcome.VOID):
            self._outage.end(item)

        self._placed.discard(item)
        if self._due:
            self.fill_places()

    def note_success(self, item: Item) -> None:
        """All that `follow` does for an item that has never failed. This needs no event loop."""
        self._failing_share -= self._failing_share / RECENT_ATTEMPTS
        self._outage.note_success(item.attempt_at)

    def _count_failure(self, item: Item, outcome: Outcome) -> None:
        self._failing_share += (1 - self._failing_share) / RECENT_ATTEMPTS

        if outcome is Outcome.FAILED:
            policy = self._attempts.policy
            pause_s = policy.delay_s(item.failures, policy.count_attempts())
            item.retried_s += clocks.steady_s() - item.attempt_at + pause_s
            self._loop.call_later(pause_s, self._end_pause, item)
        elif item in self._placed:
            self._places -= 1
            self._loop.call_later(item.retried_s, self._return_place)

    def _end_pause(self, item: Item) -> None:
        if self._attempts.is_last_next(item):
            self._due[item] = None
            self.fill_places()
        else:
            self._make_ready(item)

    def _return_place(self) -> None:
        self._places += 1
        self.fill_places()

    def fill_places(self) -> None:
        """Let due last attempts begin. Call this after a pause or a move too, since those free their places."""
        if not self._due:
            return

        self._placed = {item for item in self._placed if not item.is_stale}
        free = self._places - sum(not item.position.holds for item in self._placed)
        is_rationed = self._failing_share > MOST

        chosen = []
        for item in self._due:
            if item.is_stale or not is_rationed:
                chosen.append(item)
            elif free <= 0:
                break
            elif not item.position.holds:
                free -= 1
                self._placed.add(item)
                chosen.append(item)

        for item in chosen:
            del self._due[item]
            self._make_ready(item)
