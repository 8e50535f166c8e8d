"""Keeps each sealed segment on the right nodes, for the partitions that this node leads.

It compares a segment's *holders* (the nodes with a replica) with the result of `wanted_holders`, and adds or drops
replicas. It needs only the cluster metadata, so a partition needn't be open. Segments with the fewest live replicas go
first.
"""

import asyncio
import logging
from contextlib import nullcontext
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.commands import (
    AssignPartition,
    Confirmation,
    MoveSegment,
    ResourceType,
    RolloverSegment,
    SetConfigs,
    SetHolders,
)
from walrusmq.broker.metadata.holders import live_holders
from walrusmq.broker.metadata.image import PartitionImage, StaleMove, TopicImage
from walrusmq.broker.metadata.members import min_insync
from walrusmq.broker.metadata.topics import is_internal
from walrusmq.broker.pacing.bursts import Bursts
from walrusmq.broker.placement.holders import placement_key, wanted_holders
from walrusmq.broker.placement.layout import draw_of, layout_of
from walrusmq.broker.repair.holder_changes import Answers, HolderChanges, refusals
from walrusmq.broker.repair.segment_names import SegmentName, find_sealed, name_of
from walrusmq.broker.repair.takers import Takers
from walrusmq.protocol.errors import (
    BrokerNotAvailable,
    CorruptMessage,
    KafkaError,
    ReplicaNotAvailable,
    RequestTimedOut,
)
from walrusmq.runtime.work.work_queue import RetryPolicy, WorkQueue
from walrusmq.segments.sealed.replica_files import PART_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable, Container

    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.runtime.timing.time_slicer import Steps
    from walrusmq.segments.log_config import LogConfig
    from walrusmq.segments.sealed.local_segments import LocalSegment
    from walrusmq.segments.segment import SealedSegment

logger = logging.getLogger("walrusmq.repair")

SCANS_AT_ONCE = 2
"""Scans run in parallel, so that a partition that has just moved here doesn't wait for a scan of all partitions."""
MAX_CONCURRENT_SMALL = 32
MAX_CONCURRENT_LARGE = 4
"""Small segments have their own queue, so that they share syncs and commands, and never wait for large ones."""
RETRY_POLICY = RetryPolicy(0.1, 30.0, probes=1000)
"""Failed repairs share their pauses, because they usually have one cause, such as a node's full disk."""
MAX_TIMER_S = 86_400.0

type Scope = tuple[bytes, int] | bytes | None
"""A partition, a topic, or everything."""


class Reconciler:
    """Finds the segments whose holders should change, and changes them. A new holder must first confirm its replica."""

    def __init__(
        self, parts: NodeParts, changes: HolderChanges, takers: Takers, log_config: Callable[[TopicImage], LogConfig]
    ) -> None:
        self._takers = takers
        self._parts = parts
        self._image = parts.image
        self._changes = changes
        self._log_config = log_config

        self._scans: WorkQueue[Scope] = WorkQueue(self._scan, SCANS_AT_ONCE, logger, "looking for segments to repair")
        self._repairs = [
            WorkQueue(self._repair, at_once, logger, "repairing a segment", RETRY_POLICY)
            for at_once in (MAX_CONCURRENT_SMALL, MAX_CONCURRENT_LARGE)
        ]
        self._bursts = Bursts(parts.metrics.produce_requests)

        self._nodes: object = None
        """The state of the nodes at the last full scan. Any change starts another scan."""
        self._dead_since_s: dict[int, float] = {}
        self._given_up: set[int] = set()
        self._unready_since_s: dict[int, float] = {}
        """The live nodes that were starting or didn't answer when they were last asked."""
        self._nodes_changed_s = 0.0
        self._is_settled = False
        """Whether the nodes have been the same for ``replica.rejoin.ms``."""
        self._scan_timer: asyncio.TimerHandle | None = None
        self.problem: str | None = None
        """Why the last repair failed, until one succeeds."""

    @property
    def is_stuck(self) -> bool:
        """Whether repairs keep failing, and wait for their next try."""
        return any(queue.shared_backoff.next_s > 1 for queue in self._repairs)

    async def stop(self) -> None:
        """Abandon the repairs. The partitions' next leaders continue them."""
        if self._scan_timer is not None:
            self._scan_timer.cancel()
        await self._scans.stop()
        for queue in self._repairs:
            await queue.stop()
        await self._takers.stop()

    def catch_up(self) -> None:
        """Check all segments, for example at startup, or after a snapshot has replaced the metadata."""
        self._nodes = None
        self._follow_nodes()

    def follow(self, change: MetadataChange) -> None:
        """Check the segments that an applied metadata command may affect."""
        command = change.command
        match command:
            case RolloverSegment() if command.leader != command.next_leader:
                if command.next_leader == self._parts.me.node_id:
                    self._scans.add((command.topic_id, command.partition))
            case RolloverSegment() if command.next_assigned:
                self._scans.add((command.topic_id, command.partition))
            case RolloverSegment() | SetHolders() | MoveSegment():
                self._consider(SegmentName(command.topic_id, command.partition, command.segment_id))
            case AssignPartition():
                self._scans.add((command.topic_id, command.partition))
            case SetConfigs(resource_type=ResourceType.TOPIC):
                self._scans.add(self._image.topics_by_name[command.name].id)
            case SetConfigs():
                self.catch_up()
            case _:
                self._follow_nodes()

    def _follow_nodes(self) -> None:
        image = self._image
        nodes = [(node.incarnation, node.is_live, node.is_leaving) for node in image.nodes.values()]
        if nodes != self._nodes:
            self._nodes = nodes
            self._nodes_changed_s = self._parts.awake.monotonic()
            self._unready_since_s.clear()
            self._takers.start_over()
            for queue in self._repairs:
                queue.retry_now()
            self._scan_all()

    def _scan_all(self) -> None:
        """Start a scan, and set a timer for the next: when a dead node is given up, or the nodes have settled."""
        settings = self._parts.settings
        now_s = self._parts.awake.monotonic()

        dead = [node.id for node in self._image.nodes.values() if not node.is_live]
        self._dead_since_s = {node_id: self._dead_since_s.get(node_id, now_s) for node_id in dead}
        due_s = {node_id: since_s + settings.repair_delay_ms / 1000 for node_id, since_s in self._dead_since_s.items()}
        self._given_up = {node_id for node_id in dead if due_s[node_id] <= now_s}

        settled_s = now_s
        if layout_of(self._image).has_shared_racks:
            settled_s = self._nodes_changed_s + settings.replica_rejoin_ms / 1000
        self._is_settled = settled_s <= now_s

        if self._scan_timer is not None:
            self._scan_timer.cancel()
        if waits_s := [at_s - now_s for at_s in (*due_s.values(), settled_s) if at_s > now_s]:
            self._scan_timer = asyncio.get_running_loop().call_later(min(*waits_s, MAX_TIMER_S), self._scan_all)
        self._scans.add(None)

    async def _scan(self, scope: Scope) -> None:
        topics = self._image.topics
        topic_id, only = scope if isinstance(scope, tuple) else (scope, None)
        scanned = list(topics.values()) if topic_id is None else list(filter(None, [topics.get(topic_id)]))
        await self._parts.slicer.run(step for topic in scanned for step in self._scan_topic(topic, only))

    def _scan_topic(self, topic: TopicImage, only: int | None) -> Steps[None]:
        """Queue the segments whose holders can be improved.

        The verdicts are cached during the scan. That is safe, because any change that affects them starts another scan.
        """
        config = self._log_config(topic)
        verdicts: dict[object, bool] = {}  # by placement: most of a topic's segments share one
        indexes = range(len(topic.partitions)) if only is None else [only]

        for index in indexes:
            yield
            partition = topic.partitions[index]
            for segment in list(partition.sealed):
                if partition.open.leader != self._parts.me.node_id:
                    break
                alike = placement_key(partition, segment)
                if alike not in verdicts:
                    verdicts[alike] = self._can_improve(partition, segment, config)
                if verdicts[alike]:
                    self._queue(SegmentName(topic.id, index, segment.id), segment)
                yield

    def _consider(self, name: SegmentName) -> None:
        if (current := self._needing_repair(name)) is not None:
            self._queue(name, current.segment)

    def _queue(self, name: SegmentName, segment: SealedSegment) -> None:
        queue, rank = self._place(segment)
        queue.add(name, rank)

    def _place(self, segment: SealedSegment) -> tuple[WorkQueue[SegmentName], int]:
        """The queue for a segment's repair, and its rank there."""
        small, large = self._repairs
        queue = large if segment.size_bytes > PART_BYTES else small
        return queue, len(live_holders(self._image, segment))

    def _needing_repair(self, name: SegmentName) -> LocalSegment | None:
        """Return the segment if this node leads its partition, and its holders should and can be changed."""
        current = find_sealed(self._image, name)
        if current is None:
            return None

        topic = self._image.topics[name.topic_id]
        partition = topic.partitions[name.partition]
        is_led = partition.open.leader == self._parts.me.node_id
        return current if is_led and self._can_improve(partition, current.segment, self._log_config(topic)) else None

    def _can_improve(self, partition: PartitionImage, segment: SealedSegment, config: LogConfig) -> bool:
        if segment.size_bytes and not live_holders(self._image, segment) and not segment.stored_key:
            return False
        if segment.stored_key and config.is_stored is False:
            return True
        wanted = wanted_holders(self._image, partition, segment, config, self._given_up, is_settled=self._is_settled)
        return set(wanted) != set(segment.holders)

    def _find_wanted_holders(self, current: LocalSegment, passed_over: Container[int] = ()) -> list[int]:
        topic = self._image.topics[current.topic_id]
        config = self._log_config(topic)
        return wanted_holders(
            self._image,
            topic.partitions[current.index],
            current.segment,
            config,
            given_up=self._given_up,
            passed_over=passed_over,
            draw=draw_of(self._image, topic.id, current.index, current.segment.id, config),
            is_settled=self._is_settled,
            emptiest=self._takers.order_for(name_of(current)),
        )

    async def _choose_takers(self, current: LocalSegment, config: LogConfig) -> None:
        """Find the emptiest nodes, if there is a choice. A segment with too few replicas doesn't wait for that."""
        segment = current.segment
        wanted = self._find_wanted_holders(current)
        newcomers = set(wanted) - {*segment.holders, *segment.absent_members}
        has_choice = bool(newcomers) and len(wanted) < len(layout_of(self._image).nodes)
        if not (has_choice and config.rotates_leader and segment.size_bytes and self._has_min_insync(current)):
            return

        name = name_of(current)
        await self._takers.update()
        if find_sealed(self._image, name) == current and self._takers.choose(name, segment.size_bytes):
            self._takers.count(set(self._find_wanted_holders(current)) - set(segment.holders), segment.size_bytes)

    def _min_insync(self, current: LocalSegment) -> int:
        topic = self._image.topics[current.topic_id]
        return min_insync(self._image, topic.partitions[current.index], self._log_config(topic))

    def _has_min_insync(self, current: LocalSegment) -> bool:
        return len(live_holders(self._image, current.segment)) >= self._min_insync(current)

    def _can_wait(self, current: LocalSegment) -> bool:
        """Whether a repair gives way to producers. After a node's return, there is one for each partition."""
        return not is_internal(current.topic) and self._has_min_insync(current)

    async def _repair(self, name: SegmentName) -> None:
        current = self._needing_repair(name)
        if current is None:
            self._takers.forget(name)
            return
        async with self._bursts.operation() if self._can_wait(current) else nullcontext():
            if (current := self._needing_repair(name)) is not None:
                await self._try_change(name, current)

    async def _try_change(self, name: SegmentName, current: LocalSegment) -> None:
        try:
            await self._change(current)
        except StaleMove:
            self._consider(name)
        except KafkaError as error:
            if find_sealed(self._image, name) == current:
                self._retry_later(current, error)
        else:
            self.problem = None
            self._takers.forget(name)

    async def _change(self, current: LocalSegment) -> None:
        """Ask the wanted nodes to hold the segment, and record the new holders. Raises KafkaError."""
        image = self._image
        present = current.segment.holders
        config = self._log_config(image.topics[current.topic_id])
        leaves_store = bool(current.segment.stored_key) and config.is_stored is False

        await self._choose_takers(current, config)
        wanted, answers = await self._ask_wanted(current, must_verify=leaves_store)
        confirmed = [node_id for node_id, answer in answers.items() if isinstance(answer, Confirmation)]
        if any(isinstance(answers.get(node_id), KafkaError) for node_id in wanted):
            # A refusing holder may lack its file, so drop no holder.
            wanted += [node_id for node_id in present if node_id not in wanted and node_id in image.nodes]

        if leaves_store and len(set(wanted).intersection(confirmed)) >= self._min_insync(current):
            await self._changes.record_move(current, wanted, answers, stored_key="")
            return
        if set(wanted) == set(present):
            raise ReplicaNotAvailable(refusals(answers) or "too few nodes are live")
        await self._changes.record_move(current, wanted, answers)

    async def _ask_wanted(self, current: LocalSegment, *, must_verify: bool) -> tuple[list[int], Answers]:
        """Ask the wanted holders, and others in place of those that refuse. Returns the final choice and all answers.

        A node that is only starting or slow gets no replacement, and the repair is tried again later. It probably has
        most of the bytes, and may be the only node of its rack.
        """
        image = self._image
        present = current.segment.holders
        answers: Answers = {}
        while find_sealed(image, name_of(current)) == current:
            refusing = {node_id for node_id, answer in answers.items() if isinstance(answer, KafkaError)}
            awaited = self._unready(answers) - set(present) if self._has_min_insync(current) else set()
            wanted = self._find_wanted_holders(current, refusing - awaited)
            unasked = [node_id for node_id in wanted if node_id not in answers and image.is_live(node_id)]
            if not unasked:
                if awaited:  # keep what the others have copied, and drop nobody yet
                    gained = [node_id for node_id in wanted if node_id not in awaited and node_id not in present]
                    wanted = [*present, *gained][: max(len(present), len(wanted))]
                return wanted, answers

            # If only one live replica will be left, verify it first: no other could repair it later.
            is_last = sum(map(image.is_live, wanted)) == 1
            answers |= await self._changes.ask(current, unasked, must_verify=is_last or must_verify)

            of_newcomers = [answer for node_id, answer in answers.items() if node_id not in present]
            if any(isinstance(answer, CorruptMessage) for answer in of_newcomers):
                # The source is corrupt, so have the holders verify their replicas.
                await self._changes.ask(current, live_holders(image, current.segment), must_verify=True)
            if any(isinstance(answer, CorruptMessage | ReplicaNotAvailable) for answer in of_newcomers):
                raise ReplicaNotAvailable(refusals(answers))  # another node would do no better
        raise StaleMove("the segment has changed")

    def _unready(self, answers: Answers) -> set[int]:
        """The nodes that are starting or haven't answered, unless that has lasted for ``repair.delay.ms``."""
        now_s = self._parts.awake.monotonic()
        unready = set()
        for node_id, answer in answers.items():
            if not (isinstance(answer, BrokerNotAvailable | RequestTimedOut) and self._image.is_live(node_id)):
                self._unready_since_s.pop(node_id, None)
                continue

            since_s = self._unready_since_s.setdefault(node_id, now_s)
            if now_s - since_s < self._parts.settings.repair_delay_ms / 1000:
                unready.add(node_id)
        return unready

    def _retry_later(self, current: LocalSegment, error: KafkaError) -> None:
        self.problem = f"segment {current.segment.id} of {current.topic}-{current.index} can't be copied: {error}"
        queue, rank = self._place(current.segment)
        if pause_s := queue.retry(name_of(current), rank):
            # The first failures aren't worth a warning, because nodes refuse transfers briefly while they start or
            # stop.
            level = logging.WARNING if pause_s >= 1 else logging.DEBUG
            logger.log(level, "%s; retrying in %.0f s", self.problem, pause_s)
