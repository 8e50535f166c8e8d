"""The waits, deadlines and memory of one transactional id, in virtual time."""

from collections import Counter, deque
from typing import Any

import pytest

from walrusmq.broker.coordination.effects import NO_PRODUCER_ID, Alarm, OldConnection, Pause, Reply, Send, Write
from walrusmq.broker.pacing.fair_share import FairBudget
from walrusmq.broker.transactions import transaction as rules
from walrusmq.broker.transactions.shard import (
    CONCURRENT_WAIT_MS,
    ID_BYTES,
    MARKERS_WAIT_MS,
    PARTITION_BYTES,
    STORE_LATER_MS,
    TOPIC_BYTES,
    Request,
    Rule,
    TransactionMemoryFull,
    TransactionShard,
)
from walrusmq.broker.transactions.transaction import NOBODY, Identity, State, Transaction
from walrusmq.protocol.errors import (
    ConcurrentTransactions,
    CoordinatorNotAvailable,
    KafkaError,
    PolicyViolation,
)
from walrusmq.protocol.records.markers import Marker
from walrusmq.runtime.timing.time_slicer import run_to_end

TIMEOUT_MS = 5000
PRODUCER = Identity(7, 0)
EMPTY = Transaction(*PRODUCER, TIMEOUT_MS, updated_ms=0)
ONGOING = EMPTY._replace(state=State.ONGOING, partitions={"t": frozenset({0})}, started_ms=0, number=1)
FAILURE = CoordinatorNotAvailable("the log refuses")


def init(present: Transaction | None, now_ms: int) -> Transaction:
    return rules.init_producer(present, NOBODY, TIMEOUT_MS, 7, now_ms)


def add(*indexes: int) -> Rule:
    return lambda present, now_ms: rules.with_partitions(present, PRODUCER, {"t": indexes}, now_ms)


def commit(present: Transaction | None, now_ms: int) -> Transaction:
    return rules.end_transaction(present, PRODUCER, now_ms, is_commit=True)


class Driver:
    """A shard that has loaded these states of the id "x". Its writes and markers wait until the test ends them."""

    def __init__(self, *states: Transaction | None, max_record_bytes: int = 1000) -> None:
        self.now_ms = 0
        self.alarm_ms: int | None = None
        self.replies: dict[object, Any] = {}
        self.writes: deque[Write] = deque()
        self.sends: deque[Send] = deque()
        self.memory = FairBudget(1 << 20)
        self.counts: Counter[str] = Counter()
        self.shard = TransactionShard(0, self.memory, max_record_bytes, self.counts, self.now_ms)

        for offset, state in enumerate(states):
            self.shard.replay(rules.transaction_record("x", state), offset, NO_PRODUCER_ID)
        run_to_end(self.shard.loaded(self.now_ms))
        self.take()

    def take(self) -> None:
        while self.shard.effects:
            match effect := self.shard.effects.popleft():
                case Reply(to, response):
                    assert to not in self.replies, "answered twice"
                    self.replies[to] = response
                case Alarm(_, at_ms):
                    assert at_ms is None or at_ms > self.now_ms
                    self.alarm_ms = at_ms
                case Write():
                    self.writes.append(effect)
                case Send():
                    self.sends.append(effect)

    def ask(self, name: str, rule: Rule, **fields: Any) -> Any:
        self.shard.ask("x", Request(rule, name, **fields), self.now_ms)
        self.take()
        return self.replies.get(name)

    def remove(self) -> None:
        self.shard.remove(["x"], self.now_ms, "remove")
        self.take()

    def end_write(self, outcome: int | KafkaError = 0) -> None:
        assert len(self.writes) == 1
        self.writes.pop().written(outcome, self.now_ms)
        self.take()

    def end_markers(self) -> None:
        self.sends.pop().sent(self.now_ms)
        self.take()

    def tick(self) -> None:
        self.alarm_ms = None
        self.shard.tick("x", self.now_ms)
        self.take()

    def wait_for_alarm(self) -> int:
        """Advance to the alarm, and return the wait. A tick just before it must do nothing."""
        began_ms = self.now_ms
        before = self.alarm_ms, len(self.replies), len(self.writes)
        self.now_ms = self.alarm_ms - 1
        self.tick()
        assert (self.alarm_ms, len(self.replies), len(self.writes)) == before

        self.now_ms += 1
        self.tick()
        return self.now_ms - began_ms


def test_a_commit_is_answered_after_its_markers_and_completed_later_once() -> None:
    driver = Driver(ONGOING)
    driver.ask("commit", commit)
    assert not driver.sends

    driver.end_write()
    assert not driver.replies

    driver.end_markers()
    assert driver.replies["commit"].state is State.COMPLETE_COMMIT
    assert not driver.shard.open_by_producer

    assert driver.wait_for_alarm() == STORE_LATER_MS
    driver.end_write()
    assert driver.alarm_ms is None
    assert driver.counts == {"committed": 1}


def test_slow_markers_hold_a_commit_and_the_next_request_only_for_a_while() -> None:
    driver = Driver(ONGOING)
    driver.ask("commit", commit)
    driver.end_write()

    assert driver.wait_for_alarm() == MARKERS_WAIT_MS
    assert driver.replies["commit"].state is State.PREPARE_COMMIT

    driver.ask("add", add(0))
    assert driver.wait_for_alarm() == CONCURRENT_WAIT_MS
    assert isinstance(driver.replies["add"], ConcurrentTransactions)

    driver.end_markers()
    assert not driver.writes


def test_waiting_requests_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("walrusmq.broker.transactions.shard.MAX_WAITING_PER_ID", 1)
    driver = Driver(EMPTY)

    for name in ("writing", "waiting", "refused"):
        driver.ask(name, add(0))
    driver.end_write()

    assert driver.replies["waiting"] is driver.replies["writing"]
    assert isinstance(driver.replies["refused"], ConcurrentTransactions)


def test_an_init_keeps_its_turn_while_it_aborts_a_transaction() -> None:
    driver = Driver(ONGOING)
    for name in ("first", "second"):
        driver.ask(name, init, repeats_after_abort=True)

    driver.end_write()
    driver.end_markers()
    driver.end_write()

    assert list(driver.replies) == ["first"]
    assert driver.counts == {"aborted": 1}


@pytest.mark.parametrize("started_ms", [0, 99_000])
def test_a_loaded_transaction_times_out_and_a_failed_abort_is_retried(started_ms: int) -> None:
    driver = Driver(ONGOING._replace(started_ms=started_ms))
    assert driver.wait_for_alarm() == TIMEOUT_MS

    driver.writes[0].timed_out(FAILURE, driver.now_ms)
    driver.end_write(FAILURE)
    assert driver.wait_for_alarm() == STORE_LATER_MS

    driver.end_write()
    assert driver.sends[0].marker == Marker(7, 1, 1, False)
    assert driver.counts == {"timed_out": 1}


def test_pauses_add_up_and_extend_only_the_ongoing_transaction() -> None:
    driver = Driver(ONGOING)
    driver.now_ms = 1000
    for _ in range(2):
        driver.shard.postpone("x", Pause(100, driver.now_ms))
    driver.ask("add", add(1))
    driver.end_write()
    assert driver.alarm_ms == TIMEOUT_MS + 200

    driver.ask("commit", commit)
    driver.end_write()
    driver.end_markers()
    driver.shard.postpone("x", Pause(100, driver.now_ms))
    driver.ask("short", lambda _, now_ms: ONGOING._replace(started_ms=now_ms, timeout_ms=50))
    driver.end_write()
    assert driver.wait_for_alarm() == 50


@pytest.mark.parametrize(("outcome", "state"), [(0, State.ONGOING), (FAILURE, State.EMPTY)])
def test_a_slow_write_is_answered_once_and_may_still_take_effect(outcome: int | KafkaError, state: State) -> None:
    driver = Driver(EMPTY)
    driver.ask("add", add(0))

    driver.writes[0].timed_out(FAILURE, driver.now_ms)
    driver.end_write(outcome)

    assert driver.replies == {"add": FAILURE}
    assert driver.shard.get("x").state is state


def test_an_id_that_is_deleted_refused_or_never_stored_leaves_nothing_behind() -> None:
    driver = Driver(ONGOING, None)
    driver.shard.postpone("x", Pause(1, 1))
    driver.tick()
    assert not driver.shard.is_idle("x", 0)
    assert not Driver(EMPTY, None).shard.ids

    driver.ask("unknown", commit)
    assert not driver.shard.ids

    driver.ask("init", init)
    driver.ask("waiting", commit)
    driver.shard.postpone("x", Pause(1, 1))
    assert driver.memory.used == ID_BYTES + len("x")

    driver.end_write(FAILURE)
    assert driver.replies["init"] is FAILURE
    assert (driver.shard.ids, driver.memory.used, driver.alarm_ms) == ([], 0, None)


@pytest.mark.parametrize(("outcome", "reply", "epoch"), [(0, None, 0), (FAILURE, FAILURE, 1)])
def test_a_request_waits_for_the_outcome_of_a_removal(outcome: int | KafkaError, reply: Any, epoch: int) -> None:
    driver = Driver(EMPTY)
    driver.remove()
    driver.ask("init", init)

    driver.end_write(outcome)
    driver.end_write()

    assert driver.replies["remove"] is reply
    assert driver.replies["init"].epoch == epoch


def test_an_id_is_not_removed_while_it_begins_a_transaction() -> None:
    driver = Driver(EMPTY)
    driver.ask("add", add(0))

    driver.remove()

    assert driver.replies == {"remove": None}


def test_only_an_end_is_refused_for_coming_on_an_older_connection() -> None:
    driver = Driver(ONGOING)
    driver.ask("new", add(0), connected_ms=20)
    driver.ask("old", add(1), connected_ms=10)
    driver.end_write()

    assert isinstance(driver.ask("late", commit, connected_ms=10, may_be_late=True), OldConnection)
    assert driver.ask("current", commit, connected_ms=20, may_be_late=True) is None


def test_the_last_known_address_is_charged_until_the_shard_is_unloaded() -> None:
    driver = Driver(EMPTY)
    driver.ask("init", lambda present, _: present._replace(updated_ms=1), host="/client")
    driver.end_write()

    driver.ask("add", add(0, 1))
    driver.end_write()
    assert driver.memory.held_by("/client") == ID_BYTES + len("x")
    assert driver.memory.used == ID_BYTES + len("x") + TOPIC_BYTES + len("t") + 2 * PARTITION_BYTES

    driver.shard.ask("x", Request(commit, "commit"), 0)
    run_to_end(driver.shard.unload())
    assert driver.memory.used == 0
    assert not driver.shard.effects


def test_a_growing_transaction_needs_room_only_for_its_new_partitions() -> None:
    driver = Driver(EMPTY)
    driver.ask("first", add(0), host="/client")
    driver.end_write()
    driver.memory.capacity = driver.memory.used + TOPIC_BYTES + len("t") + 3 * PARTITION_BYTES

    refusal = driver.ask("two more", add(1, 2))

    assert isinstance(refusal, TransactionMemoryFull)
    assert "/client" in refusal.owner
    assert driver.ask("one more", add(1)) is None


@pytest.mark.parametrize(("max_record_bytes", "is_refused"), [(25, True), (26, False)])
def test_partitions_may_fill_half_of_a_record(max_record_bytes: int, is_refused: bool) -> None:
    reply = Driver(EMPTY, max_record_bytes=max_record_bytes).ask("add", add(0, 1))

    assert isinstance(reply, PolicyViolation) is is_refused


def test_outcomes_are_added_to_those_of_other_shards() -> None:
    committing = Driver(ONGOING)
    committing.ask("commit", commit)
    expiring = Driver(ONGOING)
    expiring.wait_for_alarm()

    for driver in (committing, expiring):
        driver.counts.update(committed=1, timed_out=1)
        driver.end_write()
        assert driver.counts.total() == 3


def test_a_new_id_needs_room_for_itself() -> None:
    driver = Driver()
    driver.memory.capacity = ID_BYTES

    assert isinstance(driver.ask("init", init), TransactionMemoryFull)
