import asyncio
import contextlib
import inspect
import signal
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Callable
from unittest import mock

import pytest
from support.waiting import PATIENCE_S, eventually

from walrusmq import blocking, client
from walrusmq.blocking import Admin, Consumer, Producer
from walrusmq.testing import Broker

ASYNCIO_ONLY = {"send_nowait"}


@pytest.mark.parametrize("name", ["Admin", "Consumer", "Producer"])
def test_each_async_method_has_a_blocking_version(name: str) -> None:
    def methods(cls: type) -> set[str]:
        return {name for name, _ in inspect.getmembers(cls, inspect.isfunction) if not name.startswith("_")}

    assert methods(getattr(client, name)) - ASYNCIO_ONLY == methods(getattr(blocking, name))


@pytest.mark.parametrize("name", ["Consumer", "ShareConsumer"])
@pytest.mark.parametrize("method", ["getmany", "batches", "process"])
def test_a_blocking_method_has_the_same_defaults_and_passes_each_argument_on(name: str, method: str) -> None:
    def defaults(module: object) -> dict[str, object]:
        parameters = inspect.signature(getattr(getattr(module, name), method)).parameters.values()
        return {each.name: each.default for each in parameters if each.name != "self"}

    assert defaults(blocking) == defaults(client)

    consumer = getattr(blocking, name)("localhost", "t", group="g")
    consumer._client = inner = mock.create_autospec(consumer._client)
    consumer._run = lambda work, undo=None: asyncio.run(work)
    consumer._require_thread = mock.Mock()
    given = {argument: number + 2 for number, argument in enumerate(defaults(client)) if argument != "handle"}
    getattr(consumer, method)(*[print] * (method == "process"), **given)

    call = getattr(inner, "_each_batch" if method == "batches" else method).call_args
    passed = dict(zip(defaults(client), call.args, strict=False)) | call.kwargs
    assert {argument: passed[argument] for argument in given} == given


def test_an_argument_with_another_librarys_name_gets_a_hint() -> None:
    with pytest.raises(TypeError, match=r"'group_id': did you mean 'group'\?"):
        blocking.Consumer("localhost", "orders", group_id="billing")


@pytest.mark.parametrize("name", ["Admin", "Consumer", "Producer"])
def test_a_plain_with_on_an_async_client_points_to_the_blocking_one(name: str) -> None:
    with pytest.raises(TypeError, match=r"`async with`.*walrusmq\.blocking"), getattr(client, name)("localhost"):
        pass


@pytest.mark.parametrize("name", ["Admin", "Consumer", "Producer"])
@pytest.mark.parametrize("wrong", [{"bootstrap.servers": "localhost"}, None])
def test_the_first_argument_must_be_an_address(name: str, wrong: object) -> None:
    with pytest.raises(TypeError, match="the first argument must be an address"):
        getattr(blocking, name)(wrong)


@pytest.mark.parametrize("limit_s", [PATIENCE_S, pytest.param(0.3, marks=pytest.mark.alone)])
def test_ctrl_c_interrupts_calls_that_wait_for_a_broker_that_hangs(walrus: Broker, limit_s: float) -> None:
    def interrupt(call: Callable[[], object]) -> None:
        def press_when_it_waits() -> None:
            main = threading.main_thread().ident
            eventually(lambda: "ended.acquire" in traceback.extract_stack(sys._current_frames()[main], 1)[0].line)
            pressed.append(time.monotonic())
            signal.pthread_kill(main, signal.SIGINT)

        pressed: list[float] = []
        threading.Thread(target=press_when_it_waits).start()
        with pytest.raises(KeyboardInterrupt):
            call()
        assert time.monotonic() - pressed[0] < limit_s

    before = signal.signal(signal.SIGINT, signal.default_int_handler)  # background jobs ignore it
    walrus.create_topic("t")
    with Consumer(walrus.bootstrap_servers, "t") as consumer, Producer(walrus.bootstrap_servers) as producer:
        walrus.pause()
        delivery = producer.enqueue("other", b"x")
        for call in (consumer.getone, producer.flush, producer.close):
            interrupt(call)
        assert isinstance(delivery.exception(0), client.Closed)
        walrus.resume()
        walrus.send("t", b"after")
        assert consumer.getone().value == b"after"
    signal.signal(signal.SIGINT, before)


def test_a_flush_raises_only_errors_that_nobody_has_seen(bootstrap: str) -> None:
    with Producer(bootstrap, value_serializer=str) as producer:
        assert isinstance(producer.enqueue("no/slashes", 1).exception(), client.BrokerError)
        producer.flush()
        producer.enqueue("no/slashes", 2)
        with pytest.raises(client.BrokerError, match="INVALID_TOPIC"):
            producer.flush()


def test_handlers_and_listeners_may_block(bootstrap: str, topic: str) -> None:
    with Admin(bootstrap) as admin:
        admin.create_topic(topic, partitions=1)
    with Producer(bootstrap) as producer:
        for number in range(10):
            producer.enqueue(topic, str(number), key=str(number))
    together = threading.Barrier(5)
    assigned = []
    with Consumer(bootstrap, topic, group=topic, on_assigned=lambda got: assigned.append(len(got))) as consumer:
        consumer.process(lambda record: together.wait(10), concurrency=5, until="end")
    assert assigned == [1]


def test_a_client_that_is_not_open_says_so(bootstrap: str) -> None:
    producer = Producer(bootstrap)
    with pytest.raises(client.Closed, match="isn't open"):
        producer.flush()
    with producer:
        pass
    with pytest.raises(client.Closed, match="isn't open"):
        producer.flush()


PROGRAM = """
{}
import atexit, multiprocessing, os, sys, threading
address, topic = sys.argv[1:]
atexit.register(lambda: is_late and producer.enqueue(topic, "1"))
from walrusmq import blocking, client

def advice(call):
    try:
        call()
    except client.ClientError as error:
        print(error, flush=True)

def unclosed():
    producer = blocking.Producer(address, linger_ms=20_000)
    producer.start()
    producer.enqueue(topic, "0")
    return producer

def in_a_child(work):
    child = multiprocessing.get_context("fork").Process(target=work)
    child.start()
    child.join()

is_late = False
{}
"""
LOOKUP_AT_EXIT = """
import asyncio, socket
from walrusmq.runtime.network.resolver import resolve

def look_up_again(producer):
    socket.getaddrinfo = lambda *_, **__: [(0, 0, 0, "", ("127.0.0.1", 0))]
    print(asyncio.run_coroutine_threadsafe(resolve("broker.test"), producer._thread.loop).result())
"""
SITUATIONS = {
    "the program ends": ("", "unclosed()", "", 1),
    "a later exit hook sends": ("", "producer, is_late = unclosed(), True", "", 2),
    "the end needs a lookup": (
        LOOKUP_AT_EXIT,
        "is_late = True; producer = unclosed(); atexit.register(lambda: look_up_again(producer))",
        "['127.0.0.1']",
        2,
    ),
    "a child process ends": ("", "in_a_child(unclosed)", "", 1),
    "a record fails at the end": ("", "unclosed().enqueue('no/slashes')", "records were lost", 1),
    "after a fork": (
        "",
        "producer = unclosed(); in_a_child(lambda: (advice(producer.flush), producer.close()))",
        "create a new one in each process",
        1,
    ),
    "in a delivery callback": (
        "",
        "producer = unclosed(); producer.enqueue(topic, '1').add_done_callback(lambda _: advice(producer.flush))",
        "hand the work to another thread",
        2,
    ),
    "under gevent": (
        "from gevent import monkey; monkey.patch_all()",
        "with unclosed() as producer, blocking.Consumer(address, topic, group=topic, on_revoked=print) as consumer:\n"
        "    producer.close(); print(consumer.getone().value)",
        "b'0'",
        1,
    ),
    "with a frozen clock": (
        "import freezegun; freezegun.freeze_time('2020-01-01').start()",
        "with blocking.Consumer(address, topic) as consumer: print(consumer.getmany(timeout_ms=50))\nunclosed()",
        "{}",
        1,
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("situation", SITUATIONS)
def test_a_call_works_or_gives_advice_and_no_record_is_lost(bootstrap: str, topic: str, situation: str) -> None:
    first, last, said, stored = SITUATIONS[situation]
    with Admin(bootstrap) as admin:  # Kafka refuses a topic that it creates on demand at first, which the producer logs
        admin.create_topic(topic)
        admin.find_offsets(topic)

    words = [sys.executable, "-c", PROGRAM.format(first, last), bootstrap, topic]
    done = subprocess.run(words, capture_output=True, text=True, timeout=60, check=True)
    assert said in done.stdout + done.stderr if said else not done.stderr, done.stderr
    with Consumer(bootstrap, topic) as consumer:
        assert len(list(consumer.read(until="end"))) == stored


def test_a_rebalance_listener_may_not_close_its_consumer(walrus: Broker) -> None:
    errors = []

    def close(_: object) -> None:
        with pytest.raises(type(blocking.inside_a_listener())) as refused:
            consumer.close()
        errors.append(str(refused.value))

    walrus.send("t", "a")
    consumer = Consumer(walrus.bootstrap_servers, "t", group="g", on_assigned=close)
    with consumer:
        assert [record.value for record in consumer.read(until="end")] == [b"a"]
    assert errors == [str(blocking.inside_a_listener())]


def test_process_waits_for_a_handler_that_has_closed_the_consumer(walrus: Broker) -> None:
    has_returned = threading.Event()
    was_left_behind = []

    def handle(_: object) -> None:
        consumer.close()
        was_left_behind.append(has_returned.wait(0.1))

    walrus.send("t", "a")
    with Consumer(walrus.bootstrap_servers, "t", group="g") as consumer, contextlib.suppress(client.Closed):
        consumer.process(handle)

    has_returned.set()
    assert was_left_behind == [False]
