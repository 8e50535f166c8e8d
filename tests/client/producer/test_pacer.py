"""How much may wait for each leader, and when a caller has to wait."""

import asyncio

import pytest
from support.clients.offline import elapsed_s, in_client_time

from walrusmq.client.encoding import NO_HEADERS
from walrusmq.client.metadata import NOBODY, Metadata, Node, Topic
from walrusmq.client.network.client_clock import client_clock
from walrusmq.client.producer.accumulator import Accumulator
from walrusmq.client.producer.pacer import MIN_RECOUNT_BYTES, MIN_WINDOW_BYTES, Pacer

WINDOW = MIN_WINDOW_BYTES
TIMEOUT_S = 32
"""A window then lasts 8 s, and has periods of half a second."""


class Bench:
    """A pacer with its accumulator. The nodes 1, 1, 2 and none lead the partitions of ``t``."""

    def __init__(self):
        metadata = Metadata()
        metadata.nodes = {number: Node(number, "", number) for number in (1, 2)}
        metadata.topics["t"] = Topic("t", b"id", [1, 1, 2, NOBODY], [0] * 4)

        self.clock = client_clock()
        self.wakes = []
        self.accumulator = Accumulator(4 * WINDOW, TIMEOUT_S, self.clock.monotonic, is_idempotent=False)
        self.pacer = Pacer(self.accumulator, metadata)
        self.accumulator.attach(self.wakes.append, self._is_available, repr)

        self.add(0, 0)
        self.accumulator.place("t", b"id", 4)
        self.queues = self.accumulator.topics["t"].partitions
        self.store(0)

    def _is_available(self, queue):
        return queue.partition < 3 and not self.pacer.is_backlogged(queue)

    def add(self, partition, size_bytes, topic="t"):
        return self.accumulator.add(topic, partition, (0, None, b"", NO_HEADERS), size_bytes)

    def enqueue(self, partition, size_bytes, topic="t", *, has_choice=False):
        """Add a record as the producer does, and return the backlogged leaders."""
        self.delivery = self.add(partition, size_bytes, topic)
        self.pacer.defer(self.delivery, has_choice=has_choice)
        return self.pacer.backlogged

    def store(self, partition):
        batch = self.accumulator.pop_batch(self.queues[partition])
        self.pacer.acknowledged(batch)
        self.accumulator.succeed(batch, 0, -1)
        self.pacer.recheck()

    def retry(self, partition):
        self.accumulator.put_back(self.accumulator.pop_batch(self.queues[partition]))


@pytest.mark.parametrize(
    ("records", "backlogged"),
    [
        ([(0, WINDOW)], set()),
        ([(0, WINDOW + 1)], {1}),
        ([(0, WINDOW), (1, 1)], {1}),
        ([(0, WINDOW), (2, WINDOW)], set()),
        ([(0, 2 * WINDOW), (2, 2 * WINDOW)], {1, 2}),
        ([(3, 2 * WINDOW)], set()),
        ([(None, 2 * WINDOW, "new")], {NOBODY}),
    ],
)
@in_client_time
async def test_a_leader_is_backlogged_once_more_than_the_first_window_waits_for_it(records, backlogged):
    bench = Bench()
    assert [bench.enqueue(*record) for record in records][-1] == backlogged


@pytest.mark.parametrize(
    ("stores", "window_bytes"),
    [
        pytest.param([(0, 0, 0)], 2 * WINDOW, id="just now"),
        pytest.param([(0, 0, 0), (1, 0, 0), (0, 0, 0)], 6 * WINDOW, id="in one period"),
        pytest.param([(0, 0, 0.5), (1, 0, 7.5)], 4 * WINDOW, id="at the window's edge"),
        pytest.param([(0, 0, 0.5), (1, 0, 7.75)], 2 * WINDOW, id="one period has left"),
        pytest.param([(0, 0, 0.25), (1, 0, 7.875)], WINDOW, id="a period leaves as a whole"),
        pytest.param([(2, 0, 0)], WINDOW, id="by another leader"),
        pytest.param([(0, 8, 0)], 2 * WINDOW, id="after a whole window"),
        pytest.param([(0, 16, 0), (1, 0, 0)], 3 * WINDOW, id="after two windows"),
    ],
)
@pytest.mark.parametrize("excess_bytes", [0, 1])
@in_client_time
async def test_a_window_is_what_its_leader_has_stored_lately(stores, window_bytes, excess_bytes):
    bench = Bench()
    for partition, waited_s, since_s in stores:
        bench.add(partition, 2 * WINDOW)
        await asyncio.sleep(waited_s)
        bench.store(partition)
        await asyncio.sleep(since_s)

    assert bench.enqueue(0, window_bytes + excess_bytes) == ({1} if excess_bytes else set())


@pytest.mark.parametrize(
    ("size_bytes", "is_alone", "counts"), [(1023, True, False), (1024, True, True), (9, False, True)]
)
@in_client_time
async def test_a_small_lone_batch_says_nothing_about_the_rate(size_bytes, is_alone, counts):
    bench = Bench()
    if not is_alone:
        bench.add(2, 1)
    for stored_bytes in (WINDOW, size_bytes):
        bench.add(0, stored_bytes)
        bench.store(0)

    assert bench.enqueue(0, WINDOW + 1) == (set() if counts else {1})


@pytest.mark.parametrize("room_bytes", [100, 3 * MIN_RECOUNT_BYTES])
@in_client_time
async def test_backlogs_are_counted_again_only_after_the_smallest_room_is_used_or_a_period_has_passed(room_bytes):
    bench = Bench()
    bench.add(2, WINDOW // 2)
    bench.enqueue(0, WINDOW - room_bytes)
    bench.retry(2)

    bench.add(None, 0, "new").batch.size_bytes = 2 * WINDOW  # a backlog that only a count can show
    assert bench.enqueue(3, max(room_bytes, MIN_RECOUNT_BYTES) - 1) == set()
    assert bench.enqueue(3, 1) != set()

    bench = Bench()
    bench.add(2, 1000)
    assert bench.enqueue(0, WINDOW) == bench.enqueue(0, 1) == set()
    await asyncio.sleep(0.499)
    assert bench.enqueue(0, 1) == set()
    await asyncio.sleep(0.002)
    assert bench.enqueue(0, 1) == {1}


@pytest.mark.parametrize(("retries", "backlogged"), [(1, {1}), (2, set())])
@in_client_time
async def test_a_partition_that_keeps_retrying_does_not_hold_back_the_others_of_its_leader(retries, backlogged):
    bench = Bench()
    bench.add(0, 2 * WINDOW)
    for _ in range(retries):
        bench.retry(0)

    assert bench.enqueue(1, 1) == backlogged


@pytest.mark.parametrize(
    ("first_bytes", "waited_s", "later_s", "is_paced"),
    [
        (WINDOW + 1, 1.25, 31.75, True),
        (WINDOW + 1, 1.25, 32, False),
        (WINDOW + 1, 1, 0, False),
        (WINDOW, 1.25, 0, False),
    ],
)
@in_client_time
async def test_an_outage_is_paced_only_after_a_slow_network(first_bytes, waited_s, later_s, is_paced):
    bench = Bench()
    bench.enqueue(0, first_bytes)
    await asyncio.sleep(waited_s)
    bench.store(0)

    await asyncio.sleep(later_s)
    assert bench.enqueue(3, 2 * WINDOW) == ({NOBODY} if is_paced else set())


@pytest.mark.parametrize(
    ("partition", "has_choice", "backlogs", "waited_s"),
    [
        pytest.param(0, False, [], 0, id="no backlog"),
        pytest.param(0, False, [1], 0.25, id="until its leader has caught up"),
        pytest.param(0, False, [2, 1], 0.5, id="not until another has"),
        pytest.param(0, False, [0, 1], 0.25, id="until it is stored"),
        pytest.param(2, False, [1], 0, id="for another leader"),
        pytest.param(0, True, [1], 0, id="with another partition to choose"),
        pytest.param(0, True, [2, 1], 0.25, id="until there is one"),
    ],
)
@in_client_time
async def test_a_task_waits_before_its_next_record_while_its_last_is_in_a_backlog(
    partition, has_choice, backlogs, waited_s
):
    bench = Bench()
    for number, backlogged in enumerate(backlogs, 1):
        bench.add(backlogged, 2 * WINDOW)
        asyncio.get_running_loop().call_later(number / 4, bench.store, backlogged)

    bench.accumulator.allow(1000)
    bench.enqueue(partition, 1, has_choice=has_choice)
    assert (bench.accumulator.allowance_bytes == 0) == bool(backlogs)

    await asyncio.create_task(bench.pacer.wait_if_deferred())
    assert elapsed_s() == 0

    bench.wakes.clear()
    await bench.pacer.wait_if_deferred()
    assert (elapsed_s(), bench.wakes) == (waited_s, [True] * (waited_s > 0))


@in_client_time
async def test_a_wait_is_due_until_it_has_ended_and_keeps_other_tasks_checking():
    bench = Bench()
    bench.enqueue(None, 2 * WINDOW, "new", has_choice=True)
    for _ in range(2):
        bench.accumulator.allow(1000)
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(1):
                await bench.pacer.wait_if_deferred()
        assert bench.accumulator.allowance_bytes == 0


@pytest.mark.parametrize(
    ("partition", "has_choice", "allowance_bytes", "is_sealed"),
    [(2, False, 0, False), (2, True, 1000, False), (0, True, 1000, True)],
)
@in_client_time
async def test_beside_a_backlog_the_next_record_is_checked_or_goes_elsewhere(
    partition, has_choice, allowance_bytes, is_sealed
):
    bench = Bench()
    bench.add(1, 2 * WINDOW)
    delivery = bench.add(partition, 1)
    bench.accumulator.allow(1000)

    await bench.pacer.wait(delivery, has_choice=has_choice)
    assert bench.accumulator.allowance_bytes == allowance_bytes
    assert (bench.add(partition, 1).batch is not delivery.batch) == is_sealed
