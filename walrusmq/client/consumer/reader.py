"""Hands out a consumer's records, and adds and removes its partitions.

The `Fetcher` fills each partition's `Position` with batches. The reader takes turns among the positions, and tells
``progress`` which records the user's code has received.
"""

import asyncio
import contextlib
import logging
import math
import sys
from bisect import bisect_left
from collections.abc import AsyncGenerator, AsyncIterator, Collection, Iterable, Mapping
from functools import partial
from operator import attrgetter

from walrusmq.client.consumer.fetcher import Fetcher
from walrusmq.client.consumer.positions import GROUP, USER, Position
from walrusmq.client.consumer.progress import HandedRecords, StallWatch
from walrusmq.client.consumer.subscription import Subscription, TopicWatch
from walrusmq.client.decoding import MAX_RUN, MIN_RUN
from walrusmq.client.enqueued import Enqueued
from walrusmq.client.errors import BrokerError, ClientError, ConnectError
from walrusmq.client.handlers import FIRST_WARNING_S
from walrusmq.client.metadata import NO_TOPIC_ID, Topic, TopicPartition
from walrusmq.client.network.backoff import RequestBackoff
from walrusmq.client.network.client_clock import TURN_S, client_clock
from walrusmq.client.network.cluster import Cluster, bounded
from walrusmq.client.network.connection import SILENCE_S
from walrusmq.client.network.frozen_clock import cannot_wait, is_frozen
from walrusmq.client.offsets.lookups import EARLIEST, LATEST, find_some_offsets
from walrusmq.client.process_calls import IsStopped, never_stopped
from walrusmq.client.records import RECORD_OBJECTS_BYTES, Record, memory_bytes
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.timing import clocks

GAP_SHARE = 0.5
"""In this part of the time for a stop or a revocation, ``process`` may still fill gaps: see ``dispatcher``."""
RUN_RECORDS = 1024
RUN_BYTES = 512 << 10
"""How much is unpacked for one crossing between threads, which costs as much as a hundred small records."""
ALL_RUNS_BYTES = 4 << 20
"""The partitions share this, because ``process`` holds a run of each."""

log = logging.getLogger("walrusmq.client")


class Following:
    """The records after the one that was just handed out, for as long as its reader may go on without a `poll`."""

    def __init__(self, fetcher: Fetcher, position: Position, *, stops_at_end: bool) -> None:
        self._fetcher = fetcher
        self._position = position
        self._records = position.unpacked
        self._stops_at_end = stops_at_end

    def peek(self) -> list[Record]:
        """Empty after a seek, a pause, a commit, or a read by another thread."""
        position = self._position
        records = self._records
        if position.unpacked is not records or position.holds or not position.hand or self._fetcher.failure is not None:
            return []

        end = bisect_left(records, position.until or 0, key=attrgetter("offset")) if self._stops_at_end else None
        return records[position.at : end]

    def advance(self, count: int) -> None:
        """The last of these records is in progress, and those before it are handled."""
        self._position.at += count


class Reader:
    """Sits between the fetcher and the user's loop."""

    def __init__(self, cluster: Cluster, fetcher: Fetcher, subscription: Subscription, first_timestamp: int) -> None:
        self.fetcher = fetcher
        self.enqueued = Enqueued()
        self.progress = HandedRecords(fetcher)
        self.stalls = StallWatch(fetcher, self.progress)
        self.topics = TopicWatch(cluster, fetcher, subscription)

        self.is_rebalancing = False
        """Whether a rebalance is under way, so that more partitions may be assigned soon."""
        self.is_in_transaction = False
        self.lost: TopicPartition | None = None
        """A partition that was dropped with records that no commit covers. A transaction can't commit after that."""

        self.loop = asyncio.get_running_loop()
        self.leaving: Collection[TopicPartition] = ()
        """The partitions that the group is waiting to take away."""
        self.fill_until = -math.inf
        """Until when ``process`` may fill the gaps of those partitions."""

        self.turn_ends_at = 0.0
        """Until when a loop takes records without a `poll`. Any thread may lower this."""
        self.reads_in_runs = False
        """Whether to unpack small batches together, because other threads can only take what is unpacked."""

        self._clock = client_clock()
        self._cluster = cluster
        self._first_timestamp = first_timestamp
        self._first_seen: dict[str, tuple[bytes, int]] = {}
        """The id and the partition count that each topic had when the consumer subscribed to it."""

    def begin_read(self) -> None:
        """Mark the caller's last records as handled, because it asks for more."""
        self._cluster.check_caller()
        now = clocks.steady_s()
        if now - self.progress.read_at >= FIRST_WARNING_S:  # a program that blocks can't be named any earlier
            self.stalls.warn()

        self.progress.ask_for_more()
        self.enqueued.go_on()
        self.progress.read_at = now

    async def _end_turn(self) -> None:
        """Let the clients do their due work, and send the present partition to the back of the queue."""
        await self._clock.catch_up()
        self.turn_ends_at = clocks.steady_s() + TURN_S
        self.begin_read()  # another task may have read meanwhile

        if (position := self.progress.position) is not None:
            self.fetcher.recheck(position)
            if not self.fetcher.is_full:
                self.progress.position = None

    def wake_loops(self) -> None:
        """Make each loop poll before its next record, so that it notices a stop."""
        self.turn_ends_at = -math.inf
        self.fetcher.notify()

    async def poll(
        self, requested: Collection[Position] | None = None, is_stopped: IsStopped = never_stopped
    ) -> Position | None:
        """Mark the caller's last records as handled, and wait for a position that has unpacked records.

        Returns None if the wait has ended without such a position. Unless it is stopped, the caller polls again.
        """
        fetcher = self.fetcher
        progress = self.progress
        self.begin_read()

        if clocks.steady_s() > self.turn_ends_at:
            await self._end_turn()
        if fetcher.failure is not None:
            raise fetcher.failure
        if is_stopped():
            return None

        if (current := progress.position) is not None and (requested is None or current in requested):
            if self.unpack(current):
                return current
            progress.position = None

        for position in fetcher.readable:
            if requested is None or position in requested:
                await self._clock.catch_up()  # with a large backlog, nothing else would yield to the event loop
                if not position.is_readable or is_stopped():
                    return None
                progress.begin(position)
                has_records = self.unpack(position)
                fetcher.recheck(position)
                return position if has_records else None

        await fetcher.change()
        return None

    def unpack(self, position: Position) -> bool:
        """Unpack records, and return whether there are any.

        A position without records goes to the back of the queue.
        """
        try:
            if self.reads_in_runs and position.at >= len(position.unpacked):
                self._unpack_run(position)
            else:
                position.unpack()
        finally:
            if not (has_records := position.at < len(position.unpacked)):
                self.fetcher.recheck(position)
        return has_records

    def _unpack_run(self, position: Position) -> None:
        size_bytes = min(RUN_BYTES, ALL_RUNS_BYTES // max(1, len(self.fetcher.positions)))
        position.max_chunk = min(max(size_bytes // RECORD_OBJECTS_BYTES, MIN_RUN), MAX_RUN)
        position.unpack()

        if position.at < len(position.unpacked):
            record_bytes = memory_bytes(position.unpacked[position.at])
            position.unpack_run(min(RUN_RECORDS, size_bytes // record_bytes), size_bytes)

    def take(self, position: Position, end: float) -> Record | None:
        """Return a partition's next record before ``end``. It is in progress until `Position.finish`."""
        if position.hand:  # a loop reads beside `process`, and must keep its records
            self.progress.finish()

        if position.at == len(position.unpacked):
            if not position.is_readable or (position.next_offset or 0) >= end or not self.unpack(position):
                return None
            self.fetcher.recheck(position)

        record = position.unpacked[position.at]
        if record.offset >= end:
            return None

        position.at += 1
        position.begin(record.offset)
        return record

    async def each(self, is_stopped: IsStopped) -> AsyncGenerator[Record]:
        """All records, one by one, until a stop."""
        progress = self.progress
        while True:
            position = await self.poll(is_stopped=is_stopped)
            if position is None:
                if is_stopped():
                    return
                continue

            records = position.unpacked
            holder = progress.holder
            while (at := position.at) < len(records):
                position.at = at + 1
                position.hand = 1
                yield records[at]
                if position.unpacked is not records or position.holds or not position.hand:
                    break  # there was a seek, a pause, a commit or another reader while we waited
                if progress.holder is not holder or clocks.steady_s() > self.turn_ends_at:
                    break

    def forget_ends(self) -> None:
        """Make `find_unfinished` look the ends up anew."""
        for position in self.fetcher.positions.values():
            position.until = None

    async def find_unfinished(self) -> AsyncIterator[set[Position]]:
        """Fix each end that is unknown, and keep yielding the partitions that aren't handled up to there.

        Paused, deleted and revoked partitions are left out.
        """
        assigned = self.fetcher.positions.values()
        backoff = None
        is_first = True

        while True:
            problem = None
            backoff = backoff or RequestBackoff(self._cluster.request_timeout_s)
            if is_first or any(map(self._lacks_end, assigned)):
                problem = await self._find_ends()
                is_first = is_first and isinstance(problem, ConnectError)

            left = {position for position in assigned if self.is_unfinished(position)}
            if left:
                backoff = None
                yield left
            elif problem is not None:
                await backoff.wait("finding the ends of the partitions", problem)
            elif self.is_rebalancing and not (self.is_in_transaction and self.leaving):
                await self.fetcher.change()
            elif not any(map(self._lacks_end, assigned)):
                return

    async def each_until_end(self) -> AsyncIterator[Record]:
        """Yield records up to each partition's current end."""
        progress = self.progress
        self.begin_read()
        async for left in self.find_unfinished():
            while left:
                position = await self.poll(left)
                if position is None:
                    left = {position for position in left if self.is_unfinished(position)}
                    continue

                records = position.unpacked
                holder = progress.holder
                end = position.until or 0
                while (at := position.at) < len(records) and records[at].offset < end:
                    position.at = at + 1
                    position.hand = 1
                    yield records[at]
                    if position.unpacked is not records or position.holds or not position.hand:
                        break
                    if progress.holder is not holder or clocks.steady_s() > self.turn_ends_at:
                        break

                if not self.is_unfinished(position):
                    left.remove(position)
            self.begin_read()

    def _is_read(self, position: Position) -> bool:
        if self.is_in_transaction and position.where in self.leaving:  # the group waits for the transaction's end
            return False
        is_there = not position.is_gone or position.has_records
        return is_there and USER not in position.holds and self.fetcher.has(position)

    def _lacks_end(self, position: Position) -> bool:
        return position.until is None and self._is_read(position)

    def is_unfinished(self, position: Position) -> bool:
        """Whether a partition has records before its end that are unread, or that ``process`` works on."""
        if self.stalls.dispatchers and (position.attempts or (position.is_shared and self._is_read(position))):
            return True

        end = position.until
        offset = position.next_offset
        return end is not None and self._is_read(position) and (offset is None or offset < end)

    @bounded
    async def _find_ends(self) -> ClientError | None:
        """Look up the partitions' end offsets, without retries. Returns an error if some are still unknown."""
        try:
            await self.topics.refresh()
        except ConnectError as error:
            return error

        ids = {}
        for position in self.fetcher.positions.values():
            if self._cluster.metadata.leader(*position.where) is not None:
                position.is_gone = False
            if self.fetcher.is_outdated(position) or (position.is_gone and position.has_records):
                # Read all buffered records of the deleted topic. A re-created topic gets its own end later.
                position.until = sys.maxsize
            elif self._lacks_end(position):
                ids[position] = position.topic_id

        found, problem = await find_some_offsets(
            self._cluster, {position.where: LATEST for position in ids}, self.fetcher.isolation
        )
        for position, topic_id in ids.items():
            if position.topic_id == topic_id:
                position.until = found.get(position.where)
        return problem

    async def has_records_by(self, deadline: float) -> bool:
        """Wait until `poll` has work, or until this deadline on the event loop's clock."""
        self.begin_read()
        if self._clock.is_behind:
            await self._end_turn()
        if self.fetcher.readable:  # a timer costs more than a few records
            return True

        loop = asyncio.get_running_loop()
        limit = asyncio.timeout_at(deadline)
        if is_frozen(loop) and deadline > loop.time():
            return await self._has_records_soon(deadline - loop.time())
        try:
            async with limit:
                while not self.fetcher.readable:
                    await self.fetcher.change()
                    self.begin_read()
        except TimeoutError:
            if not limit.expired():
                raise
        return bool(self.fetcher.readable)

    async def _has_records_soon(self, timeout_s: float) -> bool:
        """Wait for records while a test has frozen the clock.

        No timer fires then, but fetch responses still wake us.
        """
        deadline = clocks.steady_s() + timeout_s
        while not self.fetcher.readable and clocks.steady_s() < deadline:
            if not any(position.wants_more for position in self.fetcher.positions.values()):
                raise cannot_wait("no partition is being read")
            await self.fetcher.change()
        return bool(self.fetcher.readable)

    @bounded
    async def subscribe(self, names: Collection[str]) -> dict[str, Topic]:
        """Look up topics. Only the first lookup of a name may auto-create it, so that a deleted topic stays deleted."""
        is_new = {name: name not in self._first_seen for name in names}
        for create in set(is_new.values()):
            alike = [name for name in is_new if is_new[name] == create]
            await self._cluster.retry("looking up topics", partial(self._cluster.refresh, alike, create=create))
        topics = {name: await self._cluster.topic(name, create=create) for name, create in is_new.items()}
        self._remember(topics.values())
        return topics

    async def match(self) -> None:
        """Find the topics that already match the pattern when the consumer starts."""
        subscription = self.topics.subscription
        known = self._cluster.metadata.topics
        if subscription.pattern is not None:
            await self._cluster.retry("looking up topics", self.topics.refresh)
            self._remember(known[name] for name in subscription.topics - subscription.names if name in known)

    def _remember(self, topics: Iterable[Topic]) -> None:
        self._first_seen.update({topic.name: (topic.topic_id, len(topic.leaders)) for topic in topics})

    async def assign(self, requested: set[TopicPartition]) -> None:
        """Read exactly these partitions from now on."""
        positions = self.fetcher.positions
        new = requested - positions.keys()
        topics = await self._find_topics(new)
        for where in new:
            count = len(topics[where.topic].leaders)
            if not 0 <= where.partition < count:
                message = f"{where.topic} has {counted(count, 'partition')}, numbered from 0"
                raise BrokerError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, str(where), message)

        self.topics.unsubscribe()
        self.drop(positions.keys() - requested)

        ids = {name: topic.topic_id for name, topic in topics.items()}
        await self.located(self.add(dict.fromkeys(sorted(new - positions.keys())), ids))

    async def _find_topics(self, partitions: Collection[TopicPartition]) -> dict[str, Topic]:
        """A lookup lists all of a topic's partitions. One that is being fetched needs none: fetches notice changes."""
        metadata = self._cluster.metadata
        read = self.fetcher.fetched_topics
        unknown = {where.topic for where in partitions if where.topic not in read or metadata.leader(*where) is None}

        known = {name: metadata.topics[name] for name, _ in partitions if name not in unknown}
        self._remember(known.values())
        return known | await self.subscribe(unknown)

    def follow(self) -> None:
        """Read all partitions of the subscription, as they come and go."""
        self.topics.report_changes_to(self._read_all)
        self._read_all()

    def _read_all(self) -> None:
        if (topics := self.topics.subscription.topics) != self.topics.counts.keys():
            self.topics.follow(topics)
        counts = self.topics.counts
        positions = self.fetcher.positions
        requested = {TopicPartition(name, number) for name, count in counts.items() for number in range(count)}
        self.drop(positions.keys() - requested)
        self.add(dict.fromkeys(sorted(requested - positions.keys())), self.topic_ids(requested))

    def topic_ids(self, partitions: Iterable[TopicPartition]) -> dict[str, bytes]:
        """The ids that the topics of these partitions have now."""
        known = self._cluster.metadata.topics
        return {name: known[name].topic_id if name in known else NO_TOPIC_ID for name, _ in partitions}

    @property
    def begins_at_end(self) -> bool:
        """Whether ``auto_offset_reset`` is "latest"."""
        return self._first_timestamp == LATEST

    def add(
        self,
        offsets: Mapping[TopicPartition, int | None],
        topic_ids: Mapping[str, bytes],
    ) -> list[Position]:
        """Start reading partitions at these offsets. ``topic_ids`` identifies the topics that the offsets belong to.

        Without an offset, ``auto_offset_reset`` decides. However, a partition that was created after the subscription
        is read from its start even with "latest". Otherwise the records from before the consumer noticed it would be
        skipped.
        """
        added = []
        for where, offset in offsets.items():
            first_id, first_count = self._first_seen.get(where.topic, (NO_TOPIC_ID, 0))
            is_new = where.partition >= first_count or first_id not in (topic_ids[where.topic], NO_TOPIC_ID)
            start_at = EARLIEST if self.begins_at_end and is_new else self._first_timestamp
            added.append(Position(where, topic_ids[where.topic], offset, start_at))
            self.fetcher.add(added[-1])
        return added

    async def located(self, positions: Collection[Position]) -> None:
        """Wait until these positions know their offsets, except for those whose lookups have failed for seconds."""
        outages = self.fetcher.outages
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(SILENCE_S):
                while any(self._is_locating(position) for position in positions):
                    await self.fetcher.change()
        while any(self._is_locating(position) and position not in outages for position in positions):
            await self.fetcher.change()
        for position in positions:
            if position.fetched is None and position.error is not None:
                raise position.error

    def _is_locating(self, position: Position) -> bool:
        is_sought = position.error is None and not position.is_gone and USER not in position.holds
        return position.fetched is None and is_sought and self.fetcher.has(position)

    async def settle(self, partitions: Collection[TopicPartition], timeout_s: float) -> None:
        """Pause partitions for revocation, and wait until no record of theirs is in progress or in a transaction."""
        positions = [self.fetcher.positions[where] for where in partitions if where in self.fetcher.positions]
        for position in positions:
            self.fetcher.hold(position, GROUP)

        self.leaving = partitions
        self.fill_until = clocks.steady_s() + timeout_s * GAP_SHARE
        try:
            async with asyncio.timeout(timeout_s):
                while any(map(self._is_needed, positions)):
                    self.progress.advanced.clear()
                    await self.progress.advanced.wait()
        except TimeoutError:
            slow = ", ".join(str(position) for position in positions if self._is_needed(position))
            log.warning(
                "records of %s have been in progress for %g s; another member will get them too", slow, timeout_s
            )
        finally:
            self.leaving = ()

        for position in positions:
            self.progress.rewind(position)

    def _is_needed(self, position: Position) -> bool:
        is_busy = position.is_in_progress or position.attempts > 0
        return is_busy or (self.is_in_transaction and position.has_uncommitted)

    def stop(self) -> None:
        """Pause all partitions, and rewind each to its first record that is still in progress."""
        for position in self.fetcher.positions.values():
            self.fetcher.hold(position, GROUP)
            self.progress.rewind(position)

    def drop(self, partitions: Collection[TopicPartition]) -> None:
        """Drop these partitions. The loop gets no more of their records, even from the current batch."""
        for where in partitions:
            if (position := self.fetcher.positions.get(where)) is not None:
                if position.has_uncommitted:
                    self.lost = where
                self.fetcher.remove(where)
