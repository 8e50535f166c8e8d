"""The transaction coordinator: it passes each request to the shard of its transactional id.

A *shard* holds the ids of one partition of ``__transaction_state``. A request becomes a *rule*: a function from
``transaction.py`` that computes the id's next state, which the shard then stores.
"""

import heapq
import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from walrusmq.broker.coordination.shards import SendMarker, Shards
from walrusmq.broker.coordination.state_log import StateLog, StateTopic
from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.floors import lowest_fresh_producer_id
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.pacing.fair_share import FairBudget
from walrusmq.broker.partitions.led_partitions import LedPartitions
from walrusmq.broker.transactions import transaction as rules
from walrusmq.broker.transactions.shard import Request, Rule, TransactionMemoryFull, TransactionShard
from walrusmq.broker.transactions.transaction import (
    NOBODY,
    NONE,
    TRANSACTION_RECORDS,
    Identity,
    NeedsProducerId,
    State,
    Transaction,
)
from walrusmq.protocol.errors import (
    CoordinatorLoadInProgress,
    InvalidProducerEpoch,
    InvalidRequest,
    InvalidTransactionTimeout,
    InvalidTxnState,
    KafkaError,
    NotCoordinator,
    PolicyViolation,
    ProducerFenced,
    TransactionAbortable,
    TransactionalIdNotFound,
)
from walrusmq.protocol.records.markers import NO_NUMBER
from walrusmq.runtime.limits.log_budget import LogInterval
from walrusmq.runtime.timing.time_slicer import Steps, batches
from walrusmq.runtime.timing.waits import Deadlines, Deferred
from walrusmq.runtime.work.tasks import SharedWork, Tasks

logger = logging.getLogger("walrusmq.transactions")

#: The maximum length of a transactional id. Frameworks join a few names and numbers, and stay far below it.
MAX_ID_LENGTH = 1000
#: How many expired ids are removed together.
REMOVALS_PER_BATCH = 200
#: When memory runs out, one in `EVICTED_PART` idle ids is evicted at once, up to `MAX_EVICTED`. Evicting them singly
#: would be slow, since finding the oldest takes a pass over all ids.
EVICTED_PART = 16
MAX_EVICTED = 2000
#: A lack of room is logged at most this often.
WARNING_PAUSE_MS = 60_000
FOREVER_MS = 2**63 - 1


class Client(NamedTuple):
    """Where a request comes from."""

    host: str
    connected_s: float
    """When its connection was opened, on the monotonic clock."""


class TransactionCoordinator:
    """Coordinates the ids whose partition of ``__transaction_state`` this node leads. Used on the event loop.

    Methods that take an id raise InvalidRequest, CoordinatorLoadInProgress, NotCoordinator, and the errors of the rules
    in ``transaction``. After CoordinatorNotAvailable and NotCoordinator, the change may or may not have been stored.
    """

    def __init__(
        self,
        parts: NodeParts,
        led: LedPartitions,
        deadlines: Deadlines,
        send_marker: SendMarker,
        new_producer_id: Callable[[], Awaitable[int]],
    ) -> None:
        self._image = parts.image
        self._settings = settings = parts.settings
        self._slicer = parts.slicer
        self._new_producer_id = new_producer_id
        self._tasks = Tasks(logger)
        self._evictions = SharedWork()
        self._warnings = LogInterval(WARNING_PAUSE_MS / 1000)

        self.memory = FairBudget(settings.max_transactions_bytes)
        self.counts: Counter[str] = Counter()
        """The transactions that were ``committed``, ``aborted`` or ``timed_out`` since startup."""

        topic = StateTopic(
            name=TRANSACTIONS_TOPIC,
            records=TRANSACTION_RECORDS,
            partitions=settings.transaction_state_log_num_partitions,
            segment_bytes=settings.transaction_state_log_segment_bytes,
            logger=logger,
            is_durable=True,
        )
        self.shards: Shards[TransactionShard] = Shards(
            StateLog(topic, parts, led), self._new_shard, parts, deadlines, send_marker=send_marker
        )

    def start(self) -> None:
        """Start loading the stored ids in the background."""
        self._image.subscribe(self._follow)
        self.shards.start()
        interval_s = self._settings.transaction_remove_expired_transaction_cleanup_interval_ms / 1000
        self._tasks.every(lambda: interval_s, self.expire_ids, "expiring transactional ids")

    async def stop(self) -> None:
        """Answer all waiting requests, and stop."""
        self._image.unsubscribe(self._follow)
        await self.shards.stop()
        await self._tasks.end()
        await self._evictions.end()

    @property
    def is_loading(self) -> bool:
        """Whether any stored ids are still loading."""
        return self.shards.is_loading

    async def leader_for(self, transactional_id: str) -> int:
        """The node that coordinates an id. Creates the topic if needed. Raises CoordinatorNotAvailable."""
        return await self.shards.log.leader_for(transactional_id)

    async def initialize(self, transactional_id: str, expected: Identity, timeout_ms: int, client: Client) -> Identity:
        """Give an id's producer a new epoch, after aborting its open transaction. Raises InvalidTransactionTimeout."""
        _check_id(transactional_id)
        longest_ms = self._settings.transaction_max_timeout_ms
        if not 0 < timeout_ms <= longest_ms:
            raise InvalidTransactionTimeout(f"a transaction's timeout must be 1 to {longest_ms} ms, not {timeout_ms}")
        return await self._initialize(transactional_id, expected, timeout_ms, client)

    async def add(
        self, transactional_id: str, producer: Identity, added: Mapping[str, Iterable[int]], client: Client
    ) -> None:
        """Add partitions, by topic, to the producer's transaction. Raises PolicyViolation if they are too many."""
        await self._ask(transactional_id, lambda now, at_ms: rules.with_partitions(now, producer, added, at_ms), client)

    async def verify_producer(self, transactional_id: str, producer: Identity) -> Transaction:
        """The id's state, if this is its current producer."""
        return await self._ask(transactional_id, lambda present, _: rules.verify_producer(present, producer), None)

    async def end(self, transactional_id: str, producer: Identity, client: Client, *, is_commit: bool) -> None:
        """Handle EndTxn before KIP-890, where the producer keeps its epoch. Raises OldConnection."""

        def rule(present: Transaction | None, now_ms: int) -> Transaction:
            return rules.end_transaction(present, producer, now_ms, is_commit=is_commit)

        await self._ask(transactional_id, rule, client, may_be_late=True)

    async def end_with_new_epoch(
        self, transactional_id: str, producer: Identity, client: Client, *, is_commit: bool
    ) -> Identity:
        """Handle EndTxn with KIP-890. Returns the producer id and epoch for the next transaction."""

        def rule(new_id: int | None, present: Transaction | None, now_ms: int) -> Transaction:
            return rules.ended_with_new_epoch(present, producer, new_id, now_ms, is_commit=is_commit)

        return await self._ask_with_new_id(transactional_id, rule, client)

    def verify(
        self,
        transactional_id: str,
        producer_id: int,
        epoch: int,
        partitions: Sequence[tuple[str, int]],
        adds: bool,
        reply: Callable[[list[int | KafkaError]], None],
    ) -> None:
        """Tell a partition leader whether partitions are in a transaction, adding them if ``adds``. Never raises.

        ``reply`` gets the transaction's number or an error for each, at once if nothing has to be stored.
        """
        producer = Identity(producer_id, epoch)

        def rule(present: Transaction | None, now_ms: int) -> Transaction:
            if not adds:
                return rules.verify_producer(present, producer)
            added: dict[str, list[int]] = {}
            for topic, index in partitions:
                added.setdefault(topic, []).append(index)
            # the Java client recovers from an epoch error in Produce, but not in TxnOffsetCommit
            if OFFSETS_TOPIC in added:
                rules.check_not_aborted(present, producer)
            return rules.with_partitions(present, producer, added, now_ms)

        def answer(outcome: Transaction | KafkaError) -> None:
            if isinstance(outcome, KafkaError):
                self._log_refusal(outcome)
                error = InvalidProducerEpoch(str(outcome)) if isinstance(outcome, ProducerFenced) else outcome
                reply([error] * len(partitions))
            else:
                missing = TransactionAbortable("the producer hasn't added the partition to its transaction")
                reply([outcome.number if outcome.includes(*partition) else missing for partition in partitions])

        def submit() -> None:
            try:
                known = self._shard(transactional_id).get(transactional_id)
            except KafkaError as error:
                answer(error)
                return
            is_ongoing = known is not None and known.state is State.ONGOING and known.identity == producer
            if known is not None and is_ongoing and all(known.includes(*partition) for partition in partitions):
                answer(known)  # safe even if an EndTxn is being written: its marker has the same number
            else:
                self._submit(transactional_id, Request(rule, None)).when_done(submitted)

        def submitted(outcome: Transaction | KafkaError) -> None:
            if isinstance(outcome, TransactionMemoryFull):
                self._tasks.run(ask_with_more_room(), "making room for a transaction")
            else:
                answer(outcome)

        async def ask_with_more_room() -> None:
            try:
                answer(await self._ask(transactional_id, rule, None))
            except KafkaError as error:
                answer(error)

        async def submit_after_load() -> None:
            await self.shards.wait_for_load(transactional_id)
            submit()

        if self.shards.is_loading_key(transactional_id):
            self._tasks.run(submit_after_load(), "verifying partitions")
        else:
            submit()

    def claims(self, producer_id: int, topic: str, index: int) -> bool | None:
        """Whether the producer's open transaction includes the partition. None if a shard is unavailable."""
        try:
            key = self._id_of(producer_id)
            return key is not None and self.describe(key).includes(topic, index)
        except KafkaError:
            return None

    def number_of_commit(self, producer: Identity) -> int:
        """The number of the completed commit whose batches had this id and epoch, or NO_NUMBER.

        Only a producer's latest transaction is known. Before KIP-890, an epoch doesn't identify one.
        """
        for shard in self.shards.loaded:
            key = shard.committed_by_producer.get(producer.producer_id)
            if key is not None and (committed := shard.get(key)) is not None and committed.writer == producer:
                return committed.number
        return NO_NUMBER

    async def abort_producer(self, producer_id: int, epoch: int) -> bool:
        """Abort a producer's transaction of this epoch, or of any if that is NONE. Returns False if none is open here.

        Raises InvalidProducerEpoch, and InvalidTxnState if the transaction is being committed.
        """
        key = self._id_of(producer_id)
        if key is None:
            return False

        def rule(present: Transaction | None, now_ms: int) -> Transaction:
            present = _require_transaction(present)
            may_commit = present.state in (State.ONGOING, State.PREPARE_COMMIT)
            writer = present.writer
            if may_commit and (writer.producer_id != producer_id or epoch not in (writer.epoch, NONE)):
                raise InvalidProducerEpoch(f"the transaction of producer {producer_id} has epoch {writer.epoch}")
            if present.state is State.PREPARE_COMMIT:
                raise InvalidTxnState(f"the transaction of producer {producer_id} is being committed")
            return _abort_if_ongoing(present, now_ms)

        await self._ask(key, rule, None)
        return True

    async def time_out(self, transactional_id: str) -> None:
        """Abort an id's ongoing transaction now, as its deadline would. Raises TransactionalIdNotFound."""
        await self._ask(transactional_id, _abort_if_ongoing, None)

    async def fence(self, transactional_id: str) -> None:
        """Fence an id's producer, as the InitProducerId of a new instance would. Raises TransactionalIdNotFound."""
        await self.shards.wait_for_load(transactional_id)
        await self._initialize(transactional_id, NOBODY, self.describe(transactional_id).timeout_ms, None)

    async def delete(self, transactional_id: str) -> None:
        """Fence an id's producer, and forget the id. Raises TransactionalIdNotFound."""
        await self.fence(transactional_id)
        await self._remove(self._shard(transactional_id), [transactional_id], FOREVER_MS)

    def describe(self, transactional_id: str) -> Transaction:
        """An id's stored state. Raises TransactionalIdNotFound."""
        return _require_transaction(self._shard(transactional_id).get(transactional_id))

    def transactions(self) -> Steps[list[tuple[str, Transaction]]]:
        """All ids here, with their states. Raises CoordinatorLoadInProgress while some aren't loaded."""
        if self.is_loading:
            raise CoordinatorLoadInProgress("transactional ids are still loading")
        found = []
        for shard in self.shards.loaded:
            for key in shard.ids:
                if (stored := shard.get(key)) is not None:
                    found.append((key, stored))
                yield
        return found

    def open_transactions(self) -> Steps[list[tuple[str, Transaction]]]:
        """List the open transactions in the loaded shards."""
        found = []
        for shard in self.shards.loaded:
            for key in list(shard.open_by_producer.values()):
                if (stored := shard.get(key)) is not None and stored.is_open:
                    found.append((key, stored))
                yield
        return found

    async def expire_ids(self) -> None:
        """Forget the ids that haven't been used for ``transactional.id.expiration.ms``."""
        self.shards.log_clock_jump()
        now_ms = self.shards.now_ms() + min(self.shards.clock_jump_ms(), 0)  # the earlier of two clocks that disagree
        since_ms = now_ms - self._settings.transactional_id_expiration_ms
        for shard in self.shards.loaded:
            idle = [key async for key in self._slicer.each(shard.ids) if shard.is_idle(key, since_ms)]
            await self._forget(shard, idle, since_ms)

    async def _make_room(self, refusal: TransactionMemoryFull) -> None:
        await self._evictions.outcome(refusal.owner, partial(self._evict, refusal))

    async def _evict(self, refusal: TransactionMemoryFull) -> None:
        """Evict the ids that have been idle longest. Addresses that use less memory than the refused one are spared.

        An id is also kept if its producer has fenced an earlier instance. If the id were forgotten, the fenced instance
        could initialize the id again.
        """
        oldest: list[tuple[int, str, int]] = []
        """A heap whose first id is the newest."""
        count = 0
        held_bytes = self.memory.held_by(refusal.owner)
        shards = {shard.index: shard for shard in self.shards.loaded}

        for shard in shards.values():
            async for key in self._slicer.each(shard.ids):
                if shard.is_idle(key, FOREVER_MS) and (stored := shard.get(key)) and stored.is_first_instance:
                    owner = shard.owner_of(key)
                    if not owner or self.memory.held_by(owner) >= held_bytes:
                        count += 1
                        add = heapq.heappush if len(oldest) < MAX_EVICTED else heapq.heappushpop
                        add(oldest, (-stored.updated_ms, key, shard.index))

        chosen = sorted(oldest, reverse=True)[: -(-count // EVICTED_PART)]
        if chosen:
            since_ms = -chosen[-1][0]
            idle_s = (self.shards.now_ms() - since_ms) // 1000
            self._warn(
                "forgetting the transactional ids that have been idle longest", f"{idle_s} s or more, since {refusal}"
            )
            for index, shard in shards.items():
                await self._forget(shard, [key for _, key, at in chosen if at == index], since_ms)

    async def _forget(self, shard: TransactionShard, keys: Sequence[str], since_ms: int) -> None:
        try:
            for some in batches(keys, REMOVALS_PER_BATCH):
                await self._remove(shard, some, since_ms)
                await self._slicer.next()
        except KafkaError as error:
            logger.warning("idle transactional ids couldn't be removed: %s", error)

    async def _remove(self, shard: TransactionShard, keys: Sequence[str], since_ms: int) -> None:
        to = self.shards.waiting(shard, _not_coordinator_error())
        if self.shards.is_current(shard):
            shard.remove(keys, since_ms, to)
            self.shards.run_effects(shard)
        if (error := await to.wait()) is not None:
            raise error

    async def _initialize(self, key: str, expected: Identity, timeout_ms: int, client: Client | None) -> Identity:
        def rule(new_id: int | None, present: Transaction | None, now_ms: int) -> Transaction:
            lowest_id = lowest_fresh_producer_id(self._image)
            return rules.init_producer(present, expected, timeout_ms, new_id, now_ms, lowest_id=lowest_id)

        return await self._ask_with_new_id(key, rule, client, repeats_after_abort=True)

    async def _ask_with_new_id(
        self,
        key: str,
        rule: Callable[[int | None, Transaction | None, int], Transaction],
        client: Client | None,
        *,
        repeats_after_abort: bool = False,
    ) -> Identity:
        """Like `_ask`, for a rule that may need a new producer id. One is allocated only if the rule asks for it."""
        ask = partial(self._ask, key, client=client, repeats_after_abort=repeats_after_abort)
        try:
            return (await ask(partial(rule, None))).identity
        except NeedsProducerId:
            return (await ask(partial(rule, await self._new_producer_id()))).identity

    async def _ask(
        self,
        key: str,
        rule: Rule,
        client: Client | None,
        *,
        may_be_late: bool = False,
        repeats_after_abort: bool = False,
    ) -> Transaction:
        await self.shards.wait_for_load(key)

        request = Request(rule, None, may_be_late=may_be_late, repeats_after_abort=repeats_after_abort)
        if client is not None:
            request.host = client.host
            request.connected_ms = self.shards.time_ms(client.connected_s)

        outcome: Transaction | KafkaError = await self._submit(key, request).wait()
        if isinstance(outcome, TransactionMemoryFull):
            await self._make_room(outcome)
            outcome = await self._submit(key, request).wait()

        if isinstance(outcome, KafkaError):
            self._log_refusal(outcome)
            raise outcome
        return outcome

    def _submit(self, key: str, request: Request) -> Deferred:
        shard = self._shard(key)
        request.to = to = self.shards.waiting(shard, _not_coordinator_error())
        shard.ask(key, request, self.shards.now_ms())
        self.shards.run_effects(shard)
        return to

    def _shard(self, transactional_id: str) -> TransactionShard:
        _check_id(transactional_id)
        return self.shards.of(transactional_id)

    def _id_of(self, producer_id: int) -> str | None:
        """Find the transactional id of a producer's open transaction. Raises a KafkaError if a shard is unavailable."""
        for index in self.shards.log.led_segments:
            key = self.shards.at(index).open_by_producer.get(producer_id)
            if key is not None:
                return key
        return None

    def _log_refusal(self, error: KafkaError) -> None:
        """Log a request that a limit has refused, because the responses have no field for an error message."""
        if isinstance(error, PolicyViolation):
            self._warn("refusing a transactional producer", str(error))

    def _warn(self, what: str, why: str) -> None:
        if self._warnings.admit(self.shards.now_ms() / 1000, what):
            logger.warning("%s: %s", what, why)

    def _new_shard(self, index: int) -> TransactionShard:
        max_record_bytes = self._settings.message_max_bytes
        return TransactionShard(index, self.memory, max_record_bytes, self.counts, self.shards.now_ms())

    def _follow(self, change: MetadataChange) -> None:
        self.shards.follow(change)


def _check_id(transactional_id: str) -> None:
    if not 0 < len(transactional_id) <= MAX_ID_LENGTH:
        raise InvalidRequest(f"a transactional id must have 1 to {MAX_ID_LENGTH} characters")


def _require_transaction(present: Transaction | None) -> Transaction:
    if present is None:
        raise TransactionalIdNotFound("there is no such transactional id")
    return present


def _abort_if_ongoing(present: Transaction | None, now_ms: int) -> Transaction:
    present = _require_transaction(present)
    return rules.fence_producer(present, now_ms) if present.state is State.ONGOING else present


def _not_coordinator_error() -> NotCoordinator:
    return NotCoordinator("this node no longer coordinates the transactional id")
