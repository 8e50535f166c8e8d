"""Reports this node's partitions, groups and health to whichever node serves the overview page or its metrics."""

from collections.abc import Callable, Iterable, Mapping
from heapq import heappush, heappushpop, nlargest
from itertools import islice
from operator import attrgetter
from typing import TYPE_CHECKING, cast

import walrusmq
from walrusmq.broker.activity.hidden_offsets import HiddenOffsets
from walrusmq.broker.activity.record_times import describe_record_times
from walrusmq.broker.metadata.offset_gaps import gaps_of
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, is_internal
from walrusmq.protocol.coverage import ListedShards
from walrusmq.protocol.cursors import REDRIVE_CURSOR
from walrusmq.protocol.dead_letters import RedriveCursor
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.gaps import count_between
from walrusmq.protocol.lag import is_dropped
from walrusmq.protocol.messages.internal.describe_activity import (
    DescribeActivityRequest,
    DescribeActivityResponse,
    DiskFailure,
    GroupActivity,
    GroupMember,
    GroupOffsets,
    InFlight,
    LedPartitions,
    LongTransaction,
    NodeHealth,
    Repair,
    ShareOffsets,
    TransactionalPartition,
    TransactionTopic,
)
from walrusmq.protocol.messages.internal.describe_record_times import (
    DescribeRecordTimesRequest,
    DescribeRecordTimesResponse,
)
from walrusmq.runtime.timing.time_slicer import batches
from walrusmq.runtime.work.background import import_missing

if TYPE_CHECKING:
    from walrusmq.broker.activity.end_history import EndHistory
    from walrusmq.broker.cluster.peer_handlers import PeerHandler
    from walrusmq.broker.coordination.effects import Shard
    from walrusmq.broker.coordination.shards import Shards
    from walrusmq.broker.groups.coordinator import GroupCoordinator
    from walrusmq.broker.groups.group import Group
    from walrusmq.broker.groups.offsets import CommittedOffset
    from walrusmq.broker.groups.share.share_group import ShareGroup
    from walrusmq.broker.handlers.context import Services
    from walrusmq.broker.repair.assembly import RepairServices
    from walrusmq.broker.server.listener import Listener
    from walrusmq.broker.transactions.coordinator import TransactionCoordinator
    from walrusmq.consensus.transport.hello import Peer
    from walrusmq.runtime.timing.time_slicer import Steps
    from walrusmq.segments.leader.partition import Partition

MAX_GROUPS = 1_000
"""The limit on groups in one response. Those that have been idle the longest are left out."""
MAX_GROUP_OFFSETS = 50_000
"""The limit on the groups' partitions and members in one response."""
MAX_IN_FLIGHT = 5_000
"""The limit on share groups' partitions with records in flight in one response."""
PARTITIONS_PER_STEP = 256
LAST_OFFSET = 2**63 - 1
MAX_REPAIRS = 100
"""The limit on repairs in one response."""
LONG_TRANSACTION_MS = 1000
"""Shorter transactions aren't reported: they hardly delay consumers."""
MAX_TRANSACTIONS = 100
MAX_TRANSACTION_TOPICS = 20
MAX_TRANSACTION_PARTITIONS = 100
"""The limits on transactions per response, topics per transaction, and partitions per topic."""
MAX_HIDDEN_RUNS = 20_000
"""The limit on runs of markers and aborted records in one response. The partitions share it equally."""


class OwnActivity:
    """Answers activity requests from any node, including this one."""

    def __init__(
        self,
        node: Services,
        listener: Listener,
        ends: EndHistory,
        *,
        unready: Callable[[], list[str]],
        warnings: Callable[[], list[str]],
        is_catching_up: Callable[[], bool],
        sealed: Callable[[], RepairServices | None],
        health: Callable[[], NodeHealth],
    ) -> None:
        """``sealed`` returns None while repair hasn't been started.

        ``unready``, ``warnings`` and ``is_catching_up`` return what ``/readyz`` reports.
        """
        self._node = node
        self._led = node.led
        self._store = node.store
        self._listener = listener
        self._ends = ends
        self._slicer = node.slicer
        self._hidden_offsets = HiddenOffsets(node)
        self._unready = unready
        self._warnings = warnings
        self._is_catching_up = is_catching_up
        self._sealed = sealed
        self._health = health

    def peer_handlers(self) -> dict[type, PeerHandler]:
        """The handlers, by request type."""

        async def activity(request: DescribeActivityRequest, peer: Peer) -> DescribeActivityResponse:
            return await self.describe(request)

        async def record_times(request: DescribeRecordTimesRequest, peer: Peer) -> DescribeRecordTimesResponse:
            return await self.record_times(request)

        return {DescribeActivityRequest: activity, DescribeRecordTimesRequest: record_times}

    async def record_times(self, request: DescribeRecordTimesRequest) -> DescribeRecordTimesResponse:
        """The timestamps of records that this node holds, and the recent ends of partitions that it has led."""
        response = await describe_record_times(request, self._node)
        await self._slicer.run(self._ends.describe(request, response))
        return response

    async def describe(self, request: DescribeActivityRequest) -> DescribeActivityResponse:
        """Report the current offsets of this node's partitions and groups."""
        space = self._node.disk.space()
        metrics = self._listener.metrics
        described = DescribeActivityResponse(
            version=walrusmq.__version__,
            problems=self._unready(),
            warnings=[line.removeprefix("warning: ") for line in self._warnings()],
            free_disk_bytes=space.free_bytes,
            total_disk_bytes=space.total_bytes,
            bytes_received=metrics.bytes_received,
            bytes_sent=metrics.bytes_sent,
            connections=len(self._listener.connections),
            is_catching_up=self._is_catching_up(),
            repaired_bytes=metrics.repaired_bytes,
            disk_failures=[
                DiskFailure(node_id=node_id, problem=why) for node_id, why in self._node.cluster.failing_disks().items()
            ],
            unstored_age_ms=self._node.diagnostics.unstored_age_ms(),
            group_shards=ListedShards(count=0),
            transaction_shards=ListedShards(count=0),
        )
        if request.include_health:
            described.health = self._health()

        if (sealed := self._sealed()) is not None:
            self._add_repairs(described, sealed)

        # One list serves both steps, so a partition that arrives in between isn't reported without its transactions.
        led = list(self._led)
        if (transactions := self._node.transactions.started) is not None:
            await self._add_transactions(described, transactions)
            await self._add_hidden_offsets(described, led)
        elif copied := [partition for partition in led if partition.log.unused_offsets]:
            await self._add_hidden_offsets(described, copied)
        async for partitions in self._slicer.each(batches(led, PARTITIONS_PER_STEP)):
            _add_partitions(described.partitions, partitions)

        await self._add_groups(described)
        if (deliveries := self._node.shares.started) is not None:
            busy = islice((queue for queue in deliveries.queues() if queue.in_flight), MAX_IN_FLIGHT)
            async for queue in self._slicer.each(busy):
                held = InFlight(group_id=queue.group_id, topic=queue.topic, index=queue.partition)
                held.records = queue.in_flight
                held.first_free_offset = queue.first_free_offset
                described.in_flight.append(held)

            outcomes = deliveries.outcomes.report(int(self._node.awake.monotonic() * 1000))
            described.queue_outcomes = [reported async for reported in self._slicer.each(outcomes)]
        return described

    async def _add_transactions(self, described: DescribeActivityResponse, coordinator: TransactionCoordinator) -> None:
        shards = coordinator.shards.loaded
        opened = await self._slicer.run(coordinator.open_transactions())
        described.transaction_shards = _covered(coordinator.shards, shards)
        now_ms = coordinator.shards.now_ms()

        async for key, transaction in self._slicer.each(
            nlargest(MAX_TRANSACTIONS, opened, lambda entry: entry[1].open_ms(now_ms))
        ):
            if (open_ms := transaction.open_ms(now_ms)) >= LONG_TRANSACTION_MS:
                topics = [
                    TransactionTopic(topic=name, indexes=list(islice(indexes, MAX_TRANSACTION_PARTITIONS)))
                    for name, indexes in islice(transaction.partitions.items(), MAX_TRANSACTION_TOPICS)
                ]
                described.transactions.append(
                    LongTransaction(
                        transactional_id=key,
                        state=transaction.state.value,
                        open_ms=open_ms,
                        timeout_ms=transaction.timeout_ms,
                        topics=topics,
                    )
                )

    async def _add_hidden_offsets(self, described: DescribeActivityResponse, led: list[Partition]) -> None:
        scans = await self._hidden_offsets.scan([partition for partition in led if not is_internal(partition.topic)])
        room = max(1, MAX_HIDDEN_RUNS // max(1, sum(bool(scan.hidden) for scan in scans.values())))

        async for partition, scan in self._slicer.each(scans.items()):
            if (held_back := partition.high_watermark - partition.last_stable_offset) or scan.hidden:
                runs = list(scan.hidden)[-room:]
                described.transactional.append(
                    TransactionalPartition(
                        topic_id=partition.topic_id,
                        index=partition.index,
                        held_back=held_back,
                        hidden_firsts=[first for first, _ in runs],
                        hidden_ends=[end for _, end in runs],
                    )
                )

    def _add_repairs(self, described: DescribeActivityResponse, sealed: RepairServices) -> None:
        """Report the missing segments that are being copied here.

        A transfer is left out if this node already holds the segment.
        """
        if sealed.reconciler.is_stuck and sealed.reconciler.problem:
            described.repair_problems = [sealed.reconciler.problem]

        described.repairs = [
            Repair(
                topic_id=name.topic_id,
                partition=name.partition,
                segment_id=name.segment_id,
                source=transfer.source,
                done_bytes=transfer.done_bytes,
                size_bytes=transfer.held.segment.size_bytes,
            )
            for name, transfer in sealed.transfers.in_progress.items()
            if not self._store.holds(transfer.held.segment)
        ][:MAX_REPAIRS]

    async def _add_groups(self, described: DescribeActivityResponse) -> None:
        if OFFSETS_TOPIC not in self._node.image.topics_by_name:
            return

        # Groups may have moved here before any client has asked this node about one.
        await import_missing(["walrusmq.broker.groups.coordinator"])
        is_serving = not (self._led.is_starting or self._node.fetches.is_ending_waits)
        coordinator = self._node.groups() if is_serving else self._node.groups.started
        if coordinator is None:
            return

        shards = coordinator.shards.loaded
        groups = [group for shard in shards for group in shard.groups.values()]
        room = MAX_GROUP_OFFSETS
        most_active, running = await self._slicer.run(_most_active(groups, coordinator))

        async for group, active_ms in self._slicer.each(most_active):
            try:
                activity = _group_activity(group, coordinator)
                committed = coordinator.committed.of(group.group_id)
            except KafkaError:
                continue  # another node now coordinates it, and reports it

            activity.active_ms = active_ms
            if group.group_id == REDRIVE_CURSOR:
                await self._slicer.run(_add_settled(activity, committed))
            if group.group_type == "share":
                activity.shares = await self._slicer.run(self._share_offsets(cast("ShareGroup", group)))

            size = len(activity.members) + self._count_partitions(activity)
            if size <= room:
                room -= size
                described.groups.append(activity)
            else:
                described.groups_left_out += 1
                if activity.members:
                    described.running_groups_left_out += 1

        described.groups_left_out += len(groups) - len(most_active)
        described.running_groups_left_out += max(0, running - MAX_GROUPS)
        described.group_shards = _covered(coordinator.shards, shards)

    def _count_partitions(self, group: GroupActivity) -> int:
        """Count the partitions of a group's topics. Those without an offset have a lag too, so they need room."""
        counts = dict.fromkeys(group.subscribed, 1)
        counts |= {offsets.topic: len(offsets.indexes) for offsets in group.committed}
        counts |= {offsets.topic: len(offsets.indexes) for offsets in group.shares}

        topics = self._node.image.topics_by_name
        return sum(max(count, len(topics[name].partitions) if name in topics else 0) for name, count in counts.items())

    def _share_offsets(self, group: ShareGroup) -> Steps[list[ShareOffsets]]:
        """Report a share group's start offsets, and how many later records are done.

        The coordinator doesn't know where the partitions end, so the page computes the backlog from these numbers.
        """
        found = []
        subscribed = group.subscribed_topics()
        for topic_id, states in list(group.states.by_topic.items()):
            if (topic := self._node.image.topic(topic_id)) is None:
                continue

            found.append(offsets := ShareOffsets(topic=topic.name, is_dropped=is_dropped(topic.name, subscribed)))
            for index, state in list(states.items()):
                if state.start_offset >= 0 and index < len(topic.partitions):
                    start = max(state.start_offset, topic.partitions[index].log_start_offset)
                    offsets.indexes.append(index)
                    offsets.start_offsets.append(start)
                    gaps = gaps_of(topic.partitions[index], start)  # the page subtracts the gaps itself
                    offsets.done_counts.append(
                        count_between(start, LAST_OFFSET, gaps) - state.lag(start, LAST_OFFSET, gaps)
                    )
                yield

        return found


def _covered[S: Shard](shards: Shards[S], listed: list[S]) -> ListedShards:
    """Those of the listed shards that have stayed here meanwhile."""
    return ListedShards(
        count=shards.log.count, indexes=[shard.index for shard in listed if shards.is_up_to_date(shard)]
    )


def _add_partitions(columns: LedPartitions, partitions: Iterable[Partition]) -> None:
    for partition in partitions:
        columns.topic_ids.append(partition.topic_id)
        columns.indexes.append(partition.index)
        columns.segment_ids.append(partition.log.segment.id)
        columns.high_watermarks.append(partition.high_watermark)
        columns.open_bytes.append(partition.log.position)


def _most_active(groups: list[Group], coordinator: GroupCoordinator) -> Steps[tuple[list[tuple[Group, int]], int]]:
    """Choose `MAX_GROUPS`: first those with members, then those that were active last. Each comes with that time.

    Also returns how many of all the groups have members.
    """
    chosen: list[tuple[bool, int, int]] = []
    running = 0
    for place, group in enumerate(groups):
        shard = coordinator.shards.find(group.group_id)
        active_ms = 0
        if shard is not None:
            active_ms = shard.last_member_ms(group.group_id) or 0
            for partitions in list(shard.offsets.of(group.group_id).values()):
                latest_ms = max((commit.commit_ms for commit in partitions.values()), default=0)
                active_ms = max(active_ms, latest_ms)
                yield

        if group.has_members:
            running += 1

        # Without its cursor, all dead letters would seem to wait.
        rank = (group.has_members or group.group_id == REDRIVE_CURSOR, active_ms, -place)
        if len(chosen) < MAX_GROUPS:
            heappush(chosen, rank)
        else:
            heappushpop(chosen, rank)
        yield

    return [(groups[-place], active_ms) for _, active_ms, place in sorted(chosen, reverse=True)], running


def _group_activity(group: Group, coordinator: GroupCoordinator) -> GroupActivity:
    committed = coordinator.committed.of(group.group_id)
    left_ms = coordinator.shard(group.group_id).last_member_ms(group.group_id) or 0
    subscribed = None if group.group_type == "share" else group.subscribed_topics()

    return GroupActivity(
        group_id=group.group_id,
        state=group.state.value,
        generation=group.generation,
        group_type=group.group_type,
        subscribed=sorted(subscribed or ()),
        members=[
            GroupMember(client_id=member.client_id, client_host=member.client_host) for member in group.members.values()
        ],
        committed=[_group_offsets(topic, offsets, left_ms) for topic, offsets in committed.items()],
    )


def _add_settled(cursor: GroupActivity, committed: Mapping[str, Mapping[int, CommittedOffset]]) -> Steps[None]:
    for offsets in cursor.committed:
        for index, offset in zip(offsets.indexes, offsets.offsets, strict=True):
            commit = committed.get(offsets.topic, {}).get(index)
            metadata = "" if commit is None else commit.metadata or ""
            offsets.settled_ahead.append(RedriveCursor.of(offset, metadata).settled_ahead)
            yield


def _group_offsets(topic: str, offsets: Mapping[int, CommittedOffset], left_ms: int) -> GroupOffsets:
    latest = max(offsets.values(), key=attrgetter("commit_ms"))
    return GroupOffsets(
        topic=topic,
        indexes=list(offsets),
        offsets=[commit.offset for commit in offsets.values()],
        active_ms=max(latest.commit_ms, left_ms),
        is_standalone=latest.is_standalone and latest.commit_ms >= left_ms,
    )
