"""Seeded schedules of the transaction coordinator. They find no anomaly, and they find each planted mistake."""

from collections import Counter

import pytest
from support.coordinators.transaction_world import World
from support.seeds import seeds

from walrusmq.broker.transactions import shard as shard_module
from walrusmq.broker.transactions import transaction as rules
from walrusmq.broker.transactions.shard import TransactionShard
from walrusmq.broker.transactions.transaction import State

SCHEDULES_PER_SEED = 10
MAX_SCHEDULES_TO_FIND = 100


@pytest.mark.parametrize("seed", seeds(2, 300))
def test_transactions_are_atomic_and_none_hangs(seed: int) -> None:
    counts: Counter[str] = Counter()
    for number in range(seed * SCHEDULES_PER_SEED, (seed + 1) * SCHEDULES_PER_SEED):
        print("schedule", number)
        world = World(number)
        world.run()
        counts += world.counts
    assert counts.keys() == {"committed", "aborted", "timed_out", "failovers"}


def numbers_never_change(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(rules, "next_number", lambda _: 0)


def old_connections_may_end_transactions(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(TransactionShard, "_check", lambda *_: None)


def a_load_resumes_nothing(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(TransactionShard, "loaded", lambda *_: (each for each in ()))


def a_timeout_keeps_the_epoch(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(shard_module, "fence_producer", lambda present, _: present._replace(state=State.PREPARE_ABORT))


def the_second_protocol_keeps_the_epoch(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(
        rules, "ended_with_new_epoch", lambda present, me, _, now, **how: rules.end_transaction(present, me, now, **how)
    )


def any_decided_transaction_counts_as_a_retry(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(rules, "_repeat_end", lambda present, **_: present)


def markers_leave_before_the_decision_is_stored(patch: pytest.MonkeyPatch) -> None:
    write = TransactionShard._write

    def hasty(shard, key, entry, wanted, request):
        if wanted.is_ending:
            partitions = [("t", index) for index in wanted.partitions.get("t", ())]
            shard.effects.append(shard_module.Send(wanted.marker, partitions, lambda _: None))
        write(shard, key, entry, wanted, request)

    patch.setattr(TransactionShard, "_write", hasty)


def producer_ids_are_never_replaced(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(rules, "MAX_EPOCH", rules.MAX_EPOCH + 1)


@pytest.mark.slow
@pytest.mark.parametrize(
    "plant",
    [
        numbers_never_change,
        old_connections_may_end_transactions,
        a_load_resumes_nothing,
        a_timeout_keeps_the_epoch,
        the_second_protocol_keeps_the_epoch,
        any_decided_transaction_counts_as_a_retry,
        markers_leave_before_the_decision_is_stored,
        producer_ids_are_never_replaced,
    ],
)
@pytest.mark.soak
def test_the_schedules_find_a_planted_mistake(plant, monkeypatch: pytest.MonkeyPatch) -> None:
    def run_all() -> None:
        for number in range(MAX_SCHEDULES_TO_FIND):
            World(number).run()

    plant(monkeypatch)
    with pytest.raises(AssertionError, match=r"hangs|torn|unasked|lost|epoch"):
        run_all()
