"""Runs a coordinator's shards: loads and unloads them as leadership moves, and does their I/O.

A *shard* is the in-memory state of one partition of the coordinator's topic. It asks for writes, replies and alarms by
queueing *effects* (``effects.py``). A *key* is a group id, a transactional id or the like, and belongs to one shard.
"""

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Callable, Iterable
from functools import partial
from typing import Any, Protocol

from walrusmq.broker.coordination.effects import NO_PRODUCER_ID, Alarm, Effect, Pause, Reply, Send, Shard, Work, Write
from walrusmq.broker.coordination.records import UnknownRecord
from walrusmq.broker.coordination.snapshots import Snapshots
from walrusmq.broker.coordination.state_log import StateLog, UnknownOutcome
from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.commands import (
    CreateTopic,
    DeleteTopic,
    EndSession,
    RegisterNode,
    RolloverSegment,
)
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.partitions.move_waits import wait_while
from walrusmq.protocol.errors import CoordinatorLoadInProgress, CoordinatorNotAvailable, KafkaError, NotCoordinator
from walrusmq.protocol.records.batch import NO_TIMESTAMP, Record
from walrusmq.protocol.records.markers import Marker
from walrusmq.runtime.timing.backoff import Backoff
from walrusmq.runtime.timing.clocks import AHEAD_MS
from walrusmq.runtime.timing.waits import Alarms, Deadlines, Deferred
from walrusmq.runtime.work.tasks import Tasks
from walrusmq.segments.segment import OpenSegment

#: The delay before retrying a partition that couldn't be read.
LOAD_AGAIN_S = 0.2
#: The delay doubles up to this limit.
LONGEST_LOAD_PAUSE_S = 5.0
#: How long a request waits for its shard to load. librdkafka retries a commit only twice, then fails the caller.
LOAD_WAIT_S = 1.0


class PendingMarkers(Protocol):
    """A transaction marker that is being sent to its partitions."""

    def cancel(self) -> None: ...


type SendMarker = Callable[[Marker, Iterable[tuple[str, int]], Callable[[], None]], PendingMarkers]


class _Ownership[S: Shard]:
    """One period in which this node coordinates a partition, from the start of the load until the shard is dropped."""

    __slots__ = ("is_acting", "is_over", "is_writing_snapshot", "sendings", "shard", "snapshots", "waiting")

    def __init__(self, snapshots: Snapshots) -> None:
        self.snapshots = snapshots
        self.is_writing_snapshot = False
        self.shard: S | None = None
        """None while the shard is loading."""
        self.waiting: dict[Deferred, Any] = {}
        """The unanswered requests, each with its answer in case the shard is dropped."""
        self.sendings: dict[int, PendingMarkers] = {}
        self.is_acting = False
        self.is_over = False


class Shards[S: Shard]:
    """Has a loaded shard for each partition of one topic that this node leads.

    A shard always matches its log: if a write's outcome is unknown, the shard is dropped and loaded again. After each
    call to a shard, pass it to `run_effects`.
    """

    def __init__(
        self,
        log: StateLog,
        new_shard: Callable[[int], S],
        parts: NodeParts,
        deadlines: Deadlines,
        on_loaded: Callable[[S], None] = lambda _: None,
        send_marker: SendMarker | None = None,
    ) -> None:
        """``new_shard`` makes an empty shard for a partition's index."""
        self.log = log
        self._new_shard = new_shard
        self._image = parts.image
        self._clock = parts.clock
        self._awake = parts.awake
        self._slicer = parts.slicer
        self._settings = parts.settings
        self._disk = parts.disk
        self._deadlines = deadlines
        self._on_loaded = on_loaded
        self._send_marker = send_marker

        self._tasks = Tasks(log.logger)
        self._alarms = Alarms(self.now_ms, self._ring, parts.slicer)
        self._paused_before_s: dict[str, float] = {}
        """For each key with an alarm: how long this process had paused in all when the alarm was set."""

        self._topic_id = b""
        self._segments: dict[int, OpenSegment] = {}
        """The open segment of each partition that this node coordinates."""
        self._ownerships: dict[int, _Ownership[S]] = {}
        self._one_loaded = asyncio.Event()

        self._ahead_ms = self._clock.now_ms() - int(self._clock.monotonic() * 1000)
        self._logged_jump_ms = 0
        self._is_stopped = False

    def start(self) -> None:
        """Start loading in the background. The owner must pass each applied command to `follow` from now on."""
        topic = self.log.topic
        self._topic_id = b"" if topic is None else topic.id
        self._segments = self.log.led_segments
        for index in self._segments:
            if self.log.is_empty(index):
                ownership = self._ownerships[index] = _Ownership(Snapshots(self.log, index, self._slicer))
                ownership.shard = self._new_shard(index)
            else:
                self._begin(index)

    async def stop(self) -> None:
        """Answer all waiting requests, and stop."""
        self._is_stopped = True
        self._alarms.stop()
        for ownership in list(self._ownerships.values()):
            self._end(ownership)
        await self._tasks.end()

    def now_ms(self) -> int:
        """The shards' clock. It starts at the wall clock time, and is monotonic from then on."""
        return int(self._clock.monotonic() * 1000) + self._ahead_ms

    def clock_jump_ms(self) -> int:
        """How far the wall clock has jumped away from the shards' clock, or 0 if the two are close."""
        jump_ms = self._clock.now_ms() - self.now_ms()
        return jump_ms if abs(jump_ms) > AHEAD_MS else 0

    def log_clock_jump(self) -> None:
        """Warn if the wall clock has jumped. Each jump is logged once."""
        jump_ms = self.clock_jump_ms()
        if not jump_ms:
            self._logged_jump_ms = 0
        elif abs(jump_ms - self._logged_jump_ms) > AHEAD_MS:
            self._logged_jump_ms = jump_ms
            self.log.logger.warning(
                "the clock has jumped by %+d s, but the coordinator of %s keeps the time that it started with, so what "
                "it stores may expire early or late. Correct the clock, or restart this node if the clock is right now",
                round(jump_ms / 1000),
                self.log.name,
            )

    def time_ms(self, monotonic_s: float) -> float:
        """Convert a time of the monotonic clock to the shards' clock."""
        return monotonic_s * 1000 + self._ahead_ms

    @property
    def is_loading(self) -> bool:
        """Whether any shard is still loading."""
        return any(ownership.shard is None for ownership in self._ownerships.values())

    @property
    def is_busy(self) -> bool:
        """Whether a shard is loading, waits for a write, or has markers under way."""
        is_sending = any(ownership.sendings for ownership in self._ownerships.values())
        return self.is_loading or self.log.is_writing or is_sending

    @property
    def sendings(self) -> set[PendingMarkers]:
        """The markers that are under way."""
        return {sending for ownership in self._ownerships.values() for sending in ownership.sendings.values()}

    @property
    def loaded(self) -> list[S]:
        """The shards that aren't loading."""
        return [ownership.shard for ownership in self._ownerships.values() if ownership.shard is not None]

    def is_current(self, shard: S) -> bool:
        """Whether a shard is still in use."""
        return self._ownership_of(shard) is not None

    def is_up_to_date(self, shard: S) -> bool:
        """Whether a shard is in use, and no other node can have taken it over."""
        return self.is_current(shard) and not self.log.may_be_outdated(shard.index)

    def of(self, key: str) -> S:
        """The shard that stores a key. Raises CoordinatorLoadInProgress, NotCoordinator."""
        return self.at(self.log.index_of(key))

    def at(self, index: int) -> S:
        """A partition's shard. Raises as `of` does."""
        self.log.check_led(index)
        ownership = self._ownerships.get(index)
        if ownership is None or ownership.is_over:
            raise NotCoordinator(f"this node doesn't coordinate {self.log.name}/{index}")
        if ownership.shard is None:
            raise CoordinatorLoadInProgress(f"{self.log.name}/{index} is still loading")
        return ownership.shard

    def find(self, key: str) -> S | None:
        """Return a key's shard if it is loaded. Unlike `of`, this doesn't check that the node is still the leader."""
        ownership = self._ownerships.get(self.log.index_of(key))
        return None if ownership is None else ownership.shard

    def is_loading_key(self, key: str) -> bool:
        """Whether the shard that stores a key is loading."""
        return self.is_loading_at(self.log.index_of(key))

    def is_loading_at(self, index: int) -> bool:
        """Whether a partition's shard is loading."""
        ownership = self._ownerships.get(index)
        return ownership is not None and ownership.shard is None

    def is_unsettled(self, index: int) -> bool:
        """Whether a partition's shard is loading, or may be about to arrive or to leave."""
        return self.is_loading_at(index) or self.log.is_changing_leader(index)

    async def wait_until_settled(self, indexes: Iterable[int]) -> None:
        """Wait briefly for those of these shards that are unsettled."""
        until_s = asyncio.get_running_loop().time() + LOAD_WAIT_S
        for index in indexes:
            await wait_while(partial(self.is_unsettled, index), until_s)

    async def wait_for_load(self, key: str) -> None:
        """Wait briefly if a key's shard is still loading, as it is right after it has moved here."""
        if not self.is_loading_key(key):
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(LOAD_WAIT_S):
                while self.is_loading_key(key):
                    await self._one_loaded.wait()

    def waiting(self, shard: S, answer_if_dropped: Any) -> Deferred:
        """Create the Deferred for a shard's reply. It gets ``answer_if_dropped`` if the shard is dropped first."""
        deferred = Deferred()
        ownership = self._ownership_of(shard)
        if ownership is None:
            deferred.resolve(answer_if_dropped)
        else:
            ownership.waiting[deferred] = answer_if_dropped
        return deferred

    def run_effects(self, shard: S) -> None:
        """Carry out a shard's queued effects, including any that are queued meanwhile."""
        ownership = self._ownership_of(shard)
        if ownership is None or ownership.is_acting:
            return
        ownership.is_acting = True
        try:
            while shard.effects and not ownership.is_over:
                self._carry_out(shard.effects.popleft(), shard, ownership)
        finally:
            ownership.is_acting = False

    def follow(self, change: MetadataChange) -> None:
        """Load or drop shards as needed after a change of the cluster's metadata."""
        command = change.command
        if isinstance(command, CreateTopic):
            if command.name == self.log.name:
                self.start()
        elif isinstance(command, RegisterNode | EndSession) or (
            isinstance(command, RolloverSegment | DeleteTopic) and command.topic_id == self._topic_id
        ):
            self._follow_leadership(_keeps_writes)
        elif change.affects_everything:  # the topic may have been created or deleted
            # Reload after any change of segment: the old segment may have been sealed with unacknowledged writes.
            self._follow_leadership(lambda old, new: (old.id, old.leader_epoch) == (new.id, new.leader_epoch))

    def _ownership_of(self, shard: S) -> _Ownership[S] | None:
        ownership = self._ownerships.get(shard.index)
        return ownership if ownership is not None and ownership.shard is shard and not ownership.is_over else None

    def _carry_out(self, effect: Effect, shard: S, ownership: _Ownership[S]) -> None:
        match effect:
            case Write():
                self._write(effect, shard, ownership)

            case Reply():
                to = effect.to
                assert isinstance(to, Deferred), "a shard replies to what `waiting` returned"
                if to in ownership.waiting:
                    answer_if_dropped = ownership.waiting.pop(to)
                    to.resolve(answer_if_dropped if self.log.may_be_deposed(shard.index) else effect.response)

            case Alarm(key, None):
                self._alarms.forget(key)
                self._paused_before_s.pop(key, None)
            case Alarm(key, int(at_ms)):
                self._alarms.arm(key, at_ms)
                if key not in self._paused_before_s:
                    self._paused_before_s[key] = self._awake.paused_s()

            case Send():
                self._send(effect, shard, ownership)
            case Work():
                self._slicer.work_off(partial(self._step, effect, shard))

    def _write(self, write: Write, shard: S, ownership: _Ownership[S]) -> None:
        token = object()
        bucket = -1
        is_settled = False

        def settled(outcome: int | KafkaError) -> None:
            nonlocal is_settled
            is_settled = True
            self._deadlines.remove(token, bucket)
            if not self.is_current(shard):
                return

            if isinstance(outcome, UnknownOutcome):
                self.log.logger.info(
                    "loading %s/%d again after a failed write: %s", self.log.name, shard.index, outcome
                )
                self._drop(shard.index)
                self._begin(shard.index)
            else:
                write.written(outcome, self.now_ms())
                self.run_effects(shard)
                if not isinstance(outcome, KafkaError):
                    self._snapshot_if_due(ownership)

        def timed_out() -> None:
            if write.timed_out is not None and self.is_current(shard):
                error = CoordinatorNotAvailable("the disk is too slow: the write may still succeed")
                write.timed_out(error, self.now_ms())
                self.run_effects(shard)

        self.log.append(shard.index, write, settled)
        if not is_settled:
            timeout_s = self._disk.scaled_timeout_s(self._settings.offsets_commit_timeout_ms / 1000)
            bucket = self._deadlines.add(token, self._clock.monotonic() + timeout_s, timed_out)

    def _send(self, send: Send, shard: S, ownership: _Ownership[S]) -> None:
        assert self._send_marker is not None, "only the shards of transactions send markers"
        is_sent = False

        def sent() -> None:
            nonlocal is_sent
            is_sent = True
            ownership.sendings.pop(id(send), None)
            if not ownership.is_over:
                send.sent(self.now_ms())
                self.run_effects(shard)

        sending = self._send_marker(send.marker, send.partitions, sent)
        if ownership.is_over:
            sending.cancel()
        elif not is_sent:
            ownership.sendings[id(send)] = sending

    def _step(self, work: Work, shard: S) -> bool:
        if not self.is_current(shard):
            return False
        has_more = next(work.steps, False) is None
        if shard.effects:
            self.run_effects(shard)
        return has_more

    def _ring(self, key: str, now_ms: int) -> None:
        """Handle a key's alarm, after postponing its deadlines by any time for which this process was frozen.

        The shards' clock can't simply skip such pauses, because its times are stored in the log.
        """
        shard = self.find(key)
        pause_ms = int((self._awake.paused_s() - self._paused_before_s.pop(key)) * 1000)
        if shard is not None:
            if pause_ms:
                shard.postpone(key, Pause(pause_ms, now_ms))
            shard.tick(key, now_ms)
            self.run_effects(shard)

    def _follow_leadership(self, continues: Callable[[OpenSegment, OpenSegment], bool]) -> None:
        """Take over the partitions that this node now leads, and drop those that others lead.

        A partition that it still leads is loaded again, unless its open segment ``continues`` the previous one.
        """
        topic = self.log.topic
        topic_id = b"" if topic is None else topic.id
        before = self._segments
        after = self.log.led_segments
        both = before.keys() & after.keys() if topic_id == self._topic_id else set()
        self._topic_id = topic_id
        self._segments = after

        kept = {index for index in both if continues(before[index], after[index])}
        for index in before.keys() - kept:
            self._drop(index)
        for index in after.keys() - kept:
            self._begin(index)
        for index in kept:
            if before[index].id != after[index].id and index in self._ownerships:
                self._slicer.schedule(partial(self._snapshot_if_due, self._ownerships[index]))

    def _begin(self, index: int) -> None:
        if not self._is_stopped:
            ownership = self._ownerships[index] = _Ownership(Snapshots(self.log, index, self._slicer))
            self._tasks.run(self._load(index, ownership), f"loading {self.log.name}/{index}")

    def _drop(self, index: int) -> None:
        ownership = self._ownerships.pop(index, None)
        if ownership is None:
            return
        self._end(ownership)
        self._wake_waiters()
        if ownership.shard is not None and not self._is_stopped:
            self._tasks.run(self._slicer.run(ownership.shard.unload()), f"unloading {self.log.name}/{index}")

    def _end(self, ownership: _Ownership[S]) -> None:
        ownership.is_over = True
        sendings = ownership.sendings
        ownership.sendings = {}
        for sending in sendings.values():
            sending.cancel()
        waiting = ownership.waiting
        ownership.waiting = {}
        for deferred, response in waiting.items():
            deferred.resolve(response)

    def _wake_waiters(self) -> None:
        self._one_loaded.set()
        self._one_loaded.clear()

    async def _load(self, index: int, ownership: _Ownership[S]) -> None:
        """Try until the partition can be read, or is dropped."""
        backoff = Backoff(LOAD_AGAIN_S, LONGEST_LOAD_PAUSE_S)
        level = logging.INFO  # a first failure is normal: the previous leader may still be sending a segment
        while not ownership.is_over:
            shard = self._new_shard(index)
            try:
                await self._read_into(shard, ownership)
            except KafkaError as error:
                if not ownership.is_over:
                    name = f"{self.log.name}/{index}"
                    self.log.logger.log(
                        level, "%s can't be read, so what it stores is unavailable (%s): retrying", name, error
                    )
            else:
                if not ownership.is_over:
                    ownership.shard = shard
                    self.run_effects(shard)
                    self._on_loaded(shard)
                    self._wake_waiters()
                    self._snapshot_if_due(ownership)
                    return

            await self._slicer.run(shard.unload())
            await asyncio.sleep(0 if ownership.is_over else backoff.advance_s())
            level = logging.ERROR

    async def _read_into(self, shard: S, ownership: _Ownership[S]) -> None:
        async for offset, key, value, producer_id in await self._records(shard.index, ownership):
            if ownership.is_over:
                return
            try:
                shard.replay(self.log.records.decode(Record(offset, NO_TIMESTAMP, key, value)), offset, producer_id)
            except UnknownRecord as error:
                name = f"{self.log.name}/{shard.index}"
                self.log.logger.warning("%s has an unknown record at offset %d: %s", name, offset, error)
        await self._slicer.run(shard.loaded(self.now_ms()))

    async def _records(self, index: int, ownership: _Ownership[S]) -> AsyncIterator[tuple[int, Any, Any, int]]:
        """The offset, key, value and producer id of each record to replay."""
        return self._slicer.each(await ownership.snapshots.load()) if self.log.has_snapshots else self._whole_log(index)

    async def _whole_log(self, index: int) -> AsyncIterator[tuple[int, Any, Any, int]]:
        async for batch in self.log.read(index, 0, None):
            async for record in self._slicer.each(() if batch.header.is_control else batch.records):
                yield record.offset, record.key, record.value, NO_PRODUCER_ID

    def _snapshot_if_due(self, ownership: _Ownership[S]) -> None:
        if ownership.is_writing_snapshot or ownership.is_over or ownership.shard is None or not self.log.has_snapshots:
            return

        if ownership.snapshots.is_due:
            ownership.is_writing_snapshot = True
            name = f"{self.log.name}/{ownership.shard.index}"
            self._tasks.run(self._write_snapshot(name, ownership), f"writing a snapshot of {name}")

    async def _write_snapshot(self, name: str, ownership: _Ownership[S]) -> None:
        try:
            await ownership.snapshots.write()
        except KafkaError as error:
            if not ownership.is_over:
                self.log.logger.info("%s gets its snapshot later, and loads more slowly until then: %s", name, error)
        finally:
            ownership.is_writing_snapshot = False
        self._snapshot_if_due(ownership)


def _keeps_writes(old: OpenSegment, new: OpenSegment) -> bool:
    """Whether the state in memory is still right. A failover may keep writes that were never acknowledged."""
    return old.leader_epoch == new.leader_epoch or not old.is_replicated
