"""``stop_processing`` ends the program's own loops."""

import asyncio
from contextlib import suppress

import pytest
from support.clients.kit import send_each
from support.clients.offline import OfflineConsumer, elapsed_s, in_client_time

from walrusmq import blocking

LOOPS = {
    "records": aiter,
    "batches": lambda consumer: consumer.batches(1),
    "timed batches": lambda consumer: consumer.batches(1, max_wait_ms=0),
}
each_loop = pytest.mark.parametrize("loop", LOOPS.values(), ids=LOOPS)


def with_backlog():
    consumer = OfflineConsumer()
    consumer.receive("xyz")
    return consumer


async def count_until_stop(consumer, loop):
    count = 0
    async for _ in loop(consumer):
        count += 1
        consumer.stop_processing()
    return count


@each_loop
@in_client_time
async def test_a_stop_ends_one_loop_after_its_current_record_which_counts_as_handled(loop):
    consumer = with_backlog()
    for handled in 1, 2:
        assert await count_until_stop(consumer, loop) == 1
        assert consumer.handled() == [handled]


@each_loop
@in_client_time
async def test_a_stop_ends_all_waiting_loops_and_process_at_once(loop):
    consumer = OfflineConsumer()
    asyncio.get_running_loop().call_later(1.1, consumer.stop_processing)

    await asyncio.gather(count_until_stop(consumer, loop), count_until_stop(consumer, loop), consumer.process(print))
    assert elapsed_s() == 1.1


@in_client_time
async def test_a_stop_leaves_a_gathering_batch_unread():
    consumer = with_backlog()
    asyncio.get_running_loop().call_later(1, consumer.stop_processing)

    assert [batch async for batch in consumer.batches(max_wait_ms=9000)] == []
    assert (elapsed_s(), consumer.handled()) == (1, [0])


@each_loop
@in_client_time
async def test_an_early_stop_ends_the_next_loop_and_still_the_next_process(loop):
    consumer = with_backlog()
    consumer.stop_processing()

    assert await count_until_stop(consumer, loop) == 0
    await consumer.process(lambda record: asyncio.sleep(0))
    assert consumer.handled() == [0]


@each_loop
@pytest.mark.parametrize("is_early", [False, True])
@in_client_time
async def test_a_stop_that_process_has_used_up_ends_no_later_loop(loop, is_early):
    async def handle(record):
        consumer.stop_processing()

    consumer = with_backlog()
    if is_early:
        consumer.stop_processing()
    await consumer.process(handle)
    consumer.receive("w")

    assert await count_until_stop(consumer, loop) == 1


@each_loop
@in_client_time
async def test_a_stop_outlasts_a_loop_that_an_error_has_ended(loop):
    consumer = with_backlog()
    with suppress(OSError):
        async for _ in loop(consumer):
            consumer.stop_processing()
            raise OSError

    assert await count_until_stop(consumer, loop) == 0


@pytest.mark.parametrize("read", ["getone", "getmany", "read"])
def test_other_reads_go_on_after_a_stop_with_one_warning(walrus, caplog, read):
    send_each(walrus, "jobs", "a", "b")

    with blocking.Consumer(walrus.bootstrap_servers, "jobs") as consumer:
        consumer.stop_processing()
        if read == "read":
            assert len(list(consumer.read(until="end"))) == 2
        else:
            for _ in range(2):
                assert consumer.getone() if read == "getone" else consumer.getmany(timeout_ms=9000, max_records=1)

    assert caplog.text.count(f"stop_processing() doesn't end {read}(") == 1


@pytest.mark.medium
@pytest.mark.parametrize("is_batch", [False, True])
def test_a_stop_ends_a_queues_loop_whether_it_works_or_waits(walrus, is_batch):
    def jobs():
        return (batch[0] for batch in consumer.batches(1)) if is_batch else consumer

    send_each(walrus, "jobs", "a", "b")
    values = []

    with blocking.ShareConsumer(walrus.bootstrap_servers, "jobs", group="g", auto_offset_reset="earliest") as consumer:
        for _ in range(2):
            for job in jobs():
                consumer.accept(job)
                values.append(job.value)
                consumer.stop_processing()
            values.append("end")

        loop = consumer._thread.loop
        loop.call_soon_threadsafe(loop.call_later, 0.05, consumer._client.stop_processing)
        assert list(jobs()) == []

    assert values == [b"a", "end", b"b", "end"]


@pytest.mark.medium
def test_a_stop_before_a_blocking_consumer_starts_ends_its_first_loop(walrus):
    send_each(walrus, "t", "a")
    consumer = blocking.Consumer(walrus.bootstrap_servers, "t", auto_offset_reset="earliest")
    consumer.stop_processing()

    with consumer:
        assert next(iter(consumer), None) is None
        assert next(iter(consumer)).value == b"a"
