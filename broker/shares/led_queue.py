"""Runs a *queue*: one share group's view of one partition that this node leads.

`SharePartition` decides who gets which records. This module adds the I/O: it loads the state from the group's
coordinator, stores changes there, expires locks, and serves waiting fetches.
"""

import asyncio
import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from types import MappingProxyType
from typing import Protocol

from walrusmq.broker.groups.share.share_state import NO_OFFSET, ShareKey
from walrusmq.broker.groups.share_store import ShareStore
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.shares.dead_letters import MAX_DEAD_LETTERS_PER_WRITE, DeadLetters
from walrusmq.broker.shares.group_rules import GroupRules
from walrusmq.broker.shares.outcomes import Outcomes
from walrusmq.broker.shares.reading import Delivery, FetchLimits, Reader
from walrusmq.broker.shares.share_partition import Acknowledgement, Counts, SharePartition
from walrusmq.protocol.errors import (
    FencedLeaderEpoch,
    FencedStateEpoch,
    GroupIdNotFound,
    InvalidRecordState,
    KafkaError,
    NotLeaderOrFollower,
    RequestTimedOut,
)
from walrusmq.runtime.limits.log_budget import LogBudget
from walrusmq.runtime.timing.backoff import Backoff
from walrusmq.runtime.work.tasks import Tasks
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.sync.commit import Acknowledged, settles

logger = logging.getLogger("walrusmq.shares")

#: The pause after a failed write of the state, or of dead letters. It doubles up to `LONGEST_PAUSE_S`.
FIRST_PAUSE_S = 0.05
LONGEST_PAUSE_S = 2.0
#: A write waits this many iterations of the loop, so that requests which have already arrived share it.
GATHERING_ITERATIONS = 3
#: While writes fail, acknowledgements wait this long. Then members are told that the outcome is unknown.
STORE_WAIT_S = 10.0
#: The limits on the workers' errors that wait for their dead letters: their number, and the length of each.
MAX_KEPT_ERRORS = 2_000
MAX_ERROR_CHARACTERS = 1_000
NO_ERRORS: Mapping[int, str] = MappingProxyType({})
#: The errors which mean that the state was changed or deleted elsewhere, so that the copy in memory is outdated.
FENCED = (FencedLeaderEpoch, FencedStateEpoch, GroupIdNotFound)


class Waiter(Protocol):
    """A fetch that waits for records."""

    def acquire_from(self, queue: LedQueue) -> bool:
        """Try to acquire records. Returns True if it has stopped waiting."""


@dataclass(slots=True, frozen=True)
class QueueParts:
    """The components that all of a node's queues share."""

    node: NodeParts
    store: ShareStore
    rules: GroupRules
    reader: Reader
    dead_letters: DeadLetters
    counts: Counts
    outcomes: Outcomes
    tasks: Tasks
    lines: LogBudget
    on_closed: Callable[[LedQueue], None]


class LedQueue:
    """Delivers one partition's records to one group. It confirms an acknowledgement only once that is stored.

    At most one write of the state is in flight. Changes that happen meanwhile go into the next write.
    """

    def __init__(self, group_id: str, partition: Partition, parts: QueueParts) -> None:
        self.key = ShareKey(group_id, partition.topic_id, partition.index)
        self.partition = partition
        self.state: SharePartition | None = None
        """None until the state has been loaded and the coordinator has stored a start offset."""
        self.state_epoch = -1
        self.members: set[str] = set()
        """The members whose sessions use the queue."""
        self.waiters: dict[Waiter, None] = {}
        """The fetches that wait for records, in the order in which they are served."""
        self.is_due = False
        """Whether the waiters are about to be offered records."""
        self.error: KafkaError | None = None
        """Why the queue was closed. None while it is open."""
        self.settled = asyncio.Event()
        """Set once the queue is loaded or closed."""

        self._parts = parts
        self._monotonic = parts.node.awake.monotonic
        self._is_storing = False
        """True from a change until a write has stored it: while the write gathers, is in flight, or is retried."""
        self._in_write: list[Acknowledged] = []
        """The callbacks that wait for that write. Those of later changes are `_in_next_write`."""
        self._in_next_write: list[Acknowledged] = []
        self._failing_since_s: float | None = None
        self._expiry: asyncio.TimerHandle | None = None
        self._expiry_ms = 0
        self._is_writing_dead_letters = False
        self._errors: dict[int, str] = {}
        """The workers' errors for the dead letters that have yet to be written. They aren't stored."""

        parts.outcomes.opened(group_id, partition.topic, self._now_ms())
        partition.add_share_group()
        partition.watch(self._partition_changed)
        parts.tasks.run(self._load(partition.high_watermark), f"loading {self}")

    def __str__(self) -> str:
        return f"share group {self.key.group_id!r} on {self.partition}"

    def deliver(self, limits: FetchLimits) -> Delivery | None:
        """Acquire records, if there are any. Raises KafkaError."""
        state = self._serving()
        partition = self.partition
        if state is None or self._failing_since_s is not None:
            return None

        log_start = partition.log_start_offset
        if state.start_offset < log_start and (count := state.skip_deleted(log_start)):
            self._warn(f"skips {count} offsets before {log_start}: they were deleted before they were done")

        offset = state.next_offset
        delivery = None
        end = partition.last_stable_offset if state.rules.is_committed_only else partition.high_watermark
        if offset is not None and offset < end:
            now_ms = self._now_ms()
            delivery = self._parts.reader.deliver(partition, state, limits, now_ms)
            if delivery is not None:
                self._expire_at(now_ms + state.rules.lock_ms)
            elif state.next_offset != offset:  # the read found only offsets to skip, but records may follow
                self._wake()

        if state.has_changed:
            self._changed()
        return delivery

    def wait(self, waiter: Waiter) -> None:
        """Add a fetch behind the other waiting fetches. It must remove itself from `waiters`."""
        self.waiters[waiter] = None
        if len(self.waiters) == 1:  # records may have arrived since the fetch last checked
            self._wake()

    def acknowledge(
        self,
        member_id: str,
        acknowledgements: Sequence[Acknowledgement],
        done: Acknowledged,
        errors: Mapping[int, str] = NO_ERRORS,
    ) -> None:
        """Apply a member's acknowledgements, or raise a KafkaError. ``done`` is called once they are stored.

        ``errors`` says why records have failed, by offset.
        """
        state = self._serving()
        if state is None:
            raise InvalidRecordState("the member holds no records of this partition")
        now_ms = self._now_ms()
        state.acknowledge(member_id, acknowledgements, now_ms)
        for offset, error in errors.items():
            if len(self._errors) < MAX_KEPT_ERRORS and state.is_dead(offset):
                self._errors.setdefault(offset, error[:MAX_ERROR_CHARACTERS])

        self._expire_at(now_ms + state.rules.lock_ms)
        self._when_stored(done)
        self._changed()

    def join(self, member_id: str) -> None:
        """Register a member whose session begins to use the queue.

        This writes the state even if it is unchanged. If the group was reset or deleted, and this node wasn't told,
        that write fails, which closes the outdated queue.
        """
        self.members.add(member_id)
        if self.state is not None:
            self.state.has_changed = True
            self._changed()

    def leave(self, member_id: str) -> None:
        """Remove a member whose session no longer uses the queue, and release its records.

        If the node is stopping, the member isn't to blame, and the delivery doesn't count.
        """
        self.members.discard(member_id)
        lifecycle = self._parts.node.lifecycle
        if self.state is not None and self.error is None and not (lifecycle.is_shutting_down or lifecycle.is_killed):
            self.state.rules = self._parts.rules.of(self.key.group_id)
            self.state.release(member_id)
            self._changed()

    def expire_now(self, offset: int | None) -> int:
        """End one lock, or all. Returns the number of records."""
        if self.state is None:
            return 0
        self.state.rules = self._parts.rules.of(self.key.group_id)
        count = self.state.expire_now(offset)
        self._changed()
        return count

    def close(self, error: KafkaError) -> None:
        """Stop serving. Acknowledgements that were applied are still stored."""
        if self.error is not None:
            return
        self.error = error

        self._parts.outcomes.closed(self.key.group_id, self.partition.topic, self._now_ms())
        self.partition.remove_share_group()
        self.partition.unwatch(self._partition_changed)
        if not self.partition.share_groups:
            self._parts.reader.forget(self.partition)
        if self._expiry is not None:
            self._expiry.cancel()

        self._parts.on_closed(self)
        self.settled.set()
        self._wake()

    def _serving(self) -> SharePartition | None:
        """The state, if this node may use it now. Raises KafkaError."""
        if self.error is not None:
            raise type(self.error)(str(self.error))
        partition = self.partition
        if partition.may_have_moved or not partition.resources.lease.is_valid:
            raise NotLeaderOrFollower(f"another node may lead {partition} by now")
        if self.state is not None:
            self.state.rules = self._parts.rules.of(self.key.group_id)
        return self.state

    def _now_ms(self) -> int:
        return int(self._monotonic() * 1000)

    def _report(self, what: str, error: KafkaError) -> None:
        self._parts.counts.failures += 1
        self._warn(f"{what}: {error}")

    def _warn(self, text: str) -> None:
        more = self._parts.lines.admit(self._monotonic())
        if more is not None:
            logger.warning("%s %s%s", self, text, more)

    async def _load(self, latest: int) -> None:
        """Load the state, with retries. ``latest`` is where the log ended when the first fetch came."""
        backoff = Backoff(FIRST_PAUSE_S, LONGEST_PAUSE_S)
        while self.error is None:
            try:
                self.state = await self._claim(latest)
            except GroupIdNotFound as error:
                self.close(KafkaError(str(error)))  # not GROUP_ID_NOT_FOUND: in a fetch, Kafka's clients fail on that
            except FENCED as error:
                self.close(NotLeaderOrFollower(str(error)))
            except KafkaError as error:
                self._report("can't be loaded, retrying", error)
                if not self.members:
                    self.close(NotLeaderOrFollower(str(error)))
                    return
                await backoff.sleep()
            else:
                self.settled.set()
                self._partition_changed(self.partition)
                self._changed()
                return

    async def _claim(self, latest: int) -> SharePartition:
        parts = self._parts
        group_id = self.key.group_id
        stored = await parts.store.claim(self.key, self.partition.leader_epoch)
        self.state_epoch = stored.state_epoch
        start_offset = stored.start_offset
        if start_offset == NO_OFFSET:
            start_offset = await parts.rules.first_offset(group_id, self.partition, latest)
            outcome: asyncio.Future[KafkaError | None] = asyncio.get_running_loop().create_future()
            parts.store.write(self.key, self.state_epoch, start_offset, [], settles(outcome))
            if (error := await outcome) is not None:
                raise error
        return SharePartition(start_offset, stored.runs, parts.rules.of(group_id), parts.counts)

    def _partition_changed(self, partition: Partition) -> None:
        """Follow an append, a truncation or a loss of leadership. This runs on the append path, so it must be quick."""
        state = self.state
        if partition.is_gone:
            self.close(partition.gone_error())
        elif state is not None and state.end_offset > partition.log_end_offset:
            end_offset = partition.log_end_offset
            logger.warning(
                "%s was at offset %d, and goes back to the log's end, %d", self, state.end_offset, end_offset
            )
            state.cut_at(end_offset)
            self._changed()
        elif self.waiters:
            self._wake()

    def _wake(self) -> None:
        if not self.is_due:
            self.is_due = True
            self._parts.node.slicer.schedule(self._offer)

    def _offer(self) -> None:
        """Offer records to the oldest waiting fetch. If that fetch ends, schedule an offer to the next one."""
        self.is_due = False
        if self.waiters and next(iter(self.waiters)).acquire_from(self) and self.waiters:
            self._wake()

    def _expire_at(self, at_ms: int) -> None:
        if self._expiry is None or at_ms < self._expiry_ms:
            if self._expiry is not None:
                self._expiry.cancel()
            self._expiry_ms = at_ms
            self._expiry = asyncio.get_running_loop().call_later((at_ms - self._now_ms()) / 1000, self._expire)

    def _expire(self) -> None:
        assert self.state is not None
        self._expiry = None
        self.state.rules = self._parts.rules.of(self.key.group_id)
        self.state.expire(self._now_ms())
        if (at_ms := self.state.next_expiry_ms) is not None:
            self._expire_at(at_ms)
        self._changed()

    def _changed(self) -> None:
        """After each change, report, store, write dead letters, wake fetches, or close if nobody uses the queue."""
        state = self.state
        assert state is not None

        if state.accepted or state.failed:
            self._parts.outcomes.add(
                self.key.group_id, self.partition.topic, self._now_ms(), accepted=state.accepted, failed=state.failed
            )
            state.accepted = state.failed = 0

        if state.given_up:
            ranges = state.given_up
            state.given_up = []
            count = sum(last + 1 - first for first, last in ranges)
            topic = self._parts.dead_letters.topic_for(self.partition.topic, state.rules)
            self._warn(
                f"gives up {count} of the records at offsets {ranges[0][0]} to {ranges[-1][1]} after "
                f"{state.rules.delivery_limit} deliveries, and {f'moves them to {topic}' if topic else 'skips them'}"
            )

        if state.has_changed and not self._is_storing:
            self._is_storing = True
            self._write_in(GATHERING_ITERATIONS)
        if self.error is not None:
            return

        if state.has_dead and not self._is_writing_dead_letters:
            self._is_writing_dead_letters = True
            self._parts.tasks.run(self._write_dead_letters(state), f"writing the dead letters of {self}")
        if self.waiters and state.next_offset is not None:
            self._wake()

        if not self.members and not self._is_storing and not self._is_writing_dead_letters:
            self.close(NotLeaderOrFollower(f"{self} has no sessions"))

    def _when_stored(self, done: Acknowledged) -> None:
        """Call back once the current state is stored: after the next write, after the one in flight, or at once."""
        assert self.state is not None
        if self.state.has_changed:
            self._in_next_write.append(done)
        elif self._is_storing:
            self._in_write.append(done)
        else:
            done(None)

    def _write_in(self, iterations: int) -> None:
        if iterations:
            asyncio.get_running_loop().call_soon(self._write_in, iterations - 1)
        else:
            self._write()

    def _write(self) -> None:
        state = self.state
        assert state is not None
        state.has_changed = False
        self._in_write += self._in_next_write
        self._in_next_write = []
        self._parts.store.write(
            self.key, self.state_epoch, state.start_offset, state.list_runs_to_store(), self._written
        )

    def _written(self, error: KafkaError | None) -> None:
        if error is not None:
            self._write_failed(error)
            return
        waiting = self._in_write
        self._in_write = []
        self._is_storing = False
        self._failing_since_s = None
        for done in waiting:
            done(None)
        self._changed()

    def _write_failed(self, error: KafkaError) -> None:
        """Retry the write. Deliveries pause meanwhile, since no acknowledgement of them could be stored."""
        if isinstance(error, FENCED):
            self._give_up(NotLeaderOrFollower(f"the state of {self} was changed elsewhere: {error}"))
            return

        self._report("can't store its state, and delivers nothing until it can", error)
        unknown = RequestTimedOut(f"the acknowledgements may not be stored: {error}")

        now_s = self._monotonic()
        if self._failing_since_s is None:
            self._failing_since_s = now_s
        failing_s = now_s - self._failing_since_s
        is_late = failing_s >= STORE_WAIT_S

        if self._parts.node.lifecycle.is_shutting_down or (is_late and (self.error is not None or not self.members)):
            self._give_up(unknown)
            return
        if is_late:
            self._answer_all(unknown)
        self._parts.tasks.run(self._write_after(min(FIRST_PAUSE_S + failing_s, LONGEST_PAUSE_S)), f"storing {self}")

    async def _write_after(self, pause_s: float) -> None:
        try:
            await asyncio.sleep(pause_s)
        except asyncio.CancelledError:
            self._give_up(RequestTimedOut("the node is stopping: the acknowledgements may not be stored"))
            raise
        self._write()

    def _give_up(self, error: KafkaError) -> None:
        """Close without another write."""
        self.close(NotLeaderOrFollower(str(error)))
        self._answer_all(error)

    def _answer_all(self, error: KafkaError) -> None:
        waiting = self._in_write + self._in_next_write
        self._in_write = []
        self._in_next_write = []
        for done in waiting:
            done(error)

    async def _write_dead_letters(self, state: SharePartition) -> None:
        """Store that the records were given up, then write their dead letters, and only then mark them as done."""
        backoff = Backoff(FIRST_PAUSE_S, LONGEST_PAUSE_S)
        while state.has_dead and self.error is None:
            dead = state.dead(MAX_DEAD_LETTERS_PER_WRITE)
            stored: asyncio.Future[KafkaError | None] = asyncio.get_running_loop().create_future()
            self._when_stored(settles(stored))

            try:
                if (failure := await stored) is not None:
                    raise failure
                self._serving()
                offsets = await self._parts.dead_letters.write(
                    self.key.group_id, self.partition, dead, state.rules, self._errors
                )
            except KafkaError as error:
                if self.error is None:
                    self._report("can't write its dead letters, so their records stay in the queue", error)
                if not self.members:  # the next session reloads the queue, and retries
                    self.close(NotLeaderOrFollower(f"{self} has no sessions"))
                    return
                await backoff.sleep()
            else:
                backoff.reset()
                state.finish_dead_letters(offsets)
                self._errors = {offset: error for offset, error in self._errors.items() if state.is_dead(offset)}
                self._changed()

        self._is_writing_dead_letters = False
        self._changed()
