"""Decides when and what a group member commits, and sends the commits.

Automatic commits follow a heartbeat once their interval has passed, and come before the member gives up partitions.
A group with "latest" also commits where it begins in a partition, since the end will be elsewhere after a restart.

Three rules hold. Only records that the user has handled are committed, and only once all that their readers had
enqueued by then is stored. An offset from a deleted topic is never committed for a new topic of the same name.
Automatic commits move backwards only after a seek.

A partition is *in doubt* while it is unknown whether a transaction has committed the partition's offset.
"""

import asyncio
import logging
import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from typing import NamedTuple

from walrusmq.client.consumer.fetcher import Fetcher
from walrusmq.client.consumer.group.classic_protocol import JOIN_AGAIN, Membership
from walrusmq.client.consumer.positions import IN_DOUBT, Position
from walrusmq.client.enqueued import Enqueued, Pending, wait_for_spans
from walrusmq.client.errors import BrokerError, ClientError, ConnectError, check
from walrusmq.client.handlers import wait_at_most
from walrusmq.client.metadata import NO_TOPIC_ID, TopicPartition
from walrusmq.client.network.backoff import RequestBackoff
from walrusmq.client.network.cluster import Cluster, bounded
from walrusmq.client.network.connection import SILENCE_S
from walrusmq.client.offsets.committed import FIRST_VERSION_WITH_IDS, Commit, fetch_some_committed, send_commit
from walrusmq.protocol.error_codes import ErrorCode

UNKNOWN_TOPIC = frozenset({ErrorCode.UNKNOWN_TOPIC_ID, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION})
NO_MEMBER = JOIN_AGAIN | {ErrorCode.GROUP_ID_NOT_FOUND, ErrorCode.STALE_MEMBER_EPOCH, ErrorCode.FENCED_MEMBER_EPOCH}
"""After these errors, the next heartbeat makes the member join again."""
NOT_YET = frozenset({ErrorCode.REBALANCE_IN_PROGRESS, ErrorCode.STALE_MEMBER_EPOCH})
"""After these errors, a retry may succeed once the member has finished its rebalance."""
DOUBT_RETRY_S = 0.1
RESULTS = "results"
"""The key in `Outages` for an enqueued record that has failed."""

log = logging.getLogger("walrusmq.client")

type Offsets = Mapping[Position, int]


class Checkpoint(NamedTuple):
    """How far each partition was handled at one moment, and the records that must be stored before that's committed."""

    offsets: dict[Position, tuple[bytes, int]]
    """With each offset, the id of its topic."""
    spans: list[Pending]

    @property
    def is_waiting(self) -> bool:
        """Whether the outcome of some of those records is unknown."""
        return not all(span.ended.done() for span in self.spans)


def may_pass(error: ClientError) -> bool:
    """Whether a member can continue after a commit has failed in this way."""
    return error.is_retriable or (isinstance(error, BrokerError) and error.code in NO_MEMBER)


class Committer:
    """Sends one commit at a time, so that a retry can't overtake a later one."""

    def __init__(
        self, cluster: Cluster, member: Membership, fetcher: Fetcher, enqueued: Enqueued, interval_ms: int | None
    ) -> None:
        """``interval_ms`` is the time between automatic commits, or None to turn them off."""
        self._cluster = cluster
        self._member = member
        self._fetcher = fetcher
        self._enqueued = enqueued

        self._interval_s = None if interval_ms is None else interval_ms / 1000
        self._committed_at = asyncio.get_running_loop().time()
        self._due: Checkpoint | None = None
        """That of the periodic commit which is due. A newer one might never be ready, since results keep coming."""

        self._lock = asyncio.Lock()
        self._pending: set[asyncio.Future[None]] = set()
        self._doubts: dict[Position, tuple[bytes, Commit, int | None]] = {}
        """For each partition in doubt: its topic id, the transaction's commit, and the offset that it was rewound to.
        """
        self._has_doubts = asyncio.Event()
        self._knows_ids = True
        """Whether the coordinator takes commits by topic id (Kafka 4.2)."""

    async def commit(self, offsets: Mapping[TopicPartition, int], metadata: str | None = None) -> None:
        """Commit these offsets. Raises BrokerError if a partition was reassigned."""
        positions = self._fetcher.positions
        if lost := offsets.keys() - positions.keys():
            raise _explain_reassignment(min(lost))

        needed = {positions[at]: offset for at, offset in offsets.items() if not _is_stale(positions[at], offset)}
        ids = {position: position.topic_id for position in needed}

        def wanted() -> Offsets:
            self._check_ownership(needed)
            return {
                position: offset
                for position, offset in needed.items()
                if self._fetcher.has(position) and position.topic_id == ids[position]
            }

        with self._count_as_pending():
            await self._commit(needed, wanted, metadata)

    async def commit_handled(self, *, is_listener: bool) -> None:
        """Commit all handled records, once their results are stored. Raises a ClientError.

        A listener can't deal with a failed result, so for it that is only logged.
        """
        checkpoint = self._take_checkpoint()
        handled = self._changed_offsets(checkpoint)

        def wanted() -> Offsets:
            self._check_ownership(handled)
            return self._find_offsets(checkpoint)

        with self._count_as_pending():
            await wait_for_spans(checkpoint.spans)
            if not is_listener:
                self._enqueued.go_on()

            if not self._enqueued.has_failure:
                await self._commit(self._changed_offsets(checkpoint), wanted)
            elif is_listener:
                log.error("%s", self._explain_failed_result())
            else:
                raise self._explain_failed_result()

    @bounded
    async def _commit(self, needed: Offsets, wanted: Callable[[], Offsets], metadata: str | None = None) -> None:
        for position, offset in needed.items():
            position.min_commit = offset
        await self._send_until_stored(wanted, metadata)

    def _check_ownership(self, needed: Offsets) -> None:
        gone = [position for position in needed if not self._fetcher.has(position)]
        if lost := [position.where for position in gone if position.committed != needed[position]]:
            raise _explain_reassignment(min(lost))

    @contextmanager
    def _count_as_pending(self) -> Iterator[None]:
        self._pending.add(done := asyncio.get_running_loop().create_future())
        try:
            yield
        finally:
            self._pending.remove(done)
            done.set_result(None)

    async def commit_beginnings(self, positions: Sequence[Position]) -> None:
        """Commit where the group begins in partitions that have handed out no record yet.

        If that fails for now, or a partition's leader hasn't told its end, the next commit makes up for it.
        """

        def beginnings() -> Offsets:
            return {
                position: offset
                for position in positions
                if position.committed is None
                and self._fetcher.has(position)
                and (offset := position.committable) is not None
            }

        if not positions:
            return

        try:
            await self._send_until_stored(beginnings)
        except ClientError as error:
            if not may_pass(error):
                raise
            log.warning("group %s: %s; a restart before its next commit may skip records", self._member.group, error)

    async def commit_if_due(self) -> None:
        """Commit automatically if the interval has passed, and the member is in the group. This waits for no record."""
        now = asyncio.get_running_loop().time()
        if self._interval_s is None or now - self._committed_at < self._interval_s or self._member.generation < 0:
            return

        checkpoint = self._due = self._due or self._take_checkpoint()
        is_waiting = checkpoint.is_waiting  # read first: a span that ends in another thread adds its failures first
        self._watch_failed_results()
        if is_waiting or self._enqueued.has_failure:
            return

        self._due = None
        if not self._is_held_up(checkpoint):  # a slow record is committed soon, not a whole interval later
            self._committed_at = now
        await self._commit_automatically(checkpoint, retries=False)

    def _watch_failed_results(self) -> None:
        """Without commits, a restart repeats ever more. So this is an outage, which ends the consumer if it lasts."""
        if self._enqueued.find_unchecked_error() is None:
            self._fetcher.outages.end(RESULTS)
        else:
            self._fetcher.outages.record(RESULTS, self._explain_failed_result())

    def _explain_failed_result(self) -> ClientError:
        cause = self._enqueued.find_unchecked_error()
        text = f"group {self._member.group} commits nothing, because a record that its reader has enqueued has failed"
        error = ClientError(text if cause is None else f"{text}: {cause}. To go on without it, check its delivery")
        error.__cause__ = cause
        return error

    async def prepare_release(self, timeout_s: float) -> Checkpoint:
        """Fix the offsets for `commit_before_release`, and wait for their results."""
        checkpoint = self._take_checkpoint()
        if checkpoint.spans and self._interval_s is not None and self._changed_offsets(checkpoint):
            await wait_at_most(timeout_s, partial(wait_for_spans, checkpoint.spans))
        return checkpoint

    async def commit_before_release(self, checkpoint: Checkpoint) -> None:
        """Make the last automatic commit before the member gives up partitions."""
        if self._interval_s is None:
            return

        if not checkpoint.is_waiting and not self._enqueued.has_failure:
            await self._commit_automatically(checkpoint, retries=True)
        elif self._changed_offsets(checkpoint):
            late = f"group {self._member.group} can't wait any longer for the records that its reader has enqueued"
            why = self._explain_failed_result() if self._enqueued.has_failure else late
            log.error("%s. The records since the last commit will come again", why)

    async def wait_for_pending(self) -> None:
        """Wait for the calls of `commit` that are under way."""
        if self._pending:
            await asyncio.wait(self._pending.copy())

    def _take_checkpoint(self) -> Checkpoint:
        offsets = {
            position: (position.topic_id, offset)
            for position in self._fetcher.positions.values()
            if (offset := position.committable) is not None
        }
        return Checkpoint(offsets, self._enqueued.pending())

    def _find_offsets(self, checkpoint: Checkpoint) -> Offsets:
        """What may be committed now. Since the checkpoint, there may have been a seek, or a later commit."""
        return {
            position: max(min(offset, committable), position.min_commit)
            for position, (topic_id, offset) in checkpoint.offsets.items()
            if self._fetcher.has(position)
            and position.topic_id == topic_id
            and (committable := position.committable) is not None
        }

    def _changed_offsets(self, checkpoint: Checkpoint) -> Offsets:
        offsets = self._find_offsets(checkpoint)
        return {position: offset for position, offset in offsets.items() if offset != position.committed}

    def _is_held_up(self, checkpoint: Checkpoint) -> bool:
        """Whether no commit would move the group forward, but only because records are still in progress."""
        is_busy = any(position.is_in_progress for position in self._fetcher.positions.values())
        return is_busy and all(position.committed is None for position in self._changed_offsets(checkpoint))

    async def _commit_automatically(self, checkpoint: Checkpoint, *, retries: bool) -> None:
        """Commit the newly handled records. If the group has rebalanced, their new owner will handle them again."""
        offsets = partial(self._changed_offsets, checkpoint)
        try:
            await (self._send_until_stored(offsets) if retries else self._send(offsets))
        except ClientError as error:
            if not may_pass(error):
                raise
            log.warning("group %s: %s; some records may be handled again", self._member.group, error)

    def doubt(self, offsets: Offsets, metadata: str) -> None:
        """Pause these partitions until it is known whether a transaction has committed their offsets."""
        for position, offset in offsets.items():
            self._fetcher.hold(position, IN_DOUBT)
            self._doubts[position] = position.topic_id, Commit(offset, metadata), position.next_offset
            self._has_doubts.set()

    async def resolve_doubts(self) -> None:
        """Keep fetching the committed offsets of the partitions in doubt, and resume each once its offset is known.

        The coordinator withholds an offset until its transaction has ended, so the answer shows the outcome.
        """
        loop = asyncio.get_running_loop()
        warn_at = None
        while True:
            if not self._doubts or warn_at is None:
                await self._has_doubts.wait()
                warn_at = loop.time() + SILENCE_S
            if loop.time() >= warn_at:
                warn_at = math.inf
                waiting = ", ".join(map(str, self._doubts))
                log.warning("reading %s waits for the outcome of a transaction: repeat its commit to find out", waiting)

            asked = list(self._doubts)
            try:
                committed, pending = await fetch_some_committed(
                    self._cluster, self._member.group, [position.where for position in asked]
                )
            except ClientError as error:
                if not error.is_retriable and not isinstance(error, ConnectError):  # the heartbeats report an outage
                    raise
            else:
                for position in asked:
                    if position.where not in pending or not self._fetcher.has(position):
                        self._resolve(position, committed.get(position.where))

            if self._doubts:
                await asyncio.sleep(DOUBT_RETRY_S)
            else:
                self._has_doubts.clear()

    def _resolve(self, position: Position, committed: Commit | None) -> None:
        topic_id, sent, origin = self._doubts.pop(position)
        offset = sent.offset
        if position.topic_id == topic_id and committed == sent and self._fetcher.has(position):
            # Otherwise the user has moved past the offset with a seek, which must not be undone.
            if position.next_offset == origin or (position.next_offset or 0) < offset:
                self._fetcher.seek(position, offset)
            position.confirm(offset)
        self._fetcher.release(position, IN_DOUBT)

    async def _send_until_stored(self, offsets: Callable[[], Offsets], metadata: str | None = None) -> None:
        """Send a commit, and retry it while the group rebalances."""
        backoff = RequestBackoff(self._cluster.request_timeout_s)
        while True:
            generation = self._member.generation
            try:
                return await self._send(offsets, metadata)
            except (BrokerError, ConnectError) as error:
                code = error.code if isinstance(error, BrokerError) else None
                is_outrun = code == ErrorCode.ILLEGAL_GENERATION and self._member.has_superseded(generation)
                if not (error.is_retriable or code in NOT_YET or is_outrun):
                    raise
                await backoff.wait("committing", error)

    async def _send(self, offsets: Callable[[], Offsets], metadata: str | None = None) -> None:
        async with self._lock:
            requested = offsets()
            ids = {position: position.topic_id for position in requested}
            for position, offset in requested.items():
                position.committed = None  # unknown until the coordinator has answered
                position.min_commit = offset

            codes = await self._send_to_their_topics(requested, ids, metadata) if requested else {}
            for position, code in codes.items():
                if not code and position.topic_id == ids[position]:
                    position.confirm(requested[position])

            refused = {position: code for position, code in codes.items() if code}
            deleted = await self.deleted(
                {position: ids[position] for position, code in refused.items() if code in UNKNOWN_TOPIC}
            )
            for position, code in refused.items():
                if position not in deleted:
                    check(code, f"committing for group {self._member.group} in {position}")

    async def _send_to_their_topics(
        self, offsets: Offsets, ids: Mapping[Position, bytes], metadata: str | None
    ) -> dict[Position, int]:
        """Commit by topic id. An older broker only accepts names, so first leave out the topics that were deleted."""
        if self._knows_ids and NO_TOPIC_ID not in ids.values():
            try:
                return await self._ask(offsets, ids, FIRST_VERSION_WITH_IDS, metadata)
            except ConnectError as error:
                if error.reason != ConnectError.VERSION:
                    raise
                self._knows_ids = False
        deleted = await self.deleted(ids)
        left = {position: offset for position, offset in offsets.items() if position not in deleted}
        return await self._ask(left, ids, None, metadata) if left else {}

    async def _ask(
        self, offsets: Offsets, ids: Mapping[Position, bytes], version: int | None, metadata: str | None
    ) -> dict[Position, int]:
        member = self._member
        if member.generation < 0:  # the broker would treat this as a commit from outside the group
            raise _explain_reassignment(min(position.where for position in offsets))
        commits = {position: (position.where, ids[position], offset) for position, offset in offsets.items()}
        text = member.commit_metadata if metadata is None else metadata
        codes = await send_commit(self._cluster, member.commit_request(), commits.values(), version, text)
        return dict(zip(commits, codes, strict=True))

    async def deleted(self, ids: Mapping[Position, bytes]) -> set[Position]:
        """The positions whose topics no longer exist. A deleted topic has no offsets to commit."""
        if not ids:
            return set()

        names = {position.where.topic for position in ids}
        known = self._cluster.metadata.topics
        deleted = set[Position]()
        codes = await self._cluster.refresh(names)

        for position, topic_id in ids.items():
            name, partition = position.where
            if (topic := known.get(name)) is None:
                if codes.get(name) == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                    deleted.add(position)
            elif topic_id not in (topic.topic_id, NO_TOPIC_ID) or partition >= len(topic.leaders):
                deleted.add(position)
        return deleted


def _is_stale(position: Position, offset: int) -> bool:
    """Whether the topic was re-created, and the offset lies beyond what was read from the new topic."""
    if is_stale := position.old_topic_id != NO_TOPIC_ID and offset > (position.next_offset or 0):
        log.warning("offset %d of %s isn't committed: the topic was deleted and created again", offset, position)
    return is_stale


def _explain_reassignment(where: TopicPartition) -> BrokerError:
    return BrokerError(ErrorCode.ILLEGAL_GENERATION, f"committing for {where}", "another member reads it now")
