"""Ends transactions that are open in a partition, and that no coordinator can end.

Normally every transaction ends: a partition accepts one only after its coordinator has stored it with a deadline, and
markers are resent until they are acknowledged. Only lost data breaks that chain, as after restoring a backup. The
resulting *hanging* transaction would block read_committed consumers forever.

A transaction is *in doubt* if its partition may have lost its marker. The producer's next commit must not make its
records visible, so the partition refuses that producer's batches and commit markers until its coordinator is asked:

- A commit that the coordinator has accepted wins, since the producer may have been told of it.
- A transaction that is still going on is aborted at the coordinator first, so that it can't commit any more.
- Any other is aborted here.

Before KIP-890, a producer's transactions share an epoch. So a commit that is under way also wins if it is that of a
later transaction, whose records were lost together with the abort marker of the one in doubt.
"""

import asyncio
import logging
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.commands import RolloverSegment
from walrusmq.broker.metadata.image import ImageReplaced
from walrusmq.broker.metadata.restore_points import former_name
from walrusmq.broker.metadata.topics import TRANSACTIONS_TOPIC
from walrusmq.broker.transactions.transaction import NONE, Identity
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import (
    CoordinatorLoadInProgress,
    CoordinatorNotAvailable,
    InvalidProducerEpoch,
    InvalidTxnState,
    KafkaError,
    RequestTimedOut,
)
from walrusmq.protocol.messages.internal.claim_transactions import (
    ClaimTransactionsRequest,
    ClaimTransactionsResponse,
    OpenInPartition,
)
from walrusmq.protocol.records.markers import NO_NUMBER, Marker
from walrusmq.runtime.timing.clocks import is_ahead
from walrusmq.runtime.timing.time_slicer import batches
from walrusmq.runtime.work.tasks import Tasks
from walrusmq.runtime.work.work_queue import RetryPolicy, WorkQueue
from walrusmq.segments.segment import PartitionKey
from walrusmq.segments.sync.commit import settles

if TYPE_CHECKING:
    from walrusmq.broker.cluster.cluster import Cluster
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.partitions.led_partitions import LedPartitions
    from walrusmq.broker.transactions.coordinator import TransactionCoordinator
    from walrusmq.broker.transactions.markers import Markers
    from walrusmq.segments.leader.partition import Partition

logger = logging.getLogger("walrusmq.transactions")

OVERDUE_MS = 60_000
"""A leader asks about an open transaction whose producer has been silent in the partition for this long."""
CHECK_S = 10.0
MAX_ASKED = 500
"""The limit on transactions in one request."""
TIMEOUT_MS = 5_000
MAX_EPOCH = 2**15 - 1
DOUBTS_AT_ONCE = 50
DOUBT_RETRIES = RetryPolicy(0.1, 2.0)
"""The coordinators are often in the same failover as the partition."""


class _Committing(CoordinatorNotAvailable):
    """The coordinator refuses the abort, because it has accepted the commit. It is still sending the markers."""


class _OtherEpoch(CoordinatorNotAvailable):
    """The coordinator refuses the abort, because its transaction isn't the one that is open in the partition."""


class _Claim(NamedTuple):
    """What the coordinators know of a transaction."""

    is_open: bool
    """Whether one has an open transaction of its producer, with its partition."""
    commit_number: int
    """Its number if it has committed, and all its markers were acknowledged. Otherwise NO_NUMBER."""


class _Open(NamedTuple):
    """An open transaction as seen at one moment.

    Comparing two of these shows whether the producer has written to the partition in between.
    """

    partition: Partition
    producer_id: int
    epoch: int
    """NONE if the partition has lost it."""
    first_offset: int
    last_seen_ms: int

    def is_overdue(self, now_ms: int) -> bool:
        return now_ms - self.last_seen_ms >= OVERDUE_MS or is_ahead(self.last_seen_ms, now_ms)


class HangingTransactions:
    """Asks the coordinators about overdue transactions, and ends one only if none of them claims it."""

    def __init__(
        self,
        parts: NodeParts,
        led: LedPartitions,
        cluster: Cluster,
        markers: Markers,
        coordinator: Callable[[], TransactionCoordinator],
    ) -> None:
        self._parts = parts
        self._led = led
        self._cluster = cluster
        self._markers = markers
        self._coordinator = coordinator
        self._tasks = Tasks(logger)
        self._doubts: WorkQueue[PartitionKey] = WorkQueue(
            self._end_doubts, DOUBTS_AT_ONCE, logger, "ending transactions that are in doubt", DOUBT_RETRIES
        )

    def start(self) -> None:
        """Begin the periodic check."""
        self._tasks.every(lambda: CHECK_S, self.check, "looking for hanging transactions")
        self._tasks.run(self._find_doubts(), "looking for transactions that are in doubt")
        self._parts.image.subscribe(self._follow)

    async def stop(self) -> None:
        """End the periodic check."""
        self._parts.image.unsubscribe(self._follow)
        await self._tasks.end()
        await self._doubts.stop()

    def _follow(self, change: MetadataChange) -> None:
        if isinstance(command := change.command, RolloverSegment):
            self._note_doubts((command.topic_id, command.partition))
        elif isinstance(command, ImageReplaced):
            self._tasks.run(self._find_doubts(), "looking for transactions that are in doubt")

    async def _find_doubts(self) -> None:
        led = list(self._parts.image.partitions_led_by(self._led.node_id))
        async for topic, index, _ in self._parts.slicer.each(led):
            self._note_doubts((topic.id, index))

    def _note_doubts(self, key: PartitionKey) -> None:
        if self._began_in_doubt(key):
            self._doubts.add(key)

    def _began_in_doubt(self, key: PartitionKey) -> bool:
        """Whether this node leads the partition's open segment, and that began with a transaction in doubt."""
        if (topic := self._parts.image.topics.get(key[0])) is None:
            return False

        segment = topic.partitions[key[1]].open
        return segment.leader == self._led.node_id and any(each.is_in_doubt for each in segment.transactions)

    async def _end_doubts(self, key: PartitionKey) -> None:
        if not self._began_in_doubt(key):
            return

        try:
            if (partition := self._led.get(*key)) is None:
                raise self._led.why_not_led(*key)
            for producer_id in list(partition.log.transactions.open):
                await self._end_doubt(partition, producer_id)
        except KafkaError as error:
            logger.debug("the end of a transaction in doubt is put off: %s", error)
            self._doubts.retry(key)
        else:
            if any(each.is_in_doubt for each in partition.log.transactions.open.values()):
                self._doubts.retry(key)  # in case the awaited marker never comes

    async def _end_doubt(self, partition: Partition, producer_id: int) -> None:
        """Raises a KafkaError."""
        found = _open_in(partition, producer_id)
        if found is None or not partition.log.transactions.is_in_doubt(producer_id):
            return

        (claim,) = await self._ask_all([found], aborts=False)
        try:
            if claim.is_open:  # if it is still going on, its commit must fail
                with suppress(_OtherEpoch):
                    (claim,) = await self._ask_all([found], aborts=True)
        except _Committing:
            _accept_commit(found)
        else:
            await self._write_marker(found, claim)

    async def check(self) -> None:
        """Ask all coordinators about the overdue transactions, and end those that none claims."""
        now_ms = self._parts.clock.now_ms()
        overdue: list[_Open] = []
        partition: Partition
        async for partition in self._parts.slicer.each(self._led):
            try:
                found = [_open_in(partition, producer_id) for producer_id in partition.log.transactions.open]
            except KafkaError as error:
                logger.warning("%s can't be checked for hanging transactions: %s", partition, error)
            else:
                overdue += [opened for opened in found if opened is not None and opened.is_overdue(now_ms)]

        try:
            for some in batches(overdue, MAX_ASKED):
                for opened, claim in zip(some, await self._ask_all(some, aborts=False), strict=True):
                    if not claim.is_open:
                        await self._end_hanging(opened, claim)
        except KafkaError as error:
            logger.debug("the check for hanging transactions is put off: %s", error)

    async def abort(self, partition: Partition, producer_id: int, epoch: int) -> None:
        """Abort a producer's open transaction, in all its partitions, and fence the producer.

        Raises InvalidProducerEpoch for an old epoch, and another KafkaError if it can't be done now.
        """
        partition.load()
        if epoch < (current := partition.producers.epoch_of(producer_id)):
            raise InvalidProducerEpoch(f"producer {producer_id} has epoch {current} in {partition}, not {epoch}")
        found = _open_in(partition, producer_id)
        if found is None:
            return

        (claim,) = await self._ask_all([found], aborts=True)
        if claim.is_open:
            return

        await self._end_hanging(found, claim)
        if claim.commit_number != NO_NUMBER:
            raise InvalidTxnState(f"the transaction of producer {producer_id} has committed")

    async def claim(self, request: ClaimTransactionsRequest) -> ClaimTransactionsResponse:
        """Say which of the transactions this node coordinates. Raises a KafkaError until all its state is loaded."""
        topic = self._parts.image.topics_by_name.get(TRANSACTIONS_TOPIC)
        if topic is None:
            return ClaimTransactionsResponse(are_claimed=[False] * len(request.transactions))

        coordinator = self._coordinator()
        shards = [index for index, image in enumerate(topic.partitions) if self._led.leads(image)]
        claims = [
            coordinator.claims(opened.producer_id, opened.topic, opened.partition) for opened in request.transactions
        ]
        if None in claims:
            raise CoordinatorLoadInProgress(f"node {self._led.node_id} hasn't loaded all its transactions")

        for opened, is_claimed in zip(request.transactions, claims, strict=True):
            if request.aborts and is_claimed:
                await coordinator.abort_producer(opened.producer_id, opened.producer_epoch)

        writers = [Identity(opened.producer_id, opened.producer_epoch) for opened in request.transactions]
        return ClaimTransactionsResponse(
            shards=shards,
            are_claimed=[bool(claim) for claim in claims],
            commit_numbers=[coordinator.number_of_commit(writer) for writer in writers],
        )

    async def _ask_all(self, transactions: Sequence[_Open], *, aborts: bool) -> list[_Claim]:
        """Ask all coordinators what they know of each transaction.

        Raises a KafkaError if a transaction is unclaimed, and some partition of ``__transaction_state`` hasn't
        answered.
        """
        image = self._parts.image
        topic = image.topics_by_name.get(TRANSACTIONS_TOPIC)
        partitions = [] if topic is None else topic.partitions

        request = ClaimTransactionsRequest(
            aborts=aborts,
            transactions=[
                OpenInPartition(
                    topic=former_name(opened.partition.topic),
                    partition=opened.partition.index,
                    producer_id=opened.producer_id,
                    producer_epoch=opened.epoch,
                )
                for opened in transactions
            ],
        )

        leaders = sorted({partition.open.leader for partition in partitions if image.has_leader(partition)})
        responses = await asyncio.gather(*(self._ask(node_id, request) for node_id in leaders))
        answered = [response for response in responses if not isinstance(response, KafkaError)]
        claims = [any(response.are_claimed[at] for response in answered) for at in range(len(transactions))]

        missing = set(range(len(partitions))).difference(*(response.shards for response in answered))
        if missing and not all(claims):
            reasons = "".join(f": {response}" for response in responses if isinstance(response, KafkaError))
            raise _error_for(responses)(f"{len(missing)} partitions of {TRANSACTIONS_TOPIC} didn't answer{reasons}")

        numbers = [response.commit_numbers for response in answered if response.commit_numbers]
        return [
            _Claim(is_open, max((some[at] for some in numbers), default=NO_NUMBER)) for at, is_open in enumerate(claims)
        ]

    async def _ask(self, node_id: int, request: ClaimTransactionsRequest) -> ClaimTransactionsResponse | KafkaError:
        try:
            response: ClaimTransactionsResponse = await self._cluster.call(node_id, request, TIMEOUT_MS, self.claim)
        except TransportError as error:
            return CoordinatorNotAvailable(str(error))
        except KafkaError as error:
            return error
        return response

    async def _end_hanging(self, found: _Open, claim: _Claim) -> None:
        """Raises a KafkaError."""
        if not await self._write_marker(found, claim) or claim.commit_number != NO_NUMBER:
            return

        self._parts.metrics.hanging_transactions += 1
        logger.error(
            "%s: aborted the transaction of producer %d that began at offset %d, because no coordinator knows it. "
            "%s has lost records, or is older than this partition",
            found.partition,
            found.producer_id,
            found.first_offset,
            TRANSACTIONS_TOPIC,
        )

    async def _write_marker(self, found: _Open, claim: _Claim) -> bool:
        """Write a lost commit marker again, or else an abort marker. Raises a KafkaError.

        Either has the next epoch, which fences the transaction's batches here.
        Returns False if the transaction has ended or gone on meanwhile.
        """
        partition = found.partition
        if partition.is_gone:
            raise partition.gone_error()
        if _open_in(partition, found.producer_id) != found:
            return False

        is_commit = claim.commit_number != NO_NUMBER
        if is_commit:
            _accept_commit(found)

        outcome: asyncio.Future[KafkaError | None] = asyncio.get_running_loop().create_future()
        marker = Marker(found.producer_id, min(max(found.epoch, 0) + 1, MAX_EPOCH), claim.commit_number, is_commit)
        self._markers.append(partition, marker, settles(outcome))
        await asyncio.wait([outcome], timeout=TIMEOUT_MS / 1000)
        error = outcome.result() if outcome.done() else RequestTimedOut(f"{partition} hasn't stored the marker yet")
        if error is not None:
            raise error
        return True


def _error_for(responses: Sequence[ClaimTransactionsResponse | KafkaError]) -> type[CoordinatorNotAvailable]:
    if any(isinstance(response, InvalidTxnState) for response in responses):
        return _Committing
    if any(isinstance(response, InvalidProducerEpoch) for response in responses):
        return _OtherEpoch
    return CoordinatorNotAvailable


def _accept_commit(found: _Open) -> None:
    """Let a commit marker end the transaction, and log that once if it was in doubt. Raises KafkaStorageError."""
    partition = found.partition
    if partition.is_gone or _open_in(partition, found.producer_id) != found:
        return

    transactions = partition.log.transactions
    if not transactions.may_commit(found.producer_id):
        transactions.accept_commit(found.producer_id)
        logger.warning(
            "%s was in doubt about the transaction of producer %d from offset %d. Its coordinator has accepted a "
            "commit, so it is committed there too. Some of its records may be missing",
            partition,
            found.producer_id,
            found.first_offset,
        )


def _open_in(partition: Partition, producer_id: int) -> _Open | None:
    """Return the producer's open transaction in the partition, if any. Raises KafkaStorageError."""
    partition.load()
    transaction = partition.log.transactions.open.get(producer_id)
    if transaction is None:
        return None
    producers = partition.producers
    epoch = max(transaction.epoch, producers.epoch_of(producer_id), NONE)
    return _Open(partition, producer_id, epoch, transaction.first_offset, producers.last_seen_ms(producer_id))
