"""Holds back what Kafka writes only after it has answered: a transaction's markers, and the replicas of ``acks=1``."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Hashable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple, cast

from walrusmq.broker.server.handling import when_ready
from walrusmq.runtime.limits.bounded_dict import BoundedDict
from walrusmq.runtime.timing.clock import perf_counter
from walrusmq.testing.faults.aims import topic_name
from walrusmq.testing.polling import POLL_S
from walrusmq.testing.state.contents import OWN_CLIENT_ID
from walrusmq.testing.strict.notes import NOTES, Note, quoted

if TYPE_CHECKING:
    from walrusmq.broker.handlers.context import Context
    from walrusmq.broker.replication.stream import ReplicatedSegment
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

    def __contains__(self, key: Hashable) -> bool:
        return key in self._held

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
        self._are_done = {other: check for other, check in self._are_done.copy().items() if not check()}
        self._are_done[key] = is_done

    def release(self, key: Hashable) -> None:
        if (hold := self._held.pop(key, None)) is not None:
            with suppress(RuntimeError):  # its host is closed
                hold.loop.call_soon_threadsafe(hold.go_on)

    def settle(self) -> None:
        """Release all, and wait until they have taken effect. Call it outside the nodes' threads."""
        for key in self._held.copy():
            self.release(key)

        conditions, self._are_done = self._are_done, {}
        ends_s = perf_counter() + SETTLE_S
        while not all(is_done() for is_done in conditions.copy().values()) and perf_counter() < ends_s:
            time.sleep(POLL_S)


class LateMarkers:
    """A `Watcher` for all nodes. The producer's next transaction has to wait for the markers, so it releases them."""

    def __init__(self, holds: Holds) -> None:
        self._holds = holds
        self._ending: BoundedDict[int, str] = BoundedDict(MAX_PRODUCERS)
        """The transactional ids of the producers that have asked for an end, and whose markers aren't due yet."""

    def __call__(self, serve: Handler, request: Any, context: Context) -> Any:
        name = getattr(request, "transactional_id", None) or getattr(request, "v3_and_below_transactional_id", None)
        if name and context.client_id != OWN_CLIENT_ID:
            self._holds.release(name)
            if type(request).__name__ == "EndTxnRequest":
                self._ending[request.producer_id] = name
                context.node.transaction_peers().markers.gate = self._hold
        return serve(request, context)

    def _hold(self, markers: PendingMarkers, send: Callable[[], None]) -> None:
        if (name := self._ending.pop(markers.marker.producer_id, None)) is None:
            send()
            return

        NOTES.add(Note("late markers", f"showed the end of a transaction of {quoted(name)} only after it was answered"))
        self._holds.hold(name, send)
        self._holds.await_too(name, lambda: markers.is_cancelled or not markers.unacknowledged)


class HastyWrites:
    """One node's `Watcher` of producers that don't wait for all replicas. Without ``holds``, it only remembers them."""

    def __init__(self, holds: Holds | None) -> None:
        self._holds = holds
        self._topics: BoundedDict[str, int] = BoundedDict(MAX_TOPICS)
        """The replicated topics that have got such writes from this node, with their ``acks``."""

    def __call__(self, serve: Handler, request: Any, context: Context) -> Any:
        if type(request).__name__ != "ProduceRequest" or len(context.node.image.nodes) == 1:
            return serve(request, context)

        partitions = [] if request.acks == ALL else _replicated_partitions(request, context)
        for partition in partitions:
            self._topics[partition.topic] = request.acks

        if self._holds is None:
            return serve(request, context)
        if not partitions:
            self._holds.release(self)
            return serve(request, context)
        return self._replicate_late(self._holds, partitions, serve, request, context)

    def note_death(self) -> None:
        """The test kills this node, and others take over."""
        for topic, acks in list(self._topics.items()):
            what = f"a leader of {quoted(topic)}, to which a producer has written with acks={acks}"
            if self._holds is None:
                text = f"Kafka may lose acknowledged records when the test kills {what}: use acks=all"
                NOTES.add(Note("acks", text, is_remark=True))
            else:
                NOTES.add(Note("acks", f"let {what}, die with the records of its last {HOLD_S:g} s: use acks=all"))
        self._topics.clear()

    def _replicate_late(
        self, holds: Holds, partitions: list[Partition], serve: Handler, request: Any, context: Context
    ) -> Any:
        """Keep the batches from the followers for a moment. A strict node acknowledges them without its followers."""
        if self not in holds:
            stream = cast("ReplicatedSegment", partitions[0].followers).stream
            stream.pause()
            holds.hold(self, stream.resume)

        def await_replicas(response: Any) -> Any:
            for partition in partitions:
                holds.await_too(partition, partial(_has_shown, partition, partition.log_end_offset))
            return response

        return when_ready(serve(request, context), await_replicas)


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


def _has_shown(partition: Partition, offset: int) -> bool:
    return partition.is_gone or partition.high_watermark >= offset
