"""Gives a partition a new leader after the old one has failed, by sealing its open segment and opening the next.

When the metadata log records that a segment's leader has died or restarted, the segment is *fenced*: its members
acknowledge no more batches. One live member, the *closer*, then takes these steps:

1. It asks the members for the sizes of their replicas. Each member applies the fence before it answers, so the old
   leader can't get anything acknowledged beyond that size.
2. It picks the segment's end, by the rule in ``failover_end.py``.
3. It completes its own replica. Only then does it know the producer state and the open transactions at that end.
4. `Seals` has enough nodes store the whole segment, and records the seal and the next leader.

If the closer makes no progress, the next member tries too. That is safe, because the metadata log accepts only one seal
for each segment.

On full disks, steps 3 and 4 fail. The closer then applies retention, and discards the segment if all its records have
expired. The only member that is complete enough for that may be too unreliable to be a closer. So if its disk is
full, such a member tries last, and only to discard.
"""

import asyncio
import logging
import math
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from walrusmq.broker.metadata.commands import MoveLogStart
from walrusmq.broker.metadata.floors import offset_beyond
from walrusmq.broker.metadata.image import PartitionImage, StaleIncarnation
from walrusmq.broker.metadata.members import confirmations, min_insync
from walrusmq.broker.metadata.topics import is_internal
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.pacing.ranked_slots import RankedSlots
from walrusmq.broker.partitions.deletion_log import Deletion, DeletionLog
from walrusmq.broker.partitions.doubts import put_in_doubt, report_doubts
from walrusmq.broker.partitions.led_partitions import LedPartitions
from walrusmq.broker.partitions.retention import counted_segments, limits_of
from walrusmq.broker.partitions.rollovers import BUSY_S, RETRY_S, WARNINGS_PER_S, Urgency
from walrusmq.broker.placement.leaders import after_failover
from walrusmq.broker.placement.members import Change
from walrusmq.broker.replication.close_requests import CloseHandler, CloseRequests
from walrusmq.broker.replication.failover_end import (
    End,
    Members,
    closers,
    dropped_to_ask,
    has_acknowledged,
    has_witness,
    longest_end,
    may_lack_aborts,
    members_of,
    safe_end,
    why_waiting,
)
from walrusmq.broker.replication.seals import Seal, Seals
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import ErrorCode, KafkaError, KafkaStorageError, NotEnoughReplicas, ReplicaNotAvailable
from walrusmq.protocol.messages.internal.close_segments import Question, Step
from walrusmq.runtime.limits.log_budget import LogBudget
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.timing.backoff import Backoff
from walrusmq.runtime.work.tasks import Tasks, start_task
from walrusmq.runtime.work.work_queue import WorkQueue
from walrusmq.segments.chain import find_retention_start
from walrusmq.segments.follower.follower_log import FollowerLog
from walrusmq.segments.leader.sealing import metadata_of
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.producer_snapshots import encode_snapshot
from walrusmq.segments.log.producers import Snapshot
from walrusmq.segments.rollover_reason import RolloverReason
from walrusmq.segments.segment import OpenTransaction, PartitionKey, SealedSegment
from walrusmq.segments.store import SegmentStore

logger = logging.getLogger("walrusmq.rollovers")

NEXT_CLOSER_S = 1.0
"""How long a member waits for each closer that ranks before it. The wait restarts when any failover finishes."""
OTHER_MEMBERS_S = 0.2
"""How long to wait for more answers once a member that hasn't restarted has answered. Others may have more records."""
LONGEST_RETRY_S = 2.0


class _Replicas(NamedTuple):
    """What the nodes say of their replicas of a segment."""

    sizes: dict[int, int]
    unable: set[int]
    """The nodes that can't read theirs."""
    restored: set[int]
    """The nodes that have started from a whole copy of their data folder."""


class Failover:
    """Closes the fenced segments of which this node is a member.

    It runs one task for each segment, which retries until some node has sealed the segment. It seals only at an end
    that `safe_end` allows.
    """

    def __init__(
        self,
        parts: NodeParts,
        store: SegmentStore,
        led: LedPartitions,
        requests: CloseRequests,
        handler: CloseHandler,
        seals: Seals,
        slots: RankedSlots,
        *,
        is_copy: Callable[[], bool],
    ) -> None:
        """Create the failover, which does nothing until `check_soon` is called.

        - ``store`` has this node's replicas, and ``led`` the topics' settings.
        - ``requests`` asks the members, and ``handler`` stops and completes the local replica.
        - ``seals`` records the result.
        - ``slots`` limits how many segments are closed at once.
        - ``is_copy`` says whether this node has started from a copy of its data folder.
        """
        self._is_copy = is_copy
        self._has_reported_copies = False
        self._parts = parts
        self._image = parts.image
        self._store = store
        self._led = led
        self._requests = requests
        self._handler = handler
        self._seals = seals
        self._tasks = Tasks(logger)
        self._closing: set[tuple[PartitionKey, int]] = set()
        """The segments that have a running `_keep_closing` task, as (partition, segment id). Each has exactly one."""
        self.unclean: set[tuple[PartitionKey, int]] = set()
        """The segments for which an operator is waiting for an unclean election."""
        self._slots = slots
        self._deletions = DeletionLog(parts.image, parts.settings)
        self._warnings = LogBudget(WARNINGS_PER_S)
        self._began_s = 0.0
        self._closed = 0
        """When the present failovers began, and how many of them this node has finished."""
        self._changed = asyncio.Event()
        """Wakes the tasks that wait to retry.

        It is replaced instead of cleared, so that a task also notices a change that happened during its last attempt.
        """
        self._checks: WorkQueue[None] = WorkQueue(
            self._start_closing, 1, logger, "looking for partitions without a leader"
        )
        self._progress_s = 0.0
        """When any node last finished a failover, on the clock that ignores pauses of this process."""

    async def stop(self) -> None:
        """Cancel the work in progress. Other members finish it."""
        await self._checks.stop()
        await self._tasks.end()
        self._deletions.flush()

    def check_soon(self) -> None:
        """Search for fenced segments, and retry waiting failovers. Call this when nodes or settings have changed."""
        self._changed.set()
        self._changed = asyncio.Event()
        self._checks.add(None)

    def restart_wait(self) -> None:
        """Give the closers that rank before this node more time, because some node has just finished a failover."""
        self._progress_s = self._parts.awake.monotonic()

    async def _start_closing(self, _: None) -> None:
        image = self._image
        me = self._parts.me.node_id
        fenced = [
            ((topic.id, index), partition.open.id)
            async for topic, index, partition in self._parts.slicer.each(list(image.partitions()))
            if me in partition.open.members and image.is_fenced(partition)
        ]
        fenced.sort(key=lambda segment: (self._urgency(segment[0]), -self._written_s(segment[0])))

        async for key, segment_id in self._parts.slicer.each(fenced):
            if not self._closing:
                self._began_s = self._parts.awake.monotonic()
                self._closed = 0
            if (key, segment_id) not in self._closing:
                self._closing.add((key, segment_id))
                self._tasks.run(self._keep_closing(key, segment_id), "a failover")

    def _urgency(self, key: PartitionKey) -> Urgency:
        """Clients send nothing to a partition without a leader, so only its last write suggests that they wait."""
        topic = self._image.topics.get(key[0])
        if topic is not None and is_internal(topic.name):
            return Urgency.COORDINATOR
        return Urgency.BUSY if clocks.steady_s() - self._written_s(key) < BUSY_S else Urgency.IDLE

    def _written_s(self, key: PartitionKey) -> float:
        follower = self._store.followed.get(key)
        return -math.inf if follower is None else follower.written_s

    def _find_fenced_partition(self, key: PartitionKey, segment_id: int) -> PartitionImage | None:
        """Return the partition if this segment still isn't sealed.

        A fence is permanent, so it needs no second check.
        """
        topic = self._image.topics.get(key[0])
        partition = None if topic is None else topic.partitions[key[1]]
        return partition if partition is not None and partition.open.id == segment_id else None

    async def _keep_closing(self, key: PartitionKey, segment_id: int) -> None:
        since_s = self._parts.awake.monotonic()
        backoff = Backoff(RETRY_S, LONGEST_RETRY_S)
        reported = ""
        urgency = self._urgency(key)

        try:
            while (partition := self._find_fenced_partition(key, segment_id)) is not None:
                changed = self._changed
                pause_s = self._until_due_s(key, partition, since_s)
                if pause_s <= 0:
                    is_spare = self._closer_rank(key, partition) and urgency is not Urgency.COORDINATOR
                    async with self._slots.hold(Urgency.SPARE if is_spare else urgency):
                        problem = await self._try_closing(key, segment_id, since_s)
                    if problem and problem != reported and self._find_fenced_partition(key, segment_id) is not None:
                        self._warn(key, problem)
                        reported = problem
                    pause_s = backoff.advance_s()
                if self._find_fenced_partition(key, segment_id) is not None:
                    await _wait(changed, pause_s)
        finally:
            self._closing.remove((key, segment_id))

        if self._closed and not self._closing:
            took_s = self._parts.awake.monotonic() - self._began_s
            logger.info("the failover is over after %.2f s (partitions closed here: %d)", took_s, self._closed)

    def _warn(self, key: PartitionKey, problem: str) -> None:
        if self._warnings.admit(self._parts.awake.monotonic()) is not None:
            others = f" (partitions without a leader: {len(self._closing)})" if len(self._closing) > 1 else ""
            name = self._image.topics[key[0]].name
            logger.warning(
                "%s-%d has lost its leader, and can't get a new one yet: %s%s", name, key[1], problem, others
            )

    def _closer_rank(self, key: PartitionKey, partition: PartitionImage) -> int | None:
        """Return how many members try to close the segment before this node, or None if this node shouldn't try."""
        topic_id, index = key
        shift = int.from_bytes(topic_id[:4]) + index
        order = closers(self._image, members_of(self._image, partition), shift)

        me = self._parts.me.node_id
        if me not in order and self._parts.disk.is_full():
            order.append(me)

        lifecycle = self._parts.lifecycle
        if me not in order or (lifecycle.is_shutting_down and not lifecycle.is_in_last_upload):
            return None
        return order.index(me)

    def _until_due_s(self, key: PartitionKey, partition: PartitionImage, since_s: float) -> float:
        if self._parts.lifecycle.keeps_lost_members:
            return RETRY_S
        if (place := self._closer_rank(key, partition)) is None:
            return LONGEST_RETRY_S
        per_rank_s = self._parts.disk.scaled_timeout_s(NEXT_CLOSER_S, steps=2) if place else 0.0
        return max(since_s, self._progress_s) + place * per_rank_s - self._parts.awake.monotonic()

    async def _try_closing(self, key: PartitionKey, segment_id: int, since_s: float) -> str:
        """Make one attempt, if it is due for this node's rank. Returns a problem to log, or an empty string."""
        partition = self._find_fenced_partition(key, segment_id)
        if partition is None or not self._image.is_live(self._parts.me.node_id):
            return ""

        # Another closer may have made progress while this task waited for a slot.
        if self._until_due_s(key, partition, since_s) > 0:
            return ""

        try:
            await self._close(key, partition)
        except StaleIncarnation:  # a member has restarted, so all must be asked again
            return ""
        except (KafkaError, TransportError, OSError) as error:
            return str(error)

        self._parts.metrics.count_rollover(RolloverReason.LEADER_LOST.label)
        self._closed += 1
        return ""

    async def _close(self, key: PartitionKey, partition: PartitionImage) -> None:
        """Take the four steps that this module's docstring lists."""
        image = self._image
        me = self._parts.me.node_id
        topic_id, index = key
        topic = image.topics[topic_id]
        config = self._led.log_config(topic)

        # 1. Ask for the replicas' sizes. Capture the nodes' incarnations (process starts) first: a node that restarts
        # after it has answered may lose records, and the metadata log then refuses this seal.
        confirmed = confirmations(image)
        members = members_of(image, partition)
        live = [node_id for node_id in members.all if node_id in confirmed]
        question = Question(step=Step.DESCRIBE, topic_id=topic_id, partition=index, segment_id=partition.open.id)
        sizes, unable, restored = await self._describe(question, members, live)

        # 2. Pick the end.
        allows_unclean = config.allows_unclean_election or (key, question.segment_id) in self.unclean
        needed = min_insync(image, partition, config)
        end = safe_end(members, sizes, needed, unable=unable, allows_unclean=allows_unclean)
        if end is None:
            raise ReplicaNotAvailable(why_waiting(members, sizes, unable))

        dropped_sizes = await self._describe_dropped(question, members, sizes, end)
        end = longest_end(end, dropped_sizes)
        do_all_agree = len(sizes) == len(members.all) and set(sizes.values()) == {end.size_bytes}
        are_all_restored = restored >= {*members.all, end.node_id}
        is_whole_copy = end.may_lack_records and (are_all_restored or (self._is_copy() and do_all_agree))
        has_doubts = may_lack_aborts(members, sizes, end) and not is_whole_copy
        sizes |= dropped_sizes

        # 3. Complete this node's replica.
        follower, cant_seal = await self._complete_own_replica(question, end, members, sizes, needed)
        lenders = [node_id for node_id in sizes if node_id != me]
        sealed, snapshot, still_open = await self._state_at_end(key, follower, members, lenders)

        # 4. Seal the segment.
        sealed = replace(sealed, end_offset=max(sealed.end_offset, partition.log_start_offset))
        next_first_offset = self._next_first_offset(sealed, end)
        seal = Seal(
            topic_id=topic_id,
            index=index,
            config=config,
            sealed=sealed,
            next_first_offset=next_first_offset,
            producers=encode_snapshot(snapshot),
            still_open=put_in_doubt(still_open) if has_doubts else still_open,
            change=Change(RolloverReason.LEADER_LOST),
            confirmed=confirmed,
            members=list(sizes),
            leaders=after_failover(image, partition, me, sizes),
            relies_on=list(sizes),
        )
        await self._seal_or_discard(seal, follower.log, cant_seal)

        name = f"{topic.name}-{index}"
        if is_whole_copy:
            self._report_copies(name, next_first_offset)
        else:
            _report(name, end, sealed.end_offset, next_first_offset)
        report_doubts(name, seal.still_open)

    async def _complete_own_replica(
        self, question: Question, end: End, members: Members, sizes: dict[int, int], needed: int
    ) -> tuple[FollowerLog, KafkaError | None]:
        """Copy what the local replica lacks. Returns it, and an error if this node may only discard the segment."""
        me = self._parts.me.node_id
        follower = await self._handler.stopped_replica(question, me)
        question.size_bytes = end.size_bytes

        cant_seal: KafkaError | None = None
        if me not in closers(self._image, members, 0):
            why = "this node's disk is full" if self._parts.disk.is_full() else "a node has left or returned meanwhile"
            cant_seal = ReplicaNotAvailable(f"{why}, and no other member has closed its segment")

        try:
            await self._handler.complete(follower, question, end.node_id)
        except KafkaStorageError as error:
            if not has_acknowledged(members, sizes | {me: follower.log.position}, me, needed):
                raise
            cant_seal = error

        is_longest = follower.log.position >= max(sizes.values())
        assert cant_seal or is_longest, "the closer's replica is as long as every reported replica"
        return follower, cant_seal

    async def _state_at_end(
        self, key: PartitionKey, follower: FollowerLog, members: Members, lenders: list[int]
    ) -> tuple[SealedSegment, Snapshot, Sequence[OpenTransaction]]:
        """The segment's metadata, producer state and open transactions, all at the end of the local replica."""
        log = follower.log
        size_bytes = log.position
        snapshot = follower.producers.snapshot(self._parts.clock.now_ms())
        still_open = log.transactions.still_open()

        if self._parts.me.node_id not in members.witnesses:
            borrowed = await self._handler.borrow_producers(key, log, lenders)
            if borrowed is not None:
                snapshot = borrowed

        sealed = await self._store.resources.file_thread(log.folder).run(partial(metadata_of, self._store.files, log))

        # Another closer may have extended this replica meanwhile. The producer snapshot would then not match its end.
        if log.position != size_bytes:
            raise ReplicaNotAvailable("another node is closing its segment")
        return sealed, snapshot, still_open

    def _next_first_offset(self, sealed: SealedSegment, end: End) -> int:
        if not end.may_lack_records:
            return sealed.end_offset

        # Skip ahead, so that no offset that a client may have seen is given to another record.
        offset = offset_beyond(sealed.end_offset, self._parts.clock.now_ms())
        assert offset >= sealed.end_offset, "the next segment reuses no offset"
        return offset

    async def _seal_or_discard(self, seal: Seal, log: OpenLog, failure: KafkaError | None) -> None:
        """Seal the segment, unless there is a ``failure`` already. Failing that, a full node tries a discard."""
        if failure is None:
            try:
                await self._seals.record(seal)
                return
            except NotEnoughReplicas as error:
                failure = error

        if not (self._parts.disk.is_full() and await self._apply_retention(seal, log)):
            raise failure
        await self._seals.record(seal.discarding())

    async def _apply_retention(self, seal: Seal, log: OpenLog) -> bool:
        """Apply retention in place of a leader, since the failover may be waiting for space on the disks.

        Returns whether all of the segment's records are deleted now.
        """
        partition = self._find_fenced_partition((seal.topic_id, seal.index), seal.sealed.id)
        sealed = seal.sealed
        if partition is None:
            return False

        files = self._store.files

        async def written_ms(_: SealedSegment) -> int:
            """No earlier segment was written after the open one."""
            if not log.position:
                return now_ms
            return await self._store.resources.searches.run(partial(files.modified_ms, log.file.path))

        topic = self._image.topics[seal.topic_id]
        restored_ms = topic.restored_ms
        now_ms = self._parts.clock.now_ms()
        config = limits_of(topic, self._led.log_config(topic), now_ms)
        old_start = partition.log_start_offset
        chain = [*counted_segments(partition), sealed]
        start = await find_retention_start(chain, now_ms, config, 0, old_start, written_ms) or 0

        if start > old_start or (len(chain) > 1 and start >= chain[0].end_offset):
            await self._parts.proposer.propose(
                MoveLogStart(
                    topic_id=seal.topic_id,
                    partition=seal.index,
                    log_start_offset=start,
                    open_segment_id=sealed.id,
                    restored_ms=restored_ms,
                )
            )
            kept_bytes = sum(segment.size_bytes for segment in chain if segment.end_offset > start)
            self._deletions.record(Deletion(seal.topic_id, seal.index, range(old_start, start), kept_bytes, config))
            old_start = start
        return sealed.first_offset < sealed.end_offset <= old_start and not partition.keeps_open

    def _report_copies(self, name: str, next_first_offset: int) -> None:
        """Log the gap after all nodes were moved or restored.

        The operator expects it, so only the first gap is a warning.
        """
        if not self._has_reported_copies:
            self._has_reported_copies = True
            logger.warning(
                "the nodes run on copies of their data folders, so partitions continue after a gap in their offsets. "
                "If they are a backup, all later records are gone. If the folders were only moved, nothing is lost, "
                "and `walrusmq node recover --moved` before each node's start would have kept the offsets"
            )
        logger.info("%s continues after a gap, at offset %d", name, next_first_offset)

    async def _describe_dropped(
        self, question: Question, members: Members, answered: dict[int, int], end: End
    ) -> dict[int, int]:
        """The sizes of the dropped followers' replicas, where they matter. Raises ReplicaNotAvailable."""
        asked = list(dropped_to_ask(members, answered, end))
        sizes, unable, _ = await self._describe(question, members, asked)
        if silent := set(asked) - sizes.keys() - unable:
            raise ReplicaNotAvailable(
                f"its replicas may have lost records, so it waits for the earlier replica on node {min(silent)}. "
                "That node is up, and hasn't answered yet"
            )
        return sizes

    async def _describe(self, question: Question, members: Members, live: list[int]) -> _Replicas:
        now_s = self._parts.awake.monotonic
        asking = {start_task(self._requests.ask(node_id, question)): node_id for node_id in live}
        sizes: dict[int, int] = {}
        unable: set[int] = set()
        restored: set[int] = set()
        until_s: float | None = None

        try:
            while asking and (until_s is None or now_s() < until_s):
                timeout_s = None if until_s is None else until_s - now_s()
                await asyncio.wait(asking, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
                for task in [task for task in asking if task.done()]:
                    node_id = asking.pop(task)
                    answer = task.result()
                    if not answer.error_code:
                        sizes[node_id] = answer.size_bytes
                        restored.update([node_id] if answer.is_restored else [])
                    elif answer.error_code == ErrorCode.KAFKA_STORAGE_ERROR:
                        unable.add(node_id)

                if until_s is None and self._parts.me.node_id in sizes and has_witness(members, sizes):
                    until_s = now_s() + self._parts.disk.scaled_timeout_s(OTHER_MEMBERS_S)
        finally:
            for task in asking:
                task.cancel()
        return _Replicas(sizes, unable, restored)


def _report(name: str, end: End, end_offset: int, next_first_offset: int) -> None:
    if end.may_lack_records:
        logger.error(
            "%s may have lost records from offset %d on, since no node that surely has them is left: it continues at "
            "offset %d",
            name,
            end_offset,
            next_first_offset,
        )
    else:
        logger.debug("%s had lost its leader, and continues at offset %d", name, end_offset)


async def _wait(event: asyncio.Event, timeout_s: float) -> None:
    try:
        async with asyncio.timeout(timeout_s):
            await event.wait()
    except TimeoutError:
        return
