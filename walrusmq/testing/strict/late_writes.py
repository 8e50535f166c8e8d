"""Holds back what Kafka writes only after it has answered: a transaction's markers, and the replicas of ``acks=1``."""

import asyncio
import time
from collections.abc import Callable, Container, Hashable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple, cast

from walrusmq.broker.server.handling import when_ready
from walrusmq.runtime.limits.bounded_dict import BoundedDict
from walrusmq.runtime.timing import clocks
from walrusmq.testing.faults.aims import api_name, topic_name
from walrusmq.testing.polling import POLL_S
from walrusmq.testing.state.contents import OWN_CLIENT_ID
from walrusmq.testing.strict.delays import Delay
from walrusmq.testing.strict.notes import NOTES, Note, library_in, note_effect, quoted

if TYPE_CHECKING:
    from walrusmq.broker.handlers.context import Context
    from walrusmq.broker.replication.stream import ReplicatedSegment, Stream
    from walrusmq.broker.transactions.markers import PendingMarkers
    from walrusmq.segments.leader.partition import Partition
    from walrusmq.testing.faults.injection import Handler

HOLD_S = 0.5
"""Longer than a commit waits for its markers, and shorter than a test cluster lets a follower lag."""
SETTLE_S = 2.0
"""How long the kit waits for held writes. Their node may be paused or dead."""
MAX_PRODUCERS = 10_000
MAX_TOPICS = 100
ALL = -1


class _Hold(NamedTuple):
    loop: asyncio.AbstractEventLoop
    go_on: Callable[[], None]


class Holds:
    """The writes that are held back, on any node. Any thread may release them."""

    def __init__(self) -> None:
        self._held: dict[Hashable, _Hold] = {}
        self._are_done: dict[Hashable, Callable[[], bool]] = {}

    def hold(self, key: Hashable, go_on: Callable[[], None]) -> None:
        """Call ``go_on`` in this thread after `HOLD_S`, or when the key is released."""
        self.release(key)
        hold = self._held[key] = _Hold(asyncio.get_running_loop(), go_on)
        hold.loop.call_later(HOLD_S, self._end, key, hold)

    def _end(self, key: Hashable, hold: _Hold) -> None:
        if self._held.get(key) is hold:
            self.release(key)

    def await_too(self, key: Hashable, is_done: Callable[[], bool]) -> None:
        """Make `settle` wait for this. It replaces the key's earlier condition."""
        self._forget({other: check for other, check in self._are_done.copy().items() if check()})
        self._are_done[key] = is_done

    def release(self, key: Hashable) -> None:
        if (hold := self._held.pop(key, None)) is not None:
            with suppress(RuntimeError):  # its host is closed
                hold.loop.call_soon_threadsafe(hold.go_on)

    def settle(self) -> None:
        """Release all, and wait until they have taken effect. Call it outside the nodes' threads."""
        for _ in self._settling():
            time.sleep(POLL_S)

    async def settle_async(self) -> None:
        """Like `settle`, in a node's thread."""
        for _ in self._settling():
            await asyncio.sleep(POLL_S)

    def _settling(self) -> Iterator[None]:
        for key in self._held.copy():
            self.release(key)

        conditions = self._are_done.copy()
        ends_s = clocks.steady_s() + SETTLE_S
        while not all(is_done() for is_done in conditions.values()) and clocks.steady_s() < ends_s:
            yield
        self._forget(conditions)

    def _forget(self, conditions: Mapping[Hashable, Callable[[], bool]]) -> None:
        for key, is_done in conditions.items():
            if self._are_done.get(key) is is_done:
                self._are_done.pop(key, None)


class LateMarkers:
    """A `Watcher` for all nodes. The producer's next transaction has to wait for the markers, so it releases them."""

    def __init__(self, holds: Holds, delays: Container[Delay]) -> None:
        self._holds = holds
        self._delays = delays
        self._ending: BoundedDict[int, tuple[str, Context]] = BoundedDict(MAX_PRODUCERS)
        """The producers whose request for an end is in progress, with their transactional ids."""

    def __call__(self, serve: Handler, request: Any, context: Context) -> Any:
        name = getattr(request, "transactional_id", None) or getattr(request, "v3_and_below_transactional_id", None)
        if not name or context.client_id == OWN_CLIENT_ID:
            return serve(request, context)

        self._holds.release(name)
        if api_name(request) != "EndTxn" or Delay.TRANSACTIONS not in self._delays:
            return serve(request, context)

        def conclude(response: Any) -> Any:
            self._ending.pop(request.producer_id, None)  # if it has failed, the kit may abort this transaction
            return response

        self._ending[request.producer_id] = name, context
        context.node.transaction_peers().markers.gate = self._hold
        return when_ready(serve(request, context), conclude)

    def _hold(self, markers: PendingMarkers, send: Callable[[], None]) -> None:
        if (ending := self._ending.pop(markers.marker.producer_id, None)) is None:
            send()
            return

        name, context = ending
        text = f"showed the end of a transaction of {quoted(name)} only after it was answered"
        note_effect(Delay.TRANSACTIONS, text, context)
        self._holds.await_too(name, lambda: markers.is_cancelled or not markers.unacknowledged)
        self._holds.hold(name, send)


class HastyWrites:
    """One node's `Watcher` of producers that don't wait for all replicas. Without the delay, it only remembers them.

    A node has one stream to its followers. So the hold ends as soon as anything else needs them, such as a commit.
    """

    def __init__(self, holds: Holds, delays: Container[Delay]) -> None:
        self._holds = holds
        self._delays = delays
        self._topics: BoundedDict[str, tuple[int, str]] = BoundedDict(MAX_TOPICS)
        """The replicated topics that have got such writes from this node, with their ``acks`` and their library."""
        self._partitions: set[Partition] = set()
        """Those whose followers may lack such writes."""
        self._paused: Stream | None = None
        """The stream, from the start of a hold until it has sent what was held."""

    def __call__(self, serve: Handler, request: Any, context: Context) -> Any:
        if type(request).__name__ != "ProduceRequest" or len(context.node.image.nodes) == 1:
            return serve(request, context)

        partitions = [] if request.acks == ALL else _replicated_partitions(request, context)
        for partition in partitions:
            self._topics[partition.topic] = request.acks, library_in(context)

        if not partitions or Delay.REPLICATION not in self._delays:
            self._holds.release(self)
            return serve(request, context)
        return self._replicate_late(partitions, serve, request, context)

    def note_death(self) -> None:
        """The test kills this node, and others take over."""
        for topic, (acks, library) in list(self._topics.items()):
            what = f"a leader of {quoted(topic)}, to which a producer has written with acks={acks}"
            if Delay.REPLICATION in self._delays:
                text = f"let {what}, die with the records of its last {HOLD_S:g} s"
                NOTES.add(Note(Delay.REPLICATION.value, text, library=library))
            else:
                text = f"Kafka may lose acknowledged records when the test kills {what}: use acks=all"
                NOTES.add(Note("acks", text, is_remark=True))
        self._topics.clear()

    def _replicate_late(self, partitions: list[Partition], serve: Handler, request: Any, context: Context) -> Any:
        """Keep the batches from the followers for a moment. A strict node acknowledges them without its followers."""
        stream = cast("ReplicatedSegment", partitions[0].followers).stream
        if self._paused is not stream:
            self._partitions = set(filter(_lacks_replicas, self._partitions))
            self._pause(stream, context.node.led)
        self._partitions.update(partitions)

        for topic in {partition.topic for partition in partitions}:
            what = f"records of {quoted(topic)} with acks={request.acks}"
            note_effect(Delay.REPLICATION, f"kept {what} from followers and consumers for up to {HOLD_S:g} s", context)

        def await_replicas(response: Any) -> Any:
            for partition in partitions:
                self._holds.await_too(partition, partial(_has_shown, partition, partition.log_end_offset))
            return response

        return when_ready(serve(request, context), await_replicas)

    def _pause(self, stream: Stream, led: Iterable[Partition]) -> None:
        loop = asyncio.get_running_loop()
        timer: asyncio.TimerHandle

        def release_if_needed() -> None:
            nonlocal timer
            timer = loop.call_later(POLL_S, release_if_needed)
            if any(map(self._needs_followers, led)):
                self._holds.release(self)

        def resume() -> None:
            timer.cancel()
            stream.resume()
            loop.call_soon(allow_next_hold)  # after the stream has sent, or a busy producer would never let it

        def allow_next_hold() -> None:
            if self._paused is stream:
                self._paused = None

        timer = loop.call_later(POLL_S, release_if_needed)
        self._paused = stream
        stream.pause()
        self._holds.hold(self, resume)

    def _needs_followers(self, partition: Partition) -> bool:
        """Whether a write or a seal waits for them."""
        return _lacks_replicas(partition) and not (partition in self._partitions and partition.is_open)


def _replicated_partitions(request: Any, context: Context) -> list[Partition]:
    """A request's partitions in their order. Empty unless this node leads and replicates all of them."""
    partitions = []
    for topic in request.topic_data:
        for data in topic.partition_data:
            partition = context.node.led.get(topic_name(topic, context), data.index)
            if partition is None or partition.followers is None:
                return []
            partitions.append(partition)
    return partitions


def _lacks_replicas(partition: Partition) -> bool:
    return partition.followers is not None and not _has_shown(partition, partition.log_end_offset)


def _has_shown(partition: Partition, offset: int) -> bool:
    return partition.is_gone or partition.high_watermark >= offset
