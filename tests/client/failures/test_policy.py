"""The same arguments have the same effect in a `Consumer`, a `ShareConsumer` and FastStream. In virtual time."""

import asyncio
import contextlib
import inspect
import itertools
import pickle

import pytest
from support.clients.own import read_records, send_values
from support.nodes.embedded import running_node
from support.waiting import until

from walrusmq import Admin, Consumer, Producer, ShareConsumer, blocking
from walrusmq.client import BrokerError, Unreadable
from walrusmq.client.failures.policy import Policy
from walrusmq.faststream import WalrusBroker

pytestmark = pytest.mark.traceback

KINDS = ["Consumer", "ShareConsumer", "FastStream"]
HEADERS = (("trace", b"7"),)
SLACK_S = 0.6
"""A queue's worker notices that a pause is over when its fetch returns."""


@pytest.fixture
async def address(virtual_time, tmp_path):
    settings = {"fsync": "never", "offsets_topic_num_partitions": 1, "group_initial_rebalance_delay_ms": 0}
    async with running_node(tmp_path, **settings) as node:
        async with Producer(node.bootstrap_servers) as producer:
            await producer.send("orders", b"tea", key=b"ada", headers=HEADERS)
        yield node.bootstrap_servers


@contextlib.asynccontextmanager
async def serving(kind, address, handle, topics=("orders",), **policy):
    """``handle`` gets the value of each record."""
    if kind == "FastStream":
        broker = WalrusBroker(address, logger=None, **policy)

        @broker.subscriber(*topics, group_id="billing", auto_offset_reset="earliest")
        async def receive(body: bytes) -> None:
            await handle(body)

        async with broker:
            await broker.start()
            yield
        return

    async with {"Consumer": Consumer, "ShareConsumer": ShareConsumer}[kind](address, *topics, group="billing") as own:
        processing = asyncio.create_task(own.process(lambda record: handle(record.value), **policy))
        try:
            yield
        finally:
            own.stop_processing()
            await processing


class Handler:
    def __init__(self, time, error=ValueError, failures=None):
        self.attempts_s = []
        self.handled = []
        self._time, self._error, self._failures = time, error, failures

    async def __call__(self, value):
        self.attempts_s.append(self._time.elapsed_s)
        if self._failures is None or len(self.attempts_s) <= self._failures:
            raise self._error("no such customer")
        self.handled.append(value)


async def backlog(kind, address):
    async with Admin(address) as admin:
        if kind == "ShareConsumer":
            return sum(each.backlog for each in (await admin.share_group_offsets("billing")).values())
        ends = await admin.find_offsets("orders", "latest")
        return sum(ends.values()) - sum((await admin.group_offsets("billing")).values())


async def topics_in(address):
    async with Admin(address) as admin:
        return await admin.list_topics()


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(
    ("policy", "pauses_s"),
    [
        ({"retries": 0}, []),
        ({"retries": 3}, [0.1, 0.2, 0.4]),
        ({"retries": 3, "retry_delay_ms": 4000}, [4, 8, 10]),
        ({"retries": 2, "outage_ms": 120_000}, [20, 120]),
        ({"retries": 7, "retry_delay_ms": 1000}, [1, 2, 4, 8, 10, 10, 10]),
    ],
    ids=str,
)
async def test_a_record_gets_its_retries_and_pauses_and_then_one_whole_dead_letter(
    address, virtual_time, kind, policy, pauses_s
):
    handle = Handler(virtual_time)
    async with serving(kind, address, handle, dead_letter="dlq", **policy):
        await asyncio.sleep(sum(pauses_s) + 15)

    found_s = [later - earlier for earlier, later in itertools.pairwise(handle.attempts_s)]
    assert len(found_s) == len(pauses_s)
    assert all(-0.01 < found - pause < SLACK_S for found, pause in zip(found_s, pauses_s, strict=True)), found_s

    (letter,) = await read_records(address, "dlq")
    assert (letter.key, letter.value, letter.headers[:1]) == (b"ada", b"tea", HEADERS)
    assert dict(letter.headers[1:]) == {
        "dead-letter-topic": b"orders",
        "dead-letter-partition": b"0",
        "dead-letter-offset": b"0",
        "dead-letter-error": b"ValueError: no such customer",
        "dead-letter-group": b"billing",
    }
    assert (await backlog(kind, address), await topics_in(address)) == (0, ["dlq", "orders"])


@pytest.mark.parametrize("kind", KINDS)
async def test_an_outage_uses_up_nothing_and_tries_few_records(address, virtual_time, kind, caplog):
    await send_values(address, "orders", *[b"more"] * 9)
    handle = Handler(virtual_time, ConnectionError, failures=25)
    async with serving(kind, address, handle, retries=0, outage_errors=ConnectionError, dead_letter="dlq"):
        await until(lambda: len(handle.handled) == 10, patience_s=400)

    assert handle.attempts_s[-1] - handle.attempts_s[0] > 40
    assert sorted(handle.handled) == [b"more"] * 9 + [b"tea"]
    assert (await backlog(kind, address), await topics_in(address)) == (0, ["orders"])
    assert ("waits out an outage" in caplog.text, caplog.text.count("carries on after an outage")) == (True, 1)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("policy", [{"outage_errors": ValueError}, {"retries": 9, "retry_delay_ms": 60_000}], ids=str)
async def test_a_stop_waits_for_no_pause_and_the_record_comes_again(address, virtual_time, kind, policy):
    for _ in range(6):
        handle = Handler(virtual_time)
        async with serving(kind, address, handle, dead_letter="dlq", **policy):
            await until(lambda handle=handle: handle.attempts_s)
            await asyncio.sleep(1)
            began_s = virtual_time.elapsed_s
        assert virtual_time.elapsed_s - began_s < 2

    assert (await backlog(kind, address), await topics_in(address)) == (1, ["orders"])


@pytest.mark.parametrize("kind", ["ShareConsumer", "FastStream"])
async def test_a_letter_that_fails_in_its_own_topic_stays_there(address, virtual_time, kind):
    handle = Handler(virtual_time)
    async with serving(kind, address, handle, ("orders", "dlq"), retries=0, dead_letter="dlq"):
        await asyncio.sleep(20)

    assert (len(handle.attempts_s), len(await read_records(address, "dlq"))) == (2, 1)


@pytest.mark.parametrize("kind", KINDS)
async def test_a_record_whose_dead_letter_is_refused_is_not_lost(address, virtual_time, kind):
    async with Admin(address) as admin:
        await admin.create_topic("dlq", configs={"max.message.bytes": "100"})

    handle = Handler(virtual_time)
    with contextlib.nullcontext() if kind == "FastStream" else pytest.raises(BrokerError, match="TOO_LARGE"):
        async with serving(kind, address, handle, retries=0, dead_letter="dlq"):
            await asyncio.sleep(20)
    assert await backlog(kind, address) == 1


async def test_without_dead_letter_a_job_with_few_retries_is_rejected(address, virtual_time, caplog):
    handle = Handler(virtual_time)
    async with serving("ShareConsumer", address, handle, retries=1):
        await asyncio.sleep(20)

    assert (len(handle.attempts_s), await backlog("ShareConsumer", address)) == (2, 0)
    assert "has given up orders-0 at offset 0 in delivery 2: it has no retry left" in caplog.text


async def test_a_job_that_keeps_meeting_an_outage_holds_up_no_other(address, caplog):
    async def handle(value):
        if value == b"tea":
            raise ConnectionError
        handled.append(value)

    handled = []
    await send_values(address, "orders", *[b"more"] * 50)
    async with serving("ShareConsumer", address, handle, outage_errors=ConnectionError):
        await asyncio.sleep(5)
        assert len(handled) == 50
        await until(lambda: "orders-0 at offset 0 is probably a bad record" in caplog.text)


async def test_a_job_outlasts_an_outage_in_its_last_delivery(address, virtual_time):
    async with ShareConsumer(address, "orders", group="billing") as consumer:
        for _ in range(4):
            consumer.release(await consumer.getone())

    handle = Handler(virtual_time, ConnectionError, failures=20)
    async with serving("ShareConsumer", address, handle, outage_errors=ConnectionError):
        await until(lambda: handle.handled, patience_s=200)
    assert (await backlog("ShareConsumer", address), await topics_in(address)) == (0, ["orders"])


def test_all_take_the_same_arguments():
    names = set(inspect.signature(Policy.of).parameters)
    functions = [kind.process for kind in (Consumer, ShareConsumer, blocking.Consumer, blocking.ShareConsumer)]
    assert all(names <= set(inspect.signature(function).parameters) for function in [*functions, WalrusBroker])


@pytest.mark.parametrize(
    ("policy", "message"),
    [
        ({"retries": -1}, "retries can't be negative"),
        ({"retry_delay_ms": float("nan")}, "retry_delay_ms can't be negative"),
        ({"outage_ms": 1000}, "pass retries too"),
        ({"dead_letter": ""}, "must be the name of a topic"),
        ({"outage_errors": "ConnectionError"}, "takes classes of exceptions"),
    ],
)
def test_a_wrong_argument_is_refused(policy, message):
    with pytest.raises((TypeError, ValueError), match=message):
        Policy.of(**policy)


async def test_a_pattern_skips_the_dead_letters_of_queues_but_a_name_doesnt(address):
    for topic in "dlq.share.orders", "dlq.orders":
        await send_values(address, topic, b"letter")

    for names, expected in ((), set()), (("dlq.share.orders",), {"dlq.share.orders"}):
        async with Consumer(address, *names, pattern=".*orders") as consumer:
            assert {record.topic async for record in consumer.read(until="end")} == {"orders", "dlq.orders", *expected}


@pytest.mark.parametrize("kind", [Consumer, ShareConsumer])
async def test_an_unreadable_record_comes_with_its_bytes(address, kind):
    async with kind(address, "orders", group="g", key_deserializer=bytes.decode, value_deserializer=int) as consumer:
        with pytest.raises(Unreadable) as raised:
            await consumer.getone()

    record = pickle.loads(pickle.dumps(raised.value)).record
    assert (record.offset, record.key, record.value, record.headers) == (0, b"ada", b"tea", HEADERS)
