"""Connects partitions' leaders with the coordinators of share groups, on this node or another.

A *share state* is a group's progress in one partition. The coordinator stores it. The partition's leader first *claims*
it, which fences earlier leaders, and then writes updates. The coordinator tells the leader when a state is *void*,
because an administrator has reset or deleted it. It also asks leaders for their end offsets, to compute the lag.
"""

import asyncio
import logging
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from walrusmq.broker.cluster.peer_handlers import AnswerHere
from walrusmq.broker.coordination.state_log import state_partition
from walrusmq.broker.groups.share.share_state import Claim, ShareKey, ShareState, Update, pack_runs
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.pacing.batcher import NodeBatcher
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import (
    CoordinatorLoadInProgress,
    CoordinatorNotAvailable,
    GroupIdNotFound,
    KafkaError,
    NotCoordinator,
    error_for,
)
from walrusmq.protocol.messages.internal.change_share_states import (
    ChangeShareStatesRequest,
    ChangeShareStatesResponse,
    ShareStateAnswer,
    ShareStateChange,
)
from walrusmq.protocol.messages.internal.describe_ends import DescribeEndsRequest, DescribeEndsResponse
from walrusmq.protocol.messages.internal.void_share_states import VoidShareStatesRequest, VoidShareStatesResponse
from walrusmq.runtime.timing.backoff import doubling_pauses_s
from walrusmq.runtime.timing.time_slicer import batches
from walrusmq.runtime.work.tasks import Tasks

if TYPE_CHECKING:
    from walrusmq.broker.cluster.cluster import Cluster
    from walrusmq.broker.groups.assigned.assignors import PartitionId
    from walrusmq.broker.groups.coordinator import GroupCoordinator
    from walrusmq.broker.groups.share_groups import Changed
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.partitions.led_partitions import LedPartitions

logger = logging.getLogger("walrusmq.groups")

#: The limit on changes in one request, and in one call to a local group. Even the largest states then fit into a frame.
MAX_CHANGES = 128
#: The limit on requests in flight to one node.
MAX_REQUESTS = 8
#: The timeout for a change at another node, including the time that it is queued here. Slow disks get more.
CHANGE_TIMEOUT_S = 6.0
#: The pauses between tries of a claim while the coordinator moves or loads.
RETRY_PAUSES_S = doubling_pauses_s(0.002, 0.4, count=9)
#: How long a coordinator waits for a leader. A missing answer is tolerated.
LEADER_TIMEOUT_MS = 1000
#: The limit on partitions in one request for end offsets.
MAX_PARTITIONS = 200

TRY_AGAIN = (NotCoordinator, CoordinatorNotAvailable, CoordinatorLoadInProgress)
"""The errors of a coordinator that is moving or slow. A write may have been stored all the same."""
UNKNOWN = -1


class Ends(NamedTuple):
    """Where a partition begins and ends, and how many of its records a group has locked."""

    log_start_offset: int
    high_watermark: int
    in_flight: int = UNKNOWN


class LedQueues(Protocol):
    """The share states that this node has loaded as the leader of their partitions (``shares/deliveries.py``)."""

    def void(self, key: ShareKey, state_epoch: int) -> None:
        """Drop a state that was reset or deleted, unless it was claimed after ``state_epoch``."""

    def count_locked(self, key: ShareKey) -> int:
        """How many of the partition's records the group's members hold."""


class ShareStore:
    """Carries share states between leaders and coordinators. A claim fences all earlier claims and their writes."""

    def __init__(
        self,
        parts: NodeParts,
        led: LedPartitions,
        cluster: Cluster,
        coordinator: Callable[[], GroupCoordinator],
        queues: Callable[[], LedQueues | None],
    ) -> None:
        """``coordinator`` starts the group coordinator if needed. ``queues`` returns None before any ShareFetch."""
        self._queues = queues
        self._me = parts.me
        self._image = parts.image
        self._slicer = parts.slicer
        self._change_timeout_s = partial(parts.disk.scaled_timeout_s, CHANGE_TIMEOUT_S, steps=2)
        self._led = led
        self._cluster = cluster
        self._coordinator = coordinator
        self._sequences = count(1)
        self._gathered: dict[str, list[tuple[PartitionId, Claim | Update, Changed]]] = defaultdict(list)
        """By group: the changes that will be passed on in the next iteration of the loop."""
        self._batcher = NodeBatcher(self._request, MAX_CHANGES, MAX_REQUESTS)
        self._tasks = Tasks(logger)
        self._is_stopped = False

    async def stop(self) -> None:
        """Fail all changes that wait for other nodes, and take no more."""
        self._is_stopped = True
        await self._tasks.end()

    async def claim(self, key: ShareKey, leader_epoch: int) -> ShareState:
        """Read a state, and fence all earlier claims and their writes.

        Raises FencedLeaderEpoch, GroupIdNotFound, GroupMaxSizeReached, UnknownTopicId, and one of `TRY_AGAIN`.
        """
        pauses_s = iter(RETRY_PAUSES_S)
        while True:
            claimed: asyncio.Future[ShareState | KafkaError] = asyncio.get_running_loop().create_future()
            self._gather(key, Claim(leader_epoch), partial(_settle, claimed))
            outcome = await claimed
            if isinstance(outcome, ShareState):
                return outcome
            if not isinstance(outcome, TRY_AGAIN) or (pause_s := next(pauses_s, None)) is None:
                raise type(outcome)(str(outcome))  # raise a copy: other waiters may have the same exception
            await asyncio.sleep(pause_s)

    def write(
        self,
        key: ShareKey,
        state_epoch: int,
        start_offset: int,
        runs: Iterable[tuple[int, int, int, int]],
        done: Callable[[KafkaError | None], None],
    ) -> None:
        """Replace a claimed state. ``done`` is always called, and never before this returns.

        After FencedStateEpoch, the state must be claimed again. Other errors are those of `claim`.
        """
        update = Update(state_epoch, next(self._sequences), start_offset, pack_runs(runs))
        self._gather(key, update, lambda outcome: done(outcome if isinstance(outcome, KafkaError) else None))

    async def tell_leaders(self, group_id: str, states: Mapping[PartitionId, ShareState]) -> None:
        """Tell the leaders that these states are void. A leader that misses this is fenced at its next write."""

        async def tell(node_id: int, partitions: list[PartitionId]) -> None:
            request = VoidShareStatesRequest(
                group_id=group_id,
                topic_ids=[topic_id for topic_id, _ in partitions],
                indexes=[index for _, index in partitions],
                state_epochs=[states[partition].state_epoch for partition in partitions],
            )
            await self._ask_leader(node_id, request, self.void)

        await asyncio.gather(*(tell(leader, led) for leader, led in self._by_leader(states).items()))

    async def ends(self, partitions: Iterable[PartitionId], group_id: str = "") -> dict[PartitionId, Ends]:
        """Ask the leaders where partitions begin and end. Partitions whose leader doesn't answer are left out."""
        found: dict[PartitionId, Ends] = {}
        silent: set[int] = set()

        async def ask(node_id: int, some: list[PartitionId]) -> None:
            request = DescribeEndsRequest(
                topic_ids=[topic_id for topic_id, _ in some], indexes=[index for _, index in some]
            )
            request.group_id = group_id
            response = await self._ask_leader(node_id, request, self.describe_ends)
            if response is None:
                silent.add(node_id)
                return
            in_flight = response.in_flight or [UNKNOWN] * len(some)
            answers = zip(
                some,
                map(Ends, response.log_start_offsets, response.high_watermarks, in_flight, strict=False),
                strict=True,
            )
            found.update((partition, ends) for partition, ends in answers if ends.high_watermark != UNKNOWN)

        async for batch in self._slicer.each(batches(list(partitions), MAX_PARTITIONS)):
            by_leader = self._by_leader(batch)
            await asyncio.gather(*(ask(leader, led) for leader, led in by_leader.items() if leader not in silent))
        return found

    async def change(self, request: ChangeShareStatesRequest) -> ChangeShareStatesResponse:
        """As the coordinator, store the claims and updates of a leader on another node."""
        if any(change.is_claim for change in request.changes):
            await self._cluster.has_applied(request.applied_index)

        by_group: dict[str, list[tuple[PartitionId, Claim | Update, Changed]]] = defaultdict(list)
        outcomes: list[asyncio.Future[ShareState | KafkaError]] = []
        for requested in request.changes:
            outcomes.append(asyncio.get_running_loop().create_future())
            partition = requested.topic_id, requested.partition
            by_group[requested.group_id].append((partition, _change_in(requested), partial(_settle, outcomes[-1])))

        for group_id, changes in by_group.items():
            self._coordinator().shares.change(group_id, changes)

        answers = [_answer(change, await outcome) for change, outcome in zip(request.changes, outcomes, strict=True)]
        return ChangeShareStatesResponse(answers=answers)

    async def void(self, request: VoidShareStatesRequest) -> VoidShareStatesResponse:
        """As a leader, drop the states that the coordinator has reset or deleted."""
        for topic_id, index, epoch in zip(request.topic_ids, request.indexes, request.state_epochs, strict=False):
            if (queues := self._queues()) is not None:
                queues.void(ShareKey(request.group_id, topic_id, index), epoch)
        return VoidShareStatesResponse()

    async def describe_ends(self, request: DescribeEndsRequest) -> DescribeEndsResponse:
        """As a leader, tell a coordinator where each partition begins and ends."""
        response = DescribeEndsResponse()
        async for topic_id, index in self._slicer.each(zip(request.topic_ids, request.indexes, strict=False)):
            partition = self._led.get(topic_id, index)
            response.log_start_offsets.append(UNKNOWN if partition is None else partition.log_start_offset)
            response.high_watermarks.append(UNKNOWN if partition is None else partition.high_watermark)
            if request.group_id:
                queues = self._queues()
                key = ShareKey(request.group_id, topic_id, index)
                response.in_flight.append(0 if queues is None else queues.count_locked(key))
        return response

    def _gather(self, key: ShareKey, change: Claim | Update, changed: Changed) -> None:
        if not self._gathered:
            asyncio.get_running_loop().call_soon(self._slicer.work_off, self._pass_on)
        self._gathered[key.group_id].append(((key.topic_id, key.partition), change, changed))

    def _pass_on(self) -> bool:
        """Send one batch of a group's changes to its coordinator. Returns whether more are waiting."""
        if not self._gathered:
            return False

        group_id = next(iter(self._gathered))
        changes = self._gathered.pop(group_id)
        if len(changes) > MAX_CHANGES:
            self._gathered[group_id] = changes[MAX_CHANGES:]
            changes = changes[:MAX_CHANGES]

        try:
            node_id = self._coordinator_of(group_id)
        except KafkaError as error:
            for _, _, changed in changes:
                changed(error)
        else:
            if node_id == self._me.node_id:
                self._coordinator().shares.change(group_id, changes)
            else:
                for partition, change, changed in changes:
                    sending = self._send(node_id, _message(group_id, partition, change), changed)
                    self._tasks.run(sending, "changing a share state")
        return bool(self._gathered)

    def _coordinator_of(self, group_id: str) -> int:
        image = state_partition(self._image, OFFSETS_TOPIC, group_id)
        if image is None and len(self._image.nodes) == 1:  # in a cluster, this node may not know the topic yet
            raise GroupIdNotFound(f"Group {group_id} not found.")
        if self._is_stopped or image is None or not self._image.has_leader(image):
            raise CoordinatorNotAvailable(f"group {group_id} has no coordinator now")
        return image.open.leader

    async def _send(self, node_id: int, change: ShareStateChange, changed: Changed) -> None:
        outcome: ShareState | KafkaError = CoordinatorNotAvailable(f"the request to node {node_id} was given up")
        try:
            async with asyncio.timeout(self._change_timeout_s()):
                outcome = _outcome(change, await self._batcher.call(node_id, change))
        except (TransportError, KafkaError, TimeoutError) as error:
            outcome = CoordinatorNotAvailable(f"node {node_id} didn't answer: {error}")
        finally:
            changed(outcome)

    async def _request(self, node_id: int, changes: list[ShareStateChange]) -> list[ShareStateAnswer]:
        request = ChangeShareStatesRequest(applied_index=self._image.applied_index, changes=changes)
        timeout_ms = round(self._change_timeout_s() * 1000)
        response: ChangeShareStatesResponse = await self._cluster.call(node_id, request, timeout_ms)
        return response.answers

    def _by_leader(self, partitions: Iterable[PartitionId]) -> dict[int, list[PartitionId]]:
        by_leader = defaultdict(list)
        for topic_id, index in partitions:
            topic = self._image.topics.get(topic_id)
            if topic is not None and index < len(topic.partitions) and self._image.has_leader(topic.partitions[index]):
                by_leader[topic.partitions[index].open.leader].append((topic_id, index))
        return by_leader

    async def _ask_leader(self, node_id: int, request: Any, here: AnswerHere) -> Any:
        """Return the leader's response, or None if the request fails."""
        try:
            return await self._cluster.call(node_id, request, LEADER_TIMEOUT_MS, here)
        except (TransportError, KafkaError) as error:
            logger.info("node %d didn't answer a share group's coordinator: %s", node_id, error)
            return None


def _settle(future: asyncio.Future[ShareState | KafkaError], outcome: ShareState | KafkaError) -> None:
    if not future.done():
        future.set_result(outcome)


def _message(group_id: str, partition: PartitionId, change: Claim | Update) -> ShareStateChange:
    message = ShareStateChange(group_id=group_id, topic_id=partition[0], partition=partition[1])
    if isinstance(change, Claim):
        message.is_claim = True
        message.leader_epoch = change.leader_epoch
    else:
        message.state_epoch, message.sequence, message.start_offset, message.runs = change
    return message


def _change_in(message: ShareStateChange) -> Claim | Update:
    if message.is_claim:
        return Claim(message.leader_epoch)
    return Update(message.state_epoch, message.sequence, message.start_offset, bytes(message.runs))


def _answer(change: ShareStateChange, outcome: ShareState | KafkaError) -> ShareStateAnswer:
    if isinstance(outcome, KafkaError):
        return ShareStateAnswer(error_code=int(outcome.code), error_message=str(outcome))
    if not change.is_claim:
        return ShareStateAnswer()
    return ShareStateAnswer(
        state_epoch=outcome.state_epoch, start_offset=outcome.start_offset, runs=outcome.packed_runs
    )


def _outcome(change: ShareStateChange, answer: ShareStateAnswer) -> ShareState | KafkaError:
    if answer.error_code:
        return error_for(answer.error_code, answer.error_message or "")
    return ShareState(answer.state_epoch, change.leader_epoch, 0, answer.start_offset, bytes(answer.runs))
