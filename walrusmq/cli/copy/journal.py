"""The journal of ``walrusmq copy``: a topic on the target that stores the progress of all copies into that cluster.

Its records are *waypoints* (see ``waypoints``), which map source offsets to target offsets. A *run* is one execution of
the command.
"""

from __future__ import annotations

import asyncio
import math
import secrets
from bisect import bisect_right
from collections.abc import AsyncIterator, Iterable
from dataclasses import dataclass, replace

from walrusmq.cli.copy.sides import Side, SideFailed
from walrusmq.cli.copy.waypoints import Key, Waypoint
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.consumer.isolation import READ_UNCOMMITTED
from walrusmq.client.encoding import NO_HEADERS, encode_batch
from walrusmq.client.metadata import NO_TOPIC_ID, TopicPartition
from walrusmq.client.offsets.gaps import joined
from walrusmq.client.offsets.lookups import EARLIEST, LATEST
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.records.compression import Codec
from walrusmq.runtime.timing import clocks

TOPIC = "_walrusmq_copy"
WHERE = TopicPartition(TOPIC, 0)
SETTINGS = {"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1"}
LOST = f"{TOPIC} was deleted on the target during the copy: delete the copied topics there to start again"
MAX_BOOKMARKS = 256
"""The size of the sparse index of a partition's waypoints. Others are found by scanning from the nearest entry."""
LEASE_S = 2.0
"""A run may write for this long after it last checked that no other run has taken over."""
TAKEOVER_S = 3.0
"""How long a new run waits after taking over: the old run's lease, plus time for its last batch to arrive."""
MAX_RENEWALS = 10


class Chain:
    """One partition's waypoints in memory: the last one, and a sparse index into the journal for the others."""

    def __init__(self, first: Waypoint, offset: int) -> None:
        self.last = first
        self.last_offset = offset
        self._bookmarks = [(first.source_offset, offset)]
        self._spacing = 1

    def add(self, waypoint: Waypoint, offset: int) -> None:
        """Add the next waypoint, which is at ``offset`` in the journal."""
        self.last = waypoint
        self.last_offset = offset
        if waypoint.number % self._spacing == 0:
            self._bookmarks.append((waypoint.source_offset, offset))
        if len(self._bookmarks) > MAX_BOOKMARKS:
            self._bookmarks = self._bookmarks[::2]
            self._spacing = 2 * self._spacing

    def where_to_look(self, source_offset: int) -> tuple[int, int]:
        """The range of journal offsets that holds the waypoint covering ``source_offset`` and the waypoint after it.

        The range begins with a waypoint of this partition.
        """
        at = max(bisect_right(self._bookmarks, source_offset, key=lambda bookmark: bookmark[0]), 1)
        last = self._bookmarks[at][1] if at < len(self._bookmarks) else self.last_offset
        return self._bookmarks[at - 1][1], last + 1


@dataclass(slots=True)
class _Search:
    """Scans a range of the journal for the waypoint that covers a source offset, and for the waypoint after it."""

    source_offset: int
    first: int
    end: int
    best: Waypoint | None = None
    following: Waypoint | None = None

    def consider(self, waypoint: Waypoint, offset: int) -> None:
        is_next = self.best is not None and waypoint.number == self.best.number + 1
        if offset == self.first or (is_next and waypoint.source_offset <= self.source_offset):
            self.best = waypoint
        elif is_next:
            self.end = offset
            self.following = waypoint


class Journal:
    """Writes waypoints to the journal, reads them back, and uses them to translate offsets.

    A waypoint is valid only if its number directly follows that of the partition's last valid waypoint. Duplicate and
    late waypoints are therefore ignored.

    The journal also fences concurrent runs. A partition belongs to the run that wrote its last waypoint, and a run
    stops when it sees another run's waypoint for one of its partitions.
    """

    def __init__(self, target: Side) -> None:
        self.chains: dict[Key, Chain] = {}
        self.run = secrets.token_hex(4)
        self._target = target
        self._claimed: set[Key] = set()
        self._end = 0
        self._lock = asyncio.Lock()
        self._seen_s = (-math.inf, -math.inf)
        self.exists = False

    async def open(self) -> None:
        """Read the waypoints of earlier runs."""
        try:
            await self._target.call(self._target.describe_topics(TOPIC))
        except SideFailed as failure:
            if failure.code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                raise
            return
        self.exists = True
        self._end = (await self._target.offsets([WHERE], EARLIEST, READ_UNCOMMITTED))[WHERE]
        await self.catch_up()

    async def create(self, replicas: int) -> None:
        """Create the topic, unless it exists."""
        if self.exists:
            return
        try:
            creation = self._target.create_topic(TOPIC, partitions=1, replication_factor=replicas, configs=SETTINGS)
            await self._target.call(creation)
        except SideFailed as failure:
            if failure.code != ErrorCode.TOPIC_ALREADY_EXISTS:
                raise
        self.exists = True

    def claim(self, key: Key) -> None:
        """From now on, it is an error if another run adds a waypoint for this partition."""
        self._claimed.add(key)

    async def catch_up(self) -> None:
        """Read the waypoints that have been added."""
        async with self._lock:
            await self._read_all()

    async def _read_all(self) -> None:
        asked_s = _clocks_s()
        await self._read_to((await self._target.offsets([WHERE], LATEST, READ_UNCOMMITTED))[WHERE])
        self._seen_s = asked_s

    async def hold_lease(self) -> None:
        """Renew the lease if necessary. Call this right before each write. Raises Failed if another run took over."""
        for _ in range(MAX_RENEWALS):
            if self._has_lease():
                return
            async with self._lock:
                if not self._has_lease():
                    await self._read_all()
        raise Failed("the target answers too slowly to rule out that another `walrusmq copy` writes: run it again")

    def _has_lease(self) -> bool:
        return all(now_s - seen_s < LEASE_S for now_s, seen_s in zip(_clocks_s(), self._seen_s, strict=True))

    async def add(self, waypoint: Waypoint) -> None:
        """Store a waypoint. It is ignored if a delayed earlier attempt has already stored one with the same number."""
        waypoint = replace(waypoint, run=self.run)
        batch = encode_batch([clocks.wall_ms(), None, waypoint.encode(), NO_HEADERS], Codec.LZ4, -1, -1, -1)
        known_end = self._end
        offset = await self._target.retried(f"writing to {TOPIC}", lambda: self._target.produce(WHERE, batch))
        if offset < known_end:
            raise Failed(LOST)
        async with self._lock:
            await self._read_to(offset)
            if self._end == offset:
                self._apply(waypoint, offset)

    async def _read_to(self, end: int) -> None:
        async for offset, waypoint in self._waypoints(self._end, end):
            self._apply(waypoint, offset)
        self._end = max(self._end, end)

    def _apply(self, waypoint: Waypoint, offset: int) -> None:
        chain = self.chains.get(waypoint.key)
        if waypoint.number == (0 if chain is None else chain.last.number + 1):
            if waypoint.key in self._claimed and waypoint.run != self.run:
                raise Failed(f"another `walrusmq copy` is writing to {waypoint.key[0]} on the target: let one finish")
            if chain is None:
                self.chains[waypoint.key] = Chain(waypoint, offset)
            else:
                chain.add(waypoint, offset)
        self._end = offset + 1

    async def _waypoints(self, start: int, end: int) -> AsyncIterator[tuple[int, Waypoint]]:
        async for _, batch in self._target.batches(WHERE, NO_TOPIC_ID, start, end, READ_UNCOMMITTED):
            if batch is None:
                continue

            for record in self._target.records_in(WHERE, batch):
                try:
                    yield record.offset, Waypoint.decode(record.value)
                except ValueError:
                    raise Failed(
                        f"{TOPIC} on the target has a record at offset {record.offset} that this version of "
                        "`walrusmq copy` didn't write: delete that topic and the copied ones to start again"
                    ) from None

    async def translate(self, places: Iterable[tuple[Key, int]]) -> dict[tuple[Key, int], int]:
        """For each partition and source offset, the target's offset of the first copied record at or after it.

        A waypoint applies only up to the next waypoint. For the last waypoint, the caller must cap the result at the
        target's end.
        """
        found = {}
        searches = dict[Key, list[_Search]]()
        for key, source_offset in places:
            chain = self.chains[key]
            if chain.last.keeps_offsets:
                found[key, source_offset] = source_offset
            elif source_offset >= chain.last.source_offset or chain.last.number == 0:
                found[key, source_offset] = chain.last.target_offset + chain.last.count_before(source_offset)
            else:
                searches.setdefault(key, []).append(_Search(source_offset, *chain.where_to_look(source_offset)))

        for start, end in joined([(search.first, search.end) for some in searches.values() for search in some]):
            async for offset, waypoint in self._waypoints(start, end):
                for search in searches.get(waypoint.key, ()):
                    if search.first <= offset < search.end:
                        search.consider(waypoint, offset)

        for key, some in searches.items():
            for search in some:
                if search.best is None or search.following is None:
                    raise Failed(f"records of {TOPIC} were deleted on the target, so offsets can't be translated")
                planned = search.best.target_offset + search.best.count_before(search.source_offset)
                found[key, search.source_offset] = min(planned, search.following.target_offset)

        return found


def _clocks_s() -> tuple[float, float]:
    """Read both clocks, since the monotonic clock stops during a suspend, and the wall clock can be set back."""
    return clocks.steady_s(), clocks.wall_s()
