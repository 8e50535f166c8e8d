"""The decisions of a share partition, alone and against a model that keeps an entry for each record."""

import random
from dataclasses import dataclass

import pytest
from support.seeds import seeds

from walrusmq.broker.shares.share_partition import (
    MAX_BATCH_REACH,
    MAX_WINDOW,
    Counts,
    Rules,
    SharePartition,
    State,
    Verdict,
    acknowledgements_of,
)
from walrusmq.protocol.errors import InvalidRecordState, InvalidRequest
from walrusmq.protocol.messages.share_fetch import AcknowledgementBatch

RULES = Rules(lock_ms=100, delivery_limit=5, window=100)


def fresh(rules: Rules = RULES) -> SharePartition:
    return SharePartition(0, [], rules, Counts())


def test_a_batch_may_pass_the_window_but_a_record_limit_may_not() -> None:
    whole, strict = fresh(), fresh()
    assert whole.acquire("a", 120, None, 0) == [(0, 119, 1)]
    assert strict.acquire("a", 120, 500, 0) == [(0, 99, 1)]
    assert whole.next_offset is strict.next_offset is None
    assert fresh().acquire("a", 1_000_000, None, 0) == [(0, MAX_BATCH_REACH - 1, 1)]


def test_a_slow_record_takes_one_place_in_the_window_however_many_pass_it() -> None:
    state = fresh()
    assert state.acquire("slow", 1, None, 0) == [(0, 0, 1)]
    for first in range(1, 10_000, 99):
        assert state.acquire("quick", 1_000_000, 500, 0) == [(first, first + 98, 1)]
        assert state.next_offset is None
        state.acknowledge("quick", [(first, first + 99, Verdict.ACCEPT)], 0)
    assert (state.start_offset, len(state.list_runs_to_store())) == (0, 1)


def test_records_that_keep_coming_back_go_out_in_smaller_numbers_and_at_last_alone() -> None:
    state, deliveries = fresh(), []
    for _ in range(7):
        ((first, last, count),) = state.acquire("a", 16, None, 0)
        deliveries.append((first, last, count))
        state.release("a")
    assert deliveries == [
        (0, 15, 1),
        (0, 15, 2),
        (0, 15, 3),
        (0, 7, 4),
        (0, 0, 5),
        (1, 1, 5),
        (2, 2, 5),
    ]


def test_a_million_accepted_records_leave_no_runs() -> None:
    state = fresh(RULES._replace(window=2000))
    for first in range(0, 1_000_000, 2000):
        state.acquire("a", first + 1000, None, 0)
        state.acquire("b", first + 2000, None, 0)
        state.acknowledge("b", [(first + 1000, first + 2000, Verdict.ACCEPT)], 0)
        assert state.list_runs_to_store() == [(first + 1000, first + 1999, State.DONE, 0)]
        state.acknowledge("a", [(first, first + 1000, Verdict.ACCEPT)], 0)
    assert (state.start_offset, state.runs()) == (1_000_000, [])


@pytest.mark.parametrize(
    "ranges",
    [
        [(2, 1, [1])],
        [(-3, -1, [1])],
        [(0, 2, [1]), (2, 3, [1])],
        [(0, 0, [])],
        [(0, 2, [1, 1])],
        [(0, 0, [5])],
        [(0, 0, [4])],
    ],
)
def test_malformed_acknowledgements_are_refused(ranges: list[tuple[int, int, list[int]]]) -> None:
    batches = [AcknowledgementBatch(first_offset=a, last_offset=b, acknowledge_types=kinds) for a, b, kinds in ranges]
    with pytest.raises(InvalidRequest):
        acknowledgements_of(batches, has_renewals=False)


@dataclass
class Entry:
    state: State = State.AVAILABLE
    deliveries: int = 0
    holder: str = ""
    expires_ms: int = 0


class Model:
    def __init__(self, rules: Rules, size: int) -> None:
        self.rules = rules
        self.entries = [Entry() for _ in range(size)]

    @property
    def start(self) -> int:
        return next((at for at, each in enumerate(self.entries) if each.state is not State.DONE), len(self.entries))

    def held(self, holder: str) -> list[int]:
        return [at for at, each in enumerate(self.entries) if each.holder == holder]

    def finish(self, at: int, state: State) -> None:
        is_dead = state is not State.DONE and self.rules.dead_letter_topic
        self.entries[at] = Entry(state, self.entries[at].deliveries) if is_dead else Entry(State.DONE)

    def give_back(self, at: int) -> None:
        if self.entries[at].deliveries >= self.rules.delivery_limit:
            self.finish(at, State.EXHAUSTED)
        else:
            self.entries[at] = Entry(State.AVAILABLE, self.entries[at].deliveries)


class World:
    """Does the same to both."""

    SIZE = 300

    def __init__(self, chance: random.Random) -> None:
        self.chance = chance
        self.rules = Rules(
            50, chance.randint(2, 6), chance.choice([10, 40]), dead_letter_topic=chance.choice(["", "d"])
        )
        self.state, self.model, self.now_ms = fresh(self.rules), Model(self.rules, self.SIZE), 0

    def acquire(self, holder: str) -> None:
        state, model, offset = self.state, self.model, self.state.next_offset
        available = [at for at, each in enumerate(model.entries) if each.state is State.AVAILABLE]
        if offset is None or offset >= self.SIZE:
            assert (
                not available
                or sum(it.state is not State.DONE for it in model.entries[: available[0]]) >= self.rules.window
            )
            return
        assert offset == available[0]
        wanted, is_strict = self.chance.randint(1, 12), self.chance.random() < 0.5
        end = min(state.reach(wanted) + self.chance.randrange(4), self.SIZE)
        ranges = state.acquire(holder, end, wanted if is_strict else None, self.now_ms)
        got = [(at, count) for first, last, count in ranges for at in range(first, last + 1)]
        assert got
        assert [at for at, _ in got] == available[: len(got)]
        assert got[-1][0] < end
        assert len(got) <= wanted + (0 if is_strict else 3)
        for at, count in got:
            assert count == model.entries[at].deliveries + 1 <= self.rules.delivery_limit
            assert len(got) == 1 or count < self.rules.delivery_limit or count == 2
            model.entries[at] = Entry(State.ACQUIRED, count, holder, self.now_ms + self.rules.lock_ms)

    def acknowledge(self, holder: str) -> None:
        model, held = self.model, self.model.held(holder)
        offsets = set(self.chance.sample(held, self.chance.randint(0, len(held))))
        if self.chance.random() < 0.2:
            offsets.add(self.chance.randrange(min(model.start + 30, self.SIZE)))
        verdicts = {at: self.chance.choice(list(Verdict)) for at in sorted(offsets)}
        batches: list[AcknowledgementBatch] = []
        for at, verdict in verdicts.items():
            is_put_back = verdict is Verdict.PUT_BACK
            if not batches or (batches[-1].last_offset, batches[-1].is_put_back) != (at - 1, is_put_back):
                batches.append(AcknowledgementBatch(first_offset=at, is_put_back=is_put_back))
            batches[-1].last_offset = at
            batches[-1].acknowledge_types.append(Verdict.RELEASE if is_put_back else verdict)
        acknowledgements = acknowledgements_of(batches, has_renewals=True)
        if any(at >= model.start and at not in held for at in offsets):
            with pytest.raises((InvalidRecordState, InvalidRequest)):
                self.state.acknowledge(holder, acknowledgements, self.now_ms)
            return
        self.state.acknowledge(holder, acknowledgements, self.now_ms)
        for at in offsets.intersection(held):
            if verdicts[at] is Verdict.RENEW:
                model.entries[at].expires_ms = self.now_ms + self.rules.lock_ms
            elif verdicts[at] in (Verdict.RELEASE, Verdict.PUT_BACK):
                model.entries[at].deliveries -= verdicts[at] is Verdict.PUT_BACK
                model.give_back(at)
            else:
                model.finish(at, State.REJECTED if verdicts[at] is Verdict.REJECT else State.DONE)

    def leave(self, holder: str) -> None:
        self.state.release(holder)
        for at in self.model.held(holder):
            self.model.give_back(at)

    def wait(self, _: str) -> None:
        self.now_ms += self.chance.randrange(30)
        self.state.expire(self.now_ms)
        for at, each in enumerate(self.model.entries):
            if each.holder and each.expires_ms <= self.now_ms:
                self.model.give_back(at)

    def skip(self, _: str) -> None:
        first = self.model.start + self.chance.randrange(self.rules.window)
        end = min(first + self.chance.randint(1, 8), self.SIZE)
        if first < end:
            self.state.skip([(first, end)])
        for at in range(first, end):
            if self.model.entries[at].state is State.AVAILABLE:
                self.model.finish(at, State.DONE)

    def finish_dead_letters(self, _: str) -> None:
        dead = [at for at, each in enumerate(self.model.entries) if each.state in (State.REJECTED, State.EXHAUSTED)]
        assert self.state.has_dead == bool(dead)
        assert [at for at, _, _ in self.state.dead(5)] == dead[:5]
        self.state.finish_dead_letters(dead[:5])
        for at in dead[:5]:
            self.model.finish(at, State.DONE)

    def restart(self, _: str) -> None:
        self.state = SharePartition(*self.stored, self.rules, Counts())
        for at, each in enumerate(self.model.entries):
            if each.holder:
                self.model.entries[at] = Entry(State.AVAILABLE, each.deliveries - 1)
            elif each.state is State.REJECTED and each.deliveries >= self.rules.delivery_limit:
                each.state = State.EXHAUSTED

    def run(self) -> None:
        steps = [
            self.acquire,
            self.acknowledge,
            self.leave,
            self.wait,
            self.skip,
            self.finish_dead_letters,
            self.restart,
        ]
        self.stored = 0, self.state.list_runs_to_store()
        for step in self.chance.choices(steps, [20, 10, 3, 5, 1, 5, 1], k=400):
            step(self.chance.choice("abc"))
            state, entries = self.state, self.model.entries
            if state.has_changed:  # a change that doesn't say so is lost at the next restart
                state.has_changed, self.stored = False, (state.start_offset, state.list_runs_to_store())
            found = [Entry(State.DONE)] * state.start_offset
            for run in state.runs():
                found += [Entry(run.state, run.deliveries, run.holder, run.expires_ms)] * (run.end - run.first)
            assert found + [Entry()] * (self.SIZE - state.end_offset) == entries
            assert state.start_offset == self.model.start
            assert state.in_flight == sum(bool(each.holder) for each in entries)
            assert state.backlog(0, self.SIZE) == sum(each.state is not State.DONE for each in entries)


@pytest.mark.parametrize("seed", seeds(8, 500))
def test_it_agrees_with_a_model_of_single_records(seed: int) -> None:
    World(random.Random(seed)).run()


def test_one_acknowledge_type_covers_its_whole_range() -> None:
    batch = AcknowledgementBatch(first_offset=3, last_offset=9, acknowledge_types=[Verdict.ACCEPT])
    assert acknowledgements_of([batch], has_renewals=False) == [(3, 10, Verdict.ACCEPT)]


def test_a_lock_runs_out_exactly_at_its_time() -> None:
    state = fresh()
    state.acquire("a", 3, None, 0)
    state.expire(RULES.lock_ms - 1)
    assert state.in_flight == 3
    state.expire(RULES.lock_ms)
    assert state.in_flight == 0


def test_a_group_that_forbids_renewals_still_takes_other_verdicts() -> None:
    state = fresh(RULES._replace(may_renew=False))
    state.acquire("a", 2, None, 0)
    with pytest.raises(InvalidRecordState):
        state.acknowledge("a", [(0, 1, Verdict.ACCEPT), (1, 2, Verdict.RENEW)], 0)
    assert state.start_offset == 0
    state.acknowledge("a", [(0, 2, Verdict.ACCEPT)], 0)
    assert state.start_offset == 2


def test_a_rejected_record_waits_for_its_own_dead_letter() -> None:
    state = fresh(RULES._replace(dead_letter_topic="dead"))
    state.acquire("a", 3, None, 0)
    state.acknowledge("a", [(0, 3, Verdict.REJECT)], 0)
    state.finish_dead_letters([0])
    assert (state.start_offset, state.has_dead) == (1, True)
    assert state.dead(5) == [(1, 1, State.REJECTED), (2, 1, State.REJECTED)]


def test_skipping_released_records_is_a_change_to_store() -> None:
    state = SharePartition(0, [(0, 4, State.AVAILABLE, 1)], RULES, Counts())
    state.skip([(0, 2)])
    assert (state.start_offset, state.has_changed) == (2, True)


@pytest.mark.parametrize(("log_end_offset", "start_offset"), [(7, 5), (3, 3)])
def test_offsets_that_the_log_has_lost_are_delivered_again(log_end_offset: int, start_offset: int) -> None:
    state = SharePartition(5, [(6, 9, State.DONE, 0)], RULES, Counts())
    state.cut_at(10)
    assert not state.has_changed
    state.cut_at(log_end_offset)
    assert (state.start_offset, state.has_changed) == (start_offset, True)
    assert state.acquire("a", 10, None, 0)[-1] == (log_end_offset, 9, 1)


def test_the_counts_add_up_what_happened_to_each_record() -> None:
    counts = Counts()
    state = SharePartition(10, [], RULES._replace(delivery_limit=1), counts)
    for first in (10, 20):
        state.acquire("a", first + 10, None, 0)
        state.acknowledge("a", [(first, first + 4, Verdict.ACCEPT), (first + 4, first + 5, Verdict.PUT_BACK)], 0)
        state.skip([(first + 4, first + 5)])
        state.expire(RULES.lock_ms)
    assert (counts.delivered, counts.expired, counts.exhausted) == (20, 10, 10)
    assert counts.verdicts == {Verdict.ACCEPT: 8, Verdict.RELEASE: 2}
    assert state.given_up == [(15, 19), (25, 29)]


def test_a_batch_that_begins_at_the_end_of_the_window_waits() -> None:
    state = fresh()
    state.acquire("a", RULES.window, None, 0)
    assert state.acquire("b", RULES.window + 10, None, 0) == []


def test_finished_records_do_not_count_against_the_reach_of_a_large_batch() -> None:
    state = fresh()
    state.acquire("a", 51, None, 0)
    state.acknowledge("a", [(1, 51, Verdict.ACCEPT)], 0)
    assert state.acquire("a", 1_000_000, None, 0) == [(51, MAX_BATCH_REACH + 49, 1)]


def test_one_request_may_acknowledge_each_record_of_the_largest_window_differently() -> None:
    kinds = [1, 2] * (MAX_WINDOW // 2)
    batch = AcknowledgementBatch(first_offset=0, last_offset=MAX_WINDOW - 1, acknowledge_types=kinds)
    assert len(acknowledgements_of([batch], has_renewals=False)) == MAX_WINDOW


@pytest.mark.parametrize(
    ("stored", "max_records", "reach"),
    [
        ([], 10, 10),
        ([], 500, 100),
        ([(0, 4, 0, 1)], 3, 3),
        ([(0, 4, 0, 1)], 8, 8),
        ([(0, 1, 0, 1), (2, 201, 2, 0), (202, 205, 0, 1)], 3, 203),
        ([(0, 1, 0, 1), (2, 202, 2, 0), (203, 205, 0, 1)], 3, 2),
        ([(0, 1, 0, 1), (2, 201, 2, 0)], 3, 203),
        ([(0, 1, 0, 1), (2, 202, 2, 0)], 3, 2),
        ([(0, 1, 0, 1), (2, 98, 3, 1)], 9, 100),
        ([(0, 1, 0, 1), (2, 99, 3, 1)], 9, 2),
    ],
)
def test_a_read_passes_few_unavailable_records_and_ends_with_the_window(stored, max_records: int, reach: int) -> None:
    assert SharePartition(0, stored, RULES, Counts()).reach(max_records) == reach


@pytest.mark.parametrize(
    ("limit", "sizes"), [(2, [64, 64]), (3, [64, 64, 1]), (10, [64] * 5 + [32, 16, 8, 4, 1]), (11, [64] * 6 + [32, 16])]
)
def test_the_second_half_of_the_deliveries_halves_what_one_fetch_gets(limit: int, sizes: list[int]) -> None:
    for deliveries, size in enumerate(sizes):
        state = SharePartition(
            0, [(0, 63, State.AVAILABLE, deliveries)], RULES._replace(delivery_limit=limit), Counts()
        )
        assert state.acquire("a", 64, None, 0) == [(0, size - 1, deliveries + 1)]


def test_a_record_that_is_put_back_after_the_limit_was_lowered_gets_one_more_delivery() -> None:
    state = SharePartition(0, [(0, 0, State.AVAILABLE, 3)], RULES, Counts())
    state.acquire("a", 1, None, 0)
    state.rules = RULES._replace(delivery_limit=2)

    state.acknowledge("a", [(0, 1, Verdict.PUT_BACK)], 0)
    assert state.acquire("a", 1, None, 0) == [(0, 0, 2)]


def test_what_the_log_has_deleted_is_no_backlog_and_only_unfinished_records_count_as_lost() -> None:
    counts = Counts()
    state = SharePartition(10, [(12, 15, State.DONE, 0)], RULES, counts)
    assert [state.backlog(start, 20) for start in (0, 11, 14, 18, 25)] == [6, 5, 4, 2, 0]

    assert (state.skip_deleted(11), state.skip_deleted(18), counts.deleted) == (1, 3, 4)
