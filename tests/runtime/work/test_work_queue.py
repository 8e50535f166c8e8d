"""Items are worked through a few at a time, and retried. Pauses are measured in virtual time."""

import asyncio
import logging

import pytest
from support.timing.virtual_time import VirtualTime
from support.waiting import until

from walrusmq.runtime.work.work_queue import RetryPolicy, WorkQueue

logger = logging.getLogger("walrusmq.test")


@pytest.mark.traceback
async def test_the_lowest_rank_goes_first_and_a_failure_stops_nothing(caplog):
    done = []

    async def work(item):
        done.append(item)
        assert item != "urgent"

    queue = WorkQueue(work, 1, logger, "the work")
    for item, rank in (("first", 1), ("second", 1), ("first", 2), ("urgent", 1), ("urgent", 0)):
        queue.add(item, rank)
    await until(lambda: not queue)
    assert done[:3] == ["urgent", "first", "second"]
    assert "the work failed" in caplog.text
    await queue.stop()


async def test_an_item_that_is_added_while_in_work_runs_once_more_afterwards():
    begun, may_end = [], asyncio.Event()

    async def work(item):
        begun.append(item)
        await may_end.wait()

    queue = WorkQueue(work, 2, logger, "the work")
    queue.add("a")
    await until(lambda: begun)
    for item in "aabc":
        queue.add(item)
    await until(lambda: len(begun) > 1)
    assert begun == ["a", "b"]
    may_end.set()
    await until(lambda: not queue)
    assert sorted(begun) == ["a", "a", "b", "c"]


@pytest.fixture
def loop():
    loop = asyncio.SelectorEventLoop()
    with VirtualTime(loop, start_s=0):
        yield loop
    loop.close()


class Flaky:
    """A queue whose items fail while they are `broken`. It records when each one runs."""

    def __init__(self, loop, retry_policy, broken, raises=False):
        self.loop, self.broken, self.raises, self.runs = loop, set(broken), raises, []
        self.queue = WorkQueue(self._work, 2, logger, "the work", retry_policy)

    async def _work(self, item):
        self.runs.append((self.loop.time(), item))
        if item in self.broken and self.raises:
            raise KeyError(item)
        if item in self.broken:
            self.queue.retry(item)

    def at(self, time_s, call=lambda: None, *arguments):
        async def run():
            await asyncio.sleep(time_s - self.loop.time())
            if asyncio.iscoroutine(result := call(*arguments)):
                await result

        self.loop.run_until_complete(run())

    def add(self, items):
        self.at(self.loop.time(), lambda: [self.queue.add(each) for each in items])

    def times(self, item):
        return [time_s for time_s, each in self.runs if each == item]

    def has_timers(self):
        return any(not each.cancelled() for each in self.loop._scheduled)

    def has_state(self):
        return self.has_timers() or any(each for each in vars(self.queue).values() if isinstance(each, dict | set))


@pytest.mark.parametrize("raises", [False, True])
@pytest.mark.traceback
def test_each_item_has_its_own_pauses_and_is_forgotten_once_it_succeeds(loop, raises):
    flaky = Flaky(loop, RetryPolicy(1, 4), "ab", raises)
    flaky.add("a")
    flaky.at(7.5, flaky.queue.add, "b")
    flaky.at(12, flaky.broken.clear)
    flaky.at(100)
    assert (flaky.times("a"), flaky.times("b")) == ([0, 1, 3, 7, 11, 15], [7.5, 8.5, 10.5, 14.5])
    assert not flaky.has_state()


def test_an_item_that_is_added_during_its_pause_runs_at_once_and_its_pauses_begin_again(loop):
    flaky = Flaky(loop, RetryPolicy(1, 60), "a")
    flaky.add("a")
    flaky.at(4, flaky.queue.add, "a")
    flaky.at(10, flaky.queue.stop)
    assert flaky.times("a") == [0, 1, 3, 4, 5, 7]


def test_an_outage_costs_few_attempts_and_its_backlog_needs_no_more_pauses(loop):
    flaky = Flaky(loop, RetryPolicy(1, 4, probes=2), range(100))
    flaky.add(range(100))
    flaky.at(8, flaky.queue.add, "new")
    flaky.at(9, flaky.broken.clear)
    assert flaky.runs[100:] == [(1, 0), (1, 1), (3, 2), (3, 3), (7, 4), (7, 5), (8, "new")]
    flaky.at(11.5)
    assert sorted(flaky.runs[107:]) == [(11, each) for each in range(100)]
    assert not flaky.has_state()
    assert flaky.queue.shared_backoff.next_s == 1


def test_items_that_always_fail_do_not_keep_others_in_the_shared_pause(loop):
    flaky = Flaky(loop, RetryPolicy(1, 1, probes=2), "abcde")
    flaky.add("abcde")
    flaky.at(0.5, flaky.broken.remove, "e")
    flaky.at(10, flaky.queue.stop)
    assert flaky.times("e") == [0, 3]


def test_a_delayed_item_runs_once_at_its_first_deadline_or_when_hurried(loop):
    flaky = Flaky(loop, RetryPolicy(1, 1), "")
    for time_s, item, delay_s in ((0, "a", 5), (1, "a", 5), (1, "b", 60), (1, "c", 60)):
        flaky.at(time_s, flaky.queue.add_later, item, delay_s)
    flaky.at(2, flaky.queue.add, "b")
    flaky.at(9, flaky.queue.retry_now)
    flaky.at(100)
    assert flaky.runs == [(2, "b"), (5, "a"), (9, "c")]
    assert not flaky.has_state()


@pytest.mark.parametrize("probes", [0, 1])
@pytest.mark.parametrize(("end", "times"), [("stop", [0]), ("finish", [0, 0.5])])
@pytest.mark.traceback
def test_no_timer_outlives_the_queue(loop, probes, end, times):
    flaky = Flaky(loop, RetryPolicy(1, 1, probes), "abc", raises=True)
    flaky.add("abc")
    flaky.at(0.5, getattr(flaky.queue, end))
    flaky.at(0.5, flaky.queue.retry, "a")
    assert not flaky.has_timers()
    assert [flaky.times(each) for each in "abc"] == [times] * 3


@pytest.mark.traceback
def test_exceptions_are_all_counted_and_do_not_flood_the_log(loop, caplog):
    caplog.set_level(logging.INFO, logger.name)
    flaky = Flaky(loop, RetryPolicy(60, 60), range(100), raises=True)
    flaky.add(range(100))
    flaky.at(11)
    assert caplog.messages == ["the work failed", "99 more failures in the work in the last 10 s: KeyError (99)"]
    flaky.at(11, flaky.queue.stop)
