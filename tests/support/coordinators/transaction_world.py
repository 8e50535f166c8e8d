"""A transaction shard in virtual time, with producers, partitions, a faulty log and a network that delays anything.

The shard and its rules are the real ones. A seed gives one schedule. `World.run` asserts that nothing went wrong.
"""

import heapq
import itertools
import random
from collections import Counter, deque
from collections.abc import Callable, Generator
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from walrusmq.broker.coordination.effects import NO_PRODUCER_ID, Alarm, OldConnection, Reply, Send, Write
from walrusmq.broker.pacing.fair_share import FairBudget
from walrusmq.broker.transactions import transaction as rules
from walrusmq.broker.transactions.shard import Request, TransactionShard
from walrusmq.broker.transactions.transaction import MAX_EPOCH, NOBODY, TRANSACTION_RECORDS, Identity, Transaction
from walrusmq.protocol.errors import ConcurrentTransactions, CoordinatorNotAvailable, KafkaError, NotCoordinator
from walrusmq.protocol.records.markers import NO_NUMBER, Marker, is_later
from walrusmq.runtime.timing.time_slicer import run_to_end

IDS = ("a", "b")
PARTITIONS = 3
TIMEOUT_MS = 3000
REQUEST_TIMEOUT_MS = 400
STORMY_MS = 30_000
CALM_MS = 30_000
RETRIABLE = (ConcurrentTransactions, CoordinatorNotAvailable, NotCoordinator, OldConnection)

type Done = Callable[[Any], None]
type Story = Generator[Callable[[Done], None], Any, Any]
"""A generator that plays a producer. It yields each operation that it waits for, and is sent the outcome."""


@dataclass(eq=False)
class Attempt:
    """One transaction, as its producer saw it."""

    written: int = 0
    """How many of its records the partitions have accepted."""
    committed: int = 0
    aborted: int = 0
    asked_to_commit: bool = False
    was_told_committed: bool = False


@dataclass
class Standing:
    """A partition's state for one producer id."""

    epoch: int = -1
    closed_number: int = NO_NUMBER
    open: list[Attempt] = field(default_factory=list)

    def is_new(self, epoch: int, number: int) -> bool:
        return epoch > self.epoch or (epoch == self.epoch and is_later(number, self.closed_number))


class World:
    def __init__(self, seed: int) -> None:
        self.chance = random.Random(seed)
        self.now_ms = 0
        self.counts: Counter[str] = Counter()
        self.memory = FairBudget(1 << 30)
        self.attempts: list[Attempt] = []
        self.producer_ids = itertools.count(10)
        self.holders: dict[Identity, object] = {}
        self._events: list[tuple[int, int, Callable[[], None]]] = []
        self._order = itertools.count()
        self._standings: dict[tuple[int, int], Standing] = {}
        # the second id is about to run out of epochs
        nearly_used_up = Transaction(1, MAX_EPOCH - self.chance.randrange(8), TIMEOUT_MS, 0)
        self._log = [TRANSACTION_RECORDS.encode(rules.transaction_record("b", nearly_used_up), 0, 0)]
        self._writes: deque[Write] = deque()
        self._unanswered: dict[object, Done] = {}
        self._alarms: dict[str, int] = {}
        self.shard = self._load()

    @property
    def is_stormy(self) -> bool:
        return self.now_ms < STORMY_MS

    def run(self) -> None:
        for _ in range(12):
            producer = Producer(self, self.chance.choice(IDS), raises_epochs=self.chance.random() < 0.5)
            self.after(self.chance.randrange(STORMY_MS), partial(self._advance, producer.live(), None))
        for _ in range(self.chance.randrange(12)):
            self.after(self.chance.randrange(STORMY_MS), self._fail_over)
        while self._events and self._events[0][0] < STORMY_MS + CALM_MS:
            self.now_ms, _, event = heapq.heappop(self._events)
            event()
            self._act()
        self._check()

    def _check(self) -> None:
        assert not any(standing.open for standing in self._standings.values()), "a transaction hangs in a partition"
        assert not self.shard.open_by_producer, "a transaction hangs at the coordinator"
        assert not self._unanswered, "a request was never answered"
        for attempt in self.attempts:
            assert not (attempt.committed and attempt.aborted), "a transaction is torn"
            assert attempt.asked_to_commit or not attempt.committed, "records were committed unasked"
            assert not attempt.was_told_committed or attempt.committed == attempt.written, "a commit was lost"
        before = {key: self.shard.get(key) for key in IDS}
        self._fail_over()
        assert {key: self.shard.get(key) for key in IDS} == before, "the log and the memory differ"
        run_to_end(self.shard.unload())
        assert self.memory.used == 0, "memory leaks"

    def after(self, delay_ms: int, event: Callable[[], None]) -> None:
        heapq.heappush(self._events, (self.now_ms + delay_ms, next(self._order), event))

    def travel(self, event: Callable[[], None]) -> None:
        """Deliver a message: mostly at once, sometimes after the sender has given up."""
        is_late = self.is_stormy and self.chance.random() < 0.06
        self.after(self.chance.randrange(300, 1500) if is_late else self.chance.randrange(1, 20), event)

    def ask(self, key: str, request: Request, done: Done) -> None:
        def arrive() -> None:
            request.to = object()
            self._unanswered[request.to] = lambda outcome: self.travel(partial(done, outcome))
            self.shard.ask(key, request, self.now_ms)

        self.travel(arrive)

    def append(self, index: int, producer: Identity, number: int, attempt: Attempt, done: Done) -> None:
        standing = self._standings.setdefault((index, producer.producer_id), Standing())
        is_accepted = standing.is_new(producer.epoch, number)
        if is_accepted:
            assert not standing.open or standing.epoch == producer.epoch, "two epochs have a transaction open"
            standing.epoch = producer.epoch
            standing.open.append(attempt)
            attempt.written += 1
        done(is_accepted)

    def _advance(self, story: Story, outcome: Any) -> None:
        begin = next(story, None) if outcome is None else _sent(story, outcome)
        if begin is not None:
            begin(partial(self._advance, story))

    def _load(self) -> TransactionShard:
        shard = TransactionShard(0, self.memory, 1 << 20, self.counts, self.now_ms)
        for offset, record in enumerate(self._log):
            shard.replay(TRANSACTION_RECORDS.decode(record), offset, NO_PRODUCER_ID)
        run_to_end(shard.loaded(self.now_ms))
        return shard

    def _fail_over(self) -> None:
        """Some of the unacknowledged writes survive."""
        self.counts["failovers"] += 1
        for write in list(self._writes)[: self.chance.randint(0, len(self._writes))]:
            self._store(write)
        self._writes.clear()
        self._alarms.clear()
        while self._unanswered:
            self._unanswered.popitem()[1](NotCoordinator())
        run_to_end(self.shard.unload())
        self.shard = self._load()

    def _store(self, write: Write) -> None:
        self._log += [TRANSACTION_RECORDS.encode(record, 0, 0) for record in write.records]

    def _act(self) -> None:
        while self.shard.effects:
            match effect := self.shard.effects.popleft():
                case Reply(to, response):
                    self._unanswered.pop(to)(response)
                case Alarm(key, int(at_ms)) if at_ms < self._alarms.get(key, at_ms + 1):
                    self._alarms[key] = at_ms
                    self.after(max(at_ms - self.now_ms, 1), partial(self._ring, key, at_ms))
                case Write():
                    self._writes.append(effect)
                    self.travel(partial(self._settle_write, self.shard))
                case Send():
                    self._send(effect, self.shard)

    def _ring(self, key: str, at_ms: int) -> None:
        if self._alarms.get(key) == at_ms:
            del self._alarms[key]
            self.shard.tick(key, self.now_ms)

    def _settle_write(self, shard: TransactionShard) -> None:
        if shard is not self.shard:
            return
        fate = self.chance.random() if self.is_stormy else 1
        if fate < 0.02:
            self._fail_over()
            return
        write = self._writes.popleft()
        if fate < 0.06:
            write.written(NotCoordinator("the disk is full"), self.now_ms)
            return
        if fate < 0.1:
            write.timed_out(CoordinatorNotAvailable(), self.now_ms)
        self._store(write)
        write.written(len(self._log) - 1, self.now_ms)

    def _send(self, send: Send, shard: TransactionShard) -> None:
        """A deposed coordinator's markers may be lost, or still arrive. Any marker may arrive again much later."""
        missing = set(send.partitions)

        def arrive(partition: tuple[str, int] | None) -> None:
            if partition is not None and (shard is self.shard or self.chance.random() < 0.5):
                self._mark(partition[1], send.marker)
                if self.chance.random() < 0.3:
                    self.after(self.chance.randrange(500), partial(self._mark, partition[1], send.marker))
            missing.discard(partition)
            if not missing and shard is self.shard:
                send.sent(self.now_ms)

        for partition in send.partitions or [None]:
            self.travel(partial(arrive, partition))

    def _mark(self, index: int, marker: Marker) -> None:
        standing = self._standings.setdefault((index, marker.producer_id), Standing())
        if standing.is_new(marker.epoch, marker.number):
            for attempt in standing.open:
                attempt.committed += marker.is_commit
                attempt.aborted += not marker.is_commit
            standing.epoch, standing.closed_number, standing.open = marker.epoch, marker.number, []


def _sent(story: Story, outcome: Any) -> Any:
    try:
        return story.send(outcome)
    except StopIteration:
        return None


class Producer:
    """A producer. After a timeout it retries on a new connection, and its abandoned request may still arrive."""

    def __init__(self, world: World, key: str, *, raises_epochs: bool) -> None:
        self._world = world
        self._chance = world.chance
        self._key = key
        self._raises_epochs = raises_epochs
        self._me = NOBODY
        self._connected_ms = 0

    def live(self) -> Story:
        self._connected_ms = self._world.now_ms
        is_alive = yield from self._initialize()
        while is_alive and self._world.is_stormy and self._chance.random() > 0.01:
            attempt = Attempt()
            self._world.attempts.append(attempt)
            is_whole = yield from self._write(attempt)
            if self._chance.random() < 0.03:
                return  # the producer crashes
            attempt.asked_to_commit = is_whole and self._chance.random() < 0.6
            if (yield from self._end(is_commit=attempt.asked_to_commit)):
                attempt.was_told_committed = attempt.asked_to_commit
            else:
                is_alive = yield from self._initialize()

    def _call(self, rule: Any, **how: bool) -> Story:
        """Retry until there is a definite answer. Returns the state, or None after an error."""
        while True:
            outcome = yield partial(self._request, Request(rule, None, "/host", self._connected_ms, **how))
            if not isinstance(outcome, RETRIABLE):
                return None if isinstance(outcome, KafkaError) else outcome
            if self._chance.random() < 0.1:
                yield lambda _: None  # the producer crashes
            if not isinstance(outcome, ConcurrentTransactions):
                self._connected_ms = self._world.now_ms

    def _request(self, request: Request, done: Done) -> None:
        waiting = [done]

        def first(outcome: Any) -> None:
            if waiting:
                waiting.pop()(outcome)

        self._world.ask(self._key, request, first)
        self._world.after(REQUEST_TIMEOUT_MS, partial(first, NotCoordinator("timed out")))

    def _adopt_epoch(self, state: Transaction) -> None:
        self._me = state.identity
        assert self._me.epoch <= MAX_EPOCH, "no epoch is left to fence the producer"
        assert self._world.holders.setdefault(self._me, self) is self, "two producers have the same epoch"

    def _initialize(self) -> Story:
        me, ids = self._me, self._world.producer_ids
        state = yield from self._call(
            lambda present, now_ms: rules.init_producer(present, me, TIMEOUT_MS, next(ids), now_ms),
            repeats_after_abort=True,
        )
        if state is not None:
            self._adopt_epoch(state)
        return state is not None

    def _write(self, attempt: Attempt) -> Story:
        """Returns whether all records were accepted."""
        me = self._me
        for index in self._chance.sample(range(PARTITIONS), self._chance.randint(1, PARTITIONS)):
            state = yield from self._call(
                lambda present, now_ms, index=index: rules.with_partitions(present, me, {"t": [index]}, now_ms)
            )
            if state is None:
                return False
            append = partial(self._world.append, index, me, state.number, attempt)
            if not (yield lambda done, append=append: self._world.travel(partial(append, done))):
                return False
            if self._chance.random() < 0.02:  # stall until the transaction has timed out
                yield lambda done: self._world.after(TIMEOUT_MS + 100, partial(done, True))
        return True

    def _end(self, *, is_commit: bool) -> Story:
        me, ids = self._me, self._world.producer_ids
        if self._raises_epochs:
            state = yield from self._call(
                lambda present, now_ms: rules.ended_with_new_epoch(present, me, next(ids), now_ms, is_commit=is_commit)
            )
        else:
            state = yield from self._call(
                lambda present, now_ms: rules.end_transaction(present, me, now_ms, is_commit=is_commit),
                may_be_late=True,
            )
        if state is not None:
            self._adopt_epoch(state)
        return state is not None
