"""Each record that a producer accepts is delivered, or ends as an error that somebody sees. A bad one fails alone."""

import asyncio
import contextlib
import gc
import itertools
import random
import subprocess
import sys

import pytest
from support.clients.own import read_values
from support.nodes.embedded import running_node
from support.timing.cancelling import cancelled_at

from walrusmq.client import Admin, BrokerError, Closed, Producer
from walrusmq.client.producer import batch
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.testing import Broker

BAD_NAME = "no/slashes"
YEAR_3000_MS = 32_503_680_000_000


@pytest.mark.parametrize("bad", [{"topic": BAD_NAME}, {"partition": 9}, {"timestamp_ms": YEAR_3000_MS}])
async def test_seeing_one_error_does_not_hide_the_others(bootstrap, topic, bad):
    async with Producer(bootstrap) as producer:
        for seen, outcome in ((2, pytest.raises((BrokerError, IndexError))), (3, contextlib.nullcontext())):
            deliveries = [producer.send_nowait(**{"topic": topic, **bad}) for _ in range(3)]
            await asyncio.gather(*deliveries[:seen], deliveries[0], return_exceptions=True)
            with outcome:
                await producer.flush()


async def test_a_batch_whose_response_was_lost_is_not_sent_again_under_a_new_identity():
    async with Broker() as broker, Producer(broker.bootstrap_servers) as producer:
        await producer.send("orders", b"first")
        broker.drop_connection("Produce", after="append")
        broker.fail("Produce", error="UNKNOWN_PRODUCER_ID")

        with pytest.raises(BrokerError) as failure:
            await producer.send("orders", b"second")

        assert failure.value.code == ErrorCode.UNKNOWN_PRODUCER_ID
        assert [record.value for record in broker.records("orders")] == [b"first", b"second"]


async def test_failures_beyond_the_remembered_ones_still_count(bootstrap, monkeypatch):
    monkeypatch.setattr(batch, "MAX_FAILURES", 2)
    async with Producer(bootstrap) as producer:
        for seen, outcome in ((4, pytest.raises(BrokerError)), (5, contextlib.nullcontext())):
            deliveries = [producer.send_nowait(f"bad/{number}") for number in range(5)]
            await asyncio.gather(*deliveries[:seen], return_exceptions=True)
            with outcome:
                await producer.flush()


@pytest.mark.parametrize(
    "bad",
    [
        {"key": None},
        {"timestamp_ms": YEAR_3000_MS},
        {"value": random.Random(1).randbytes(5000)},
        {"partition": 1},
        *({"topic": name} for name in (BAD_NAME, "", "\ud800", "x" * 40_000)),
    ],
    ids=lambda bad: next(iter(bad)),
)
async def test_a_bad_record_fails_alone(bootstrap, topic, bad):
    async with Admin(bootstrap) as admin, Producer(bootstrap, delivery_timeout_ms=90_000) as producer:
        await admin.create_topic(topic, partitions=1, configs={"cleanup.policy": "compact", "max.message.bytes": 3000})
        good = [{"topic": topic, "key": b"%d" % number, "value": b"%d" % number} for number in range(20)]
        deliveries = [producer.send_nowait(**each | (bad if at % 7 == 3 else {})) for at, each in enumerate(good)]
        outcomes = await asyncio.gather(*deliveries, return_exceptions=True)
        assert [at for at, each in enumerate(outcomes) if isinstance(each, BrokerError | IndexError)] == [3, 10, 17]
        assert [each.offset for each in outcomes if isinstance(each, tuple)] == list(range(17))
    assert await read_values(bootstrap, topic) == [each["value"] for at, each in enumerate(good) if at % 7 != 3]


async def test_more_bad_records_than_a_response_names_all_fail(bootstrap, topic):
    async with Admin(bootstrap) as admin, Producer(bootstrap) as producer:
        await admin.create_topic(topic, partitions=1, configs={"cleanup.policy": "compact"})
        deliveries = [producer.send_nowait(topic, b"x", key=None if at % 10 else b"k") for at in range(1000)]
        outcomes = await asyncio.gather(*deliveries, return_exceptions=True)
    assert [each.offset for each in outcomes[::10]] == list(range(100))
    assert sum(isinstance(each, BrokerError) for each in outcomes) == 900


async def test_what_a_broker_hangs_up_on_is_split_or_refused_with_its_size(tmp_path):
    chance = random.Random(1)
    sent = [chance.randbytes(size) for size in (30_000, 30_000, 200_000, 30_000, 30_000, 30_000)]
    async with running_node(tmp_path, socket_request_max_bytes=100_000) as node:
        address = "{}:{}".format(*node.listen_address)
        async with Producer(address) as producer:
            deliveries = [producer.send_nowait("t", value, partition=0) for value in sent]
            with pytest.raises(BrokerError, match=r"200\d\d\d bytes.*socket.request.max.bytes is 100000"):
                await deliveries[2]
        assert await read_values(address, "t") == sent[:2] + sent[3:]


@pytest.mark.parametrize("call", ["send", "enqueue", "flush", "close"])
async def test_cancelling_at_any_await_hides_no_loss(bootstrap, call):
    for suspension in itertools.count(1):
        producer = Producer(bootstrap)
        await producer.start()
        deliveries = [] if call in ("send", "enqueue") else [producer.send_nowait(BAD_NAME)]
        work = getattr(producer, call)(*() if deliveries else (BAD_NAME,))
        (outcome,) = await asyncio.gather(cancelled_at(suspension, work), return_exceptions=True)
        (closing,) = await asyncio.gather(producer.close(), return_exceptions=True)
        assert sum(isinstance(each, BrokerError | Closed) for each in (outcome, closing)) == 1, suspension
        assert all(each.done() for each in deliveries)
        if not isinstance(outcome, asyncio.CancelledError):
            break
    assert suspension > 1


async def test_a_cancelled_close_logs_how_many_records_it_drops(bootstrap, topic, caplog):
    producer = Producer(bootstrap)
    await producer.start()
    deliveries = [producer.send_nowait(topic) for _ in range(7)]
    await asyncio.gather(cancelled_at(1, producer.close()), return_exceptions=True)
    assert "7 records weren't delivered" in caplog.text
    assert all(isinstance(each.exception(), Closed) for each in deliveries)


async def test_a_closing_producer_refuses_records_instead_of_dropping_them(bootstrap, topic):
    async with Producer(bootstrap) as producer:
        first = producer.send_nowait(topic, b"first")
        closing = asyncio.create_task(producer.close())
        await asyncio.sleep(0)
        with pytest.raises(Closed):
            await producer.enqueue(topic, b"late")
        await closing
    assert first.result().offset == 0


@pytest.mark.traceback
async def test_exceptions_in_user_code_cost_no_other_record(bootstrap, topic, caplog):
    with contextlib.suppress(KeyError):
        async with Producer(bootstrap, value_serializer=lambda number: str(6 // number)) as producer:
            first = await producer.enqueue(topic, 1, partition=0)
            first.add_done_callback(lambda _: [][0])
            first.add_done_callback(lambda _: producer.send_nowait(topic, 2, partition=0))
            with pytest.raises(ZeroDivisionError):
                await producer.enqueue(topic, 0)
            await first
            await producer.enqueue(topic, 3, partition=0)
            raise KeyError
    assert await read_values(bootstrap, topic) == [b"6", b"3", b"2"]
    assert "IndexError" in caplog.text


async def test_a_collected_producer_says_what_is_left_and_still_delivers(bootstrap, topic, caplog):
    producer = Producer(bootstrap)
    await producer.start()
    failed = asyncio.Event()
    producer.send_nowait(BAD_NAME).add_done_callback(lambda _: failed.set())
    await failed.wait()
    deliveries = [producer.send_nowait(topic) for _ in range(3)]
    del producer
    gc.collect()
    assert "garbage collected with 3 records undelivered" in caplog.text
    assert "nobody has seen that 1 record failed" in caplog.text
    await asyncio.gather(*deliveries)


PROGRAM = """
import asyncio, os, sys
from walrusmq import Producer
producer = Producer(sys.argv[1], linger_ms=60_000)
async def main():
    await producer.start()
    producer.send_nowait(sys.argv[2], b"first")
    await producer.flush()
    for _ in range(42):
        await producer.enqueue(sys.argv[2], b"x")
loop = asyncio.new_event_loop()
"""
FORK = """
loop.run_until_complete(main())
if not os.fork():
    asyncio.run(producer.enqueue(sys.argv[2], b"x"))
os.wait()
loop.run_until_complete(producer.close())
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("ending", "said", "reports"),
    [
        ("asyncio.run(main()); os._exit(0)", "the event loop has ended with 42 records undelivered", 1),
        ("loop.run_until_complete(main())", "the program has ended with 42 records undelivered", 1),
        ("asyncio.run(main()); asyncio.run(producer.flush())", "belongs to the event loop that started it", 1),
        (FORK, "started before the process forked", 0),
    ],
    ids=["loop", "exit", "second loop", "fork"],
)
async def test_a_program_that_leaves_its_producer_behind_is_told(bootstrap, topic, ending, said, reports):
    command = [sys.executable, "-c", PROGRAM + ending, bootstrap, topic]
    ended = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, timeout=30)
    assert said in ended.stderr
    assert ended.stderr.count("undelivered") == reports
