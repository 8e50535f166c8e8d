"""Only a loop that has ended with ``break`` or ``return`` commits its last record, on each Python."""

import contextlib
import os
import subprocess
from pathlib import Path

import pytest
from support.clients import loop_programs
from support.external.pythons import find_python

from walrusmq import Consumer, TopicPartition, blocking
from walrusmq.client.consumer import loop_exits

ROOT = Path(__file__).parents[3]


@pytest.mark.slow
@pytest.mark.parametrize("step", [5, pytest.param(1, marks=pytest.mark.soak)])
@pytest.mark.parametrize("version", ["{}.{}".format(*each) for each in loop_exits.TESTED_VERSIONS])
def test_each_way_to_leave_a_loop_is_judged_correctly(version, step):
    command = [find_python(version), "-BP", loop_programs.__file__, str(step)]
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    done = subprocess.run(command, env=environment, check=False, capture_output=True, text=True)
    assert "programs were judged correctly" in done.stdout, done.stderr


@pytest.fixture
def where(bootstrap, topic):
    """A partition with one batch of three records."""
    with blocking.Producer(bootstrap, linger_ms=60_000) as producer:
        for number in range(3):
            producer.enqueue(topic, b"%d" % number, partition=0)
    return TopicPartition(topic, 0)


def committed(bootstrap, group):
    with blocking.Admin(bootstrap) as admin:
        return sum(admin.group_offsets(group).values())


READS = {
    "loop": lambda consumer: aiter(consumer) if isinstance(consumer, Consumer) else iter(consumer),
    "read": lambda consumer: consumer.read(until="end"),
    "batches": lambda consumer: consumer.batches(1),
}


@pytest.mark.slow
@pytest.mark.parametrize("read", READS)
async def test_a_consumer_commits_the_last_record_only_after_a_break(bootstrap, where, read, chance):
    for number, program in enumerate(chance.sample(list(loop_programs.programs()), 40)):
        how = {"group": f"{where.topic}-{number}", "value_deserializer": chance.choice([None, int])}
        if program.is_async:
            async with Consumer(bootstrap, where.topic, **how) as consumer:
                await program.compiled()(lambda: READS[read](consumer))
                position = consumer.position(where)
        else:
            with blocking.Consumer(bootstrap, where.topic, **how) as consumer:
                program.compiled()(lambda: READS[read](consumer))
                position = consumer.position(where)
        assert (committed(bootstrap, how["group"]) == position) in program.verdicts, program.text


async def test_the_break_of_an_inner_loop_does_not_cover_a_later_record(bootstrap, where):
    async with Consumer(bootstrap, where.topic, group=where.topic) as consumer:
        records = aiter(consumer)
        with contextlib.suppress(loop_programs.Failed):
            async for record in records:
                if record.offset == 2:
                    loop_programs.fail()
                async for _ in consumer:
                    break
    assert committed(bootstrap, where.topic) == 2


async def test_the_break_of_an_outer_loop_does_not_cover_the_failure_of_an_inner_one(bootstrap, where):
    async with Consumer(bootstrap, where.topic, group=where.topic) as consumer:
        async for _ in consumer:
            with contextlib.suppress(loop_programs.Failed):
                async for _ in consumer:
                    loop_programs.fail()
            break
    assert committed(bootstrap, where.topic) == 1


def test_on_an_unknown_python_the_last_record_comes_again(bootstrap, where, monkeypatch, caplog):
    monkeypatch.setattr(loop_exits, "TESTED_VERSIONS", ())
    with blocking.Consumer(bootstrap, where.topic, group=where.topic) as consumer:
        for _ in consumer:
            break
    assert committed(bootstrap, where.topic) == 0
    assert "call commit() before closing" in caplog.text
