"""The journal of ``walrusmq copy``: a topic on the target that stores the progress of all copies into that cluster.

Its records are *waypoints* (see ``waypoints``), which map source offsets to target offsets, and the states of topics
(see ``topic_states``). A *run* is one execution of the command.
"""

import asyncio
import math
import secrets
from bisect import bisect_right
from collections.abc import AsyncIterator, Iterable
from dataclasses import dataclass, replace
from typing import Any

from walrusmq.cli.copy.merged import Merged
from walrusmq.cli.copy.sides import Side, SideFailed
from walrusmq.cli.copy.topic_states import TopicState
from walrusmq.cli.copy.waypoints import Key, TopicKey, Waypoint
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.consumer.isolation import READ_UNCOMMITTED
from walrusmq.client.encoding import NO_HEADERS, Unsent, encode_batch
from walrusmq.client.metadata import NO_TOPIC_ID, TopicPartition
from walrusmq.client.offsets.gaps import joined
from walrusmq.client.offsets.lookups import EARLIEST, LATEST
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.records.compression import Codec
from walrusmq.runtime.timing import clocks

TOPIC = "_walrusmq_copy"
WHERE = TopicPartition(TOPIC, 0)
SETTINGS = {"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1"}
LOST = f"{TOPIC} was deleted on the target during the copy, so the copied topics can't be continued"
MAX_BOOKMARKS = 256
"""The size of the sparse index of a partition's waypoints. Others are found by scanning from the nearest entry."""
LEASE_S = 2.0
"""A run may write for this long after it last checked that no other run has taken over."""
TAKEOVER_S = 3.0
"""How long a new run waits after taking over: the old run's lease, plus time for its last batch to arrive."""
MAX_RENEWALS = 10
BATCH_BYTES = 256 << 10


class JournalFailed(Failed):
    """No topic can go on."""


class TakenOver(Failed):
    """Another run has a topic now."""


class Chain:
    """One partition's waypoints in memory: the first, the last, and a sparse index into the journal for the others."""

    def __init__(self, first: Waypoint, offset: int, previous: Chain | None) -> None:
        """``previous`` has the waypoints from before the topic last went the other way."""
        self._previous = previous
        self.first = self.last = first
        self.last_offset = offset
        self._bookmarks = [(first.source_offset, first.target_offset, offset)]
        self._spacing = 1

    def add(self, waypoint: Waypoint, offset: int) -> None:
        """Add the next waypoint, which is at ``offset`` in the journal."""
        self.last = waypoint
        self.last_offset = offset
        if waypoint.number % self._spacing == 0:
            self._bookmarks.append((waypoint.source_offset, waypoint.target_offset, offset))
        if len(self._bookmarks) > MAX_BOOKMARKS:
            self._bookmarks = self._bookmarks[::2]
            self._spacing = 2 * self._spacing

    def before(self, offset: int, *, is_back: bool) -> Chain:
        """The last chain that begins before an offset, or else the first. See `where_to_look`."""
        chain = self
        while chain._previous is not None and _begins_at(chain.first, is_back) >= offset:
            chain = chain._previous
        return chain

    def where_to_look(self, offset: int, *, is_back: bool) -> tuple[int, int]:
        """The range of the journal that holds the waypoint covering ``offset``, and the waypoint after it.

        The offset is the source's, or with ``is_back`` the target's. The range begins with a waypoint of this chain.
        """
        at = max(bisect_right(self._bookmarks, offset, key=lambda bookmark: bookmark[is_back]), 1)
        last = self._bookmarks[at][2] if at < len(self._bookmarks) else self.last_offset
        return self._bookmarks[at - 1][2], last + 1


def _begins_at(waypoint: Waypoint, is_back: bool) -> int:
    return waypoint.target_offset if is_back else waypoint.source_offset


def _planned(waypoint: Waypoint, offset: int, is_back: bool) -> int:
    return waypoint.source_at(offset) if is_back else waypoint.target_offset + waypoint.count_before(offset)


@dataclass(slots=True)
class _Search:
    """Scans a range of the journal for the waypoint that covers an offset, and for the waypoint after it."""

    wanted: int
    is_back: bool
    first: int
    end: int
    best: Waypoint | None = None
    following: Waypoint | None = None

    def consider(self, waypoint: Waypoint, offset: int) -> None:
        is_next = self.best is not None and waypoint.number == self.best.number + 1
        if offset == self.first or (is_next and _begins_at(waypoint, self.is_back) <= self.wanted):
            self.best = waypoint
        elif is_next:
            self.end = offset
            self.following = waypoint


class Journal:
    """Writes waypoints and states to the journal, reads them back, and uses them to translate offsets.

    A record is valid only if its number directly follows that of the last valid one of its partition or topic.
    Duplicate and late records are therefore ignored.

    The journal also fences concurrent runs. A topic belongs to the run that wrote its last record, and a run lets go of
    a topic when it sees another run's record for it.
    """

    def __init__(self, target: Side) -> None:
        self.chains: dict[Key, Chain] = {}
        self.run = secrets.token_hex(4)
        self.exists = False
        self.others_seen_s: dict[TopicKey, float] = {}
        """When this run last saw a record of another run, by topic."""
        self._target = target
        self._states: dict[TopicKey, TopicState] = {}
        self._claimed: set[TopicKey] = set()
        self._ignored: set[int] = set()
        """The offsets of waypoints that had the right number, but came while another run held their topic."""
        self._end = 0
        self._lock = asyncio.Lock()
        self._seen_s = (-math.inf, -math.inf)
        self._writes = Merged(self._write)

    async def open(self) -> None:
        """Read the records of other runs, if there is a journal."""
        if not self.exists and await self._target.topics(TOPIC):
            self._end = (await self._target.offsets([WHERE], EARLIEST, READ_UNCOMMITTED))[WHERE]
            self.exists = True
        await self.catch_up()

    async def create(self, replicas: int) -> None:
        """Create the topic, unless it exists."""
        async with self._lock:
            if self.exists:
                return
            try:
                creation = self._target.create_topic(TOPIC, partitions=1, replication_factor=replicas, configs=SETTINGS)
                await self._target.call(creation)
            except SideFailed as failure:
                if failure.code != ErrorCode.TOPIC_ALREADY_EXISTS:
                    raise
            self.exists = True

    def state(self, topic: TopicKey) -> TopicState:
        """What is known about a topic of the target."""
        return self._states.get(topic) or TopicState(topic)

    def claim(self, topic: TopicKey) -> None:
        """Let this run write for a topic, until another one does."""
        self._claimed.add(topic)

    async def catch_up(self) -> None:
        """Read the records that have been added."""
        asked_s = clocks.steady_s()
        async with self._lock:
            if self.exists and self._seen_s[0] <= asked_s:
                await self._read_all()

    async def _read_all(self) -> None:
        asked_s = _clocks_s()
        await self._read_to((await self._target.offsets([WHERE], LATEST, READ_UNCOMMITTED))[WHERE])
        self._seen_s = asked_s

    async def hold_lease(self, topic: TopicKey) -> None:
        """Renew the lease if necessary. Call this right before each write. Raises TakenOver."""
        for _ in range(MAX_RENEWALS):
            if self._has_lease():
                return self._check_claim(topic)
            async with self._lock:
                if not self._has_lease():
                    await self._read_all()
        raise Failed("the target answers too slowly to rule out that another `walrusmq copy` writes: run it again")

    def _has_lease(self) -> bool:
        return all(now_s - seen_s < LEASE_S for now_s, seen_s in zip(_clocks_s(), self._seen_s, strict=True))

    def _check_claim(self, topic: TopicKey) -> None:
        if topic not in self._claimed:
            raise TakenOver(f"another `walrusmq copy` is writing to {topic[0]} on the target: let one finish")

    async def add(self, record: Waypoint | TopicState) -> None:
        """Store a record. It is ignored if a delayed earlier attempt has already stored one with the same number."""
        self._check_claim(record.key[:2])
        await self._writes.get([replace(record, run=self.run)])
        self._check_claim(record.key[:2])

    async def update(self, topic: TopicKey, **changes: Any) -> None:
        """Change a topic's state."""
        while (state := self.state(topic)) != replace(state, **changes):
            await self.add(replace(state, number=state.number + 1, **changes))

    async def _write(self, records: list[Waypoint | TopicState]) -> None:
        some: list[Waypoint | TopicState] = []
        fields: Unsent = []
        size_bytes = 0

        for count, record in enumerate(records, 1):
            some.append(record)
            fields += (clocks.wall_ms(), None, value := record.encode(), NO_HEADERS)
            size_bytes += len(value)
            if size_bytes > BATCH_BYTES or count == len(records):
                await self._write_batch(some, encode_batch(fields, Codec.LZ4, -1, -1, -1))
                some, fields, size_bytes = [], [], 0

    async def _write_batch(self, records: list[Waypoint | TopicState], batch: bytearray) -> None:
        known_end = self._end
        offset = await self._target.retried(f"writing to {TOPIC}", lambda: self._target.produce(WHERE, batch))
        if offset < known_end:
            raise JournalFailed(LOST)

        async with self._lock:
            await self._read_to(offset)
            if self._end == offset:
                for at, record in enumerate(records, offset):
                    self._apply(record, at)

    async def _read_to(self, end: int) -> None:
        async for offset, record in self._records(self._end, end):
            self._apply(record, offset)
        self._end = max(self._end, end)

    def _apply(self, record: Waypoint | TopicState, offset: int) -> None:
        topic = record.key[:2]
        self._end = offset + 1

        if isinstance(record, TopicState):
            if record.number != self.state(topic).number + 1:
                return
            self._states[topic] = record
        elif not self._extend(record, offset):
            return

        if record.run != self.run:
            self._claimed.discard(topic)
            self.others_seen_s[topic] = clocks.steady_s()
        elif isinstance(record, TopicState) and record.holder == self.run:
            self._claimed.add(topic)  # it wins over the waypoints that came just before it

    def _extend(self, waypoint: Waypoint, offset: int) -> bool:
        chain = self.chains.get(waypoint.key)
        if waypoint.number != (0 if chain is None else chain.last.number + 1):
            return False
        if self.state(waypoint.key[:2]).holder not in ("", waypoint.run):
            self._ignored.add(offset)
            return False

        if chain is None or chain.last.turn != waypoint.turn:
            self.chains[waypoint.key] = Chain(waypoint, offset, chain)
        else:
            chain.add(waypoint, offset)
        return True

    async def _records(self, start: int, end: int) -> AsyncIterator[tuple[int, Waypoint | TopicState]]:
        async for _, batch in self._target.batches(WHERE, NO_TOPIC_ID, start, end, READ_UNCOMMITTED):
            if batch is None:
                continue

            for record in self._target.records_in(WHERE, batch):
                if record.offset < start:
                    continue
                try:
                    kind = TopicState if TopicState.is_in(record.value) else Waypoint
                    yield record.offset, kind.decode(record.value)
                except ValueError:
                    raise JournalFailed(
                        f"{TOPIC} on the {self._target.name} has a record at offset {record.offset} that this version "
                        "of `walrusmq copy` didn't write: use the version that began the copy"
                    ) from None

    async def translate(
        self, places: Iterable[tuple[Key, int]], *, is_back: bool = False, in_any_turn: bool = False
    ) -> dict[tuple[Key, int], int]:
        """For each partition and source offset, the target's offset of the first copied record at or after it.

        With ``is_back``, it is the other way round. A waypoint applies only up to the next waypoint. For the last
        waypoint, the caller must cap the result at the target's end.
        """
        found = {}
        searches = dict[Key, list[_Search]]()
        for key, wanted in places:
            chain = self.chains[key]
            chain = chain.before(wanted, is_back=is_back) if in_any_turn else chain
            if chain.last.keeps_offsets:
                found[key, wanted] = wanted
            elif wanted >= _begins_at(chain.last, is_back) or chain.last is chain.first:
                found[key, wanted] = _planned(chain.last, wanted, is_back)
            else:
                search = _Search(wanted, is_back, *chain.where_to_look(wanted, is_back=is_back))
                searches.setdefault(key, []).append(search)

        for start, end in joined([(search.first, search.end) for some in searches.values() for search in some]):
            async for offset, record in self._records(start, end):
                if isinstance(record, Waypoint) and offset not in self._ignored:
                    for search in searches.get(record.key, ()):
                        if search.first <= offset < search.end:
                            search.consider(record, offset)

        for key, some in searches.items():
            for search in some:
                if search.best is None or search.following is None:
                    raise Failed(f"records of {TOPIC} were deleted, so offsets can't be translated")
                planned = _planned(search.best, search.wanted, is_back)
                found[key, search.wanted] = min(planned, _begins_at(search.following, not is_back))

        return found


def _clocks_s() -> tuple[float, float]:
    """Read both clocks, since the monotonic clock stops during a suspend, and the wall clock can be set back."""
    return clocks.steady_s(), clocks.wall_s()
