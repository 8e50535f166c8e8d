"""Applies committed entries, in their order, and takes and restores snapshots: one thing at a time, in short passes.

A large snapshot or a long command delays later entries, but doesn't block the event loop.
"""

import logging
from collections import deque
from collections.abc import Callable, Generator, Iterable
from functools import partial
from typing import Any

from walrusmq.consensus.entry import KIND_COMMAND, Entry
from walrusmq.consensus.raft.types import Snapshot
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.timing.time_slicer import TimeSlicer

logger = logging.getLogger("walrusmq.metadata")

type Apply = Callable[[int, int, bytes], Any]
type Decided = Callable[[int, int, Any, KafkaError | None], None]
"""Gets an entry's index and term, and the result of applying it. For a refused entry, it gets the error instead."""


class StateMachine:
    """Calls ``apply``, ``take_snapshot`` and ``restore`` for `MetadataLog`, which describes them.

    Each call returns either its result, or a generator that works in short steps and then returns the result.
    """

    def __init__(
        self,
        apply: Apply,
        take_snapshot: Callable[[], Any],
        restore: Callable[[bytes], Any],
        decided: Decided,
        slicer: TimeSlicer,
    ) -> None:
        self.applied_index = 0
        """The last entry that was applied."""
        self._apply = apply
        self._take_snapshot = take_snapshot
        self._restore = restore
        self._decided = decided
        self._slicer = slicer
        self._to_apply: deque[Entry] = deque()  # only entries that the log already holds in memory
        self._steps: Generator[None, None, Any] | None = None
        self._done: Callable[[Any, KafkaError | None], None]

    @property
    def has_work(self) -> bool:
        """Whether `work` has something to do."""
        return self._steps is not None or bool(self._to_apply)

    @property
    def is_busy(self) -> bool:
        """Whether a generator is partway through its steps."""
        return self._steps is not None

    def add(self, entries: Iterable[Entry]) -> None:
        """Queue committed entries for `work` to apply."""
        self._to_apply.extend(entries)

    def work(self) -> None:
        """Work until it is time to yield. Propagates all errors except KafkaErrors."""
        until_s = self._slicer.deadline()
        while self.has_work:
            if self._steps is None:
                self._begin(self._to_apply.popleft())
            else:
                self._resume(self._steps, until_s)
            if self._slicer.clock() >= until_s:
                return

    def take_snapshot(self, done: Callable[[Any], None]) -> None:
        """Call ``done`` with a snapshot after `applied_index`. Nothing else may be in progress."""
        assert self._steps is None, "no other work may be in progress"
        self._run(self._take_snapshot(), lambda data, _: done(data))

    def restore(self, snapshot: Snapshot) -> None:
        """Restore a snapshot. Work in progress is dropped, because the snapshot includes its outcome."""
        self._steps = None
        self._run(self._restore(snapshot.data), partial(self._restored, snapshot.last_index))

    def _begin(self, entry: Entry) -> None:
        done = partial(self._applied, entry)
        if entry.kind != KIND_COMMAND:
            done(None, None)
            return
        try:
            outcome = self._apply(entry.index, entry.term, entry.payload)
        except KafkaError as error:
            done(None, error)
        else:
            self._run(outcome, done)

    def _run(self, outcome: Any, done: Callable[[Any, KafkaError | None], None]) -> None:
        if isinstance(outcome, Generator):
            self._steps = outcome
            self._done = done
        else:
            done(outcome, None)

    def _resume(self, steps: Generator[None, None, Any], until_s: float) -> None:
        result = None
        refusal = None
        try:
            next(steps)
            while self._slicer.clock() < until_s:
                next(steps)
            return
        except StopIteration as end:
            result = end.value
        except KafkaError as error:
            refusal = error

        self._steps = None
        self._done(result, refusal)

    def _applied(self, entry: Entry, result: Any, refusal: KafkaError | None) -> None:
        if refusal is not None:
            logger.debug("entry %d was refused: %s", entry.index, refusal)
        self.applied_index = entry.index
        self._decided(entry.index, entry.term, result, refusal)

    def _restored(self, last_index: int, _: Any, refusal: KafkaError | None) -> None:
        if refusal is not None:
            raise refusal
        self.applied_index = last_index
        while self._to_apply and self._to_apply[0].index <= last_index:
            self._to_apply.popleft()
