"""Our clients keep their rules inside programs that block, hang, fail, seek, pause and stop."""

import asyncio
import logging

import pytest
from simulation.brokers.mistakes import Edit, planted
from simulation.brokers.timed import in_virtual_time
from simulation.events import US_PER_S
from simulation.programs import rules
from simulation.programs.world import ProgramWorld
from simulation.seeds import run_seed, run_seeds
from simulation.test_brokers import process  # noqa: F401
from support.clients.own import fill, read_values

from walrusmq.client import Consumer, Producer, ShareConsumer, TopicPartition

pytestmark = [pytest.mark.slow, pytest.mark.timeout(0)]

DISPATCHER = "client.consumer.dispatcher:Dispatcher"
CLOCK = "client.network.client_clock:ClientClock"
STALLS = "client.consumer.progress:StallWatch"
WINDOW = "client.consumer.window:Window"
MISTAKES = {
    "a pause doesn't hold the window": (
        rules.ONLY_WANTED,
        18,
        Edit(f"{DISPATCHER}._take_turn", "position.holds or ", ""),
    ),
    "a partition keeps its turn in process": (
        rules.NONE_WAITS,
        47,
        Edit(f"{DISPATCHER}._take_turn", "not self._fetcher.is_full", "False"),
    ),
    "a partition keeps its turn in a loop": (
        rules.NONE_WAITS,
        1,
        Edit("client.consumer.reader:Reader._end_turn", "not self.fetcher.is_full", "False"),
    ),
    "one turn follows a block": (rules.DUE_WORK, 8, Edit(f"{CLOCK}.catch_up", "not self.is_behind", "True")),
    "blocked time counts": (rules.OWN_TIME, 378, Edit(f"{CLOCK}._leave_out", "self._paused_s += blocked_s", "pass")),
    "a stop drains the window": (
        rules.CLEAN_STOP,
        153,
        Edit(f"{WINDOW}.has_gap", "offset < self._highest_begun and ", ""),
    ),
    "handlers aren't watched": (rules.NAMED, 0, Edit(f"{STALLS}._holdups", "in self.dispatchers", "in ()")),
    "the poll limit is ignored": (rules.STEPS_OUT, 27, Edit(f"{STALLS}._why_stuck", "self._limit_s", "math.inf")),
    "the last seek wins": (
        rules.NONE_SKIPPED,
        108,
        Edit("client.consumer.positions:Position.keep_unfinished", "finished is None", "True"),
    ),
    "a lane is a stack": (rules.IN_ORDER, 9, Edit(f"{WINDOW}._advance", "popleft", "pop")),
    "a retry never comes": (rules.ALL_HANDLED, 15, Edit(f"{DISPATCHER}._retry", "not item.is_stale", "False")),
}
"""Each mistake's rule, and a seed that has caught it. Any change to the clients may shift that."""


@pytest.mark.parametrize("seeds", [range(36), pytest.param(range(36, 300), marks=pytest.mark.repetition)])
def test_the_clients_keep_their_rules_in_seeded_programs(process, seeds):  # noqa: F811
    outcome = process.submit(run_seeds, seeds, ProgramWorld).result()

    assert not outcome.failures, "\n\n".join(str(failure) for failure in outcome.failures)
    assert outcome.statistics.acknowledged > 400 * len(seeds)


def is_caught(rule, known_seed, edit):
    with planted([edit]):
        outcomes = (run_seed(seed, world=ProgramWorld) for seed in (known_seed, *range(200)))
        return any(failure.check == rule for outcome in outcomes for failure in outcome.failures)


@pytest.mark.parametrize("name", MISTAKES)
def test_a_planted_mistake_of_the_clients_breaks_the_expected_rule(process, name):  # noqa: F811
    assert process.submit(is_caught, *MISTAKES[name]).result()


@in_virtual_time
async def test_a_handler_of_twenty_minutes_keeps_its_partition(world):
    address = world.node.bootstrap_servers
    await fill(address, "t", 1, 1)
    lost = []

    async with Consumer(address, "t", group="g", on_lost=lost.append) as consumer:
        await consumer.process(lambda record: asyncio.sleep(1200), until="end")
        await consumer.commit()

        assert (await consumer.committed(TopicPartition("t", 0)), lost) == (1, [])


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
@in_virtual_time
async def test_a_member_whose_task_has_crashed_leaves_and_returns_with_the_next_read(world, protocol):
    async def read():
        async for record in consumer:
            assert record.offset < 2

    address = world.node.bootstrap_servers
    await fill(address, "t", 5, 1)
    async with Consumer(address, "t", group="g", group_protocol=protocol) as consumer:
        task = asyncio.create_task(read())
        await asyncio.sleep(58)
        assert task.done()
        assert consumer.assignment()

        await asyncio.sleep(4)
        assert not consumer.assignment()
        assert (await consumer.getone()).offset == 2


@in_virtual_time
async def test_the_poll_limit_counts_only_while_unpaused_records_wait(world):
    address = world.node.bootstrap_servers
    async with Consumer(address, "t", group="g", max_poll_interval_ms=5000) as consumer, Producer(address) as producer:
        await asyncio.sleep(20)
        consumer.pause()
        await producer.send("t", b"unread")
        await asyncio.sleep(20)
        assert consumer.assignment()

        consumer.resume()
        await asyncio.sleep(8)
        assert not consumer.assignment()
        assert [record.value async for record in consumer.read(until="end")] == [b"unread"]


@in_virtual_time
async def test_a_record_outlasts_a_frozen_process(world):
    address = world.node.bootstrap_servers
    async with Producer(address) as producer:
        await producer.enqueue("t", b"before")
        world.clients.process.block(60 * US_PER_S)
        await producer.send("t", b"after")

    assert await read_values(address, "t") == [b"before", b"after"]


@pytest.mark.parametrize("kind", [Consumer, ShareConsumer])
@in_virtual_time
async def test_a_slow_deserializer_costs_neither_a_session_nor_a_lock(world, kind):
    def decrypt(value):
        world.clients.process.block(US_PER_S)
        return int(value)

    address = world.node.bootstrap_servers
    await fill(address, "t", 70, 1)
    values = []

    async with kind(address, "t", group="g", auto_offset_reset="earliest", value_deserializer=decrypt) as consumer:
        async for records in consumer.batches():
            values += [record.value for record in records]
            for record in records if kind is ShareConsumer else ():
                consumer.accept(record)
            await consumer.commit()
            if len(values) >= 70:
                break

    assert values == list(range(70))


@pytest.mark.parametrize("turns", range(0, 40, 8))
@in_virtual_time
async def test_a_leader_that_closes_in_the_middle_of_a_join_commits_its_work(world, turns):
    address = world.node.bootstrap_servers
    await fill(address, "t", 3, 1)
    first, second = (Consumer(address, "t", group="g", group_protocol="classic") for _ in range(2))

    async with first:
        assert len([record async for record in first.read(until="end")]) == 3
        await asyncio.sleep(0.9)  # until shortly before the next heartbeat
        joining = asyncio.create_task(second.start())
        while not first._member.is_joining:  # noqa: ASYNC110
            await asyncio.sleep(0)
        for _ in range(turns):
            await asyncio.sleep(0)

    await joining
    async with second:
        assert await second.committed(TopicPartition("t", 0)) == 3


@pytest.mark.parametrize("kind", [Consumer, ShareConsumer])
@in_virtual_time
async def test_short_blocks_that_add_up_in_one_turn_of_the_loop_are_named_once(world, kind):
    async def handle(record):
        loop = asyncio.get_running_loop()
        await asyncio.sleep(1 - loop.time() % 1)  # all resume at the next full second
        world.clients.process.block(US_PER_S // 2)
        if record.offset == 59:
            consumer.stop_processing()

    address = world.node.bootstrap_servers
    await fill(address, "t", 60, 1, lambda number: {"key": b"%d" % number})

    lines = []
    logging.getLogger("walrusmq.client").addFilter(lines.append)
    try:
        async with kind(address, "t", group="g", auto_offset_reset="earliest") as consumer:
            await consumer.process(handle, concurrency=20)
    finally:
        logging.getLogger("walrusmq.client").removeFilter(lines.append)
    assert sum("the event loop stood still" in line.getMessage() for line in lines) == 1


@pytest.mark.parametrize("kind", [Consumer, ShareConsumer])
@in_virtual_time
async def test_the_exit_of_a_handler_that_has_closed_its_consumer_ends_process(world, kind):
    async def handle(record):
        await consumer.close()
        raise SystemExit(3)

    address = world.node.bootstrap_servers
    await fill(address, "t", 1, 1)
    async with kind(address, "t", group="g", auto_offset_reset="earliest") as consumer:
        with pytest.raises(SystemExit):
            await consumer.process(handle)
