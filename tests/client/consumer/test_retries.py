"""The rules for the time between two attempts, on a clock that the test moves."""

import asyncio
import heapq
from itertools import count

import pytest

from walrusmq.client import Record, TopicPartition
from walrusmq.client.consumer.attempts import Attempts, Outcome, Retries
from walrusmq.client.consumer.positions import USER, Position
from walrusmq.client.consumer.window import Item
from walrusmq.client.failures.policy import Policy
from walrusmq.runtime.timing import clocks


class Bench:
    """Two places, and two retries for each record."""

    def __init__(self):
        self.now_s = 0
        self.timers, self.ready, self.numbers = [], [], count()
        self.positions = [Position(TopicPartition("t", number), b"", 0, 0) for number in range(3)]
        self.attempts = Attempts(None, None, None, None, Policy.of(retries=2), dead_letters=object())

    def call_later(self, delay_s, *call):
        heapq.heappush(self.timers, (self.now_s + delay_s, next(self.numbers), call))

    def call_soon(self, *call):
        self.call_later(0, *call)

    def wait(self, seconds):
        """Return the items that have become ready."""
        end_s = self.now_s + seconds
        while self.timers and self.timers[0][0] <= end_s + 1e-9:
            self.now_s, _, (callback, *arguments) = heapq.heappop(self.timers)
            callback(*arguments)

        self.now_s = end_s
        ready = [item for item in self.ready if not item.is_stale]
        self.ready.clear()
        return ready

    def items(self, number, partition=0):
        position = self.positions[partition]
        position.begin(0)
        return [Item(Record("t", partition, 0, 0, None, None), None, position, position.epoch) for _ in range(number)]

    def end(self, items, outcome):
        """Each attempt has taken a second."""
        for item in items:
            item.attempt_at = self.now_s - 1
            item.failures += outcome is Outcome.FAILED
            self.retries.follow(item, outcome)
        return items

    def fail_twice(self, items):
        assert self.end(items, Outcome.FAILED) == self.wait(0.1)
        self.end(items, Outcome.FAILED)
        assert not self.wait(0.19)
        return self.wait(0.01)


@pytest.fixture
def bench(monkeypatch):
    bench = Bench()
    monkeypatch.setattr(clocks, "steady_s", lambda: bench.now_s)
    with monkeypatch.context() as patch:
        patch.setattr(asyncio, "get_running_loop", lambda: bench)
        bench.retries = Retries(bench.attempts, 2, bench.ready.append)
    return bench


@pytest.mark.parametrize(("failing", "begun"), [(10, 10), (11, 2)])
def test_last_attempts_are_rationed_only_while_most_attempts_fail(bench, failing, begun):
    items = bench.items(failing)
    assert bench.fail_twice(items) == items[:begun]

    bench.end(bench.items(1), Outcome.HANDLED)
    assert bench.wait(0) == items[begun:]


def test_without_dead_letters_nothing_is_rationed(bench):
    bench.attempts.dead_letters = None
    assert len(bench.fail_twice(bench.items(30))) == 30


def test_a_failed_last_attempt_keeps_its_place_for_as_long_as_its_retries_took(bench):
    items = bench.items(30)
    first, second = bench.fail_twice(items)

    bench.end([first], Outcome.HANDLED)
    assert bench.wait(60) == [items[2]]

    bench.end([second], Outcome.GIVEN_UP)
    assert (bench.wait(2.29), bench.wait(0.01)) == ([], [items[3]])


@pytest.mark.parametrize("change", [lambda position: position.holds.add(USER), lambda position: position.seek(0)])
def test_a_paused_or_moved_partition_takes_no_place(bench, change):
    others = bench.items(5, partition=1)
    bench.fail_twice(bench.items(30) + others)

    change(bench.positions[0])
    bench.retries.fill_places()
    assert bench.wait(60) == others[:2]


def test_in_an_outage_a_partition_tries_one_record_after_each_pause_until_one_gets_through(bench, caplog):
    bench.wait(100)
    items = bench.end(bench.items(3), Outcome.OUTAGE)

    for turn, pause_s in enumerate([0.1, 0.2, 0.4, 0.8, 1.6, 3.2, 5, 5, 5, 5, 5, 5]):
        assert not bench.wait(pause_s - 0.01)
        assert bench.end(bench.wait(0.01), Outcome.OUTAGE) == [items[turn % 3]]
    assert caplog.text.count("waits out an outage") == 2

    bench.end(bench.wait(5), Outcome.HANDLED)
    assert bench.end(bench.wait(0), Outcome.HANDLED) == items[1:]
    assert caplog.messages[2:] == ["process() carries on after an outage of 41.3 s"]

    assert bench.end(bench.items(1), Outcome.OUTAGE) == bench.wait(0.1)
    assert caplog.text.count("waits out an outage") == 3


def test_an_outage_leaves_no_timer_behind_a_moved_partition(bench):
    bench.end(bench.items(3), Outcome.OUTAGE)
    bench.positions[0].seek(0)

    assert (bench.wait(0.1), bench.timers) == ([], [])


@pytest.mark.parametrize("outcome", [Outcome.HANDLED, Outcome.GIVEN_UP, Outcome.FAILED, Outcome.VOID, Outcome.OUTAGE])
def test_an_outage_ends_once_one_of_its_own_records_gets_any_verdict(bench, outcome):
    probe, other = bench.end(bench.items(2), Outcome.OUTAGE)
    bench.end(bench.items(1), Outcome.HANDLED)
    assert bench.wait(0.1) == [probe]

    bench.end([probe], outcome)
    assert bench.wait(0) == {Outcome.VOID: [probe], Outcome.OUTAGE: []}.get(outcome, [other])


def test_an_earlier_outage_neither_ends_nor_hurries_the_next(bench):
    bench.end(bench.items(2), Outcome.OUTAGE)
    retried = bench.end(bench.wait(0.1), Outcome.FAILED)
    assert len(bench.wait(0.15)) == 2

    items = bench.end(bench.items(2), Outcome.OUTAGE)
    bench.end(retried, Outcome.HANDLED)
    assert (bench.wait(0.09), bench.wait(0.01)) == ([], items[:1])


def test_an_outage_is_over_when_no_partition_has_a_waiting_record(bench, caplog):
    for partition, waiting in enumerate([1, 2, 1]):
        bench.end(bench.items(waiting, partition), Outcome.OUTAGE)

    for probe, lines in zip(bench.wait(0.1), [0, 1, 1], strict=True):
        bench.end([probe], Outcome.HANDLED)
        assert caplog.text.count("carries on") == lines


def test_a_slow_probe_doesnt_shorten_the_pauses_again(bench):
    items = bench.end(bench.items(1), Outcome.OUTAGE)
    bench.end(bench.wait(1), Outcome.OUTAGE)

    assert (bench.wait(0.49), bench.wait(0.01)) == ([], items)


@pytest.mark.parametrize("pause_s", [0, 1])
def test_after_a_seek_an_outage_tries_the_new_records(bench, pause_s):
    bench.end(bench.items(3), Outcome.OUTAGE)
    bench.positions[0].seek(0)
    bench.wait(pause_s)

    assert bench.end(bench.items(1), Outcome.OUTAGE) == bench.wait(0.1)


def test_a_dead_letter_that_had_no_place_takes_none_away(bench):
    early = bench.fail_twice(bench.items(8))
    bench.end(early, Outcome.GIVEN_UP)

    items = bench.items(3)
    assert bench.fail_twice(items) == items[:2]


@pytest.mark.parametrize("outcome", [Outcome.VOID, Outcome.OUTAGE])
def test_attempts_that_say_nothing_about_their_records_dont_count_as_failures(bench, outcome):
    others = bench.end(bench.items(30, partition=1), outcome)
    others[0].position.seek(0)

    assert len(bench.fail_twice(bench.items(10))) == 10
