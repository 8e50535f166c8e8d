"""The rules that change the state of a transactional id."""

import pytest

from walrusmq.broker.coordination.records import UnknownRecord
from walrusmq.broker.transactions import transaction as rules
from walrusmq.broker.transactions.transaction import MAX_EPOCH, NOBODY, Identity, State, Transaction
from walrusmq.protocol.errors import (
    ConcurrentTransactions,
    InvalidProducerIdMapping,
    InvalidTxnState,
    ProducerFenced,
    TransactionAbortable,
)
from walrusmq.protocol.records.markers import NO_NUMBER, Marker

PRODUCER = Identity(7, 3)
NEW_ID = 8
EMPTY = Transaction(*PRODUCER, timeout_ms=1000, updated_ms=0, number=4, is_first_instance=True)
ONGOING = EMPTY._replace(state=State.ONGOING, partitions={"t": frozenset({0})}, started_ms=10, updated_ms=10, number=5)


def init(present: Transaction | None, expected: Identity) -> Transaction:
    return rules.init_producer(present, expected, 1000, NEW_ID, 20)


def end(present: Transaction | None, producer: Identity = PRODUCER, *, is_commit: bool) -> Transaction:
    return rules.ended_with_new_epoch(present, producer, NEW_ID, 20, is_commit=is_commit)


def timed_out(present: Transaction) -> Transaction:
    fenced = rules.fence_producer(present, 20)
    return rules.complete_transaction(fenced, 20)


def test_the_first_partition_begins_a_transaction_and_later_ones_keep_its_deadline() -> None:
    assert rules.with_partitions(EMPTY, PRODUCER, {"t": [0]}, 10) == ONGOING
    assert rules.with_partitions(ONGOING, PRODUCER, {"t": [0]}, 20) is ONGOING

    grown = rules.with_partitions(ONGOING, PRODUCER, {"u": [0]}, 20)
    grown = rules.with_partitions(grown, PRODUCER, {"t": [1]}, 30)

    assert grown.partitions == {"t": {0, 1}, "u": {0}}
    assert (grown.deadline_ms, grown.updated_ms, grown.number) == (1010, 30, 5)


def test_a_transaction_has_no_age_before_its_start() -> None:
    assert [EMPTY.open_ms(30), ONGOING.open_ms(5), ONGOING.open_ms(30)] == [0, 0, 20]


def test_a_repeated_init_raises_the_epoch_once_and_keeps_the_number() -> None:
    first = init(EMPTY, PRODUCER)

    assert (first.identity, first.number) == ((7, 4), 4)
    assert init(first, PRODUCER) == first


@pytest.mark.parametrize("present", [EMPTY, ONGOING])
def test_an_id_remembers_that_an_instance_was_fenced(present: Transaction) -> None:
    assert init(present, PRODUCER).is_first_instance
    assert not init(present, NOBODY).is_first_instance
    assert not init(present._replace(is_first_instance=False), PRODUCER).is_first_instance


def test_an_init_gives_a_new_id_only_at_first_and_after_the_last_epoch() -> None:
    last = init(EMPTY._replace(epoch=MAX_EPOCH - 1), NOBODY)

    assert last.identity == (7, MAX_EPOCH)
    assert init(last, NOBODY).identity == init(None, NOBODY).identity == (NEW_ID, 0)


def test_a_decided_transaction_holds_back_the_next_requests() -> None:
    decided = rules.end_transaction(ONGOING, PRODUCER, 20, is_commit=True)

    with pytest.raises(ConcurrentTransactions):
        init(decided, NOBODY)
    with pytest.raises(ConcurrentTransactions):
        rules.with_partitions(decided, PRODUCER, {"t": [1]}, 20)
    with pytest.raises(ConcurrentTransactions):
        rules.end_transaction(decided, PRODUCER, 20, is_commit=True)


def test_without_a_transaction_only_an_abort_that_raises_the_epoch_succeeds() -> None:
    with pytest.raises(InvalidTxnState):
        rules.end_transaction(EMPTY, PRODUCER, 20, is_commit=False)
    with pytest.raises(InvalidTxnState):
        end(EMPTY, is_commit=True)

    aborted = end(EMPTY, is_commit=False)

    assert (aborted.state, aborted.identity, aborted.started_ms) == (State.PREPARE_ABORT, (7, 4), 20)


@pytest.mark.parametrize("is_commit", [True, False])
def test_only_the_current_producer_can_end_a_transaction(is_commit: bool) -> None:
    aborted = EMPTY._replace(state=State.COMPLETE_ABORT)

    for present, producer in ((None, PRODUCER), (ONGOING, Identity(6, 3)), (aborted, NOBODY)):
        with pytest.raises(InvalidProducerIdMapping):
            end(present, producer, is_commit=is_commit)
    for present, epoch in ((init(EMPTY, PRODUCER), 3), (aborted, 2), (ONGOING, 4)):
        with pytest.raises(ProducerFenced):
            end(present, Identity(7, epoch), is_commit=is_commit)


def test_the_last_epoch_ends_with_a_marker_of_the_old_id() -> None:
    last = ONGOING._replace(epoch=MAX_EPOCH)

    decided = end(last, last.identity, is_commit=True)
    completed = rules.complete_transaction(decided, 30)

    assert decided.marker == Marker(7, MAX_EPOCH + 1, 5, True)
    assert decided.identity == completed.identity == (NEW_ID, 0)
    assert (completed.number, completed.partitions, completed.next_producer_id) == (NO_NUMBER, {}, rules.NONE)
    assert end(completed, last.identity, is_commit=True) is completed


@pytest.mark.parametrize(
    ("epoch", "identity", "number"), [(MAX_EPOCH - 1, (7, MAX_EPOCH), 5), (MAX_EPOCH, (NEW_ID, 0), NO_NUMBER)]
)
def test_an_abort_after_a_timeout_gives_a_usable_epoch(epoch: int, identity: tuple[int, int], number: int) -> None:
    aborted = timed_out(ONGOING._replace(epoch=epoch))
    with pytest.raises(TransactionAbortable):
        end(aborted, Identity(7, epoch), is_commit=True)

    resumed = end(aborted, Identity(7, epoch), is_commit=False)

    assert (resumed.identity, resumed.number) == (identity, number)


def test_no_producer_may_use_the_epoch_that_is_kept_for_fencing() -> None:
    aborted = timed_out(ONGOING._replace(epoch=MAX_EPOCH))

    with pytest.raises(ProducerFenced):
        rules.verify_producer(aborted, aborted.identity)


def test_a_record_keeps_every_field() -> None:
    state = ONGOING._replace(previous=Identity(1, 2), next_producer_id=9, updated_ms=11)

    assert rules.transaction_of(rules.transaction_record("x", state).value) == state
    assert rules.transaction_record("x", EMPTY).value.transaction_partitions is None


@pytest.mark.parametrize("status", [-1, len(State)])
def test_a_record_with_an_unknown_state_is_refused(status: int) -> None:
    value = rules.transaction_record("x", EMPTY).value
    value.transaction_status = status

    with pytest.raises(UnknownRecord):
        rules.transaction_of(value)
