"""Tracks which of a partition's records a share group has finished, and which are locked. No I/O, and no clock.

Everything below the start offset is done, and nothing from the end offset on was ever delivered. The offsets between
them are covered by *runs*: ranges of offsets in the same state. The *window* limits how many of them may be unfinished.

A record that is rejected, or comes back after ``delivery_limit`` deliveries (`SharePartition._give_back`), is given up.
If it gets a dead letter, it stays in the window until ``dead_letters.py`` has written that.
"""

from bisect import bisect_right
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from enum import IntEnum
from itertools import groupby
from operator import attrgetter
from typing import NamedTuple

from walrusmq.protocol.errors import InvalidRecordState, InvalidRequest
from walrusmq.protocol.messages.share_fetch import AcknowledgementBatch

MAX_WINDOW = 10_000
"""The largest window that the settings allow."""
MAX_BATCH_REACH = 4000
"""The limit on unfinished records when a batch is acquired whole although it extends past the window.

More would hold up the event loop: each separately acknowledged record costs four microseconds.
"""
MAX_PASSED_RECORDS = 200
"""A response is one contiguous piece of the log. It ends before a stretch of more unavailable records than this."""


class State(IntEnum):
    """A record's state, with Kafka's numbers. EXHAUSTED and REJECTED await a dead letter, and are both stored as 3."""

    AVAILABLE = 0
    ACQUIRED = 1
    DONE = 2
    EXHAUSTED = 3
    REJECTED = -3


class Verdict(IntEnum):
    """How a member acknowledges a record: Kafka's acknowledge types."""

    GAP = 0
    ACCEPT = 1
    RELEASE = 2
    REJECT = 3
    RENEW = 4
    PUT_BACK = 5
    """A WalrusMQ extension: a release that doesn't count towards the delivery limit."""


AVAILABLE = State.AVAILABLE
ACQUIRED = State.ACQUIRED
DONE = State.DONE
EXHAUSTED = State.EXHAUSTED
REJECTED = State.REJECTED
GAP = Verdict.GAP
ACCEPT = Verdict.ACCEPT
RELEASE = Verdict.RELEASE
REJECT = Verdict.REJECT
RENEW = Verdict.RENEW
PUT_BACK = Verdict.PUT_BACK
_VERDICTS = {int(verdict): verdict for verdict in Verdict if verdict is not PUT_BACK}
_first_of = attrgetter("first")

type StoredRun = tuple[int, int, int, int]
"""First offset, last offset, state and delivery count. Offsets without a run were never delivered."""
type Acknowledgement = tuple[int, int, Verdict]
"""First offset, end offset and verdict."""


class Rules(NamedTuple):
    """The delivery rules from a group's configs."""

    lock_ms: int
    delivery_limit: int
    window: int
    may_renew: bool = True
    is_committed_only: bool = False
    dead_letter_topic: str = ""
    copies_dead_records: bool = False
    has_default_topic: bool = False
    """Whether the group names no dead-letter topic, so that its dead letters go to one of the node's choice."""


@dataclass(slots=True)
class Counts:
    """Counts of deliveries and their outcomes in a node's queues, for its metrics."""

    delivered: int = 0
    verdicts: Counter[Verdict] = field(default_factory=Counter)
    expired: int = 0
    exhausted: int = 0
    deleted: int = 0
    dead_letters: int = 0
    failures: int = 0
    """Failed attempts to load a state, to store it, or to write dead letters."""


@dataclass(slots=True)
class OffsetRun:
    """Consecutive offsets in the same state, from ``first`` up to but excluding ``end``."""

    first: int
    end: int
    state: State
    deliveries: int = 0
    holder: str = ""
    expires_ms: int = 0


def acknowledgements_of(batches: Iterable[AcknowledgementBatch], *, has_renewals: bool) -> list[Acknowledgement]:
    """Check a request's ranges, and split them by verdict. Raises InvalidRequest."""
    found: list[Acknowledgement] = []
    end = 0
    for batch in batches:
        first = batch.first_offset
        kinds = batch.acknowledge_types
        if not end <= first <= batch.last_offset:
            raise InvalidRequest("the acknowledged ranges must ascend, and must not overlap")
        end = batch.last_offset + 1
        if len(kinds) not in (1, end - first):
            raise InvalidRequest("a range needs one acknowledge type, or one for each offset")

        for kind, same in groupby(kinds):
            verdict = _VERDICTS.get(kind)
            if verdict is None:
                raise InvalidRequest(f"there is no acknowledge type {kind}")
            if verdict is RENEW and not has_renewals:
                raise InvalidRequest("a request that renews locks must say so")

            size = end - first if len(kinds) == 1 else len(list(same))
            found.append((first, first + size, PUT_BACK if verdict is RELEASE and batch.is_put_back else verdict))
            first += size
            if len(found) > MAX_WINDOW:
                raise InvalidRequest(f"a partition has at most {MAX_WINDOW} records in flight")
    return found


class SharePartition:
    """One group's state of one partition. Changes apply at once; `list_runs_to_store` returns the part to persist."""

    __slots__ = (
        "_counts",
        "_done_count",
        "_first_available",
        "_runs",
        "accepted",
        "end_offset",
        "failed",
        "given_up",
        "has_changed",
        "has_dead",
        "rules",
        "start_offset",
    )

    def __init__(self, start_offset: int, stored: Iterable[StoredRun], rules: Rules, counts: Counts) -> None:
        self.rules = rules
        self.start_offset = self.end_offset = start_offset
        self.has_changed = False
        """Whether there is something new to store. The caller clears it."""
        self.has_dead = False
        """Whether any records still have to be written to the dead-letter topic."""
        self.given_up: list[tuple[int, int]] = []
        """The (first, last) ranges that have reached the delivery limit. The caller logs and clears them."""
        self.accepted = 0
        self.failed = 0
        """How many deliveries have ended well, and in a release, a rejection or giving up. The caller clears both."""

        self._counts = counts
        self._done_count = 0
        """How many offsets of the runs are done."""
        self._runs: list[OffsetRun] = []
        self._first_available: int | None = None

        for first, last, number, deliveries in stored:
            self._extend(first, AVAILABLE)
            if number == EXHAUSTED:
                self._extend(last + 1, EXHAUSTED if deliveries >= rules.delivery_limit else REJECTED, deliveries)
            elif number == AVAILABLE:
                self._extend(last + 1, AVAILABLE, deliveries)
            else:
                self._extend(last + 1, DONE)
        self._merge_runs()

    def list_runs_to_store(self) -> list[StoredRun]:
        """The runs to store with the start offset.

        Locks aren't stored, so a locked record is stored as available, and its current delivery isn't counted.
        """
        stored: list[StoredRun] = []
        for run in self._runs:
            state, deliveries = (0, run.deliveries - 1) if run.state is ACQUIRED else (abs(run.state), run.deliveries)
            if state or deliveries:
                stored.append((run.first, run.end - 1, state, deliveries))
        return stored

    @property
    def window_end(self) -> int:
        """The end of the window. A batch that begins here or later must wait until earlier records are done.

        The window counts only unfinished records, so that a slow one doesn't hold up those behind it.
        """
        return self.start_offset + self._done_count + self.rules.window

    @property
    def next_offset(self) -> int | None:
        """The first offset that may be acquired, if the log has it. None while the window is full."""
        if self._first_available is not None:
            return self._first_available
        return self.end_offset if self.end_offset < self.window_end else None

    def reach(self, max_records: int) -> int:
        """How far the log must be read from `next_offset`, to acquire this many records."""
        reach = self._first_available
        if reach is not None:
            for run in self._runs[self._index_of(reach) :]:
                if run.state is not AVAILABLE:
                    continue
                if run.first - reach > MAX_PASSED_RECORDS:
                    return reach
                reach = min(run.end, run.first + max_records)
                max_records -= reach - run.first
                if not max_records:
                    return reach
            if self.end_offset - reach > MAX_PASSED_RECORDS or self.end_offset >= self.window_end:
                return reach
        return min(self.end_offset + max_records, self.window_end)

    def acquire(self, holder: str, end: int, max_records: int | None, now_ms: int) -> list[tuple[int, int, int]]:
        """Lock the available records below ``end``. Returns first offset, last offset and delivery count of each range.

        Without ``max_records``, ``end`` is where a batch ends, and may lie beyond the window.
        """
        if self.end_offset < self.window_end:
            reach = 0 if max_records is not None else self.start_offset + self._done_count + MAX_BATCH_REACH
            self._extend(min(end, max(reach, self.window_end)), AVAILABLE)

        left = MAX_WINDOW if max_records is None else max_records
        acquired: list[tuple[int, int, int]] = []
        for run in self._runs[:]:
            if run.first >= end or left <= 0:
                break
            if run.state is not AVAILABLE:
                continue

            size = min(run.end, end) - run.first
            if (limit := self._redelivery_limit(run.deliveries, size)) is not None:
                if acquired:
                    break
                left = min(left, limit)
            size = min(size, left)

            self._split(run.first + size)
            run.state = ACQUIRED
            run.holder = holder
            run.expires_ms = now_ms + self.rules.lock_ms
            run.deliveries += 1
            acquired.append((run.first, run.end - 1, run.deliveries))
            self._counts.delivered += size
            left -= size

        self._merge_runs()
        return acquired

    def _redelivery_limit(self, deliveries: int, size: int) -> int | None:
        """How many records with this delivery count one fetch may get. None below about half of the delivery limit.

        As in Kafka, a record's last attempt is delivered alone. So a record that crashes its worker doesn't use up the
        deliveries of its neighbours.
        """
        limit = self.rules.delivery_limit
        halvings = deliveries + 1 - max(2, (limit + 1) // 2)
        if halvings <= 0:
            return None
        return 1 if deliveries + 1 >= limit else max(1, size >> halvings)

    def skip(self, ranges: Iterable[tuple[int, int]]) -> None:
        """Finish the available offsets in these ascending ranges (first, end): the log has no records for them."""
        for first, end in ranges:
            if end > self.end_offset:
                self._extend(first, AVAILABLE)
                self._extend(end, DONE)
                self.has_changed = True
            for run in self._between(first, end):
                if run.state is AVAILABLE:
                    run.state = DONE
                    run.deliveries = 0
                    self.has_changed = True
        self._merge_runs()

    def skip_deleted(self, log_start_offset: int) -> int:
        """Finish the available offsets that the log has deleted. Returns how many there were."""
        done_before = self.start_offset + self._done_count
        self.skip([(self.start_offset, log_start_offset)])
        count = self.start_offset + self._done_count - done_before
        self._counts.deleted += count
        return count

    def cut_at(self, log_end_offset: int) -> None:
        """Forget the offsets beyond the end of a truncated log, since new records will reuse them."""
        if log_end_offset < self.end_offset:
            del self._runs[self._split(log_end_offset) :]
            self.start_offset = min(self.start_offset, log_end_offset)
            self.end_offset = log_end_offset
            self.has_changed = True
            self._merge_runs()

    def acknowledge(self, holder: str, acknowledgements: Sequence[Acknowledgement], now_ms: int) -> None:
        """Apply all acknowledgements or none. Offsets below the start offset are ignored.

        Raises InvalidRequest or InvalidRecordState.
        """
        for first, end, verdict in acknowledgements:
            if verdict is RENEW and not self.rules.may_renew:
                raise InvalidRecordState("share.renew.acknowledge.enable is false for this group")
            if end > self.end_offset:
                raise InvalidRequest(f"offset {end - 1} wasn't fetched")
            if end > self.start_offset:
                for run in self._runs[self._index_of(first) : self._index_of(end - 1) + 1]:
                    if run.holder != holder:
                        raise InvalidRecordState(f"the member doesn't hold offset {max(first, run.first)}")

        for first, end, verdict in acknowledgements:
            for run in self._between(first, end):
                self._counts.verdicts[RELEASE if verdict is PUT_BACK else verdict] += run.end - run.first
                if verdict is ACCEPT:
                    self.accepted += run.end - run.first
                elif verdict is RELEASE or verdict is REJECT:
                    self.failed += run.end - run.first

                if verdict is RENEW:
                    run.expires_ms = now_ms + self.rules.lock_ms
                elif verdict is PUT_BACK:
                    run.deliveries = min(run.deliveries, self.rules.delivery_limit) - 1
                    self._give_back(run)
                elif verdict is RELEASE:
                    self._give_back(run)
                else:
                    self._finish(run, REJECTED if verdict is REJECT else DONE)
        self._merge_runs()

    def release(self, holder: str) -> None:
        """Release all records that a member holds."""
        self._give_back_each(lambda run: run.holder == holder)

    def expire(self, now_ms: int) -> None:
        """Give back the records whose locks have run out."""
        self._counts.expired += self._give_back_each(lambda run: run.expires_ms <= now_ms)

    def expire_now(self, offset: int | None = None) -> int:
        """End the lock of one record, or of all. Returns how many there were."""
        if offset is not None:
            self._between(offset, offset + 1)
        count = self._give_back_each(lambda run: offset is None or run.first == offset)
        self._counts.expired += count
        return count

    def dead(self, max_records: int) -> list[tuple[int, int, State]]:
        """Offset, delivery count and state of the first records that wait for their dead letters."""
        found: list[tuple[int, int, State]] = []
        for run in self._runs:
            if run.state in (EXHAUSTED, REJECTED):
                offsets = range(run.first, run.end)[: max_records - len(found)]
                found += [(offset, run.deliveries, run.state) for offset in offsets]
        return found

    def is_dead(self, offset: int) -> bool:
        """Whether a record waits for its dead letter."""
        is_known = self.start_offset <= offset < self.end_offset
        return is_known and self._runs[self._index_of(offset)].state in (EXHAUSTED, REJECTED)

    def finish_dead_letters(self, offsets: Iterable[int]) -> None:
        """Mark these records as done, now that their dead letters are written."""
        for offset in offsets:
            for run in self._between(offset, offset + 1):
                if run.state in (EXHAUSTED, REJECTED):
                    self._finish(run, DONE)
        self._merge_runs()

    @property
    def next_expiry_ms(self) -> int | None:
        """When the first lock runs out."""
        return min((run.expires_ms for run in self._runs if run.state is ACQUIRED), default=None)

    @property
    def in_flight(self) -> int:
        """How many records members hold."""
        return sum(run.end - run.first for run in self._runs if run.state is ACQUIRED)

    def holds_any(self, holder: str) -> bool:
        """Whether a member holds records."""
        return any(run.holder == holder for run in self._runs)

    def backlog(self, log_start_offset: int, log_end_offset: int) -> int:
        """How many offsets of the log aren't done."""
        start = max(self.start_offset, log_start_offset)
        done = sum(max(0, run.end - max(run.first, start)) for run in self._runs if run.state is DONE)
        return max(0, log_end_offset - start - done)

    def runs(self) -> list[OffsetRun]:
        """Copies of the runs."""
        return [replace(run) for run in self._runs]

    def _give_back_each(self, is_meant: Callable[[OffsetRun], bool]) -> int:
        runs = [run for run in self._runs if run.state is ACQUIRED and is_meant(run)]
        count = sum(run.end - run.first for run in runs)
        for run in runs:
            if run.deliveries >= self.rules.delivery_limit:
                self.failed += run.end - run.first
            self._give_back(run)
        self._merge_runs()
        return count

    def _give_back(self, run: OffsetRun) -> None:
        if run.deliveries >= self.rules.delivery_limit:
            self._counts.exhausted += run.end - run.first
            self.given_up.append((run.first, run.end - 1))
            self._finish(run, EXHAUSTED)
        else:
            run.state = AVAILABLE
            run.holder = ""
            run.expires_ms = 0
            self.has_changed = True

    def _finish(self, run: OffsetRun, state: State) -> None:
        is_kept = self.rules.dead_letter_topic or self.rules.has_default_topic
        if state is DONE or not is_kept:
            state = DONE
            run.deliveries = 0
        run.state = state
        run.holder = ""
        run.expires_ms = 0
        self.has_changed = True

    def _extend(self, end: int, state: State, deliveries: int = 0) -> None:
        if end > self.end_offset:
            self._runs.append(OffsetRun(self.end_offset, end, state, deliveries))
            self.end_offset = end

    def _index_of(self, offset: int) -> int:
        return max(bisect_right(self._runs, offset, key=_first_of) - 1, 0)

    def _between(self, first: int, end: int) -> list[OffsetRun]:
        """Split the runs at ``first`` and ``end``, and return the runs in between."""
        start = self._split(first)
        return self._runs[start : self._split(end)]

    def _split(self, offset: int) -> int:
        """Let a run begin at this offset, and return its index."""
        if offset <= self.start_offset:
            return 0
        if offset >= self.end_offset:
            return len(self._runs)
        index = self._index_of(offset)
        run = self._runs[index]
        if run.first == offset:
            return index
        self._runs.insert(index + 1, OffsetRun(offset, run.end, run.state, run.deliveries, run.holder, run.expires_ms))
        run.end = offset
        return index + 1

    def _merge_runs(self) -> None:
        """Merge equal neighbouring runs. Drop finished runs from the start, and undelivered offsets from the end."""
        runs: list[OffsetRun] = []
        last = None
        for run in self._runs:
            if last is None and run.state is DONE:
                self.start_offset = run.end
            elif (
                last is not None
                and last.state is run.state
                and (last.deliveries, last.holder, last.expires_ms) == (run.deliveries, run.holder, run.expires_ms)
            ):
                last.end = run.end
            else:
                runs.append(run)
                last = run

        if last is not None and last.state is AVAILABLE and not last.deliveries:
            self.end_offset = runs.pop().first

        self._runs = runs
        self._first_available = None
        self.has_dead = False
        self._done_count = 0
        for run in reversed(runs):
            if run.state is AVAILABLE:
                self._first_available = run.first
            elif run.state is DONE:
                self._done_count += run.end - run.first
            elif run.state is EXHAUSTED or run.state is REJECTED:
                self.has_dead = True
